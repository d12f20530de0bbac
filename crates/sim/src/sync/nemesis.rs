//! Chooses faults, their victims and their moments.
//!
//! A random moment rarely falls inside a protocol step. Most faults therefore follow a server's log line,
//! a client's request or a step of a migration.

use super::promise::Promise;
use super::{Options, Persistence, Topology};
use crate::chaos::{Chaos, Fault, Injector, changed_addresses, pick, repair};
use crate::cluster::moves::{Step, run_to_step};
use crate::{HostId, World, cluster, group};
use std::cell::RefCell;

const DURATION_MS: u64 = 5000;
/// How many servers may have left their first address.
const MOVED_MAX: usize = 2;

/// Repeats make a kind more likely.
const FAULTS: &[Fault] = {
    use Fault::*;
    &[
        Kill,
        Kill,
        PowerCut,
        Terminate,
        EmptyDisk,
        LostVotes,
        Stall,
        Stall,
        Suspend,
        Isolation,
        Isolation,
        OneWayPartition,
        Partition,
        Partition,
        Reset,
        ProxyRestart,
        SlowNetwork,
        StalledDisk,
        FullDisk,
        FailingFsync,
        ClockStep,
        ClockDrift,
        Operator,
        Operator,
    ]
};

/// Injects overlapping faults, then repairs them. Servers that are dead by then are not started.
pub fn run(world: &mut World, options: &Options, promise: &RefCell<Promise>) {
    // Leaving kinds out lets the others meet more often.
    let mut faults = vec![Fault::Isolation];
    faults.extend(FAULTS.iter().filter(|_| world.prng.chance(60)));
    if options.changes_addresses {
        faults.extend([Fault::NewAddress; 3]);
    }
    // There a failed fsync and a power cut can damage the AOF, and the node rightly refuses to start.
    if options.persistence == Persistence::EverySecond {
        faults.retain(|fault| *fault != Fault::FailingFsync);
    }
    let chaos = Chaos {
        faults,
        duration_ms: DURATION_MS,
        fault_ms_max: 2 * options.timeout_ms + 600,
        allows: |_, _, _| true,
        operator: switch_over,
    };
    let mut injector = Injector::new(&chaos, world);
    let end_us = world.now_us() + chaos.duration_ms * 1000;
    let pause_ms = pick(&mut world.prng, &[400, 800, 1200]);
    world.run_ms(200);
    while world.now_us() < end_us && world.is_clean() {
        let host = aim(world, options, pause_ms);
        let fault = pick(&mut world.prng, &chaos.faults);
        if !can_be_found(world, fault, host) {
            continue;
        }
        if options.persistence != Persistence::Off && world.prng.chance(2) {
            restart_everything(world, options);
        } else if promise.borrow_mut().survives(world, fault, host) {
            inject(world, &mut injector, fault, host);
        }
    }
    world.run_us(injector.ends_us.get().saturating_sub(world.now_us()));
    injector.is_over.set(true);
    repair(world);
}

/// Nothing leads to a server that has lost both its address and its files, or between servers that have all moved.
fn can_be_found(world: &World, fault: Fault, host: HostId) -> bool {
    let has_moved = |host: &HostId| world.sim.ip(*host) != world.machines[*host].first_ip;
    match fault {
        Fault::NewAddress => {
            world.machines[host].disk_replaced_us == 0
                && world
                    .servers()
                    .iter()
                    .filter(|other| **other != host && has_moved(other))
                    .count()
                    < MOVED_MAX
        }
        Fault::EmptyDisk => !has_moved(&host),
        _ => true,
    }
}

fn inject(world: &mut World, injector: &mut Injector<'_>, fault: Fault, host: HostId) {
    if fault != Fault::EmptyDisk {
        return injector.inject(world, fault, host);
    }
    // An operator has to bring an empty cluster node back, so one is enough.
    if !world.sentinels().is_empty() || world.report.get("fault: EmptyDisk") == 0 {
        world.report.count("fault: EmptyDisk", 1);
        injector.inject(world, Fault::Kill, host);
        // At once, so that the next fault is judged without this copy.
        world.wipe(host);
    }
}

