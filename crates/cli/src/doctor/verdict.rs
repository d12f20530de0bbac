//! The verdict that the machines of `redoubt node` publish.

use super::facts::{Finding, Grade, Group};
use group::verdict::{Severity, Status};
use group::wire::Code;

/// Gives each group its verdict. `from_info` has those in the members' INFO, which count where no sentinel monitors a master: with
/// shards, and during a move.
pub fn attach(groups: &mut [Group], from_info: Vec<Status>) {
    let (overall, mut is_first) = (Status::best_informed(from_info), true);
    let is_monitored = groups.iter().any(|group| !group.sentinels.is_empty());
    for group in groups {
        let entries =
            group.sentinels.iter().filter_map(|it| Status::from_fields(&it.view.master.0.0));
        group.status = if is_monitored { Status::best_informed(entries) } else { overall.clone() };
        // Its findings are listed with the first shard only.
        if !is_monitored && !std::mem::take(&mut is_first) {
            group.status.iter_mut().for_each(|status| status.findings.clear());
        }
    }
}

/// Only failures change the exit status.
pub fn findings(group: &Group) -> Vec<Finding> {
    let found = group.status.iter().flat_map(|status| &status.findings).map(|it| {
        let grade = match it.severity {
            Severity::Failure if it.code == Code::Blocked => Grade::Broken,
            Severity::Failure => Grade::Risk,
            Severity::Warning => Grade::Advice,
            Severity::Note => Grade::Note,
        };
        Finding { grade, text: it.text.clone() }
    });
    found.collect()
}
