//! When the quick timeouts apply, and when a group stays calm.

use super::*;

impl Scene {
    fn hold_up_master(&mut self, seconds: &'static str) {
        let addr = SocketAddr::new(self.world.sim.ip(self.hosts[0]), 6380);
        let operator = self.world.operator();
        self.world.sim.spawn(operator, "command", move || {
            let mut connection = Connection::open(addr, RECOVERY_MS).unwrap();
            connection.call(&["AUTH", PASSWORD]).unwrap();
            _ = connection.call(&["DEBUG", "SLEEP", seconds]);
        });
    }
}

#[test]
fn an_option_that_was_set_keeps_its_meaning() {
    for shape in [Group, Shard] {
        for (option, victim) in
            [("--skip-slow-replicas no", 1), ("--down-after-milliseconds 1000", 0)]
        {
            let ms = Scene::with_options(1, shape, option).pause_after(CutOff, victim);
            assert!((900..1500).contains(&ms), "{shape:?} {option}: {ms} ms");
        }
    }
}

#[test]
fn slow_replicas_are_skipped_although_a_timeout_is_set() {
    let options = "--sync-ack-timeout 1000";
    assert!(Scene::with_options(1, Group, options).pause_after(CutOff, 1) <= 250);
}

#[test]
fn a_distant_replica_stays_in_the_set() {
    for one_way_ms in [15, 100] {
        let mut scene = Scene::new(1, Group);
        scene.world.slow(scene.hosts[1], one_way_ms * 1000);
        scene.world.run_ms(3000);
        let stamp = scene.stamp();
        scene.world.run_ms(10_000);
        assert_eq!((scene.stamp(), scene.codes()), (stamp, vec![]), "{one_way_ms} ms");
        scene.settle();
        scene.world.assert_clean();
    }
}

#[test]
fn a_replica_backs_off_after_repeated_lapses_until_the_other_fails() {
    let mut scene = Scene::new(1, Group);
    let (master, slow) = (scene.hosts[0], scene.hosts[1]);
    let mut lapse = || {
        scene.stall_for(&[slow], 250);
        scene.world.run_ms(1500);
        (
            card(&scene.world, master).unwrap().health.copies,
            scene.codes().contains(&"limping".into()),
        )
    };
    let after_each: [_; 4] = std::array::from_fn(|_| lapse());
    assert_eq!(after_each, [(3, false), (3, false), (3, false), (2, true)]);
    let ms = scene.pause_after(CutOff, 2);
    assert!(ms <= 250, "{}{ms} ms", scene.world.log_text());
}

#[test]
fn a_stall_of_all_machines_is_no_failure_of_the_master() {
    for shape in [Group, Shard] {
        let mut scene = Scene::new(1, shape);
        let epoch = scene.stamp()[1];
        for ms in (450..1000).step_by(70) {
            scene.stall_for(&scene.hosts.clone(), ms);
            scene.world.run_ms(1030);
        }
        assert_eq!(scene.stamp()[1], epoch, "{}{shape:?}", scene.world.log_text());
    }
}

#[test]
fn the_same_stall_causes_no_second_failover() {
    for shape in [Group, Shard] {
        let mut scene = Scene::new(1, shape);
        let replaced = [(); 2].map(|()| {
            let master = scene.hosts[0];
            scene.stall_for(&[master], 800);
            scene.world.run_ms(2000);
            scene.settle();
            scene.hosts[0] != master
        });
        assert_eq!(replaced, [true, false], "{}{shape:?}", scene.world.log_text());
    }
}

#[test]
fn a_data_node_that_is_held_up_has_longer_than_a_silent_machine() {
    for (seconds, is_replaced) in [("3", false), ("8", true)] {
        let mut scene = Scene::with_options(1, Group, "--enable-debug-command yes");
        let master = scene.hosts[0];
        scene.hold_up_master(seconds);
        let since_us = scene.world.now_us();
        scene.world.run_ms(10_000);
        let ms = scene.pause_ms(since_us, &[]);
        scene.settle();
        assert_eq!(scene.hosts[0] != master, is_replaced, "{}", scene.world.log_text());
        assert!((2900..5500).contains(&ms), "{ms} ms");
        scene.world.assert_clean();
    }
}

#[test]
fn a_closed_data_port_takes_the_ordinary_timeout() {
    let mut scene = Scene::new(1, Group);
    let (master, since_us) = (scene.hosts[0], scene.world.now_us());
    for &host in &scene.hosts[1..] {
        scene.world.sim.filter_port(host, master, 6380);
    }
    scene.world.run_ms(4000);
    let ms = scene.pause_ms(since_us, &[master]);
    assert!((900..1500).contains(&ms), "{}{ms} ms", scene.world.log_text());
}

#[test]
fn a_data_node_that_answers_again_is_not_judged_by_the_pings_that_waited() {
    let mut scene = Scene::with_options(1, Group, "--enable-debug-command yes");
    let master = scene.hosts[0];
    scene.hold_up_master("3.7");
    // Only the first PING reaches the node before it wakes. What is sent from now on is retransmitted soon after that.
    scene.world.run_ms(700);
    scene.hosts[1..].iter().for_each(|host| scene.world.sim.filter_port(*host, master, 6380));
    scene.world.run_ms(2800);
    scene.world.sim.clear_filters();
    scene.world.run_ms(3000);
    assert!(scene.world.lines(None, "+sdown").is_empty(), "{}", scene.world.log_text());
}
