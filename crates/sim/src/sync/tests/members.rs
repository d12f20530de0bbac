//! Which nodes count, which may be promoted, and what an operator is told.

use super::stalls::{KEY, is_error, reason, serves, start};
use super::*;
use crate::{HostId, Program};
use resp::Value;

const BOTH: [Topology; 2] = [Topology::Three, Topology::Cluster];

fn stop(world: &mut World, node: HostId) {
    world.terminate(node);
    world.expect(20_000, "its exit", |world| !world.sim.is_alive(node));
}

fn add_directives(world: &mut World, node: HostId, lines: &str) {
    let text = format!("{}\n{lines}\n", world.config_text(node));
    world.write_config(node, &text);
}

fn accept_loss(world: &mut World, node: HostId) -> Value {
    match world.sentinels().pop() {
        Some(host) => world.command(host, &["SENTINEL", "FAILOVER", group::NAME, "ACCEPT-LOSS"]),
        None => world.command(node, &["CLUSTER", "FAILOVER", "ACCEPT-LOSS"]),
    }
}

#[test]
fn a_node_that_may_not_be_promoted_is_not_when_all_have_lost_their_data() {
    for topology in BOTH {
        let (mut world, shard) = start(topology, "");
        let barred = shard[1];
        stop(&mut world, barred);
        let lines = "replica-priority 0\ncluster-replica-no-failover yes\nappendonly yes";
        add_directives(&mut world, barred, lines);
        world.start(barred);
        world.must(shard[0], &["SET", KEY, "v"]);
        world.run_ms(5000);
        assert_eq!(world.keys(barred), Some(1));
        shard.iter().for_each(|node| world.kill(*node));
        world.start(barred);
        world.run_ms(8000);
        if topology == Topology::Three {
            assert!(is_error(&accept_loss(&mut world, barred), "NOGOODSLAVE"));
        }
        shard.iter().for_each(|node| world.start(*node));
        world.expect(20_000, "a master", |world| {
            shard.iter().any(|node| world.is_master(*node) && reason(world, *node).is_empty())
        });
        assert!(!world.is_master(barred), "{topology:?}");
        world.assert_clean();
    }
}

#[test]
fn a_replica_that_was_writable_does_not_count_after_a_restart() {
    let (mut world, _) = start(Topology::Two, "save 3600 1");
    world.must(1, &["CONFIG", "SET", "replica-read-only", "no"]);
    world.run_ms(500);
    stop(&mut world, 1);
    world.start(1);
    world.run_ms(5000);
    assert_eq!((world.link_up(1), reason(&world, 1)), (true, "not-member".into()));
    world.assert_clean();
}

#[test]
fn a_member_that_may_not_be_promoted_names_the_setting() {
    let (mut world, _) = start(Topology::Two, "sync-min-copies 2");
    world.must(1, &["CONFIG", "SET", "replica-priority", "0"]);
    world.kill(0);
    world.expect(10_000, "the reason", |world| reason(world, 1) == "no-candidate");
    world.must(1, &["CONFIG", "SET", "replica-priority", "100"]);
    world.expect(5000, "the promotion", |world| world.is_master(1));
    world.assert_clean();
}

#[test]
fn a_new_cluster_node_is_no_member_until_it_has_joined_a_shard() {
    let (mut world, shard) = start(Topology::Cluster, "");
    let new = world.add(Program::Node, "cluster-enabled yes\nreplication-mode sync");
    world.start(new);
    world.run_ms(200);
    world.must(new, &["CLUSTER", "MEET", &world.sim.ip(shard[0]).to_string(), "6379"]);
    world.expect(20_000, "a record", |world| field(world, new, "sync_state") == "degraded");
    let id = world.must(shard[0], &["CLUSTER", "MYID"]);
    assert_eq!([field(&world, new, "sync_member"), reason(&world, new)], ["0", "not-member"]);
    world.must(new, &["CLUSTER", "REPLICATE", id.as_str().unwrap()]);
    world.expect(20_000, "a member", |world| field(world, new, "sync_member") == "1");
    assert_eq!(field(&world, shard[0], "sync_copies"), "4");
    world.assert_clean();
}

