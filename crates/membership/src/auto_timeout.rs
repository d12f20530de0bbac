//! How long a master may be silent under `down-after-milliseconds auto`.
//!
//! Sentinels and the cluster bus both use this rule.

use stdx::MonoMs;

/// The timeout after a false alarm, which is the ordinary one.
const LONGEST_MS: u64 = 1000;
/// A silence of this length that ends by itself is a false alarm, or nearly one. A longer one was a real fault.
const FALSE_ALARM_MS: std::ops::Range<u64> = 300..2000;
/// The shortest timeout of a data node that is held up.
const HELD_UP_MS: u64 = 5000;
/// How long a false alarm is remembered.
const MEMORY_MS: u64 = 300_000;
/// How much of the pause before a probe counts as silence.
const PAUSE_MS: u64 = 100;
/// An observer that has stalled listens this long before it judges.
const LISTEN_MS: u64 = 300;

/// The longest recent delay that has ended by itself.
#[derive(Clone, Copy, Debug, Default)]
struct Longest {
    ms: u64,
    until: MonoMs,
}

impl Longest {
    fn ms(self, now: MonoMs) -> u64 {
        if now < self.until { self.ms } else { 0 }
    }

    fn note(&mut self, now: MonoMs, ms: u64) {
        *self = Longest { ms: ms.max(self.ms(now)), until: now + MEMORY_MS };
    }
}

/// One observer's timeouts.
#[derive(Clone, Copy, Debug, Default)]
pub struct AutoTimeout {
    silence: Longest,
    hold_up: Longest,
}

impl AutoTimeout {
    /// The timeout without false alarms.
    pub const SHORTEST_MS: u64 = 500;

    /// The timeout of a silent machine: twice the longest recent false alarm, within its bounds.
    pub fn ms(&self, now: MonoMs) -> u64 {
        (2 * self.silence.ms(now)).clamp(Self::SHORTEST_MS, LONGEST_MS)
    }

    /// A machine answers again, after it has owed an answer for `ms`.
    pub fn note_silence(&mut self, now: MonoMs, ms: u64) {
        if FALSE_ALARM_MS.contains(&ms) {
            self.silence.note(now, ms);
        }
    }

    /// The timeout of a data node that is held up on a machine that answers. Large values on a busy host vary widely in their cost.
    pub fn held_up_ms(&self, now: MonoMs) -> u64 {
        (5 * self.hold_up.ms(now)).max(HELD_UP_MS)
    }

    /// Such a data node answers again after `ms`.
    pub fn note_hold_up(&mut self, now: MonoMs, ms: u64) {
        if 5 * ms > HELD_UP_MS {
            self.hold_up.note(now, ms);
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
    fn a_data_node_that_has_been_held_up_gets_longer() {
        let mut timeout = AutoTimeout::default();
        let after = [900, 2000, 1500].map(|ms| {
            timeout.note_hold_up(MonoMs(0), ms);
            timeout.held_up_ms(MonoMs(1))
        });
        assert_eq!((after, timeout.held_up_ms(MonoMs(300_000))), ([5000, 10_000, 10_000], 5000));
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
