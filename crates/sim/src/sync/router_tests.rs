//! Failovers as the clients of a real router see them.

use super::load::{Habit, add_client};
use super::promise::Promise;
use super::recovery::{recover_and_audit, wait_for_start};
use super::{Options, Persistence, Topology, nemesis};
use crate::client::Route;
use crate::tests::seeds;
use crate::{HostId, World};
use std::cell::RefCell;

/// All clients use one router while `faults` happen, and their history must be linearizable.
fn run(options: &Options, faults: impl FnOnce(&mut World, HostId, &RefCell<Promise>)) -> World {
    let mut world = options.start();
    let promise = Promise::watch(&mut world, options);
    wait_for_start(&mut world, options).unwrap();
    let router = world.add_router("");
    for habit in [Habit::Writer, Habit::Writer, Habit::Reader, Habit::Consumer] {
        add_client(&mut world, Route::Router(router), habit, &options.tags(), 80);
    }
    expect_write(&mut world);
    faults(&mut world, router, &promise);
    if let Err(why) = recover_and_audit(&mut world, options, &promise) {
        world.violation(why);
    }
    world.assert_clean();
    world
}

#[track_caller]
fn expect_write(world: &mut World) {
    let since_us = world.now_us();
    world.expect(20_000, "a write through the router", |world| {
        world.history.borrow().has_write_since(since_us)
    });
}

#[test]
fn the_router_follows_each_kind_of_failover() {
    let faults: [fn(&mut World, HostId); 4] =
        [World::kill, World::power_off, World::stall, World::terminate];
    for (seed, fault) in seeds(8).zip(faults.into_iter().cycle()) {
        let topology = if seed <= 4 { Topology::Three } else { Topology::Cluster };
        let options = Options { persistence: Persistence::Always, ..Options::new(topology, seed) };
        run(&options, |world, router, _| {
            let tag = &options.tags()[0];
            let old = world.master_of(tag).unwrap();
            // Some seeds demand two copies, and a shard of two would rightly block.
            for node in world.nodes() {
                world.must(node, &["CONFIG", "SET", "sync-min-copies", "1"]);
            }
            world.run_ms(500);
            fault(world, old);
            let line = format!("{} is no longer a master", world.addr(old));
            world.expect(20_000, &line, |world| world.log.iter().any(|it| it.text == line));
            expect_write(world);
            let reply = world.must(router, &["INCR", &format!("{{{tag}}}counter")]);
            assert_eq!(reply.as_i64(), Some(1), "{reply:?}\n{}", world.log_text());
            world.resume(old);
            world.run_ms(8000);
            world.start(old);
        });
    }
}

fn random_faults(topology: Topology, seed: u64) -> World {
    let options = Options::new(topology, seed);
    run(&options, |world, _, promise| nemesis::run(world, &options, promise))
}

#[test]
fn the_router_keeps_the_history_linearizable_under_random_faults() {
    for seed in seeds(3) {
        random_faults(Topology::Three, seed);
        random_faults(Topology::Cluster, seed);
    }
}

#[test]
fn a_run_with_a_router_replays_exactly() {
    let [first, second] = [(); 2].map(|()| random_faults(Topology::Two, 1).sim.fingerprint());
    assert_eq!(first, second);
}
