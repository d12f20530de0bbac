//! Random faults for any set-up, then their repair and the wait for agreement.

mod inject;

use crate::loss::{LAG_US, Window};
use crate::{Hardware, HostId, World};
pub(crate) use inject::Injector;
use os::sim::DiskFaults;
use std::collections::BTreeSet;
use stdx::Prng;

/// A kind of fault. Each ends after a random time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL, then a restart.
    Kill,
    /// A power cut, then a restart.
    PowerCut,
    /// SIGTERM, SIGKILL if that takes too long, then a restart.
    Terminate,
    /// A crash, then a restart from an earlier backup.
    StaleDisk,
    /// A crash, then a restart with the original configuration only.
    EmptyDisk,
    /// A crash, then a restart without the votes of sync mode.
    LostVotes,
    /// SIGSTOP.
    Stall,
    /// The host is suspended.
    Suspend,
    /// Packets between two sets of hosts are lost in one direction.
    OneWayPartition,
    /// They are lost in both directions. Some hosts may reach both sides.
    Partition,
    /// A host is cut off from all other servers, but not from clients.
    Isolation,
    /// Some connections break, or all of one host.
    Reset,
    /// A host's packets are delayed.
    SlowNetwork,
    /// A disk hangs.
    StalledDisk,
    /// A disk is full.
    FullDisk,
    /// Every fsync of a disk fails.
    FailingFsync,
    /// All clocks of a host run up to 2 % fast or slow, for good.
    ClockDrift,
    /// A wall clock steps by up to 100 s, for good.
    ClockStep,
    /// A host restarts at an unused address.
    NewAddress,
    /// Two hosts restart at each other's addresses.
    SwapAddresses,
    /// A node restarts at an unused address, and an unrelated server with data takes its old one.
    Stranger,
    /// A second process runs on a copy of a node's disk.
    CopiedVolume,
    /// Other servers lose their connections to a host and are refused. Clients are not.
    ProxyRestart,
    /// A node is cut off from all sentinels, and from nobody else.
    SentinelsCutOff,
    /// A node has a random [`crate::Refusal`].
    Refusal,
    /// [`Chaos::operator`] acts.
    Operator,
}

impl Fault {
    /// The faults of every set-up. Repeats make a kind more likely.
    pub const USUAL: &[Fault] = {
        use Fault::*;
        &[
            Kill,
            Kill,
            Kill,
            PowerCut,
            Terminate,
            StaleDisk,
            EmptyDisk,
            Stall,
            Stall,
            Suspend,
            OneWayPartition,
            Partition,
            Partition,
            Reset,
            SlowNetwork,
            StalledDisk,
            FullDisk,
            ClockStep,
            Operator,
            Operator,
        ]
    };

    /// The faults of a seed: every fifth seed also changes addresses.
    pub fn for_seed(seed: u64) -> Vec<Fault> {
        let more: &[Fault] =
            if seed.is_multiple_of(5) { &[Fault::NewAddress, Fault::SwapAddresses] } else { &[] };
        [Fault::USUAL, more].concat()
    }
}

/// A random element of a slice that is not empty.
pub fn pick<T: Copy>(prng: &mut Prng, items: &[T]) -> T {
    items[prng.below(items.len() as u64) as usize]
}

/// Network and disk speeds for a seed.
pub fn hardware(seed: u64) -> Hardware {
    let mut prng = Prng::new(seed ^ 0x4a2d_3a2e);
    Hardware {
        seed,
        delay_us: pick(&mut prng, &[(30, 200), (100, 2000), (500, 15_000)]),
        sync_us: pick(&mut prng, &[(150, 1000), (500, 10_000)]),
        ..Hardware::default()
    }
}

/// A period of faults.
pub struct Chaos {
    /// The kinds to draw from.
    pub faults: Vec<Fault>,
    /// How long the period lasts.
    pub duration_ms: u64,
    /// The longest that one fault lasts.
    pub fault_ms_max: u64,
    /// Whether this host may get this fault now.
    pub allows: fn(&World, Fault, HostId) -> bool,
    /// A planned change, such as a switchover.
    pub operator: fn(&mut World),
}

impl Chaos {
    /// Injects faults, overlapping, then repairs all of them and starts every server. Cluster nodes get
    /// their first addresses back, because nothing but an address leads to them.
    pub fn run(&self, world: &mut World) {
        let end_us = world.now_us() + self.duration_ms * 1000;
        let mut injector = Injector::new(self, world);
        while world.now_us() < end_us && world.is_clean() {
            injector.inject_one(world);
            let pause_ms = world.prng.between(10, 3000);
            world.run_ms(pause_ms);
        }
        injector.is_over.set(true);
        if world.is_clean() {
            repair_all(world);
        }
    }

