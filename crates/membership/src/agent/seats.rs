//! Keeps the voter list in step with the voters that exist.

use super::Agent;
use crate::{Id, Record, Seat, VOTERS_MIN};

/// More voters only make commits slower.
const VOTERS_MAX: usize = 9;
/// A missing sentinel that nobody replaces loses its seat after this long.
const ABSENT_MS: u64 = 600_000;
/// A voter's last poll stops counting well within this time.
const SURPLUS_MS: u64 = 10_000;

impl Agent {
    pub(super) fn in_cluster(&self) -> bool {
        self.facts.wanted_voters.is_some()
    }

    pub(super) fn hears(&self, voter: Id) -> bool {
        self.polls.values().any(|poll| poll.vote.id == voter && !poll.cannot_save)
    }

    /// Whether the voters that answer can commit the record.
    pub fn has_quorum(&self) -> bool {
        self.record().is_some_and(|record| record.is_quorum(|id| self.hears(id)))
    }

    /// The reachable voters that this node may list.
    pub(super) fn available_seats(&self) -> Vec<Seat> {
        let is_wanted =
            |name| self.facts.wanted_voters.as_ref().is_none_or(|names| names.contains(name));
        let mut seats: Vec<Seat> = Vec::new();
        let local = self.polls.values().filter(|poll| poll.site == self.facts.site.name);
        for poll in local.filter(|poll| !poll.cannot_save && is_wanted(&poll.from)) {
            // One voter may be heard under two addresses.
            if seats.len() < VOTERS_MAX && seats.iter().all(|seat| seat.id != poll.vote.id) {
                seats.push(Seat { name: poll.from.clone(), id: poll.vote.id });
            }
        }
        seats
    }

    /// How many voters a list needs that owes nothing to an earlier one. A group of one or two machines has no more than those.
    pub(super) fn fewest_voters(&self) -> usize {
        self.facts.voter_count.map_or(VOTERS_MIN, |count| count.min(VOTERS_MIN))
    }

    /// Whether a group of machines keeps a single voter. Two would stop when either fails, so it waits for three.
    fn keeps_one_voter(&self, record: &Record, available: usize) -> bool {
        let count = self.facts.voter_count.filter(|_| !self.in_cluster());
        count.is_some_and(|count| match record.voters.len() {
            1 => count.min(available) < VOTERS_MIN,
            2 => count < VOTERS_MIN,
            _ => false,
        })
    }

    /// Lists every available voter. Missing ones keep their seats until others take them.
    pub(super) fn choose_voters(&mut self, record: &mut Record) {
        let mut seats = self.available_seats();
        if self.keeps_one_voter(record, seats.len()) {
            seats.retain(|seat| record.voters.iter().any(|old| old.id == seat.id));
            seats.truncate(1);
            if seats != record.voters {
                record.next_voters = seats;
            }
            return;
        }
        // The voter of a machine that has just been replaced still seems to answer. A seat for both would raise the majority.
        let has_surplus = self.facts.voter_count.is_some_and(|count| seats.len() > count);
        self.members.voter_surplus.track(self.now, has_surplus);
        if has_surplus && !self.members.voter_surplus.at_least(self.now, SURPLUS_MS) {
            return;
        }
        let is_taken =
            |old: &Seat| seats.iter().any(|seat| seat.id == old.id || seat.name == old.name);
        let mut missing: Vec<Seat> =
            record.voters.iter().filter(|seat| !is_taken(seat)).cloned().collect();
        self.members.voter_absent.track(self.now, !missing.is_empty());
        let size = match &self.facts.wanted_voters {
            Some(names) => {
                missing.sort_by_key(|seat| !names.contains(&seat.name));
                names.len()
            }
            None if self.members.voter_absent.at_least(self.now, ABSENT_MS) => 0,
            None => record.voters.len().min(self.facts.voter_count.unwrap_or(usize::MAX)),
        };
        let available = seats.len();
        missing.truncate(size.max(VOTERS_MIN).saturating_sub(available));
        seats.extend(missing);
        seats.sort();
        if seats != record.voters && available > seats.len() / 2 {
            record.next_voters = seats;
        }
    }
}
