//! What the allocator and the kernel say of the process's memory.

use super::sys;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
pub use structures::Counting;

/// What a simulated process uses. The real figure would differ between runs of a seed.
#[cfg(feature = "sim")]
const SIMULATED_BYTES: u64 = 1 << 20;

/// Bytes allocated and in use.
pub fn allocated() -> u64 {
    if_simulated!(SIMULATED_BYTES);
    structures::bytes_in_use() as u64
}

/// [`allocated`] without what other threads have added since they last called [`settle_thread`].
pub fn settled() -> u64 {
    if_simulated!(SIMULATED_BYTES);
    structures::settled_bytes() as u64
}

/// See [`settled`].
#[inline]
pub fn settle_thread() {
    if_simulated!();
    structures::settle_thread();
}

/// Leaves what the calling thread allocates and releases out of [`allocated`].
pub fn stop_counting_thread() {
    if_simulated!();
    structures::stop_counting_thread();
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

/// Whether a block should move to another slab: its own is emptier than those of its size class are on average, give or
/// take an eighth, and is not the one being filled.
pub fn is_in_sparse_slab(block: structures::SmallBlock<'_>) -> bool {
    if_simulated!(false);
    static QUERY: OnceLock<Option<[usize; 3]>> = OnceLock::new();
    let query = QUERY.get_or_init(|| {
        let mut name = [0; 3];
        tikv_jemalloc_ctl::raw::name_to_mib(b"experimental.utilization.query\0", &mut name).ok()?;
        // Only the binary counts its bytes, and its allocator is jemalloc.
        (structures::bytes_in_use() > 0).then_some(name)
    });
    let Some(name) = query else { return false };
    let (mut address, mut answer) = (block.address(), [0usize; 6]);
    let mut len = size_of_val(&answer);
    // SAFETY: this control reads one pointer and writes six words. The pointer lies in a live small block of the global
    // allocator, which is jemalloc (see above), and jemalloc knows every page of a slab.
    let status = unsafe {
        tikv_jemalloc_sys::mallctlbymib(
            name.as_ptr(),
            name.len(),
            answer.as_mut_ptr().cast(),
            &raw mut len,
            (&raw mut address).cast(),
            size_of_val(&address),
        )
    };
    let [current, free, slots, slab_bytes, class_free, class_slots] = answer;
    let (used, class_used) = (slots - free, class_slots - class_free);
    status == 0
        && free > 0
        && !(current..current + slab_bytes).contains(&address.addr())
        && used * class_slots <= (class_used + class_used / 8) * slots
}

/// Turns the calling thread's cache of blocks on or off. With it, a moved block would land in the hole that the previous
/// one has left.
pub fn use_thread_cache(on: bool) {
    if_simulated!();
    // SAFETY: this control takes a `bool`. If it fails, defragmentation gains less.
    let _ = unsafe { tikv_jemalloc_ctl::raw::write(b"thread.tcache.enabled\0", on) };
}

/// The process's address space, resident set, and the part of that which files back; in bytes.
fn statm() -> [u64; 3] {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let mut pages = statm.split_whitespace().map(|n| n.parse().unwrap_or(0));
    [(); 3].map(|()| pages.next().unwrap_or(0) * sys::page_size())
}

/// Resident set of the process, bytes.
pub fn resident() -> u64 {
    if_simulated!(SIMULATED_BYTES);
    statm()[1]
}

/// Resident bytes that the kernel cannot reclaim, as it can those of files.
pub fn resident_anonymous() -> u64 {
    if_simulated!(SIMULATED_BYTES);
    let [_, resident, files] = statm();
    resident.saturating_sub(files)
}

/// The lower of the cgroup's memory limit and what `RLIMIT_AS` leaves, if that is below the machine's memory.
pub fn container_limit() -> Option<u64> {
    static TOTAL: OnceLock<u64> = OnceLock::new();
    let limits = [crate::cgroup::memory_limit(), address_space_for_heap()];
    limits.into_iter().flatten().min().filter(|limit| limit < TOTAL.get_or_init(total))
}

/// Keeps glibc from reserving 64 MiB of address space for each thread that calls it. A thread that starts late would take that from
/// what `RLIMIT_AS` has left for the data. Only the C library itself allocates there.
pub fn use_one_libc_arena() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call takes two integers, and locks the allocator's state itself.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

fn address_space_limit() -> Option<u64> {
    if_simulated!(None);
    rustix::process::getrlimit(rustix::process::Resource::As).current
}

/// `RLIMIT_AS` also counts code, stacks and the C library's heap. The most that those have taken is subtracted, in large steps,
/// so that the result changes seldom. A fifth of the rest is lost at worst, because jemalloc maps a spare page for each block of
/// 16 KiB or more, which no other figure shows.
fn address_space_for_heap() -> Option<u64> {
    const STEP: u64 = 32 << 20;
    static OUTSIDE_HEAP: AtomicU64 = AtomicU64::new(0);
    let (limit, all) = (address_space_limit()?, statm()[0]);
    let _ = tikv_jemalloc_ctl::epoch::advance();
    let heap = known(tikv_jemalloc_ctl::stats::mapped::read())
        + known(tikv_jemalloc_ctl::stats::retained::read());
    let outside = all.saturating_sub(heap).next_multiple_of(STEP);
    let for_heap = limit.saturating_sub(OUTSIDE_HEAP.fetch_max(outside, Relaxed).max(outside));
    Some((for_heap / 5 * 4).max(STEP))
}

/// Bytes that the process can still take under its cgroup's limit and its address space limit; `None` without either.
pub fn available() -> Option<u64> {
    if_simulated!(None);
    let by_address_space = address_space_limit().map(|limit| limit.saturating_sub(statm()[0]));
    let by_cgroup = recent_limit().map(|limit| limit.saturating_sub(resident_anonymous()));
    by_address_space.into_iter().chain(by_cgroup).min()
}

/// [`container_limit`] as of at most a second ago. Reading it opens a file for each level of the cgroup.
fn recent_limit() -> Option<u64> {
    static LAST: Mutex<Option<(Instant, Option<u64>)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    last.take_if(|(at, _)| at.elapsed() >= Duration::from_secs(1));
    last.get_or_insert_with(|| (Instant::now(), container_limit())).1
}

/// Physical memory of the machine, bytes.
pub fn total() -> u64 {
    if_simulated!(1 << 30);
    meminfo("MemTotal:")
}

/// Swap space of the machine, bytes.
pub fn total_swap() -> u64 {
    if_simulated!(0);
    meminfo("SwapTotal:")
}

fn meminfo(field: &str) -> u64 {
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kb = info.lines().find_map(|line| {
        line.strip_prefix(field)?.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()
    });
    kb.unwrap_or(0) * 1024
}

/// The size of a Lua heap. It depends on addresses, so a simulated one has a fixed size.
pub fn of_interpreter(bytes: u64) -> u64 {
    if_simulated!(bytes.min(1) * (SIMULATED_BYTES / 4));
    bytes
}
