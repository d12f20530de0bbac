//! What must hold once the faults have ended.

use super::promise::Promise;
use super::{Mode, Options, Topology, load};
use crate::chaos::settle;
use crate::history::Data;
use crate::{HostId, World, cluster, group};
use std::cell::RefCell;

/// Leaves room for a sentinel's TILT period and a few failed elections.
pub const RECOVERY_MS: u64 = 50_000;
/// The clients go on for this long after the faults.
const LOAD_MS: u64 = 600;
/// The operator looks this often, for empty cluster nodes and for losses to accept.
pub const OPERATOR_MS: u64 = 2500;

/// A field of INFO replication, or nothing.
pub fn field(world: &World, node: HostId, name: &str) -> String {
    world.replication(node).get(name).map(ToString::to_string).unwrap_or_default()
}

/// Logs what each node says about itself.
pub fn log_states(world: &mut World) {
    for node in world.nodes() {
        world.note(format!("node{node} reports {}", world.replication(node)));
        if world.sentinels().is_empty() && world.sim.is_running(node) {
            let nodes = world.command(node, &["CLUSTER", "NODES"]);
            world.note(format!("node{node} knows\n{}", nodes.as_str().unwrap_or_default()));
        }
    }
}

/// The servers agree on their roles, and every node is in its master's in-sync set.
pub fn is_whole(world: &World, options: &Options) -> Result<(), String> {
    let (nodes, masters) = (world.nodes(), world.masters());
    if options.topology == Topology::Cluster {
        cluster::agreement(world)?;
    } else if !matches!(masters[..], [master] if group::all_name(world, master)) {
        return Err(format!("the sentinels do not agree with the masters {masters:?}"));
    }
    let mut linked = 0;
    for master in masters {
        let follows =
            |node: &&HostId| world.link_up(**node) && world.follows(**node) == Some(master);
        let copies = 1 + nodes.iter().filter(follows).count();
        let [counted, reason] =
            ["sync_copies", "sync_reason"].map(|name| field(world, master, name));
        if options.mode != Mode::Async && counted != copies.to_string() {
            return Err(format!("node{master} has {counted} of {copies} copies ({reason})"));
        }
        linked += copies;
    }
    if linked == nodes.len() { Ok(()) } else { Err("a replica has no link to the master".into()) }
}

/// Waits until new servers are whole.
pub fn wait_for_start(world: &mut World, options: &Options) -> Result<(), String> {
    settle(world, RECOVERY_MS, 0, |world| {
        if options.topology != Topology::Cluster {
            group::is_whole(world)?;
        }
        is_whole(world, options)
    })
    .map_err(|why| format!("at the start: {why}"))
}

/// Writes to each tag, at the master that clients are told.
pub fn write_everywhere(world: &mut World, options: &Options) -> Result<(), String> {
    for tag in options.tags() {
        let (since_us, master) = (world.now_us(), world.master_of(&tag).ok_or("no master")?);
        world.append(master, &load::key(&tag, "a"), 1);
        if !world.history.borrow().has_write_since(since_us) {
            return Err(format!(
                "node{master} takes no writes ({})",
                field(world, master, "sync_reason")
            ));
        }
    }
    Ok(())
}

/// The final data, if the servers are whole and accept writes.
fn probe(world: &mut World, options: &Options) -> Result<Data, String> {
    is_whole(world, options)?;
    write_everywhere(world, options)?;
    let data = load::read_data(world, &options.tags())?;
    is_whole(world, options).map(|()| data)
}

/// Does what the servers cannot do by themselves.
pub fn act_as_operator(world: &mut World, options: &Options, promise: &RefCell<Promise>) {
    if options.topology == Topology::Cluster && world.report.get("fault: EmptyDisk") > 0 {
        cluster::chaos::rejoin_empty_nodes(world);
    }
    if promise.borrow().is_void() {
        accept_loss(world);
    }
}

/// Does what a blocked node advises, if that is to accept a loss.
fn accept_loss(world: &mut World) {
    let mut blocked = world.nodes();
    let advises = |world: &World, node, words| field(world, node, "sync_remedy").contains(words);
    blocked.retain(|node| advises(world, *node, "ACCEPT-LOSS") || advises(world, *node, "NO ONE"));
    let Some(node) = world.pick(&blocked) else { return };
    world.report.count("beyond the promise: ACCEPT-LOSS sent", 1);
    match world.pick(&world.sentinels()) {
        _ if advises(world, node, "NO ONE") => world.send(node, &["REPLICAOF", "NO", "ONE"]),
        Some(host) => world.send(host, &["SENTINEL", "FAILOVER", group::NAME, "ACCEPT-LOSS"]),
        None => world.send(node, &["CLUSTER", "FAILOVER", "ACCEPT-LOSS"]),
    };
}

/// Waits until the servers are whole, and audits the history. A loss is excused only if the promise is
/// void and the servers have announced it.
pub fn recover_and_audit(
    world: &mut World,
    options: &Options,
    promise: &RefCell<Promise>,
) -> Result<(), String> {
    world.servers().into_iter().for_each(|host| world.start(host));
    world.run_ms(LOAD_MS);
    world.stop_clients();
    let (mut data, mut waiting_since_us) = (None, world.now_us());
    settle(world, RECOVERY_MS, 0, |world| {
        if world.now_us() > waiting_since_us + OPERATOR_MS * 1000 {
            waiting_since_us = world.now_us();
            act_as_operator(world, options, promise);
        }
        data = Some(probe(world, options)?);
        Ok(())
    })?;
    let data = data.ok_or("the run has stopped")?;
    world.compare_replicas();
    if let Some(at_us) = promise.borrow_mut().loss_us.take()
        && !world.lines(None, "+possible-loss").is_empty()
    {
        world.report.count("beyond the promise: loss announced", 1);
        world.history.borrow_mut().forgive(at_us);
    }
    if options.mode == Mode::Auto {
        promise.borrow_mut().excuse_asynchronous_periods(world)?;
    }
    world.audit_against(&data).anomaly().map_or(Ok(()), Err)
}
