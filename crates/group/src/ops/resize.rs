//! `redoubt group shards` and `rebalance`. The machines do the work, so it goes on if the command is interrupted.

use super::{Operation, Plan, Remaining, Step, spread};
use crate::verdict;
use crate::verdict::Severity;
use crate::view::balance::{Move, count};
use crate::view::{Layout, Presence, View};
use crate::wire::{COPIES, Card, Code, Request, Roster, Sharding};
use std::collections::BTreeSet;
use stdx::MonoMs;
use stdx::plural;

/// Changes the number of shards, or only the places of the whole databases.
pub struct Resize {
    wanted: usize,
    is_rebalance: bool,
    /// The request, once the operator has seen its plan.
    request: Option<Sharding>,
    slots_left: Option<usize>,
}

/// A size as in `1.50 MiB`.
pub fn show_bytes(bytes: u64) -> String {
    match bytes.max(1).ilog2() / 10 {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.2} {}iB",
            bytes as f64 / 1024f64.powi(power as i32),
            b"KMGTPE"[power as usize - 1] as char
        ),
    }
}

impl Resize {
    /// Asks for this many shards.
    pub fn new(wanted: usize) -> Resize {
        Resize { wanted, is_rebalance: false, request: None, slots_left: None }
    }

    /// Keeps the number, and places the whole databases by their present sizes.
    pub fn rebalance() -> Resize {
        Resize { is_rebalance: true, ..Resize::new(0) }
    }

    fn plan(&mut self, view: &View, layout: &Layout) -> Step {
        let before = layout.sharding.goal;
        // A resize that is stuck can be turned back.
        if view.sets().iter().any(|set| set.is_blocked())
            || (before.is_reached && !layout.is_whole())
        {
            let why = obstacles(view);
            return Step::NotYet(format!(
                "Nothing was changed, because slots move only while every shard has its copies. {why}"
            ));
        }
        let layout = layout.with_goal(self.wanted);
        if self.is_rebalance && before.is_reached && layout.moves().is_empty() {
            return Step::Done(
                "Nothing was changed: moving a whole database would not make the shards more even."
                    .into(),
            );
        }
        if let Err(why) = check(&layout) {
            return Step::Refuse(format!("Nothing was changed. {why}"));
        }
        self.request = Some(layout.sharding.clone());
        Step::Confirm(Plan { lines: describe(&layout), is_output: true })
    }

    fn follow(&mut self, view: &View, layout: &Layout) -> Step {
        let goal = layout.sharding.goal;
        if goal.shards != self.wanted {
            return Step::Refuse(format!(
                "Somebody has asked for {} meanwhile.",
                shards(goal.shards)
            ));
        }
        if goal.is_reached {
            if let Some(why) = self
                .request
                .iter()
                .filter(|it| !it.goal.is_reached)
                .find_map(|it| misplaced(it, layout))
            {
                return Step::NotYet(why);
            }
            let spares = layout.members(None).count();
            let spares =
                if spares == 0 { String::new() } else { format!(" Spare machines: {spares}.") };
            return Step::Done(format!("The group has {}.{spares}", shards(self.wanted)));
        }
        if layout.missing_slots().is_empty() {
            let (slots, bytes) = layout
                .moves()
                .iter()
                .fold((0, 0), |sum, it| (sum.0 + count(&it.slots), sum.1 + it.bytes));
            let has_failed =
                view.cards().flat_map(|card| &card.health.shards).any(|it| it.failure.is_some());
            let is_copying = layout.leads.values().any(|lead| lead.is_migrating) && !has_failed;
            if self.slots_left.replace(slots) != Some(slots) || is_copying {
                return Step::Progress(Remaining { slots, bytes });
            }
        }
        Step::Wait("another slot moves".into())
    }
}

impl Operation for Resize {
    type Output = String;