#[test]
fn a_master_whose_disk_keeps_it_from_removing_a_replica_is_replaced() {
    let faults: [fn(&mut World, HostId); 2] = [
        |world, node| world.disk_faults(node, |faults| faults.free_bytes = Some(0)),
        |world, node| world.stall_disk(node, 60_000),
    ];
    for (topology, fault) in BOTH.into_iter().flat_map(|it| faults.map(|fault| (it, fault))) {
        let (mut world, shard) = start(topology, "sync-min-copies 1");
        world.must(shard[0], &["SET", KEY, "kept"]);
        fault(&mut world, shard[0]);
        world.kill(shard[2]);
        world.run_ms(1500);
        assert!(!world.is_master(shard[0]) || field(&world, shard[0], "sync_state") != "ok");
        serves(&mut world, shard[1]);
        assert_eq!(world.must(shard[1], &["GET", KEY]).as_str(), Some("kept"));
        world.assert_clean();
    }
}

#[test]
fn a_master_whose_disk_hangs_at_any_point_of_a_rewrite_is_replaced() {
    for delay_us in (0..6000).step_by(1500) {
        let (mut world, shard) = start(Topology::Three, "appendonly yes\nappendfsync always");
        world.must(shard[0], &["SET", KEY, "kept"]);
        world.must(shard[0], &["BGREWRITEAOF"]);
        world.run_us(delay_us);
        world.stall_disk(shard[0], 600_000);
        world.send(shard[0], &["SET", "waits", "1"]);
        world.expect(60_000, "a successor", |world| {
            shard[1..].iter().any(|it| world.is_master(*it))
        });
    }
}

#[test]
fn a_source_whose_disk_stalls_a_migration_is_replaced() {
    let (mut world, shard) = start(Topology::Cluster, "");
    world.must(shard[0], &["SET", KEY, "kept"]);
    world.disk_faults(shard[0], |faults| faults.free_bytes = Some(0));
    let target = world.masters().into_iter().find(|master| *master != shard[0]).unwrap();
    let slot = stdx::key_hash_slot(KEY.as_bytes()).to_string();
    world.must(target, &["CLUSTER", "MIGRATION", "IMPORT", &slot, &slot]);
    world.expect(30_000, "a successor", |world| !world.is_master(shard[0]));
    world.run_ms(6000);
    let owner = world.master_of(KEY).unwrap();
    assert_eq!(world.must(owner, &["GET", KEY]).as_str(), Some("kept"));
    world.assert_clean();
}

#[test]
fn a_stopping_replica_leaves_the_in_sync_set_first() {
    for topology in BOTH {
        let (mut world, shard) = start(topology, "save 3600 1");
        world.must(shard[0], &["SET", KEY, "v"]);
        world.must(shard[1], &["CONFIG", "SET", "rdb-key-save-delay", "3000000"]);
        world.terminate(shard[1]);
        for _ in 0..100 {
            let began_us = world.now_us();
            world.must(shard[0], &["SET", KEY, "v"]);
            assert!(world.now_us() - began_us < 100_000, "{topology:?}");
            world.run_ms(20);
        }
        assert!(world.sim.is_alive(shard[1]));
        world.assert_clean();
    }
}

#[test]
fn setting_the_minimum_to_one_and_back_resets_it() {
    let (mut world, _) = start(Topology::Three, "");
    world.expect(3000, "a raise", |world| field(world, 0, "sync_min_copies") == "2");
    world.kill(2);
    world.run_ms(500);
    for value in ["1", "auto"] {
        world.must(0, &["CONFIG", "SET", "sync-min-copies", value]);
    }
    world.run_ms(1000);
    let setting = world.must(0, &["CONFIG", "GET", "sync-min-copies"]);
    assert_eq!(setting.as_array().unwrap()[1].as_str(), Some("auto"));
    world.kill(0);
    serves(&mut world, 1);
    world.assert_clean();
}

#[test]
fn no_loss_is_suggested_or_accepted_while_a_member_loads() {
    for topology in BOTH {
        let (mut world, shard) =
            start(topology, "save 3600 1\ncluster-allow-replica-migration no\nsync-min-copies 1");
        shard[1..].iter().for_each(|node| stop(&mut world, *node));
        for number in 0..20 {
            world.must(shard[0], &["SET", &format!("{KEY}{number}"), "v"]);
        }
        stop(&mut world, shard[0]);
        add_directives(&mut world, shard[0], "key-load-delay 1000000");
        shard.iter().for_each(|node| world.start(*node));
        world.run_ms(12_000);
        assert_eq!(reason(&world, shard[1]), "loading", "{}", world.log_text());
        assert!(!field(&world, shard[1], "sync_remedy").contains("ACCEPT-LOSS"));
        assert!(is_error(&accept_loss(&mut world, shard[1]), "ERR A "));
        // In a cluster it is still flagged as failed, so the first replica to catch up may take over.
        world.run_ms(20_000);
        let master = *shard.iter().find(|node| world.is_master(**node)).expect("a master");
        serves(&mut world, master);
        assert_eq!(world.keys(master), Some(20));
        assert_eq!(field(&world, master, "sync_possible_loss_epoch"), "0");
        world.assert_clean();
    }
}

