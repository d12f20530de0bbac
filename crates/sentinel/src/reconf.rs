//! Putting nodes right outside a failover: an old master that came back, a replica that follows
//! the wrong one.
//!
//! Redis waits 8 seconds, or the failover time-out, to be sure that it is not itself the one that
//! is behind. Here a majority of the known sentinels is asked instead, at once; their word, and no
//! word of anything newer, is enough. Without it Redis's waiting times stand, counted from the
//! moment at which this sentinel last came back.
//! Source: redis 7.0 `sentinel.c:sentinelRefreshInstanceInfo`, its last part.

use std::collections::BTreeSet;

use resp::Value;
use role::Message;
use stdx::MonoMs;

use crate::addr::parse_port;
use crate::api::LogLevel;
use crate::core::Core;
use crate::link::{Channel, LinkId, Owner, Pending};
use crate::model::{Confirmation, Failover, Master, Named, Node, Reconf, ReplicaKey, Role};
use crate::timing::FAST_INFO_FOR_MS;
use crate::{down, identity, order, vote};

/// What is wrong with a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wrong {
    /// It calls itself master.
    Role,
    /// It follows another node, or has not made up its mind.
    Master,
}

/// How long a round of questions stands before it is begun anew.
const ROUND_MS: u64 = 3000;
/// How long a majority waits for those who have not answered.
const ANSWER_MS: u64 = 200;
/// A peer that was not heard for so long does not count as present.
const PRESENT_MS: u64 = 5000;
/// How often that is said.
const WARN_MS: u64 = 500;

/// Tells a replaced Redoubt master to hold writes until it is demoted, which slow disks or a busy script can
/// delay. Where the replacement is only likely, the message merely extends a hold.
pub(crate) fn warn_old_master(c: &mut Core, m: &mut Master) {
    let ordered =
        matches!(m.failover, Failover::WaitPromotion { .. }) || m.failover.promoted().is_some();
    let handed_over = m.failover.term().is_some_and(|term| term.cause.is_planned());
    // While its successor is down, an old master may be the next choice.
    let switched = m.failover.is_idle() && m.node.s_down.is_none();
    let mut targets: Vec<(LinkId, bool)> = Vec::new();
    if ordered && !handed_over && m.node.identity.stranger.is_none() {
        targets.push((m.node.link, true));
    }
    for node in m.replicas.values().filter(|n| switched && n.may_be_old_master) {
        let is_previous = m.previous.as_ref().is_some_and(|(old, _)| old.same(&node.addr))
            && m.node.role == Role::Master
            && m.following.is_none()
            && !identity::is_same_node(node, &m.node);
        if (is_previous || node.role == Role::Master) && !is_stranger(m, node) {
            targets.push((node.link, is_previous));
        }
    }
    for node in std::iter::once(&mut m.node).chain(m.replicas.values_mut()) {
        let Some(&(link, is_certain)) = targets.iter().find(|(link, _)| *link == node.link) else {
            continue;
        };
        if c.links[&link].cmd.is_up() && node.warned_at.is_none_or(|at| c.io.due(at, WARN_MS)) {
            node.warned_at = Some(c.now());
            c.io.wake_at(c.now() + WARN_MS);
            let id = node.facts.node_id.clone().filter(|_| is_certain && node.facts.takes_messages);
            c.send(
                link,
                Pending::Ignored,
                &["PING", &id.map_or(Message::Replaced, Message::Stop).text()],
            );
        }
    }
}

/// Lets a master serve again that lost all its links at once, unless a replica may have replaced it.
fn confirm_master(c: &mut Core, m: &mut Master) {
    let may_be_promoted =
        |n: &Node| n.role == Role::Master && !n.may_be_old_master && n.s_down.is_none();
    let leader_agrees = m.following.as_ref().is_none_or(|following| {
        m.confirmation.as_ref().is_some_and(|round| round.agreed.contains(&following.leader))
    });
    if let Some(id) = m.node.node_id.clone()
        && leader_agrees
        && !m.replicas.values().any(may_be_promoted)
        && c.send(m.node.link, Pending::Ignored, &["PING", &Message::Confirm(id).text()])
    {
        m.node.facts.is_isolated = false;
    }
}

