//! How long a master's whole machine may be silent under `down-after-milliseconds auto`.
//!
//! Sentinels and the cluster bus both use this rule. It only ever shortens their ordinary timeout.

use stdx::MonoMs;

/// The timeout after a false alarm, which is the ordinary one.
const LONGEST_MS: u64 = 1000;
/// A silence of this length that ends by itself is a false alarm, or nearly one. A longer one was a real fault.
const FALSE_ALARM_MS: std::ops::Range<u64> = 300..2000;
/// How long a false alarm is remembered.
const MEMORY_MS: u64 = 300_000;
/// How much of the pause before a probe counts as silence.
const PAUSE_MS: u64 = 100;
/// An observer that has stalled listens this long before it judges.
const LISTEN_MS: u64 = 300;

/// One observer's timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AutoTimeout {
    /// The longest recent false alarm, and when it is forgotten.
    longest: (u64, MonoMs),
}

impl AutoTimeout {
    /// The timeout without false alarms.
    pub const SHORTEST_MS: u64 = 500;

    /// The timeout: twice the longest recent false alarm, within its bounds.
    pub fn ms(&self, now: MonoMs) -> u64 {
        (2 * self.longest_ms(now)).clamp(Self::SHORTEST_MS, LONGEST_MS)
    }

    fn longest_ms(&self, now: MonoMs) -> u64 {
        if now < self.longest.1 { self.longest.0 } else { 0 }
    }

    /// A machine answers again, after it has owed an answer for `ms`.
    pub fn note_silence(&mut self, now: MonoMs, ms: u64) {
        if FALSE_ALARM_MS.contains(&ms) {
            self.longest = (ms.max(self.longest_ms(now)), now + MEMORY_MS);
        }
    }

    /// When a machine is down, given when it was last `heard`, when its oldest unanswered probe was `asked`, and when the
    /// observer last `woke` from a stall of its own.
    pub fn deadline(&self, now: MonoMs, heard: MonoMs, asked: MonoMs, woke: MonoMs) -> MonoMs {
        let ms = self.ms(now);
        (heard + ms).max(asked + (ms - PAUSE_MS)).max(woke + LISTEN_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_false_alarm_lengthens_the_timeout_for_a_while() {
        for (silence_ms, expected) in [(210, 500), (350, 700), (600, 1000), (4000, 500)] {
            let mut timeout = AutoTimeout::default();
            timeout.note_silence(MonoMs(0), silence_ms);
            assert_eq!([299_999, 300_000].map(|ms| timeout.ms(MonoMs(ms))), [expected, 500]);
        }
    }

    #[test]
    fn a_machine_must_have_been_asked_by_an_observer_that_was_awake() {
        let deadline = |[heard, asked, woke]: [u64; 3]| {
            AutoTimeout::default().deadline(MonoMs(0), MonoMs(heard), MonoMs(asked), MonoMs(woke)).0
        };
        assert_eq!(
            [[1000, 1050, 0], [1000, 1400, 0], [1000, 1050, 1700]].map(deadline),
            [1500, 1800, 2000]
        );
    }
}
