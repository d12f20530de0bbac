//! Which replica becomes the master.
//!
//! Asked are the live offsets (ROLE and INFO, sent when the election is won); dropped are replicas
//! that are down, silent, stale, loading, of priority 0, or too long without their master; of the rest wins
//! the lowest priority number, then the highest offset, then the smallest run id. A replica that is
//! a master already, promoted by a leader that died, goes before all others; an old master that
//! came back and was not yet told to follow, or a replica that has never had the data, after all others.
//! Source: redis 7.0 `sentinel.c:sentinelSelectSlave`.

use std::cmp::Ordering;

use crate::core::Core;
use crate::identity;
use crate::link::Pending;
use crate::model::{Master, Node, ReplicaKey, Role};
use crate::poverty::is_richer;
use crate::timing::DISPLACED_MS;

/// Asks all replicas that can be reached for their present state.
pub(crate) fn ask_live(c: &mut Core, m: &mut Master) {
    for node in m.replicas.values_mut() {
        node.live = None;
        node.live_info = false;
        node.live_asked =
            c.send_all(node.link, &[(Pending::Role, &["ROLE"]), (Pending::Info, &["INFO"])]);
        if node.live_asked {
            node.info_sent = c.now();
        }
    }
}

/// True when every replica that was asked has answered, or will not any more.
pub(crate) fn all_answered(c: &Core, m: &Master) -> bool {
    m.replicas.values().all(|node| {
        !node.live_asked
            || node.s_down.is_some()
            || (node.live.is_some() && node.live_info)
            || !c.links[&node.link].cmd.is_up()
    })
}

/// True while a replica that loads, or applies what came during its full sync, is going to have more than the best fit one
/// and could win by that, or when none is fit.
pub(crate) fn awaits_load(c: &Core, m: &Master) -> bool {
    let best = choose(c, m).map(|key| &m.replicas[&key]);
    let may_be_best = |node: &Node| {
        let coming = match (node.is_loading, node.facts.waiting_bytes) {
            (true, _) => node.last_run.offset,
            (false, bytes @ 1..) => offset_of(node).saturating_add(bytes),
            (false, _) => return false,
        };
        best.is_none_or(|best| {
            let may_win = node.priority <= best.priority || standing(m, best) > Standing::Replica;
            may_win && coming > offset_of(best)
        })
    };
    m.replicas.values().filter(|node| node.s_down.is_none() && node.priority != 0).any(may_be_best)
}

/// The replica to promote, if any is fit.
pub(crate) fn choose(c: &Core, m: &Master) -> Option<ReplicaKey> {
    choose_among(c, m, |_| true)
}

/// The same of those for which `may` holds.
pub(crate) fn choose_among(
    c: &Core,
    m: &Master,
    may: impl Fn(&Node) -> bool,
) -> Option<ReplicaKey> {
    m.replicas
        .iter()
        .filter(|(_, node)| why_unfit(c, m, node).is_none() && may(node))
        .min_by(|(_, a), (_, b)| rank(m, a, b))
        .map(|(key, _)| key.clone())
}

/// Where a node stands before priorities and offsets are compared; the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// A replica that has become a master: the choice of a leader that did not come to its end.
    Promoted,
    /// It keeps the data that the node at the master's address lacks. Others follow that one, and their offsets grow.
    HeldBack,
    Replica,
    /// An old master that has come back and has not got the new one's data yet, or a replica that was detached: its history has parted
    /// from the others', so its offset says nothing beside theirs. (Not so the last master at another address.)
    Parted,
    /// It was started without data and has not reached a master since.
    Blank,
}

