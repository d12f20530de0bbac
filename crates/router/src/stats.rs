//! Counters that one event loop writes. The HTTP endpoint adds up those of all loops.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A number with a single writer.
#[derive(Default)]
pub struct Number(AtomicU64);

impl Number {
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    pub fn increment(&self) {
        self.set(self.get() + 1);
    }
}

#[derive(Default)]
pub struct Stats {
    pub buffered_bytes: Number,
    pub requests: Number,
    pub replays: Number,
    pub timeouts: Number,
    pub unknown_outcomes: Number,
    pub resumes: Number,
    pub recovered_replies: Number,
    pub unprotected_writes: Number,
    pub subscriber_resumes: Number,
    pub subscriber_gaps: Number,
    pub lost_watches: Number,
    /// For how long a master that is not reported down has been out of reach.
    pub unreachable_ms: Number,
    pub limit_closes: Number,
    pub tunnels: Number,
    pub master_changes: Number,
}
