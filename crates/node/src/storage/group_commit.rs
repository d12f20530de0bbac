//! Group commit: decides how many writers share an fsync under `appendfsync always`.
//!
//! A sync that begins as soon as the last one has ended takes along whoever happens to wait. Those who were just
//! answered miss it by microseconds, and wait for two. So if writers are known to come back at once, the file's thread
//! waits for them a little. On a slow disk it waits for all of them. On a fast one it waits for two fifths: the others are
//! served while the sync runs. A single writer, and writers that take their time, are never waited for.

use crate::storage::Storage;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, AtomicU64};

/// A writer is back at once if its worker was idle for less than half a sync since its reply left, or than this, us.
const AT_ONCE_US: u64 = 300;
/// A group is waited for as long as half a sync takes, or this, us.
const WAIT_US: u64 = 1000;
/// Longer syncs count as this, us.
const SYNC_MAX_US: u64 = 10_000;
/// From this time of a sync on a disk is slow, us.
const SLOW_US: u64 = 1000;
/// Syncs without a wait on a slow disk, after one at whose end a fifth of the writers were not back.
const REST: u32 = 16;
/// Fraction bits of the mean number of writers.
const SCALE: u32 = 8;
/// More writers than this make a sync worth its cost anyway.
const WRITERS_MAX: u32 = 1024;

/// What a connection remembers of its last time at the gate.
#[derive(Clone, Copy, Debug, Default)]
pub struct GateVisit {
    number: u32,
    /// When its replies left, by its worker's idle time, us.
    pub left_us: u64,
}

/// The writers at the gate. It decides only when a sync begins, never what may be answered: an update that is lost
/// between two workers does no harm.
#[derive(Debug, Default)]
pub struct SyncGroup {
    /// Arrivals so far; wraps around.
    arrivals: AtomicU32,
    /// That number when the last sync began.
    taken: AtomicU32,
    /// Mean number of arrivals from one of a connection to its next: the writers that take turns.
    writers: AtomicU32,
    /// Mean time of a sync, us.
    sync_us: AtomicU64,
    /// Arrivals that the file's thread waits for; 0 while it does not.
    awaited: AtomicU32,
    /// What is left of [`REST`].
    resting: AtomicU32,
}

impl SyncGroup {
    /// A connection's replies begin to wait. True if the file's thread is to be woken: the group is whole.
    fn arrive(&self, visit: &mut GateVisit, idle_us: u64) -> bool {
        let number = self.arrivals.fetch_add(1, SeqCst).wrapping_add(1);
        let between = number.wrapping_sub(std::mem::replace(&mut visit.number, number));
        let at_once =
            idle_us.abs_diff(visit.left_us) < AT_ONCE_US.max(self.sync_us.load(Relaxed) / 2);
        let sample = if at_once { between.min(WRITERS_MAX) } else { 0 };
        let mean = self.writers.load(Relaxed);
        self.writers.store((mean * 31 + (sample << SCALE)) / 32, Relaxed);
        (1..=self.waiting()).contains(&self.awaited.load(SeqCst))
            && self.awaited.swap(0, SeqCst) != 0
    }

    fn waiting(&self) -> u32 {
        self.arrivals.load(SeqCst).wrapping_sub(self.taken.load(SeqCst))
    }

    /// Whether a sync takes much longer than writers need to come back.
    pub fn has_slow_disk(&self) -> bool {
        self.sync_us.load(Relaxed) >= SLOW_US
    }

    /// A sync begins, for all who have arrived. Returns how many they are.
    pub fn begin(&self) -> u32 {
        let awaited = self.awaited.swap(0, SeqCst);
        let arrivals = self.arrivals.load(SeqCst);
        let served = arrivals.wrapping_sub(self.taken.swap(arrivals, SeqCst));
        let in_vain = served < awaited - awaited / 5;
        let resting = if in_vain { REST } else { self.resting.load(Relaxed).saturating_sub(1) };
        self.resting.store(resting, Relaxed);
        served
    }

    /// The sync for `served` writers has ended after so many microseconds. Returns for how long the next group is worth
    /// waiting, at most, in microseconds; `None` if the next sync is to begin at once.
    pub fn end(&self, served: u32, took_us: u64) -> Option<u64> {
        let before = self.sync_us.load(Relaxed);
        // One sync that hangs does not make a slow disk.
        let sync_us = (before * 7 + took_us.min(before + 2 * SLOW_US).min(SYNC_MAX_US)) / 8;
        self.sync_us.store(sync_us, Relaxed);
        let writers = (self.writers.load(Relaxed) + (1 << (SCALE - 1))) >> SCALE;
        let wanted = match self.has_slow_disk() {
            true if self.resting.load(Relaxed) > 0 => 0,
            // The mean may be a little high, and nobody else is going to come.
            true => writers.min(served.saturating_add(self.waiting())),
            false => writers * 2 / 5,
        };
        if wanted < 2 {
            return None;
        }
        self.awaited.store(wanted, SeqCst);
        (self.waiting() < wanted).then_some(WAIT_US.max(sync_us / 2))
    }
}

impl Storage {
    /// A connection's replies begin to wait for the file. `idle_us`: a clock that runs while its worker has nothing to do.
    #[inline]
    pub fn arrive_at_gate(&self, visit: &mut GateVisit, idle_us: u64) {
        if !self.aof.is_written_by_workers() && self.aof.group().arrive(visit, idle_us) {
            self.host.iter().for_each(|host| host.wake_file());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many writers come back `pause_us` after their replies, again and again. Returns whether the file's
    /// thread waits then, and after how many arrivals it is woken.
    fn learnt(writers: usize, pause_us: u64, sync_us: u64) -> (bool, Vec<usize>) {
        let group = SyncGroup::default();
        let mut visits = vec![GateVisit::default(); writers];
        let mut last = (false, Vec::new());
        for _ in 0..200 {
            let waits = group.end(group.begin(), sync_us).is_some();
            let wakes = (1..=writers).filter(|n| group.arrive(&mut visits[n - 1], pause_us));
            last = (waits, wakes.collect());
        }
        last
    }

    #[test]
    fn a_fast_disk_waits_for_two_fifths() {
        assert_eq!(learnt(50, 100, 200), (true, vec![20]));
    }

    #[test]
    fn a_slow_disk_waits_for_all() {
        assert_eq!(learnt(50, 100, 8000), (true, vec![50]));
        assert_eq!(learnt(2, 100, 8000), (true, vec![2]));
    }

    #[test]
    fn a_wait_that_was_in_vain_is_seldom_tried_again() {
        let group = SyncGroup::default();
        let mut visits = [[GateVisit::default(); 100]; 2];
        let waits = (0..340).filter(|sync| {
            // One half is back during the other one's sync, never during a wait.
            let served = group.begin();
            visits[sync % 2].iter_mut().for_each(|visit| _ = group.arrive(visit, 100));
            group.end(served, 8000).is_some()
        });
        assert!((15..=25).contains(&waits.count()));
    }

    #[test]
    fn one_writer_and_leisurely_ones_are_not_waited_for() {
        assert_eq!(learnt(1, 100, 8000), (false, vec![]));
        assert_eq!(learnt(50, 20_000, 8000), (false, vec![]));
    }
}
