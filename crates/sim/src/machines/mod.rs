//! Random runs of `redoubt node`: a founding, growth from one machine or a move, faults of whole machines, and changes of users and settings.
//!
//! The operator runs the real `redoubt group`, but repairs no fault. There must never be a second group, the clients' history must be linearizable, every acknowledged change must
//! hold on every machine, and no revoked login may return.

mod backups;
mod beginnings;
mod clients;
mod faults;
mod promise;
pub mod sites;
#[cfg(test)]
mod tests;

use crate::chaos::{hardware, pick};
use crate::history::{Data, Outcome};
use crate::lasting::{self, Plan};
use crate::operator::{self, Running};
use crate::{Hardware, HostId, Program, World};
use clients::{APP, Changes};
use group::wire::{Card, Id, Roster, Saved};
use machine::Service;
use machine::operator::Operator;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use stdx::Prng;

/// The ports of every machine.
const PORTS: [u16; 3] = [CLIENT_PORT, DATA_PORT, crate::SENTINEL_PORT];
const CLIENT_PORT: u16 = 6379;
const DATA_PORT: u16 = 6380;
const DIR: &str = "/data";
/// How long the group may take to become whole once the faults have ended.
const RECOVERY_MS: u64 = 40_000;

/// The simulator's counterpart of the binary's `redoubt node`.
pub(crate) fn serve(arguments: &str, follower: Option<crate::archive::Setup>) -> ! {
    let args: Vec<String> = arguments.split_whitespace().map(String::from).collect();
    let options = machine::Options::parse(&args, &[], &|_| Err("no file".into()));
    let options = options.unwrap_or_else(|why| panic!("invalid arguments: {why}"));
    let mut stop_follower = None;
    let code = runtime::process::run(|| {
        machine::start(options).inspect(|service| {
            os::process::retain(service.role().clone());
            stop_follower = follower.map(|it| it.follow(service.role().clone()));
        })
    });
    stop_follower.into_iter().for_each(|stop| stop());
    os::process::exit(code.unwrap_or_else(|why| panic!("{why}")).into());
}

/// What a running machine says of itself.
fn card(world: &World, host: HostId) -> Option<Arc<Card>> {
    world.sim.inspect(host, Service::card)
}

/// The roster on a host's disk.
fn stored_roster(world: &World, host: HostId) -> Option<Roster> {
    let disk = world.sim.disk(host);
    Saved::parse(disk.read_file(format!("{DIR}/{}", machine::file::NAME)).ok()?).ok()?.roster
}

/// A world with machines, and what its checks remember.
struct Scene {
    world: World,
    /// The hosts that should be in the group.
    hosts: Vec<HostId>,
    /// Those of them that have `--site west`.
    west: Vec<HostId>,
    /// Every write is fsynced, so all machines may crash together.
    is_durable: bool,
    /// The arguments, without the password.
    arguments: String,
    password: String,
    changes: Rc<RefCell<Changes>>,
    next_address: u8,
}

impl Scene {
    /// Machines that have not started.
    fn new(seed: u64, count: usize) -> Scene {
        let prng = &mut Prng::new(seed ^ 0x6e0d_e000);
        let delay_us = pick(prng, &[(30, 200), (100, 2000), (500, 6000)]);
        let mut world =
            World::new(Hardware { delay_us, retransmit_max_us: 800_000, ..hardware(seed) });
        let hosts: Vec<HostId> = (0..count).map(|_| world.add(Program::Machine, "")).collect();
        let peers: Vec<String> = hosts.iter().map(|host| world.sim.name(*host)).collect();
        let is_durable = prng.chance(75);
        // The cron visits every database of every stripe, which would be a fifth of the run's cost.
        let arguments = format!(
            "--peers {} --dir {DIR} --databases 1 --threads 1 --repl-timeout 5 --repl-ping-replica-period 1 --appendfsync {} \
             --down-after-milliseconds {} --user {} on >{} ~* &* +@all",
            peers.join(","),
            if is_durable { "always" } else { "everysec" },
            pick(prng, &["500", "1000", "auto", "auto"]),
            APP.0,
            APP.1,
        );
        world.note(arguments.clone());
        let (password, changes) = ("first".into(), Rc::default());
        let mut scene = Scene {
            world,
            hosts,
            west: Vec::new(),
            is_durable,
            arguments,
            password,
            changes,
            next_address: 0,
        };
        scene.hosts.clone().into_iter().for_each(|host| scene.configure(host));
        scene.watch_for_second_group();
        scene
    }