    fn next(&mut self, _: MonoMs, view: &View) -> Step {
        let Some(layout) = view.layout() else {
            return Step::Refuse(
                "This group was founded without --shards. To move to one with shards, restore its backup there. \
                 `redoubt doctor --for-shards` lists what would change."
                    .into(),
            );
        };
        if self.request.is_none() && self.is_rebalance {
            self.wanted = layout.sharding.goal.shards;
        } else if self.request.is_none() && layout.sharding.goal.shards == self.wanted {
            self.request = Some(layout.sharding.clone());
        }
        let Some(Sharding { goal, placement, .. }) = self.request.clone() else {
            return self.plan(view, layout);
        };
        let missing = |_: &Card, roster: &Roster| {
            let known = roster.sharding.clone().filter(|it| it.goal < goal)?;
            Some(Request::Amend(Sharding { goal, placement: placement.clone(), ..known }))
        };
        spread(view, "the request", missing).unwrap_or_else(|| self.follow(view, layout))
    }

    fn give_up(&mut self, view: &View, why: String) -> Result<String, String> {
        let has_begun = view
            .layout()
            .is_some_and(|it| Some(it.sharding.goal) == self.request.as_ref().map(|own| own.goal));
        Err(if has_begun {
            format!("{why} The machines keep trying. {}", obstacles(view))
        } else {
            why
        })
    }
}

/// Names a database with keys that is not where the request wanted it. A later request may have chosen otherwise.
fn misplaced(request: &Sharding, layout: &Layout) -> Option<String> {
    request.databases.whole().find_map(|(number, slot)| {
        let (planned, shard) = request.planned_shard(number).zip(layout.owner(slot))?;
        (planned != shard.number() && layout.load(shard)?.whole.contains_key(&number)).then(|| format!("The plan was not carried out: database {number} is on shard {shard}, and not on shard {planned}. `redoubt group rebalance` makes a new plan."))
    })
}

fn shards(count: usize) -> String {
    plural(count, "shard")
}

fn check(layout: &Layout) -> Result<(), String> {
    let wanted = layout.sharding.goal.shards;
    let usable = layout
        .machines
        .iter()
        .filter(|it| it.presence == Presence::Heard && !layout.sharding.leaving.contains(&it.id));
    let (needed, running) = (COPIES * wanted, usable.count());
    if running < needed {
        return Err(format!(
            "There are too few machines for {}: {running} of {needed} run. Start more, with the same options and empty directories.",
            shards(wanted)
        ));
    }
    let moves = layout.moves();
    for share in layout.shares() {
        if let Some((needed, limit)) = share.overflow(&moves).zip(share.load.limit) {
            let (shard, needed, limit) = (share.shard, show_bytes(needed), show_bytes(limit));
            return Err(format!(
                "There is too little memory: shard {shard} would need about {needed}, and has {limit}. Delete data, or raise maxmemory."
            ));
        }
    }
    Ok(())
}

fn describe(layout: &Layout) -> Vec<String> {
    let (wanted, present) = (layout.sharding.goal.shards, layout.shards());
    let mut lines = vec![if present.len() == wanted {
        format!("Within {}:", shards(wanted))
    } else {
        format!("From {} to {wanted}:", shards(present.len()))
    }];
    lines.extend(
        layout.unopened().iter().map(|number| format!("  Form shard {number} from three spares")),
    );
    lines.extend(layout.moves().iter().map(|Move { from, to, slots, bytes, database, .. }| {
        let what = database.map_or(format!("{} of the slots", count(slots)), |number| {
            format!("database {number}")
        });
        format!("  Move {what} (about {}) from shard {from} to shard {to}", show_bytes(*bytes))
    }));
    lines.extend(
        present
            .iter()
            .skip(wanted)
            .map(|shard| format!("  Make spares of the machines of shard {shard}")),
    );
    let full = layout.shares().into_iter().filter(|it| it.evicts_for(&layout.moves()));
    lines.extend(
        full.map(|it| format!("Warning: shard {} will evict keys to make room.", it.shard)),
    );
    let in_zone =
        |zone: &String| layout.machines.iter().filter(|it| it.zone == *zone).count().min(wanted);
    let zones: BTreeSet<&String> = layout.machines.iter().map(|it| &it.zone).collect();
    if zones.into_iter().map(in_zone).sum::<usize>() < COPIES * wanted {
        lines.push(
            "Warning: with these machines, a shard has several copies in one zone or on one host."
                .into(),
        );
    }
    lines
}

fn obstacles(view: &View) -> String {
    let findings = verdict::judge(view).findings.into_iter();
    let findings =
        findings.filter(|it| it.severity == Severity::Failure || it.code == Code::Resizing);
    findings.map(|it| it.text).collect::<Vec<_>>().join(" ")
}
