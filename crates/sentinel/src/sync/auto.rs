//! A sentinel's part in `replication-mode auto`: when a master may switch the record on, and what follows when it is off.
//!
//! Invariant: an entry and an asynchronous election never both get a majority. A sentinel that has stored an entry gives no vote, and
//! one that has voted stores no entry until that election can promote nobody any more.

use super::{committed, find, follow, is_on, name_of, report_of};
use crate::api::LogLevel;
use crate::core::Core;
use crate::info::Which;
use crate::model::{Master, Node, Role};
use crate::{identity, planned};
use membership::{Reason, Report, Request, VOTERS_MIN};

/// Whether the group's record is under `auto`, or its master may propose one that is.
pub(super) fn applies(c: &Core, m: &Master) -> bool {
    match committed(c, m).filter(|record| record.is_on) {
        Some(record) => record.is_auto,
        None => !m.node.facts.wants_sync || m.node.facts.is_auto,
    }
}

/// Whether the nodes need polls although no record is on.
pub(super) fn wants_polls(c: &Core, m: &Master) -> bool {
    let may_enter = m.peers.len() + 1 >= VOTERS_MIN || c.voters.get(&m.name).is_some();
    may_enter && m.nodes().any(|node| node.facts.is_auto)
}

/// Whether this node can take part in a record under `auto`.
pub(super) fn takes_part(node: &Node) -> bool {
    node.facts.is_auto || node.facts.wants_sync
}

/// See [`Poll::is_settled`](membership::Poll::is_settled).
pub(super) fn is_settled(c: &Core, m: &Master) -> bool {
    // A vote from before a restart is known only by its epoch.
    let is_outlived = m.leader_epoch <= m.config_epoch || m.has_served;
    m.failover.is_idle()
        && m.node.s_down.is_none()
        && m.promotable_since.is_none()
        && is_outlived
        && c.tilt.is_none()
}

/// See [`Poll::unsupported`](membership::Poll::unsupported).
pub(super) fn unsupported(c: &Core, m: &Master) -> Vec<String> {
    let is_unsupported = |node: &&Node| {
        identity::is_checked(c, node)
            && node.s_down.is_none()
            && node.role == Role::Replica
            && node.priority != 0
            && planned::is_attached(m, node)
            && !takes_part(node)
    };
    m.replicas.values().filter(is_unsupported).map(|node| name_of(c, node)).collect()
}

fn has_foreign_master(c: &Core, m: &Master) -> bool {
    let node = &m.node;
    identity::is_checked(c, node) && node.facts.role == Some(Role::Master) && !node.facts.is_redoubt
}

/// Removes from a report what this sentinel must not store.
pub(super) fn screen(c: &Core, m: &Master, which: &Which, report: &mut Report) {
    let is_entry =
        matches!(&report.request, Some(Request::Accept(record)) if record.is_entry && record.is_on);
    if is_entry && !(*which == Which::Master && is_settled(c, m)) {
        report.request = None;
    }
    // The group has gone back to Redis since this node last ran.
    if !is_on(c, m)
        && has_foreign_master(c, m)
        && report.committed.as_ref().is_some_and(|it| it.is_auto)
    {
        (report.committed, report.request) = (None, None);
    }
}

/// Publishes a change of the mode, and corrects what this sentinel knows from before one.
pub(super) fn observe(c: &mut Core, m: &mut Master) {
    let Some(record) = committed(c, m).filter(|record| record.is_auto).cloned() else { return };
    let was_on = std::mem::replace(&mut m.sync.was_on, record.is_on);
    if was_on != record.is_on {
        c.master_event(LogLevel::Warning, if was_on { "-sync-mode" } else { "+sync-mode" }, m, "");
    }
    if record.is_on {
        let has_data = |node: &Node| {
            let is_holder =
                |it: &Report| record.members.iter().any(|member| it.summary.holds(member));
            node.facts.is_sync
                && identity::is_checked(c, node)
                && report_of(c, node).is_none_or(is_holder)
        };
        if has_foreign_master(c, m) && m.node.s_down.is_some() && !m.nodes().any(has_data) {
            c.master_event(
                LogLevel::Warning,
                "-sync-mode",
                m,
                " #the master is another make of server",
            );
            c.voters.retain(|name| name != m.name);
            m.sync = super::Progress::default();
        }
    } else if m.config_epoch == 0 && m.failover.is_idle() {
        // A sentinel without state may have been given a master from before the record's.
        let is_recorded_master = |node: &Node| {
            report_of(c, node).zip(record.master()).is_some_and(|(report, master)| {
                report.summary.is_master && report.summary.member.node == master.node
            })
        };
        if let Some(which @ Which::Replica(_)) = find(m, is_recorded_master) {
            follow(c, m, &which, record.ballot);
        }
    }
}

/// Whether a node that an operator has detached is left alone for now, as Redis's sentinels would leave it.
pub(super) fn spares_detached(c: &mut Core, m: &Master, node: &Node) -> bool {
    let (since, ms) = match node.role {
        Role::Master => (node.role_at, 4 * c.periods.publish),
        Role::Replica => (node.conf_change_at, m.failover_timeout),
    };
    report_of(c, node).is_some_and(|report| report.summary.is_detached) && !c.io.due(since, ms)
}

/// Whether clients must not be sent to the master's address, under a record that is on.
///
/// Start scripts take a missing master for a new group, so a master that is gone stays named, as in Redis. Clients are kept only from
/// a process that would answer them without having the record, and from a master that is cut off: they should ask another sentinel.
pub(super) fn withholds_master(c: &Core, m: &Master) -> bool {
    let node = &m.node;
    let is_bound_master = match report_of(c, node) {
        Some(report) => report.group.is_some() && report.summary.is_master,
        None => identity::is_checked(c, node) && node.facts.is_sync && node.role == Role::Master,
    };
    let link = c.link(node.link);
    let is_confirmed = m.sync.confirmed.as_ref() == Some(&node.runid) && link.proof.is_none();
    let is_cut_off = report_of(c, node).is_some_and(|report| {
        let reason = report.trouble.as_ref().map(|trouble| &trouble.reason);
        report.summary.tenure.is_some() && reason == Some(&Reason::NoVoterMajority)
    });
    link.cmd.is_up() && (is_cut_off || (!is_confirmed && !is_bound_master))
}