#[test]
fn a_healthy_start_raises_no_alarm() {
    for seed in crate::tests::seeds(6) {
        let config = "replication-mode sync\nsync-min-copies 2\nsave 3600 1".to_owned();
        let mut world = group::Options { seed, config, ..Default::default() }.build();
        for _ in 0..2 {
            for host in world.servers() {
                let ms = world.prng.below(1000);
                world.after(ms, move |world| world.start(host));
            }
            world.run_ms(1000);
            wait_for_start(&mut world, &Options::new(Topology::Three, seed)).unwrap();
            world.run_ms(6000);
            for alarm in ["foreign-sentinel", "+sync-blocked", "mixed-modes", "too-few-voters"] {
                assert!(world.lines(None, alarm).is_empty(), "{alarm}\n{}", world.log_text());
            }
            world.servers().into_iter().rev().for_each(|host| world.terminate(host));
            world.run_ms(10_000);
        }
        world.assert_clean();
    }
}

#[test]
fn min_replicas_to_write_is_named_when_it_blocks() {
    let (mut world, _) = start(Topology::Two, "min-replicas-to-write 1");
    world.kill(1);
    world.run_ms(3000);
    assert_eq!(
        [field(&world, 0, "sync_state"), reason(&world, 0)],
        ["blocked", "too-few-replicas"]
    );
    assert!(is_error(&accept_loss(&mut world, 0), "ERR"));
    world.must(0, &["CONFIG", "SET", "sync-min-copies", "2"]);
    world.run_ms(500);
    assert!(field(&world, 0, "sync_remedy").contains("CONFIG SET min-replicas-to-write 0"));
    world.must(0, &["CONFIG", "SET", "sync-min-copies", "1", "min-replicas-to-write", "0"]);
    serves(&mut world, 0);
    world.assert_clean();
}

const DURABLE_PAIR: &str = "appendonly yes\nappendfsync always\nsync-min-copies 2";

fn has_sealed(world: &World) -> bool {
    world.lines(None, "Most").iter().any(|line| line.text.contains("sealing"))
}

fn serves_after_repair(mut world: World) {
    let epoch = field(&world, 1, "sync_epoch");
    crate::chaos::repair_all(&mut world);
    world.expect(30_000, "both copies", |world| {
        (0..2).all(|node| field(world, node, "sync_state") == "ok")
    });
    world.expect(10_000, "a record with the new voters", |world| {
        field(world, 1, "sync_epoch") != epoch
    });
    world.assert_clean();
}

#[test]
fn no_seal_begins_while_a_member_is_known_to_have_a_failing_disk() {
    let (mut world, _) = start(Topology::Two, DURABLE_PAIR);
    world.disk_faults(1, |faults| faults.free_bytes = Some(0));
    world.kill(0);
    world.expect(20_000, "the error", |world| reason(world, 1) == "disk-error");
    world.start(0);
    world.run_ms(5000);
    replace_sentinels(&mut world);
    world.run_ms(10_000);
    assert!(!has_sealed(&world));
    serves_after_repair(world);
}

#[test]
fn a_seal_that_waits_for_a_disk_names_it() {
    let (mut world, _) = start(Topology::Two, DURABLE_PAIR);
    world.disk_faults(1, |faults| faults.free_bytes = Some(0));
    replace_sentinels(&mut world);
    world.expect(20_000, "the seal", has_sealed);
    world.run_ms(500);
    world.kill(0);
    world.start(0);
    world.expect(20_000, "the advice", |world| {
        field(world, 0, "sync_remedy").contains("Repair the disk of 10.0.0.2")
    });
    serves_after_repair(world);
}

#[test]
fn a_read_is_not_carried_to_a_successor_that_has_restarted_empty() {
    let (mut world, _) = start(Topology::Two, "");
    world.must(0, &["SET", KEY, "v"]);
    // The successor is never appointed, so the old master keeps carrying its clients' commands.
    world.disk_faults(1, |faults| faults.free_bytes = Some(0));
    world.must(2, &["SENTINEL", "FAILOVER", group::NAME, "COORDINATED"]);
    world.expect(3000, "the handover", |world| world.is_master(1) && !world.is_master(0));
    world.run_ms(20);
    world.kill(1);
    world.start(1);
    world.run_ms(50);
    let reply = world.command(0, &["GET", KEY]);
    assert!(is_error(&reply, "IOERR"), "{reply:?}");
}
