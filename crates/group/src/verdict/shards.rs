//! The verdict on a group with shards. Each machine is judged among those of its shard.

use super::machine::{self, megabytes};
use super::{Facts, Finding, Severity, State as Summary, Verdict, group};
use crate::view::{Layout, balance, zone_count};
use crate::wire::{COPIES, Code, Lead, Machine, ShardId, show_id};
use std::collections::BTreeSet;

/// A whole database is too large from this share of a machine's memory on.
const LARGE_PERCENT: u64 = 70;

impl<'a> Facts<'a> {
    /// `None` for a group without shards.
    pub fn shards(&self) -> Option<Layout> {
        Layout::of(self.roster, |id| self.healths.get(&id).copied())
    }

    /// The same with only the healths of one shard, or of the spares. Without shards, `None` stands for all machines.
    pub fn of_shard(&self, shard: Option<ShardId>) -> Facts<'a> {
        let mut part = self.clone();
        part.healths
            .retain(|id, _| self.roster.machines.get(id).is_some_and(|it| it.shard() == shard));
        part
    }

    /// The shards that have or may have slots, and accept no writes.
    pub fn blocked_shards(&self, state: &Layout) -> BTreeSet<ShardId> {
        let has_gap = state.is_established && !state.missing_slots().is_empty();
        let is_blocked = |shard: &ShardId| match state.leads.get(shard) {
            Some(lead) => !lead.slots.is_empty() && !self.healths[&lead.master].is_serving(),
            None => has_gap,
        };
        self.roster.machines.values().filter_map(Machine::shard).filter(is_blocked).collect()
    }

    /// Why one of them is blocked, and what ends that.
    pub fn why_shard_is_blocked(&self, shard: ShardId) -> String {
        let part = self.of_shard(Some(shard));
        if part.healths.is_empty() {
            return format!(
                "shard {shard}: none of its machines answers. Start them with their directories. If those are lost, `redoubt group \
                 accept-loss` goes on without its data."
            );
        }
        format!("shard {shard}: {}", part.why_blocked())
    }
}

pub(super) fn verdict(facts: &Facts, state: &Layout) -> Verdict {
    let blocked = why_blocked(facts, state)
        .map(|why| Finding::failure(Code::Blocked, &format!("Blocked, {why}")));
    let mut findings = Vec::from_iter(blocked.clone());
    for machine in facts.roster.active() {
        findings.extend(machine::findings(&facts.of_shard(machine.shard()), machine));
        findings.extend(bus(facts, machine));
    }
    for (shard, lead) in state.leads.iter().filter(|(_, lead)| !lead.slots.is_empty()) {
        let found = [
            redundancy(facts, state, *shard, lead),
            zones(state, *shard),
            large_database(state, *shard),
        ];
        findings.extend(
            found.into_iter().flatten().map(|it| Finding { machine: Some(lead.master), ..it }),
        );
    }
    let backup = state.leads.keys().find_map(|shard| group::backup(&facts.of_shard(Some(*shard))));
    findings.extend(
        [resizing(facts, state), strays(state), group::possible_loss(facts), backup]
            .into_iter()
            .flatten(),
    );
    findings.sort_by_key(|it| it.severity);
    let state = match findings.first().map(|it| it.severity) {
        _ if blocked.is_some() => Summary::Blocked,
        Some(Severity::Failure) => Summary::Degraded,
        _ => Summary::Ok,
    };
    Verdict { state, findings }
}

fn why_blocked(facts: &Facts, state: &Layout) -> Option<String> {
    let reasons: Vec<String> =
        facts.blocked_shards(state).into_iter().map(|it| facts.why_shard_is_blocked(it)).collect();
    let missing = balance::count(&state.missing_slots());
    Some(if !state.is_established {
        "the shards are being formed, which takes every machine.".into()
    } else if !reasons.is_empty() {
        reasons.join(" Blocked, ")
    } else if missing > 0 && state.leads.values().all(|lead| !lead.is_migrating) {
        format!(
            "no shard has {missing} of the slots. If that lasts, `redoubt group accept-loss` goes on without their data."
        )
    } else {
        let holder = facts.roster.file_holder()?;
        format!(
            "machine {} is loading the file of --from. Its log shows how far it is.",
            show_id(holder)
        )
    })
}

