//! Asking data nodes for INFO and learning from it.
//!
//! Source: redis 7.0 `sentinel.c:sentinelRefreshInstanceInfo`, `sentinelSendPeriodicCommands`.

use stdx::MonoMs;

use crate::addr::{Addr, valid_host};
use crate::api::LogLevel;
use crate::core::Core;
use crate::facts::Facts;
use crate::failover;
use crate::link::{Owner, Pending};
use crate::model::{Failover, LastRun, Master, Node, ReplicaKey, Role};
use crate::timing::{FAST_INFO_MS, HAND_OVER_INFO_MS};
use crate::{identity, poverty};

/// How long a master that is new to us is asked for its replicas every second.
const SETTLING_MS: u64 = 15_000;

/// Which data node of a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    Master,
    Replica(ReplicaKey),
}

impl Which {
    pub fn node<'a>(&self, m: &'a Master) -> Option<&'a Node> {
        match self {
            Which::Master => Some(&m.node),
            Which::Replica(key) => m.replicas.get(key),
        }
    }

    pub fn node_mut<'a>(&self, m: &'a mut Master) -> Option<&'a mut Node> {
        match self {
            Which::Master => Some(&mut m.node),
            Which::Replica(key) => m.replicas.get_mut(key),
        }
    }
}

/// Asks every node of `m` for INFO that is due for it.
pub(crate) fn ask_due(c: &mut Core, m: &mut Master) {
    // Whoever leads may hand over, and may be gone in the middle of it.
    let following = m.following.is_some();
    let hurry = m.o_down.is_some() || !m.failover.is_idle() || following;
    let (handing_over, chosen) = match &m.failover {
        Failover::HandOver { chosen, .. } => (true, Some(chosen)),
        _ => (false, None),
    };
    // Replicas turn up one after the other after a start or a switch: the master is asked more
    // often then.
    let settling = c.now().since(m.node.added_at) < SETTLING_MS;
    // Whether a replica that calls itself master is still connected is the master's to tell.
    let disputed = m.replicas.values().any(|node| node.role == Role::Master);
    let in_doubt = m.node.role == Role::Replica
        || m.node.poor_since.is_some()
        || m.node.facts.is_replaced
        || m.node.facts.is_isolated;
    let master_period = if handing_over {
        HAND_OVER_INFO_MS
    } else if m.node.fresh_run && m.node.is_loading {
        // What it has is told when it has loaded, and then its replicas are about to take that.
        FAST_INFO_MS
    } else if settling || following || disputed || in_doubt {
        c.periods.info.min(1000)
    } else {
        c.periods.info
    };
    ask_node(c, &mut m.node, master_period);
    // The replicas' links tell whether a master that closed ours is dead.
    let closed_at =
        c.link(m.node.link).proof.filter(|_| m.crash_grace > 0).map(|proof| proof.since);
    let hurry = hurry || closed_at.is_some();
    let has_just_closed = closed_at.is_some_and(|at| c.now().since(at) < m.crash_grace + 1000);
    for (key, node) in &mut m.replicas {
        let now = c.now();
        let period = if chosen == Some(key) {
            HAND_OVER_INFO_MS
        } else if node.fast_info_until > now || (has_just_closed && node.master_link_up) {
            FAST_INFO_MS
        } else if hurry
            || node.master_link_down_ms != 0
            || node.role == Role::Master
            || node.held_back
            || (m.node.fresh_run && !node.keys_are_new)
        {
            c.periods.info.min(1000)
        } else {
            c.periods.info
        };
        ask_node(c, node, period);
    }
}

fn ask_node(c: &mut Core, node: &mut Node, period: u64) {
    let link = &c.links[&node.link];
    let conn = if link.cmd.is_up() { link.cmd.conn() } else { None };
    if conn.is_none() {
        return;
    }
    // A refusal or a stranger may not last.
    let period = if identity::is_checked(c, node) && !link.refusals.has("INFO") {
        period
    } else {
        c.periods.info.min(1000)
    };
    // On a new connection at once: who is it that came back?
    let fresh = node.info_conn != conn;
    if !fresh && (link.awaits(|p| matches!(p, Pending::Info)) || !c.io.due(node.info_sent, period))
    {
        return;
    }
    if c.send(node.link, Pending::Info, &["INFO"]) {
        node.info_conn = conn;
        node.info_sent = c.now();
        c.io.wake_at(node.info_sent + period);
    }
}