fn standing(m: &Master, node: &Node) -> Standing {
    if node.live.is_none_or(|live| live.role == Role::Replica) {
        let is_blank = node.keys == 0 && node.facts.never_linked;
        return match is_blank {
            true => Standing::Blank,
            false if node.is_ahead || (node.held_back && fell_as_stranger(m)) => Standing::HeldBack,
            false if was_left_behind(m, node) => Standing::Parted,
            false => Standing::Replica,
        };
    }
    let is_last = identity::is_same_node(node, &m.node);
    match node.may_be_old_master {
        true if is_last => Standing::Replica,
        false if !was_detached(m, node) => Standing::Promoted,
        _ if node.is_ahead => Standing::HeldBack,
        _ => Standing::Parted,
    }
}

/// True if the node at the master's address was new there when it went down. Later it has the newest data.
fn fell_as_stranger(m: &Master) -> bool {
    m.node.s_down.zip(m.node.displaced_at).is_some_and(|(down, at)| down.since(at) < DISPLACED_MS)
}

/// True if a replica has writes of an earlier master that the present one has never had, and that its next sync is to
/// undo. (A master that has just restarted may have lost them.)
fn was_left_behind(m: &Master, node: &Node) -> bool {
    !m.node.fresh_run && m.node.role == Role::Master && m.node.facts.has_left_before(node)
}

/// True if a replica was made a master by hand, beside one that went on: nobody follows it, and no leader
/// would have chosen it; or no leader has, and others have more of the history that it has left.
fn was_detached(m: &Master, node: &Node) -> bool {
    let follows = |other: &Node| {
        let host = other.master_host.as_deref().filter(|_| other.role == Role::Replica);
        host.is_some_and(|host| node.addr.is(host, other.master_port))
    };
    if follows(&m.node) || m.replicas.values().any(follows) {
        return false;
    }
    if node.priority == 0 {
        return true;
    }
    let facts = &node.facts;
    // A master that has given up a switch, or was restarted, goes on under another history, too.
    let went_on = |other: &Node| {
        let has_more = other.role == Role::Replica && Some(offset_of(other)) >= facts.second_offset;
        facts.has_left_before(other) || (m.has_served && has_more && facts.has_left_beside(other))
    };
    // Behind an election it may be the choice of a leader that is gone, unless it tells that no leader's order made it a master.
    let is_no_leaders_choice = m.promotable_since.is_none() || facts.took_over;
    is_no_leaders_choice && m.replicas.values().any(went_on)
}

/// True if a replica without data must not be promoted: another node has them and can't be promoted itself, or one that
/// has them may be back before `down-after-milliseconds` are over, as when all were started anew together.
fn would_wipe(c: &Core, m: &Master) -> bool {
    (m.node.keys > 0 && (is_early(c, m) || answers_as_master(c, m))) || a_replica_has_data(c, m)
}

fn is_early(c: &Core, m: &Master) -> bool {
    m.node.s_down.is_some_and(|since| c.now().since(since) < m.down_after)
}

fn answers_as_master(c: &Core, m: &Master) -> bool {
    let is_recent = |at| c.now().since(at) < c.periods.ping * 5;
    m.node.role == Role::Master
        && c.links[&m.node.link].cmd.is_up()
        && m.node.info_at.is_some_and(is_recent)
}

fn a_replica_has_data(c: &Core, m: &Master) -> bool {
    m.replicas.values().any(|node| node.keys > 0 && (is_early(c, m) || node.s_down.is_none()))
}

/// The same for a replica that has no more than a master which came back poor, while another one has.
fn would_wipe_richer(c: &Core, m: &Master, node: &Node) -> bool {
    let counts =
        |other: &Node| (is_early(c, m) || other.s_down.is_none()) && is_richer(other, &m.node);
    m.node.poor_since.is_some() && !is_richer(node, &m.node) && m.replicas.values().any(counts)
}

/// True if a master that refuses writes, since it has less than its replicas had, could be replaced only by one that has
/// nothing: an operator has gone back to a backup, and emptied them.
pub(crate) fn is_best_left(c: &Core, m: &Master) -> bool {
    let up = || m.replicas.values().filter(|node| node.s_down.is_none());
    m.node.refuses_writes
        && m.node.keys > 0
        && answers_as_master(c, m)
        && up().all(|node| node.keys_are_new && !node.is_loading)
        && up().any(|node| standing(m, node) == Standing::Blank)
        && !a_replica_has_data(c, m)
}

