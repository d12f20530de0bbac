//! Whether a machine's data node follows a large step of its wall clock.
//!
//! One wrong clock must not expire the keys of every copy. But after a pause of the whole VM, the step is the correction. Only the
//! other machines' clocks can tell these apart, and only if they are read after the step.

use crate::verdict::CLOCK_SECS;

/// If the others have not settled it by then, the new time is taken.
const WAIT_MS: u64 = 3000;

/// What to do about a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockChoice {
    /// Go by the new time.
    Accept,
    /// Go on with the former time. This is said once, and holds until most machines have the new time.
    Keep,
}

/// One step.
#[derive(Debug)]
pub struct ClockStep {
    ahead_ms: i64,
    noticed_ms: u64,
    is_kept: bool,
}

impl ClockStep {
    /// The wall clock is now so far ahead of the former time.
    pub fn new(now_ms: u64, ahead_ms: i64) -> ClockStep {
        ClockStep { ahead_ms, noticed_ms: now_ms, is_kept: false }
    }

    /// The same, where the former time has been chosen already.
    pub fn kept(now_ms: u64, ahead_ms: i64) -> ClockStep {
        ClockStep { is_kept: true, ..ClockStep::new(now_ms, ahead_ms) }
    }

    /// `readings` has, for other machines, when each was asked, and how far this machine's wall clock is ahead of that one's.
    pub fn choose(
        &mut self,
        now_ms: u64,
        machines: usize,
        readings: &[(u64, i64)],
    ) -> Option<ClockChoice> {
        let have_most = |ahead_ms: i64| {
            let agrees = |(asked_ms, its_ms): &&(u64, i64)| {
                *asked_ms >= self.noticed_ms && its_ms.abs_diff(ahead_ms) <= CLOCK_SECS * 1000
            };
            1 + readings.iter().filter(agrees).count() > machines / 2
        };
        match (have_most(0), have_most(self.ahead_ms)) {
            (true, _) => Some(ClockChoice::Accept),
            _ if self.is_kept => None,
            (_, true) => {
                self.is_kept = true;
                Some(ClockChoice::Keep)
            }
            _ => (now_ms - self.noticed_ms >= WAIT_MS).then_some(ClockChoice::Accept),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClockChoice::*, *};

    const HOUR: i64 = 3_600_000;

    #[test]
    fn the_time_of_most_machines_wins() {
        let choose =
            |now, readings: &[(u64, i64)]| ClockStep::new(1000, HOUR).choose(now, 3, readings);
        assert_eq!(choose(1500, &[(1200, HOUR)]), Some(Keep));
        assert_eq!(choose(1500, &[(1200, HOUR), (1300, 40)]), Some(Accept));
        assert_eq!(choose(1500, &[(900, HOUR), (900, HOUR)]), None, "read before the step");
        assert_eq!(choose(4000, &[(900, HOUR), (1200, -HOUR)]), Some(Accept), "nobody can say");
    }

    #[test]
    fn the_former_time_outlasts_the_machines_that_confirmed_it() {
        let mut step = ClockStep::new(1000, HOUR);
        assert_eq!(step.choose(1500, 3, &[(1200, HOUR)]), Some(Keep));
        assert_eq!(step.choose(90_000, 3, &[]), None);
        assert_eq!(step.choose(91_000, 3, &[(90_500, 0)]), Some(Accept));
    }
}
