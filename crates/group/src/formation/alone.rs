//! `--expect 1`: a group that begins with one machine.
//!
//! No peer can tell such a machine that it has lost its directory, and that its group lives on. So it listens for that group's
//! calls before it founds one, and it stops if they arrive later.

use super::Formation;
use crate::wire::{Card, Health, MACHINES_MIN, Roster, show_id};

/// A member calls an address at least every two seconds.
const LISTEN_MS: u64 = 2500;

impl Formation {
    pub(super) fn has_listened(&self) -> bool {
        self.now.since(self.started) >= LISTEN_MS
    }

    /// A member of some group has just tried its own login here. That proves nothing, so it can delay a founding, but never stops a
    /// group or gets the password.
    pub(super) fn hears_unknown_member(&self) -> bool {
        self.member_refused_at.is_some_and(|at| self.now.since(at) < 2 * LISTEN_MS)
    }

    pub(super) fn may_found_alone(&mut self) -> bool {
        if self.hears_unknown_member() {
            self.problems.push(
                "Machines of an existing group call this address, so this one founds none. To rejoin them, name one in --peers. \
                 To start over, stop them."
                    .into(),
            );
        }
        self.has_listened() && !self.hears_unknown_member()
    }

    /// Whether this machine founded its group alone, and that has not grown to three.
    pub(super) fn is_lone_founder(&self) -> bool {
        self.saved.roster.as_ref().is_some_and(|it| {
            it.alone_since.is_some() && it.group == self.me.id && it.active().count() < MACHINES_MIN
        })
    }

    /// See [`Health::needs_no_seat`]. The third machine waits for its seat, which comes with the second one's.
    pub fn needs_no_seat(&self, health: &Health) -> bool {
        health.voters == 1 && (health.is_member || self.answering_neighbours() < MACHINES_MIN)
    }

    fn answering_neighbours(&self) -> usize {
        1 + self.member_cards().iter().filter(|card| card.me.site == self.me.site).count()
    }

    /// Takes the card of a machine that has called, and has logged in.
    pub(super) fn note_caller(&mut self, card: &Card) {
        let Some(ours) = &self.saved.roster else { return };
        let Some(theirs) = &card.roster else {
            // A connection to it tells this machine its own address.
            self.newcomer = Some(card.me.address()).filter(|at| !at.host.is_empty());
            return;
        };
        let had_this_place = theirs.alone_since.is_some()
            || theirs.active().any(|it| it.address() == self.me.address());
        if !ours.is_same_group(theirs)
            && !ours.is_established
            && had_this_place
            && theirs.name == ours.name
            && card.health.standby.is_some()
        {
            self.refusal = Some(format!(
                "This machine has begun a new group, but {} is a standby of the group {} that was here before. To go on with its \
                 data, run `redoubt group accept-loss` there, move this directory away, and add that machine to --peers.",
                card.me.address(),
                show_id(theirs.group),
            ));
        }
        let is_older = theirs.name == ours.name && theirs.alone_since < ours.alone_since;
        if self.is_lone_founder() && !ours.is_same_group(theirs) && is_older && had_this_place {
            self.saved.was_displaced = true;
            self.refusal = Some(format!(
                "This machine founded a new group while the older group {} could not reach it, and {} of that group calls now. \
                 To keep the older data, move this directory away and start again. To keep the new data, stop the older machines.",
                show_id(theirs.group),
                card.me.address()
            ));
        }
    }

    /// A newcomer waits until a single machine has its vote, and names an address that others can reach.
    pub(super) fn is_open_to_newcomers(&self, roster: &Roster) -> bool {
        let [only] = roster.active().collect::<Vec<_>>()[..] else { return true };
        let Some(card) = self.card_of(only.id).filter(|_| roster.alone_since.is_some()) else {
            return true;
        };
        let is_loopback =
            |host: &str| host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        let master = card.health.master.as_ref();
        !only.host.is_empty()
            && (roster.is_established || roster.source().is_some())
            && master.is_none_or(|(host, _)| *host == only.host || !is_loopback(host))
    }
}
