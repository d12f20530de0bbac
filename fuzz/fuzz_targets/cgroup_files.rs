//! The texts of `/proc/self/cgroup` and `/proc/self/mountinfo`, separated by a zero byte.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (cgroups, mounts) = text.split_once('\0').unwrap_or((text, text));
    for path in os::cgroup::limit_files(cgroups, mounts) {
        assert!(path.ends_with("memory.max") || path.ends_with("memory.limit_in_bytes"));
    }
});
