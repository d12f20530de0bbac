//! Cluster scenarios, including some that random runs would take long to find.

use super::moves::{self, Step};
use super::{KEYS, Options, id, migrate, serving, settle};
use crate::World;
use cluster::Cluster;

fn is_ok(world: &World, host: usize) -> bool {
    world.cluster(host, Cluster::is_ok) == Some(true)
}

#[test]
fn a_killed_master_is_replaced_and_comes_back_as_a_replica() {
    let mut world = Options::default().start();
    world.run_ms(2000);
    world.kill(0);
    world.expect(6000, "a failover", |world| serving(world, 0) == [3]);
    settle(&mut world, 10_000);
    moves::check_losses(&mut world);
    world.assert_clean();
    assert_eq!(world.follows(0), Some(3));
}

#[test]
fn sigterm_hands_the_slots_over_without_loss() {
    let mut world = Options { clients: 8, ..Options::default() }.start();
    world.run_ms(2000);
    world.terminate(0);
    world.expect(1000, "the exit", |world| !world.sim.is_alive(0));
    assert_eq!(serving(&world, 0), [3]);
    world.run_ms(1000);
    let audit = world.audit();
    world.assert_clean();
    assert!(
        audit.acknowledged > 100 && audit.lost.is_empty() && audit.stale.is_empty(),
        "{audit:?}"
    );
}

#[test]
fn a_minority_serves_nothing() {
    let mut world = Options::default().start();
    world.partition(&[0], &[1, 2, 3, 4, 5]);
    world.run_ms(3000);
    assert!(world.command(0, &["LLEN", &KEYS[0]]).is_error("CLUSTERDOWN"));
    world.run_ms(6000);
    assert!(is_ok(&world, 1));
    world.heal_all();
    settle(&mut world, 20_000);
    world.assert_clean();
}

#[test]
fn a_stalled_or_suspended_master_does_not_serve_when_it_wakes() {
    for fault in [World::stall, World::suspend] {
        let mut world = Options::default().start();
        fault(&mut world, 0);
        world.run_ms(8000);
        assert!(world.is_master(3));
        world.resume(0);
        let reply = world.command(0, &["DEL", &KEYS[0]]);
        assert!(reply.is_error("CLUSTERDOWN") || reply.is_error("MOVED"), "{reply:?}");
        settle(&mut world, 20_000);
        world.assert_clean();
    }
}

#[test]
fn an_orphaned_master_gets_a_replica() {
    let mut world = Options { replicas: 2, ..Options::default() }.start();
    world.kill(3);
    world.kill(6);
    world.expect(20_000, "a migrated replica", |world| {
        (3..9).any(|host| world.follows(host) == Some(0) && world.link_up(host))
    });
    world.run_ms(1000);
    let view = world.cluster(0, Cluster::status).unwrap();
    assert_eq!(view.iter().filter(|node| node.master == id(&world, 0)).count(), 3);
}

/// The source gives slots away and dies. Its replica, which does not know that, is elected, and the news
/// travels slowly. The masters that voted for it must refuse the target's late claim.
#[test]
fn masters_that_voted_for_a_successor_refuse_a_claim_of_its_slots() {
    let (target, source, successor) = (0, 1, 6);
    let mut world = Options { masters: 5, ..Options::default() }.start();
    world.every(10, moves::check_single_owner);
    world.run_ms(2000);
    migrate(&mut world, &[(4000, 5200)], None, target);
    assert_eq!(
        moves::run_to_step(&mut world, source, target, Step::Claiming, 4000),
        Some(Step::Claiming)
    );
    world.kill(source);
    // The target asks nobody before its epoch is on disk.
    world.stall_disk(target, 20_000);
    let (mut seen, end_us) = (world.log.len(), world.now_us() + 20_000_000);
    while !world.log[seen..].iter().any(|line| line.text.contains("election won")) {
        assert!(world.now_us() < end_us && world.is_clean(), "{}", world.log_text());
        seen = world.log.len();
        world.run_us(50);
    }
    world.stall_disk(target, 0);
    world.slow(successor, 200_000);
    world.run_ms(1000);
    assert_eq!(serving(&world, 4500), [successor], "{}", world.log_text());
    world.heal_all();
    settle(&mut world, 20_000);
    moves::check_losses(&mut world);
    world.assert_clean();
}

#[test]
fn migrations_are_interrupted_at_every_step() {
    let mut report = crate::Report::default();
    let covered = (1..=12).any(|seed| {
        let mut world = moves::run(seed);
        world.assert_clean();
        report.add(world.report());
        Step::ALL.iter().all(|step| report.get(&format!("migrations interrupted: {step:?}")) > 0)
    });
    assert!(covered, "{report}");
}

#[test]
fn a_master_that_is_back_at_once_from_an_old_rdb_is_replaced() {
    let mut world =
        Options { config: "save \"\"".into(), clients: 0, ..Options::default() }.start();
    world.append(0, &KEYS[0], 10);
    world.must(0, &["SAVE"]);
    world.append(0, &KEYS[0], 20);
    world.run_ms(1000);
    world.kill(0);
    settle(&mut world, 20_000);
    assert_eq!(world.audit().lost.len(), 0, "{}", world.log_text());
}
