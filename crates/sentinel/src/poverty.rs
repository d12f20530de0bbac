//! A master that is started again and has lost data which a replica still has: the sentinel's part of the empty-master
//! guard. Redis has no such rule; there the replicas obey, and the data are gone.

use crate::api::LogLevel;
use crate::core::Core;
use crate::info::{Facts, Which, node_event};
use crate::link::Pending;
use crate::model::{LastRun, Master, Node, Role};

/// A master that is younger when we first see it may have been restarted together with us, and its replicas may still
/// turn up.
const YOUNG_SECS: i64 = 60;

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

/// Whether a replica has data that a master has lost, which was restarted and says this of itself.
fn has_more(replica: &Node, master: &Node, facts: &Facts) -> bool {
    if facts.master_offset.is_none_or(|offset| replica.keys_offset <= offset) {
        return false;
    }
    let LastRun { keys: had, offset: reached, ref history } = master.last_run;
    let is_current = reached > 0 && replica.keys_offset >= reached;
    // Keys tell little: clients make them anew, and an older file has as many. But what it lacks may be keepalives only, so a
    // replica that can't take over is not waited for.
    let has_lost_all = facts.started_empty && replica.was_there && replica.keys > 0;
    // Its file tells a place, and that is from before the history of its last run, which the replica has.
    let is_from_before = facts.second_offset > Some(0)
        && history.as_ref().is_some_and(|last| {
            !facts.histories.contains(last) && Facts::of(replica).histories.first() == Some(last)
        });
    let lacks_some = has_lost_all
        || is_from_before
        || facts.has_left_before(replica)
        || facts.has_left_beside(replica);
    if lacks_some && replica.s_down.is_none() && replica.priority != 0 {
        return true;
    }
    // A redis-server counts from 0 after a start from its append-only file, however whole that is.
    let seems_whole = |keys| keys > 0 && keys >= had / 2 && !facts.started_empty;
    facts.keys.is_some_and(|keys| replica.keys > keys && (is_current || !seems_whole(keys)))
}

/// A master that is another process than before, and has lost data that a replica still has, counts as down, so that the
/// replica takes over before it obeys.
pub(crate) fn judge(c: &mut Core, m: &mut Master, facts: &Facts) {
    let refused_writes = std::mem::replace(&mut m.node.refuses_writes, facts.came_back_empty);
    if refused_writes && !facts.came_back_empty {
        // An operator has confirmed it.
        m.node.fresh_run = false;
    }
    let master = facts.role == Some(Role::Master);
    let richer = |node: &&Node| m.node.fresh_run && has_more(node, &m.node, facts);
    let lost = m.replicas.values().filter(richer).map(|node| node.keys_offset).max();
    // One that refuses writes does so until it is replaced, also where its replicas have obeyed it meanwhile.
    let poor = master && (lost.is_some() || facts.came_back_empty);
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
        // What it has now is what its replicas have, or more: nothing is lost any more.
        let is_awaited = |node: &Node| !node.keys_are_new && node.s_down.is_none();
        let may_get_some =
            m.replicas.is_empty() && facts.uptime_secs.is_none_or(|secs| secs < YOUNG_SECS);
        m.node.fresh_run &= lost.is_some() || may_get_some || m.replicas.values().any(is_awaited);
    }
}
