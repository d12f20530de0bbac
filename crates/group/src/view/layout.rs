//! A group with shards, as its roster and cards show it. The planner, the status and the metrics all read this.

use crate::view::balance::{self, Move, Share};
use crate::wire::{COPIES, Goal, Health, Id, Lead, Load, Machine, Roster, ShardId, Sharding};
use membership::Slots;
use std::collections::{BTreeMap, BTreeSet};

/// Whether a machine answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    /// It does.
    #[default]
    Heard,
    /// It does not, and keeps its place for now.
    Silent,
    /// It has been silent for `replace-after`.
    Lost,
}

/// One machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its ID.
    pub id: Id,
    /// Its `availability-zone`, or else its host.
    pub zone: String,
    /// `None` for a spare.
    pub shard: Option<ShardId>,
    /// See there.
    pub presence: Presence,
    /// Both it and its master say that it is in sync.
    pub is_copy: bool,
    /// See there.
    pub load: Load,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// What the operator has asked for.
    pub sharding: Sharding,
    /// Some shard has owned slots.
    pub is_established: bool,
    /// In the order of their IDs.
    pub machines: Vec<Member>,
    /// The shards whose master answers.
    pub leads: BTreeMap<ShardId, Lead>,
}

/// The number of different zones.
pub fn zone_count(machines: &[&Member]) -> usize {
    machines.iter().map(|it| &it.zone).collect::<BTreeSet<_>>().len()
}

