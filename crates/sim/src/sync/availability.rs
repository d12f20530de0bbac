//! Checks that `replication-mode auto` costs no availability that asynchronous replication has.
//!
//! A seed decides a few lasting faults of a Sentinel group: processes restart, stay down, or return empty. The schedule runs under
//! `async` first. If that group serves again with all its data, the group under `auto` must too, unless it is in one of the two states
//! in which the manual lets it block. The remedy for those must then work.

use super::recovery::field;
use super::{Mode, Persistence};
use crate::chaos::pick;
use crate::{HostId, Program, World, group};
use stdx::Prng;

const DOWN_AFTER_MS: u64 = 2000;
/// Time for a group to give up or to switch its record off, and then to serve.
const RECOVERY_MS: u64 = 40_000;

/// What happens to one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Runs,
    Restarts,
    /// It stays down.
    Ends,
    /// It starts with a new disk.
    IsReplaced,
}

/// Faults that strike together.
#[derive(Clone, Debug)]
struct Round {
    /// By host.
    fates: Vec<Fate>,
    is_crash: bool,
}

#[derive(Clone, Debug)]
struct Schedule {
    seed: u64,
    nodes: usize,
    program: Program,
    persistence: Persistence,
    rounds: Vec<Round>,
}

impl Schedule {
    fn new(seed: u64) -> Schedule {
        use Fate::*;
        use Persistence::{Always, EverySecond, Off, Snapshots};
        let prng = &mut Prng::new(seed ^ 0xa7a1_1ab1);
        let nodes = pick(prng, &[2, 3]);
        let rounds = (0..prng.between(1, 3)).map(|_| {
            let fates = [
                Runs,
                Runs,
                pick(prng, &[Runs, Restarts]),
                pick(prng, &[Restarts, Ends, IsReplaced]),
                Ends,
            ];
            Round {
                fates: (0..nodes + 3).map(|_| pick(prng, &fates)).collect(),
                is_crash: prng.chance(60),
            }
        });
        let rounds = rounds.collect();
        let program = pick(prng, &[Program::Node, Program::NodeInContainer]);
        Schedule {
            seed,
            nodes,
            program,
            persistence: pick(prng, &[Off, Snapshots, EverySecond, Always]),
            rounds,
        }
    }

    fn start(&self, mode: Mode) -> World {
        let mut world = group::Options {
            seed: self.seed,
            nodes: self.nodes,
            program: self.program,
            config: format!("{mode}\n{}\ndatabases 1\nthreads 1", self.persistence.directives()),
            down_after: DOWN_AFTER_MS,
            ..group::Options::default()
        }
        .start();
        world.note(format!("{self:?}"));
        world.run_ms(8000);
        world
    }
}

impl Round {
    fn strike(&self, world: &mut World) {
        let struck = world.servers().into_iter().filter(|host| world.sim.is_alive(*host));
        let struck = Vec::from_iter(struck.filter(|host| self.fates[*host] != Fate::Runs));
        for &host in &struck {
            if self.is_crash { world.kill(host) } else { world.terminate(host) }
        }
        world.run_until(12_000, |world| struck.iter().all(|host| !world.sim.is_alive(*host)));
        world.run_ms(500);
        for host in struck.into_iter().filter(|host| self.fates[*host] != Fate::Ends) {
            if self.fates[host] == Fate::IsReplaced {
                world.wipe(host);
            }
            world.start(host);
        }
    }
}

/// The master that a client would find: through a sentinel, or else the one that it has used so far.
fn reachable_master(world: &World, last: HostId) -> Option<HostId> {
    let mut sentinels = world.sentinels().into_iter().filter(|host| world.sim.is_alive(*host));
    sentinels.next().map_or(Some(last), |host| group::named_master(world, host))
}

