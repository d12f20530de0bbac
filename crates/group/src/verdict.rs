//! The one account of a group's health: whatever the machines know, as findings.
//!
//! Each machine computes it for its metrics and log, and publishes it for `doctor`, `up`, `drill` and the console.
//! `redoubt group status` computes it from the cards that it fetches.
//!
//! *Ok* promises that any one machine may fail now, without loss or an operator. A failure withdraws that promise. A warning names
//! an exception that the operator has chosen, or something else that needs attention. No remedy deletes data.

mod blocked;
mod data;
mod disks;
mod machine;
mod notes;
mod placement;
pub mod progress;
mod redundancy;
mod reload;
mod sites;
mod status;
#[cfg(test)]
mod tests;

pub use blocked::{why_blocked, why_set_is_blocked};
pub use data::restore_advice;
pub use data::{describe_backup_gaps, difference_remedy, successor_of_differing_master};
pub use disks::has_slow_disk;
pub(crate) use machine::CLOCK_SECS;
pub use machine::{is_impaired, with_disk_error};
pub use notes::old_secrets;
pub use reload::reload_objection;
pub use sites::{show_lag, why_unsettled};
pub use status::{Finding, Ports, Severity, StandbyStatus, State, Status};

use crate::view::{ReplicaSet, View};
use crate::wire::{Code, Id, Summary};

/// `status` is the verdict on `view`.
pub fn summarize(view: &View, status: &Status) -> Summary {
    Summary {
        masters: view.sets().into_iter().filter_map(|set| Some(set.serving()?.me.id)).collect(),
        failures: status.of(Severity::Failure).count(),
    }
}

/// Judges a group.
pub fn judge(view: &View) -> Status {
    let blocked = |why| Finding::failure(Code::Blocked, &format!("Blocked, {why}"));
    let mut findings = Vec::from_iter(why_blocked(view).map(blocked));
    findings.extend(view.machines().flat_map(|it| machine::findings(view, it)));
    findings.extend(sites::findings(view));
    let failed: Vec<Id> = findings
        .iter()
        .filter(|it| it.severity == Severity::Failure)
        .filter_map(|it| it.machine)
        .collect();
    let sets: Vec<ReplicaSet> = view.sets().into_iter().filter(|set| set.has_data()).collect();
    for &set in &sets {
        let is_sound = set.machines().all(|it| !failed.contains(&it.id));
        let found = [
            is_sound.then(|| redundancy::single_point_of_failure(set)).flatten(),
            redundancy::limits(set),
            data::difference(set),
            disks::shared_host(set),
            placement::zones(set),
            placement::large_database(set),
            placement::unbalanced(set),
        ];
        // A shard's findings are told apart by its master.
        let master = set.lead().map(|lead| lead.master);
        findings.extend(
            found.into_iter().flatten().map(|it| Finding { machine: it.machine.or(master), ..it }),
        );
    }
    let backup = sets.iter().find_map(|set| data::backup(*set));
    findings.extend(
        [placement::resizing(view), placement::strays(view), data::possible_loss(view), backup]
            .into_iter()
            .flatten(),
    );
    findings.extend(progress::resets(view));
    findings.extend(machine::optional_tls(view));
    findings.extend(notes::all(view));
    let verified = sets.iter().map(|set| set.verification().map_or(0, |it| it.completed));
    let status = Status {
        machines: view.size(),
        addresses: view.roster.active().filter(|it| !it.host.is_empty()).map(Ports::of).collect(),
        differing_copies: sets.iter().map(|set| set.differing().len()).sum(),
        standbys: view.standbys().map(|it| sites::standing(view, it)).collect(),
        verified_at: verified.min().unwrap_or(0),
        ..Status::default()
    };
    status.with(findings)
}