/// Looks at all replicas of `m` and puts right what may be put right.
pub(crate) fn mend(c: &mut Core, m: &mut Master) {
    note_isolation(c, m);
    if !m.failover.is_idle() || !master_is_sane(c, m) {
        m.confirmation = None;
        return;
    }
    let wrong: Vec<(ReplicaKey, Wrong)> = m
        .replicas
        .iter()
        .filter(|(_, n)| hears(c, n) && n.info_at.is_some())
        .filter_map(|(key, n)| Some((key.clone(), what_is_wrong(m, n)?)))
        .filter(|(key, _)| !is_stranger(m, &m.replicas[key]))
        // The master itself may have restarted here, before its old address has timed out.
        .filter(|(key, _)| !identity::is_same_node(&m.replicas[key], &m.node))
        .collect();
    if wrong.is_empty() && !m.node.facts.is_isolated {
        m.confirmation = None;
        return;
    }
    let agreed = confirmed(c, m);
    if agreed && m.node.facts.is_isolated {
        confirm_master(c, m);
    }
    for (key, wrong) in wrong {
        if is_loading(&m.replicas[&key]) {
            // It would refuse SLAVEOF, and not be told again for a second: asked until it is through.
            let until = c.now() + FAST_INFO_FOR_MS;
            m.replicas.get_mut(&key).expect("looked up above").fast_info_until = until;
            continue;
        }
        let may = match wrong {
            Wrong::Role => may_convert(c, m, &key, agreed),
            Wrong::Master => may_fix(c, m, &key, agreed),
        };
        if may {
            put_right(c, m, &key, wrong);
        }
    }
}

/// The master is up, says that it is one, and has said so lately.
fn master_is_sane(c: &Core, m: &Master) -> bool {
    let fresh = m.node.info_at.is_some_and(|at| c.now().since(at) < 2 * c.periods.info);
    m.node.role == Role::Master
        && m.node.s_down.is_none()
        && m.o_down.is_none()
        && fresh
        && identity::is_checked(c, &m.node)
        && !m.node.facts.is_replaced
}

/// True for a replica that can be told something. An old master whose disk has failed answers PING with errors, so it counts
/// as down; its clients have to leave it all the same.
fn hears(c: &Core, node: &Node) -> bool {
    let link = &c.links[&node.link];
    node.s_down.is_none() || link.cmd.is_up() && link.erring.is_some()
}

fn what_is_wrong(m: &Master, node: &Node) -> Option<Wrong> {
    match node.role {
        Role::Master => Some(Wrong::Role),
        Role::Replica => {
            let host = node.master_host.as_deref()?;
            let follows = m.node.addr.is(host, node.master_port)
                && !node.held_back
                && (!node.facts.refuses_stranger || m.node.fresh_run);
            (!follows || node.orders.needs_plain).then_some(Wrong::Master)
        }
    }
}

fn is_loading(node: &Node) -> bool {
    node.facts.keys.is_none()
}

/// True for a stranger, and for another node than the replica that the master has under this address: it follows no
/// history of the master, which sees the replica as connected all the same. Behind NAT a replica is
/// seen at its gateway, where any node may listen, even another group's master, which must keep its
/// data.
fn is_stranger(m: &Master, node: &Node) -> bool {
    let (master, its) = (&m.node.facts, &node.facts);
    let connected = identity::is_listed(m, node);
    // A replica that holds back is connected without having taken the master's history, and its own may be several failovers old.
    let tells = !master.histories.is_empty() && !its.histories.is_empty() && !node.held_back;
    node.identity.stranger.is_some()
        || (connected && tells && !its.histories.iter().any(|one| master.histories.contains(one)))
}

/// True when this sentinel waits for no leader and the replica was not told just now.
fn may_act(c: &mut Core, m: &Master, node: &Node) -> bool {
    let waiting = m.following.as_ref().is_some_and(|f| !c.io.due(f.since, m.failover_timeout));
    !waiting && order::may_repeat(c, node)
}

fn may_convert(c: &mut Core, m: &Master, key: &ReplicaKey, agreed: bool) -> bool {
    let node = &m.replicas[key];
    if !may_act(c, m, node) {
        return false;
    }
    // At once only what can be the old master: a replica that has just become a master may be
    // another leader's choice.
    if agreed && node.may_be_old_master {
        return true;
    }
    let wait = c.periods.publish * 4;
    let since = node.role_at.max(c.back_since).max(node.up_since);
    c.io.due(since, wait + 1)
}

