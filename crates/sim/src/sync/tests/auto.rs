//! Moments at which a group under `replication-mode auto` must stay in sync mode, or leave it in order.

use super::stalls::{KEY, serves};
use super::*;
use crate::{HostId, cluster};

/// A protected group, and the master of [`KEY`], which is set.
fn start(topology: Topology) -> (World, HostId) {
    let config = "replication-mode auto\nappendonly yes\ndatabases 1".into();
    let mut world = match topology {
        Topology::Cluster => {
            let (masters, replicas, node_timeout) = (3, 1, 5000);
            cluster::Options {
                masters,
                replicas,
                node_timeout,
                config,
                clients: 0,
                ..Default::default()
            }
            .start()
        }
        _ => group::Options { nodes: 2, config, ..Default::default() }.start(),
    };
    wait_for_start(&mut world, &Options::new(topology, 1)).unwrap();
    let master = world.master_of(KEY).unwrap();
    serves(&mut world, master);
    world.must(master, &["SET", KEY, "kept"]);
    (world, master)
}

fn another_master(world: &World, master: HostId) -> HostId {
    world.masters().into_iter().find(|other| *other != master).unwrap()
}

fn replica_of(world: &World, master: HostId) -> HostId {
    world.nodes().into_iter().find(|node| world.follows(*node) == Some(master)).unwrap()
}

#[test]
fn a_shard_that_leaves_sync_mode_during_a_migration_claims_its_slot() {
    let slot = stdx::key_hash_slot(KEY.as_bytes());
    for (leaves_source, after_ms) in [false, true].into_iter().flat_map(|it| [(it, 0), (it, 5)]) {
        let (mut world, source) = start(Topology::Cluster);
        let target = another_master(&world, source);
        let leaver = if leaves_source { source } else { target };
        let proposals = world.lines(Some(leaver), "Proposing").len();
        cluster::migrate(&mut world, &[(slot, slot)], None, target);
        let end_us = world.now_us() + 5_000_000;
        while world.lines(Some(leaver), "Proposing").len() == proposals {
            assert!(world.now_us() < end_us, "the migration does not begin");
            world.run_us(200);
        }
        world.run_ms(after_ms);
        world.must(leaver, &["CONFIG", "SET", "replication-mode", "async"]);
        world.run_ms(10_000);
        assert_eq!(field(&world, leaver, "replication_mode"), "async");
        let [owner] = cluster::serving(&world, slot)[..] else { panic!("{}", world.log_text()) };
        assert_eq!(world.must(owner, &["GET", KEY]).as_str(), Some("kept"));
        world.assert_clean();
    }
}

#[test]
fn a_shard_that_hears_half_of_anothers_failover_stays_in_sync_mode() {
    let (mut world, old) = start(Topology::Cluster);
    let (new, bystander) = (replica_of(&world, old), another_master(&world, old));
    let shard = [bystander, replica_of(&world, bystander)];
    world.partition(&[new], &shard);
    world.must(new, &["CLUSTER", "FAILOVER"]);
    world.expect(3000, "a switchover", |world| world.follows(old) == Some(new));
    world.run_ms(4000);
    assert!(world.lines(Some(bystander), "-sync-mode").is_empty(), "{}", world.log_text());
    world.assert_clean();
}

#[test]
fn a_replica_that_stops_with_its_master_and_sentinels_keeps_its_claim() {
    let (mut world, master) = start(Topology::Two);
    let replica = replica_of(&world, master);
    world.sentinels().into_iter().for_each(|sentinel| world.kill(sentinel));
    world.run_ms(50);
    [replica, master].into_iter().for_each(|node| world.terminate(node));
    world.expect(15_000, "both to exit", |world| {
        world.nodes().iter().all(|node| !world.sim.is_running(*node))
    });
    world.servers().into_iter().filter(|host| *host != master).for_each(|host| world.start(host));
    serves(&mut world, replica);
    assert_eq!(world.must(replica, &["GET", KEY]).as_str(), Some("kept"));
    assert!(world.lines(None, "+possible-loss").is_empty());
    world.assert_clean();
}

#[test]
fn a_failover_that_is_ordered_while_the_group_enters_sync_mode_is_carried_out() {
    for after_us in (0..16_000).step_by(500) {
        let config = "replication-mode auto".into();
        let mut world = group::Options { nodes: 2, config, ..Default::default() }.start();
        while world.lines(Some(0), "Asking the voters for epoch 1").is_empty() {
            assert!(world.now_us() < 30_000_000, "the group does not enter sync mode");
            world.run_us(200);
        }
        world.run_us(after_us);
        world.must(world.sentinels()[0], &["SENTINEL", "FAILOVER", group::NAME]);
        world.expect(5000, "a switchover", |world| world.masters() == [1]);
        world.assert_clean();
    }
}
