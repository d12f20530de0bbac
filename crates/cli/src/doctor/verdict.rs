//! The verdict that the machines of `redoubt node` publish.

use super::facts::{Finding, Grade, Group};
use group::verdict::{Severity, State, Status};
use group::wire::Code;
use topology::{Address, Failure};

/// Gives each group its verdict. `from_info` has those in the members' INFO, which count where no sentinel monitors a master: with
/// shards, and during a move.
pub fn attach(groups: &mut [Group], from_info: Vec<Status>) {
    let (overall, mut is_first) = (Status::best_informed(from_info), true);
    let is_monitored = groups.iter().any(|group| !group.sentinels.is_empty());
    for group in groups {
        let entries =
            group.sentinels.iter().filter_map(|it| Status::from_fields(&it.view.master.0.0));
        group.status = if is_monitored { Status::best_informed(entries) } else { overall.clone() };
        keep_unexplained(group);
        // Its findings are listed with the first shard only.
        if !is_monitored && !std::mem::take(&mut is_first) {
            group.status.iter_mut().for_each(|status| status.findings.clear());
        }
    }
}

/// The verdict, if it covers all servers that matter: no separate ones are moving in.
pub fn covering(group: &Group) -> Option<&Status> {
    let is_moving_in = |it: &Status| it.findings.iter().any(|it| it.code == Code::MovingIn);
    group.status.as_ref().filter(|it| !it.addresses.is_empty() && !is_moving_in(it))
}

/// Whether a failure to ask a server adds nothing to the verdict: the server is no machine, or the verdict explains its silence.
fn is_explained(status: &Status, at: &Address, failure: &Failure) -> bool {
    let Some(machine) = status.addresses.iter().find(|it| it.has(&at.to_string())) else {
        return true;
    };
    let title = format!("{} (", machine.name);
    let is_named =
        |it: &group::verdict::Finding| it.severity != Severity::Note && it.text.starts_with(&title);
    matches!(failure, Failure::Unreachable(_))
        && (status.state == State::Blocked || status.findings.iter().any(is_named))
}

/// Leaves out the servers about which the verdict has said all.
fn keep_unexplained(group: &mut Group) {
    let Some(status) = covering(group).cloned() else { return };
    group.nodes.retain(|node| match &node.trouble {
        Some(failure) => !is_explained(&status, &node.addr, failure),
        None => node.info.has("group_state"),
    });
    let is_open = |at, trouble: &Option<Failure>| {
        trouble.as_ref().is_none_or(|failure| !is_explained(&status, &at, failure))
    };
    group.sentinels.retain(|it| is_open(it.addr.clone(), &it.trouble));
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
