//! From facts to findings. Nothing is asked here.

use std::collections::{BTreeMap, BTreeSet};

use topology::{Address, Cause, Failure, Instance};

use super::facts::{Finding, Grade, Group, NodeFacts, SentinelFacts};

/// Clocks that differ by more are worth a word.
const CLOCKS_MS: i64 = 2000;
/// Where a cluster node listens for others, above its port.
const BUS_OFFSET: u16 = 10_000;

/// Everything that is wrong with a group, worst first.
pub fn findings(group: &Group) -> Vec<Finding> {
    // The verdict has the rules and remedies for machines. Those for separate servers would contradict it.
    let is_separate = super::verdict::covering(group).is_none();
    let mut found = Found(super::verdict::findings(group));
    if is_separate {
        found.0.extend(super::reported::findings(group));
        found.0.extend(super::sync::findings(group));
    }
    found.0.extend(super::sync::slow_detection(group));
    found.0.extend(super::backup::finding(group));
    found.0.extend(super::backup::gaps(group, &found.0));
    found.0.extend(super::settings::findings(group));
    reachability(group, &mut found);
    if is_separate {
        masters(group, &mut found);
        replication(group, &mut found);
        quorum(group, &mut found);
        places(group, &mut found);
        group.placement_risks.iter().for_each(|risk| found.add(Grade::Advice, risk));
        closed_to_others(group, &mut found);
        strangers(group, &mut found);
    }
    safety(group, &mut found);
    found.0.extend(asked(group).flat_map(|node| node.unsupported.findings(&node.addr)));
    found.0.extend(asked(group).flat_map(|node| node.queues.findings(&node.addr)));
    found.0.sort_by_key(|finding| std::cmp::Reverse(finding.grade));
    found.0
}

struct Found(Vec<Finding>);

impl Found {
    fn add(&mut self, grade: Grade, text: impl Into<String>) {
        let text = text.into();
        if !self.0.iter().any(|known| known.text == text) {
            self.0.push(Finding { grade, text });
        }
    }
}

fn reachability(group: &Group, found: &mut Found) {
    let nodes = group.nodes.iter().map(|node| (&node.addr, &node.trouble, "node"));
    let sentinels = group.sentinels.iter().map(|s| (&s.addr, &s.trouble, "sentinel"));
    for (addr, trouble, kind) in nodes.chain(sentinels) {
        match trouble {
            None => {}
            Some(Failure::Unreachable(why)) => found.add(
                Grade::Broken,
                format!("The {kind} at {addr} can't be reached from here ({}). {}", why.as_str(), where_is(group, addr, why)),
            ),
            Some(Failure::Denied(why)) => found.add(
                Grade::Risk,
                format!("The {kind} at {addr} rejected the password ({why}): pass it with -a or --sentinel-pass."),
            ),
            Some(why @ Failure::Untrusted) => {
                found.add(Grade::Risk, format!("The {kind} at {addr} was not checked: {why}."))
            }
            Some(why @ Failure::Unproven) => found.add(
                Grade::Risk,
                format!("The {kind} at {addr} was not checked: {why}. Pass its address to allow that."),
            ),
            Some(Failure::Protected) => found.add(
                Grade::Broken,
                format!(
                    "The {kind} at {addr} is in protected mode: it has no password and accepts \
                     only local clients, so replicas and sentinels elsewhere can't reach it. Set \
                     a password, or `protected-mode no`."
                ),
            ),
        }
    }
}

/// What may be the matter with a member that we can't reach, by what the sentinels say of it.
fn where_is(group: &Group, addr: &Address, why: &Cause) -> &'static str {
    let views = heard(group).flat_map(|sentinel| sentinel.view.instances());
    let lost: Vec<bool> =
        views.filter(|listed| listed.address() == *addr).map(Instance::is_lost).collect();
    if matches!(why, Cause::Reply(_)) {
        "It is running, and refuses requests with that error."
    } else if lost.is_empty() && *why == Cause::Closed {
        "If it uses TLS, pass --tls and the certificates."
    } else if why.as_str().contains("CertificateRequired") {
        "It asks for a client certificate: pass --cert and --key."
    } else if lost.is_empty() {
        "Is it running? An isolated machine of `redoubt node` closes its client port, but answers on its Sentinel port."
    } else if lost.iter().all(|&lost| lost) {
        "The sentinels can't reach it either: it is down."
    } else {
        "Sentinels can reach it, so it is running, but it announces an address that only works inside its own network."
    }
}

