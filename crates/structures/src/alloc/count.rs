//! Bytes in use, counted by each thread for itself.
//!
//! The allocator's own figure takes a hundred microseconds to add up, and has in it what threads keep at hand.
//! `maxmemory` asks all the time. Sums wrap around: a thread may release more than it has taken.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// The first threads, among them all that live as long as the process, have a counter each.
const OWN: usize = 128;
/// Later ones take these in turn.
const SHARED: usize = 32;
/// The number of a thread that has counted nothing yet.
const NONE: usize = usize::MAX;
/// The number of a thread that counts nothing.
const UNCOUNTED: usize = usize::MAX - 1;

#[repr(align(128))]
struct Counter {
    bytes: AtomicUsize,
    /// `bytes` at the thread's last [`settle_thread`], if it has called that.
    settled: AtomicUsize,
    settles: AtomicBool,
}

static COUNTERS: [Counter; OWN + SHARED] = [const {
    Counter {
        bytes: AtomicUsize::new(0),
        settled: AtomicUsize::new(0),
        settles: AtomicBool::new(false),
    }
}; OWN + SHARED];
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    // Without a destructor, so that using it allocates nothing and works while the thread ends.
    static NUMBER: Cell<usize> = const { Cell::new(NONE) };
    // The number that an uncounted thread has during a `Counting`.
    static PAUSED: Cell<usize> = const { Cell::new(NONE) };
}

#[inline]
pub(super) fn add(bytes: usize) {
    match COUNTERS[..OWN].get(NUMBER.get()) {
        Some(Counter { bytes: own, .. }) => {
            own.store(own.load(Relaxed).wrapping_add(bytes), Relaxed)
        }
        None => add_first_or_shared(bytes),
    }
}

#[cold]
fn add_first_or_shared(bytes: usize) {
    if NUMBER.get() == NONE {
        let number = THREADS.fetch_add(1, Relaxed);
        NUMBER.set(if number < OWN { number } else { OWN + number % SHARED });
    }
    if let Some(Counter { bytes: shared, .. }) = COUNTERS.get(NUMBER.get()) {
        shared.fetch_add(bytes, Relaxed);
    }
}

/// Leaves the calling thread out of [`bytes_in_use`] from now on. It should release its large blocks itself, and no others.
pub fn stop_counting_thread() {
    NUMBER.set(UNCOUNTED);
}

/// While it exists, a thread that has stopped counting counts again. That is for blocks which it shares with counted threads.
#[must_use]
pub struct Counting(bool);

impl Counting {
    /// It has no effect on a thread that counts already. Drop it on the same thread.
    #[inline]
    pub fn begin() -> Counting {
        let was_uncounted = NUMBER.get() == UNCOUNTED;
        if was_uncounted {
            NUMBER.set(PAUSED.get());
        }
        Counting(was_uncounted)
    }

    /// This thread gives a byte buffer of its own to counted threads.
    pub fn deposit(&self, capacity: usize) {
        add(self.uncounted_size(capacity));
    }

    /// This thread takes one of theirs.
    pub fn withdraw(&self, capacity: usize) {
        add(self.uncounted_size(capacity).wrapping_neg());
    }

    fn uncounted_size(&self, capacity: usize) -> usize {
        let layout =
            std::alloc::Layout::array::<u8>(capacity).ok().filter(|_| self.0 && capacity > 0);
        layout.map_or(0, |layout| crate::class_size(super::stepped(layout).size()))
    }
}

impl Drop for Counting {
    #[inline]
    fn drop(&mut self) {
        if self.0 {
            PAUSED.set(NUMBER.replace(UNCOUNTED));
        }
    }
}

/// Makes what the calling thread has allocated so far count in every thread's [`settled_bytes`]. From the first call on, its
/// later allocations wait for the next call.
#[inline]
pub fn settle_thread() {
    if let Some(own) = COUNTERS[..OWN].get(NUMBER.get()) {
        own.settled.store(own.bytes.load(Relaxed), Relaxed);
        own.settles.store(true, Relaxed);
    }
}

/// Bytes of all blocks that [`super::SmallSteps`] has handed out, by their size classes, as Redis's `used_memory`.
pub fn bytes_in_use() -> usize {
    sum(|_, counter| counter.bytes.load(Relaxed))
}

/// [`bytes_in_use`] without what other threads have added since their last [`settle_thread`].
pub fn settled_bytes() -> usize {
    sum(|number, counter| {
        let bytes = counter.bytes.load(Relaxed);
        let settled = counter.settled.load(Relaxed);
        let has_grown = bytes.wrapping_sub(settled).cast_signed() > 0;
        let waits = has_grown && number != NUMBER.get() && counter.settles.load(Relaxed);
        if waits { settled } else { bytes }
    })
}

fn sum(bytes: impl Fn(usize, &Counter) -> usize) -> usize {
    let counters = COUNTERS.iter().take(THREADS.load(Relaxed)).enumerate();
    let sum = counters.fold(0usize, |sum, (number, it)| sum.wrapping_add(bytes(number, it)));
    // A release may be seen before the taking.
    sum.cast_signed().max(0).cast_unsigned()
}
