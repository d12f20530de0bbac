//! Seeds of the random run, and scenarios with a known outcome.

use super::*;
use crate::tests::seeds;

fn whole(seed: u64, count: usize) -> Scene {
    let mut scene = Scene::new(seed, count);
    scene.start_all();
    require(&mut scene, Scene::wait_until_whole);
    scene
}

#[track_caller]
fn require(scene: &mut Scene, step: impl FnOnce(&mut Scene) -> Result<(), String>) {
    if let Err(why) = step(scene) {
        scene.world.violation(why);
    }
    scene.world.assert_clean();
}

fn write(scene: &mut Scene, host: HostId) -> resp::Value {
    scene.call(host, CLIENT_PORT, APP, &["INCR", "n"])
}

#[test]
fn random_runs_are_clean() {
    seeds(2).for_each(|seed| run(seed).assert_clean());
}

/// A master with a closed data port, a limping replica, and a master whose files are deleted.
#[test]
fn the_others_serve_while_a_fault_lasts() {
    [0, 13, 22].into_iter().for_each(|seed| run_lasting(seed).assert_clean());
}

#[test]
#[ignore = "full tier"]
fn the_others_serve_through_every_lasting_fault() {
    (24..48).for_each(|seed| run_lasting(seed).assert_clean());
}

#[test]
#[ignore = "full tier"]
fn a_run_replays_exactly_and_frees_its_machines() {
    let [first, mut second] = [run(4), run(4)];
    assert_eq!(first.sim.fingerprint(), second.sim.fingerprint());
    for host in second.hosts(Program::Machine) {
        let node =
            second.sim.inspect(host, Service::node).flatten().map(|node| Arc::downgrade(&node));
        second.kill(host);
        assert!(node.is_none_or(|node| node.strong_count() == 0));
    }
}

#[test]
fn a_group_serves_within_three_seconds_and_replaces_a_silent_master_within_two() {
    let mut scene = Scene::new(1, 3);
    scene.arguments += " --down-after-milliseconds 1000";
    (0..3).for_each(|host| scene.configure(host));
    scene.start_all();
    let serves =
        |world: &World, host| card(world, host).is_some_and(|card| card.health.is_serving());
    scene.world.expect(3000, "a master", |world| (0..3).any(|host| serves(world, host)));
    require(&mut scene, Scene::wait_until_whole);
    let master = scene.master().unwrap();
    scene.world.power_off(master);
    let begun_us = scene.world.now_us();
    assert_eq!(write(&mut scene, (master + 1) % 3), resp::Value::Int(1));
    assert!(scene.world.now_us() - begun_us < 2_000_000, "{}", scene.world.log_text());
}

/// The next disk may be wiped as soon as the master counts three copies.
#[test]
fn a_machine_counts_only_once_its_vote_is_seated() {
    let mut scene = whole(2, 3);
    for (host, count) in [0, 1, 2, 0].into_iter().zip(1..) {
        assert_eq!(write(&mut scene, host), resp::Value::Int(count));
        scene.world.power_off(host);
        scene.world.wipe(host);
        scene.world.start(host);
        let is_member = |world: &World| card(world, host).is_some_and(|card| card.health.is_member);
        scene.world.expect(10_000, "it is a member", is_member);
        assert!(card(&scene.world, host).unwrap().health.is_seated);
    }
}

#[test]
fn a_replacement_at_a_new_address_adds_no_fourth_seat() {
    let mut scene = whole(2, 3);
    let master = scene.master().unwrap();
    let host = (master + 1) % 3;
    scene.world.power_off(host);
    scene.world.wipe(host);
    scene.world.set_address(host, [10, 0, 6, 1].into());
    scene.world.start(host);
    require(&mut scene, Scene::wait_until_whole);
    assert!(!scene.world.log_text().contains("4 voters"), "{}", scene.world.log_text());
}

#[test]
fn a_machine_that_moves_and_reaches_nobody_names_no_loopback_address() {
    let mut scene = whole(2, 3);
    scene.world.power_off(0);
    scene.world.set_address(0, [10, 0, 6, 1].into());
    scene.world.partition(&[0], &[0, 1, 2]);
    scene.world.start(0);
    scene.world.run_ms(5000);
    scene.world.heal_all();
    require(&mut scene, Scene::wait_until_whole);
    assert!(!scene.world.log_text().contains("127.0.0.1 6380"), "{}", scene.world.log_text());
}