/// The nodes that were asked.
fn asked(group: &Group) -> impl Iterator<Item = &NodeFacts> {
    group.nodes.iter().filter(|node| node.trouble.is_none())
}

/// The sentinels that were asked.
fn heard(group: &Group) -> impl Iterator<Item = &SentinelFacts> {
    group.sentinels.iter().filter(|sentinel| sentinel.trouble.is_none())
}

fn masters(group: &Group, found: &mut Found) {
    let masters: Vec<String> =
        asked(group).filter(|node| node.is_master()).map(|node| node.addr.to_string()).collect();
    match masters.as_slice() {
        [] if asked(group).next().is_some() => {
            found.add(Grade::Broken, "No node reports the master role: all writes fail.");
        }
        [] | [_] => {}
        several if asked(group).filter(|node| node.is_master()).all(NodeFacts::is_sync) => found.add(
            Grade::Broken,
            format!("Several nodes report the master role: {}. In one sync group, only one of them acknowledges writes.", several.join(", ")),
        ),
        several => found.add(
            Grade::Broken,
            format!(
                "Split brain: {} nodes report the master role: {}. Writes to the wrong one are \
                 lost when it becomes a replica.",
                several.len(),
                several.join(", ")
            ),
        ),
    }
    let named: BTreeSet<_> = heard(group).map(|s| s.view.master.address().to_string()).collect();
    if named.len() > 1 {
        let named: Vec<_> = named.into_iter().collect();
        found.add(
            Grade::Broken,
            format!("The sentinels report different masters: {}.", named.join(", ")),
        );
    }
    for sentinel in heard(group) {
        let node = asked(group).find(|node| node.addr == sentinel.view.master.address());
        if let Some(node) = node.filter(|node| !node.is_master()) {
            found.add(
                Grade::Broken,
                format!("The sentinels report {} as master, but it is a replica.", node.addr),
            );
        }
        sentinel.view.nodes().for_each(|listed| not_reached_by(group, sentinel, listed, found));
        // One that refuses our password answers, too.
        let answers = |other: &&SentinelFacts| {
            !matches!(other.trouble, Some(Failure::Unreachable(_) | Failure::Protected))
        };
        for peer in sentinel.view.sentinels.iter().filter(|peer| peer.is_lost()) {
            if group.sentinels.iter().filter(answers).any(|other| other.addr == peer.address()) {
                found.add(
                    Grade::Broken,
                    format!(
                        "The sentinel at {} can't reach the one at {}, which is reachable from \
                         here: compare their passwords (`requirepass`, `sentinel sentinel-pass`), \
                         and their networks.",
                        sentinel.addr,
                        peer.address()
                    ),
                );
            }
        }
    }
}

/// A sentinel takes a node for down that answers us: its password or its way there is wrong.
fn not_reached_by(group: &Group, sentinel: &SentinelFacts, listed: &Instance, found: &mut Found) {
    // A node of another group is flagged as down although it answers.
    // So is one whose disk fails.
    if listed.is_lost()
        && !listed.has("stranger")
        && !listed.get("last-error").contains("MISCONF")
        && asked(group).any(|node| node.addr == listed.address())
    {
        found.add(
            Grade::Broken,
            format!(
                "The sentinel at {} can't reach the node at {}, which is reachable from here: \
                 compare `sentinel auth-pass` with that node's password, and their networks.",
                sentinel.addr,
                listed.address()
            ),
        );
    }
}

