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
