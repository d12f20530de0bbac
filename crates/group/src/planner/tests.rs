//! Runs the planner against a model of the machines, which takes any part of each plan and checks the invariants.

use super::*;
use crate::planner::Pacing;
use crate::view::balance::{contains, count};
use crate::wire::{DATABASES_MAX, Databases, Goal, Lead, SHARDS_MAX};
use membership::Slots;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{MonoMs, Prng};

const SEEDS: u64 = 60;

struct Model {
    state: Layout,
    prng: Prng,
    /// The size of each whole database, and of each slot's spread keys.
    whole: BTreeMap<u16, u64>,
    slot_bytes: u64,
    moved_slots: usize,
}

impl Model {
    /// A founded group with one machine in each of these zones.
    fn new(seed: u64, shards: usize, zones: impl IntoIterator<Item = usize>) -> Model {
        let (state, whole) = Default::default();
        let mut model =
            Model { state, prng: Prng::new(seed), whole, slot_bytes: 0, moved_slots: 0 };
        model.state.sharding.databases = Databases { count: 16, spread: [0].into() };
        zones.into_iter().for_each(|zone| model.add(zone));
        model.ask_for(shards);
        model.settle();
        model
    }

    fn add(&mut self, zone: usize) {
        self.state.machines.push(Member {
            id: self.prng.next_u64(),
            zone: zone.to_string(),
            ..Member::default()
        });
        self.state.machines.sort_by_key(|it| it.id);
    }

    fn ask_for(&mut self, shards: usize) {
        (self.state.sharding.goal, self.moved_slots) = (Goal { shards, ..Goal::default() }, 0);
    }

    fn take(&mut self, Step { machine: id, shard, action }: Step) {
        let state = &mut self.state;
        let at = state.machines.iter().position(|it| it.id == id).unwrap();
        assert_eq!(state.machines[at].shard, shard, "two steps for one machine");
        let others = state.members(shard).filter(|it| it.is_copy && it.id != id).count();
        let may_go = shard.is_none_or(|shard| others >= COPIES || !state.has_slots(shard));
        match action {
            Action::Open(number) => {
                let new = ShardId::new(number, self.prng.next_u64());
                state.machines[at].shard = Some(new);
                state.leads.insert(new, Lead { master: id, ..Lead::default() });
            }
            Action::Join(new, _) => state.machines[at].shard = Some(new),
            Action::Seed => {
                assert!(!std::mem::replace(&mut state.is_established, true));
                state.leads.get_mut(&shard.unwrap()).unwrap().slots = Slots(vec![(0, 16383)]);
            }
            Action::Import(slots) => {
                assert!(state.is_whole() && !contains(&slots, 0));
                assert_eq!(state.leads.values().filter(|it| it.slots.meets(&slots)).count(), 1);
                state.leads.values_mut().for_each(|it| it.slots.remove(&slots));
                state.leads.get_mut(&shard.unwrap()).unwrap().slots.add(&slots);
                self.moved_slots += count(&slots);
            }
            Action::Promote => {
                assert!(state.machines[at].is_copy);
                state.leads.get_mut(&shard.unwrap()).unwrap().master = id;
            }
            Action::Release | Action::Abandon => {
                assert!(may_go);
                (state.machines[at].shard, state.machines[at].is_copy) = (None, false);
                state.leads.retain(|_, lead| lead.master != id);
            }
            Action::Replace | Action::Remove => {
                assert!(may_go);
                state.machines.remove(at);
            }
            Action::Finish(_) => state.sharding.goal.is_reached = true,
        }
        assert!(!state.is_established || state.missing_slots().is_empty());
    }

    /// False once nothing is left to happen.
    fn round(&mut self) -> bool {
        let mut is_syncing = false;
        for machine in self.state.machines.iter_mut().filter(|it| it.is_heard()) {
            let Some(lead) = machine.shard.and_then(|it| self.state.leads.get(&it)) else {
                continue;
            };
            machine.is_copy |= self.prng.chance(70);
            is_syncing |= !machine.is_copy;
            let is_here = |number: u16| contains(&lead.slots, stdx::pinned_slot(number));
            let load = &mut machine.load;
            load.whole = self.whole.clone().into_iter().filter(|it| is_here(it.0)).collect();
            load.spread = self.slot_bytes * count(&lead.slots) as u64;
            load.used = load.spread + load.whole.values().sum::<u64>();
        }
        let steps = plan(&self.state);
        assert!(steps.len() == 1 || steps.iter().all(|it| !matches!(it.action, Action::Import(_))));
        for step in &steps {
            if self.prng.chance(70) {
                self.take(step.clone());
            }
        }
        is_syncing || !steps.is_empty()
    }

    fn settle(&mut self) {
        assert!((0..1000).any(|_| !self.round()), "no end: {:?}", plan(&self.state));
    }

    /// A replica in this zone falls silent.
    fn silence(&mut self, zone: &str, presence: Presence) -> Option<Member> {
        let Layout { machines, leads, .. } = &mut self.state;
        let is_replica =
            |it: &&mut Member| it.is_copy && leads.values().all(|lead| lead.master != it.id);
        let machine = machines.iter_mut().filter(is_replica).find(|it| it.zone == zone)?;
        (machine.presence, machine.is_copy) = (presence, false);
        Some(machine.clone())
    }

