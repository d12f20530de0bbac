//! Recognizes a node that *limps*: it stalls again and again, each time too briefly to count as silent.
//!
//! There are two witnesses. Each process measures how late its own timer fires, which also works on a master and without writes.
//! A master compares each replica with the fastest, which also finds packet loss and a stalling disk. A steady delay is no stall,
//! so a distant replica does not limp.

use std::collections::VecDeque;

/// The longest pause between two steps of a healthy process.
const STEP_MS: u64 = 100;
/// A node limps once its stalls add up to this, and until they have drained at a quarter of the time without stalls.
const LIMIT_MS: u64 = 3000;
/// One stall counts at most so much, so it takes at least five.
const STALL_MAX_MS: u64 = 700;
/// A replica's usual delay is the shortest one of this period.
const USUAL_MS: u64 = 2000;
const DEBTS_MAX: usize = 64;

/// A node's recent stalls.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// In quarters of a millisecond.
    sum: u64,
    pub is_limping: bool,
}

impl Stalls {
    /// Takes the pause since this process's last step.
    pub fn note_step(&mut self, pause_ms: u64) {
        self.note(pause_ms, if pause_ms >= 2 * STEP_MS { pause_ms - STEP_MS } else { 0 });
    }

    fn note(&mut self, elapsed_ms: u64, stalled_ms: u64) {
        let drained = self.sum.saturating_sub(elapsed_ms.saturating_sub(stalled_ms));
        self.sum = (drained + 4 * stalled_ms.min(STALL_MAX_MS)).min(4 * LIMIT_MS);
        self.is_limping = self.sum == 4 * LIMIT_MS || (self.is_limping && self.sum > 0);
    }

    /// Whether it is far from limping.
    pub fn is_steady(&self) -> bool {
        !self.is_limping && self.sum < 4 * LIMIT_MS / 3
    }
}

/// An offset that the fastest replica was first seen to have at some step.
#[derive(Debug)]
struct Debt {
    offset: u64,
    since: u64,
    busy: u64,
}

/// How far a replica is behind the fastest one.
#[derive(Debug, Default)]
pub(super) struct Lag {
    debts: VecDeque<Debt>,
    fastest: u64,
    /// The times of the last step, and of the last one that `stalls` has counted.
    stepped_at: u64,
    counted_at: u64,
    /// When debts were paid lately, and the shortest delay among them.
    delays: VecDeque<(u64, u64)>,
    pub stalls: Stalls,
}

impl Lag {
    /// `busy` is [`Summary::busy_ms`](crate::Summary::busy_ms): work on the stream is no stall.
    pub fn observe(&mut self, now: u64, acked: u64, fastest: u64, busy: u64) {
        if fastest > self.fastest && self.debts.len() < DEBTS_MAX {
            self.debts.push_back(Debt { offset: fastest, since: now, busy });
            self.fastest = fastest;
        }
        // The acknowledgement may have come just after the last step.
        let unpaid_at = std::mem::replace(&mut self.stepped_at, now);
        let (count, mut stalled) = (self.debts.partition_point(|debt| debt.offset <= acked), 0);
        if count > 0 {
            let (oldest, newest) = (&self.debts[0], &self.debts[count - 1]);
            self.delays.retain(|(at, _)| now - at < USUAL_MS);
            self.delays.push_back((now, unpaid_at.saturating_sub(newest.since)));
            let usual = self.delays.iter().map(|(_, delay)| *delay).min().unwrap_or(0);
            let excess = unpaid_at
                .saturating_sub(oldest.since + usual)
                .saturating_sub(busy.saturating_sub(oldest.busy));
            stalled = if excess >= 2 * STEP_MS { excess } else { 0 };
            self.debts.drain(..count);
        }
        if count > 0 || self.debts.is_empty() {
            let elapsed = now - std::mem::replace(&mut self.counted_at, now);
            self.stalls.note(elapsed, stalled.min(elapsed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times within a minute at which a replica limps. The fastest one's offset is the time.
    fn limps(acked: impl Fn(u64) -> u64, busy: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut lag = Lag::default();
        let observe = |now: &u64| {
            lag.observe(*now, acked(*now), *now, busy(*now));
            lag.stalls.is_limping
        };
        (0..60_000).step_by(101).filter(observe).collect()
    }

    fn stalling(now: u64) -> u64 {
        now.min(now / 500 * 500 + 100)
    }

    #[test]
    fn a_replica_limps_from_some_seconds_of_stalls_until_long_after_them() {
        let times = limps(|now| if now < 20_000 { stalling(now) } else { now }, |_| 0);
        assert!((3000..8000).contains(&times[0]), "{times:?}");
        assert!((30_000..33_000).contains(times.last().unwrap()), "{times:?}");
    }

    #[test]
    fn distance_work_and_one_long_stall_are_no_limp() {
        for delay in [50, 150, 250, 450] {
            assert!(
                limps(|now| if now < 9000 { now } else { (now - delay).max(9000) }, |_| 0)
                    .is_empty()
            );
        }
        assert!(limps(stalling, |now| now).is_empty());
        assert!(limps(|now| if now < 30_000 { 0 } else { now }, |_| 0).is_empty());
    }

    #[test]
    fn a_process_notices_repeated_stalls_but_not_rare_ones() {
        for (steady_steps, stall_ms, is_limping) in
            [(1, 400, true), (10, 2000, true), (50, 9000, false), (0, 150, false)]
        {
            let mut stalls = Stalls::default();
            for _ in 0..20 {
                (0..steady_steps).for_each(|_| stalls.note_step(STEP_MS));
                stalls.note_step(stall_ms);
            }
            assert_eq!(stalls.is_limping, is_limping, "{stall_ms}");
        }
    }
}
