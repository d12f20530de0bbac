//! Takes the planner's steps that name this machine. The machine with the lowest ID also plans them.

use super::action::{Action, ClusterAction};
use super::readings::Standing;
use crate::formation::Formation;
use crate::planner::{self, Pacing};
use crate::view::Layout;
use crate::wire::{Action as Planned, Health, Step};
use stdx::MonoMs;

/// The pause before a step is repeated.
const RETRY_MS: u64 = 1000;

/// One machine's part in arranging the shards.
#[derive(Default)]
pub struct Steps {
    replace_after_ms: u64,
    pacing: Pacing,
    published: Vec<Step>,
    /// The last step that it has taken, and when.
    last: Option<(Planned, MonoMs)>,
}

impl Steps {
    /// Takes `replace-after`.
    pub fn new(replace_after_secs: u64) -> Steps {
        Steps { replace_after_ms: replace_after_secs * 1000, ..Steps::default() }
    }

    /// Adds what this machine has planned to its report.
    pub fn describe(&self, health: &mut Health) {
        health.shards.iter_mut().for_each(|report| report.steps.clone_from(&self.published));
    }

    /// The node has accepted a step.
    pub fn note_taken(&mut self, now: MonoMs, step: Planned) {
        self.last = Some((step, now));
    }

    /// Adds what is due.
    pub fn step(
        &mut self,
        now: MonoMs,
        standing: Standing,
        formation: &mut Formation,
        out: &mut Vec<Action>,
    ) {
        let Some(mut layout) = formation.shard_state() else { return };
        out.push(Action::Cluster(ClusterAction::FollowRoster));
        self.pacing.mark_lost(now, &mut layout, self.replace_after_ms);
        let steps = self.plan(now, &layout, formation);
        let (me, health) = (formation.me(), formation.health());
        // A replica has its master's shard ID, so one that was away may find that it follows a spare.
        let own = match me.shard() {
            None if standing.is_replica => Some(Planned::Release),
            shard => steps
                .into_iter()
                .find(|it| it.machine == me.id && it.shard == shard)
                .map(|it| it.action),
        };
        // The pause after an import counts from its end.
        self.last.iter_mut().filter(|_| standing.is_importing).for_each(|last| last.1 = now);
        let is_due = |step: &Planned| {
            self.last.as_ref().is_none_or(|(last, at)| last != step || now.since(*at) >= RETRY_MS)
        };
        // The planner may have seen another state.
        let is_safe = |step: &Planned| match step {
            Planned::Seed => !layout.is_established,
            // The first master takes writes a moment before its record lists the slots.
            Planned::Abandon if !layout.is_established && health.keys > Some(0) => false,
            Planned::Release | Planned::Abandon => planner::may_leave(&layout, me.id),
            _ => true,
        };
        let own = own
            .filter(|it| is_due(it) && is_safe(it) && !standing.is_migrating && !health.is_loading);
        out.extend(own.map(|step| Action::Cluster(ClusterAction::Take(step))));
    }

    /// The steps of whichever machine plans. This one takes those that only change the roster.
    fn plan(&mut self, now: MonoMs, layout: &Layout, formation: &mut Formation) -> Vec<Step> {
        let reports =
            layout.machines.iter().filter_map(|it| Some((it.id, formation.report_of(it.id)?)));
        let planner = reports.min_by_key(|(id, report)| {
            (!report.hears_most, layout.sharding.leaving.contains(id), *id)
        });
        if let Some((_, report)) = planner.filter(|it| it.0 != formation.me().id) {
            self.pacing.stand_by();
            self.published.clear();
            return report.steps.clone();
        }
        self.published = self.pacing.steps(now, layout);
        self.published.retain(|step| !formation.take_step(step));
        self.published.clone()
    }
}
