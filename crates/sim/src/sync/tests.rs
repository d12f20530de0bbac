//! Scenarios that random seeds rarely reach, and proof that the checks fail without `sync` mode.

mod auto;
mod founding;
mod members;
mod reads;
mod stalls;

use super::promise::Promise;
use super::recovery::{field, recover_and_audit, wait_for_start};
use super::{Mode, Options, Persistence, Topology, run};
use crate::{Report, World, group};

/// Two nodes under load go through `faults`, and must recover without any loss.
fn survives(faults: fn(&mut World)) {
    for seed in crate::tests::seeds(6) {
        let options =
            Options { persistence: Persistence::Always, ..Options::new(Topology::Two, seed) };
        let mut world = options.start();
        let promise = Promise::watch(&mut world, &options);
        wait_for_start(&mut world, &options).unwrap();
        world.must(0, &["CONFIG", "SET", "sync-min-copies", "1"]);
        options.add_clients(&mut world);
        world.run_ms(1000);
        faults(&mut world);
        if let Err(why) = recover_and_audit(&mut world, &options, &promise) {
            world.violation(why);
        }
        world.assert_clean();
        assert!(!promise.borrow().is_void());
    }
}

fn fail_over(world: &mut World, from: usize) {
    world.kill(from);
    world.expect(5000, "a successor", |world| field(world, 1 - from, "sync_state") == "degraded");
    world.run_ms(500);
}

fn replace_sentinels(world: &mut World) {
    for sentinel in world.sentinels() {
        world.kill(sentinel);
        world.wipe(sentinel);
    }
    world.servers().into_iter().for_each(|host| world.start(host));
}

#[test]
fn new_sentinels_and_an_empty_first_master_find_the_real_one() {
    survives(|world| {
        fail_over(world, 0);
        world.wipe(0);
        world.kill(1);
        replace_sentinels(world);
    });
}

#[test]
fn new_sentinels_find_a_former_master_that_is_no_member() {
    survives(|world| {
        fail_over(world, 0);
        world.start(0);
        world.expect(10_000, "two copies", |world| field(world, 0, "sync_state") == "ok");
        fail_over(world, 1);
        replace_sentinels(world);
    });
}

#[test]
fn a_seal_completes_although_a_lost_proposal_leaves_out_the_master() {
    survives(|world| {
        world.partition(&[0], &world.sentinels());
        // The proposal is saved, and must not be committed within the same step of the world.
        for _ in 0..25_000 {
            if !world.lines(Some(1), "Proposing").is_empty() {
                break;
            }
            world.run_us(200);
        }
        assert!(!world.lines(Some(1), "Proposing").is_empty());
        world.partition(&[1], &world.sentinels());
        world.run_ms(5);
        world.kill(1);
        replace_sentinels(world);
        world.heal_all();
    });
}

#[test]
fn a_removal_that_reached_no_voter_is_no_reason_to_accept_a_loss() {
    survives(|world| {
        world.must(0, &["CONFIG", "SET", "appendfsync", "no"]);
        world.run_ms(300);
        let proposals = world.lines(Some(0), "Proposing").len();
        world.partition(&[0], &world.sentinels());
        world.kill(1);
        world
            .expect(5000, "a removal", |world| world.lines(Some(0), "Proposing").len() > proposals);
        world.power_off(0);
        world.heal_all();
        world.start(0);
        world.run_ms(5000);
        assert_eq!(field(world, 0, "sync_reason"), "missing-member");
    });
}

/// The election ends while the old master may still answer reads.
#[test]
fn a_successor_waits_out_the_lease() {
    survives(|world| {
        world.stop_clients();
        for sentinel in world.sentinels() {
            world
                .must(sentinel, &["SENTINEL", "SET", group::NAME, "down-after-milliseconds", "40"]);
        }
        world.run_ms(500);
        world.must(0, &["GET", "key"]);
        world.partition(&[0], &world.servers());
        world.expect(5000, "a successor", |world| world.is_master(1));
        world.must(1, &["SET", "key", "new"]);
        let read = world.send(0, &["GET", "key"]);
        world.run_ms(500);
        assert_ne!(read.take(), Some(resp::Value::Null), "a stale read");
        world.heal_all();
    });
}

#[test]
fn a_failing_disk_leaves_the_votes_as_they_were() {
    survives(|world| {
        let votes =
            |world: &World| world.sim.disk(2).read_file("redoubt-votes-26379").unwrap().to_vec();
        let before = votes(world);
        world.disk_faults(2, |faults| faults.sync_fails = true);
        fail_over(world, 0);
        assert_eq!(votes(world), before);
        crate::chaos::repair_all(world);
    });
}

