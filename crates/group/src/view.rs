//! The group as its roster and cards show it: machines, spares and replica sets.
//!
//! A machine builds it from the cards that it hears, and a tool from those that it fetches. It states facts, and judges nothing.

pub mod balance;
#[cfg(test)]
pub(crate) mod example;
mod layout;
mod replica_set;

pub use layout::{Layout, Member, Presence, zone_count};
pub use replica_set::{ReplicaSet, Votes};

use crate::wire::{
    Card, Id, Lead, Loss, MACHINES_MIN, Machine, Roster, Server, ShardId, Vitals, active_site,
};
use membership::Reason;
use std::collections::BTreeMap;

/// How far a group has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase<'a> {
    /// It has no sync record yet.
    Forming,
    /// It follows the server of `--from`, and no machine has been master yet.
    Following(&'a Server),
    /// It was a Sentinel group, and still has servers that are not machines.
    WithGuests,
    /// Its machines alone hold the data.
    Established,
}

impl Phase<'_> {
    /// The phase that a roster records.
    pub fn of(roster: &Roster) -> Phase<'_> {
        match roster.source() {
            _ if roster.has_guests => Phase::WithGuests,
            _ if roster.is_established => Phase::Established,
            Some(source) => Phase::Following(source),
            None => Phase::Forming,
        }
    }
}

/// One look at a group.
pub struct View<'a> {
    /// The machines.
    pub roster: &'a Roster,
    /// The time of the look.
    pub unix_ms: u64,
    cards: BTreeMap<Id, &'a Card>,
    layout: Option<Layout>,
    site: Option<&'a str>,
}

