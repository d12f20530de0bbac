//! The router: a session under any requests, replies and faults.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    router::fuzz::session(data);
});