fn may_fix(c: &mut Core, m: &Master, key: &ReplicaKey, agreed: bool) -> bool {
    let node = &m.replicas[key];
    if !may_act(c, m, node) {
        return false;
    }
    // Left over from the last switch: the leader has missed it, or is gone.
    let leftover = match &m.previous {
        Some((old, told_by)) => {
            let follows_old =
                node.master_host.as_deref().is_some_and(|h| old.is(h, node.master_port));
            (follows_old || old.same(&node.addr))
                && told_by.as_ref().is_none_or(|leader| vote::is_silent(c, m, leader))
        }
        None => false,
    };
    // It is the master's turn to have the newest data: it was the master last, and has its address.
    let undecided = node.held_back && !down::is_displaced(c, m);
    // It waits for a master that has moved, or that a stranger has displaced.
    let upstream = node.master_host.as_deref().and_then(|host| m.node_at(host, node.master_port));
    let is_stranded =
        node.facts.refuses_stranger || upstream.is_some_and(|n| n.identity.stranger.is_some());
    if agreed
        && (leftover || undecided || is_stranded || node.orders.needs_plain)
        && syncing(m) < m.parallel_syncs.max(1)
    {
        return true;
    }
    let since = node.conf_change_at.max(c.back_since).max(node.up_since);
    c.io.due(since, m.failover_timeout + 1)
}

/// Replicas that follow the right master but are not in sync yet.
fn syncing(m: &Master) -> i64 {
    let follows =
        |n: &Node| n.master_host.as_deref().is_some_and(|h| m.node.addr.is(h, n.master_port));
    m.replicas
        .values()
        .filter(|n| {
            n.s_down.is_none()
                && n.role == Role::Replica
                && follows(n)
                && !n.master_link_up
                && !n.held_back
                && !n.facts.refuses_stranger
        })
        .count() as i64
}

fn put_right(c: &mut Core, m: &mut Master, key: &ReplicaKey, wrong: Wrong) {
    let to = m.node.addr.clone();
    assert!(m.failover.is_idle(), "during a failover the leader decides who follows whom");
    let Some(node) = m.replicas.get_mut(key) else { return };
    if !order::send(c, node, Some(&to)) {
        return;
    }
    node.reconf = Reconf::None;
    let event = match wrong {
        Wrong::Role => "+convert-to-slave",
        Wrong::Master => "+fix-slave-config",
    };
    c.replica_event(LogLevel::Notice, event, m, &m.replicas[key], "");
}

// ----- the others' word -----

/// Asks every peer what it takes for the master, and tells whether a majority of the known
/// sentinels has confirmed our view since a replica was first seen to be wrong.
fn confirmed(c: &mut Core, m: &mut Master) -> bool {
    let now = c.now();
    if m.peers.is_empty() {
        // Alone, or not yet acquainted: only after a while.
        return now.since(c.started_at) > c.periods.publish * 5;
    }
    if m.confirmation.as_ref().is_some_and(|round| now.since(round.since) >= ROUND_MS) {
        m.confirmation = None;
    }
    let round = m.confirmation.get_or_insert_with(|| Confirmation {
        since: now,
        asked: BTreeSet::new(),
        agreed: BTreeSet::new(),
        higher: false,
    });
    c.io.wake_at(round.since + ROUND_MS);
    for (key, peer) in &m.peers {
        if let Some(named) = peer.named
            && named.at >= round.since
        {
            weigh(round, key, &named, m.config_epoch);
        }
        if !round.asked.contains(key) && c.links[&peer.link].cmd.is_up() {
            let pending = Pending::Confirm { master: m.id, peer: key.clone() };
            if c.send(peer.link, pending, &["SENTINEL", "MASTER", &m.name]) {
                round.asked.insert(key.clone());
            }
        }
    }
    let (since, higher, agreed) = (round.since, round.higher, round.agreed.len() as u64 + 1);
    // The one that knows better may be the last to answer.
    let id = m.id;
    let open = |p: &Pending| matches!(p, Pending::Confirm { master, .. } if *master == id);
    if m.peers.values().any(|p| c.links[&p.link].awaits(open)) && !c.io.due(since, ANSWER_MS) {
        return false;
    }
    !higher && agreed >= m.majority() && m.durable.0 == m.config_epoch
}

fn weigh(round: &mut Confirmation, key: &str, named: &Named, config_epoch: u64) {
    if named.config_epoch > config_epoch || named.in_failover {
        round.higher = true;
    } else if named.config_epoch == config_epoch && named.same_addr {
        round.agreed.insert(key.to_string());
    }
}

