//! The router: a session under any requests, replies and faults, and the CLUSTER NODES parser.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    router::fuzz::session(data);
    router::fuzz::cluster_nodes(&String::from_utf8_lossy(data));
});
