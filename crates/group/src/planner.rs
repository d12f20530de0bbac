//! The next steps toward the goal, as a pure function of the present state. Any machine can therefore take over the planning.
//!
//! Invariants:
//!
//! 1. A machine leaves a shard only if three others are in sync there, or if the other shards have every slot.
//! 2. At most one migration begins, and only while none runs and every shard has its copies.
//! 3. Slots are created once. Nothing here replaces a shard that has lost its data.

mod pacing;
#[cfg(test)]
mod tests;

pub use pacing::Pacing;

use crate::view::{Layout, Member, Presence, zone_count};
use crate::wire::{Action, COPIES, Id, ShardId, Step};
use std::cmp::Reverse;

impl Member {
    fn step(&self, action: Action) -> Step {
        Step { machine: self.id, shard: self.shard, action }
    }

    fn is_heard(&self) -> bool {
        self.presence == Presence::Heard
    }
}

/// The steps that may be taken now, in any order. There are none at the goal, or while it takes more machines.
pub fn plan(state: &Layout) -> Vec<Step> {
    let (mut steps, mut staffed) = (Vec::new(), Vec::new());
    let is_accounted_for = state.is_accounted_for();
    let shards = state.shards();
    for (rank, &shard) in shards.iter().enumerate() {
        // Machines whose views differed may each have opened a shard with this number.
        let is_twin = shards[..rank].iter().any(|it| it.number() == shard.number());
        let is_empty = is_accounted_for && !state.has_slots(shard);
        let heard = state.members(Some(shard)).filter(|it| it.is_heard());
        if is_empty && (is_twin || rank >= state.sharding.goal.shards) {
            steps.extend(heard.map(|it| it.step(Action::Release)));
        } else if state.leads.contains_key(&shard) {
            steps.extend(trim(state, shard));
            staffed.push((shard, state.staying(Some(shard))));
        } else if is_empty {
            steps.extend(heard.map(|it| it.step(Action::Abandon)));
            staffed.push((shard, state.staying(Some(shard))));
        }
    }
    let mut staffing = Staffing { state, shards: staffed, spares: state.staying(None), steps };
    staffing.fill();
    if is_accounted_for {
        staffing.open();
        staffing.diversify();
    }
    let mut steps = staffing.steps;
    let leaving = state.members(None).filter(|it| state.sharding.leaving.contains(&it.id));
    steps.extend(leaving.map(|it| it.step(Action::Remove)));
    if is_accounted_for && steps.is_empty() {
        steps.extend(place_slots(state));
    }
    steps
}

/// The first invariant. A machine checks it again before it leaves, in the state that it sees itself.
pub fn may_leave(state: &Layout, id: Id) -> bool {
    let Some(shard) = state.machine(id).and_then(|it| it.shard) else { return true };
    state.members(Some(shard)).filter(|it| it.is_copy && it.id != id).count() >= COPIES
        || (state.is_accounted_for() && !state.has_slots(shard))
}

/// Takes a shard down to its best three machines, once those are in sync.
fn trim(state: &Layout, shard: ShardId) -> Vec<Step> {
    let (master, mut kept) = (state.leads[&shard].master, state.staying(Some(shard)));
    while kept.len() > COPIES {
        let worth = |at: &usize| {
            let it = kept[*at];
            let is_alone = kept.iter().filter(|other| other.zone == it.zone).count() == 1;
            (is_alone, it.is_copy, it.is_heard(), it.id == master)
        };
        kept.remove((0..kept.len()).min_by_key(worth).unwrap_or(0));
    }
    if kept.iter().filter(|it| it.is_copy).count() < COPIES {
        return Vec::new();
    }
    let dismiss = |it: &Member| match it.presence {
        Presence::Heard if it.id == master => Some(kept[0].step(Action::Promote)),
        Presence::Heard => Some(it.step(Action::Release)),
        _ if state.sharding.leaving.contains(&it.id) => Some(it.step(Action::Remove)),
        Presence::Silent => None,
        Presence::Lost => Some(it.step(Action::Replace)),
    };
    state.members(Some(shard)).filter(|it| !kept.contains(it)).filter_map(dismiss).collect()
}

