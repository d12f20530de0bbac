//! The handshake and the frames between a router and a node.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    runtime::channel::fuzz(data);
});
