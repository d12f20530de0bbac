//! Atomic slot migrations, with a node killed at any step.
//!
//! There are no partitions, so the rules are stricter than elsewhere: at most one node serves a slot at
//! any time, and only the last writes of a killed master can be lost.

use super::{KEYS, Options, migrate, myself, serving, settle};
use crate::chaos::{self, pick};
use crate::{HostId, World};
use cluster::Cluster;
use stdx::Prng;

/// A master's writes may be unreplicated for this long when it is killed.
const UNREPLICATED_US: u64 = 30_000;

/// How far a migration has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The target loads the snapshot.
    Copying,
    /// It asks the masters whether they would agree.
    Asking,
    /// The source holds the slots while the target catches up.
    Holding,
    /// The source has been asked to give them up.
    Giving,
    /// It is saving that decision.
    Given,
    /// The target claims them.
    Claiming,
}

impl Step {
    /// All steps in order.
    pub const ALL: [Step; 6] =
        [Step::Copying, Step::Asking, Step::Holding, Step::Giving, Step::Given, Step::Claiming];
}

/// Runs a seed: twelve migrations.
pub fn run(seed: u64) -> World {
    let prng = &mut Prng::new(seed ^ 0x510_7a0e);
    let options = Options {
        hardware: chaos::hardware(seed),
        masters: prng.between(2, 5) as usize,
        replicas: prng.below(3) as usize,
        node_timeout: pick(prng, &[500, 1000, 2000]),
        clients: 4,
        ..Options::default()
    };
    let mut world = options.start();
    world.every(10, check_single_owner);
    world.run_ms(1000);
    for _ in 0..12 {
        if world.is_clean() {
            one_migration(&mut world, options.node_timeout);
        }
    }
    check_losses(&mut world);
    world
}

/// At most one node serves each key of the load.
pub fn check_single_owner(world: &mut World) {
    let slots: Vec<u16> = KEYS.iter().map(|key| stdx::key_hash_slot(key.as_bytes())).collect();
    let served = |machine: &Cluster| {
        slots.iter().fold(0u64, |bits, slot| bits << 1 | u64::from(machine.serves(*slot)))
    };
    let mut taken = 0;
    for host in world.masters() {
        let bits = world.cluster(host, served).unwrap_or(0);
        if bits & taken != 0 {
            let slot = slots[slots.len() - 1 - (bits & taken).trailing_zeros() as usize];
            world.violation(format!("slot {slot} is served by {:?}", serving(world, slot)));
        }
        taken |= bits;
    }
}

/// Ends the run. Every lost write must have been acknowledged just before its master was killed.
pub fn check_losses(world: &mut World) {
    let unexplained = chaos::finish(world).lost.into_iter().find(|write| {
        let window = write.invoked_us..write.completed_us + UNREPLICATED_US;
        let host = world.sim.host_at(write.server.ip());
        !host.is_some_and(|host| {
            world.machines[host].crashes_us.iter().any(|at_us| window.contains(at_us))
        })
    });
    if let Some(write) = unexplained {
        world.violation(format!("an acknowledged write is lost: {write:?}"));
    }
}

/// A part of each of the source's ranges, or now and then all of them.
pub(super) fn some_slots(world: &mut World, source: HostId) -> Vec<(u16, u16)> {
    let mut ranges = myself(world, source).map(|node| node.slots).unwrap_or_default();
    if world.prng.chance(90) {
        for (first, last) in &mut ranges {
            let length = u64::from(*last - *first) + 1;
            *first += world.prng.below(length) as u16;
            *last = (*first + world.prng.below(length) as u16).min(*last);
        }
    }
    ranges
}

fn one_migration(world: &mut World, node_timeout: u64) {
    let masters = world.masters();
    let [source, target, other] = [(); 3].map(|()| pick(&mut world.prng, &masters));
    let ranges = some_slots(world, source);
    if source == target || ranges.is_empty() {
        return;
    }
    let at_source = world.prng.chance(30).then_some(source);
    let reply = migrate(world, &ranges, at_source, target);
    world.report.count("migrations begun", 1);
    let wanted = Step::ALL.get(world.prng.below(8) as usize).copied();
    let reached = run_to_step(world, source, target, wanted.unwrap_or(Step::Copying), 4000)
        .filter(|_| wanted.is_some());
    if let Some(step) = reached {
        world.report.count(&format!("migrations interrupted: {step:?}"), 1);
        let delay_us = if world.prng.chance(50) { 0 } else { world.prng.below(12_000) };
        world.run_us(delay_us);
        let victims = match world.prng.below(10) {
            0..=3 => vec![source],
            4..=7 => vec![target],
            8 => vec![source, target],
            _ => vec![other],
        };
        victims.into_iter().for_each(|host| world.kill(host));
        if world.prng.chance(50) {
            slow_down(world, target, node_timeout);
        }
        let down_ms = world.prng.below(3 * node_timeout)
            + pick(&mut world.prng, &[0, 6 * node_timeout + 4000]);
        world.run_ms(down_ms);
        world.heal_all();
    }
    settle(world, if reached.is_some() { 30_000 + 16 * node_timeout } else { 20_000 });
    if serving(world, ranges[0].0) == [target] {
        world.report.count("migrations completed", 1);
    } else if reached.is_none() && world.is_clean() {
        world.violation(format!("a migration failed without a fault: {:?}", reply.take()));
    }
}

/// Stalls the target's disk and delays packets, too little for a failure report. A claim can then reach
/// masters that have already voted for a successor whom nobody else has heard of.
fn slow_down(world: &mut World, target: HostId, node_timeout: u64) {
    let ms = world.prng.below(2 * node_timeout);
    world.stall_disk(target, ms);
    for host in world.nodes() {
        if world.prng.chance(50) {
            let us = world.prng.below(node_timeout / 12) * 1000;
            world.slow(host, us);
        }
    }
}

/// Runs until a migration that was just ordered is at `wanted` or later, and returns that step.
pub fn run_to_step(
    world: &mut World,
    source: HostId,
    target: HostId,
    wanted: Step,
    bound_ms: u64,
) -> Option<Step> {
    let give_requests = world.checks.bus.give_requests;
    let step = |world: &World| {
        let moves = world.node(target, |node| node.slots.moves.list(None))?;
        Some(match moves.iter().find(|one| one.import && one.ended.is_none())?.state {
            "snapshot" => Step::Copying,
            "streaming" => Step::Asking,
            "handover" if world.checks.bus.give_requests == give_requests => Step::Holding,
            "handover" if world.cluster(source, Cluster::unsaved)?.is_none() => Step::Giving,
            "handover" => Step::Given,
            "claiming" => Step::Claiming,
            _ => return None,
        })
    };
    world.run_until(bound_ms, |world| step(world) >= Some(wanted));
    step(world)
}
