//! When sentinels consider a master down, and what happens when it returns.

use super::*;

#[test]
fn discovery_finds_replicas_and_sentinels() {
    let world = world(Options { sentinels: 5, nodes: 4, quorum: 3, ..Default::default() });
    for i in world.sentinels() {
        let status = world.status(i).unwrap();
        assert_eq!(status.masters[0].replicas.len(), 3);
        assert_eq!(status.masters[0].peers.len(), 4);
        assert!(world.config_text(i).contains("sentinel known-sentinel mymaster 10.0.1."));
    }
}

/// The master is killed; with proof of death nobody waits for down-after.
#[test]
fn kill_with_crash_grace() {
    let mut to_writable = Vec::new();
    let mut to_switch = Vec::new();
    for seed in seeds(60) {
        let options = Options { seed, ..Default::default() };
        let times = plain_failover(&options);
        // Sentinels count whole milliseconds.
        assert!(times.to_odown >= 199_000, "the grace is waited for: {times:?}");
        to_writable.push(times.to_writable);
        to_switch.push(times.to_switch);
    }
    assert!(median(to_writable.clone()) < 300_000, "{to_writable:?}");
    assert!(median(to_switch) <= 100_000);
    assert!(to_writable.iter().max().unwrap() < &500_000);
}

/// Without it, silence and refusal both take down-after and little more.
#[test]
fn kill_without_crash_grace_takes_down_after() {
    for (down_after, limit) in [(5000, 5_300_000), (500, 700_000), (100, 350_000)] {
        for seed in seeds(20) {
            let options = Options { seed, down_after, crash_grace: 0, ..Default::default() };
            let times = plain_failover(&options);
            assert!(times.to_writable < limit, "down-after {down_after}: {times:?}");
            assert!(times.to_odown >= down_after * 1000, "not too early: {times:?}");
        }
    }
}

/// The old master comes back and is told within a second.
#[test]
fn old_master_returns_as_replica() {
    for seed in seeds(20) {
        let mut world = world(Options { seed, ..Default::default() });
        world.kill(0);
        world.run_ms(5000);
        world.start(0);
        let back = world.now_us();
        let told = world.run_until(10_000, |w| w.follows(0).is_some());
        assert!(told, "{}", world.log_text());
        assert!(world.now_us() - back <= 1_000_000, "told after {} µs", world.now_us() - back);
        assert!(count(&world, "+convert-to-slave") >= 1);
        await_agreement(&mut world, 5000);
    }
}

/// Three masters are killed in turn, each comes back.
#[test]
fn three_rotations() {
    let mut world = world(Options::default());
    for round in 1..=3 {
        let master = (0..3).find(|n| world.is_master(*n)).unwrap();
        world.kill(master);
        assert!(world.run_until(2000, |w| !all_name(w, master)));
        world.run_ms(2000);
        world.start(master);
        await_agreement(&mut world, 10_000);
        assert_eq!(world.failovers(), round);
    }
}

/// down-after 100 makes exactly one failover, not a storm.
#[test]
fn down_after_100_makes_one_failover() {
    for seed in seeds(20) {
        for grace in [0, 200] {
            let mut world =
                world(Options { seed, down_after: 100, crash_grace: grace, ..Default::default() });
            world.kill(0);
            world.run_ms(20_000);
            assert_eq!(world.failovers(), 1, "seed {seed}:\n{}", world.log_text());
            assert_eq!(world.elections(), 1, "seed {seed}:\n{}", world.log_text());
            world.assert_clean();
        }
    }
}

/// A stopped master is silent: down-after, then a failover; when it goes on it becomes a replica.
#[test]
fn sigstop_and_sigcont_of_the_master() {
    for seed in seeds(10) {
        let mut world = world(Options { seed, down_after: 1000, ..Default::default() });
        world.stall(0);
        world.run_ms(800);
        assert_eq!(count(&world, "+sdown"), 0, "silence takes down-after");
        assert!(
            world.run_until(3000, |w| !all_name(w, 0) && w.failovers() == 1),
            "{}",
            world.log_text()
        );
        world.run_ms(20_000);
        world.resume(0);
        let back = world.now_us();
        assert!(world.run_until(10_000, |w| w.follows(0).is_some()), "{}", world.log_text());
        assert!(world.now_us() - back <= 1_000_000, "told after {} µs", world.now_us() - back);
        await_agreement(&mut world, 10_000);
        assert_eq!(world.failovers(), 1);
    }
}

/// A sentinel's container is paused: it judges nobody by what it missed.
#[test]
fn paused_sentinels_make_no_failover() {
    for seed in seeds(10) {
        for pause_ms in [60, 120, 600, 1500, 5000] {
            let options = Options { seed, down_after: 100, quorum: 1, ..Default::default() };
            let mut world = world(options);
            for i in SENTINELS {
                world.stall(i);
            }
            world.run_ms(pause_ms);
            for i in SENTINELS {
                world.resume(i);
            }
            world.run_ms(5000);
            assert_eq!(count(&world, "+sdown"), 0, "pause {pause_ms}:\n{}", world.log_text());
            assert_eq!(count(&world, "+tilt"), if pause_ms > 2000 { 3 } else { 0 });
            world.assert_clean();
        }
    }
}