/// Takes an INFO of one node in.
pub(crate) fn refresh(c: &mut Core, m: &mut Master, which: &Which, text: &[u8]) {
    let now = c.now();
    let facts = Facts::parse(&String::from_utf8_lossy(text));
    // A name is otherwise resolved only when its link fails, but another node may have its old IP.
    if let Some(node) = which.node(m).filter(|node| node.addr.is_name())
        && (node.node_id.is_some() && node.node_id != facts.node_id
            || node.identity.stranger.is_some()
            || c.unresolved.contains_key(&node.addr.host)
            || (*which == Which::Master && facts.role == Some(Role::Replica)))
    {
        c.io.resolve(&node.addr.host);
    }
    let had_group_id = m.group.id.is_some();
    if !identity::check(c, m, which, &facts) {
        return;
    }
    let reboot_period = m.reboot_down_after;
    let restarted_unseen = *which == Which::Master && poverty::restarted_unseen(m, &facts);
    if facts.link_up == Some(true) {
        c.link_mut(m.node.link).unserved_ms = 0;
    }
    let Some(node) = which.node_mut(m) else { return };
    node.is_loading = facts.keys.is_none() || facts.loads_beside;
    node.replaced_since = node.replaced_since.or(Some(now)).filter(|_| facts.is_replaced);
    node.info_text = text.to_vec();
    let before = std::mem::replace(&mut node.facts, facts.clone());
    if facts.is_sync
        && (before.role, &before.master_host, before.master_port)
            != (facts.role, &facts.master_host, facts.master_port)
    {
        node.sync.note_move();
    }
    node.info_at = Some(now);
    node.live_info = true;
    let rebooted = note_run_id(node, &facts, reboot_period, now);
    if rebooted {
        // A run that was cut short, or came back poor, says nothing of what the node has had.
        if let Some(keys) = before.keys.filter(|_| !node.fresh_run) {
            let offset = before.repl_offset.or(before.master_offset).unwrap_or(0);
            node.last_run = LastRun { keys, offset, history: before.histories.into_iter().next() };
        }
        node_event(c, m, which, LogLevel::Notice, "+reboot", "");
    }
    if let Some(node) = which.node_mut(m)
        && facts.node_id.is_some()
        && facts.keys.is_some()
        && node.node_id != facts.node_id
    {
        if *which == Which::Master && node.node_id.is_some() {
            node.displaced_at = Some(now);
        }
        let old = std::mem::replace(&mut node.node_id, facts.node_id.clone());
        note_displaced(m, old);
        c.persist();
    }
    if facts.run_id.is_some() {
        identity::note_copies(c, m, which);
        drop_doubles(c, m);
    }
    if which.node(m).is_none() {
        return;
    }
    if *which == Which::Master && (rebooted || restarted_unseen) {
        poverty::note_restart(m);
    }
    if *which == Which::Master {
        poverty::note_nodes_ahead(c, m, &String::from_utf8_lossy(text));
    }
    // An old master that has come back may have replicas of its own that nobody else knows.
    let was_master = which.node(m).is_some_and(|n| n.may_be_old_master);
    if facts.role == Some(Role::Master) && (*which == Which::Master || was_master) {
        for (host, port) in &facts.replicas {
            add_replica(c, m, host, *port);
        }
    }
    // A master that has become a replica while nobody else of its group is known here (a sentinel
    // that started anew from its first file) names the only way out: the node that it follows.
    // And a replica may have found a master that has moved.
    let leads_on = match which {
        Which::Master => m.replicas.is_empty(),
        Which::Replica(key) => {
            m.node.s_down.is_some()
                && facts.link_up == Some(true)
                && !identity::has_foreign_data(m, &m.replicas[key], &facts)
        }
    };
    if facts.role == Some(Role::Replica)
        && leads_on
        && let (Some(host), Some(port)) = (&facts.master_host, facts.master_port)
        && valid_host(host)
    {
        add_replica(c, m, host, port);
    }
    let Some(node) = which.node_mut(m) else { return };
    note_replica_facts(node, &facts, now);
    node.handing_over = facts.handing_over;
    if let Some(keys) = facts.keys {
        (node.keys, node.keys_offset, node.keys_are_new) = (keys, node.repl_offset, true);
    }
    if let Some(views) = &facts.views
        && node.views != *views
    {
        node.views.clone_from(views);
        c.persist();
    }
    if crate::sync::is_on(c, m) {
        // The record knows which nodes have their data.
        (m.node.fresh_run, m.node.poor_since) = (false, None);
    } else if *which == Which::Master {
        poverty::judge(c, m, &facts);
    } else if m.node.fresh_run && m.node.poor_since.is_none() {
        // What a master said before its replica spoke may be less for that reason alone.
        m.node.info_conn = None;
    }
    if let Some(role) = facts.role {
        note_role(c, m, which, role);
    }
    if had_group_id == m.group.id.is_some() {
        identity::announce(c, m, which);
    } else {
        // A replica cannot report a new address until it has the id.
        identity::announce_all(c, m);
    }
    if c.tilt.is_some() {
        return;
    }
    if let Which::Replica(key) = which
        && facts.role == Some(Role::Master)
        && !facts.is_replaced
        && !failover::has_restarted(m, key)
        && matches!(&m.failover, Failover::WaitPromotion { chosen, .. }
            | Failover::HandOver { chosen, .. } if chosen == key)
    {
        failover::become_reconf_replicas(c, m);
    }
}

