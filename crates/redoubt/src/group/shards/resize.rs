//! `redoubt group shards`

use super::status::size;
use super::{Outcome, amend, confirm, state};
use crate::group::view::Group;
use group::verdict::Severity;
use group::view::balance::{Move, count};
use group::view::{Layout, Presence};
use group::wire::{COPIES, Code, Goal};
use indicatif::{ProgressBar, ProgressStyle};
use std::time::{Duration, Instant};

fn shards(count: usize) -> String {
    if count == 1 { "1 shard".into() } else { format!("{count} shards") }
}

pub fn run(group: &mut Group, wanted: usize, is_confirmed: bool) -> Outcome {
    let mut state = group.view().layout().cloned().ok_or(
        "This group was founded without --shards. To move to one with shards, restore its backup there. `redoubt doctor --for-shards` \
         lists what would change.",
    )?;
    let before = state.sharding.goal;
    if before.shards != wanted {
        // A resize that is stuck can be turned back.
        if !group.blocked_shards().is_empty() || (before.is_reached && !state.is_whole()) {
            return Err(format!(
                "Nothing was changed, because slots move only while every shard has its copies. {}",
                obstacles(group)
            ));
        }
        state.sharding.goal = Goal { serial: before.serial + 1, shards: wanted, is_reached: false };
        check(&state).map_err(|why| format!("Nothing was changed. {why}"))?;
        crate::subcommands::print((describe(&state).join("\n") + "\n").as_bytes());
        confirm(is_confirmed)?;
        amend(group, &state.sharding)?;
    }
    follow(group, wanted)
}

fn check(state: &Layout) -> Result<(), String> {
    let wanted = state.sharding.goal.shards;
    let usable = state
        .machines
        .iter()
        .filter(|it| it.presence == Presence::Heard && !state.sharding.leaving.contains(&it.id));
    let (needed, running) = (COPIES * wanted, usable.count());
    if running < needed {
        return Err(format!(
            "There are too few machines for {}: {running} of {needed} run. Start more, with the same options and empty directories.",
            shards(wanted)
        ));
    }
    let moves = state.moves();
    for share in state.shares() {
        if let Some((needed, limit)) = share.overflow(&moves).zip(share.load.limit) {
            let (shard, needed, limit) = (share.shard, size(needed), size(limit));
            return Err(format!(
                "There is too little memory: shard {shard} would need about {needed}, and has {limit}. Delete data, or raise maxmemory."
            ));
        }
    }
    Ok(())
}

fn describe(state: &Layout) -> Vec<String> {
    let (wanted, present) = (state.sharding.goal.shards, state.shards());
    let mut lines = vec![format!("From {} to {wanted}:", shards(present.len()))];
    lines.extend(
        state.unopened().iter().map(|number| format!("  Form shard {number} from three spares")),
    );
    lines.extend(state.moves().iter().map(|Move { from, to, slots, bytes, database }| {
        let what = database.map_or(format!("{} of the slots", count(slots)), |number| {
            format!("database {number}")
        });
        format!("  Move {what} (about {}) from shard {from} to shard {to}", size(*bytes))
    }));
    lines.extend(
        present
            .iter()
            .skip(wanted)
            .map(|shard| format!("  Make spares of the machines of shard {shard}")),
    );
    let in_zone =
        |zone: &String| state.machines.iter().filter(|it| it.zone == *zone).count().min(wanted);
    let zones: std::collections::BTreeSet<&String> =
        state.machines.iter().map(|it| &it.zone).collect();
    if zones.into_iter().map(in_zone).sum::<usize>() < COPIES * wanted {
        lines.push(
            "Warning: with these machines, a shard has several copies in one zone or on one host."
                .into(),
        );
    }
    lines
}

fn obstacles(group: &Group) -> String {
    let findings = group::verdict::judge(&group.view()).findings.into_iter();
    let findings =
        findings.filter(|it| it.severity == Severity::Failure || it.code == Code::Resizing);
    findings.map(|it| it.text).collect::<Vec<_>>().join(" ")
}

/// Waits for as long as slots move.
fn follow(group: &mut Group, wanted: usize) -> Outcome {
    let style = ProgressStyle::with_template("Moving {wide_bar} {percent} %, {msg} left")
        .map_err(|it| it.to_string())?;
    let (bar, mut progress_at) = (ProgressBar::new(1).with_style(style), Instant::now());
    let mut slots_left = usize::MAX;
    loop {
        let state = state(group);
        let goal = state.sharding.goal;
        if goal.shards != wanted {
            return Err(format!("Somebody has asked for {} meanwhile.", shards(goal.shards)));
        }
        if goal.is_reached {
            let spares = state.members(None).count();
            let spares =
                if spares == 0 { String::new() } else { format!(" Spare machines: {spares}.") };
            return Ok(format!("The group has {}.{spares}", shards(wanted)));
        }
        if state.missing_slots().is_empty() {
            let moves = state.moves();
            let (slots, bytes) =
                moves.iter().fold((0, 0), |sum, it| (sum.0 + count(&it.slots), sum.1 + it.bytes));
            let total = bar.length().unwrap_or(0).max(bytes + slots as u64);
            bar.set_length(total);
            bar.set_position(total - bytes - slots as u64);
            bar.set_message(size(bytes));
            let has_failed = group.live().any(|(_, card)| {
                card.health.shards.as_ref().is_some_and(|it| it.failure.is_some())
            });
            let is_copying = state.leads.values().any(|lead| lead.is_migrating) && !has_failed;
            if std::mem::replace(&mut slots_left, slots) != slots || is_copying {
                progress_at = Instant::now();
            }
        }
        if progress_at.elapsed() >= group.timeout {
            return Err(format!(
                "No slot has moved for {} s. The machines keep trying. {}",
                group.timeout.as_secs(),
                obstacles(group)
            ));
        }
        std::thread::sleep(Duration::from_millis(250));
        group.refresh();
    }
}