impl<'a> View<'a> {
    /// `cards` are those of the machines that answer.
    pub fn new(
        roster: &'a Roster,
        cards: impl IntoIterator<Item = &'a Card>,
        unix_ms: u64,
    ) -> View<'a> {
        let mut cards: BTreeMap<Id, &Card> = cards.into_iter().map(|it| (it.me.id, it)).collect();
        cards.retain(|id, _| roster.machines.get(id).is_some_and(|it| !roster.is_replaced(it)));
        let layout = Layout::of(roster, |id| Some(&cards.get(&id)?.health));
        let site = active_site(cards.values().map(|card| &card.health));
        View { roster, unix_ms, cards, layout, site }
    }

    /// How far the group has come.
    pub fn phase(&self) -> Phase<'a> {
        Phase::of(self.roster)
    }

    /// Where the slots are; `None` without shards.
    pub fn layout(&self) -> Option<&Layout> {
        self.layout.as_ref()
    }

    /// The cards of the active machines that answer.
    pub fn cards(&self) -> impl Iterator<Item = &'a Card> {
        self.cards.values().copied()
    }

    /// One of those.
    pub fn card(&self, id: Id) -> Option<&'a Card> {
        self.cards.get(&id).copied()
    }

    /// What a machine measures, if it answers and its release tells that.
    pub fn vitals(&self, id: Id) -> Option<&'a Vitals> {
        Some(&self.card(id)?.health.vitals)
    }

    /// The master's site, if a machine that answers has a record.
    pub fn active_site(&self) -> Option<&'a str> {
        self.site
    }

    /// Whether a machine is in the standby site.
    pub fn is_standby(&self, machine: &Machine) -> bool {
        self.site.is_some_and(|site| site != machine.site)
    }

    /// The machines that the group counts on.
    pub fn machines(&self) -> impl Iterator<Item = &'a Machine> {
        self.roster.active().filter(|it| !self.is_standby(it))
    }

    /// The machines of the standby site.
    pub fn standbys(&self) -> impl Iterator<Item = &'a Machine> {
        self.roster.active().filter(|it| self.is_standby(it))
    }

    /// The number of machines that the group counts on.
    pub fn size(&self) -> usize {
        self.machines().count()
    }

    /// Whether `counts` holds for most of those.
    pub fn is_majority(&self, counts: impl Fn(Id) -> bool) -> bool {
        self.roster.is_majority(self.site, |machine| counts(machine.id))
    }

    /// Whether most of those answer.
    pub fn hears_most(&self) -> bool {
        self.is_majority(|id| self.card(id).is_some())
    }

    /// The replica sets that have a master or lack one. A plain group is one replica set that owns everything.
    pub fn sets(&self) -> Vec<ReplicaSet<'_>> {
        let Some(layout) = &self.layout else { return vec![self.set(None)] };
        // A replaced machine names its last shard for good. That may be a lost shard, or one that a resize has dissolved since.
        let has_all_shards = layout.has_all_shards();
        let counts = |it: &&Machine| !(has_all_shards && self.roster.is_replaced(it));
        let listed = self.roster.machines.values().filter(counts).filter_map(Machine::shard);
        let mut shards: Vec<ShardId> = listed.chain(layout.leads.keys().copied()).collect();
        shards.sort_by_key(|shard| (shard.number(), *shard));
        shards.dedup();
        let sets = shards.into_iter().map(|shard| self.set(Some(shard)));
        sets.filter(|set| set.lead().is_some() || set.is_blocked()).collect()
    }

    /// The machines with this [`Machine::shard`]. With shards, `None` gives the spares, which own nothing.
    pub fn set(&self, shard: Option<ShardId>) -> ReplicaSet<'_> {
        ReplicaSet { view: self, shard }
    }

    /// The serving master that changes users and settings.
    pub fn root_master(&self) -> Option<&Card> {
        match &self.layout {
            Some(layout) => self.set(Some(layout.root()?)).serving(),
            None => self.set(None).serving(),
        }
    }

    /// The address of a master that is not a machine, while the group is moving in.
    pub fn guest_master(&self) -> Option<&'a (String, u16)> {
        let healths = || self.cards().map(|card| &card.health);
        let is_guest = self.phase() == Phase::WithGuests && healths().all(|it| !it.is_master);
        healths().find_map(|it| it.source.as_ref().or(it.master.as_ref().filter(|_| is_guest)))
    }

    /// Whether the machine `me`, whose view this is, is cut off from every master and from most machines.
    pub fn is_isolated(&self, me: Id) -> bool {
        // A master's data port may answer although its card does not arrive.
        let follows =
            self.card(me).is_some_and(|it| it.health.is_linked && it.health.master.is_some())
                && self.cards().all(|it| !it.health.is_master);
        self.roster.is_established
            && !self.hears_most()
            && self.cards().all(|it| !it.health.is_serving())
            && !follows
    }

    /// Whether each replica set shows a serving master: itself, or through a healthy replica other than `me`.
    pub fn is_served_elsewhere(&self, me: Id) -> bool {
        let follows = |Card { me: it, health, .. }: &Card| {
            it.id != me && health.is_linked && health.trouble.reason == Reason::None
        };
        self.sets().into_iter().all(|set| set.serving().is_some() || set.cards().any(follows))
    }

    /// Whether a shard would lose its majority for good without this machine. New voters take at least three machines.
    pub fn needs_vote_of(&self, id: Id) -> bool {
        let others = || self.roster.active().filter(|it| it.id != id);
        let is_lost = |Lead { voters, .. }: &Lead| {
            voters.contains(&id)
                && others().filter(|it| voters.contains(&it.id)).count() <= voters.len() / 2
        };
        others().count() < MACHINES_MIN
            && self.layout.iter().flat_map(|it| it.leads.values()).any(is_lost)
    }

    /// The machines that get no answer from this port.
    pub fn cut_off_from(&self, machine: &Machine, port: u16) -> Vec<&'a Machine> {
        let is_cut = |it: &Vitals| it.silent_ports.contains(&(machine.id, port));
        self.roster.active().filter(|it| self.vitals(it.id).is_some_and(is_cut)).collect()
    }

    /// Whether a machine's card is missing only because its Sentinel port is closed: the others still reach its data port.
    pub fn is_hidden(&self, machine: &Machine) -> bool {
        self.card(machine.id).is_none()
            && !self.cut_off_from(machine, machine.sentinel_port).is_empty()
            && self.cut_off_from(machine, machine.data_port).is_empty()
    }

    /// A possible loss that no operator has confirmed.
    pub fn unconfirmed_loss(&self) -> Option<Loss> {
        let losses = self.cards().filter_map(|card| card.health.vitals.loss);
        // A takeover precedes the first record, and every generation.
        losses
            .chain(self.roster.has_taken_over().then_some([0, 1]))
            .chain(self.roster.abandoned().map(|it| it.0))
            .filter(|loss| !self.roster.has_confirmed(*loss))
            .max()
    }

    /// Whether a machine that answers still accepts this one's secret from before the last change of a password.
    pub fn accepts_old_secret(&self, machine: &Machine) -> bool {
        let entries =
            self.cards().filter_map(|card| card.roster.as_ref()?.machines.get(&machine.id));
        entries.chain([machine]).any(|entry| self.roster.owes_renewal(entry))
    }
}
