//! Data nodes that a sentinel hears of through the sync protocol, and not from the master's INFO.

use crate::api::LogLevel;
use crate::core::Core;
use crate::info;
use crate::model::Master;
use role::Endpoint;

/// How long a discovered address may take to answer. A node that is really there is reported again.
const FIRST_ANSWER_MS: u64 = 5000;

/// Starts watching a node. `is_caller` says that it is known to belong to the group.
pub(crate) fn watch(c: &mut Core, m: &mut Master, host: &str, port: u16, is_caller: bool) {
    info::add_replica(c, m, host, port);
    if let Some(node) = m.replica_at(host, port).and_then(|key| m.replicas.get_mut(&key)) {
        node.sync.has_called |= is_caller;
    }
}

/// The same for an address that a node may have left since it was reported.
pub(super) fn discover(c: &mut Core, m: &mut Master, address: &str, is_caller: bool) {
    if let Some(Endpoint { host, port }) = Endpoint::parse(address).filter(|at| at.port != 0) {
        discover_at(c, m, &host, port, is_caller);
    }
}

/// See [`discover`].
pub(crate) fn discover_at(c: &mut Core, m: &mut Master, host: &str, port: u16, is_caller: bool) {
    let is_new = m.replica_at(host, port).is_none();
    watch(c, m, host, port, is_caller);
    if let Some(node) = m.replica_at(host, port).and_then(|key| m.replicas.get_mut(&key)) {
        node.sync.is_hearsay |= is_new;
    }
}

/// Forgets the discovered addresses at which nobody has ever answered. Without a node ID, nothing else would remove them.
pub(super) fn forget_hearsay(c: &mut Core, m: &mut Master) {
    let (listed, now) = (&m.node.facts.replicas, c.now());
    let unanswered = m.replicas.extract_if(.., |_, node| {
        node.sync.is_hearsay
            && node.runid.is_empty()
            && now.since(node.added_at) >= FIRST_ANSWER_MS
            && !listed.iter().any(|(host, port)| node.addr.is(host, *port))
    });
    for (_, node) in unanswered.collect::<Vec<_>>() {
        c.replica_event(LogLevel::Notice, "-slave", m, &node, "");
        c.release_link(node.link);
        c.persist();
    }
}