#[test]
fn empty_machines_found_no_group_while_a_survivor_is_away() {
    let mut scene = whole(3, 3);
    assert_eq!(write(&mut scene, 0), resp::Value::Int(1));
    (0..3).for_each(|host| scene.world.power_off(host));
    for host in [0, 1] {
        scene.world.wipe(host);
        scene.world.start(host);
    }
    scene.world.run_ms(10_000);
    assert!([0, 1].iter().all(|host| stored_roster(&scene.world, *host).is_none()));
    scene.world.start(2);
    scene.world.run_ms(10_000);
    assert_eq!(scene.master(), None);
    assert!(
        scene.world.log_text().contains("`redoubt group accept-loss`"),
        "{}",
        scene.world.log_text()
    );
    require(&mut scene, |scene| {
        scene
            .command(|it| it.run(group::ops::AcceptLoss::default()))
            .finish(&mut scene.world)
            .map(drop)
    });
    require(&mut scene, Scene::wait_until_whole);
}

#[test]
fn a_removed_machine_loses_its_vote_at_once() {
    let mut scene = whole(4, 3);
    require(&mut scene, |scene| scene.inject(faults::Fault::Exchange));
    let master = scene.master().unwrap();
    scene.world.power_off(master);
    let other = *scene.hosts.iter().find(|host| **host != master).unwrap();
    assert_eq!(write(&mut scene, other), resp::Value::Int(1), "{}", scene.world.log_text());
}

#[test]
fn a_group_that_has_shrunk_to_one_machine_survives_its_restart() {
    let mut scene = whole(4, 3);
    assert_eq!(write(&mut scene, 0), resp::Value::Int(1));
    require(&mut scene, |scene| scene.inject(faults::Fault::Shrink));
    assert_eq!(write(&mut scene, 0), resp::Value::Int(2));
    assert!(!scene.world.log_text().contains("+possible-loss"));
}

#[test]
fn secrets_are_renewed_without_a_failover_and_through_faults() {
    use faults::Fault;
    let has_renewed = |world: &World, host| {
        let roster = card(world, host).and_then(|card| card.roster.clone());
        roster
            .is_some_and(|it| it.rotation.is_some() && !it.active().any(|one| it.owes_renewal(one)))
    };
    let mut scene = whole(7, 3);
    let master = scene.master();
    for (fault, count) in [None, Some(Fault::Crash), Some(Fault::Partition)].into_iter().zip(1..) {
        require(&mut scene, |scene| scene.inject(Fault::ChangePassword));
        scene.world.run_ms(5 * count as u64);
        require(&mut scene, |scene| fault.map_or(Ok(()), |fault| scene.inject(fault)));
        scene.world.expect(RECOVERY_MS, "new secrets", |world| {
            (0..3).all(|host| has_renewed(world, host))
        });
        require(&mut scene, Scene::wait_until_whole);
        assert!(fault.is_some() || scene.master() == master);
        assert_eq!(write(&mut scene, 0), resp::Value::Int(count));
    }
}

#[test]
fn a_master_that_returns_with_a_damaged_file_rejoins_and_all_copies_stay_equal() {
    let mut scene = Scene::new(5, 3);
    scene.arguments += " --verify-interval 1";
    (0..3).for_each(|host| scene.configure(host));
    scene.start_all();
    scene.add_clients();
    for name in ["appendonlydir/appendonly.aof.manifest", "redoubt-sentinel/redoubt-votes"] {
        require(&mut scene, Scene::wait_until_whole);
        let master = scene.master().unwrap();
        scene.world.power_off(master);
        scene.world.sim.disk(master).write_file(&format!("{DIR}/{name}"), b"");
        scene.world.start(master);
    }
    require(&mut scene, Scene::wait_until_whole);
    scene.world.run_ms(3000);
    require(&mut scene, Scene::audit);
    let log = scene.world.log_text();
    assert_eq!(log.matches("The damaged files are now in").count(), 2, "{log}");
    assert!(log.contains("All 3 copies are equal") && !log.contains("differed"), "{log}");
}
