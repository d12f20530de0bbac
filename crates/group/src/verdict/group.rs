//! The findings about the group as a whole.

use super::{Facts, Finding};
use crate::wire::{Code, MACHINES_MIN, Machine};

/// A working backup is a few seconds behind. The second limit is for its first point.
const BACKUP_SECS: u64 = 60;
const FIRST_BACKUP_SECS: u64 = 10;

/// For a group in which every machine is sound by itself: whether the others could commit a record without each.
pub(super) fn single_point_of_failure(facts: &Facts) -> Option<Finding> {
    let count = facts.roster.active().count();
    let master = facts
        .serving()
        .filter(|it| it.is_sync && count >= MACHINES_MIN && !facts.roster.has_guests)?;
    if master.voters == 1 {
        return Some(Finding::failure(
            Code::NoCopy,
            "Only one machine has a vote so far. Wait a moment.",
        ));
    }
    let voters = master.vitals.as_ref().map_or(count, |it| it.voters.max(count));
    if count - 1 <= voters / 2 {
        let text = "A machine that has left still has a vote, so one more failure stops the group. Make sure that it is stopped.";
        return Some(Finding::failure(Code::StaleVote, text));
    }
    let is_master =
        |machine: &Machine| facts.healths.get(&machine.id).is_some_and(|it| it.is_serving());
    let is_needed = |failed: &&Machine| {
        // Votes arrive on the connections that the voters open to a data port.
        let has_votes = |next: &Machine| {
            let cut = facts.cut_off_from(next, next.data_port);
            count - 1 - cut.iter().filter(|it| it.id != failed.id).count() > voters / 2
        };
        !facts
            .roster
            .active()
            .filter(|it| it.id != failed.id && (is_master(failed) || is_master(it)))
            .any(has_votes)
    };
    let text = "must not fail, because the other machines cannot reach each other. Repair the network between them.";
    facts
        .roster
        .active()
        .find(is_needed)
        .map(|it| Finding::failure(Code::Partition, text).about(it))
}

pub(super) fn warnings(facts: &Facts) -> impl Iterator<Item = Finding> {
    [redundancy(facts), possible_loss(facts), backup(facts)].into_iter().flatten()
}

/// What the group's size and settings do not survive.
fn redundancy(facts: &Facts) -> Option<Finding> {
    if facts.roster.has_guests {
        return Some(Finding::warning(
            Code::MovingIn,
            "The group is moving in, and still has servers that are not machines.",
        ));
    }
    if let Some(source) = facts.roster.source() {
        let text = format!(
            "The group is moving in from {source}, and does not survive its loss until `redoubt group cutover`."
        );
        return Some(Finding::warning(Code::MovingIn, &text));
    }
    let (master, copies) =
        (facts.serving()?, facts.healths.values().filter(|it| it.is_copy()).count());
    let is_voter = |it: &&Machine| facts.healths.get(&it.id).is_some_and(|health| health.is_seated);
    let only_voter = facts.roster.active().find(is_voter).filter(|_| master.voters == 1);
    let (code, text) = if facts.roster.active().count() == 1 {
        (Code::FewMachines, "The group does not survive the loss of its only machine or disk. Start two more, with this one in --peers.".into())
    } else if let Some(voter) = only_voter.map(Machine::title) {
        (
            Code::FewMachines,
            format!(
                "The group does not survive the loss of {voter}, which has the only vote until three machines run."
            ),
        )
    } else if copies < MACHINES_MIN {
        (
            Code::FewMachines,
            format!(
                "With {copies} of at least {MACHINES_MIN} machines, one more failure stops the group."
            ),
        )
    } else if !master.is_sync {
        (Code::Async, "Replication is asynchronous, so a failover can lose writes. `redoubt group set replication-mode sync` ends that.".into())
    } else if master.min_copies >= copies as u64 {
        (
            Code::MinCopies,
            format!(
                "Writes need all {copies} copies, so one failure stops them. Add a machine, or run `redoubt group set sync-min-copies auto`."
            ),
        )
    } else {
        return None;
    };
    Some(Finding::warning(code, &text))
}

pub(super) fn possible_loss(facts: &Facts) -> Option<Finding> {
    let [_, epoch] = facts.unconfirmed_loss()?;
    let text = format!(
        "Epoch {epoch} began with a possible loss of acknowledged writes. Check the data, and then run `redoubt group confirm-loss`."
    );
    Some(Finding::warning(Code::PossibleLoss, &text))
}

pub(super) fn backup(facts: &Facts) -> Option<Finding> {
    let vitals = facts.serving()?.vitals.as_ref()?;
    let state = match vitals.backup_age? {
        age if vitals.is_backup_empty && age > FIRST_BACKUP_SECS => {
            "has no restorable point".into()
        }
        age if age > BACKUP_SECS => format!("has had no new restorable point for {age} s"),
        _ => return None,
    };
    let text = format!(
        "The backup {state}. Check that the archive can be written: the logs of the machines or the follower say why not."
    );
    Some(Finding::warning(Code::Backup, &text))
}