/// Asks a peer about the master on each new connection, and again while something is wrong with it. The
/// answer tells its make, its group and whether it can vote.
pub(crate) fn probe_peers(c: &mut Core, m: &mut Master) {
    for (key, peer) in &mut m.peers {
        let link = &c.links[&peer.link];
        let Some(conn) = link.cmd.conn().filter(|_| link.cmd.is_up()) else { continue };
        let is_in_order = peer.checked == Some(conn) && !peer.cannot_vote;
        if peer
            .probed
            .is_some_and(|(on, at)| on == conn && (is_in_order || !c.io.due(at, c.periods.ask)))
        {
            continue;
        }
        let pending = Pending::Confirm { master: m.id, peer: key.clone() };
        if c.send(peer.link, pending, &["SENTINEL", "MASTER", &m.name]) {
            peer.probed = Some((conn, c.now()));
        }
    }
}

/// The answer to `SENTINEL MASTER`, a map or its flat form.
pub(crate) fn answered(c: &mut Core, m: &mut Master, key: &str, reply: &Value) {
    let pairs: Vec<(&str, &str)> = match reply {
        Value::Map(pairs) => {
            pairs.iter().filter_map(|(k, v)| Some((k.as_str()?, v.as_str()?))).collect()
        }
        other => other
            .as_array()
            .unwrap_or_default()
            .chunks_exact(2)
            .filter_map(|pair| Some((pair[0].as_str()?, pair[1].as_str()?)))
            .collect(),
    };
    let field = |name: &str| pairs.iter().find(|(k, _)| *k == name).map(|(_, v)| *v);
    let told = field("ip").zip(field("port").and_then(parse_port));
    let config_epoch = field("config-epoch").and_then(|e| stdx::parse_u64(e.as_bytes()));
    let flags = field("flags").unwrap_or_default();
    let is_of_group = told.is_none_or(|(host, port)| {
        let has_run = |node: &Node| !node.runid.is_empty() && field("runid") == Some(&node.runid);
        // One that has never reached its master has lost its state, and needs our hello.
        let is_lost = field("runid") == Some("") && flags.contains("s_down");
        is_lost
            || m.nodes()
                .any(|n| n.identity.stranger.is_none() && (n.addr.is(host, port) || has_run(n)))
    });
    let Some(peer) = m.peers.get_mut(key) else { return };
    // Its own hello through one of our nodes shows as much.
    let is_of_group = is_of_group
        || matches!(c.link(peer.link).cmd, Channel::Up { since, .. } if peer.last_hello > since);
    peer.checked = c.link(peer.link).cmd.conn().filter(|_| is_of_group);
    peer.cannot_vote = field("disk-error").is_some();
    let (Some((host, port)), Some(config_epoch)) = (told, config_epoch) else { return };
    let same_addr = m.node.addr.is(host, port);
    let leads = flags.split(',').any(|f| f == "failover_in_progress" || f == "o_down");
    let age_ms = |name: &str| stdx::parse_u64(field(name).filter(|_| same_addr)?.as_bytes());
    crate::liveness::answered(c, m, key, age_ms);
    let ours = config_epoch == m.config_epoch && same_addr;
    let named = Named { at: c.now(), config_epoch, same_addr, in_failover: leads && ours };
    let Some(peer) = m.peers.get_mut(key) else { return };
    peer.named = Some(named);
    let link = peer.link;
    let link = c.link_mut(link);
    assert!(link.owner == Owner::Peer, "only sentinels are asked");
    // A field that redis-sentinel does not have.
    link.is_redoubt = Some(field("crash-grace").is_some());
}

/// After a time without any peer this sentinel may be behind: its waiting starts anew.
fn note_isolation(c: &mut Core, m: &mut Master) {
    let now = c.now();
    let last = m
        .peers
        .values()
        .map(|p| c.links[&p.link].last_ok.max(p.last_hello))
        .max()
        .unwrap_or(MonoMs(u64::MAX));
    let isolated = now.since(last) > PRESENT_MS;
    if m.isolated && !isolated {
        c.back_since = now;
    }
    m.isolated = isolated;
    if !isolated && !m.peers.is_empty() {
        c.io.wake_at(last + PRESENT_MS + 1);
    }
}
