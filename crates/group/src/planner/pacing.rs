//! When the planner's steps are published. Cards may be two seconds old, so the planner sees a mix of moments.

use crate::planner::plan;
use crate::view::{Layout, Presence};
use crate::wire::{Action, Id, Step};
use std::collections::BTreeMap;
use stdx::MonoMs;

/// Longer than a card counts. A step that gives up a copy must be planned for so long, and a published one is waited for so long.
const SETTLE_MS: u64 = 2500;
/// How long a shard without slots may take to get a master.
const ABANDON_MS: u64 = 10_000;

/// The planner's only memory. Losing it delays steps, and nothing else.
#[derive(Default)]
pub struct Pacing {
    silent_since: BTreeMap<Id, MonoMs>,
    /// Each planned step, and since when it has been.
    planned: Vec<(Step, MonoMs)>,
    published: Vec<Step>,
    published_at: MonoMs,
}

fn delay_ms(step: &Step) -> u64 {
    match step.action {
        Action::Release => SETTLE_MS,
        Action::Abandon => ABANDON_MS,
        _ => 0,
    }
}

/// Whether its machine has yet to show that it has taken a step.
fn is_pending(step: &Step, state: &Layout) -> bool {
    let lead = step.shard.and_then(|shard| state.leads.get(&shard));
    state.machine(step.machine).is_some_and(|it| it.shard == step.shard)
        && match &step.action {
            Action::Open(_) | Action::Join(..) => true,
            Action::Seed => !state.is_established,
            Action::Import(slots) => {
                lead.is_some_and(|it| !it.is_migrating && !it.slots.meets(slots))
            }
            _ => false,
        }
}

impl Pacing {
    /// Marks the machines that have been silent for `replace_after_ms`. Every machine counts, in case it becomes the planner.
    pub fn mark_lost(&mut self, now: MonoMs, state: &mut Layout, replace_after_ms: u64) {
        let before = std::mem::take(&mut self.silent_since);
        for machine in state.machines.iter_mut().filter(|it| it.presence != Presence::Heard) {
            let since = before.get(&machine.id).copied().unwrap_or(now);
            self.silent_since.insert(machine.id, since);
            if now.since(since) >= replace_after_ms {
                machine.presence = Presence::Lost;
            }
        }
    }

    /// Another machine plans.
    pub fn stand_by(&mut self) {
        (self.planned, self.published) = Default::default();
    }

    /// The steps to publish. No other choice is made while a machine may be acting on the last one.
    pub fn steps(&mut self, now: MonoMs, state: &Layout) -> Vec<Step> {
        let before = std::mem::take(&mut self.planned);
        for step in plan(state) {
            let since = before.iter().find(|it| it.0 == step).map_or(now, |it| it.1);
            self.planned.push((step, since));
        }
        self.published.retain(|step| is_pending(step, state));
        if self.published.is_empty() || now.since(self.published_at) >= SETTLE_MS {
            let due =
                self.planned.iter().filter(|(step, since)| now.since(*since) >= delay_ms(step));
            (self.published, self.published_at) = (due.map(|it| it.0.clone()).collect(), now);
        }
        self.published.clone()
    }
}
