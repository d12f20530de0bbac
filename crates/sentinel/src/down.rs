//! Who is down: subjectively by our own clocks, objectively by the word of a quorum.
//!
//! Source: redis 7.0 `sentinel.c:sentinelCheckSubjectivelyDown`, `sentinelCheckObjectivelyDown`.

use stdx::MonoMs;

use crate::api::LogLevel;
use crate::core::Core;
use crate::info::{Which, node_event};
use crate::link::{Channel, Link};
use crate::liveness::{self, Verdict};
use crate::model::{Master, Node, Role};
use crate::timing::{CONNECT_WAIT_MS, DISPLACED_MS};
use crate::{identity, planned, sync};

/// How long a leader may take to announce the replica that has stopped the master.
const ANNOUNCE_MS: u64 = 1000;
/// The longest time that a replica waits for a silent master before it takes over.
const DRAIN_MS: u64 = role::RoleMachine::DRAIN_MS;

/// How much of the pause before an unanswered PING may count as silence. It makes up for the replica's
/// wait, and is at most a tenth of `down-after-milliseconds`.
fn pause_credit(m: &Master) -> Option<u64> {
    (m.crash_grace > 0 && !m.replicas.is_empty()).then(|| DRAIN_MS.min(m.down_after / 10))
}

/// The pause between a master's reply and the next PING.
pub(crate) fn ping_pause(m: &Master) -> u64 {
    pause_credit(m).map_or(u64::MAX, |credit| credit + 50)
}

fn silent_before_ping(c: &Core, m: &Master) -> u64 {
    let link = c.link(m.node.link);
    link.down_clock
        .zip(pause_credit(m))
        .map_or(0, |(clock, credit)| clock.since(link.last_ok).min(credit))
}

/// True if a master whose command connection is closed still serves another connection. A server at
/// `maxclients` drops new TLS connections without a word.
fn shows_life(c: &Core, m: &Master) -> bool {
    let link = c.link(m.node.link);
    let closed_at = link.proof.map(|proof| proof.since);
    let has_link = |node: &Node| {
        let is_fresh =
            node.info_at > closed_at && node.s_down.is_none() && identity::is_checked(c, node);
        is_fresh
            && node.role == Role::Replica
            && node.master_link_up
            // It reports a closed link only after it has applied what it received.
            && node.facts.waiting_bytes == 0
            && planned::is_attached(m, node)
    };
    matches!(link.pubsub, Channel::Up { heard: true, .. }) || m.replicas.values().any(has_link)
}

/// Judges the master, its replicas and the peers.
pub(crate) fn judge(c: &mut Core, m: &mut Master) {
    judge_node(c, m, &Which::Master);
    let keys: Vec<_> = m.replicas.keys().cloned().collect();
    for key in keys {
        judge_node(c, m, &Which::Replica(key));
    }
    let keys: Vec<_> = m.peers.keys().cloned().collect();
    for key in keys {
        judge_peer(c, m, &key);
    }
    judge_quorum(c, m);
    if m.forget_after > 0 {
        forget_replicas(c, m);
        forget_peers(c, m);
    }
}

/// Forgets replicas that have been down and silent for `forget-after`, while the master is well: what it
/// says of its replicas is then the truth. One that answers, with errors, is not gone, and the master
/// would name it again.
fn forget_replicas(c: &mut Core, m: &mut Master) {
    if !m.failover.is_idle() || m.node.s_down.is_some() || m.node.role != Role::Master {
        return;
    }
    let gone: Vec<_> = m
        .replicas
        .iter()
        .filter(|(_, node)| {
            let heard = c.links[&node.link].last_pong;
            node.s_down.is_some_and(|since| c.io.due(since.max(heard), m.forget_after))
        })
        .map(|(key, _)| key.clone())
        .collect();
    for key in gone {
        if let Some(node) = m.replicas.remove(&key) {
            c.replica_event(LogLevel::Notice, "-slave", m, &node, " #forget-after");
            c.release_link(node.link);
            c.persist();
        }
    }
}

