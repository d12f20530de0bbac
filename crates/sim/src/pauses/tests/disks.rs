//! Disks that are slow or stall, and all machines stopping together.

use super::*;

impl Scene {
    fn master(&self) -> Option<HostId> {
        let is_serving =
            |host: &HostId| card(&self.world, *host).is_some_and(|it| it.health.is_serving());
        self.hosts.iter().copied().find(is_serving)
    }

    /// Stalls these disks at the start of each period. Returns the longest pause, and how often the master has changed.
    fn stall_disks(
        &mut self,
        hosts: &[HostId],
        stall_ms: u64,
        period_ms: u64,
        times: u64,
    ) -> (u64, usize) {
        let (since_us, full_syncs) = (self.world.now_us(), self.full_syncs());
        let mut masters = Vec::from_iter(self.master());
        for _ in 0..times {
            hosts.iter().for_each(|host| self.world.stall_disk(*host, stall_ms));
            for _ in 0..period_ms / 100 {
                self.world.run_ms(100);
                masters.extend(self.master());
            }
        }
        masters.dedup();
        let pause_ms = self.pause_ms(since_us, &[]);
        self.world.assert_clean();
        assert_eq!(self.full_syncs(), full_syncs, "{}", self.world.log_text());
        (pause_ms, masters.len() - 1)
    }

    fn set_fsync_ms(&mut self, host: HostId, ms: u64) {
        self.world.disk_faults(host, |it| it.sync_us = Some((ms * 1000, ms * 1000)));
    }

    fn stop_all(&mut self) {
        let hosts = self.hosts.clone();
        self.world.hosts(Program::Client).iter().for_each(|host| self.world.kill(*host));
        self.writes.clear();
        self.world.run_ms(self.world.now_us() % 3000);
        hosts.iter().for_each(|host| self.world.terminate(*host));
        self.world.expect(RECOVERY_MS, "all exit", |world| {
            hosts.iter().all(|it| !world.sim.is_alive(*it))
        });
    }
}

#[test]
fn a_disk_that_keeps_stalling_is_left_behind_and_costs_one_change_of_master_at_most() {
    for (shape, at) in [(Group, 0), (Group, 1), (Shard, 0), (Shard, 1)] {
        let mut scene = Scene::new(1, shape);
        let victim = scene.hosts[at];
        let (pause_ms, changes) = scene.stall_disks(&[victim], 200, 3000, 10);
        assert_eq!(changes, usize::from(at == 0), "{}{shape:?} {at}", scene.world.log_text());
        assert!(pause_ms < 700, "{}{shape:?} {at}: {pause_ms} ms", scene.world.log_text());
        assert!(scene.codes().contains(&"slow-disk".into()), "{:?}", scene.codes());
        let (pause_ms, changes) = scene.stall_disks(&[victim], 200, 3000, 5);
        assert!(
            pause_ms < 100 && changes == 0,
            "{}{shape:?} {at}: {pause_ms} ms",
            scene.world.log_text()
        );
    }
}

#[test]
fn disks_that_stall_together_change_nothing() {
    for (shape, stall_ms, period_ms) in
        [(Group, 3000, 9000), (Shard, 3000, 9000), (Group, 200, 3000)]
    {
        let mut scene = Scene::new(2, shape);
        let hosts = scene.hosts.clone();
        let (pause_ms, changes) =
            scene.stall_disks(&hosts, stall_ms, period_ms, 27_000 / period_ms);
        assert_eq!(changes, 0, "{}{shape:?}", scene.world.log_text());
        assert!(pause_ms < stall_ms + 300, "{}{shape:?}: {pause_ms} ms", scene.world.log_text());
    }
}

#[test]
fn nobody_is_blamed_when_all_disks_are_slow() {
    let mut scene = Scene::new(3, Group);
    scene.hosts.clone().into_iter().for_each(|host| scene.set_fsync_ms(host, 30));
    assert_eq!(scene.stall_disks(&[], 0, 20_000, 1).1, 0);
    assert_eq!(scene.codes(), ["slow-disk"; 3]);
    scene.settle();
}

#[test]
fn a_master_with_a_slow_disk_hands_over_and_returns_when_it_is_fast() {
    let mut scene = Scene::new(4, Group);
    let slow = scene.hosts[0];
    scene.set_fsync_ms(slow, 40);
    assert_eq!(scene.stall_disks(&[], 0, 25_000, 1).1, 1, "{}", scene.world.log_text());
    assert!(scene.stall_disks(&[], 0, 2000, 1).0 < 30);
    scene.set_fsync_ms(slow, 1);
    scene.settle();
    assert_ne!(scene.hosts[0], slow);
}

#[test]
fn a_clean_stop_of_all_machines_costs_no_full_sync() {
    for (seed, shape) in [(1, Group), (2, Group), (3, Shard)] {
        let mut scene = Scene::new(seed, shape);
        for round in 0..4 {
            scene.stop_all();
            scene.hosts.clone().into_iter().for_each(|host| scene.world.start(host));
            scene.settle();
            assert_eq!(scene.full_syncs(), 0, "{}{shape:?}, round {round}", scene.world.log_text());
            if round % 2 == 0 {
                scene.call(scene.hosts[1], &["INCR", "rounds"]);
            }
        }
        scene.world.assert_clean();
    }
}

#[test]
fn a_machine_that_starts_with_a_wrong_clock_expires_nothing() {
    for (shape, others) in [(Group, 2), (Group, 1), (Shard, 2)] {
        let mut scene = Scene::new(5, shape);
        let hosts = scene.hosts.clone();
        scene.call(hosts[0], &["SET", "session", "1", "EX", "3600"]);
        hosts.iter().for_each(|host| scene.world.power_off(*host));
        scene.world.step_clock(hosts[0], 7_200_000);
        scene.world.start(hosts[0]);
        scene.world.run_ms(15_000);
        hosts[1..=others].iter().for_each(|host| scene.world.start(*host));
        scene.world.run_ms(10_000);
        let reply = scene.call(hosts[1], &["EXISTS", "session"]);
        assert_eq!(reply.as_i64(), Some(1), "{}{shape:?}", scene.world.log_text());
        scene.call(hosts[1], &["INCR", "served"]).as_i64().unwrap();
    }
}
