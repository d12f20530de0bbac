//! What the other machines' cards say of the data.

use super::Formation;
use crate::view::View;
use crate::wire::{Card, Health, Holding, Id, Machine, Verification};
use membership::Reason;
use std::collections::BTreeMap;

impl Formation {
    /// Takes the card of a machine of this group.
    pub(super) fn note_data(&mut self, card: &Card) {
        self.held.extend(card.health.holding().map(|holding| (card.me.id, (self.now, holding))));
        if self.is_sibling(&card.me) {
            card.verification.iter().for_each(|result| self.note_verification(result));
        }
    }

    /// Keeps a comparison, if it is the newest.
    pub fn note_verification(&mut self, result: &Verification) {
        if result.is_after(self.saved.verification.as_ref()) {
            self.saved.verification = Some(result.clone());
            self.version += 1;
        }
    }

    /// See [`Card::last_held`].
    pub(super) fn last_held(&self) -> BTreeMap<Id, Holding> {
        let listed = self.saved.roster.iter().flat_map(|roster| roster.machines.keys());
        let aged = |id: &Id| {
            let (at, holding) = self.held.get(id)?;
            Some((*id, Holding { age: self.now.since(*at) / 1000, ..*holding }))
        };
        listed.filter_map(aged).collect()
    }

    /// Whether another machine is the master, and serves or waits only for more copies.
    pub fn hears_master(&self) -> bool {
        // A spare has nothing to lose.
        let has_its_data = |it: &&Machine| self.me.shard().is_none() || self.is_sibling(it);
        self.machines().into_iter().filter(has_its_data).filter_map(|it| self.card_of(it.id)).any(
            |Card { health, .. }| {
                health.is_serving()
                    || (health.is_master
                        && health.is_member
                        && health.trouble.reason == Reason::TooFewCopies)
            },
        )
    }

    /// The machines of this site that should have this one's data, with the health of those that answer.
    pub fn siblings(&self) -> BTreeMap<Id, Option<&Health>> {
        self.neighbours()
            .into_iter()
            .filter(|it| self.is_sibling(it))
            .map(|it| (it.id, self.health_of(it.id)))
            .collect()
    }

    /// The group as this machine sees it, with `own` as its card. `None` until it has a group.
    pub fn view<'a>(&'a self, own: &'a Card, unix_ms: u64) -> Option<View<'a>> {
        Some(View::new(
            self.saved.roster.as_ref()?,
            self.member_cards().into_iter().chain([own]),
            unix_ms,
        ))
    }
}
