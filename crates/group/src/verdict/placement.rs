//! The findings about where shards and databases are.

use super::Finding;
use super::machine::megabytes;
use crate::view::{ReplicaSet, View, zone_count};
use crate::wire::{COPIES, Code};

/// A whole database is too large from this share of a machine's memory on.
const LARGE_PERCENT: u64 = 70;

pub(super) fn zones(set: ReplicaSet) -> Option<Finding> {
    let (layout, shard) = set.view.layout().zip(set.shard).filter(|_| set.lead().is_some())?;
    let machines = layout.staying(Some(shard));
    let shared = machines
        .iter()
        .find(|it| machines.iter().any(|other| other.id != it.id && other.zone == it.zone))?;
    let text = format!(
        "Shard {shard} would stop without the zone or host {}. Start a machine in a zone that it lacks, and it moves a copy there.",
        shared.zone
    );
    (zone_count(&machines) < COPIES).then(|| Finding::warning(Code::Zone, &text))
}

pub(super) fn large_database(set: ReplicaSet) -> Option<Finding> {
    let (layout, shard) = set.view.layout().zip(set.shard).filter(|_| set.lead().is_some())?;
    let load = layout.load(shard)?;
    let ((number, bytes), limit) = load.whole.iter().max_by_key(|it| it.1).zip(load.limit)?;
    let text = format!(
        "Database {number} takes about {} of one machine's {}. It is whole, so more shards will not help: give the machines more \
         memory, or move keys to another database.",
        megabytes(*bytes),
        megabytes(limit)
    );
    (bytes * 100 >= limit * LARGE_PERCENT).then(|| Finding::warning(Code::LargeDatabase, &text))
}

pub(super) fn resizing(view: &View) -> Option<Finding> {
    let layout = view.layout()?;
    let goal =
        Some(layout.sharding.goal).filter(|goal| !goal.is_reached && layout.is_established)?;
    let lacking = (COPIES * goal.shards).saturating_sub(layout.machines.len());
    let failure = layout
        .leads
        .values()
        .find_map(|it| view.card(it.master)?.health.shards.as_ref()?.failure.as_ref());
    let obstacle = match failure {
        _ if lacking > 0 => format!(" Start {lacking} more machines."),
        Some(why) => format!(" The last migration failed, and is tried again: {why}."),
        None => String::new(),
    };
    let text = format!("The number of shards is changing to {}.{obstacle}", goal.shards);
    Some(if goal.serial == 0 {
        Finding::failure(Code::Resizing, &text)
    } else {
        Finding::warning(Code::Resizing, &text)
    })
}

pub(super) fn strays(view: &View) -> Option<Finding> {
    let layout = view.layout()?;
    let count =
        layout.machines.iter().fold(0, |sum: u64, it| sum.saturating_add(it.load.stray_keys));
    let text = format!(
        "Cluster clients have {count} keys in a database that is not spread, where plain clients do not see them. Give cluster clients \
         a database that `spread` names."
    );
    (count > 0).then(|| Finding::warning(Code::StrayKeys, &text))
}
