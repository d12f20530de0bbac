//! What the allocator and the kernel say of the process's memory.

use super::sys;

/// Bytes allocated and in use.
pub fn allocated() -> u64 {
    structures::bytes_in_use() as u64
}

/// By the allocator's statistics: bytes handed out or kept at hand by threads, bytes in pages with some of these, and
/// bytes that it holds. Takes some hundred microseconds.
pub fn of_allocator() -> (u64, u64, u64) {
    // The statistics are cached by the allocator until the epoch moves on.
    let _ = tikv_jemalloc_ctl::epoch::advance();
    (
        known(tikv_jemalloc_ctl::stats::allocated::read()),
        known(tikv_jemalloc_ctl::stats::active::read()),
        known(tikv_jemalloc_ctl::stats::resident::read()),
    )
}

fn known(value: Result<usize, tikv_jemalloc_ctl::Error>) -> u64 {
    value.unwrap_or(0) as u64
}

/// Unused memory goes back to the system.
pub fn purge() {
    // 4096 is the allocator's name for 'all arenas'.
    let name = c"arena.4096.purge";
    // SAFETY: the control has no input or output, so all pointers may be null.
    unsafe {
        tikv_jemalloc_sys::mallctl(
            name.as_ptr(),
            std::ptr::null_mut(),
            std::ptr::null_mut(),
            std::ptr::null_mut(),
            0,
        );
    }
}

/// Whether a thread of the allocator gives unused memory back. Without it only the threads that allocate do, so that a quiet
/// server keeps it for good.
pub fn purge_in_background(on: bool) {
    // Where there is no such thread to be had, it is as without.
    let _ = tikv_jemalloc_ctl::max_background_threads::write(1);
    let _ = tikv_jemalloc_ctl::background_thread::write(on);
}

/// Resident set of the process, bytes.
pub fn resident() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm.split_whitespace().nth(1).and_then(|n| n.parse().ok()).unwrap_or(0);
    pages * sys::page_size()
}

/// Physical memory of the machine, bytes.
pub fn total() -> u64 {
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kb = info.lines().find_map(|line| {
        line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()
    });
    kb.unwrap_or(0) * 1024
}
