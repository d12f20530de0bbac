//! Measures how long a replica works on its master's stream. In sync mode the master excuses that time.
//!
//! The thread that applies the stream cannot report while it runs a long command, so another thread samples it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, PoisonError};
use stdx::MonoMs;

/// The shortest time between two samples.
const SAMPLE_MS: u64 = 90;
/// A longer time between two samples means that the process has stalled.
const STALL_MS: u64 = 300;
/// Less of an incomplete command between two samples is no progress.
const PROGRESS_BYTES: u64 = 16 << 10;

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Activity {
    is_applying: AtomicBool,
    /// Both are about the time since the last sample.
    was_blocked: AtomicBool,
    partial_bytes: AtomicU64,
    /// The time of the last sample, and the total.
    total: Mutex<(MonoMs, u64)>,
}

impl Activity {
    /// The replica begins to apply what it has received.
    pub fn begin(&self) {
        self.is_applying.store(true, Relaxed);
    }

    /// It has finished. `partial_bytes` have completed no command or transaction.
    pub fn end(&self, partial_bytes: usize) {
        self.is_applying.store(false, Relaxed);
        self.partial_bytes.fetch_add(partial_bytes as u64, Relaxed);
    }

    /// It is waiting for a stripe, which is not work.
    pub fn note_blocked(&self) {
        self.was_blocked.store(true, Relaxed);
    }

    /// Takes a sample if one is due, and returns the total in milliseconds.
    pub fn busy_ms(&self, now: MonoMs) -> u64 {
        let (sampled_at, total) = &mut *self.total.lock().unwrap_or_else(PoisonError::into_inner);
        let elapsed = now.since(*sampled_at);
        if elapsed >= SAMPLE_MS {
            *sampled_at = now;
            let is_receiving = self.partial_bytes.swap(0, Relaxed) >= PROGRESS_BYTES;
            let is_running =
                !self.was_blocked.swap(false, Relaxed) && self.is_applying.load(Relaxed);
            if is_receiving || is_running {
                *total += elapsed.min(STALL_MS);
            }
        }
        *total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_counts() {
        let activity = Activity::default();
        let at = |ms| activity.busy_ms(MonoMs(ms));
        activity.begin();
        assert_eq!([at(100), at(110), at(200)], [100, 100, 200]);
        activity.note_blocked();
        assert_eq!(at(300), 200);
        activity.end(100);
        assert_eq!(at(400), 200, "a trickle");
        activity.end(1 << 20);
        assert_eq!([at(500), at(600)], [300, 300]);
    }
}
