//! Random runs of `redoubt node --shards`: a founding, resizing, spares, and faults of machines and zones.
//!
//! The operator only starts machines, and runs the real `redoubt group`. The clients' history must be linearizable. After
//! each episode the group must be ok again, with even slots and each shard in three zones.

#[cfg(test)]
mod blocked;
mod clients;
#[cfg(test)]
mod drained;
mod episodes;
mod messages;

use crate::chaos::{hardware, pick};
use crate::lasting::{self, Plan};
use crate::operator::{self, Running};
use crate::{Hardware, HostId, Program, World};
use group::planner;
use group::verdict;
use group::view::{Layout, View, balance, zone_count};
use group::wire::{COPIES, Card, ShardId};
use machine::Service;
use machine::operator::Operator;
use std::sync::Arc;
use stdx::Prng;

const ZONES: usize = 3;
const PASSWORD: &str = "secret";
/// How long the group may take to settle once the faults have ended.
const RECOVERY_MS: u64 = 90_000;

fn card(world: &World, host: HostId) -> Option<Arc<Card>> {
    world.sim.inspect(host, Service::card).filter(|_| world.sim.is_running(host))
}

/// What `redoubt group status` would see.
fn look<T>(world: &World, judge: impl FnOnce(&View, Layout) -> T) -> Option<T> {
    let cards: Vec<_> =
        world.hosts(Program::Machine).into_iter().filter_map(|host| card(world, host)).collect();
    let mut rosters = cards.iter().filter_map(|card| card.roster.as_ref());
    let mut roster = rosters.next()?.clone();
    rosters.for_each(|other| roster.merge(other));
    let view = View::new(&roster, cards.iter().map(|card| &**card), 0);
    Some(judge(&view, view.layout()?.clone()))
}

struct Scene {
    world: World,
    /// The hosts that should be in the group, with their zones.
    hosts: Vec<(HostId, usize)>,
    /// The number of shards that it should have.
    shards: usize,
    /// Every write is fsynced, so all machines may crash together.
    is_durable: bool,
    arguments: String,
    next_address: u8,
    /// The machines that have had a fault.
    disturbed: Vec<HostId>,
}

impl Scene {
    /// Machines that have not started.
    fn new(seed: u64, shards: usize, machines: usize) -> Scene {
        let prng = &mut Prng::new(seed ^ 0x5a4d_5000);
        let delay_us = pick(prng, &[(30, 200), (100, 2000), (500, 6000)]);
        let mut world =
            World::new(Hardware { delay_us, retransmit_max_us: 800_000, ..hardware(seed) });
        let hosts: Vec<_> =
            (0..machines).map(|at| (world.add(Program::Machine, ""), at % ZONES)).collect();
        let peers: Vec<String> = hosts.iter().map(|it| world.sim.name(it.0)).collect();
        let is_durable = prng.chance(75);
        let arguments = format!(
            "--peers {} --shards {shards} --spread {} --databases 3 --replace-after 5 --dir /data --password {PASSWORD} --threads 1 \
             --repl-timeout 5 --repl-ping-replica-period 1 --appendfsync {}",
            peers.join(","),
            pick(prng, &["0", "0", "1", "none"]),
            if is_durable { "always" } else { "everysec" },
        );
        world.note(arguments.clone());
        let mut scene = Scene {
            world,
            hosts: Vec::new(),
            shards,
            is_durable,
            arguments,
            next_address: 0,
            disturbed: Vec::new(),
        };
        hosts.into_iter().for_each(|(host, zone)| scene.configure(host, zone));
        scene
    }

    /// Starts `redoubt group`.
    fn command(
        &mut self,
        run: impl FnOnce(&mut Operator) -> operator::Outcome + 'static,
    ) -> Running {
        let hosts = self.all();
        operator::start(&mut self.world, &hosts, ("default", PASSWORD), run)
    }

    fn configure(&mut self, host: HostId, zone: usize) {
        self.world.configure(host, &format!("{} --availability-zone z{zone}", self.arguments));
        self.hosts.push((host, zone));
    }

    /// Checks ten times a second, because a look costs more than a step of the world.
    fn wait(&mut self, what: &str, mut holds: impl FnMut(&World) -> bool) -> Result<(), String> {
        for _ in 0..RECOVERY_MS / 100 {
            if holds(&self.world) {
                return Ok(());
            }
            self.world.run_ms(100);
        }
        let seen = look(&self.world, |view, state| {
            format!("{:?} {:x?} {state:x?}", verdict::judge(view), planner::plan(&state))
        });
        self.world.note(seen.unwrap_or_default());
        Err(format!("still waiting until {what}"))
    }

