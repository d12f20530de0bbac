//! Bounds on the pauses, and what follows an event.

mod disks;
mod timeouts;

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
    assert_pause(750, Group, Stopped, Master);
    assert_pause(750, Group, CutOff, Master);
    assert_pause(750, Shard, CutOff, Master);
}

#[test]
fn a_silent_replica_is_left_behind_quickly() {
    assert_pause(250, Group, Stopped, Replica);
    assert_pause(250, Shard, CutOff, Replica);
}

#[test]
fn a_planned_restart_waits_for_no_lease() {
    assert_pause(100, Group, Restarted, Master);
    assert_pause(100, Shard, Restarted, Master);
}

#[test]
fn a_master_with_a_full_disk_is_replaced_within_a_second() {
    assert_pause(1000, Group, FullDisk, Master);
    assert_pause(1000, Shard, FullDisk, Master);
}

#[test]
fn the_timeouts_of_a_master_and_a_replica_do_not_add_up() {
    assert_pause(1000, Five, CutOff, Both);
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

impl Scene {
    fn call(&mut self, host: HostId, words: &[&str]) -> resp::Value {
        let (operator, reply) = (self.world.operator(), Rc::new(RefCell::new(None)));
        let (addr, slot) = (SocketAddr::new(self.world.sim.ip(host), NODE_PORT), Rc::clone(&reply));
        let words = Vec::from_iter(words.iter().map(ToString::to_string));
        self.world.sim.spawn(operator, "command", move || {
            let mut connection = Connection::open(addr, RECOVERY_MS).unwrap();
            connection.call(&["AUTH", PASSWORD]).unwrap();
            slot.replace(connection.call(&words).ok());
        });
        self.world.expect(RECOVERY_MS, "a reply", |_| reply.borrow().is_some());
        reply.take().unwrap_or(resp::Value::Null)
    }

    fn node(&self, host: HostId) -> Arc<node::Node> {
        self.world.sim.inspect(host, Service::node).flatten().unwrap()
    }

    fn full_syncs(&self) -> u64 {
        let of = |host: &HostId| {
            let node = self.node(*host);
            self.world.sim.on(*host, || node.ha.repl().master().stats().full)
        };
        self.hosts.iter().map(of).sum()
    }

    /// The generation, epoch and version of the first machine's record.
    fn stamp(&self) -> [u64; 3] {
        let card = card(&self.world, self.hosts[0]).unwrap();
        card.health.vitals.in_sync.as_ref().unwrap().stamp
    }

    /// Plays an event on the machine at this place, and returns the pause.
    fn pause_after(&mut self, event: Event, at: usize) -> u64 {
        let (since_us, victim) = (self.world.now_us(), self.hosts[at]);
        self.hit(event, victim);
        self.world.run_ms(3000);
        let ms = self.pause_ms(since_us, &[victim]);
        self.world.assert_clean();
        ms
    }

    fn stall_for(&mut self, hosts: &[HostId], ms: u64) {
        hosts.iter().for_each(|host| self.world.stall(*host));
        self.world.run_ms(ms);
        hosts.iter().for_each(|host| self.world.resume(*host));
    }

    fn codes(&self) -> Vec<String> {
        let status = self.world.sim.inspect(self.hosts[0], Service::verdict).unwrap();
        status.findings.iter().map(|it| it.code.to_string()).collect()
    }

    /// Stops the clients for a moment, so that no write is under way.
    fn between_writes(&mut self, action: impl FnOnce(&mut Scene)) {
        let clients = self.world.hosts(Program::Client);
        clients.iter().for_each(|host| self.world.stall(*host));
        self.world.run_ms(20);
        action(self);
        clients.iter().for_each(|host| self.world.resume(*host));
    }
}

#[test]
fn a_master_that_was_replaced_during_a_stall_needs_no_full_sync() {
    for shape in [Group, Shard] {
        let mut scene = Scene::new(1, shape);
        let (since_us, full_syncs) = (scene.world.now_us(), scene.full_syncs());
        assert!(full_syncs > 0);
        for suspends in [false, true, false] {
            let master = scene.hosts[0];
            scene.call(master, &["SET", "expiring", "1", "PX", "1000"]);
            scene.between_writes(|scene| match suspends {
                true => scene.world.suspend(master),
                false => scene.world.stall(master),
            });
            scene.world.run_ms(3000);
            scene.world.resume(master);
            scene.world.run_ms(1500);
            scene.settle();
            assert_ne!(scene.hosts[0], master);
        }
        scene.pause_ms(since_us, &[]);
        scene.world.assert_clean();
        assert_eq!(scene.full_syncs(), full_syncs, "{}{shape:?}", scene.world.log_text());
    }
}

#[test]
fn a_master_that_was_not_replaced_goes_on_at_once() {
    for shape in [Group, Shard] {
        let mut scene = Scene::new(1, shape);
        let (since_us, master) = (scene.world.now_us(), scene.hosts[0]);
        scene.world.stall(master);
        scene.world.run_ms(360);
        scene.world.resume(master);
        scene.world.run_ms(2000);
        let ms = scene.pause_ms(since_us, &[]);
        scene.world.assert_clean();
        assert!(ms < 460, "{}{shape:?}: {ms} ms", scene.world.log_text());
    }
}

#[test]
fn keys_expire_by_the_time_of_most_machines() {
    const HOURS_MS: i64 = 7_200_000;
    for shape in [Group, Shard] {
        let mut scene = Scene::new(1, shape);
        let (master, replica) = (scene.hosts[0], scene.hosts[1]);
        let ttl = |scene: &mut Scene, key| {
            scene.world.run_ms(5000);
            scene.call(replica, &["TTL", key]).as_i64().unwrap()
        };
        scene.call(replica, &["SET", "session", "1", "EX", "3600"]);
        scene.world.step_clock(master, HOURS_MS);
        assert_eq!(ttl(&mut scene, "session"), 3595);
        scene.call(replica, &["SET", "lock", "1", "EX", "10"]);
        scene.world.step_clock(master, -HOURS_MS);
        assert_eq!(ttl(&mut scene, "lock"), 5);
        // As after a pause of every VM.
        scene.hosts.clone().into_iter().for_each(|host| scene.world.step_clock(host, HOURS_MS));
        assert_eq!(ttl(&mut scene, "session"), -2);
        scene.world.assert_clean();
    }
}

#[test]
fn no_machine_says_ok_before_a_replaced_master_is_a_copy_again() {
    let mut scene = Scene::new(1, Group);
    for _ in 0..3 {
        let others = scene.hosts[1..].to_vec();
        scene.hit(CutOff, scene.hosts[0]);
        scene.world.run_ms(4000);
        scene.world.heal_all();
        let says_ok = |world: &World, host: &HostId| {
            world
                .sim
                .inspect(*host, Service::verdict)
                .is_some_and(|it| it.state == group::verdict::State::Ok)
        };
        scene
            .world
            .expect(RECOVERY_MS, "ok", |world| others.iter().any(|host| says_ok(world, host)));
        let info = topology::Info::parse(&topology::text(
            &scene.call(others[0], &["INFO", "replication"]),
        ));
        assert_eq!(info.get("sync_copies"), "3", "{}", scene.world.log_text());
        scene.settle();
    }
    scene.world.assert_clean();
}

#[test]
fn another_server_counts_only_if_it_asks_for_sync_mode() {
    for (mode, copies, words) in [("async", 3, "It is no copy"), ("sync", 4, "counts as a copy")] {
        let mut scene = Scene::new(1, Group);
        let master = scene.world.sim.ip(scene.hosts[0]);
        let config = format!(
            "replicaof {master} 6380\nprotected-mode no\nmasterauth {PASSWORD}\ndatabases 1\nreplication-mode {mode}\n"
        );
        let server = scene.world.add(Program::Node, &config);
        scene.world.start(server);
        scene.world.run_ms(25_000);
        let status = scene.world.sim.inspect(scene.hosts[1], Service::verdict).unwrap();
        let note = status.findings.iter().find(|it| it.code == group::wire::Code::OtherServer);
        assert!(note.is_some_and(|it| it.text.contains(words)), "{status:?}");
        assert_eq!(status.state, group::verdict::State::Ok);
        assert_eq!(card(&scene.world, scene.hosts[0]).unwrap().health.copies, copies);
        let ms = scene.pause_after(Killed, 0);
        assert!(ms < 750, "{}{ms} ms", scene.world.log_text());
        scene.world.run_ms(12_000);
        assert!(mode == "sync" || scene.world.link_up(server), "{}", scene.world.log_text());
    }
}

#[test]
fn writes_resume_only_once_the_silent_machines_pops_take_no_jobs() {
    for (seed, shape) in crate::tests::seeds(4).zip([Group, Shard].into_iter().cycle()) {
        let mut scene = Scene::new(seed, shape);
        let (workers, jobs) = (scene.world.add(Program::Client, ""), Rc::new(RefCell::new(vec![])));
        for at in [1, 1, 2, 0] {
            let addr = SocketAddr::new(scene.world.sim.ip(scene.hosts[at]), NODE_PORT);
            let jobs = Rc::clone(&jobs);
            scene.world.sim.spawn(workers, "worker", move || {
                let mut connection = Connection::open(addr, RECOVERY_MS).unwrap();
                connection.call(&["AUTH", PASSWORD]).unwrap();
                connection.call(&["BLPOP", "jobs", "0"]).unwrap();
                jobs.borrow_mut().push(at);
            });
            scene.world.run_ms(100);
        }
        scene.hit(CutOff, scene.hosts[1]);
        scene.call(scene.hosts[0], &["SET", "waits for the lapse", "1"]);
        scene.call(scene.hosts[0], &["RPUSH", "jobs", "first"]);
        scene.world.run_ms(100);
        // The other router's client has kept its place in the line.
        assert_eq!(*jobs.borrow(), [2], "{}seed {seed}", scene.world.log_text());
        scene.world.assert_clean();
    }
}

#[test]
fn a_machine_that_returns_points_nobody_at_its_replaced_master() {
    for (seed, event) in crate::tests::seeds(2).zip([Stopped, CutOff].into_iter().cycle()) {
        let mut scene = Scene::new(seed, Group);
        for ms in [1500, 2000, 2500, 4000] {
            let (master, since_us) = (scene.hosts[0], scene.world.now_us());
            scene.hit(event, master);
            scene.world.run_ms(ms);
            // A sentinel polls only once its vote is saved.
            scene.world.stall_disk(master, 50);
            scene.world.heal_all();
            scene.world.resume(master);
            scene.world.run_ms(500);
            scene.settle();
            let former = format!("@ mymaster {} 6380", scene.world.sim.ip(master));
            let mut orders = ["+convert-to-slave", "+slave-reconf-sent"]
                .into_iter()
                .flat_map(|event| scene.world.lines(Some(master), event));
            let stale = orders.find(|it| it.at_us > since_us && it.text.ends_with(&former));
            assert!(stale.is_none(), "{}{stale:?}", scene.world.log_text());
        }
    }
}