    #[track_caller]
    fn assert_at_goal(&self) {
        let (state, goal) = (&self.state, self.state.sharding.goal);
        assert!(
            goal.is_reached && state.is_whole() && state.shards().len() == goal.shards,
            "{state:?}"
        );
        for shard in state.shards() {
            let machines: Vec<_> = state.members(Some(shard)).collect();
            assert_eq!((machines.len(), zone_count(&machines)), (COPIES, COPIES), "{machines:?}");
            assert!(count(&state.leads[&shard].slots).abs_diff(16384 / goal.shards) <= 16);
        }
    }
}

fn three_zones(machines: usize) -> impl Iterator<Item = usize> {
    (0..machines).map(|at| at % 3)
}

#[test]
fn of_two_new_shards_with_one_number_only_one_stays() {
    for seed in 0..SEEDS {
        let mut model = Model::new(seed, 1, three_zones(6));
        model.ask_for(2);
        let spare = model.state.members(None).next().unwrap().step(Action::Open(1));
        model.take(spare);
        model.settle();
        model.assert_at_goal();
        assert_eq!(Vec::from_iter(model.state.shards().iter().map(|it| it.number())), [1, 2]);
    }
}

#[test]
fn a_founding_puts_each_copy_in_its_own_zone_whenever_that_is_possible() {
    for seed in 0..SEEDS {
        let (mut prng, mut zones) = (Prng::new(seed), Vec::new());
        let (shards, choices) = (prng.between(1, SHARDS_MAX as u64) as usize, prng.between(3, 6));
        while zones.len() < COPIES * shards {
            let zone = prng.below(choices) as usize;
            zones.extend((zones.iter().filter(|it| **it == zone).count() < shards).then_some(zone));
        }
        Model::new(seed, shards, zones).assert_at_goal();
    }
}

#[test]
fn a_resize_moves_no_more_than_it_must_and_whole_databases_last() {
    for seed in 0..SEEDS {
        let (before, after) = (1 + seed as usize % 5, 1 + seed as usize / 5 % 5);
        let mut model = Model::new(seed, before, three_zones(15));
        model.slot_bytes = model.prng.below(100_000);
        model.whole = (1..6).map(|number| (number, 1 << model.prng.between(10, 32))).collect();
        model.settle();
        model.ask_for(after);
        assert!(model.state.moves().is_sorted_by_key(|it| it.database.is_some()));
        model.settle();
        model.assert_at_goal();
        assert!(
            model.moved_slots <= 16384 * before.abs_diff(after) / before.max(after) + 30,
            "seed {seed}"
        );
    }
}

#[test]
fn any_mix_of_goals_losses_and_removals_ends_at_the_last_goal() {
    for seed in 0..SEEDS {
        let mut model = Model::new(seed, 2, three_zones(15));
        for _ in 0..12 {
            let zone = model.prng.below(3) as usize;
            match model.prng.below(6) {
                0 => _ = model.silence(&zone.to_string(), Presence::Lost),
                1 => {
                    let machine =
                        model.state.machines.iter().find(|it| it.zone == zone.to_string());
                    model.state.sharding.leaving.extend(machine.map(|it| it.id));
                }
                shards => model.ask_for(shards as usize - 1),
            }
            (0..model.prng.below(8)).for_each(|_| _ = model.round());
            model.add(zone);
        }
        model.settle();
        model.assert_at_goal();
    }
}

#[test]
fn a_spare_of_the_same_zone_steps_in_after_the_wait() {
    let (mut model, mut pacing) = (Model::new(1, 2, three_zones(9)), Pacing::default());
    let silent = model.silence("1", Presence::Silent).unwrap();
    let mut steps_at = |ms| {
        pacing.mark_lost(MonoMs(ms), &mut model.state, 300_000);
        pacing.steps(MonoMs(ms), &model.state)
    };
    assert_eq!([steps_at(0), steps_at(299_999)], [[], []]);
    let [step] = &steps_at(300_000)[..] else { panic!("not one step") };
    assert!(matches!(step.action, Action::Join(shard, _) if Some(shard) == silent.shard));
    assert_eq!(model.state.machine(step.machine).unwrap().zone, "1");
}

#[test]
fn nothing_replaces_or_empties_a_shard_that_has_lost_its_master() {
    for (goal, lost) in [(1, 1), (2, 1), (2, 3), (3, 3)] {
        let mut model = Model::new(1, 2, three_zones(12));
        let shard = model.state.shards()[1];
        model.state.leads.remove(&shard);
        let machines = model.state.machines.iter_mut().filter(|it| it.shard == Some(shard));
        machines.take(lost).for_each(|it| it.presence = Presence::Lost);
        model.ask_for(goal);
        assert_eq!(plan(&model.state), []);
    }
}

#[test]
fn large_databases_part_when_the_group_grows_and_may_not_fit_together_again() {
    let mut model = Model::new(1, 1, three_zones(6));
    model.whole = [(1, 400 << 20), (3, 400 << 20)].into();
    model.state.machines.iter_mut().for_each(|it| it.load.limit = Some(820 << 20));
    model.ask_for(2);
    model.settle();
    assert!(model.state.shares().iter().all(|share| share.load.whole.len() == 1));
    model.ask_for(1);
    assert_eq!(model.state.shares()[0].overflow(&model.state.moves()), Some(840 << 20));
}

#[test]
fn each_whole_database_has_its_own_slot_and_none_has_the_roots() {
    let databases = Databases { count: DATABASES_MAX, spread: BTreeSet::new() };
    let slots: BTreeSet<u16> = databases.whole().map(|it| it.1).filter(|slot| *slot != 0).collect();
    assert_eq!(slots.len(), usize::from(DATABASES_MAX));
}