    /// Waits until the group has been at its goal for longer than a card can be out of date.
    fn settle(&mut self) -> Result<(), String> {
        let (machines, shards, mut looks) = (self.hosts.len(), self.shards, 0);
        let is_settled = |view: &View, state: Layout| {
            let is_placed = |shard: ShardId| {
                let members = Vec::from_iter(state.members(Some(shard)));
                (members.len(), zone_count(&members)) == (COPIES, ZONES)
                    && balance::count(&state.leads[&shard].slots).abs_diff(16384 / shards) <= 4
            };
            (state.machines.len(), state.shards().len()) == (machines, shards)
                && state.sharding.goal.is_reached
                && state.is_whole()
                && state.shards().into_iter().all(is_placed)
                && verdict::judge(view).state == verdict::State::Ok
        };
        self.wait("the group has settled", |world| {
            looks = if look(world, is_settled) == Some(true) { looks + 1 } else { 0 };
            looks > 3
        })
    }

    fn play(&mut self, episodes: &[episodes::Episode]) -> Result<(), String> {
        self.arguments += &self.world.add_backup();
        std::mem::take(&mut self.hosts)
            .into_iter()
            .for_each(|(host, zone)| self.configure(host, zone));
        self.add_clients();
        self.found()?;
        let messages = self.add_subscribers();
        self.settle()?;
        self.world.wait_for_archive()?;
        for episode in episodes {
            self.settle()?;
            self.world.note(format!("episode {episode:?}"));
            self.world.report.count(&format!("episodes: {episode:?}"), 1);
            self.perform(*episode)?;
        }
        self.settle()?;
        self.audit_messages(&messages)?;
        if self.world.prng.chance(15) {
            self.world.step_all_clocks(7_200_000);
            self.world.run_ms(3000);
            self.world.step_all_clocks(-7_200_000);
        }
        self.audit()
    }
}

impl lasting::Group for Scene {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn write(&mut self, host: HostId) -> Result<(), String> {
        self.call((host, crate::NODE_PORT), 0, &["MSET", "{a}", "1", "{b}", "1"]).map(drop)
    }
}

/// Runs a seed in which one machine has a fault that never heals.
pub fn run_lasting(seed: u64) -> World {
    let shards = pick(&mut Prng::new(seed ^ 0x5a_4d5), &[1, 1, 1, 2]);
    let (mut scene, plan) =
        (Scene::new(seed, shards, shards * COPIES), Plan::new(seed, Some(16380)));
    scene.arguments +=
        &format!(" --down-after-milliseconds {} --sync-min-copies 2 --spread 0", plan.down_after());
    for (host, zone) in std::mem::take(&mut scene.hosts) {
        scene.configure(host, zone);
        scene.world.start(host);
    }
    scene.add_clients();
    let hosts = scene.all();
    let outcome = scene.settle().and_then(|()| plan.run(&mut scene, &hosts)).and_then(|victim| {
        scene.hosts.retain(|(host, _)| *host != victim);
        scene.audit()
    });
    outcome.unwrap_or_else(|why| scene.world.violation(why));
    scene.world
}

/// Runs a seed. Every hundredth has 30 machines; the cost grows with the cube of their number.
pub fn run(seed: u64) -> World {
    let prng = &mut Prng::new(seed ^ 0x5a_4d5);
    let (shards, machines) = match seed % 100 {
        0 => (9, 30),
        _ => pick(prng, &[(1, 3), (1, 3), (1, 4), (1, 6), (2, 6), (2, 6), (2, 7)]),
    };
    let mut episodes = [episodes::Episode::Resize, pick(prng, &episodes::ALL)];
    episodes.rotate_left(prng.below(2) as usize);
    let mut scene = Scene::new(seed, shards, machines);
    if let Err(why) = scene.play(&episodes)
        && scene.world.is_clean()
    {
        scene.world.violation(why);
    }
    scene.world
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_random_run_is_clean() {
        super::run(1).assert_clean();
    }

    #[test]
    #[ignore = "full tier"]
    fn the_others_serve_through_every_lasting_fault() {
        (0..28).for_each(|seed| super::run_lasting(seed).assert_clean());
    }

    #[test]
    #[ignore = "full tier"]
    fn more_runs_are_clean_and_one_has_thirty_machines() {
        (81..=100).for_each(|seed| super::run(seed).assert_clean());
    }
}
