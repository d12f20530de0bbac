//! The findings about the data: copies that differ, a possible loss, and the backup.

use super::Finding;
use crate::view::{ReplicaSet, View};
use crate::wire::{Code, Machine, show_id};

/// A working backup is a few seconds behind. The second limit is for its first point.
const BACKUP_SECS: u64 = 60;
const FIRST_BACKUP_SECS: u64 = 10;

/// The command that brings back the keys of lost slots, which had no new owner yet at this time.
pub fn restore_advice(slots: &membership::Slots, unix_ms: u64) -> String {
    let ranges = Vec::from_iter(slots.0.iter().map(|(from, to)| format!("{from}-{to}"))).join(",");
    let time = format!("@{}.{:03}", unix_ms / 1000, unix_ms % 1000);
    format!(
        "With a backup, `redoubt backup restore ARCHIVE --to ADDRESS --slots {ranges} --before {time}` brings the lost keys back, and leaves the other shards alone."
    )
}

pub(super) fn possible_loss(view: &View) -> Option<Finding> {
    let loss @ [_, epoch] = view.unconfirmed_loss()?;
    let what = match view.roster.abandoned().find(|it| it.0 == loss) {
        Some(([_, time], slots)) => {
            format!("A shard was lost with all its keys. {}", restore_advice(slots, time))
        }
        None => format!("Epoch {epoch} began with a possible loss of acknowledged writes."),
    };
    let text = format!("{what} Check the data, and then run `redoubt group confirm-loss`.");
    Some(Finding::warning(Code::PossibleLoss, &text))
}

pub(super) fn backup(set: ReplicaSet) -> Option<Finding> {
    let vitals = &set.serving()?.health.vitals;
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

pub(super) fn backup_gaps(view: &View) -> Option<Finding> {
    let masters = view.sets().into_iter().filter_map(|set| Some(&set.serving()?.health.vitals));
    let text = describe_backup_gaps(masters.map(|vitals| vitals.backup_gaps).max()?)?;
    Some(Finding::note(Code::BackupGap, &text))
}

/// What every tool says of so many gaps.
pub fn describe_backup_gaps(count: u64) -> Option<String> {
    let gaps = if count == 1 { "a gap".into() } else { format!("{count} gaps") };
    (count > 0).then(|| {
        format!("The backup's archive has {gaps}, whose moments cannot be restored. `redoubt backup list` shows the times.")
    })
}

pub(super) fn difference(set: ReplicaSet) -> Option<Finding> {
    let remedy = difference_remedy(set)?;
    Some(Finding::failure(Code::Differing, &format!("{} {remedy}", set.verification()?.summary())))
}

/// The copy that should take over, if the last comparison has found that the serving master differs from a majority.
pub fn successor_of_differing_master<'a>(set: ReplicaSet<'a>) -> Option<&'a Machine> {
    let (result, master) = (set.verification()?, set.serving()?.me.id);
    let majority = result.majority();
    if result.master != master || !result.minority().contains(&master) {
        return None;
    }
    let copies = set.copies().map(|card| &card.me).filter(|it| majority.contains(&it.id));
    copies.min_by_key(|it| super::is_impaired(set.view, it))
}

/// What ends a difference between a set's copies; `None` if there is none.
pub fn difference_remedy(set: ReplicaSet) -> Option<String> {
    let result = set.verification().filter(|_| !set.differing().is_empty())?;
    let (outvoted, master) = (result.outvoted(), set.serving());
    let is_needed = master.is_some_and(|it| !result.can_spare_outvoted(&it.health))
        && set.machines().all(|it| set.is_copy(it.id));
    Some(if !outvoted.is_empty() && is_needed {
        let others = result.findings.len() - outvoted.len();
        format!(
            "Such a replica sets its data aside and syncs again, but writes need its copy. Run \
             `redoubt group set sync-min-copies {others}`, and undo that once the group is ok."
        )
    } else if !outvoted.is_empty() {
        "Such a replica sets its data aside and syncs again. The group then compares the copies once more.".into()
    } else if master.is_none_or(|it| it.me.id != result.master) {
        "The master has changed since. Run `redoubt group verify`.".into()
    } else if let Some(right) = successor_of_differing_master(set) {
        let step = match master.is_some_and(|it| it.health.is_sync) {
            true => format!("The master hands over to {}.", show_id(right.id)),
            false => "Run `redoubt group switchover`.".into(),
        };
        format!(
            "Most copies agree with each other. {step} The former master then sets its data aside and syncs again."
        )
    } else if result.is_complete() && result.majority().is_empty() {
        "No majority agrees with the master, or with any other copy. Make the machine that you trust the master. Then, one at a time, \
         stop each machine that differs from it, move its directory away, and start it again."
            .into()
    } else {
        "Nothing was changed. Run `redoubt group verify` when every machine counts as a copy."
            .into()
    })
}