/// True if the master has restarted with an old configuration, as the replica of a node that came back
/// empty. Each of them waits for the other to be replaced.
pub(crate) fn follows_empty_node(c: &Core, m: &Master) -> bool {
    let host =
        m.node.master_host.as_deref().filter(|_| m.node.role == Role::Replica && m.node.keys > 0);
    let upstream = host.and_then(|host| m.node_at(host, m.node.master_port));
    upstream.is_some_and(|node| identity::is_checked(c, node) && node.facts.came_back_empty)
}

/// A replica that was started while the master was gone waits for `down-after-milliseconds` from its start: for so many ms more.
/// Its file may be old, and the others may be about to start as well, however long they have all been away.
pub(crate) fn too_soon_by(c: &Core, m: &Master, node: &Node) -> Option<u64> {
    let link = &c.links[&m.node.link];
    if m.node.s_down.is_none() || link.cmd.is_up() || node.held_back {
        return None;
    }
    let facts = &node.facts;
    let up_ms = facts.uptime_secs.zip(node.info_at).map_or(u64::MAX, |(secs, at)| {
        secs.unsigned_abs().saturating_mul(1000).saturating_add(c.now().since(at))
    });
    let left = m.down_after.saturating_sub(c.now().since(link.last_ok).min(up_ms));
    (facts.never_linked && left > 0).then_some(left)
}

/// How much longer the master has to come back with its file, before any node may replace it.
pub(crate) fn early_for(c: &Core, m: &Master) -> Option<u64> {
    let link = c.link(m.node.link);
    let gone_since = match m.node.identity.stranger {
        Some(_) => m.node.s_down?,
        None if link.cmd.is_up() && link.proof.is_none() => return None,
        None => link.last_ok,
    };
    m.down_after.checked_sub(c.now().since(gone_since)).filter(|left| *left > 0)
}

/// Why a node may not be promoted before `down-after-milliseconds` has passed. Until then only a replica
/// qualifies that followed the master when it died, and is not known to be behind it.
pub(crate) fn why_not_early(c: &Core, m: &Master, node: &Node) -> Option<&'static str> {
    let is_the_master = identity::is_same_node(node, &m.node);
    if standing(m, node) == Standing::Promoted || node.held_back || is_the_master {
        return None;
    }
    let (master, its) = (&m.node.facts, &node.facts);
    let history = its.histories.first();
    let has_history = history.is_some() && history == master.histories.first();
    // A master that has just restarted has no link yet, and has served nobody.
    let never_followed = history.is_some()
        && history == master.histories.get(1)
        && !m.node.fresh_run
        && master.keys.is_some();
    let served_ago =
        c.link(m.node.link).last_served.zip(node.info_at).map(|(served, at)| at.since(served));
    // INFO counts whole seconds.
    let was_unlinked = served_ago.is_some_and(|ago| node.master_link_down_ms > ago + 1000);
    if node.role != Role::Replica
        || its.never_linked
        || never_followed
        || was_unlinked
        || !(has_history || crate::planned::is_attached(m, node))
    {
        return Some("it was not following the master when that went down");
    }
    let received = offset_of(node).saturating_add(its.waiting_bytes);
    let is_behind = has_history && master.master_offset > Some(received);
    is_behind.then_some("it lacks writes that the master had reported")
}

