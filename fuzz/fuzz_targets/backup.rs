//! Backups: an archive's objects, index and records, a master's stream, and the times and locations that users type.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| backup::fuzz::parsers(data));