/// Remembers a member whose address is not known any more.
fn note_displaced(m: &mut Master, node_id: Option<String>) {
    m.displaced_ids.splice(..0, node_id);
    m.displaced_ids.truncate(8);
}

/// Returns true when the node is another process than before.
fn note_run_id(node: &mut Node, facts: &Facts, reboot_period: u64, now: MonoMs) -> bool {
    let Some(runid) = &facts.run_id else { return false };
    if node.runid == *runid {
        return false;
    }
    let rebooted = !node.runid.is_empty();
    node.runid.clone_from(runid);
    node.run_seen_at = now;
    // Nobody is promoted by a restart: one that calls itself master now starts with its first
    // configuration, as containers do.
    node.may_be_old_master |= rebooted;
    if rebooted && reboot_period != 0 {
        node.reboot_since = Some(now);
    }
    rebooted
}

fn note_replica_facts(node: &mut Node, facts: &Facts, now: MonoMs) {
    node.master_link_down_ms = facts.link_down_ms;
    node.held_back = facts.held_back;
    if facts.role != Some(Role::Replica) {
        return;
    }
    if let Some(host) = &facts.master_host
        && node.master_host.as_ref() != Some(host)
    {
        node.master_host = Some(host.clone());
        node.conf_change_at = now;
    }
    if let Some(port) = facts.master_port
        && node.master_port != port
    {
        node.master_port = port;
        node.conf_change_at = now;
    }
    node.master_link_up = facts.link_up.unwrap_or(node.master_link_up);
    node.priority = facts.priority.unwrap_or(node.priority);
    node.repl_offset = facts.repl_offset.unwrap_or(node.repl_offset);
    node.announced = facts.announced.unwrap_or(node.announced);
}

fn note_role(c: &mut Core, m: &mut Master, which: &Which, role: Role) {
    let now = c.now();
    let Some(node) = which.node_mut(m) else { return };
    match role {
        Role::Replica => node.may_be_old_master = false,
        Role::Master => node.was_seen_as_master = true,
    }
    if node.role == role {
        return;
    }
    node.role = role;
    node.role_at = now;
    if role == Role::Replica {
        node.conf_change_at = now;
    }
    let as_expected = (*which == Which::Master) == (role == Role::Master);
    let name = if as_expected { "+role-change" } else { "-role-change" };
    let extra = format!(" new reported role is {}", role.word());
    node_event(c, m, which, LogLevel::Verbose, name, &extra);
}

/// An event about the master or one of its replicas.
pub(crate) fn node_event(
    c: &mut Core,
    m: &Master,
    which: &Which,
    level: LogLevel,
    name: &str,
    extra: &str,
) {
    match which {
        Which::Master => c.master_event(level, name, m, extra),
        Which::Replica(key) => {
            if let Some(node) = m.replicas.get(key) {
                c.replica_event(level, name, m, node, extra);
            }
        }
    }
}

