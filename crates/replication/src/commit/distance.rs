//! Measures whether a replica is near enough for writes to wait for it.
//!
//! A probe is a `REPLCONF GETACK`. The shortest round trip shows the distance, whatever the load. A long one shows it only if
//! little of the log was on its way to the replica.

use stdx::MonoMs;

/// One round trip below this makes a replica near.
const NEAR_MS: u64 = 5;
/// Only round trips above this make it far.
const FAR_MS: u64 = 10;
/// It takes this many of them in a row on a new connection, and this many on one that has been near.
const FAR_PROBES: (u32, u32) = (5, 30);
/// A probe behind more of the log than this may have waited for that.
const QUIET_BYTES: u64 = 64 << 10;
/// A replica that answers within this time is not far behind.
const PROMPT_MS: u64 = 100;

#[derive(Clone, Copy, Debug)]
struct Probe {
    /// The end of the log before it.
    end: u64,
    sent: MonoMs,
    is_quiet: bool,
}

/// What is known about one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoundTrips {
    probe: Option<Probe>,
    far_probes: u32,
    /// `None` until the distance is clear.
    pub is_near: Option<bool>,
    /// The last probe was answered quickly.
    pub is_prompt: bool,
}

impl RoundTrips {
    /// A probe is about to follow the offset `end`. The replica has acknowledged `acked`.
    pub(super) fn note_probe(&mut self, now: MonoMs, end: u64, acked: u64) {
        self.is_prompt &= self.probe.is_none_or(|probe| now.since(probe.sent) < PROMPT_MS);
        let is_quiet = end.saturating_sub(acked) <= QUIET_BYTES;
        self.probe.get_or_insert(Probe { end, sent: now, is_quiet });
    }

    pub(super) fn note_ack(&mut self, now: MonoMs, offset: u64) {
        let Some(probe) = self.probe.take_if(|probe| offset > probe.end) else { return };
        let ms = now.since(probe.sent);
        self.is_prompt = ms < PROMPT_MS;
        self.far_probes = if ms > FAR_MS { self.far_probes + u32::from(probe.is_quiet) } else { 0 };
        let needed = if self.is_near == Some(true) { FAR_PROBES.1 } else { FAR_PROBES.0 };
        if ms < NEAR_MS {
            self.is_near = Some(true);
        } else if self.far_probes >= needed {
            self.is_near = Some(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after runs of probes, each given as count, round trip and bytes in flight.
    fn is_near(runs: &[(u32, u64, u64)]) -> Option<bool> {
        let (mut trips, mut end) = (RoundTrips::default(), 1 << 30);
        for &(count, ms, in_flight) in runs {
            for _ in 0..count {
                end += 1000;
                trips.note_probe(MonoMs(end), end, end - in_flight);
                trips.note_ack(MonoMs(end), end);
                trips.note_ack(MonoMs(end + ms), end + 1);
            }
        }
        trips.is_near
    }

    #[test]
    fn one_short_round_trip_is_enough_and_a_few_long_ones_are_not() {
        assert_eq!(is_near(&[(4, 80, 0)]), None);
        assert_eq!(is_near(&[(5, 80, 0)]), Some(false));
        assert_eq!(is_near(&[(50, 80, 0), (1, 4, 0)]), Some(true));
        assert_eq!(is_near(&[(1, 1, 0), (29, 80, 0), (1, 7, 0), (29, 80, 0)]), Some(true));
        assert_eq!(is_near(&[(1, 1, 0), (30, 80, 0)]), Some(false));
    }

    #[test]
    fn neither_load_nor_a_middling_distance_changes_the_verdict() {
        assert_eq!(is_near(&[(1, 1, 0), (500, 80, 1 << 20)]), Some(true));
        assert_eq!(is_near(&[(1, 1, 0), (500, 8, 0)]), Some(true));
        assert_eq!(is_near(&[(5, 80, 0), (500, 8, 0)]), Some(false));
    }
}
