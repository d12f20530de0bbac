//! Scenes with real data nodes. Times are simulated; a seed is always the same.

use super::{Options, Promise, Storage};
use crate::World;
use node::AofState;

fn options(seed: u64, nodes: usize, config: &str, promise: Promise) -> Options {
    Options {
        seed,
        nodes,
        clients: 3,
        noise: 1,
        config: format!("repl-timeout 5\n{config}"),
        promise,
        delay: (50, 500),
        buffer: 65_536,
        disks_lie: false,
    }
}

fn started(options: Options) -> Storage {
    let mut world = Storage::new(options);
    world.run_us(2_000_000);
    world
}

const ALWAYS: &str = "appendonly yes\nappendfsync always";

/// Power fails again and again; stops at the first broken rule.
fn power_cuts(world: &mut Storage, times: usize) {
    for _ in 0..times {
        let pause = 200_000 + world.prng.below(1_500_000);
        world.run_us(pause);
        if !world.is_clean() {
            return;
        }
        world.power_off(0);
        world.run_us(100_000);
        world.start(0);
    }
    world.run_us(1_000_000);
}

#[test]
fn confirmed_under_always_is_there_after_power_cuts() {
    let mut world = started(options(11, 1, ALWAYS, Promise::Always));
    power_cuts(&mut world, 8);
    world.assert_clean();
    assert!(world.clients().iter().all(|client| client.looks >= 5));
}

/// A batch is written into room made before, so the power may leave its end without its beginning.
#[test]
fn a_batch_that_the_power_left_with_holes_keeps_nobody_from_starting() {
    let had_holes = |seed: &u64| {
        let mut world = started(options(*seed, 1, ALWAYS, Promise::Always));
        power_cuts(&mut world, 20);
        world.assert_clean();
        world.log_text().contains("the power failed while its last")
    };
    assert!((21..=40).any(|seed| had_holes(&seed)), "no batch had holes");
}

/// The checks can fail: a disk that says too early that it has synced is found out.
#[test]
fn a_disk_that_lies_is_found_out() {
    let found = (1..=5).filter(|&seed| {
        let lying = Options { disks_lie: true, ..options(seed, 1, ALWAYS, Promise::Always) };
        let mut world = started(lying);
        power_cuts(&mut world, 4);
        !world.is_clean()
    });
    assert_eq!(found.count(), 5);
}

/// A process that dies takes nothing with it that it has answered, also without a sync.
#[test]
fn confirmed_under_everysec_is_there_after_kills() {
    let config = "appendonly yes\nappendfsync everysec\nauto-aof-rewrite-min-size 8000";
    for seed in 1..=3 {
        let mut world = started(options(seed, 1, config, Promise::Everysec));
        for _ in 0..8 {
            let pause = 50_000 + world.prng.below(700_000);
            world.run_us(pause);
            world.kill(0);
            world.run_us(50_000);
            world.start(0);
        }
        world.run_us(1_000_000);
        world.assert_clean();
        assert!(world.clients().iter().all(|client| client.looks >= 5));
    }
}

/// Whoever turns the file on at run time has everything on disk as soon as its first rewrite is said to be over.
#[test]
fn a_file_that_is_turned_on_has_what_was_answered_before() {
    for seed in 1..=5 {
        let mut world = started(options(seed, 1, ALWAYS, Promise::Always));
        for _ in 0..4 {
            world.must(0, &["CONFIG", "SET", "appendonly", "no"]);
            let pause = 50_000 + world.prng.below(300_000);
            world.run_us(pause);
            world.must(0, &["CONFIG", "SET", "appendonly", "yes"]);
            let in_force = |world: &World| {
                world.node(0, |node| {
                    node.storage.aof.state() == AofState::On && !node.storage.aof.is_rewriting()
                }) == Some(true)
            };
            assert!(world.run_until(30_000, in_force), "{}", world.log_text());
            world.power_off(0);
            world.run_us(100_000);
            world.start(0);
            world.run_us(1_000_000);
        }
        world.assert_clean();
    }
}

/// After a failed sync nobody knows what is on disk. Under `everysec` replies have left already: writes are
/// refused until a rewrite has replaced the file; from then on the promise holds again.
#[test]
fn a_failed_sync_refuses_writers_until_the_file_is_replaced() {
    let config = "appendonly yes\nappendfsync everysec";
    let mut world = started(options(17, 1, config, Promise::Everysec));
    let refuses =
        |world: &World| world.node(0, |node| node.storage.aof.error().is_some()) == Some(true);
    let base = world.node(0, |node| node.storage.aof.rewrite_count());
    let until = world.now_us() + 5_000_000;
    world.disk(0, until, |faults| faults.sync_fails = true);
    assert!(world.run_until(5000, refuses), "a sync each second");
    // Syncs that succeed are not enough.
    let now = world.now_us();
    world.disk(0, now, |faults| faults.sync_fails = false);
    world.run_us(100_000);
    assert!(refuses(&world) || world.node(0, |n| n.storage.aof.rewrite_count()) > base);
    assert!(world.run_until(120_000, |world| !refuses(world)), "{}", world.log_text());
    assert!(world.node(0, |node| node.storage.aof.rewrite_count()) > base);
    let writes = |world: &Storage| world.clients().iter().map(|client| client.writes).sum::<u64>();
    let before = writes(&world);
    world.run_us(4_000_000);
    assert!(writes(&world) > before);
    power_cuts(&mut world, 3);
    world.assert_clean();
}

