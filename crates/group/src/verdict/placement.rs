//! The findings about where shards and databases are.

use super::Finding;
use super::machine::megabytes;
use crate::view::{ReplicaSet, View, zone_count};
use crate::wire::{COPIES, Code};

/// A whole database is too large from this share of a machine's memory on.
const LARGE_PERCENT: u64 = 70;
/// A shard is nearly full, or has room, from these shares of its memory on. Keys that may be evicted do not count.
const FULL_PERCENT: u64 = 90;
const FREE_PERCENT: u64 = 40;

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

pub(super) fn unbalanced(set: ReplicaSet) -> Option<Finding> {
    let (layout, shard) =
        set.view.layout().filter(|it| it.sharding.goal.is_reached).zip(set.shard)?;
    let percent = |shard| {
        layout.load(shard).map(|it| it.limit.map_or(0, |limit| it.fixed() * 100 / limit.max(1)))
    };
    let own = percent(shard).filter(|it| *it >= FULL_PERCENT)?;
    let (least, other) = layout
        .leads
        .keys()
        .filter_map(|it| Some((percent(*it)?, it)))
        .min()
        .filter(|it| it.0 <= 100 - FREE_PERCENT)?;
    let moves = layout.with_goal(layout.sharding.goal.shards).moves();
    let remedy = match moves.iter().find_map(|it| Some((it.database.filter(|_| it.from == shard)?, it.to))) {
        Some((number, to)) => format!("Run `redoubt group rebalance`, which moves database {number} to shard {to}."),
        None => "Its data is mostly one whole database, or keys that share a hash tag. Split that data, or give its machines more memory.".into(),
    };
    let text = format!(
        "Shard {shard} uses {own} % of its memory and refuses writes when it is full, while shard {other} uses {least} %. {remedy}"
    );
    Some(Finding::warning(Code::Unbalanced, &text))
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
        Some(why) => format!(
            " The last migration failed, and is tried again: {why}. `redoubt group rebalance` makes a new plan."
        ),
        None => String::new(),
    };
    let only_places = goal.serial > 0
        && layout.shards().len() == goal.shards
        && layout.moves().iter().all(|it| it.database.is_some());
    let text = match only_places {
        true => format!("Whole databases are moving between the {} shards.{obstacle}", goal.shards),
        false => format!("The number of shards is changing to {}.{obstacle}", goal.shards),
    };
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
