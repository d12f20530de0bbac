//! Sound groups, for tests to change.

use super::View;
use crate::wire::{
    Card, Goal, Health, Id, Lead, Machine, Place, Report, Roster, ShardId, Sharding, Vitals,
};
use membership::Slots;
use std::collections::BTreeMap;

pub const MB: u64 = 1 << 20;
const SHARD: ShardId = ShardId(1);

/// Machines whose IDs count from 0, which is the master. Those with a card answer.
#[derive(Clone)]
pub struct Group {
    pub roster: Roster,
    pub cards: BTreeMap<Id, Card>,
}

impl Group {
    pub fn plain(count: u64) -> Group {
        let card = |id| {
            let vitals = Vitals {
                memory_used: 50 * MB,
                memory_limit: Some(100 * MB),
                voters: count as usize,
                ..Vitals::default()
            };
            let health = Health {
                run_id: "run".into(),
                is_master: id == 0,
                is_linked: id != 0,
                is_sync: true,
                is_member: true,
                is_seated: true,
                copies: count,
                voters: count,
                min_copies: count.min(2),
                keys: Some(1),
                master: Some(("m0".into(), 6380)),
                vitals,
                ..Health::default()
            };
            let me = Machine {
                id,
                host: format!("m{id}"),
                data_port: 6380,
                sentinel_port: 26379,
                has_module_types: true,
                gives_proofs: true,
                ..Machine::default()
            };
            (id, Card { me, health, ..Card::default() })
        };
        let roster = Roster { is_established: true, ..Roster::default() };
        Group { roster, cards: (0..count).map(card).collect() }.listed()
    }

    /// One shard, and from the fourth machine on spares.
    pub fn sharded(count: u64) -> Group {
        let mut group = Group::plain(count);
        let goal = Goal { serial: 0, shards: 1, is_reached: true };
        group.roster.sharding = Some(Sharding { goal, ..Sharding::default() });
        for (id, card) in &mut group.cards {
            let (shard, slots) = ((*id < 3).then_some(SHARD), Slots(vec![(0, stdx::SLOTS - 1)]));
            let lead = (*id == 0).then(|| Lead {
                members: [0, 1, 2].into(),
                voters: [0, 1, 2].into(),
                slots,
                ..Lead::default()
            });
            card.me.place = Some(Place { shard, ..Place::default() });
            (card.health.is_member, card.health.master, card.health.copies) =
                (shard.is_some(), None, 3);
            card.health.shards =
                Some(Report { shard, lead, has_routes: true, ..Report::default() }.into());
        }
        group.listed()
    }

    pub fn both(count: u64) -> [Group; 2] {
        [Group::plain(count), Group::sharded(count)]
    }

    fn listed(mut self) -> Group {
        self.roster.machines = self.cards.iter().map(|(id, card)| (*id, card.me.clone())).collect();
        self.save();
        self
    }

    /// Gives the roster to every machine that can save it.
    pub fn save(&mut self) {
        for card in self.cards.values_mut().filter(|card| card.health.can_save()) {
            card.roster = Some(self.roster.clone());
        }
    }

    pub fn view(&self) -> View<'_> {
        View::new(&self.roster, self.cards.values(), 0)
    }

    pub fn card(&mut self, id: Id) -> &mut Card {
        self.cards.get_mut(&id).unwrap()
    }

    pub fn health(&mut self, id: Id) -> &mut Health {
        &mut self.card(id).health
    }

    pub fn vitals(&mut self, id: Id) -> &mut Vitals {
        &mut self.health(id).vitals
    }
}
