//! A master that is started again and has lost data which a replica still has: the sentinel's part of the empty-master
//! guard. Redis has no such rule; there the replicas obey, and the data are gone.

use crate::api::LogLevel;
use crate::core::Core;
use crate::facts::Facts;
use crate::info::{Which, add_replica, node_event};
use crate::link::Pending;
use crate::model::{LastRun, Master, Node, Role};

/// A master that is younger when we first see it may have been restarted together with us, and its replicas may still
/// turn up.
const YOUNG_SECS: i64 = 60;
/// For so long after an empty start a replica that was down may undo what the master has taken since (as in the crate `role`).
const AWAITED_SECS: i64 = 30;

/// Whether a master that says its first word here may have been restarted while this sentinel was away.
pub(crate) fn restarted_unseen(m: &Master, facts: &Facts) -> bool {
    m.node.runid.is_empty()
        && m.previous.is_none()
        && !facts.promoted
        && !m.replicas.is_empty()
        && facts.uptime_secs.is_some_and(|secs| secs < YOUNG_SECS)
}

/// The master is another process than before. Call it before the replicas that this one names are added: they may hold
/// anybody's data.
pub(crate) fn note_restart(m: &mut Master) {
    (m.node.fresh_run, m.node.told_empty, m.node.refuses_writes) = (true, false, false);
    // What is known of them may be ten seconds old: they are asked at once.
    for node in m.replicas.values_mut() {
        (node.was_there, node.keys_are_new, node.info_conn) = (true, false, None);
    }
}

/// Learns of the nodes whose [claims](role::Claim) the master lists in its INFO. A sentinel without state knows of them in no other way.
pub(crate) fn note_nodes_ahead(c: &mut Core, m: &mut Master, info: &str) {
    let listed = info.lines().find_map(|line| line.strip_prefix("master_nodes_ahead:"));
    let ahead = Vec::from_iter(listed.unwrap_or("").split(',').filter_map(role::Endpoint::parse));
    for at in &ahead {
        add_replica(c, m, &at.host, at.port);
    }
    for node in m.replicas.values_mut() {
        node.is_ahead = ahead.iter().any(|at| node.addr.is(&at.host, at.port));
    }
}

/// Whether a replica has data that a master has lost, which was restarted and says this of itself.
fn has_more(replica: &Node, master: &Node, facts: &Facts) -> bool {
    // The offset of one that refuses writes grows by hellos alone.
    let is_ahead = |offset| replica.keys_offset > offset || facts.came_back_empty;
    if !facts.master_offset.is_some_and(is_ahead) {
        return false;
    }
    // What it lacks by its history may be keepalives only, so a replica that can't take over is not waited for.
    let may_take_over = replica.s_down.is_none() && replica.priority != 0;
    (may_take_over && lacks_by_history(replica, &master.last_run, facts))
        || lacks_by_keys(replica, &master.last_run, facts)
}

/// Whether a replica has data that the master has lost, by what both have said last. Not so one that has synced with this run.
pub(crate) fn is_richer(replica: &Node, master: &Node) -> bool {
    let facts = &master.facts;
    let follows =
        facts.histories.first().is_some_and(|id| replica.facts.histories.first() == Some(id));
    // After a power failure, the link to the previous run looks alive until the replica next writes to it.
    let is_of_last_run = replica
        .facts
        .histories
        .first()
        .is_some_and(|id| master.last_run.history.as_ref() == Some(id));
    let is_linked = replica.keys_are_new && replica.master_link_up && !is_of_last_run;
    replica.is_ahead || (!follows && !is_linked && has_more(replica, master, facts))
}

/// Whether the place from which the master has started lies before the replica's. Two nodes tell two histories each, so
/// there are several ways to see that, by the number of failovers since the master's file was written.
fn lacks_by_history(replica: &Node, last_run: &LastRun, facts: &Facts) -> bool {
    let has_no_file = facts.started_empty && replica.was_there && replica.keys > 0;
    // Two or more: only we remember the history of its last run.
    let is_from_before = |last: &String| {
        facts.second_offset > Some(0)
            && !facts.histories.contains(last)
            && replica.facts.histories.first() == Some(last)
    };
    has_no_file
        || facts.has_left_before(replica)
        || facts.has_left_beside(replica)
        || last_run.history.as_ref().is_some_and(is_from_before)
}

/// For a master that tells no such place. Keys tell little: clients make them anew, and an older file has as many.
fn lacks_by_keys(replica: &Node, last_run: &LastRun, facts: &Facts) -> bool {
    let is_current = last_run.offset > 0 && replica.keys_offset >= last_run.offset;
    // A redis-server counts from 0 after a start from its append-only file, however whole that is.
    let seems_whole = |keys| keys > 0 && keys >= last_run.keys / 2 && !facts.started_empty;
    facts.keys.is_some_and(|keys| replica.keys > keys && (is_current || !seems_whole(keys)))
}

/// A master that is another process than before, and has lost data that a replica still has, counts as down, so that the
/// replica takes over before it obeys.
pub(crate) fn judge(c: &mut Core, m: &mut Master, facts: &Facts) {
    let refused_writes = std::mem::replace(&mut m.node.refuses_writes, facts.came_back_empty);
    if refused_writes && !facts.came_back_empty {
        // An operator or a leader has confirmed it.
        m.node.fresh_run = false;
    }
    let master = facts.role == Some(Role::Master);
    let richer = |node: &&Node| m.node.fresh_run && has_more(node, &m.node, facts);
    let lost = m.replicas.values().filter(richer).map(|node| node.keys_offset).max();
    // One that refuses writes does so until it is replaced, also where its replicas have obeyed it meanwhile.
    let is_outdated = m.replicas.values().any(|node| node.is_ahead);
    let poor = master && (lost.is_some() || facts.came_back_empty || is_outdated);
    if !poor && (facts.keys.is_none() || facts.master_offset.is_none()) {
        return;
    }
    if poor && !std::mem::replace(&mut m.node.told_empty, true) {
        m.node.poor_since = Some(c.now());
        node_event(c, m, &Which::Master, LogLevel::Warning, "+came-back-empty", "");
        // One of our kind takes no writes then; others answer an error.
        let offset = lost.unwrap_or(0).to_string();
        let told = ["REPLCONF", "empty-master", &offset];
        c.send_all(m.node.link, &[(Pending::Ignored, &told), (Pending::Info, &["INFO"])]);
    } else if !poor {
        (m.node.poor_since, m.node.told_empty) = (None, false);
        // Those that are down are waited for, but not once another one has the new keys: WAIT may have told a client so.
        let may_be_back = facts.started_empty
            && facts.uptime_secs.is_some_and(|secs| secs < AWAITED_SECS)
            && !m.replicas.values().any(|node| node.keys_are_new && node.keys > 0);
        let is_awaited = |node: &Node| !node.keys_are_new && (node.s_down.is_none() || may_be_back);
        let may_get_some =
            m.replicas.is_empty() && facts.uptime_secs.is_none_or(|secs| secs < YOUNG_SECS);
        // What it has now is what its replicas have, or more: nothing is lost any more.
        m.node.fresh_run &= lost.is_some() || may_get_some || m.replicas.values().any(is_awaited);
    }
}

/// Tells a master that refuses writes that it is the master all the same. The other sentinels see that in its INFO.
pub(crate) fn confirm(c: &mut Core, m: &Master) {
    node_event(c, m, &Which::Master, LogLevel::Warning, "-came-back-empty", "");
    let told = ["SLAVEOF", "NO", "ONE"];
    c.send_all(m.node.link, &[(Pending::Ignored, &told), (Pending::Info, &["INFO"])]);
}
