//! What only a cluster goes through: a shard is added and removed under load, and a zone is lost.

use super::recovery::{RECOVERY_MS, field, is_whole, write_everywhere};
use super::{Mode, Options};
use crate::chaos::{pick, settle};
use crate::cluster::{self, ZONES};
use crate::{HostId, Program, World};

/// The new shard keeps this slot until it is drained, since the nemesis moves only those of the load. It is also the slot that
/// has made the first shard the root.
const ANCHOR: u16 = 0;
/// How long the masters get to seat voters that have just returned.
const RESEAT_MS: u64 = 1500;

fn shard_of(world: &World, master: HostId) -> Vec<HostId> {
    world
        .nodes()
        .into_iter()
        .filter(|node| world.follows(*node).unwrap_or(*node) == master)
        .collect()
}

/// Adds as many hosts as a shard has, each in another zone. They do not run yet.
pub fn add_hosts(world: &mut World, mode: Mode) -> Vec<HostId> {
    let (config, count) = (world.machines[0].config.clone(), world.nodes().len() / 3);
    let add =
        |zone| world.add(Program::Node, &format!("{config}\n{mode}\navailability-zone {zone}"));
    ZONES[..count].iter().map(add).collect()
}

/// Makes them a shard, and gives it a slot of the load.
pub fn grow(world: &mut World, options: &Options, hosts: &[HostId]) -> Result<(), String> {
    // Users change before the new nodes can know of it.
    world.run_ms(500);
    settle(world, RECOVERY_MS, 0, |world| {
        let master = cluster::id(world, hosts[0]).ok_or("the new master has not started")?;
        for &host in hosts {
            if world.cluster(host, |machine| machine.known_nodes()) == Some(1) {
                cluster::meet(world, host, 0);
            } else if host != hosts[0] && world.is_master(host) {
                world.send(host, &["CLUSTER", "REPLICATE", master.as_str()]);
            }
        }
        (shard_of(world, hosts[0]) == hosts)
            .then_some(())
            .ok_or("the new shard lacks a replica")?;
        is_whole(world, options)
    })?;
    let tags = options.tags();
    let tag = &tags[world.prng.below(tags.len() as u64) as usize];
    world.report.count("shards added", 1);
    [ANCHOR, stdx::key_hash_slot(tag.as_bytes())]
        .into_iter()
        .try_for_each(|slot| move_slot(world, slot, hosts[0]))
}

/// Moves a slot to the shard of a node.
fn move_slot(world: &mut World, slot: u16, node: HostId) -> Result<(), String> {
    settle(world, RECOVERY_MS, 0, |world| {
        let target = world.follows(node).unwrap_or(node);
        if cluster::serving(world, slot) == [target] {
            return Ok(());
        }
        cluster::migrate(world, &[(slot, slot)], None, target);
        Err(format!("slot {slot} has not moved to node{target}"))
    })
}

/// Moves the new shard's slots to the others, and returns its nodes.
pub fn drain(world: &mut World) -> Result<Vec<HostId>, String> {
    let master = cluster::serving(world, ANCHOR).pop().ok_or("the new shard has no master")?;
    let (nodes, mut targets) = (shard_of(world, master), world.masters());
    targets.retain(|host| {
        *host != master && cluster::myself(world, *host).is_some_and(|it| !it.slots.is_empty())
    });
    let ranges = cluster::myself(world, master).map(|node| node.slots).unwrap_or_default();
    for slot in ranges.into_iter().flat_map(|(first, last)| first..=last) {
        let target = pick(&mut world.prng, &targets);
        move_slot(world, slot, target)?;
    }
    Ok(nodes)
}

/// Removes drained nodes one after the other, as `del-node` does.
pub fn remove(world: &mut World, options: &Options, nodes: &[HostId]) -> Result<(), String> {
    for &node in nodes {
        let id = cluster::id(world, node).ok_or("a drained node is down")?;
        world.kill(node);
        for other in world.nodes().into_iter().filter(|other| !nodes.contains(other)) {
            world.send(other, &["CLUSTER", "FORGET", id.as_str()]);
        }
        must_serve(world, options)
            .map_err(|why| format!("after the removal of node{node}: {why}"))?;
        world.report.count("drained nodes removed", 1);
    }
    Ok(())
}