/// They stood still (`docker pause`, a machine without cores), again and again, and see as well as ever
/// when they go on: the master's death, and its wish to be replaced.
#[test]
fn paused_sentinels_are_not_blind_afterwards() {
    for seed in seeds(10) {
        for planned in [false, true] {
            let mut world = world(Options { seed, down_after: 3000, ..Default::default() });
            for _ in 0..3 {
                SENTINELS.for_each(|i| world.stall(i));
                world.run_ms(5000);
                SENTINELS.for_each(|i| world.resume(i));
                world.run_ms(300);
            }
            if planned {
                ask_to_lead(&mut world, 0, 4);
            } else {
                world.kill(0);
            }
            await_successor(&mut world, 0);
            assert_eq!(world.elections(), 1, "{}", world.log_text());
            assert_eq!(count(&world, "+sdown"), if planned { 0 } else { 3 });
        }
    }
}

/// A supervisor restarts the master within the grace: it is left alone.
#[test]
fn restart_within_the_grace_is_left_alone() {
    for seed in seeds(20) {
        for after_ms in [10, 60, 150] {
            let mut world = world(Options { seed, ..Default::default() });
            world.kill(0);
            world.run_ms(after_ms);
            world.start(0);
            world.run_ms(10_000);
            assert_eq!(count(&world, "+sdown"), 0, "{after_ms} ms:\n{}", world.log_text());
            assert_eq!(world.failovers(), 0);
            assert_eq!(count(&world, "+reboot"), 3);
        }
    }
}

/// Proof of death needs the other side's word: a host that vanishes silently takes down-after.
#[test]
fn silent_death_takes_down_after() {
    let mut world = world(Options { down_after: 3000, ..Default::default() });
    world.power_off(0);
    // Up to 200 ms before the unanswered PING count as silence.
    world.run_ms(2750);
    assert_eq!(count(&world, "+sdown"), 0);
    assert!(world.run_until(2000, |w| w.failovers() == 1), "{}", world.log_text());
    world.assert_clean();
}

/// A quorum must have seen it: one sentinel's cut connections prove nothing.
#[test]
fn one_sentinels_loss_is_no_failover() {
    let mut world = world(Options { down_after: 1000, ..Default::default() });
    let host = 3;
    world.partition(&[host], &[0]);
    world.run_ms(10_000);
    assert_eq!(world.lines(Some(3), "+sdown").len(), 1);
    assert_eq!(count(&world, "+odown"), 0);
    assert_eq!(world.failovers(), 0);
    world.heal_all();
    await_agreement(&mut world, 5000);
}

/// The master is cut off together with one sentinel. The others fail over; after healing the old
/// master follows, and the lonely sentinel demotes nobody.
#[test]
fn partition_with_one_sentinel() {
    for seed in seeds(10) {
        let mut world = world(Options { seed, down_after: 1000, ..Default::default() });
        let inside = [0, 3];
        let outside = [1, 2, 4, 5];
        world.partition(&inside, &outside);
        world.run_ms(10_000);
        assert_eq!(world.failovers(), 1, "{}", world.log_text());
        assert!(world.is_master(0), "nobody can tell it yet");
        world.heal_all();
        let healed = world.now_us();
        assert!(world.run_until(10_000, |w| w.follows(0).is_some()), "{}", world.log_text());
        assert!(world.now_us() - healed <= 1_000_000, "told after {} µs", world.now_us() - healed);
        await_agreement(&mut world, 20_000);
        world.run_ms(20_000);
        assert_eq!(world.failovers(), 1, "no second failover:\n{}", world.log_text());
        assert!(world.wrong_demotions() == 0, "{}", world.log_text());
        world.assert_clean();
    }
}

/// A wall clock that jumps changes nothing.
#[test]
fn clock_jumps_change_nothing() {
    let mut world = world(Options { down_after: 100, quorum: 1, ..Default::default() });
    for (i, ms) in [(0, 3_600_000), (3, 3_600_000), (4, -3_600_000), (5, 5000)] {
        world.step_clock(i, ms);
    }
    world.run_ms(5000);
    assert_eq!(count(&world, "+tilt") + count(&world, "+sdown"), 0);
}

/// The replica waits longer for its silent master than `down-after`, and must not be given up for that.
#[test]
fn a_replica_that_drains_is_not_taken_for_down() {
    let mut world = world(Options { down_after: 100, ..Default::default() });
    world.power_off(0);
    await_successor(&mut world, 0);
    assert_eq!(world.elections(), 1, "{}", world.log_text());
}

/// A round trip takes longer than a new connection is given at first, and less than `down-after`.
#[test]
fn a_slow_node_that_was_down_is_up_again() {
    let mut world = world(Options { down_after: 3000, ..Default::default() });
    let (replica, sentinel) = (1, world.sentinels()[0]);
    let is_down = |world: &mut World| {
        let reply = world.must(sentinel, &["SENTINEL", "REPLICAS", "mymaster"]);
        let fields = reply.as_array().unwrap().iter().flat_map(|it| it.as_array().unwrap());
        fields.filter_map(|field| field.as_str()).any(|field| field.starts_with("s_down"))
    };
    world.kill(replica);
    world.run_ms(5000);
    assert!(is_down(&mut world));
    world.slow(replica, 400_000);
    world.start(replica);
    world.run_ms(10_000);
    for _ in 0..40 {
        assert!(!is_down(&mut world), "{}", world.log_text());
        world.run_ms(500);
    }
}