/// Hands out the spares.
struct Staffing<'a> {
    state: &'a Layout,
    /// Each shard with the machines that it has or is promised.
    shards: Vec<(ShardId, Vec<&'a Member>)>,
    spares: Vec<&'a Member>,
    steps: Vec<Step>,
}

fn in_zone(machines: &[&Member], zone: &str) -> usize {
    machines.iter().filter(|it| it.zone == zone).count()
}

impl Staffing<'_> {
    /// Gives each shard three machines. A silent spare in a better zone is waited for, unless the shard is down to one machine.
    fn fill(&mut self) {
        loop {
            let short = || self.shards.iter().enumerate().filter(|(_, it)| it.1.len() < COPIES);
            let mut choices = Vec::new();
            for (spare_at, spare) in self.spares.iter().enumerate() {
                // The zone with the fewest places to go to, for its number of spares, chooses first.
                let places = short().filter(|(_, it)| in_zone(&it.1, &spare.zone) == 0).count();
                let slack = places as isize - in_zone(&self.spares, &spare.zone) as isize;
                for (at, (shard, machines)) in short() {
                    let has_slots = self.state.has_slots(*shard);
                    let is_urgent =
                        has_slots && machines.iter().filter(|it| it.is_heard()).count() < 2;
                    let crowding = in_zone(machines, &spare.zone);
                    let cost = (
                        !is_urgent,
                        !has_slots,
                        crowding,
                        !spare.is_heard(),
                        slack,
                        machines.len(),
                    );
                    if self.state.fits(spare, *shard) && (spare.is_heard() || !is_urgent) {
                        choices.push((cost, at, spare_at));
                    }
                }
            }
            let Some((_, at, spare_at)) = choices.into_iter().min() else { return };
            self.assign(at, spare_at);
        }
    }

    fn assign(&mut self, at: usize, spare_at: usize) {
        let (spare, (shard, machines)) = (self.spares.remove(spare_at), &mut self.shards[at]);
        machines.push(spare);
        let lead = self.state.leads.get(shard).filter(|_| spare.is_heard());
        self.steps.extend(lead.map(|lead| spare.step(Action::Join(*shard, lead.master))));
    }

    /// Opens the missing shards, with their masters in different zones.
    fn open(&mut self) {
        let state = self.state;
        let mut masters: Vec<&Member> =
            state.leads.values().filter_map(|it| state.machine(it.master)).collect();
        for number in state.unopened().into_iter().take(self.spares.len() / COPIES) {
            self.shards.push((ShardId::new(number, 0), Vec::new()));
            self.fill();
            let machines =
                self.shards.last().into_iter().flat_map(|it| &it.1).filter(|it| it.is_heard());
            if let Some(master) = machines.min_by_key(|it| in_zone(&masters, &it.zone)) {
                self.steps.push(master.step(Action::Open(number)));
                masters.push(master);
            }
        }
    }

    /// Adds a spare to each shard that gains a zone by it. [`trim`] then releases another machine.
    fn diversify(&mut self) {
        for at in 0..self.shards.len() {
            let (shard, machines) = &self.shards[at];
            let helps = |it: &&Member| {
                it.is_heard() && in_zone(machines, &it.zone) == 0 && self.state.fits(it, *shard)
            };
            let helpful = self.spares.iter().enumerate().filter(|(_, it)| helps(it));
            let best = helpful.min_by_key(|(_, it)| Reverse(in_zone(&self.spares, &it.zone)));
            if let Some((spare_at, _)) = best.filter(|_| zone_count(machines) < COPIES) {
                self.assign(at, spare_at);
            }
        }
    }
}

fn place_slots(state: &Layout) -> Option<Step> {
    let (shards, goal) = (state.shards(), state.sharding.goal);
    let master = |shard: &ShardId| state.machine(state.leads.get(shard)?.master);
    if shards.len() < goal.shards || shards.iter().any(|shard| state.copies(*shard) < COPIES) {
        return None;
    }
    let first = master(shards.first()?)?;
    match state.moves().first() {
        _ if !state.is_established => Some(first.step(Action::Seed)),
        Some(next) => Some(master(&next.to)?.step(Action::Import(next.batch()))),
        None => (!goal.is_reached).then(|| first.step(Action::Finish(goal))),
    }
}
