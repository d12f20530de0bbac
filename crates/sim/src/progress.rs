//! Scenarios in which a peer is slow, busy or silent, in groups and clusters and in both replication modes.

use crate::sync::Mode;
use crate::{HostId, World, cluster, group};
use resp::Value;

const MODES: [Mode; 2] = [Mode::Async, Mode::Sync];
const TIMEOUT_MS: u64 = 12_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    ByAddress,
    ByName,
    Cluster,
}

fn copies(world: &World, master: HostId) -> String {
    world.replication(master).get("sync_copies").map(ToString::to_string).unwrap_or_default()
}

/// Servers with the default timers and a long failure timeout. Host 0 is the master of the key `b`. Also returns its replica.
fn start(shape: Shape, mode: Mode, config: &str) -> (World, HostId) {
    let config = format!("{mode}\ndatabases 1\nthreads 1\n{config}");
    let (mut world, replica) = if shape == Shape::Cluster {
        let options =
            cluster::Options { node_timeout: TIMEOUT_MS, config, clients: 0, ..Default::default() };
        (options.start(), 3)
    } else {
        let by_name = shape == Shape::ByName;
        let options = group::Options {
            nodes: 2,
            down_after: TIMEOUT_MS,
            config,
            by_name,
            ..Default::default()
        };
        let mut world = options.build();
        for host in world.sentinels().into_iter().filter(|_| by_name) {
            world.edit_config(host, |text| format!("{text}sentinel announce-hostnames yes\n"));
        }
        world.servers().into_iter().for_each(|host| world.start(host));
        world.expect(30_000, "a whole group", |world| group::is_whole(world).is_ok());
        (world, 1)
    };
    world.expect(30_000, "all copies", |world| {
        mode == Mode::Async || world.masters().into_iter().all(|node| copies(world, node) == "2")
    });
    (world, replica)
}

/// How long a write takes, in milliseconds.
fn write(world: &mut World) -> u64 {
    let start_us = world.now_us();
    world.must(0, &["INCR", "b"]);
    (world.now_us() - start_us) / 1000
}

#[test]
fn a_replica_that_is_always_late_leaves_until_it_is_prompt() {
    for shape in [Shape::ByAddress, Shape::Cluster] {
        let (mut world, replica) = start(shape, Mode::Sync, "save \"\"");
        world.slow(replica, 350_000);
        let mut delayed = 0;
        for _ in 0..60 {
            delayed += u32::from(write(&mut world) > 100);
            world.run_ms(330);
        }
        assert!((3..=7).contains(&delayed), "{shape:?}: {delayed} writes were delayed");
        assert_eq!(copies(&world, 0), "1");
        world.slow(replica, 0);
        world.expect(20_000, "its return", |world| copies(world, 0) == "2");
    }
}

#[test]
fn a_late_replica_that_is_needed_blocks_nothing() {
    let (mut world, replica) = start(Shape::ByAddress, Mode::Sync, "save \"\"\nsync-min-copies 2");
    world.slow(replica, 350_000);
    assert!((0..15).all(|_| write(&mut world) >= 700));
    world.assert_clean();
}

#[test]
fn a_replica_that_is_receiving_a_large_value_stays() {
    for shape in [Shape::ByAddress, Shape::Cluster] {
        let (mut world, replica) = start(shape, Mode::Sync, "save \"\"");
        // One socket buffer per delay is 5 MB a second.
        world.slow(replica, 50_000);
        let (start_us, value) = (world.now_us(), "x".repeat(12 << 20));
        let reply = world.send(0, &["SET", "b", &value]);
        world.log.pop();
        world.expect(9000, "the reply", |world| {
            assert_ne!(copies(world, 0), "1", "{shape:?}");
            reply.borrow().is_some()
        });
        assert!(world.now_us() - start_us > 2_000_000);
        assert_eq!(world.keys(replica), Some(1));
    }
}

#[test]
fn a_silent_master_keeps_its_place_for_the_whole_timeout() {
    for shape in [Shape::ByAddress, Shape::Cluster] {
        let (mut world, replica) = start(shape, Mode::Sync, "save \"\"");
        // A sentinel renews a silent connection only if it is older than 15 s.
        world.run_ms(15_000);
        world.stall(0);
        assert!(!world.run_until(TIMEOUT_MS - 500, |world| world.is_master(replica)), "{shape:?}");
        world.expect(TIMEOUT_MS, "a successor", |world| world.is_master(replica));
    }
}

#[test]
fn a_replica_follows_a_master_that_has_moved() {
    for shape in [Shape::ByName, Shape::ByAddress, Shape::Cluster] {
        for mode in MODES {
            let (mut world, replica) = start(shape, mode, "appendonly yes\nappendfsync always");
            write(&mut world);
            world.run_ms(3000);
            world.power_off(0);
            world.set_address(0, [10, 1, 0, 1].into());
            world.run_ms(2000);
            world.start(0);
            world.expect(14_000, &format!("one history: {shape:?}, {mode:?}"), |world| {
                let id = |node| world.position(node).map(|(id, _)| id);
                let is_linked = |from: HostId, to| {
                    let mut links = world.sim.connections().into_iter();
                    world.link_up(from)
                        && !links.any(|link| {
                            (link.client, link.server) == (from, to) && link.is_retransmitting
                        })
                };
                id(0) == id(replica) && (is_linked(replica, 0) || is_linked(0, replica))
            });
            let master = if world.is_master(0) { 0 } else { replica };
            world.run_ms(3000);
            world.must(master, &["SET", "{b}after", "1"]);
            world.expect(1000, "the write", |world| {
                (world.keys(0), world.keys(replica)) == (Some(2), Some(2))
            });
        }
    }
}

#[test]
fn a_partitioned_link_to_a_name_stays() {
    let (mut world, replica) = start(Shape::ByName, Mode::Async, "save \"\"");
    world.partition(&[0], &[replica]);
    assert!(!world.run_until(20_000, |world| !world.link_up(replica)));
    world.assert_clean();
}

#[test]
fn a_migration_waits_for_a_replica_that_is_catching_up() {
    for mode in MODES {
        let (mut world, _) = start(Shape::Cluster, mode, "save \"\"");
        for key in 0..60 {
            world.must(0, &["SETRANGE", &format!("{{b}}{key}"), "200000", "x"]);
        }
        // The target's replica gets 2.5 MB a second.
        world.slow(4, 100_000);
        let slot = stdx::key_hash_slot(b"b");
        cluster::migrate(&mut world, &[(slot, slot)], None, 1);
        world.expect(20_000, "the new owner", |world| cluster::serving(world, slot) == [1]);
        assert_eq!(world.keys(4), Some(60), "{mode:?}");
        assert_eq!(world.must(1, &["STRLEN", "{b}0"]), Value::Int(200_001));
    }
}
