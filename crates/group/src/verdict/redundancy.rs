//! Whether a replica set survives the loss of a machine.

use super::Finding;
use crate::view::{Phase, ReplicaSet, View, Votes};
use crate::wire::{COPIES, Code, MACHINES_MIN, Machine};

/// For a set in which every machine is sound by itself: whether the others could commit a record without each. A set that is too
/// small for that must at least survive a restart.
pub(super) fn single_point_of_failure(set: ReplicaSet) -> Option<Finding> {
    let (votes, is_redundant) = (set.votes()?, set.copies().count() >= MACHINES_MIN);
    if votes.survive(is_redundant.into()) {
        return partition(set, votes).filter(|_| is_redundant);
    }
    let (code, text) = match set.shard {
        Some(shard) if set.view.cards().count() < MACHINES_MIN => (
            Code::StaleVote,
            format!(
                "Shard {shard} has too few voters to survive a restart. Start machines until three run."
            ),
        ),
        Some(shard) => (
            Code::StaleVote,
            format!(
                "Only {} of the voters of shard {shard} answer. Others take their seats within seconds.",
                votes.working
            ),
        ),
        None if votes.seats == 1 => {
            (Code::NoCopy, "Only one machine has a vote so far. Wait a moment.".into())
        }
        None if votes.stale == 0 => {
            (Code::NoCopy, "Not every vote is seated yet. Wait a moment.".into())
        }
        None => {
            let event = if is_redundant { "one more failure" } else { "a restart" };
            (
                Code::StaleVote,
                format!(
                    "A machine that has left still has a vote, so {event} stops the group. Make sure that it is stopped."
                ),
            )
        }
    };
    Some(Finding::failure(code, &text))
}

fn partition(set: ReplicaSet, votes: Votes) -> Option<Finding> {
    let master = set.serving()?.me.id;
    let is_needed = |failed: &&Machine| {
        // Votes arrive on the connections that the voters open to a data port.
        let has_votes = |next: &Machine| {
            let cut = set.view.cut_off_from(next, next.data_port);
            votes.survive(1 + cut.iter().filter(|it| it.id != failed.id).count())
        };
        !set.machines()
            .filter(|it| it.id != failed.id && [failed.id, it.id].contains(&master))
            .any(has_votes)
    };
    let text = "must not fail, because the other machines cannot reach each other. Repair the network between them.";
    set.machines().find(is_needed).map(|it| Finding::failure(Code::Partition, text).about(it))
}

/// What the set's size and settings do not survive.
pub(super) fn limits(set: ReplicaSet) -> Option<Finding> {
    if let Some(text) = moving_in(set.view) {
        return Some(Finding::warning(Code::MovingIn, &text));
    }
    let (master, copies) = (&set.master()?.health, set.copies().count());
    if copies < MACHINES_MIN {
        too_few(set, copies)
    } else if !master.is_sync {
        let text = "Replication is asynchronous, so a failover can lose writes. `redoubt group set replication-mode sync` ends that.";
        Some(Finding::warning(Code::Async, text))
    } else {
        let cause = match set.shard {
            Some(shard) => format!("Writes to shard {shard} need all its copies. Run"),
            None => format!(
                "Writes need all {copies} copies, so one failure stops them. Add a machine, or run"
            ),
        };
        let text = format!("{cause} `redoubt group set sync-min-copies auto`.");
        (master.min_copies >= copies as u64).then(|| Finding::warning(Code::MinCopies, &text))
    }
}

fn moving_in(view: &View) -> Option<String> {
    if view.phase() == Phase::WithGuests {
        return Some("The group is moving in, and still has servers that are not machines.".into());
    }
    let source = view.roster.source()?;
    Some(format!(
        "The group is moving in from {source}, and does not survive its loss until `redoubt group cutover`."
    ))
}

/// A plain group may be small on purpose, and a shard never is.
fn too_few(set: ReplicaSet, copies: usize) -> Option<Finding> {
    let machines = set.machines().count();
    if let Some(shard) = set.shard {
        let remedy =
            if machines < COPIES { " Start a machine with an empty directory." } else { "" };
        let text = format!("Shard {shard} has {copies} of its {COPIES} copies.{remedy}");
        return Some(Finding::failure(Code::FewCopies, &text));
    }
    let has_one_voter = set.serving()?.health.voters == 1;
    let text = if machines == 1 {
        "The group does not survive the loss of its only machine or disk. Start two more, with this one in --peers.".into()
    } else if let Some(voter) = set.cards().find(|card| has_one_voter && card.health.is_seated) {
        let voter = voter.me.title();
        format!(
            "The group does not survive the loss of {voter}, which has the only vote until three machines run."
        )
    } else {
        format!(
            "With {copies} of at least {MACHINES_MIN} machines, one more failure stops the group."
        )
    };
    Some(Finding::warning(Code::FewMachines, &text))
}
