//! The records of routers' sessions, as a replica reads them from its master's stream and snapshot.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| node::replay::fuzz(data));
