//! Bounds on the pauses, and what follows an event.

use super::{Event::*, Shape::*, Victims::*, *};

#[track_caller]
fn assert_pause(limit_ms: u64, shape: Shape, event: Event, victims: Victims) {
    for seed in 1..=2 {
        let (world, ms) = measure(seed, shape, event, victims);
        world.assert_clean();
        assert!(ms <= limit_ms, "{}seed {seed}, {shape:?}: {ms} ms", world.log_text());
    }
}

#[test]
fn a_killed_machine_pauses_clients_briefly() {
    assert_pause(400, Group, Killed, Master);
    assert_pause(100, Group, Killed, Replica);
}

#[test]
fn a_silent_master_costs_little_more_than_its_timeout() {
    assert_pause(1400, Group, Stopped, Master);
    assert_pause(1400, Group, CutOff, Master);
}

#[test]
fn the_timeouts_of_a_master_and_a_replica_do_not_add_up() {
    assert_pause(1500, Five, CutOff, Both);
}

/// TCP's next retransmission would come 10 s after the network.
#[test]
fn a_replica_returns_promptly_after_a_long_partition() {
    for shape in [Group, Shard] {
        let mut scene = Scene::new(1, shape);
        scene.hit(CutOff, scene.hosts[1]);
        scene.world.run_ms(15_000);
        scene.world.heal_all();
        let since_us = scene.world.now_us();
        scene.settle();
        scene.world.assert_clean();
        let ms = (scene.world.now_us() - since_us) / 1000;
        assert!(ms < 4000, "{}{shape:?}: {ms} ms", scene.world.log_text());
    }
}
