//! What the allocator and the kernel say of the process's memory.

use super::sys;
use std::sync::OnceLock;

/// What a simulated process uses. The real figure would differ between runs of a seed.
#[cfg(feature = "sim")]
const SIMULATED_BYTES: u64 = 1 << 20;

/// Bytes allocated and in use.
pub fn allocated() -> u64 {
    if_simulated!(SIMULATED_BYTES);
    structures::bytes_in_use() as u64
}

/// By the allocator's statistics: bytes handed out or kept at hand by threads, bytes in pages with some of these, and
/// bytes that it holds. Takes some hundred microseconds.
pub fn of_allocator() -> (u64, u64, u64) {
    if_simulated!((SIMULATED_BYTES, SIMULATED_BYTES, SIMULATED_BYTES));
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
    if_simulated!();
    // 4096 is the allocator's name for 'all arenas'.
    order(c"arena.4096.purge");
}

/// The same for what has not been used for about ten seconds. Threads that allocate see to that, a quiet server would keep it
/// for good. Rejected: the allocator's own thread; with it huge blocks stay for those seconds, too, and one big SET took three
/// times the memory.
pub fn decay() {
    if_simulated!();
    order(c"arena.4096.decay");
}

fn order(name: &std::ffi::CStr) {
    // SAFETY: the name ends with a zero, and null pointers say that there is neither input nor output.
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

/// Threads that allocate apart from the data, which share one arena (`crates/redoubt/src/allocator.rs`).
#[derive(Clone, Copy)]
pub enum Apart {
    /// Those that walk the stripes for a snapshot: their buffers come and go.
    Pass,
    /// Those of the lowest priority: nobody must wait for a lock of the allocator that they hold.
    Idle,
}

/// The calling thread is one of these from now on.
pub fn allocate_apart(with: Apart) {
    if_simulated!();
    use tikv_jemalloc_ctl::raw;
    static ARENAS: [OnceLock<Option<u32>>; 2] = [const { OnceLock::new() }; 2];
    // SAFETY: this control gives an `unsigned`.
    let create = || unsafe { raw::read(b"arenas.create\0") }.ok();
    if let Some(arena) = *ARENAS[with as usize].get_or_init(create) {
        // SAFETY: and this one takes one. If it fails the thread stays where it was.
        let _ = unsafe { raw::write(b"thread.arena\0", arena) };
    }
}

/// Resident set of the process, bytes.
pub fn resident() -> u64 {
    if_simulated!(SIMULATED_BYTES);
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm.split_whitespace().nth(1).and_then(|n| n.parse().ok()).unwrap_or(0);
    pages * sys::page_size()
}

/// Physical memory of the machine, bytes.
pub fn total() -> u64 {
    if_simulated!(1 << 30);
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kb = info.lines().find_map(|line| {
        line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()
    });
    kb.unwrap_or(0) * 1024
}
