//! The machines that hold the same data. What differs between a shard and a plain group is read here, so that rules need not ask.

use super::{Phase, View};
use crate::wire::{Card, Id, Lead, Machine, ShardId, Verification};
use membership::Reason;

/// A shard, or the active site of a plain group.
#[derive(Clone, Copy)]
pub struct ReplicaSet<'a> {
    /// The whole group.
    pub view: &'a View<'a>,
    /// `None` in a plain group.
    pub shard: Option<ShardId>,
}

/// The voter list of a replica set's sync record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Votes {
    /// Its length.
    pub seats: usize,
    /// The seats of machines that answer and can save a vote.
    pub working: usize,
    /// The seats of machines that have left.
    pub stale: usize,
}

impl Votes {
    /// Whether a majority remains after so many more failures.
    pub fn survive(self, failures: usize) -> bool {
        self.working.saturating_sub(failures) > self.seats / 2
    }
}

impl<'a> ReplicaSet<'a> {
    /// Its active machines.
    pub fn machines(self) -> impl Iterator<Item = &'a Machine> {
        self.view.machines().filter(move |it| it.shard() == self.shard)
    }

    /// The cards of those that answer.
    pub fn cards(self) -> impl Iterator<Item = &'a Card> {
        self.machines().filter_map(move |it| self.view.card(it.id))
    }

    /// The master, if it accepts writes.
    pub fn serving(self) -> Option<&'a Card> {
        self.master().filter(|card| card.health.is_serving() && !self.is_left_out(card))
    }

    /// The machine with the best claim to be the master, whether or not it accepts writes.
    pub fn master(self) -> Option<&'a Card> {
        if self.view.layout().is_some() {
            return self.view.card(self.lead()?.master);
        }
        let masters = self.cards().filter(|card| card.health.is_master);
        masters.max_by_key(|card| {
            (
                !self.is_left_out(card),
                card.health.is_serving(),
                card.health.is_member,
                card.health.offset,
            )
        })
    }

    /// What a shard's master says of it.
    pub fn lead(self) -> Option<&'a Lead> {
        self.view.layout()?.leads.get(&self.shard?)
    }

    /// Whether these are the spares of a group with shards.
    pub fn is_spares(self) -> bool {
        self.shard.is_none() && self.view.layout().is_some()
    }

    /// Whether it owns keys, or may. A shard without a master does while some slot has no known owner.
    pub fn has_data(self) -> bool {
        match (self.view.layout(), self.lead()) {
            (None, _) => true,
            (_, Some(lead)) => !lead.slots.is_empty(),
            (Some(layout), None) => {
                self.shard.is_some() && layout.is_established && !layout.missing_slots().is_empty()
            }
        }
    }

    /// Whether it has data, and accepts no writes.
    pub fn is_blocked(self) -> bool {
        self.has_data() && self.serving().is_none() && self.view.guest_master().is_none()
    }

    /// Whether a machine counts as one of its copies.
    pub fn is_copy(self, id: Id) -> bool {
        match self.view.layout() {
            Some(layout) => {
                layout.machine(id).is_some_and(|it| it.is_copy && it.shard == self.shard)
            }
            None => self.view.card(id).is_some_and(|card| {
                card.health.is_copy() && !self.view.is_standby(&card.me) && !self.is_left_out(card)
            }),
        }
    }

    /// Whether a machine of a plain group takes itself for a member, although a later record than its own lacks it.
    pub fn is_left_out(self, card: &Card) -> bool {
        let is_claimed = card.health.is_member && self.view.layout().is_none();
        let own = &card.health.vitals;
        let latest = self.cards().filter_map(|it| it.health.vitals.in_sync.as_ref()).max();
        is_claimed
            && own.incarnation != 0
            && latest.zip(own.in_sync.as_ref()).is_some_and(|(latest, its)| {
                latest > its && !latest.incarnations.contains(&own.incarnation)
            })
    }

    /// The cards of its copies.
    pub fn copies(self) -> impl Iterator<Item = &'a Card> {
        self.view.cards().filter(move |card| self.is_copy(card.me.id))
    }

    /// `None` unless a master serves in sync mode, with only machines as voters. A shard's voters may be in any shard.
    pub fn votes(self) -> Option<Votes> {
        let (view, master) = (self.view, &self.serving()?.health);
        if !master.is_sync || view.phase() == Phase::WithGuests {
            return None;
        }
        let able = view.cards().filter(|card| card.health.can_save());
        Some(match self.lead() {
            Some(Lead { voters, .. }) => Votes {
                seats: voters.len(),
                working: able.filter(|card| voters.contains(&card.me.id)).count(),
                stale: voters.len()
                    - view.roster.active().filter(|it| voters.contains(&it.id)).count(),
            },
            None => {
                let seats = master.vitals.voters;
                let working = able.filter(|card| card.health.is_seated).count().min(seats);
                Votes { seats, working, stale: seats.saturating_sub(view.size()) }
            }
        })
    }

    /// Whether a plain group is blocked because most machines do not answer.
    pub fn lacks_majority(self) -> bool {
        self.view.phase() == Phase::Established
            && self.view.layout().is_none()
            && self.serving().is_none()
            && !self.view.hears_most()
    }

    /// Whether an absent machine may have writes that no other has, or a vote that nothing replaces.
    pub fn needs_absent_machines(self) -> bool {
        let misses_machine = |card: &Card| match card.health.trouble.reason {
            Reason::MissingMember => true,
            Reason::NoVoterMajority => self.shard.is_some(),
            _ => false,
        };
        let has_no_owner = self.shard.is_some() && self.lead().is_none();
        self.lacks_majority()
            || (self.is_blocked() && (has_no_owner || self.cards().any(misses_machine)))
    }

    /// The newest comparison of its copies.
    pub fn verification(self) -> Option<&'a Verification> {
        self.cards()
            .filter_map(|card| card.verification.as_ref())
            .max_by_key(|it| (it.serial, it.round))
    }

    /// The machines that differed from the master then.
    pub fn differing(self) -> Vec<&'a Machine> {
        let Some(result) = self.verification() else { return Vec::new() };
        self.machines().filter(|it| result.differing.contains(&it.id)).collect()
    }
}