/// Why a node cannot be promoted, if it cannot.
pub(crate) fn why_unfit(c: &Core, m: &Master, node: &Node) -> Option<&'static str> {
    let now = c.now();
    let link = &c.links[&node.link];
    let info_age_max =
        if m.node.s_down.is_some() { c.periods.ping * 5 } else { c.periods.info * 3 };
    Some(if let Some(why) = node.identity.stranger {
        why
    } else if node.s_down.is_some()
        || !link.cmd.is_up()
        || now.since(link.last_ok) > c.periods.ping * 5
    {
        "it is down"
    } else if node.is_loading {
        "it is loading"
    } else if node.facts.came_back_empty && (follows_empty_node(c, m) || a_replica_has_data(c, m)) {
        "it came back empty"
    } else if standing(m, node) == Standing::Promoted {
        // A predecessor's choice is finished.
        return None;
    } else if node.priority == 0 {
        "its replica-priority is 0"
    } else if identity::has_foreign_data(m, node, &node.facts) {
        "it holds the data of a master outside the group"
    } else if (standing(m, node) == Standing::Blank && would_wipe(c, m))
        || would_wipe_richer(c, m, node)
    {
        "it lacks data that another node has"
    } else if too_soon_by(c, m, node).is_some() {
        "it has restarted and has not synchronized since"
    } else if node.info_at.is_none_or(|at| now.since(at) > info_age_max) {
        "it has not answered INFO"
    } else if data_age_ms(c, m, node) > m.down_after.saturating_mul(10) {
        "it lost its link over ten times down-after-milliseconds before the master stopped serving"
    } else {
        return None;
    })
}

/// For how long the master is known to have served without this replica. Data does not age while the
/// master is dead or loading.
fn data_age_ms(c: &Core, m: &Master, node: &Node) -> u64 {
    // Nobody can have a link to a master that is itself a replica of somebody without one.
    if m.node.role == Role::Replica {
        return 0;
    }
    let link = c.link(m.node.link);
    let unserved_ms = match link.last_served.filter(|_| m.node.info_at.is_some()) {
        Some(served) => {
            c.now().since(m.node.s_down.map_or(served, |down| down.min(served))) + link.unserved_ms
        }
        // This sentinel never saw it alive: the replica that kept its link longest saw it last.
        None => {
            let witnesses = m.replicas.values().filter(|n| {
                n.s_down.is_none() && n.facts.link_up == Some(false) && !n.facts.never_linked
            });
            witnesses.map(|n| n.master_link_down_ms).min().unwrap_or(0)
        }
    };
    node.master_link_down_ms.saturating_sub(unserved_ms)
}

/// Why no replica was chosen.
pub(crate) fn explain(c: &Core, m: &Master) -> String {
    let reasons = m.replicas.values().map(|node| {
        let why = why_unfit(c, m, node).map(str::to_owned).or_else(|| {
            let why = why_not_early(c, m, node).filter(|_| m.node.s_down.is_some())?;
            Some(format!("{why}, so it must wait for down-after-milliseconds"))
        });
        format!(
            "{}:{}: {}",
            node.addr.host,
            node.addr.port,
            why.as_deref().unwrap_or("it has no link to the master")
        )
    });
    match reasons.collect::<Vec<_>>().join("; ") {
        reasons if reasons.is_empty() => "no replica is known".to_owned(),
        reasons => format!("no replica can be promoted ({reasons})"),
    }
}

/// The offset to compare by: the higher of what ROLE and INFO said. (A redis-server whose master
/// is gone answers -1 to ROLE.)
pub(crate) fn offset_of(node: &Node) -> i64 {
    node.live.map_or(node.repl_offset, |live| live.offset.max(node.repl_offset))
}

/// `Less` means better.
fn rank(m: &Master, a: &Node, b: &Node) -> Ordering {
    standing(m, a)
        .cmp(&standing(m, b))
        .then(a.orders.refusals.saturating_sub(1).cmp(&b.orders.refusals.saturating_sub(1)))
        .then(a.priority.cmp(&b.priority))
        .then(offset_of(b).cmp(&offset_of(a)))
        .then_with(|| match (a.runid.is_empty(), b.runid.is_empty()) {
            (false, false) => a.runid.to_ascii_lowercase().cmp(&b.runid.to_ascii_lowercase()),
            // Nodes that have not told their run id come last.
            (a_unknown, b_unknown) => a_unknown.cmp(&b_unknown),
        })
}