/// Forgets sentinels that have been down and silent for `forget-after`, but only while a majority of
/// all known ones is there: a sentinel that is cut off must not make itself the majority by waiting.
fn forget_peers(c: &mut Core, m: &mut Master) {
    let present = 1 + m.peers.values().filter(|p| p.s_down.is_none()).count() as u64;
    if present < m.majority() || !m.failover.is_idle() {
        return;
    }
    let gone: Vec<_> = m
        .peers
        .iter()
        .filter(|(_, peer)| {
            peer.s_down.is_some_and(|since| {
                c.io.due(since, m.forget_after) && c.io.due(peer.last_hello, m.forget_after)
            })
        })
        .map(|(key, _)| key.clone())
        .collect();
    for key in gone {
        if let Some(peer) = m.peers.remove(&key) {
            c.peer_event(LogLevel::Notice, "-sentinel", m, &peer, " #forget-after");
            c.release_link(peer.link);
            m.confirmation = None;
            c.persist();
        }
    }
}

/// True when the instance behind the link has owed an answer for longer than `down_after`.
fn silent(c: &mut Core, link: crate::link::LinkId, down_after: u64) -> bool {
    let link = &c.links[&link];
    let Some(clock) = link.down_clock else { return false };
    // Where no connection ever stood, one lost packet must not be enough.
    let limit = if link.ever_up { down_after } else { down_after.max(2 * CONNECT_WAIT_MS) };
    c.io.due(clock, limit + 1)
}

/// True when a master that answers PING has done so with errors for too long. Nothing where errors count
/// as silence, as in Redis, or where it does not answer.
fn useless(c: &mut Core, m: &Master) -> Option<bool> {
    let (erring, heard) = (c.link(m.node.link).erring, c.link(m.node.link).last_pong);
    let since = erring.filter(|_| m.error_grace > 0)?;
    (!c.io.due(heard, m.down_after + 1)).then(|| c.io.due(since, m.error_grace))
}

/// True when another node has lately taken the master's address. One that has had it for longer has the newest data,
/// whatever a replica brings that was away.
pub(crate) fn is_displaced(c: &Core, m: &Master) -> bool {
    m.node.displaced_at.is_some_and(|at| c.now().since(at) < DISPLACED_MS)
}

/// True when the containers have changed their addresses, and what answers at the master's is not the master, or
/// nothing: another address leads to the master's data folder, or what answers lacks data that a replica holds.
fn is_elsewhere(c: &Core, m: &Master) -> bool {
    let answers = |node: &Node| c.links[&node.link].cmd.is_up();
    let is_it = |node: &Node| identity::is_same_node(node, &m.node);
    let (gone, displaced) = (!answers(&m.node), is_displaced(c, m));
    m.replicas.values().any(|node| {
        answers(node)
            && (gone && is_it(node) && node.runid != m.node.runid || displaced && node.held_back)
    })
}

fn judge_node(c: &mut Core, m: &mut Master, which: &Which) {
    let useless = if *which == Which::Master { useless(c, m) } else { None };
    let liveness = if *which == Which::Master { liveness::judge(c, m) } else { None };
    let Some(node) = which.node(m) else { return };
    let limit = match which {
        Which::Master => m.down_after - silent_before_ping(c, m),
        // Our PING waits behind the promotion, which waits for a silent master.
        Which::Replica(key)
            if m.failover.chosen() == Some(key) && m.failover.promoted().is_none() =>
        {
            m.down_after.saturating_add(2 * DRAIN_MS)
        }
        Which::Replica(_) => m.down_after,
    };
    let mut down = match liveness {
        Some(Verdict::MachineIsSilent) => true,
        Some(Verdict::NodeIsHeldUp) => useless.unwrap_or(false),
        None => useless.unwrap_or_else(|| silent(c, node.link, limit)),
    };
    down |= node.identity.stranger.is_some();
    if *which == Which::Master && crate::sync::is_on(c, m) {
        down |= crate::sync::is_unappointed(c, m)
            || (proven_dead(c, node.link, m.crash_grace) && !shows_life(c, m));
    } else if *which == Which::Master {
        // A master that says it is a replica serves nobody.
        if node.role == Role::Replica {
            // Nobody is going to put one right that follows a replica of its own.
            let grace = if planned::left_behind(m) { 0 } else { 2 * c.periods.info };
            down |= c.io.due(node.role_at, m.down_after + grace);
        }
        if let Some(since) = node.reboot_since {
            down |= c.io.due(since, m.reboot_down_after);
        }
        down |= node.poor_since.is_some() || is_elsewhere(c, m);
        // A master with an AOF may come back with writes that no replica has, so it gets the whole timeout, unless it is set
        // to `replication-mode async`.
        let is_awaited = node.facts.has_aof && (node.facts.is_auto || !node.facts.is_redoubt);
        down |= !is_awaited && proven_dead(c, node.link, m.crash_grace) && !shows_life(c, m);
        // Its successor's leader has not finished, so the next leader must.
        down |= node.replaced_since.is_some_and(|since| c.io.due(since, ANNOUNCE_MS));
    }
    let now = c.now();
    let Some(node) = which.node_mut(m) else { return };
    match (node.s_down, down) {
        (None, true) => {
            node.s_down = Some(now);
            node_event(c, m, which, LogLevel::Warning, "+sdown", "");
            if *which == Which::Master {
                // The others are asked at once, not when their turn comes.
                m.peers.values_mut().for_each(|p| p.asked_at = None);
            }
        }
        (Some(_), false) => {
            node.s_down = None;
            node.script_kill_sent = false;
            node.up_since = now;
            node_event(c, m, which, LogLevel::Warning, "-sdown", "");
        }
        _ => {}
    }
}

