//! What becomes of the clients' writes and the nodes' roles.

use super::*;
use crate::client::Route;
use role::Transition;

fn reached(world: &mut World, transition: Transition) -> u64 {
    world.report().transitions.get(&transition).copied().unwrap_or(0)
}

/// The sentinels know that A was replaced and has not synced since, and B is back within `down-after`.
#[test]
fn an_outdated_old_master_is_not_promoted() {
    let (a, b) = (0, 1);
    let config = "appendonly yes\nappendfsync always".into();
    let mut world = world(Options { nodes: 2, config, down_after: 1000, ..Default::default() });
    world.append(a, "early", 100);
    world.kill(a);
    world.expect(5000, "B's promotion", |w| all_name(w, b));
    for sentinel in world.sentinels() {
        world.must(sentinel, &["SENTINEL", "SET", "mymaster", "down-after-milliseconds", "30000"]);
    }
    world.append(b, "late", 100);
    world.run_ms(4000);
    world.kill(b);
    world.run_ms(1000);
    world.start(a);
    world.run_ms(5000);
    world.start(b);
    await_agreement(&mut world, 25_000);
    let audit = world.audit();
    assert_eq!((audit.acknowledged, audit.lost.len()), (200, 0), "{}", world.log_text());
    assert_eq!(world.follows(a), Some(b));
}

#[test]
fn the_audit_finds_what_a_partitioned_master_loses() {
    let mut world = world(Options { down_after: 1000, ..Default::default() });
    world.add_clients(1, Route::Node(0), &["key"]);
    world.run_ms(1000);
    let cut_us = world.now_us();
    world.partition(&[0], &[1, 2, 3, 4, 5]);
    world.run_ms(5000);
    world.heal_all();
    await_agreement(&mut world, 10_000);
    let audit = world.audit();
    assert!(audit.lost.len() > 10 && !audit.dirty.is_empty(), "{audit:?}");
    assert!(audit.lost.iter().all(|write| write.completed_us + 1000 > cut_us));
}

#[test]
fn a_rolling_restart_loses_nothing() {
    for seed in seeds(5) {
        let mut world = world(Options { seed, ..Default::default() });
        world.add_clients(4, Route::Sentinels, &["key"]);
        for host in world.servers() {
            world.run_ms(2000);
            world.terminate(host);
            world.expect(8000, "the exit", |w| !w.sim.is_alive(host));
            world.start(host);
            await_agreement(&mut world, 15_000);
        }
        let audit = world.audit();
        world.assert_clean();
        assert!(audit.acknowledged > 100 && audit.lost.is_empty(), "{audit:?}");
        assert!(reached(&mut world, Transition::HandedOver) >= 2);
    }
}

#[test]
fn the_role_file_survives_a_power_cut_but_not_a_new_address() {
    for program in [Program::NodeFromArguments, Program::NodeInContainer] {
        let mut world = world(Options { nodes: 2, program, ..Default::default() });
        ask_to_lead(&mut world, 0, 2);
        world.run_ms(3000);
        world.servers().into_iter().for_each(|host| world.power_off(host));
        world.nodes().into_iter().for_each(|host| world.start(host));
        world.expect(5000, "the recorded roles", |w| w.is_master(1) && w.link_up(0));
        assert_eq!(reached(&mut world, Transition::StartedAsRecorded), 2);
        world.kill(1);
        world.set_address(1, [10, 1, 0, 1].into());
        world.start(1);
        world.expect(1000, "the configured role", |w| w.follows(1) == Some(0));
        assert_eq!(reached(&mut world, Transition::StartedAtNewAddress), 1);
    }
}

#[test]
fn a_replaced_master_acknowledges_nothing_after_a_stall_or_suspend() {
    for fault in [World::stall, World::suspend] {
        let mut world = world(Options { down_after: 1000, ..Default::default() });
        world.append(0, "key", 5);
        world.run_ms(100);
        fault(&mut world, 0);
        world.run_ms(5000);
        world.resume(0);
        world.append(0, "key", 5);
        await_agreement(&mut world, 10_000);
        assert_eq!(world.audit().lost, [], "{}", world.log_text());
        assert_eq!(reached(&mut world, Transition::HeldAfterStall), 1);
    }
}

#[test]
fn a_master_that_is_back_at_once_with_an_empty_disk_is_replaced() {
    let mut world = world(Options::default());
    world.append(0, "key", 20);
    world.run_ms(10_000);
    world.kill(0);
    world.wipe(0);
    world.start(0);
    world.expect(20_000, "a new master", |w| w.link_up(0) && agrees(w));
    let audit = world.audit();
    assert_eq!((audit.acknowledged, audit.lost.len()), (20, 0), "{}", world.log_text());
}

#[test]
fn a_write_before_any_sentinel_arrives_does_not_hide_an_empty_disk() {
    let mut world = world(Options::default());
    world.append(0, "key", 20);
    world.run_ms(10_000);
    world.sentinels().into_iter().for_each(|sentinel| world.stall(sentinel));
    world.kill(0);
    world.run_ms(100);
    world.wipe(0);
    world.start(0);
    world.run_ms(50);
    world.must(0, &["SET", "early", "1"]);
    world.run_ms(1500);
    world.sentinels().into_iter().for_each(|sentinel| world.resume(sentinel));
    world.expect(20_000, "a new master", |w| w.link_up(0) && agrees(w));
    assert_eq!(world.must(0, &["LLEN", "key"]).as_i64(), Some(20));
}

#[test]
fn the_checker_notices_a_sentinel_that_forgot_its_epoch() {
    let mut world = world(Options::default());
    let backup = world.backup(3);
    world.kill(0);
    world.run_ms(3000);
    world.kill(3);
    world.restore(3, backup);
    world.start(3);
    world.run_ms(1000);
    assert!(world.violations()[0].contains("epochs of sentinel3 fell"));
}

#[test]
fn a_failed_save_is_retried_although_the_clock_was_set_back() {
    let mut world = World::new(Options::default().hardware);
    let node = world.add(crate::Program::Node, "save 1 1");
    world.start(node);
    world.run_ms(100);
    let has_failed =
        |w: &World| w.data(node, |node| node.storage.persistence.bgsave_failed()).unwrap();
    world.disk_faults(node, |faults| faults.free_bytes = Some(0));
    world.must(node, &["SET", "key", "value"]);
    world.expect(5000, "a failed save", has_failed);
    world.step_clock(node, -3_600_000);
    world.disk_faults(node, |faults| faults.free_bytes = None);
    world.expect(7000, "another save", |w| !has_failed(w));
}