    /// Injects one fault, lets it end, calls `recover`, and so on. Addresses stay changed.
    /// Returns the windows in which writes may be lost, for [`crate::loss::check_single_faults`].
    pub fn run_one_at_a_time(
        &self,
        world: &mut World,
        mut recover: impl FnMut(&mut World),
    ) -> Vec<Window> {
        let end_us = world.now_us() + self.duration_ms * 1000;
        let (mut injector, mut at_risk) = (Injector::new(self, world), Vec::new());
        while world.now_us() < end_us && world.is_clean() {
            let (start_us, masters, nodes) = (world.now_us(), world.masters(), world.nodes());
            let old_ips: Vec<_> =
                (0..world.machines.len()).map(|host| world.sim.ip(host)).collect();
            let Some(fault) = injector.inject_one(world) else { continue };
            let crashed = nodes.iter().filter(|node| !world.sim.is_alive(**node)).count();
            let hit: Vec<HostId> = match fault {
                Fault::SentinelsCutOff
                | Fault::Refusal
                | Fault::CopiedVolume
                | Fault::ClockStep
                | Fault::Operator => Vec::new(),
                Fault::OneWayPartition | Fault::Partition => {
                    let cuts = world.sim.cuts().into_iter().map(<[HostId; 2]>::from);
                    cuts.filter(|ends| ends.iter().all(|end| nodes.contains(end)))
                        .flatten()
                        .collect()
                }
                _ => masters
                    .iter()
                    .copied()
                    .filter(|host| world.machines[*host].disturbed_us >= start_us)
                    .collect(),
            };
            world.run_us(injector.ends_us.get().saturating_sub(start_us) + 1);
            recover(world);
            // A swap of the master and a replica is two crashes, which rule 1 does not cover.
            if crashed > 1 && !hit.is_empty() {
                let ips: BTreeSet<_> =
                    world.history.borrow().0.iter().map(|op| op.server.ip()).collect();
                at_risk.extend(ips.into_iter().map(|ip| Window { ip, time_us: 0..world.now_us() }));
            }
            let time_us = start_us.saturating_sub(LAG_US)..world.now_us();
            let ips = hit.into_iter().flat_map(|host| [old_ips[host], world.sim.ip(host)]);
            at_risk.extend(ips.map(|ip| Window { ip, time_us: time_us.clone() }));
        }
        injector.stranger.into_iter().for_each(|stranger| world.check_stranger(stranger));
        at_risk
    }
}

/// Ends the faults of networks and disks, and resumes stalled servers. Dead ones stay dead.
pub(crate) fn repair(world: &mut World) {
    world.note("the faults end".into());
    world.heal_all();
    for host in world.servers() {
        world.sim.disk(host).faults = DiskFaults::default();
        world.resume(host);
        world.set_proxy_down(host, false);
    }
}

/// Ends every fault except those of clocks, and starts every server.
pub(crate) fn repair_all(world: &mut World) {
    repair(world);
    for host in world.servers() {
        if world.sentinels().is_empty() && world.sim.ip(host) != world.machines[host].first_ip {
            world.kill(host);
            world.set_address(host, world.machines[host].first_ip);
        }
        world.start(host);
    }
    let end_us = world.machines.iter().map(|machine| machine.refuses_until_us).max().unwrap_or(0);
    world.run_us(end_us.saturating_sub(world.now_us()));
}

/// True if a fault has changed an address.
pub fn changed_addresses(world: &World) -> bool {
    [Fault::NewAddress, Fault::SwapAddresses, Fault::Stranger]
        .iter()
        .any(|fault| world.report.get(&format!("fault: {fault:?}")) > 0)
}

/// Waits up to `bound_ms` for an agreement that lasts `stable_ms`, restarting servers that exit.
/// A suspicion from before the repair can still cause one failover, hence the second period.
pub fn settle(
    world: &mut World,
    bound_ms: u64,
    stable_ms: u64,
    mut check: impl FnMut(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let start_us = world.now_us();
    let mut since_us = start_us;
    while world.is_clean() {
        world.servers().into_iter().for_each(|host| world.start(host));
        world.run_ms(200);
        match check(world) {
            Ok(()) if world.now_us() >= since_us + stable_ms * 1000 => break,
            Ok(()) => {}
            Err(why) if world.now_us() > start_us + bound_ms * 1000 => {
                return Err(format!("no agreement {bound_ms} ms after the faults: {why}"));
            }
            Err(_) => since_us = world.now_us(),
        }
    }
    world.report.count("milliseconds from repair to agreement", (since_us - start_us) / 1000);
    Ok(())
}

/// The end of a run whose servers agree: clients can write, replicas catch up, the history is sound.
pub fn finish(world: &mut World) -> crate::history::Audit {
    let since_us = world.now_us();
    if !world.run_until(10_000, |world| world.history.borrow().has_write_since(since_us))
        && world.is_clean()
    {
        world.violation("the servers agree, but no client can write".into());
    }
    world.stop_clients();
    let has_caught_up = |world: &World, node| {
        !world.link_up(node)
            || world
                .follows(node)
                .is_some_and(|master| world.position(master) == world.position(node))
    };
    if !world
        .run_until(70_000, |world| world.nodes().into_iter().all(|node| has_caught_up(world, node)))
        && world.is_clean()
    {
        world.violation("a replica does not catch up".into());
    }
    world.compare_replicas();
    if world.is_clean() { world.audit() } else { Default::default() }
}
