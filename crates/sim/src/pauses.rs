//! What clients of `redoubt node` feel of everyday events on one machine, with default settings.
//!
//! One client of each machine writes every 10 ms. A *pause* is the longest time between two acknowledged writes of a client whose
//! own machine is not hit.

#[cfg(test)]
mod tests;

use crate::client::Connection;
use crate::{Hardware, HostId, NODE_PORT, Program, World};
use group::wire::Card;
use machine::Service;
use os::net::SocketAddr;
use os::time::Duration;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

const PASSWORD: &str = "secret";
const RECOVERY_MS: u64 = 40_000;
/// How long a fault lasts.
const FAULT_MS: u64 = 6000;

/// The machines of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Three.
    Group,
    /// Three with `--shards 1`.
    Shard,
    /// Five.
    Five,
}

/// What happens to the machines that are hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// SIGKILL.
    Killed,
    /// SIGSTOP.
    Stopped,
    /// All packets from and to the other machines are lost.
    CutOff,
    /// SIGTERM.
    Restarted,
    /// Every write to a file fails.
    FullDisk,
}

/// Which machines are hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victims {
    /// The master.
    Master,
    /// One replica.
    Replica,
    /// Both at once.
    Both,
}

/// What one client has seen.
#[derive(Default)]
struct Writes {
    /// By the world's clock.
    acknowledged_us: Vec<u64>,
    error: Option<String>,
}

fn card(world: &World, host: HostId) -> Option<Arc<Card>> {
    world.sim.inspect(host, Service::card).filter(|_| world.sim.is_running(host))
}

