//! A sentinel of a group with two sites.
//!
//! It has peers, gives orders and names replicas to clients only in its own site. It reads the other site's nodes, and so passes
//! their record on to its own. In the standby site it also arranges the replicas, so that the stream crosses once.

use super::{committed, is_on, report_of};
use crate::Addr;
use crate::core::Core;
use crate::model::{Master, Node};
use membership::{Record, Summary, Voter};

/// How often a node of the other site is asked for its report, if it has announced no change.
pub(super) const DISTANT_POLL_MS: u64 = 10_000;

/// A hello may have arrived before the roster told where its sender is.
pub(crate) fn forget_distant_peers(c: &mut Core, m: &mut Master) {
    let distant = m.peers.extract_if(.., |_, peer| m.machines.is_distant(&peer.addr));
    for (_, peer) in distant.collect::<Vec<_>>() {
        c.release_link(peer.link);
        m.confirmation = None;
    }
}

fn takes_part(summary: &Summary, record: &Record) -> bool {
    summary.is_switch_target || record.members.iter().any(|member| summary.holds(member))
}

/// Whether a node needs nothing from this sentinel: it is in the other site, and they do not meet as voter and member in a switch.
pub(super) fn is_only_read(c: &Core, m: &Master, node: &Node) -> bool {
    let needs_vote = |voter: &Voter| {
        voter.committed().into_iter().chain(voter.newest()).any(|record| {
            record.seats().any(|seat| seat.id == voter.vote().id)
                && node.sync.report.as_ref().is_some_and(|it| takes_part(&it.1.summary, record))
        })
    };
    m.machines.is_distant(&node.addr)
        && is_on(c, m)
        && node.sync.order.is_none()
        && !c.voters.get(&m.name).is_some_and(needs_vote)
}

/// Whom a replica should follow; `None` if that is for another sentinel to say.
///
/// A standby takes orders only from the sentinel on its machine. It follows the first of its site's nodes that get the stream
/// from the master, and the master itself if that is this node or there is none.
pub(super) fn upstream_of<'a>(c: &Core, m: &'a Master, node: &Node) -> Option<&'a Addr> {
    let (machines, master, record) = (&m.machines, &m.node.addr, committed(c, m)?);
    if machines.is_distant(&node.addr) {
        return None;
    }
    let is_standby =
        |node: &Node| report_of(c, node).is_some_and(|report| !takes_part(&report.summary, record));
    let Some(sentinel) = machines.sentinel_beside(&node.addr) else { return Some(master) };
    if !machines.is_distant(master) || !is_standby(node) {
        return Some(master);
    }
    let can_relay = |it: &&Node| {
        let upstream = report_of(c, it).and_then(|report| report.summary.upstream.as_ref());
        machines.has(&it.addr)
            && !machines.is_distant(&it.addr)
            && it.s_down.is_none()
            && upstream.is_some_and(|(host, port)| master.is(host, *port))
    };
    let relay = m.replicas.values().find(can_relay).filter(|relay| relay.link != node.link);
    sentinel.is_none().then(|| relay.map_or(master, |relay| &relay.addr))
}

/// Whether a master that this site cannot reach counts as down. The standby site cannot tell that from a cut link.
pub(crate) fn may_judge(c: &Core, m: &Master) -> bool {
    !m.machines.is_distant(&m.node.addr) || super::is_seated(c, m)
}

/// The field of SENTINEL MASTER that ranks the masters which two sites name. Each site counts `config-epoch` by itself.
pub(super) fn field(m: &Master) -> Option<(&'static str, String)> {
    let tenure = m.sync.followed.filter(|_| !m.machines.distant.is_empty())?;
    Some(("sync-tenure", format!("{}.{}", tenure.generation, tenure.epoch)))
}