    /// Gives a host the current password. The others keep the one that they joined with.
    fn configure(&mut self, host: HostId) {
        let site = if self.west.contains(&host) { " --site west" } else { "" };
        let arguments = format!("{}{site} --password {}", self.arguments, self.password);
        self.world.configure(host, &arguments);
    }

    /// Starts `redoubt group`.
    fn command(
        &mut self,
        run: impl FnOnce(&mut Operator) -> operator::Outcome + 'static,
    ) -> Running {
        operator::start(&mut self.world, &self.hosts, APP, run)
    }

    fn start_all(&mut self) {
        self.hosts.iter().for_each(|host| self.world.start(*host));
    }

    /// No two disks hold different groups, and the group and its record never change once there is a record.
    fn watch_for_second_group(&mut self) {
        let mut established: Option<(Id, String)> = None;
        self.world.every(100, move |world| {
            let mut groups = Vec::new();
            for host in world.hosts(Program::Machine) {
                let live =
                    card(world, host).map(|card| card.roster.as_ref().map(|roster| roster.group));
                let Some(group) = live.unwrap_or_else(|| Some(stored_roster(world, host)?.group))
                else {
                    continue;
                };
                groups.push(group);
                let node = world
                    .sim
                    .inspect(host, Service::node)
                    .flatten()
                    .filter(|_| !world.sim.may_hold_locks(host));
                let Some(record) =
                    node.and_then(|node| world.sim.on(host, || node.ha().sync_group_name()))
                else {
                    continue;
                };
                let first = established.get_or_insert((group, record.clone()));
                if *first != (group, record.clone()) {
                    return world.violation(format!(
                        "a second group: {group:x} with {record} after {first:x?}"
                    ));
                }
            }
            if groups.iter().any(|group| *group != groups[0]) {
                world.violation(format!("two groups at once: {groups:x?}"));
            }
        });
    }

    fn is_whole(world: &World, hosts: &[HostId]) -> bool {
        let cards: Vec<_> = hosts
            .iter()
            .filter(|host| world.sim.is_running(**host))
            .filter_map(|host| card(world, *host))
            .collect();
        let is_complete = |card: &Arc<Card>| {
            let machines = card.roster.iter().flat_map(Roster::active).count();
            let neighbours = cards.iter().filter(|it| it.me.site == card.me.site).count();
            let counts = match card.health.standby {
                Some(standby) => card.health.is_linked && standby.lag_ms.is_some_and(|ms| ms < 600),
                None => card.health.is_copy() && card.health.copies == neighbours as u64,
            };
            counts && machines == hosts.len() && card.problems.is_empty()
        };
        cards.len() == hosts.len()
            && cards.iter().all(is_complete)
            && cards.iter().filter(|card| card.health.is_serving()).count() == 1
    }

    /// Waits until every machine has counted as a copy for longer than a card can be out of date.
    fn wait_until_whole(&mut self) -> Result<(), String> {
        let (hosts, mut since) = (self.hosts.clone(), None);
        let is_steady = |world: &World| {
            since = since.or(Some(world.now_us())).filter(|_| Scene::is_whole(world, &hosts));
            since.is_some_and(|since| world.now_us() - since >= 300_000)
        };
        if self.world.run_until(RECOVERY_MS, is_steady) {
            return Ok(());
        }
        for host in hosts {
            let state = card(&self.world, host)
                .map(|card| format!("{:?} {:?} {:x?}", card.health, card.problems, card.roster));
            self.world.note(format!("{}: {state:?}", self.world.sim.name(host)));
        }
        Err("the group does not become whole".into())
    }