fn write_forever(addr: SocketAddr, offset_us: u64, writes: &RefCell<Writes>) -> Result<(), String> {
    let mut connection = Connection::open(addr, RECOVERY_MS).map_err(|it| it.to_string())?;
    let mut call = |words: &[&str]| connection.call(words).map_err(|it| it.to_string());
    call(&["AUTH", PASSWORD])?;
    for count in 1.. {
        let reply = call(&["INCR", &addr.to_string()])?;
        if reply.as_i64() != Some(count) {
            return Err(format!("write {count} gets {}", topology::text(&reply)));
        }
        writes.borrow_mut().acknowledged_us.push(os::sys::boottime_us() - offset_us);
        os::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

struct Scene {
    world: World,
    /// The first master comes first.
    hosts: Vec<HostId>,
    writes: Vec<(HostId, Rc<RefCell<Writes>>)>,
}

impl Scene {
    /// A whole group whose clients write.
    fn new(seed: u64, shape: Shape) -> Scene {
        Scene::with_options(seed, shape, "")
    }

    fn with_options(seed: u64, shape: Shape, options: &str) -> Scene {
        let mut world = World::new(Hardware { seed, ..Hardware::default() });
        let count = if shape == Shape::Five { 5 } else { 3 };
        let hosts = Vec::from_iter((0..count).map(|_| world.add(Program::Machine, "")));
        let peers = Vec::from_iter(hosts.iter().map(|host| world.sim.name(*host))).join(",");
        // Fewer databases and threads only make the run cheaper.
        let arguments = format!(
            "--peers {peers} --dir /data --password {PASSWORD} --sync-min-copies 2 --databases 1 --threads 1 {options} {}",
            if shape == Shape::Shard { "--shards 1" } else { "" }
        );
        for host in &hosts {
            world.configure(*host, &arguments);
            world.start(*host);
        }
        let mut scene = Scene { world, hosts, writes: Vec::new() };
        scene.settle();
        scene.hosts.clone().into_iter().for_each(|host| scene.add_writer(host));
        let ms = 2000 + scene.world.prng.below(1000);
        scene.world.run_ms(ms);
        scene
    }

    /// Waits until every machine counts as a copy and says so, and puts the master first.
    fn settle(&mut self) {
        let hosts = self.hosts.clone();
        let is_whole = |world: &World, host: HostId| {
            let verdict = world.sim.inspect(host, Service::verdict);
            card(world, host).is_some_and(|it| it.health.copies == hosts.len() as u64)
                && verdict.is_some_and(|it| it.state == group::verdict::State::Ok)
        };
        let all_whole = |world: &World| hosts.iter().all(|host| is_whole(world, *host));
        self.world.expect(RECOVERY_MS, "a whole group", all_whole);
        self.hosts
            .sort_by_key(|host| !card(&self.world, *host).is_some_and(|it| it.health.is_serving()));
    }

    fn add_writer(&mut self, machine: HostId) {
        let (world, writes) = (&mut self.world, Rc::new(RefCell::new(Writes::default())));
        let (host, addr) =
            (world.add(Program::Client, ""), SocketAddr::new(world.sim.ip(machine), NODE_PORT));
        let offset_us = world.sim.on(host, os::sys::boottime_us) - world.now_us();
        self.writes.push((machine, Rc::clone(&writes)));
        world.sim.spawn(host, "client", move || {
            let error = write_forever(addr, offset_us, &writes).err();
            writes.borrow_mut().error = error;
        });
    }

    fn hit(&mut self, event: Event, host: HostId) {
        match event {
            Event::Killed => self.world.kill(host),
            Event::Stopped => self.world.stall(host),
            Event::CutOff => self.world.partition(&[host], &self.hosts),
            Event::Restarted => self.world.terminate(host),
            Event::FullDisk => self.world.disk_faults(host, |it| it.free_bytes = Some(0)),
        }
    }

    /// The pause since then in milliseconds. An error of one of those clients is a violation.
    fn pause_ms(&mut self, since_us: u64, victims: &[HostId]) -> u64 {
        let mut longest_us = 0;
        for (_, writes) in self.writes.iter().filter(|(machine, _)| !victims.contains(machine)) {
            let Writes { acknowledged_us, error } = &*writes.borrow();
            error.iter().for_each(|error| self.world.violation(error.clone()));
            let later = acknowledged_us.iter().copied().filter(|at| *at > since_us);
            let times =
                Vec::from_iter([since_us].into_iter().chain(later).chain([self.world.now_us()]));
            longest_us =
                times.windows(2).map(|it| it[1].saturating_sub(it[0])).fold(longest_us, u64::max);
        }
        longest_us / 1000
    }
}

/// Plays one event, and returns the pause in milliseconds.
pub fn measure(seed: u64, shape: Shape, event: Event, victims: Victims) -> (World, u64) {
    let mut scene = Scene::new(seed, shape);
    let replica = scene.hosts[1 + seed as usize % (scene.hosts.len() - 1)];
    let victims = match victims {
        Victims::Master => vec![scene.hosts[0]],
        Victims::Replica => vec![replica],
        Victims::Both => vec![scene.hosts[0], replica],
    };
    let since_us = scene.world.now_us();
    victims.iter().for_each(|host| scene.hit(event, *host));
    scene.world.run_ms(FAULT_MS);
    let pause_ms = scene.pause_ms(since_us, &victims);
    (scene.world, pause_ms)
}

/// The shortest and longest pause of these seeds, for each shape and event whose name contains `text`.
pub fn table(text: &str, seeds: std::ops::Range<u64>, has_logs: bool) -> String {
    use {Event::*, Shape::*, Victims::*};
    let events = [Killed, Stopped, CutOff, Restarted, FullDisk];
    let kinds =
        [(Group, Master), (Group, Replica), (Shard, Master), (Shard, Replica), (Five, Both)];
    let mut out = String::new();
    for ((shape, victims), event) in
        kinds.into_iter().flat_map(|it| events.map(|event| (it, event)))
    {
        let name = format!("{shape:?} {victims:?} {event:?}");
        let pause = |seed| {
            let (world, ms) = measure(seed, shape, event, victims);
            world.assert_clean();
            out.extend(has_logs.then(|| world.log_text()));
            ms
        };
        let pauses = Vec::from_iter(seeds.clone().filter(|_| name.contains(text)).map(pause));
        if let Some((least, most)) = pauses.iter().min().zip(pauses.iter().max()) {
            out += &format!("{name:24}{least:5} to {most:5} ms\n");
        }
    }
    out
}