/// Waits until the group has settled, and has taken one more write. Returns the master, and whether it has all earlier writes.
fn serves(world: &mut World, last: HostId, writes: usize) -> Option<(HostId, bool)> {
    world.run_ms(RECOVERY_MS / 2);
    (0..RECOVERY_MS / 2000).find_map(|_| {
        world.run_ms(1000);
        let master = reachable_master(world, last).filter(|host| world.sim.is_alive(*host))?;
        let count = world.command(master, &["INCR", "writes"]).as_i64()?;
        // Time for the replicas and the files.
        world.run_ms(3000);
        Some((master, count == writes as i64 + 1))
    })
}

fn live_nodes(world: &World) -> Vec<HostId> {
    world.nodes().into_iter().filter(|node| world.sim.is_alive(*node)).collect()
}

/// Whether `auto` may block after this round: most sentinels and a member have gone together, or no member is left.
fn may_block(world: &World, round: &Round, members: &[HostId], were_alive: &[HostId]) -> bool {
    let is_gone = |host: &HostId| {
        !were_alive.contains(host) || matches!(round.fates[*host], Fate::Ends | Fate::IsReplaced)
    };
    let lacks_voters = world.sentinels().iter().filter(|host| is_gone(host)).count() >= 2;
    let has_ended = |host: &HostId| round.fates[*host] == Fate::Ends;
    let has_lost_data = |host: &HostId| is_gone(host) || round.fates[*host] == Fate::Restarts;
    (lacks_voters && members.iter().any(has_lost_data))
        || (members.iter().all(is_gone) && members.iter().any(has_ended))
}

/// Runs a seed.
pub fn run(seed: u64) -> World {
    let schedule = Schedule::new(seed);
    let (mut reference, mut world) = (schedule.start(Mode::Async), schedule.start(Mode::Auto));
    let (mut masters, mut writes) = ([0, 0], 0);
    if field(&world, 0, "sync_copies") != schedule.nodes.to_string() {
        world.violation("a new group has not protected itself".into());
    }
    let nothing = Round { fates: vec![Fate::Runs; schedule.nodes + 3], is_crash: false };
    for round in [&nothing].into_iter().chain(&schedule.rounds) {
        let is_member = |node: &HostId| field(&world, *node, "sync_member") == "1";
        let members = Vec::from_iter(live_nodes(&world).into_iter().filter(is_member));
        let were_alive =
            Vec::from_iter(world.servers().into_iter().filter(|it| world.sim.is_alive(*it)));
        round.strike(&mut reference);
        let Some((master, true)) = serves(&mut reference, masters[0], writes) else {
            world.report.count("availability: asynchronous replication blocks or loses", 1);
            break;
        };
        round.strike(&mut world);
        match serves(&mut world, masters[1], writes) {
            Some((own, true)) => (masters, writes) = ([master, own], writes + 1),
            Some((_, false)) => {
                world.violation("auto loses a write that asynchronous replication keeps".into());
                break;
            }
            None => {
                let is_allowed = may_block(&world, round, &members, &were_alive);
                judge_block(&mut world, is_allowed);
                break;
            }
        }
        world.report.count("availability: rounds served", 1);
        // The same hosts would have other roles in the next round.
        if masters[0] != masters[1] {
            break;
        }
    }
    world
}

fn judge_block(world: &mut World, is_allowed: bool) {
    super::recovery::log_states(world);
    let nodes = live_nodes(world);
    let node = nodes.iter().copied().max_by_key(|node| world.is_master(*node));
    let Some(node) = node.filter(|_| is_allowed) else {
        return world.violation("auto blocks where asynchronous replication serves".into());
    };
    world.report.count("availability: blocked as the manual says", 1);
    let reply = world.command(node, &["REPLICAOF", "NO", "ONE"]);
    world.run_ms(3000);
    if world.command(node, &["INCR", "writes"]).as_i64().is_none() {
        world.violation(format!("REPLICAOF NO ONE gives {reply:?}, and does not end the block"));
    }
}
