//! Properties of the world itself.

use crate::{World, cluster, group, storage, sync};
use std::sync::Arc;

/// The seeds of a scenario: `count` of them, or as many as `SIM_SEEDS` says.
pub fn seeds(count: u64) -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("SIM_SEEDS")
        .map_or(count, |text| text.parse().expect("SIM_SEEDS is a number"))
}

/// The second run has another real thread, so nothing can depend on addresses or thread-local state.
fn assert_replays(run: fn(u64) -> World, seed: u64) {
    let trace = || {
        let mut world = run(seed);
        world.assert_clean();
        (world.log_text(), world.sim.fingerprint(), world.history.take(), world.report())
    };
    let (first, second) = (trace(), std::thread::scope(|scope| scope.spawn(trace).join().unwrap()));
    first.0.lines().zip(second.0.lines()).for_each(|(a, b)| assert_eq!(a, b));
    assert!(first == second, "the runs differ outside the log");
    assert!(
        first.3.get("acknowledged writes") > 100 && first.3.get("comparisons of replicas") > 0,
        "{}",
        first.3
    );
}

#[test]
fn a_group_replays_exactly() {
    assert_replays(group::chaos::run, 1);
}

#[test]
fn a_cluster_replays_exactly() {
    assert_replays(cluster::chaos::run, 1);
}

#[test]
fn sync_mode_replays_exactly() {
    assert_replays(|seed| sync::run(&sync::Options::new(sync::Topology::Cluster, seed)), 1);
}

#[test]
fn a_storage_run_replays_exactly() {
    let seed = (1..).find(|seed| storage::chaos::options(*seed).nodes > 1).unwrap();
    assert_replays(storage::chaos::run, seed);
}

/// A reference cycle in the server would exhaust the memory over thousands of seeds.
#[test]
fn a_killed_process_is_freed() {
    for mut world in [group::Options::default().start(), cluster::Options::default().start()] {
        world.run_ms(1000);
        for host in world.servers() {
            let node = world
                .sim
                .inspect(host, |shared: &server::io::worker::Shared| Arc::downgrade(&shared.node));
            world.kill(host);
            assert_eq!(node.unwrap().strong_count(), 0, "{}", world.sim.name(host));
        }
    }
}