fn bus(facts: &Facts, machine: &Machine) -> Option<Finding> {
    let reports = facts.healths.values().filter_map(|it| it.shards.as_ref());
    let (count, port) = (
        reports.filter(|it| it.cut_off.contains(&machine.id)).count(),
        machine.place.as_ref()?.bus_port,
    );
    let text = || {
        format!(
            "cannot be reached on port {port}, the cluster bus, from {count} of the machines. Check the firewall."
        )
    };
    (count > 0).then(|| Finding::failure(Code::Partition, &text()).about(machine))
}

fn redundancy(facts: &Facts, state: &Layout, shard: ShardId, lead: &Lead) -> Option<Finding> {
    let (copies, voting) = (
        state.copies(shard),
        lead.voters.iter().filter(|id| facts.healths.contains_key(id)).count(),
    );
    Some(if copies < COPIES {
        let remedy = if state.members(Some(shard)).count() < COPIES {
            " Start a machine with an empty directory."
        } else {
            ""
        };
        Finding::failure(
            Code::FewCopies,
            &format!("Shard {shard} has {copies} of its {COPIES} copies.{remedy}"),
        )
    } else if voting <= lead.voters.len() / 2 + 1 {
        let text = format!(
            "Only {voting} of the voters of shard {shard} answer. Others take their seats within seconds."
        );
        Finding::failure(Code::StaleVote, &text)
    } else if facts.healths[&lead.master].min_copies >= copies as u64 {
        let text = format!(
            "Writes to shard {shard} need all its copies. Run `redoubt group set sync-min-copies auto`."
        );
        Finding::warning(Code::MinCopies, &text)
    } else {
        return None;
    })
}

fn zones(state: &Layout, shard: ShardId) -> Option<Finding> {
    let machines = state.staying(Some(shard));
    let shared = machines
        .iter()
        .find(|it| machines.iter().any(|other| other.id != it.id && other.zone == it.zone))?;
    let text = format!(
        "Shard {shard} would stop without the zone or host {}. Start a machine in a zone that it lacks, and it moves a copy there.",
        shared.zone
    );
    (zone_count(&machines) < COPIES).then(|| Finding::warning(Code::Zone, &text))
}

fn large_database(state: &Layout, shard: ShardId) -> Option<Finding> {
    let load = state.load(shard)?;
    let ((number, bytes), limit) = load.whole.iter().max_by_key(|it| it.1).zip(load.limit)?;
    let text = format!(
        "Database {number} takes about {} of one machine's {}. It is whole, so more shards will not help: give the machines more \
         memory, or move keys to another database.",
        megabytes(*bytes),
        megabytes(limit)
    );
    (bytes * 100 >= limit * LARGE_PERCENT).then(|| Finding::warning(Code::LargeDatabase, &text))
}

fn resizing(facts: &Facts, state: &Layout) -> Option<Finding> {
    let goal = Some(state.sharding.goal).filter(|goal| !goal.is_reached && state.is_established)?;
    let lacking = (COPIES * goal.shards).saturating_sub(state.machines.len());
    let failure = state
        .leads
        .values()
        .find_map(|it| facts.healths[&it.master].shards.as_ref()?.failure.as_ref());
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

fn strays(state: &Layout) -> Option<Finding> {
    let count =
        state.machines.iter().fold(0, |sum: u64, it| sum.saturating_add(it.load.stray_keys));
    let text = format!(
        "Cluster clients have {count} keys in a database that is not spread, where plain clients do not see them. Give cluster clients \
         a database that `spread` names."
    );
    (count > 0).then(|| Finding::warning(Code::StrayKeys, &text))
}