fn replication(group: &Group, found: &mut Found) {
    let mut masters: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let port_of = |node: &NodeFacts| node.field("master_port").to_string();
    let mut histories = BTreeSet::new();
    for node in asked(group).filter(|node| node.field("role") == "slave") {
        let master = format!("{}:{}", node.field("master_host"), port_of(node));
        masters.entry(master.clone()).or_default().push(node.addr.to_string());
        if replica_fault(node, found) {
            continue;
        }
        if node.info.is_linked() {
            histories.insert(node.field("master_replid"));
            continue;
        }
        if is_copying(group, node) {
            found.add(Grade::Advice, format!("The replica at {} is doing a full sync.", node.addr));
            continue;
        }
        let secret = |name: &str, node: &NodeFacts| node.config.get(name).cloned();
        let upstream = asked(group).find(|other| other.is_master());
        let differs = upstream
            .and_then(|master| Some(secret("masterauth", node)? != secret("requirepass", master)?));
        let hint = match differs {
            Some(true) => " Its `masterauth` is not the master's password.",
            _ => "",
        };
        found.add(
            Grade::Broken,
            format!("The replica at {} has no link to its master {master}.{hint}", node.addr),
        );
    }
    let ports: BTreeSet<String> =
        asked(group).filter(|n| n.field("role") == "slave").map(port_of).collect();
    // One master has several names: that is a problem only where the port or the data say so.
    let differ = ports.len() > 1 || histories.len() > 1 || chained(group);
    if masters.len() > 1 && differ {
        let list: Vec<String> = masters
            .iter()
            .map(|(master, of)| format!("{} follows {master}", of.join(", ")))
            .collect();
        found.add(Grade::Risk, format!("Replicas follow different masters: {}.", list.join("; ")));
    }
    let clocks: Vec<i64> = asked(group).map(|node| node.clock_ahead_ms).collect();
    if let (Some(least), Some(most)) = (clocks.iter().min(), clocks.iter().max())
        && most - least > CLOCKS_MS
    {
        found.add(
            Grade::Risk,
            format!(
                "The clocks of the nodes differ by {} ms: keys expire at different times on \
                 master and replica. Synchronize them with NTP.",
                most - least
            ),
        );
    }
}

/// Reports a replica that could not apply what its master sent. True if it has not recovered.
fn replica_fault(node: &NodeFacts, found: &mut Found) -> bool {
    let (addr, reason) = (&node.addr, node.field("replica_fault_reason"));
    let is_faulted = node.field("replica_fault") == "1";
    if is_faulted {
        let text = format!(
            "The replica at {addr} has stopped replicating and will not be promoted: {reason}. Remove the cause, then \
             repeat REPLICAOF or CLUSTER REPLICATE on it, or wait {} s for its next full sync.",
            node.field("replica_fault_retry_seconds")
        );
        found.add(Grade::Broken, text);
    } else if !reason.is_empty() {
        let text = format!(
            "The replica at {addr} stopped replicating {} time(s) and has recovered. The last reason: {reason}.",
            node.field("replica_fault_count")
        );
        found.add(Grade::Advice, text);
    }
    is_faulted
}

/// True while a full sync is under way, which begins with some seconds of waiting for other replicas.
fn is_copying(group: &Group, replica: &NodeFacts) -> bool {
    let seen_by_master = |master: &NodeFacts| {
        master.info.replicas().any(|seen| seen.address == replica.addr && !seen.is_online)
    };
    replica.field("master_sync_in_progress") == "1"
        || asked(group).filter(|node| node.is_master()).any(seen_by_master)
}

/// True if a replica has replicas of its own.
fn chained(group: &Group) -> bool {
    asked(group)
        .any(|n| n.field("role") == "slave" && !matches!(n.field("connected_slaves"), "" | "0"))
}

