//! The group's users and settings, as a node reads them from its file and from its master.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| node::group_settings::fuzz(data));