/// Makes a replica known that the master has named.
pub(crate) fn add_replica(c: &mut Core, m: &mut Master, host: &str, port: u16) {
    let addr = c.addr(host, port);
    let is_known = |host: &str| m.replica_at(host, port).is_some();
    if is_known(host) || is_known(&addr.announced(c.hostnames())) || m.node.addr.same(&addr) {
        return;
    }
    if addr.is_name() && !c.globals.resolve_hostnames {
        return;
    }
    let key = insert_replica(c, m, addr);
    // The report may be about a dead link, whose address has been reused since.
    if let Some(Node { identity, .. }) = m.replicas.get_mut(&key).filter(|_| m.group.id.is_some()) {
        (identity.was_member, identity.is_reported) = (true, true);
    }
    if let Some(node) = m.replicas.get(&key) {
        c.replica_event(LogLevel::Notice, "+slave", m, node, "");
    }
    c.persist();
}

/// Adds a replica with a link of its own.
pub(crate) fn insert_replica(c: &mut Core, m: &mut Master, addr: Addr) -> ReplicaKey {
    let key = (addr.host.clone(), addr.port);
    assert!(!m.replicas.contains_key(&key), "a replica is added once");
    let now = c.now();
    let link = c.add_node_link(m, Owner::Replica(m.id, key.clone()), addr.clone());
    m.replicas.insert(key.clone(), Node::new(addr, link, Role::Replica, now));
    key
}

/// Forgets replicas that are another entry under another address: a container that came back with
/// a new IP must not leave a phantom. One process is one run id, and a node of ours that was restarted is
/// known by its node id; entries by name stay before those by IP, for only a name can be followed to the next
/// address.
pub(crate) fn drop_doubles(c: &mut Core, m: &mut Master) {
    take_name(c, m);
    let doubles: Vec<ReplicaKey> = m
        .replicas
        .iter()
        .filter(|(key, node)| {
            let others = m.replicas.iter().filter(|(other, _)| other != key).map(|(_, n)| n);
            m.failover.chosen() != Some(*key)
                && std::iter::once(&m.node).chain(others).any(|other| is_double(c, m, node, other))
        })
        .map(|(key, _)| key.clone())
        .collect();
    for key in doubles {
        if let Some(node) = m.replicas.remove(&key) {
            let which = c.describe_replica(m, &node);
            c.log(LogLevel::Notice, format!("Forgetting another address of a known node: {which}"));
            // If the address has gone to another member, the node that had it will report its new one.
            note_displaced(m, node.node_id);
            c.release_link(node.link);
            c.persist();
        }
    }
}

/// A replica's name stands for the master's address now, as when containers are made anew and get each
/// other's addresses: it is the master. As a replica it would be told to follow itself.
fn take_name(c: &mut Core, m: &mut Master) {
    let is_master =
        |node: &Node| node.addr.is_name() && !m.node.addr.is_name() && node.addr.same(&m.node.addr);
    let named = m.replicas.iter().find(|(_, node)| is_master(node)).map(|(key, _)| key.clone());
    let Some(key) = named.filter(|_| m.failover.is_idle()) else { return };
    let Some(node) = m.replicas.remove(&key) else { return };
    let which = c.describe_replica(m, &node);
    c.log(LogLevel::Notice, format!("A replica's host name now resolves to the master: {which}"));
    c.release_link(node.link);
    c.link_mut(m.node.link).addr = node.addr.clone();
    m.node.addr = node.addr;
    c.persist();
}

/// True when `node` is only another address of `other`.
fn is_double(c: &Core, m: &Master, node: &Node, other: &Node) -> bool {
    if node.addr.is_name() {
        return false;
    }
    if other.addr.is_name() && other.addr.same(&node.addr) {
        return true;
    }
    let one_process = !node.runid.is_empty() && node.runid == other.runid;
    let answers = |node: &Node| node.s_down.is_none() && identity::is_checked(c, node);
    // Of two addresses that both answer, the one that the master lists stays.
    let is_better = other.addr.is_name()
        || (!identity::is_listed(m, node)
            && (other.link == m.node.link || identity::is_listed(m, other)));
    answers(other)
        && if answers(node) {
            one_process && is_better
        } else {
            one_process || identity::is_same_node(node, other)
        }
}
