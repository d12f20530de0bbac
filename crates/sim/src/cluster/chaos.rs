//! Random runs of a cluster under load, with switchovers and migrations.

use super::{Options, agreement, id, meet, migrate, myself};
use crate::chaos::{self, Chaos, Fault, pick};
use crate::{HostId, World};
use cluster::{Cluster, Flags, NodeId};
use stdx::Prng;

/// The cluster of a seed: 6 to 20 nodes.
pub fn options(seed: u64) -> Options {
    let prng = &mut Prng::new(seed ^ 0xc105_7e12);
    let (masters, replicas) = pick(
        prng,
        &[(3, 1), (3, 1), (3, 2), (3, 3), (4, 1), (4, 2), (5, 1), (5, 2), (6, 1), (5, 3)],
    );
    Options {
        hardware: chaos::hardware(seed),
        masters,
        replicas,
        node_timeout: pick(prng, &[300, 1000, 2000, 5000]),
        config: pick(
            prng,
            &["appendonly yes", "appendonly yes\nappendfsync always", "save 5 1", "save \"\""],
        )
        .into(),
        ..Options::default()
    }
}

/// Runs a seed. Even seeds have one fault at a time, and odd ones overlapping faults.
pub fn run(seed: u64) -> World {
    let run = if seed.is_multiple_of(2) { run_one_at_a_time } else { run_with };
    run(&options(seed), [Fault::for_seed(seed), vec![Fault::ProxyRestart]].concat())
}

/// After each fault all nodes must agree again, and lose no more than that fault explains.
pub fn run_one_at_a_time(options: &Options, faults: Vec<Fault>) -> World {
    let mut world = options.start();
    world.run_ms(1000);
    let chaos = Chaos {
        faults,
        duration_ms: 60_000,
        fault_ms_max: 2 * options.node_timeout + 2000,
        allows,
        operator,
    };
    let at_risk = chaos.run_one_at_a_time(&mut world, |world| {
        if let Err(why) = settle(world, options.node_timeout, 2500) {
            world.violation(why);
        }
    });
    let lost = chaos::finish(&mut world).lost;
    crate::loss::check_single_faults(&mut world, &at_risk, &lost);
    world
}

/// 10 to 40 seconds of these faults. Afterwards all nodes must agree on one layout and keep it.
pub fn run_with(options: &Options, faults: Vec<Fault>) -> World {
    let mut world = options.start();
    world.run_ms(1000);
    let duration_ms = world.prng.between(10_000, 40_000);
    Chaos { faults, duration_ms, fault_ms_max: 4 * options.node_timeout + 2000, allows, operator }
        .run(&mut world);
    match recover(&mut world, options.node_timeout) {
        _ if !world.is_clean() => {}
        Ok(()) => drop(chaos::finish(&mut world)),
        Err(_) if chaos::changed_addresses(&world) => {
            world.report.count("known limit: no recovery after an address change", 1)
        }
        Err(why) => world.violation(why),
    }
    world
}

/// A master that loses `nodes.conf` takes its vote and perhaps its slots with it.
fn allows(world: &World, fault: Fault, host: HostId) -> bool {
    let disk = world.sim.disk(host);
    fault != Fault::EmptyDisk
        || String::from_utf8_lossy(disk.read_file("nodes.conf").unwrap_or_default())
            .contains("myself,slave")
}

/// Leaves out CLUSTER FAILOVER TAKEOVER, which asks nobody and so may break the rules.
fn operator(world: &mut World) {
    let masters = world.masters();
    if world.prng.chance(50) {
        let replicas: Vec<HostId> =
            world.nodes().into_iter().filter(|host| !masters.contains(host)).collect();
        let words = &["CLUSTER", "FAILOVER", "FORCE"][..world.prng.between(2, 3) as usize];
        if let Some(replica) = world.pick(&replicas) {
            world.send(replica, words);
        }
    } else if let Some((source, target)) = world.pick(&masters).zip(world.pick(&masters)) {
        let ranges = super::moves::some_slots(world, source);
        let source = world.prng.chance(30).then_some(source);
        migrate(world, &ranges, source, target);
    }
}

fn settle(world: &mut World, node_timeout: u64, stable_ms: u64) -> Result<(), String> {
    let mut round = 0;
    // An unanswered ping, the majority's agreement, a lost election and a new one.
    chaos::settle(world, 30_000 + 16 * node_timeout, stable_ms, |world| {
        round += 1;
        if round % 5 == 0 {
            rejoin_empty_nodes(world);
        }
        agreement(world).map(drop)
    })
}

fn recover(world: &mut World, node_timeout: u64) -> Result<(), String> {
    settle(world, node_timeout, 2 * node_timeout + 6000)?;
    let before = agreement(world)?;
    world.run_ms(10_000);
    if agreement(world)? == before { Ok(()) } else { Err("the layout did not last".into()) }
}

/// What an operator does about nodes that lost their disks: FORGET, MEET and REPLICATE.
pub(crate) fn rejoin_empty_nodes(world: &mut World) {
    let Some(ids): Option<Vec<NodeId>> =
        world.nodes().into_iter().map(|host| id(world, host)).collect()
    else {
        return;
    };
    for (host, own) in world.nodes().into_iter().zip(&ids) {
        let view = world.cluster(host, Cluster::status).unwrap_or_default();
        for gone in
            view.iter().filter(|node| !ids.contains(&node.id) && !node.flags.has(Flags::HANDSHAKE))
        {
            world.send(host, &["CLUSTER", "FORGET", gone.id.as_str()]);
        }
        if !view
            .iter()
            .any(|node| node.id == *own && node.master.is_none() && node.slots.is_empty())
        {
            continue;
        }
        let replicas = |id| view.iter().filter(|node| node.master == Some(id)).count();
        let has_slots =
            |host: &HostId| myself(world, *host).is_some_and(|node| !node.slots.is_empty());
        if let Some(master) =
            view.iter().filter(|node| !node.slots.is_empty()).min_by_key(|node| replicas(node.id))
        {
            world.send(host, &["CLUSTER", "REPLICATE", master.id.as_str()]);
        } else if let Some(member) = world.masters().into_iter().find(has_slots) {
            meet(world, host, member);
        }
    }
}
