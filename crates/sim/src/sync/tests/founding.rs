//! A group is founded only where none exists, and members are found wherever they are.

use super::stalls::{KEY, is_error, reason, serves, start};
use super::*;
use crate::{HostId, Program};
use resp::Value;
use std::net::IpAddr;

fn switch_over(world: &mut World) -> HostId {
    world.must(world.sentinels()[0], &["SENTINEL", "FAILOVER", group::NAME]);
    world.expect(5000, "a switchover", |world| !world.is_master(0));
    world.run_ms(3000);
    world.masters()[0]
}

fn named(world: &mut World, sentinel: HostId) -> Option<HostId> {
    let reply = world.command(sentinel, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", group::NAME]);
    world.host_at(reply.as_array()?[0].as_str()?)
}

/// Three nodes. The first has handed over and been removed.
fn without_first_node() -> (World, HostId) {
    let (mut world, _) = start(Topology::Three, "");
    world.must(0, &["SET", KEY, "kept"]);
    let master = switch_over(&mut world);
    world.kill(0);
    world.wipe(0);
    world.run_ms(1000);
    assert_eq!(field(&world, master, "sync_copies"), "2");
    (world, master)
}

#[test]
fn survivors_are_heard_before_an_empty_node_founds_a_group() {
    // They reach only the empty node, or only the sentinels, and they may not notice at once that the old ones are gone.
    for (moves, is_silent) in [(true, false), (true, true), (false, false), (false, true)] {
        let (mut world, master) = without_first_node();
        for (number, sentinel) in (1..).zip(world.sentinels()) {
            if is_silent {
                world.power_off(sentinel)
            } else {
                world.kill(sentinel)
            }
            world.wipe(sentinel);
            if moves {
                world.set_address(sentinel, IpAddr::from([10, 0, 9, number]));
            }
        }
        if !moves {
            world.partition(&[0], &[1, 2]);
        }
        let proposals = world.lines(Some(0), "Proposing").len();
        world.servers().into_iter().for_each(|host| world.start(host));
        world.run_ms(6000);
        assert_eq!(world.lines(Some(0), "Proposing").len(), proposals, "{}", world.log_text());
        world.heal_all();
        world.expect(20_000, "three copies", |world| field(world, master, "sync_copies") == "3");
        assert_eq!(world.must(0, &["GET", KEY]).as_str(), Some("kept"));
        world.assert_clean();
    }
}

#[test]
fn a_group_that_began_empty_stops_when_it_meets_the_older_one() {
    let (mut world, master) = without_first_node();
    let new_side: Vec<HostId> = [0].into_iter().chain(world.sentinels()).collect();
    world.partition(&[1, 2], &new_side);
    replace_sentinels(&mut world);
    serves(&mut world, 0);
    world.run_ms(3000);
    world.heal_all();
    world.expect(10_000, "both sides report it", |world| {
        [0, master].iter().all(|node| reason(world, *node) == "split-group")
    });
    for _ in 0..10 {
        assert!(is_error(&world.command(0, &["GET", KEY]), "NOREPLICAS split-group"));
        let value = world.must(master, &["GET", KEY]);
        assert_eq!(value.as_str(), Some("kept"), "{}", world.log_text());
        world.run_ms(1000);
    }
    assert_eq!(field(&world, 0, "sync_member"), "0");
    world.kill(0);
    world.wipe(0);
    replace_sentinels(&mut world);
    world.expect(20_000, "the remedy works", |world| {
        field(world, master, "sync_copies") == "3" && reason(world, master).is_empty()
    });
    world.assert_clean();
}

#[test]
fn no_group_is_founded_while_a_known_node_is_silent() {
    let (mut world, _) = start(Topology::Two, "save 3600 1");
    world.must(0, &["SET", KEY, "kept"]);
    let sentinels = world.sentinels();
    world.kill(0);
    world.wipe(0);
    sentinels.iter().for_each(|host| world.kill(*host));
    world.terminate(1);
    world.expect(10_000, "its exit", |world| !world.sim.is_alive(1));
    for host in sentinels {
        let config = world.config_text(host);
        world.wipe(host);
        world.write_config(host, &config);
        world.start(host);
    }
    world.start(0);
    world.run_ms(15_000);
    assert!(field(&world, 0, "sync_detail").contains("10.0.0.2:6379"), "{}", world.replication(0));
    assert!(is_error(&world.command(0, &["GET", KEY]), "NOREPLICAS no-record"));
    world.assert_clean();
}

#[test]
fn sentinels_do_not_name_an_empty_replica_at_the_masters_address() {
    let (mut world, _) = start(Topology::Two, "");
    assert_eq!(switch_over(&mut world), 1);
    world.stall(0);
    world.kill(1);
    world.wipe(1);
    world.start(1);
    for _ in 0..100 {
        assert_eq!(named(&mut world, 2), None);
        let state = world.must(2, &["SENTINEL", "MASTER", group::NAME]);
        let mut words = state.as_array().unwrap().iter().filter_map(Value::as_str);
        assert!(words.any(|word| word.starts_with("s_down,")));
        world.run_ms(20);
    }
    world.resume(0);
    serves(&mut world, 0);
    world.run_ms(100);
    assert_eq!(named(&mut world, 2), Some(0));
    world.assert_clean();
}

#[test]
fn a_new_replica_of_a_former_master_joins_and_other_chains_stay() {
    let (mut world, _) = start(Topology::Three, "");
    let master = switch_over(&mut world);
    let [stray, chained] = [0, 3 - master].map(|above| {
        let config = format!("replication-mode sync\nreplicaof {} 6379", world.sim.ip(above));
        let node = world.add(Program::Node, &config);
        world.start(node);
        node
    });
    world.expect(10_000, "a new member", |world| field(world, stray, "sync_member") == "1");
    world.run_ms(3000);
    assert_eq!(world.follows(chained), Some(3 - master));
    assert!(field(&world, chained, "sync_remedy").contains("REPLICAOF"));
    world.assert_clean();
}

#[test]
fn a_sole_member_is_found_at_a_new_address() {
    for topology in [Topology::Two, Topology::Cluster] {
        let (mut world, shard) =
            start(topology, "appendonly yes\nappendfsync always\nsync-min-copies 1");
        let master = shard[0];
        shard[1..].iter().for_each(|node| world.kill(*node));
        world.expect(5000, "one copy", |world| field(world, master, "sync_state") == "degraded");
        world.must(master, &["SET", KEY, "kept"]);
        world.kill(master);
        world.set_address(master, IpAddr::from([10, 0, 9, 1]));
        world.start(master);
        serves(&mut world, master);
        assert_eq!(world.must(master, &["GET", KEY]).as_str(), Some("kept"));
        world.run_ms(2000);
        assert!(world.sentinels().into_iter().all(|host| named(&mut world, host) == Some(master)));
        world.assert_clean();
    }
}

/// Restarts the nodes with empty directories. In a cluster only `nodes.conf` tells which shard a node belongs to.
fn return_without_files(world: &mut World, nodes: &[HostId]) {
    nodes.iter().for_each(|node| world.kill(*node));
    for &node in nodes {
        let kept = world.sim.disk(node).read_file("nodes.conf").map(<[u8]>::to_vec);
        world.wipe(node);
        kept.iter().for_each(|text| world.sim.disk(node).write_file("nodes.conf", text));
        world.start(node);
    }
}

#[test]
fn a_cache_whose_nodes_return_without_files_serves_and_announces_the_loss() {
    for topology in [Topology::Two, Topology::Three, Topology::Cluster] {
        let (mut world, shard) = start(topology, "");
        world.run_ms(1000);
        return_without_files(&mut world, &shard);
        world.expect(20_000, "the whole shard", |world| {
            shard.iter().all(|node| field(world, *node, "sync_state") == "ok")
        });
        assert_ne!(field(&world, shard[0], "sync_possible_loss_epoch"), "0");
        assert!(!world.lines(None, "+possible-loss").is_empty());
        world.assert_clean();
    }
}

#[test]
fn empty_nodes_replace_no_group_that_may_have_data() {
    let causes: [fn(&mut World); 4] = [
        // A volume has failed to mount, and the configuration with it.
        |world| _ = world.must(1, &["CONFIG", "SET", "save", "3600 1"]),
        |world| _ = world.must(0, &["CONFIG", "SET", "appendonly", "yes"]),
        // An address does not answer.
        |world| world.after(1000, |world| world.partition(&[1], &world.servers())),
        |world| {
            world.after(1000, |world| {
                for sentinel in [2, 3] {
                    world.kill(sentinel);
                    world.wipe(sentinel);
                    world.start(sentinel);
                }
            });
        },
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let (mut world, shard) = start(Topology::Two, "");
        cause(&mut world);
        world.run_ms(999);
        return_without_files(&mut world, &shard);
        world.run_ms(20_000);
        assert!(is_error(&world.command(0, &["SET", KEY, "v"]), "NOREPLICAS"), "cause {number}");
        assert!(field(&world, 0, "sync_remedy").contains("ACCEPT-LOSS"), "cause {number}");
        world.assert_clean();
    }
}

#[test]
fn a_master_that_is_replaced_while_it_switches_the_mode_on_joins_its_successor() {
    const ORDER: [&str; 4] = ["CONFIG", "SET", "replication-mode", "sync"];
    for seed in crate::tests::seeds(6) {
        let options = Options { timeout_ms: 300, ..Options::new(Topology::Three, seed) };
        let mut world = options.start_in(Mode::Async);
        wait_for_start(&mut world, &Options { mode: Mode::Async, ..options.clone() }).unwrap();
        world.send(0, &ORDER);
        world.run_ms(4 * seed % 46);
        world.stall(0);
        world.run_ms(950);
        world.resume(0);
        world.run_ms(200);
        let is_whole = |world: &mut World| {
            for master in world.masters() {
                if field(world, master, "replication_mode") != "sync" {
                    world.send(master, &ORDER);
                }
            }
            crate::sync::recovery::is_whole(world, &options)
        };
        crate::chaos::settle(&mut world, 20_000, 1000, is_whole).unwrap();
        world.assert_clean();
    }
}

#[test]
fn the_last_order_sets_the_mode_when_an_earlier_one_commits_late() {
    for (mode, last, first) in [(Mode::Sync, "sync", "async"), (Mode::Async, "async", "sync")] {
        let options = Options { mode, ..Options::new(Topology::Two, 1) };
        let mut world = options.start_in(mode);
        wait_for_start(&mut world, &options).unwrap();
        world.run_ms(3000);
        let (sentinels, proposals) = (world.sentinels(), world.lines(Some(0), "Proposing").len());
        world.must(0, &["CONFIG", "SET", "replication-mode", first]);
        world.expect(5000, "the proposal", |world| {
            world.lines(Some(0), "Proposing").len() > proposals
        });
        sentinels.iter().for_each(|host| world.stall_disk(*host, 800));
        world.must(0, &["CONFIG", "SET", "replication-mode", last]);
        world.run_ms(200);
        assert_eq!(field(&world, 0, "replication_mode"), last);
        assert_eq!(field(&world, 0, "replication_mode_pending"), first);
        world.run_ms(8000);
        for node in world.nodes() {
            assert_eq!(field(&world, node, "replication_mode"), last, "{}", world.log_text());
            assert_eq!(field(&world, node, "replication_mode_pending"), "");
        }
        world.assert_clean();
    }
}

#[test]
fn a_replaced_master_drops_its_order_to_switch_the_mode_off() {
    let (mut world, _) = start(Topology::Two, "");
    let others: Vec<HostId> = [1].into_iter().chain(world.sentinels()).collect();
    world.partition(&[0], &others);
    world.must(0, &["CONFIG", "SET", "replication-mode", "async"]);
    assert_eq!(field(&world, 0, "replication_mode_pending"), "async");
    serves(&mut world, 1);
    world.heal_all();
    world.expect(20_000, "two copies", |world| field(world, 1, "sync_copies") == "2");
    assert_eq!(field(&world, 0, "replication_mode"), "sync");
    assert_eq!(field(&world, 0, "replication_mode_pending"), "");
    world.assert_clean();
}

#[test]
fn a_moved_member_finds_a_moved_sentinel_through_another() {
    let (mut world, _) = start(Topology::Two, "appendonly yes\nappendfsync always");
    let sentinels = world.sentinels();
    world.kill(1);
    world.expect(5000, "one copy", |world| field(world, 0, "sync_state") == "degraded");
    world.must(0, &["SET", KEY, "kept"]);
    // The sentinels meet on the other node while the only member is down.
    world.kill(0);
    world.start(1);
    world.kill(sentinels[0]);
    world.set_address(sentinels[0], IpAddr::from([10, 0, 9, 2]));
    world.start(sentinels[0]);
    world.run_ms(5000);
    world.kill(1);
    world.kill(sentinels[2]);
    world.set_address(0, IpAddr::from([10, 0, 9, 1]));
    world.start(0);
    serves(&mut world, 0);
    assert_eq!(world.must(0, &["GET", KEY]).as_str(), Some("kept"));
    world.assert_clean();
}

#[test]
fn a_master_that_has_lost_a_member_and_most_voters_names_the_last_resort() {
    // The member is in the record, or only in a proposal that no voter has stored.
    for is_committed in [true, false] {
        let minimum = if is_committed { "sync-min-copies 2" } else { "" };
        let (mut world, _) = start(Topology::Two, minimum);
        let sentinels = world.sentinels();
        if !is_committed {
            world.kill(1);
            world.expect(5000, "one copy", |world| field(world, 0, "sync_state") == "degraded");
            let proposals = world.lines(Some(0), "Proposing").len();
            sentinels[1..].iter().for_each(|host| world.stall_disk(*host, 2500));
            world.start(1);
            world.expect(2400, "the proposal", |world| {
                world.lines(Some(0), "Proposing").len() > proposals
            });
        }
        for host in [1, sentinels[1], sentinels[2]] {
            world.kill(host);
            world.wipe(host);
            world.start(host);
        }
        world.run_ms(10_000);
        assert!(
            field(&world, 0, "sync_remedy").contains("ACCEPT-LOSS"),
            "{}",
            world.replication(0)
        );
        world.must(sentinels[0], &["SENTINEL", "FAILOVER", group::NAME, "ACCEPT-LOSS"]);
        world.expect(20_000, "two copies", |world| field(world, 0, "sync_state") == "ok");
        world.assert_clean();
    }
}