#[test]
fn a_key_that_expires_during_a_pause_stays_expired() {
    survives(|world| {
        world.step_clock(1, -60_000);
        world.must(0, &["SET", "key", "value", "PX", "200"]);
        world.must(0, &["CLIENT", "PAUSE", "5000", "WRITE"]);
        world.run_ms(300);
        assert_eq!(world.must(0, &["GET", "key"]), resp::Value::Null);
        fail_over(world, 0);
        assert_eq!(world.must(1, &["GET", "key"]), resp::Value::Null);
    });
}

#[test]
fn a_switchover_holds_one_election() {
    for seed in crate::tests::seeds(6) {
        let options = Options::new(Topology::Three, seed);
        let mut world = options.start();
        let elections = |world: &World| world.lines(None, "Asking").len();
        for _ in 0..4 {
            wait_for_start(&mut world, &options).unwrap();
            // The sentinels hear of the full in-sync set after the master.
            world.run_ms(100);
            let (before, old) = (elections(&world), world.masters());
            // The other replica hears of the vacancy before the target hears from the master.
            world.must(3, &["SENTINEL", "FAILOVER", group::NAME, "COORDINATED"]);
            world.expect(3000, "the demotion", |world| !world.is_master(old[0]));
            let target = world.follows(old[0]).unwrap();
            world.stall(target);
            world.run_ms(200);
            world.resume(target);
            world.run_ms(3000);
            assert_eq!(
                (elections(&world), world.masters()),
                (before + 1, vec![target]),
                "seed {seed}"
            );
        }
        world.assert_clean();
    }
}

#[test]
fn a_cluster_node_that_has_just_restarted_serves_once_it_is_appointed() {
    let config = "replication-mode sync\nsave \"\"".to_owned();
    let mut world = crate::cluster::Options {
        masters: 3,
        replicas: 1,
        node_timeout: 5000,
        config,
        clients: 0,
        ..Default::default()
    }
    .start();
    let is_ok = |world: &World, node| field(world, node, "sync_state") == "ok";
    world.expect(20_000, "records", |world| {
        world.nodes().into_iter().all(|node| is_ok(world, node))
    });
    let master = world.follows(5).unwrap();
    world.kill(5);
    world.start(5);
    world.expect(1000, "its return", |world| is_ok(world, 5));
    world.kill(master);
    world.expect(700, "its service", |world| {
        world.is_master(5) && world.cluster(5, |cluster| cluster.is_ok()) == Some(true)
    });
}

#[test]
fn a_restart_does_not_announce_an_old_loss_again() {
    let options = Options { persistence: Persistence::Off, ..Options::new(Topology::Two, 1) };
    let mut world = options.start();
    let mut restart = |hosts: &[usize]| {
        wait_for_start(&mut world, &options).unwrap();
        hosts.iter().for_each(|host| world.kill(*host));
        hosts.iter().for_each(|host| world.start(*host));
        world.run_ms(8000);
        world.lines(None, "+possible-loss").len()
    };
    let announced = restart(&[0, 1]);
    assert!(announced > 0);
    assert_eq!(restart(&[1, 2]), announced);
}

#[test]
fn random_seeds_keep_the_promise() {
    for seed in crate::tests::seeds(8) {
        for topology in [Topology::Three, Topology::Two, Topology::Cluster] {
            run(&Options::new(topology, seed)).assert_clean();
        }
    }
}

#[test]
fn the_same_checks_find_losses_in_async_mode() {
    let kinds = ["acknowledged writes lost", "reads that were stale", "reads of writes later lost"];
    for topology in [Topology::Three, Topology::Two, Topology::Cluster] {
        let mut total = Report::default();
        let has_found_all = (1..60).any(|seed| {
            let options = Options::new(topology, seed);
            let mut world = run(&Options { mode: Mode::Async, ends_in_disaster: false, ..options });
            if !world.is_clean() {
                total.add(world.report());
            }
            kinds.iter().all(|kind| total.get(kind) > 0)
        });
        assert!(has_found_all, "{topology:?}\n{total}");
    }
}

#[test]
fn an_aof_that_the_shutdown_repairs_counts_as_complete() {
    survives(|world| {
        fail_over(world, 0);
        world.disk_faults(1, |faults| faults.free_bytes = Some(0));
        // More than the space that the AOF has in advance.
        world.send(1, &["EVAL", "redis.call('set', 'large', string.rep('x', 2^21))", "0"]);
        world.expect(5000, "the error", |world| field(world, 1, "sync_reason") == "disk-error");
        world.disk_faults(1, |faults| faults.free_bytes = None);
        world.terminate(1);
        world.expect(20_000, "the exit", |world| !world.sim.is_alive(1));
    });
}
