//! Drives [`role::Handover`]: on SHUTDOWN or SIGTERM a master asks to be replaced first.
//!
//! Each Redoubt sentinel listens on a channel of its own at every node, and is asked there. A
//! cluster replica of any make is sent CLUSTER FAILOVER.

use crate::io::worker::Shared;
use crate::io::{migrate, peers};
use crate::log::NOTICE;
use cluster::Cluster;
use node::{Node, Topic};
use os::mpsc::channel;
use os::time::Duration;
use role::{Handover, HandoverFacts, HandoverStep, RoleMachine, Via};
use std::sync::Arc;
use stdx::MonoMs;

/// Followed by the run id of the sentinel. The same as `sentinel::REQUEST_CHANNEL`.
const CHANNEL: &[u8] = sentinel::REQUEST_CHANNEL.as_bytes();
/// How long a replica may take for its answer to CLUSTER FAILOVER, ms.
const ANSWER_MS: u64 = 1000;
/// How long routers get to leave.
const ROUTERS_MS: u64 = 1000;
/// How often it looks.
const LOOK: Duration = Duration::from_millis(2);

const OPEN_SLOTS: &str = "Skipping the switchover: slots are migrating key by key, and replicas don't track that. Restart this node, then run --cluster fix.";

/// Hands over to a replica. True if this node is no longer the master when it returns.
pub fn run(shared: &Arc<Shared>, number: u64, until: MonoMs) -> bool {
    let node = &*shared.node;
    if node.slots.cluster.is_on() {
        ask_replicas(shared, number, until);
    } else {
        drive(
            node,
            number,
            Handover::new(Via::Sentinel, until),
            || sentinels(node),
            |channel| {
                let text = "Asking a sentinel for a switchover before shutting down.";
                crate::log::write(NOTICE, text);
                node.messages.pubsub.publish(
                    false,
                    &channel,
                    node.base.run_id.as_bytes(),
                    0,
                    &mut Vec::new(),
                );
            },
        );
    }
    let has_successor = node.ha.role().ask(RoleMachine::has_successor);
    // A router that has not heard of the successor may be sending a write, whose outcome an exit would leave unknown.
    let until = until.min(node.base.now().mono() + ROUTERS_MS);
    while has_successor && node.clients.has_routers() && node.base.now().mono() < until {
        os::thread::sleep(LOOK);
    }
    has_successor
}

fn ask_replicas(shared: &Arc<Shared>, number: u64, until: MonoMs) {
    let node = &*shared.node;
    if node.slots.drive_cluster(|machine, _| machine.has_open_slots() && machine.heirs().is_empty())
    {
        crate::log::write(NOTICE, OPEN_SLOTS);
    }
    let (decline, declined) = channel();
    let mut replicas = candidates(node);
    let left = || {
        if let Ok(replica) = declined.try_recv() {
            replicas.retain(|other| *other != replica);
        }
        replicas.clone()
    };
    drive(node, number, Handover::new(Via::Replica, until), left, |(host, port)| {
        let text = format!("Asking the replica {host}:{port} to take over before shutting down.");
        crate::log::write(NOTICE, &text);
        let (shared, declined, replica) = (Arc::clone(shared), decline.clone(), (host, port));
        let unasked = replica.clone();
        let ask = move || {
            if !ask_to_take_over(&shared, &replica.0, replica.1) {
                let _ = declined.send(replica);
            }
        };
        if runtime::spawn("handover", ask).is_err() {
            let _ = decline.send(unasked);
        }
    });
}

fn drive<C: Clone + PartialEq>(
    node: &Node,
    number: u64,
    mut handover: Handover<C>,
    mut candidates: impl FnMut() -> Vec<C>,
    ask: impl Fn(C),
) {
    loop {
        let has_replica = node.ha.repl().master().replica_count() > 0;
        let has_online_replica = !node.ha.repl().master().online_replicas().is_empty();
        let is_aborted = !node.base.shutdown.is_wanted(number);
        let facts = HandoverFacts {
            candidates: &candidates(),
            is_aborted,
            has_replica,
            has_online_replica,
        };
        let now = node.base.now().mono();
        match node.ha.role().ask(|role| handover.step(now, role, &facts)) {
            HandoverStep::Ask(candidate) => ask(candidate),
            HandoverStep::Wait => os::thread::sleep(LOOK),
            HandoverStep::Abandon(why) => return node.ha().abandon_failover(why),
            HandoverStep::Done => return,
        }
    }
}

/// Whom to ask in a cluster, in this order.
fn candidates(node: &Node) -> Vec<(String, u16)> {
    let online = node.ha.repl().master().online_replicas();
    // Without a majority nobody can be elected. A redis-server that awaits its first sync would take over with nothing.
    let may_ask =
        |machine: &Cluster| machine.is_ok() && !machine.is_replica() && !online.is_empty();
    let mut heirs = node
        .slots
        .drive_cluster(|machine, _| if may_ask(machine) { machine.heirs() } else { Vec::new() });
    // The others are not left out: the bus may know a replica by another address.
    heirs.sort_by_key(|(host, port)| !online.contains(&(host.clone(), i64::from(*port))));
    heirs
}

/// Sends a replica CLUSTER FAILOVER, with this node's login for replication. True if the replica agrees.
fn ask_to_take_over(shared: &Shared, host: &str, port: u16) -> bool {
    let settings = shared.node.base.shared_settings();
    migrate::connect(shared, host, port, Duration::from_millis(ANSWER_MS)).is_ok_and(
        |mut client| {
            let login = settings.config.login();
            login.is_none_or(|login| peers::log_in(&shared.node, &mut client, &login).is_ok())
                && client.call_ok(&["CLUSTER", "FAILOVER"]).is_ok()
        },
    )
}

/// The channels of the sentinels that can be asked.
fn sentinels(node: &Node) -> Vec<Vec<u8>> {
    let all = node.messages.pubsub.channels(Topic::Channel, None);
    all.into_iter().filter(|name| name.starts_with(CHANNEL)).collect()
}