/// Runs until the moment of the next fault, and returns its victim.
fn aim(world: &mut World, options: &Options, pause_ms: u64) -> HostId {
    let suspect = if world.prng.chance(35) {
        let (seen, skip) = (world.log.len(), world.prng.below(25) as usize);
        let author =
            |world: &World| world.log[seen..].iter().filter_map(|line| line.host).nth(skip);
        world.run_until(pause_ms, |world| author(world).is_some());
        author(world)
    } else {
        let ms = world.prng.below(pause_ms);
        world.run_ms(ms);
        if options.topology == Topology::Cluster && world.prng.chance(60) {
            migrate(world, options)
        } else {
            let seen = world.history.borrow().0.len();
            world.run_until(50, |world| world.history.borrow().0.len() > seen);
            world.history.borrow().0.last().and_then(|op| world.sim.host_at(op.server.ip()))
        }
    };
    let longest_us = pick(&mut world.prng, &[300, 3000, 15_000]);
    let us = world.prng.below(longest_us);
    world.run_us(us);
    let others = if world.prng.chance(40) { world.nodes() } else { world.servers() };
    // A router also logs, and takes requests.
    let suspect = suspect.filter(|host| world.servers().contains(host));
    suspect.filter(|_| world.prng.chance(60)).unwrap_or_else(|| pick(&mut world.prng, &others))
}

/// Moves a slot of the load as far as a random step, and returns one of the two sides.
fn migrate(world: &mut World, options: &Options) -> Option<HostId> {
    let slots: Vec<u16> =
        options.tags().iter().map(|tag| stdx::key_hash_slot(tag.as_bytes())).collect();
    let slot = world.pick(&slots)?;
    let source = cluster::serving(world, slot).pop()?;
    let mut targets = world.masters();
    targets.retain(|host| *host != source);
    let target = world.pick(&targets)?;
    let at_source = world.prng.chance(30).then_some(source);
    cluster::migrate(world, &[(slot, slot)], at_source, target);
    let wanted = world.pick(&Step::ALL)?;
    let step = run_to_step(world, source, target, wanted, 300)?;
    world.report.count(&format!("migrations that reached: {step:?}"), 1);
    world.pick(&[source, target])
}

fn switch_over(world: &mut World) {
    let short = usize::from(world.prng.chance(50));
    let mut replicas = world.nodes();
    replicas.retain(|node| !world.is_master(*node));
    if let Some(sentinel) = world.pick(&world.sentinels()) {
        world.send(sentinel, &["SENTINEL", "FAILOVER", group::NAME, "COORDINATED"][..4 - short]);
    } else if let Some(replica) = world.pick(&replicas) {
        world.send(replica, &["CLUSTER", "FAILOVER", "FORCE"][..3 - short]);
    }
}

/// Stops all servers in a way that leaves complete files, and starts them in any order.
fn restart_everything(world: &mut World, options: &Options) {
    let is_power_cut = options.persistence == Persistence::Always && world.prng.chance(50);
    world.report.count("fault: restart of everything", 1);
    let lives: Vec<u64> = world.machines.iter().map(|machine| machine.started_us).collect();
    for host in world.servers() {
        if is_power_cut { world.power_off(host) } else { world.terminate(host) }
    }
    world.run_until(12_000, |world| {
        let has_ended =
            |host| !world.sim.is_alive(host) || world.machines[host].started_us != lives[host];
        world.servers().into_iter().all(has_ended)
    });
    // As after `docker compose down`, with volumes on the data nodes only.
    if options.topology != Topology::Cluster && world.prng.chance(30) && !changed_addresses(world) {
        world.report.count("fault: all sentinels replaced", 1);
        for sentinel in world.sentinels() {
            world.kill(sentinel);
            world.wipe(sentinel);
        }
    }
    start_in_any_order(world);
}

fn start_in_any_order(world: &mut World) {
    for host in world.servers() {
        let ms = world.prng.below(500);
        world.after(ms, move |world| {
            if !world.sim.is_alive(host) {
                world.sim.disk(host).faults = Default::default();
                world.start(host);
            }
        });
    }
    world.run_ms(500);
}

/// All nodes of a group or shard lose power. In a group, some also lose their disks.
pub fn disaster(world: &mut World, options: &Options) {
    world.run_ms(300);
    world.report.count("fault: disaster", 1);
    let master = world.pick(&world.masters());
    for node in world.nodes() {
        if Some(node) == master || world.follows(node) == master {
            world.power_off(node);
            if options.topology != Topology::Cluster
                && world.prng.chance(40)
                && can_be_found(world, Fault::EmptyDisk, node)
            {
                world.wipe(node);
            }
        }
    }
    start_in_any_order(world);
}