/// Cuts the power of one zone of a whole cluster. Every shard must serve without it.
pub fn lose_zone(world: &mut World, options: &Options) -> Result<(), String> {
    let (zone, mut lost) = (pick(&mut world.prng, &ZONES), world.nodes());
    lost.retain(|node| {
        world.cluster(*node, |machine| machine.options().zone == zone) == Some(true)
    });
    let masters = world.masters();
    let lost_masters = masters.iter().filter(|master| lost.contains(master)).count();
    if options.mode == Mode::Auto && 2 * lost_masters >= masters.len() {
        // Under `auto` the masters vote, so the cluster needs most of them, as with Redis.
        world.report.count("zones kept, because half the masters were there", 1);
        return Ok(());
    }
    for master in masters {
        let left = shard_of(world, master).iter().filter(|node| !lost.contains(node)).count();
        if left == 0 {
            // The operator has put an empty node back without regard to zones.
            world.report.count("zones kept, because a shard was in no other", 1);
            return Ok(());
        }
        if left == 1 && field(world, master, "sync_min_copies") != "1" {
            world.send(master, &["CONFIG", "SET", "sync-min-copies", "1"]);
        }
    }
    world.run_ms(RESEAT_MS);
    settle(world, RECOVERY_MS, 0, |world| is_whole(world, options))?;
    world.report.count("zones lost", 1);
    lost.into_iter().for_each(|node| world.power_off(node));
    must_serve(world, options).map_err(|why| format!("without zone {zone}: {why}"))
}

/// Unlike `settle`, this starts no node.
fn must_serve(world: &mut World, options: &Options) -> Result<(), String> {
    let end_us = world.now_us() + RECOVERY_MS * 1000;
    loop {
        world.run_ms(200);
        let result = write_everywhere(world, options);
        if result.is_ok() || world.now_us() > end_us || !world.is_clean() {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::{Topology, recovery, run};

    #[test]
    #[ignore = "full tier"]
    fn a_cluster_keeps_its_users_through_resizing_and_the_loss_of_a_zone() {
        let options =
            Options { shares_settings: true, resizes: true, ..Options::new(Topology::Cluster, 2) };
        let world = run(&options);
        world.assert_clean();
        assert!(
            world.report.get("logins revoked") > 0 && world.report.get("drained nodes removed") > 0
        );
    }

    #[test]
    #[ignore = "full tier"]
    fn drained_nodes_do_not_raise_another_shards_minimum() {
        let config = "replication-mode sync\nappendonly yes".into();
        let mut world =
            cluster::Options { config, clients: 0, node_timeout: 5000, ..Default::default() }
                .start();
        let options = Options::new(Topology::Cluster, 1);
        recovery::wait_for_start(&mut world, &options).unwrap();
        let hosts = add_hosts(&mut world, Mode::Sync);
        grow(&mut world, &options, &hosts).unwrap();
        drain(&mut world).unwrap();
        world.run_ms(3000);
        // Only the record remembers that it is a guest.
        world.kill(hosts[0]);
        recovery::wait_for_start(&mut world, &options).unwrap();
        world.run_ms(3000);
        let master = world.follows(hosts[0]).unwrap();
        assert_eq!(
            ["sync_copies", "sync_min_copies"].map(|name| field(&world, master, name)),
            ["4", "1"]
        );
    }

    #[test]
    fn the_appointed_master_of_the_only_shard_serves_at_once() {
        let config = "replication-mode sync".into();
        let options = cluster::Options {
            config,
            masters: 1,
            replicas: 2,
            node_timeout: 15_000,
            clients: 0,
            ..Default::default()
        };
        let mut world = options.start();
        recovery::wait_for_start(&mut world, &Options::new(Topology::Cluster, 1)).unwrap();
        world.run_ms(2000);
        world.kill(0);
        world.expect(30_000, "a promotion", |world| !world.masters().is_empty());
        world.expect(500, "service", |world| !cluster::serving(world, 0).is_empty());
    }
}
