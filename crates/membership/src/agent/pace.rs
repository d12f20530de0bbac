//! How a master judges a replica: by its progress, and by the delay that it keeps causing.
//!
//! A replica is *silent* if it owes an acknowledgement and has shown no progress for `sync-ack-timeout`. It is *slow* if its
//! acknowledgements keep taking half of that. Time that it spends working on the stream counts as neither.

use std::collections::VecDeque;

/// Further debts are merged into the last one.
const DEBTS_MAX: usize = 256;
/// A replica is slow once its delays add up to this many timeouts.
const SLOW_TIMEOUTS: u64 = 3;

/// What a master knows of a replica at one step. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// A clock that stands still while the master is stalled, or too busy to serve this replica.
    pub now: u64,
    /// Its advance since the last step.
    pub step: u64,
    pub timeout: u64,
    /// The end of the master's log.
    pub end: u64,
    pub acked: Option<u64>,
    /// See [`Summary::busy_ms`](crate::Summary::busy_ms).
    pub busy: u64,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The steps whose end of the log it has yet to acknowledge, oldest first.
    debts: VecDeque<Sample>,
    last: Option<Sample>,
    progress_at: u64,
    paid_at: u64,
    was_late: bool,
    /// Grows with late acknowledgements, and shrinks at half the speed of time after a prompt one.
    delay: u64,
    pub is_silent: bool,
    pub is_slow: bool,
    /// It owes nothing, or has just paid its oldest debt.
    pub has_paid: bool,
    /// And it did so quickly enough to join.
    pub keeps_up: bool,
}

impl Pace {
    pub fn observe(&mut self, mut sample: Sample) {
        let Sample { now, step, timeout, acked, .. } = sample;
        // The roster may lack the replica for a moment.
        sample.busy = sample.busy.max(self.last.map_or(0, |last| last.busy));
        let last = self.last.replace(sample);
        if last.is_none_or(|last| acked > last.acked || sample.busy > last.busy) {
            self.progress_at = now;
        }
        if last.is_none_or(|last| sample.end > last.end) {
            self.owe(sample);
        }
        let oldest = self.debts.front().copied();
        self.debts.retain(|debt| acked < Some(debt.end));
        let paid = oldest.filter(|debt| acked >= Some(debt.end));
        if let Some(debt) = paid {
            let idle = (now - debt.now).saturating_sub(sample.busy - debt.busy);
            // The acknowledgement may have come at the start of this step.
            self.was_late = idle >= timeout / 2 && idle >= step + timeout / 4;
            if self.was_late {
                self.delay += idle.min(now - self.paid_at).min(timeout);
            }
            self.paid_at = now;
        }
        if !self.was_late {
            self.delay = self.delay.saturating_sub(step.div_ceil(2));
        }
        let limit = SLOW_TIMEOUTS * timeout;
        self.delay = self.delay.min(limit);
        self.is_slow = self.delay == limit || (self.is_slow && self.delay > 0);
        self.is_silent =
            self.debts.front().is_some_and(|debt| now - debt.now.max(self.progress_at) >= timeout);
        self.has_paid = acked.is_some() && (paid.is_some() || oldest.is_none());
        self.keeps_up = self.has_paid
            && !self.is_slow
            && paid.is_none_or(|debt| now - debt.now <= step.max(timeout / 4));
    }

    /// The latest [`Sample::busy`].
    pub fn busy_ms(&self) -> u64 {
        self.last.map_or(0, |last| last.busy)
    }

    fn owe(&mut self, sample: Sample) {
        let is_full = self.debts.len() >= DEBTS_MAX;
        match self.debts.back_mut().filter(|_| is_full) {
            Some(last) => last.end = sample.end,
            None => self.debts.push_back(sample),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Steps every 100 ms, with the default timeout. `at` gives the log's end, the acknowledged offset and the busy time.
    fn verdicts(ms: u64, at: impl Fn(u64) -> (u64, u64, u64)) -> Vec<(bool, bool)> {
        let mut pace = Pace::default();
        let step = |now| {
            let (end, acked, busy) = at(now);
            pace.observe(Sample { now, step: 100, timeout: 1000, end, acked: Some(acked), busy });
            (pace.is_silent, pace.is_slow)
        };
        (0..=ms).step_by(100).map(step).collect()
    }

    fn is_spared(verdicts: &[(bool, bool)]) -> bool {
        verdicts.iter().all(|verdict| *verdict == (false, false))
    }

    #[test]
    fn a_replica_that_is_always_late_is_slow() {
        for period in [1, 701, 5000] {
            let late_by = |ms: u64| {
                verdicts(40_000, |now| (now / period, now.saturating_sub(ms) / period, 0))
            };
            assert_eq!(late_by(700).last(), Some(&(false, true)), "a write every {period} ms");
            assert!(is_spared(&late_by(300)), "a write every {period} ms");
        }
    }

    #[test]
    fn it_recovers_after_a_prompt_acknowledgement() {
        let idle_until = |until: u64| {
            verdicts(30_000, |now| match now {
                ..5000 => (now, now.saturating_sub(700), 0),
                _ if now < until => (5000, (now - 700).min(5000), 0),
                _ => (5001, 5001, 0),
            })
        };
        assert_eq!(idle_until(u64::MAX).last(), Some(&(false, true)));
        assert_eq!(idle_until(20_000).last(), Some(&(false, false)));
    }

    #[test]
    fn occasional_pauses_are_forgiven() {
        assert!(is_spared(&verdicts(60_000, |now| {
            (now, if now % 5000 < 900 { now - now % 5000 } else { now }, 0)
        })));
    }

    #[test]
    fn a_busy_replica_is_neither_silent_nor_slow() {
        assert!(is_spared(&verdicts(60_000, |now| (now / 4000 + 1, now / 4000, now))));
    }

    #[test]
    fn the_timeout_runs_from_the_last_progress() {
        let verdicts = verdicts(5000, |now| (1, 0, now.min(2000)));
        assert_eq!(verdicts.iter().position(|(is_silent, _)| *is_silent), Some(30));
    }
}