/// Proof of death: the other side closed the connection, and since then, for the whole grace, new
/// ones were refused or not answered. A connection that is accepted but silent proves nothing: the
/// process may be stopped, and silence takes `down-after`.
fn proven_dead(c: &mut Core, link: crate::link::LinkId, grace: u64) -> bool {
    let Some(proof) = c.links[&link].proof else { return false };
    if grace == 0 || !c.io.due(proof.since, grace) {
        return false;
    }
    match c.links[&link].cmd {
        Channel::Up { .. } => c.links[&link].has_met_stranger(),
        Channel::Connecting { .. } => true,
        Channel::Idle { .. } => proof.failed,
    }
}

fn judge_peer(c: &mut Core, m: &mut Master, key: &str) {
    let link = m.peers[key].link;
    let down = silent(c, link, m.down_after);
    let now = c.now();
    let Some(peer) = m.peers.get_mut(key) else { return };
    let event = match (peer.s_down, down) {
        (None, true) => {
            peer.s_down = Some(now);
            "+sdown"
        }
        (Some(_), false) => {
            peer.s_down = None;
            "-sdown"
        }
        _ => return,
    };
    c.peer_event(LogLevel::Warning, event, m, &m.peers[key], "");
}

/// Forgets old opinions and counts the others.
fn judge_quorum(c: &mut Core, m: &mut Master) {
    let limit = c.periods.ask * 5;
    for peer in m.peers.values_mut() {
        if let Some(at) = peer.last_down_reply
            && c.io.due(at, limit + 1)
        {
            peer.master_down = false;
            peer.last_down_reply = None;
            peer.leader = None;
        }
    }
    let heard = 1 + m.peers.values().filter(|p| p.master_down).count() as u64;
    let down = m.node.s_down.is_some() && heard >= m.quorum && sync::sites::may_judge(c, m);
    match (m.o_down, down) {
        (None, true) => {
            m.o_down = Some(c.now());
            let extra = format!(" #quorum {heard}/{}", m.quorum);
            c.master_event(LogLevel::Warning, "+odown", m, &extra);
        }
        (Some(_), false) => {
            m.o_down = None;
            m.start_at = None;
            c.master_event(LogLevel::Warning, "-odown", m, "");
        }
        _ => {}
    }
}

/// Restarts the clocks of `m`: this process was away. A judgement that was made stands until something
/// speaks against it: taken back without a reason, it would end a failover half-way.
pub(crate) fn restart_clocks(c: &mut Core, m: &mut Master) {
    let now = c.now();
    let nodes = m.nodes();
    let nodes = nodes.filter(|n| n.s_down.is_none()).map(|n| n.link);
    let peers = m.peers.values().filter(|p| p.s_down.is_none()).map(|p| p.link);
    let links: Vec<_> = nodes.chain(peers).collect();
    for id in links {
        c.link_mut(id).restart_clocks(now);
    }
    for node in std::iter::once(&mut m.node).chain(m.replicas.values_mut()) {
        if let Some(since) = &mut node.reboot_since {
            *since = now;
        }
    }
    // Whether it still calls itself a replica has to be heard again.
    if m.node.s_down.is_none() && m.node.role == Role::Replica {
        m.node.role_at = now;
    }
}

/// How long a peer or leader has not been heard on its link, 0 when it has answered everything.
pub(crate) fn owed_for(link: &Link, now: MonoMs) -> u64 {
    link.down_clock.map_or(0, |clock| now.since(clock))
}
