//! The markers that tell a replica which writes concern copies of another shard's keys.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bounds: &[u8]| node::fuzz_copies(bounds));