    fn master(&self) -> Option<HostId> {
        self.hosts
            .iter()
            .copied()
            .find(|host| card(&self.world, *host).is_some_and(|card| card.health.is_serving()))
    }

    fn audit(&mut self) -> Result<(), String> {
        let data = self.audit_history()?;
        self.world.audit_backup(&data)?;
        self.check_changes()
    }

    /// Returns what the group holds.
    fn audit_history(&mut self) -> Result<Data, String> {
        self.world.drain_clients();
        let mut data = Data::new();
        for key in clients::KEYS {
            let words = crate::history::documents::read(key, 0);
            let reply = self.call(
                self.hosts[0],
                CLIENT_PORT,
                APP,
                &Vec::from_iter(words.iter().map(String::as_str)),
            );
            let Outcome::Read(list) = Outcome::of(&reply) else {
                return Err(format!("LRANGE gives {reply:?}"));
            };
            data.insert(key.into(), list);
        }
        let audit = self.world.audit_against(&data);
        audit.anomaly().map_or(Ok(()), Err)?;
        if audit.acknowledged == 0 {
            return Err("no write was acknowledged".into());
        }
        Ok(data)
    }

    fn play(&mut self) -> Result<(), String> {
        self.add_backup();
        self.add_clients();
        match self.world.prng.below(10) {
            0..=2 => self.grow()?,
            3..=4 => self.move_in()?,
            _ => self.found(),
        }
        self.wait_until_whole()?;
        if self.world.prng.chance(80) {
            self.world.wait_for_archive()?;
        }
        for _ in 0..self.world.prng.between(2, 3) {
            self.disturb()?;
        }
        self.wait_until_whole()?;
        self.test_promise()?;
        self.wait_until_whole()?;
        self.strain_backup()?;
        self.audit()
    }
}

impl lasting::Group for Scene {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn write(&mut self, host: HostId) -> Result<(), String> {
        let reply = self.call(host, CLIENT_PORT, APP, &["INCR", "served"]);
        reply.as_i64().map(drop).ok_or_else(|| {
            format!(
                "a write through {} gets {:?}",
                self.world.sim.name(host),
                topology::text(&reply)
            )
        })
    }
}

/// Runs a seed in which one of three machines has a fault that never heals.
pub fn run_lasting(seed: u64) -> World {
    let (mut scene, plan) = (Scene::new(seed, 3), Plan::new(seed, None));
    let minimum = pick(&mut scene.world.prng, &["auto", "2"]);
    scene.arguments +=
        &format!(" --down-after-milliseconds {} --sync-min-copies {minimum}", plan.down_after());
    let hosts = scene.hosts.clone();
    hosts.iter().for_each(|host| scene.configure(*host));
    scene.add_clients();
    scene.start_all();
    let outcome =
        scene.wait_until_whole().and_then(|()| plan.run(&mut scene, &hosts)).and_then(|victim| {
            scene.hosts.retain(|host| *host != victim);
            scene.audit()
        });
    outcome.unwrap_or_else(|why| scene.world.violation(why));
    scene.world
}

/// Runs a seed.
pub fn run(seed: u64) -> World {
    // The cost grows with the square of the count.
    let prng = &mut Prng::new(seed ^ 0xc0_0e7);
    let count = if prng.chance(10) { pick(prng, &[4, 5]) } else { 3 };
    let mut scene = Scene::new(seed, count);
    if let Err(why) = scene.play()
        && scene.world.is_clean()
    {
        scene.world.violation(why);
    }
    scene.world
}
