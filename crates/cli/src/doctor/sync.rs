//! Findings about sync mode.

use super::facts::{Finding, Grade, Group};
use topology::{Address, VoterStatus};

/// Common client libraries give up on a reply after 3 to 5 seconds.
const CLIENT_TIMEOUT_MS: u64 = 3000;

/// The mode and the number of copies, for the group's heading.
pub fn summary(group: &Group) -> Option<String> {
    let master = group.nodes.iter().filter_map(|node| node.info.sync()).find(|sync| sync.master)?;
    Some(format!("sync mode: {}", master.summary()))
}

/// That one more failure would stop writes, to follow a master's name.
fn tolerance_notice(sync: &topology::SyncStatus) -> Option<String> {
    let (copies, minimum) = (sync.copies, sync.min_copies);
    (sync.master && sync.is_in_force() && sync.state == "ok" && copies <= minimum).then(|| {
        format!(
            "tolerates no failure: writes need {minimum} nodes in sync, and it has {copies}. Add a replica, or run CONFIG SET \
             sync-min-copies 1 on it. Setting `auto` afterwards keeps the minimum at 1 until there are three nodes."
        )
    })
}

/// What the nodes and sentinels report, with their remedies.
pub fn findings(group: &Group) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |grade, kind: &str, addr: &Address, what: &str| {
        found.push(Finding { grade, text: format!("The {kind} at {addr} {what}") });
    };
    let is_sync = group.nodes.iter().any(|node| node.is_master() && node.is_sync());
    for node in group.nodes.iter().filter(|node| node.trouble.is_none()) {
        let kind = if node.is_master() { "master" } else { "replica" };
        // A master without replicas has no failover.
        if let Some(why) =
            node.info.why_asynchronous().filter(|_| node.field("connected_slaves") != "0")
        {
            let has_voters = !group.sentinels.is_empty() || !node.cluster.is_empty();
            add(
                if has_voters { Grade::Risk } else { Grade::Advice },
                kind,
                &node.addr,
                &why.loss_warning(),
            );
        }
        let Some(sync) = node.info.sync() else {
            if is_sync && !node.is_master() {
                let what =
                    "replicates asynchronously: it does not count as a copy and is never promoted.";
                add(Grade::Advice, kind, &node.addr, what);
            }
            continue;
        };
        if let Some(warning) = sync.warning() {
            add(
                if sync.blocks_writes() { Grade::Broken } else { Grade::Risk },
                kind,
                &node.addr,
                &warning,
            );
        }
        if let Some(problem) = sync.problem.as_ref().filter(|_| sync.warning().is_none()) {
            let (reason, detail, remedy) = (&problem.reason, &problem.detail, &problem.remedy);
            add(Grade::Risk, kind, &node.addr, &format!("reports {reason}. {detail} {remedy}"));
        }
        // A verdict knows whether the loss has been confirmed.
        let loss = sync.loss_notice().filter(|_| group.status.is_none());
        for notice in [tolerance_notice(&sync), loss].into_iter().flatten() {
            add(Grade::Advice, kind, &node.addr, &notice);
        }
    }
    for sentinel in group.sentinels.iter().filter(|sentinel| sentinel.trouble.is_none()) {
        let status = sentinel.view.master.sync();
        if let Some(warning) = status.as_ref().and_then(VoterStatus::warning) {
            add(Grade::Broken, "sentinel", &sentinel.addr, &warning);
        } else if is_sync && !status.is_some_and(|status| status.voter) {
            let what = "is not a voter. The master adds Redoubt sentinels that it can reach; replace any other kind.";
            add(Grade::Risk, "sentinel", &sentinel.addr, what);
        }
    }
    found
}

/// A router can hide a failover only from a client that waits for it.
pub fn slow_detection(group: &Group) -> Option<Finding> {
    let node = group.nodes.iter().find(|node| !node.field("replay_sessions").is_empty())?;
    let (name, ms): (_, u64) = if node.cluster.is_empty() {
        let name = "down-after-milliseconds";
        (name, group.sentinels.iter().filter_map(|it| it.view.master.number(name)).max()?)
    } else {
        let name = "cluster-node-timeout";
        // Machines derive it from their own option.
        let option = if group.status.is_some() { "down-after-milliseconds" } else { name };
        (option, node.config.get(name)?.parse().ok()?)
    };
    let text = format!(
        "A router holds requests for over {ms} ms ({name}) when a master goes silent. Many client libraries time out \
         after 3 to 5 s and retry, which can run a write twice. Lower {name} to {CLIENT_TIMEOUT_MS} or less, or raise \
         the clients' read timeouts above it."
    );
    (ms > CLIENT_TIMEOUT_MS).then_some(Finding { grade: Grade::Advice, text })
}
