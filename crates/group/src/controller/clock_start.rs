//! The time by which a machine that has just started expires keys.
//!
//! A hardware clock may be hours off after a power cut. Such a machine must not become the master and expire the keys of every copy,
//! so it compares its clock with the others' before it takes part in an election.

use crate::verdict::CLOCK_SECS;

/// How long a reading that contradicts this machine's clock waits for a third clock.
const THIRD_MS: u64 = 1000;

/// The comparison.
#[derive(Debug, Default)]
pub struct ClockStart {
    contradicted_ms: Option<u64>,
}

impl ClockStart {
    /// Returns how far this machine's wall clock is ahead of the time to go by, once that is decided. `readings` has how far it is
    /// ahead of each other clock, and `since_start_ms` how far it is ahead of this machine's previous start.
    pub fn choose(&mut self, now_ms: u64, readings: &[i64], since_start_ms: i64) -> Option<i64> {
        let votes = |ahead_ms: i64| {
            let all = readings.iter().chain([&0]);
            all.filter(|it| it.abs_diff(ahead_ms) <= CLOCK_SECS * 1000).count()
        };
        // Of equal candidates the last wins, which is this machine's own clock.
        let best = readings.iter().copied().chain([0]).max_by_key(|it| votes(*it))?;
        if votes(best) > 1 {
            return Some(if best.unsigned_abs() <= CLOCK_SECS * 1000 { 0 } else { best });
        }
        readings.first()?;
        if now_ms - *self.contradicted_ms.get_or_insert(now_ms) < THIRD_MS {
            return None;
        }
        // The earliest time deletes least. One from before the previous start is that of a clock without a battery.
        let plausible = readings.iter().copied().chain([0]).filter(|it| *it <= since_start_ms);
        Some(plausible.max().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn choices(readings: &[i64], since_start_ms: i64) -> [Option<i64>; 2] {
        let mut start = ClockStart::default();
        [500, 1500].map(|now_ms| start.choose(now_ms, readings, since_start_ms))
    }

    #[test]
    fn two_clocks_that_agree_decide_at_once() {
        assert_eq!(choices(&[], HOUR), [None; 2]);
        assert_eq!(choices(&[300], HOUR), [Some(0); 2]);
        assert_eq!(choices(&[HOUR, 300], HOUR), [Some(0); 2]);
        assert_eq!(choices(&[HOUR, HOUR], 0), [Some(HOUR); 2]);
    }

    #[test]
    fn of_two_that_differ_the_earlier_wins_unless_it_has_gone_back() {
        assert_eq!(choices(&[HOUR], 9 * HOUR), [None, Some(HOUR)]);
        assert_eq!(choices(&[-HOUR], 9 * HOUR), [None, Some(0)]);
        assert_eq!(choices(&[99 * HOUR], 9 * HOUR), [None, Some(0)]);
        assert_eq!(choices(&[-99 * HOUR], -90 * HOUR), [None, Some(-99 * HOUR)]);
    }
}