impl Layout {
    /// `health_of` knows the machines that answer. `None` for a group without shards.
    pub fn of<'a>(roster: &Roster, health_of: impl Fn(Id) -> Option<&'a Health>) -> Option<Layout> {
        let sharding = roster.sharding.clone()?;
        let report_of = |id| health_of(id)?.shards.as_deref();
        let reports = roster.machines.keys().filter_map(|id| report_of(*id));
        let mut leads: Vec<_> = reports.filter_map(|it| it.shard.zip(it.lead.clone())).collect();
        leads.sort_by_key(|(_, lead)| lead.term);
        let leads = BTreeMap::from_iter(leads);
        let member = |machine: &Machine| {
            let (id, health, report) = (machine.id, health_of(machine.id), report_of(machine.id));
            let shard = report.map_or(machine.shard(), |report| report.shard);
            let lead = shard.and_then(|shard| leads.get(&shard));
            (health.is_some() || !roster.is_replaced(machine)).then(|| Member {
                id,
                zone: machine
                    .zone()
                    .or(machine.place.as_ref().and_then(|it| it.host.as_deref()))
                    .unwrap_or(&machine.host)
                    .to_owned(),
                shard,
                presence: if health.is_some() { Presence::Heard } else { Presence::Silent },
                is_copy: health.is_some_and(Health::is_copy)
                    && lead.is_some_and(|it| it.members.contains(&id)),
                load: report.map(|report| report.load.clone()).unwrap_or_default(),
            })
        };
        let machines = roster.machines.values().filter_map(member).collect();
        let is_established = roster.is_established || leads.values().any(|it| !it.slots.is_empty());
        Some(Layout { sharding, is_established, machines, leads })
    }

    /// The machine with this ID.
    pub fn machine(&self, id: Id) -> Option<&Member> {
        self.machines.iter().find(|it| it.id == id)
    }

    /// The machines of a shard, or the spares.
    pub fn members(&self, shard: Option<ShardId>) -> impl Iterator<Item = &Member> {
        self.machines.iter().filter(move |it| it.shard == shard)
    }

    /// Those of them that are neither lost nor leaving.
    pub fn staying(&self, shard: Option<ShardId>) -> Vec<&Member> {
        let stays =
            |it: &&Member| it.presence != Presence::Lost && !self.sharding.leaving.contains(&it.id);
        self.members(shard).filter(stays).collect()
    }

    /// How many copies a shard has.
    pub fn copies(&self, shard: ShardId) -> usize {
        self.members(Some(shard)).filter(|it| it.is_copy).count()
    }

    /// Whether a shard's master answers, and has slots.
    pub fn has_slots(&self, shard: ShardId) -> bool {
        self.leads.get(&shard).is_some_and(|lead| !lead.slots.is_empty())
    }

    /// The memory of a shard's master.
    pub fn load(&self, shard: ShardId) -> Option<&Load> {
        Some(&self.machine(self.leads.get(&shard)?.master)?.load)
    }

    /// Whether a spare has the memory for a shard. A full cache is at its limit, which differs a little between like machines.
    pub fn fits(&self, spare: &Member, shard: ShardId) -> bool {
        spare
            .load
            .limit
            .zip(self.load(shard))
            .is_none_or(|(limit, load)| load.used / 10 * 9 <= limit)
    }

    /// The slots that no answering master has.
    pub fn missing_slots(&self) -> Slots {
        let mut missing = Slots(vec![(0, stdx::SLOTS - 1)]);
        self.leads.values().for_each(|lead| missing.remove(&lead.slots));
        missing
    }

    /// Whether it is known where every slot is, so that a shard without a master has none.
    pub fn is_accounted_for(&self) -> bool {
        if !self.is_established {
            return self.machines.iter().all(|it| it.presence == Presence::Heard);
        }
        let owned: usize = self.leads.values().map(|lead| balance::count(&lead.slots)).sum();
        owned == usize::from(stdx::SLOTS)
            && self.missing_slots().is_empty()
            && self.leads.values().all(|lead| !lead.is_migrating)
    }

    /// The shards in the order in which they are kept: the root, those with slots, and the rest. One that is known to have no slots
    /// ends when none of its machines answers.
    pub fn shards(&self) -> Vec<ShardId> {
        let is_accounted_for = self.is_accounted_for();
        let counted =
            self.machines.iter().filter(|it| it.presence == Presence::Heard || !is_accounted_for);
        let mut shards: Vec<ShardId> = counted.filter_map(|it| it.shard).collect();
        shards.sort_by_key(|shard| {
            (Some(*shard) != self.root(), !self.has_slots(*shard), shard.number(), *shard)
        });
        shards.dedup();
        shards
    }

    /// Whether no resize is under way, and the machines make up as many shards as the goal has, none of them known to be empty.
    pub fn has_all_shards(&self) -> bool {
        let may_have_slots = |it: &ShardId| !self.leads.contains_key(it) || self.has_slots(*it);
        let goal = self.sharding.goal;
        goal.is_reached && self.shards().into_iter().filter(may_have_slots).count() >= goal.shards
    }

    /// The shard that changes users and settings, if its master answers.
    pub fn root(&self) -> Option<ShardId> {
        self.owner(0)
    }

    /// The numbers of the shards that the goal still needs.
    pub fn unopened(&self) -> Vec<u8> {
        let shards = self.shards();
        let free = (1..=u8::MAX).filter(|number| shards.iter().all(|it| it.number() != *number));
        free.take(self.sharding.goal.shards.saturating_sub(shards.len())).collect()
    }

    /// What each shard has, in the order of [`Layout::shards`], and then the unopened ones.
    pub fn shares(&self) -> Vec<Share> {
        let share = |shard: ShardId, machines: Vec<&Member>| Share {
            shard,
            slots: self.leads.get(&shard).map(|lead| lead.slots.clone()).unwrap_or_default(),
            load: Load {
                limit: machines.iter().filter_map(|it| it.load.limit).min(),
                ..self.load(shard).cloned().unwrap_or_default()
            },
        };
        let unopened =
            self.unopened().into_iter().map(|it| share(ShardId::new(it, 0), self.staying(None)));
        self.shards()
            .into_iter()
            .map(|it| share(it, self.staying(Some(it))))
            .chain(unopened)
            .collect()
    }

    /// The migrations that lead to the goal.
    pub fn moves(&self) -> Vec<Move> {
        balance::moves(&self.shares(), &self.sharding)
    }

    /// The shard that has a slot.
    pub fn owner(&self, slot: u16) -> Option<ShardId> {
        self.leads
            .iter()
            .find_map(|(shard, lead)| balance::contains(&lead.slots, slot).then_some(*shard))
    }

    /// The layout right after a request for this number of shards, with a place for each whole database.
    pub fn with_goal(&self, shards: usize) -> Layout {
        let (mut next, serial) = (self.clone(), self.sharding.goal.serial + 1);
        next.sharding.goal = Goal { serial, shards, is_reached: false };
        let moves = next.moves();
        let target = |slot| {
            moves
                .iter()
                .find(|it| balance::contains(&it.slots, slot))
                .map(|it| it.to)
                .or(self.owner(slot))
        };
        let places = self
            .sharding
            .databases
            .whole()
            .filter_map(|(number, slot)| Some((number, target(slot)?.number())));
        next.sharding.placement = Some((serial, places.collect()));
        next
    }

    /// Whether every slot has a master, and every shard its copies.
    pub fn is_whole(&self) -> bool {
        self.is_established
            && self.is_accounted_for()
            && self.shards().iter().all(|shard| self.copies(*shard) >= COPIES)
    }
}
