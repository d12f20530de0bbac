//! Faults that operators meet: moved and copied nodes, proxies, partial partitions, refusals and sick masters.

use super::{KEYS, Options, id, serving, settle};
use crate::{Hardware, HostId, Program, World, chaos};
use std::net::IpAddr;

const TIMEOUT: u64 = 2000;

fn start(seed: u64) -> World {
    let hardware = Hardware { seed, ..Hardware::default() };
    let config = "appendonly yes\nappendfsync always".into();
    let mut world =
        Options { hardware, node_timeout: TIMEOUT, config, ..Options::default() }.start();
    world.run_ms(1000);
    world
}

fn has_logged(world: &World, host: HostId, text: &str) -> bool {
    world.log.iter().any(|line| line.host == Some(host) && line.text.contains(text))
}

#[track_caller]
fn assert_recovers_without_loss(mut world: World) {
    settle(&mut world, 30_000);
    world.assert_clean();
    let audit = chaos::finish(&mut world);
    if let Some(write) = audit.lost.first() {
        world.violation(format!("{} writes are lost, first {write:?}", audit.lost.len()));
    }
    world.assert_clean();
    assert!(audit.acknowledged > 0);
}

/// Restarts all nodes at each other's addresses.
fn shuffle_addresses(world: &mut World, _: HostId) {
    let nodes = world.nodes();
    nodes.iter().for_each(|host| world.kill(*host));
    for host in &nodes {
        let other = chaos::pick(&mut world.prng, &nodes);
        world.swap_addresses(*host, other);
    }
    nodes.iter().for_each(|host| world.start(*host));
}

/// Clients still reach the master.
fn restart_proxy(world: &mut World, master: HostId) {
    let nodes = world.nodes();
    world.partition(&[master], &nodes);
    world.reset_connections(master);
    let began_us = world.now_us();
    let outage_ms = chaos::pick(&mut world.prng, &[20, 250, 1500]);
    world.run_ms(outage_ms);
    assert!(!serving_any(world, master), "cut off at {began_us} µs:\n{}", world.log_text());
    world.heal_all();
}

fn serving_any(world: &World, host: HostId) -> bool {
    [0, 8000, 16_000].into_iter().any(|slot| serving(world, slot).contains(&host))
}

/// Its replica and its clients still reach the master.
fn hide_from_voters(world: &mut World, master: HostId) {
    world.partition(&[master], &world.masters());
    world.expect(3 * TIMEOUT, "a failover", |world| !world.is_master(master));
    world.heal_all();
}

/// The master crashes while its replica is locked out, and comes back within the timeout.
fn crash_with_refused_replica(world: &mut World, master: HostId) {
    let replica = world
        .nodes()
        .into_iter()
        .find(|host| world.follows(*host) == Some(master))
        .expect("a replica");
    world.must(replica, &["CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong"]);
    world.must(master, &["CLIENT", "KILL", "TYPE", "replica"]);
    world.run_ms(1500);
    world.kill(master);
    world.run_ms(TIMEOUT / 2);
    assert!(!world.is_master(replica) && has_logged(world, replica, "connection refused"));
    world.start(master);
    world.must(replica, &["CONFIG", "SET", "masteruser", "", "masterauth", ""]);
}

fn hang_disk(world: &mut World, master: HostId) {
    world.stall_disk(master, 12_000);
    world.run_ms(11_000);
    assert!(
        has_logged(world, master, "unable to serve") && !serving_any(world, master),
        "{}",
        world.log_text()
    );
    world.run_ms(1000);
}

#[test]
fn random_sequences_of_survivable_faults_lose_no_write() {
    for seed in 1..=3 {
        let mut world = start(seed);
        let mut faults: Vec<fn(&mut World, HostId)> =
            vec![shuffle_addresses, hide_from_voters, crash_with_refused_replica, hang_disk];
        while !faults.is_empty() {
            let fault = faults.swap_remove(world.prng.below(faults.len() as u64) as usize);
            let master = world.pick(&world.masters()).expect("a master");
            fault(&mut world, master);
            settle(&mut world, 30_000);
            world.run_ms(3000);
            world.assert_clean();
        }
        assert_recovers_without_loss(world);
    }
}

#[test]
fn a_proxy_restart_loses_only_writes_that_were_in_flight() {
    for seed in 1..=4 {
        let mut world = start(seed);
        let cut_us = world.now_us();
        restart_proxy(&mut world, 0);
        settle(&mut world, 30_000);
        let audit = chaos::finish(&mut world);
        world.assert_clean();
        assert!(audit.lost.iter().all(|write| write.invoked_us < cut_us + 5000), "{audit:?}");
    }
}

#[test]
fn nodes_that_all_moved_find_each_other_by_name() {
    let mut world = start(1);
    for host in world.nodes() {
        world.must(host, &["CONFIG", "SET", "cluster-announce-hostname", &world.sim.name(host)]);
    }
    world.run_ms(1000);
    for host in world.nodes() {
        world.kill(host);
        world.set_address(host, IpAddr::from([10, 1, 0, 1 + host as u8]));
    }
    assert_recovers_without_loss(world);
}

#[test]
fn a_copied_volume_never_serves() {
    for seed in 1..=4 {
        let mut world = start(seed);
        let copy = world.add(Program::Node, "");
        world.restore(copy, world.backup(0));
        world.start(copy);
        world.expect(10_000, "a report", |world| {
            assert_eq!((serving(world, 0), world.follows(3)), (vec![0], Some(0)));
            has_logged(world, copy, "another live process")
        });
        world.kill(0);
        world.expect(1000, "a failover", |world| serving(world, 0) == [3]);
        assert!(world.command(copy, &["LLEN", &KEYS[0]]).is_error("CLUSTERDOWN"));
    }
}

#[test]
fn a_master_that_returns_under_another_id_is_replaced() {
    let mut world = start(1);
    let (old, keys) = (id(&world, 0), world.keys(3));
    world.kill(0);
    world.wipe(0);
    world.start(0);
    world.expect(2 * TIMEOUT, "a failover", |world| serving(world, 0) == [3]);
    assert!(id(&world, 0) != old && keys > Some(0) && world.keys(3) >= keys);
}

#[test]
fn a_silent_master_is_replaced_within_half_a_second_of_the_timeout() {
    for seed in 1..=4 {
        let mut world = start(seed);
        world.run_ms(seed * 270);
        world.power_off(0);
        world.run_ms(TIMEOUT - 10);
        assert!(!world.is_master(3));
        world.expect(10 + 500, "a failover", |world| serving(world, 0) == [3]);
    }
}

#[test]
fn the_cluster_recovers_from_overlapping_address_link_and_disk_faults() {
    use chaos::Fault::{FullDisk, Kill, NewAddress, Partition, Reset, StalledDisk, SwapAddresses};
    for seed in 1..=3 {
        let options = Options { hardware: chaos::hardware(seed), ..Options::default() };
        let faults = vec![
            NewAddress,
            SwapAddresses,
            SwapAddresses,
            Reset,
            Partition,
            Kill,
            FullDisk,
            StalledDisk,
        ];
        let mut world = super::chaos::run_with(&options, faults);
        settle(&mut world, 1000);
        world.assert_clean();
    }
}