fn quorum(group: &Group, found: &mut Found) {
    if group.first_master.is_some() || group.nodes.iter().any(|node| !node.cluster.is_empty()) {
        return;
    }
    if group.sentinels.is_empty() {
        found.add(
            Grade::Advice,
            "No sentinel was queried: pass a sentinel's address to check the whole group.",
        );
        return;
    }
    let known = group.sentinels.len() as u64;
    let reached = group
        .sentinels
        .iter()
        .filter(|s| !matches!(s.trouble, Some(Failure::Unreachable(_) | Failure::Protected)))
        .count() as u64;
    let majority = known / 2 + 1;
    if known < 3 {
        found.add(
            Grade::Risk,
            format!("{known} sentinel(s): losing one leaves no majority. Run three, on separate machines."),
        );
    } else if known.is_multiple_of(2) {
        found.add(
            Grade::Advice,
            format!(
                "{known} sentinels tolerate no more failures than {}: use an odd number.",
                known - 1
            ),
        );
    }
    if reached < majority {
        found.add(
            Grade::Broken,
            format!("Only {reached} of {known} sentinels answer: a failover needs {majority}."),
        );
    }
    let quorums: BTreeSet<u64> = heard(group).map(|s| s.quorum()).collect();
    for quorum in &quorums {
        if *quorum > reached {
            found.add(
                Grade::Broken,
                format!("The quorum is {quorum}, but {reached} sentinel(s) answer: the master can't be declared down."),
            );
        } else if *quorum < majority {
            found.add(
                Grade::Advice,
                format!(
                    "The quorum of {quorum} is below the majority of {known} sentinels ({majority}): a few \
                     sentinels with a bad network start elections that they can't win."
                ),
            );
        }
    }
    if quorums.len() > 1 {
        found.add(Grade::Risk, format!("The sentinels have different quorums: {quorums:?}."));
    }
    for sentinel in heard(group).filter(|s| s.flushed.starts_with("ERR Failed to save")) {
        found.add(
            Grade::Risk,
            format!(
                "The sentinel at {} can't write its configuration file: after a restart it will \
                 forget failovers and report an old master. Make the file or its directory \
                 writable by the sentinel's user.",
                sentinel.addr
            ),
        );
    }
    for sentinel in heard(group).filter(|s| s.ckquorum.starts_with("NOQUORUM")) {
        found.add(
            Grade::Broken,
            format!("The sentinel at {} says: {}", sentinel.addr, sentinel.ckquorum),
        );
    }
}

fn places(group: &Group, found: &mut Found) {
    let master = asked(group).find(|node| node.is_master()).map(|node| node.addr.host.as_str());
    let known = group.sentinels.len();
    let beside = group.sentinels.iter().filter(|s| Some(s.addr.host.as_str()) == master).count();
    let quorum = heard(group).map(|sentinel| sentinel.quorum() as usize).max().unwrap_or(0);
    let needed = quorum.max(known / 2 + 1);
    // A trial on one machine is meant to be there.
    let mut members =
        group.nodes.iter().map(|n| &n.addr).chain(group.sentinels.iter().map(|s| &s.addr));
    let is_trial = members.all(|addr| is_loopback(&addr.host));
    if let Some(host) = master.filter(|_| !is_trial)
        && known > 1
        && beside > 0
        && known - beside < needed
    {
        found.add(
            Grade::Risk,
            match known - beside {
                0 => format!("The master and all sentinels are on one machine ({host}): if it fails, no failover is possible."),
                left => format!(
                    "The master and {beside} of {known} sentinels are on one machine ({host}): if \
                     it fails, {left} remain and a failover needs {needed}. Put each sentinel on \
                     a separate machine."
                ),
            },
        );
    }
    for sentinel in &group.sentinels {
        let bus = group.nodes.iter().find(|node| {
            node.addr.host == sentinel.addr.host
                && node.addr.port.checked_add(BUS_OFFSET) == Some(sentinel.addr.port)
        });
        if let Some(node) = bus {
            found.add(
                Grade::Risk,
                format!(
                    "The sentinel at {} uses the cluster bus port of {}: with `cluster-enabled` \
                     one of them would not start.",
                    sentinel.addr, node.addr
                ),
            );
        }
    }
}

