//! The options file of `redoubt node`, or its state file and messages, one per line: none makes a machine panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = server::io::sealed::is_intact(bytes);
    machine::fuzz::run(bytes);
});
