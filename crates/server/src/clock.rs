//! The time by which a server expires keys: its monotonic clock, plus one distance to the wall clock.
//!
//! All threads go by the same distance, or their times would cross. It changes when the wall clock is set. A *guarded* clock keeps
//! its distance through a large step, until its owner accepts the step.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

/// A wall clock that is off by more than this was set.
const SET_US: u64 = 100;
/// A larger step waits for the owner of a guarded clock.
const LARGE_US: u64 = 5_000_000;

/// A step of the wall clock that has not been accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// How far the wall clock is ahead of the server's time.
    pub ahead_ms: i64,
    distance_us: i64,
}

/// See the module's documentation.
#[derive(Default)]
pub struct WallClock {
    /// 0 at first.
    distance_us: AtomicI64,
    /// The distance after the step that waits, or 0.
    stepped_us: AtomicI64,
    is_guarded: AtomicBool,
}

impl WallClock {
    /// The distance to go by, given the one that was just measured. `took_us` tells how long ago that measurement began.
    #[inline]
    pub(crate) fn distance_us(&self, seen_us: i64, took_us: impl FnOnce() -> u64) -> i64 {
        let (known, stepped) = (self.distance_us.load(Relaxed), self.stepped_us.load(Relaxed));
        // A thread that was held up between its two readings has seen no step.
        if (seen_us.abs_diff(known) <= SET_US && stepped == 0)
            || (known != 0 && took_us() >= SET_US / 4)
        {
            return known;
        }
        if known != 0 && seen_us.abs_diff(known) > LARGE_US && self.is_guarded.load(Relaxed) {
            if seen_us.abs_diff(stepped) > LARGE_US {
                self.stepped_us.store(seen_us, Relaxed);
            }
            return known;
        }
        self.distance_us.store(seen_us, Relaxed);
        self.stepped_us.store(0, Relaxed);
        seen_us
    }

    /// Whether large steps wait for [`WallClock::accept`].
    pub fn set_guarded(&self, is_guarded: bool) {
        self.is_guarded.store(is_guarded, Relaxed);
    }

    /// The step that waits. It ends by itself if the wall clock is set back.
    pub fn step(&self) -> Option<Step> {
        let distance_us = Some(self.stepped_us.load(Relaxed)).filter(|us| *us != 0)?;
        Some(Step { ahead_ms: (distance_us - self.distance_us.load(Relaxed)) / 1000, distance_us })
    }

    /// Has a guarded clock go by a time that the wall clock is far ahead of, as if it had just stepped. Returns that step.
    pub fn hold_back(&self, ahead_ms: i64) -> Step {
        let distance_us = self.step().map_or(self.distance_us.load(Relaxed), |it| it.distance_us);
        self.stepped_us.store(distance_us, Relaxed);
        self.distance_us.store(distance_us.saturating_sub(ahead_ms.saturating_mul(1000)), Relaxed);
        Step { ahead_ms, distance_us }
    }

    /// Takes the time that a step has brought.
    pub fn accept(&self, step: Step) {
        self.distance_us.store(step.distance_us, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    #[test]
    fn a_guarded_clock_takes_a_large_step_only_once_it_is_accepted() {
        let clock = WallClock::default();
        let read = |secs: i64| clock.distance_us(secs * SECOND, || 0) / SECOND;
        assert_eq!([1000, 2000].map(read), [1000, 2000]);
        clock.set_guarded(true);
        assert_eq!([2004, 9000, 9001].map(read), [2004; 3]);
        assert_eq!(clock.step().map(|it| it.ahead_ms), Some(6_996_000));
        assert_eq!((read(2004), clock.step()), (2004, None));
        assert_eq!(read(100), 2004);
        clock.accept(clock.step().unwrap());
        assert_eq!((read(100), clock.step()), (100, None));
    }

    #[test]
    fn a_delay_between_the_two_readings_is_no_step() {
        let clock = WallClock::default();
        assert_eq!(
            [1000, 9000].map(|secs| clock.distance_us(secs * SECOND, || 500)),
            [1000 * SECOND; 2]
        );
    }
}