/// Nodes that answer us, for we are on their machine, and nobody elsewhere.
fn closed_to_others(group: &Group, found: &mut Found) {
    let sentinels = group.sentinels.iter().map(|s| s.addr.clone());
    let nodes =
        asked(group).flat_map(|n| std::iter::once(n.addr.clone()).chain(n.info.neighbors()));
    let members: BTreeSet<_> = sentinels.chain(nodes).collect();
    let elsewhere = members.iter().any(|addr| !is_loopback(&addr.host));
    // A whole group on one machine needs nobody elsewhere.
    if members.len() > 1 && !elsewhere {
        return;
    }
    for node in asked(group) {
        let value = |name: &str| node.config.get(name).map_or("", String::as_str);
        let no_password = node.open && value("requirepass").is_empty();
        let bind: Vec<&str> = value("bind").split_whitespace().collect();
        let (why, remedy) = if value("protected-mode") == "yes" && no_password {
            ("is in protected mode and has no password", "Set a password, or `protected-mode no`")
        } else if !bind.is_empty() && bind.iter().all(|word| is_loopback(word)) {
            (
                "listens on loopback addresses only (`bind`)",
                "Set `bind` to an address of its network, or `* -::*`",
            )
        } else {
            continue;
        };
        found.add(
            if elsewhere { Grade::Broken } else { Grade::Risk },
            format!(
                "The node at {} {why}: replicas and sentinels outside its machine or container \
                 can't connect. {remedy}.",
                node.addr
            ),
        );
    }
}

/// True for an address that only its own machine reaches. `-` in `bind` allows it to be missing.
fn is_loopback(host: &str) -> bool {
    let host = host.trim_start_matches('-').trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn safety(group: &Group, found: &mut Found) {
    for node in asked(group) {
        let value = |name: &str| node.config.get(name).map(String::as_str);
        let is_volatile = value("save") == Some("") && value("appendonly") == Some("no");
        if node.is_master() && node.is_sync() {
            if is_volatile {
                let text = format!(
                    "The master at {} has no persistence: the data is lost if all copies stop together.",
                    node.addr
                );
                found.add(Grade::Advice, text);
            }
        } else if node.is_master() {
            if is_volatile {
                found.add(
                    Grade::Risk,
                    format!(
                        "The master at {} has no persistence: it restarts empty and may wipe its \
                         replicas. Set `save` or `appendonly yes`, or disable automatic restarts.",
                        node.addr
                    ),
                );
            }
            let has_replicas = group.nodes.len() > 1;
            if has_replicas && value("min-replicas-to-write") == Some("0") {
                found.add(
                    Grade::Advice,
                    format!(
                        "`min-replicas-to-write` is 0 at {}: a partitioned master keeps accepting \
                         writes, which are lost when it becomes a replica.",
                        node.addr
                    ),
                );
            }
        }
        // A machine of `redoubt node` keeps its role in its directory.
        let is_machine = node.info.has("group_state");
        if node.info.0.0.get("config_file").is_some_and(String::is_empty)
            && !group.sentinels.is_empty()
            && !is_machine
        {
            found.add(
                Grade::Advice,
                format!(
                    "The node at {} runs without a configuration file: after a restart it has the role of its \
                     command line until a sentinel corrects it.",
                    node.addr
                ),
            );
        }
    }
}

/// Replicas that the master sees where another node answers; sentinels would take that one for them.
fn strangers(group: &Group, found: &mut Found) {
    let history = |node: &NodeFacts| node.field("master_replid").to_owned();
    for master in asked(group).filter(|node| node.is_master() && !history(node).is_empty()) {
        for addr in master.info.neighbors() {
            let Some(other) = asked(group).find(|node| node.addr == addr) else { continue };
            let shared = [history(other), other.field("master_replid2").to_owned()];
            // Who still waits for its first data has a history of its own.
            let in_sync = other.is_master() || other.info.is_linked();
            if in_sync && !shared[0].is_empty() && !shared.contains(&history(master)) {
                found.add(
                    Grade::Broken,
                    format!(
                        "The master at {} sees a replica at {addr}, where another node answers: \
                         that replica is behind NAT. Set its `replica-announce-ip` and \
                         `replica-announce-port`.",
                        master.addr
                    ),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
