//! When a worker in sync mode passes its writes on to the AOF and the members.
//!
//! A *round* costs an AOF write, and a send and an acknowledgement for each member, however few writes it carries. So the next one
//! is held while the last one's acknowledgement is about to arrive. That event ends the hold, which therefore needs no fine timer
//! and never delays a read. A lone writer is never held, because its last round is committed.

/// How soon the acknowledgement must be due, and for how long a busy worker holds a round.
const HOLD_US: u64 = 100;

#[derive(Clone, Copy, Debug, Default)]
struct Round {
    end: u64,
    began_us: u64,
}

/// One worker's rounds.
#[derive(Debug, Default)]
pub struct Rounds {
    last: Round,
    /// The round whose trip is being timed.
    timed: Option<Round>,
    /// The shortest recent round trip.
    trip_us: Option<u64>,
    held_since_us: Option<u64>,
}

impl Rounds {
    /// How long a worker that holds a round may sleep, in case the acknowledgement is late.
    pub const SLEEP_MS_MAX: u64 = 1;

    /// Takes the commit offset, in each turn of the worker.
    pub fn note_committed(&mut self, now_us: u64, committed: u64) {
        if let Some(round) = self.timed.take_if(|round| round.end <= committed) {
            let took_us = now_us.saturating_sub(round.began_us);
            self.trip_us = Some(self.trip_us.map_or(took_us, |old| took_us.min(old + old / 8 + 1)));
        }
    }

    /// Begins a round up to the offset `end`, unless it is to be held.
    pub fn begin(&mut self, now_us: u64, committed: u64, end: u64) -> bool {
        let is_ack_near = self.last.end > committed
            && self
                .trip_us
                .is_some_and(|trip_us| (self.last.began_us + trip_us).abs_diff(now_us) <= HOLD_US);
        if is_ack_near && now_us < *self.held_since_us.get_or_insert(now_us) + HOLD_US {
            return false;
        }
        (self.last, self.held_since_us) = (Round { end, began_us: now_us }, None);
        self.timed.get_or_insert(self.last);
        true
    }

    /// The writes were passed on without asking.
    pub fn cancel_hold(&mut self) {
        self.held_since_us = None;
    }

    /// Whether writes wait for their round.
    #[inline]
    pub fn is_holding(&self) -> bool {
        self.held_since_us.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write arrives every `gap_us`. Returns the rounds for 1,000 of them, and the longest hold.
    fn run(gap_us: u64, trip_us: u64) -> (usize, u64) {
        let (mut rounds, mut acks) = (Rounds::default(), std::collections::BTreeMap::new());
        let (mut committed, mut end, mut pending_since, mut longest) = (0, 0, None, 0);
        for now in 0..1000 * gap_us {
            if now % gap_us == 0 {
                end += 1;
                pending_since.get_or_insert(now);
            } else if !acks.contains_key(&now) {
                continue;
            }
            committed = acks.get(&now).copied().unwrap_or(committed);
            rounds.note_committed(now, committed);
            if let Some(since) = pending_since.take_if(|_| rounds.begin(now, committed, end)) {
                acks.insert(now + trip_us, end);
                longest = longest.max(now - since);
            }
        }
        (acks.len(), longest)
    }

    #[test]
    fn writes_share_rounds_with_near_members() {
        let (rounds, longest) = run(10, 80);
        assert!(rounds < 140 && longest <= 80, "{rounds} rounds, held for {longest} µs");
    }

    #[test]
    fn a_lone_writer_and_distant_members_get_a_round_at_once() {
        assert_eq!([run(81, 80), run(10, 1000)], [(1000, 0); 2]);
    }

    #[test]
    fn a_late_acknowledgement_ends_the_hold() {
        let mut rounds = Rounds::default();
        assert!(rounds.begin(0, 0, 1));
        rounds.note_committed(80, 1);
        assert!(rounds.begin(80, 1, 2));
        assert_eq!([90, 189, 190].map(|now| rounds.begin(now, 1, 3)), [false, false, true]);
    }
}