/// The kernel still shows what a failed sync has lost. A process that starts now must not go on behind it.
#[test]
fn what_a_failed_sync_has_lost_is_no_ground_to_build_on() {
    let mut world = started(options(18, 1, ALWAYS, Promise::Always));
    let refuses =
        |world: &World| world.node(0, |node| node.storage.aof.error().is_some()) == Some(true);
    let until = world.now_us() + 5_000_000;
    world.disk(0, until, |faults| faults.sync_fails = true);
    assert!(world.run_until(5000, refuses), "every write is synced");
    world.run_us(500);
    world.kill(0);
    let now = world.now_us();
    world.disk(0, now, |faults| faults.sync_fails = false);
    world.start(0);
    world.run_us(2_000_000);
    power_cuts(&mut world, 3);
    world.assert_clean();
}

/// The checks can fail: `everysec` does not keep what `always` promises.
#[test]
fn everysec_is_not_always() {
    let found = (1..=5).filter(|&seed| {
        let config = "appendonly yes\nappendfsync everysec";
        let mut world = started(options(seed, 1, config, Promise::Always));
        power_cuts(&mut world, 6);
        !world.is_clean()
    });
    assert!(found.count() >= 4);
}

/// The checks can fail: data of a replica that somebody has changed is found to differ.
#[test]
fn a_replica_that_parts_is_found_out() {
    let mut world = started(options(5, 2, ALWAYS, Promise::Always));
    world.run_us(1_000_000);
    assert!(world.report.get("comparisons of replicas") > 0, "both are at one place now and then");
    world.send(1, &["CONFIG", "SET", "replica-read-only", "no"]);
    world.run_us(100_000);
    world.send(1, &["SET", "of-its-own", "1"]);
    world.quieten();
    world.run_us(2_000_000);
    assert!(
        world.violations().iter().any(|text| text.contains("different data")),
        "{:?}",
        world.violations()
    );
}

/// A master that keeps nothing is killed and comes back within 200 ms, empty.
fn empty_master(guard: &str) -> (Storage, Option<usize>) {
    let config = format!("appendonly no\nsave \"\"\nempty-master-guard {guard}");
    let quiet = Options { clients: 0, noise: 0, ..options(7, 2, &config, Promise::Nothing) };
    let mut world = started(quiet);
    world.send(0, &["MSET", "a", "1", "b", "2", "c", "3"]);
    world.run_us(1_000_000);
    assert_eq!(world.keys(1), Some(3));
    world.kill(0);
    world.run_us(150_000);
    world.start(0);
    world.run_us(15_000_000);
    let left = world.keys(1);
    (world, left)
}

#[test]
fn a_master_that_comes_back_empty_wipes_nobody() {
    let (mut world, left) = empty_master("yes");
    assert_eq!(left, Some(3), "{}", world.log_text());
    assert_eq!(world.keys(0), Some(0));
    world.promote(1);
    world.settle(30_000);
    world.assert_clean();
    assert_eq!((world.keys(0), world.keys(1)), (Some(3), Some(3)));
}

/// Without the guard it is as in Redis.
#[test]
fn without_the_guard_the_replica_follows_into_emptiness() {
    let (world, left) = empty_master("no");
    assert_eq!(left, Some(0), "{}", world.log_text());
}

/// The event loop moves to a standby thread.
#[test]
fn clients_are_served_while_save_waits_for_the_disk() {
    let mut world = crate::World::new(crate::Hardware::default());
    let node = world.add(crate::Program::Node, "threads 1\nappendonly no");
    world.start(node);
    world.run_ms(1000);
    for _ in 0..3 {
        world.stall_disk(node, 500);
        let save = world.send(node, &["SAVE"]);
        world.run_ms(50);
        world.must(node, &["INCR", "counter"]);
        world.must(node, &["EVAL", "return redis.call('incr', KEYS[1])", "1", "counter"]);
        assert!(save.borrow().is_none());
        world.expect(2000, "the reply to SAVE", |_| save.borrow().is_some());
        assert!(!matches!(save.take(), Some(resp::Value::Error(_))));
    }
    assert_eq!(world.must(node, &["INCR", "counter"]).as_i64(), Some(7));
    world.assert_clean();
}
