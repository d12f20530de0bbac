//! Starts one random fault and schedules its end.

use super::{Chaos, Fault, pick};
use crate::{HostId, Program, Refusal, World};
use os::sim::Disk;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::rc::Rc;

pub struct Injector<'a> {
    chaos: &'a Chaos,
    backups: BTreeMap<HostId, Disk>,
    /// Cancels the repairs that are still scheduled.
    pub is_over: Rc<Cell<bool>>,
    /// When the last scheduled repair is due.
    pub ends_us: Cell<u64>,
    pub stranger: Option<HostId>,
    new_addresses: u32,
}

impl<'a> Injector<'a> {
    pub fn new(chaos: &'a Chaos, world: &mut World) -> Injector<'a> {
        let stranger = chaos.faults.contains(&Fault::Stranger).then(|| world.add_stranger());
        // A server that has only just started empty passes for a replacement.
        world.run_ms(stranger.map_or(0, |_| 3500));
        let backups = world.servers().into_iter().map(|host| (host, world.backup(host))).collect();
        Injector {
            chaos,
            backups,
            is_over: Rc::default(),
            ends_us: Cell::new(0),
            stranger,
            new_addresses: 0,
        }
    }

    /// Returns the fault, unless the one drawn is not possible now.
    pub fn inject_one(&mut self, world: &mut World) -> Option<Fault> {
        let fault = pick(&mut world.prng, &self.chaos.faults);
        let needs_node = matches!(
            fault,
            Fault::Stranger | Fault::CopiedVolume | Fault::SentinelsCutOff | Fault::Refusal
        );
        let any = world.pick(&if needs_node { world.nodes() } else { world.servers() })?;
        let host = world.pick(&world.masters()).filter(|_| world.prng.chance(35)).unwrap_or(any);
        if world.prng.chance(30) {
            self.backups.insert(any, world.backup(any));
        }
        (self.chaos.allows)(world, fault, host).then(|| {
            self.inject(world, fault, host);
            fault
        })
    }

    /// A quarter of all faults are shorter than the servers' fastest reactions.
    fn duration_ms(&self, world: &mut World) -> u64 {
        let ms_max = if world.prng.chance(25) { 400 } else { self.chaos.fault_ms_max };
        let ms = world.prng.between(20, ms_max);
        self.ends_us.set(self.ends_us.get().max(world.now_us() + ms * 1000));
        ms
    }

    fn later(&self, world: &mut World, repair: impl FnOnce(&mut World) + 'static) {
        let (ms, is_over) = (self.duration_ms(world), Rc::clone(&self.is_over));
        world.after(ms, move |world| {
            if !is_over.get() {
                repair(world);
            }
        });
    }

    pub fn inject(&mut self, world: &mut World, fault: Fault, host: HostId) {
        world.report.count(&format!("fault: {fault:?}"), 1);
        world.note(format!("fault: {fault:?}"));
        match fault {
            Fault::Kill
            | Fault::PowerCut
            | Fault::Terminate
            | Fault::StaleDisk
            | Fault::EmptyDisk => {
                self.restart(world, fault, host);
            }
            Fault::LostVotes => {
                world.delete_file(host, &format!("redoubt-votes-{}", world.addr(host).port()));
                self.restart(world, Fault::Kill, host);
            }
            Fault::NewAddress | Fault::Stranger => {
                let old_ip = world.sim.ip(host);
                self.restart(world, fault, host);
                self.new_addresses += 1;
                world.set_address(
                    host,
                    Ipv4Addr::from_bits(0x0a01_0000 + self.new_addresses).into(),
                );
                if let Some(stranger) = self.stranger.filter(|_| fault == Fault::Stranger) {
                    world.set_address(stranger, old_ip);
                }
            }
            Fault::SwapAddresses => {
                let others: Vec<HostId> =
                    world.servers().into_iter().filter(|other| *other != host).collect();
                let Some(other) = world.pick(&others) else { return };
                self.restart(world, fault, host);
                self.restart(world, fault, other);
                world.swap_addresses(host, other);
            }
            Fault::Stall | Fault::Suspend => {
                if fault == Fault::Stall {
                    world.stall(host)
                } else {
                    world.suspend(host)
                }
                self.later(world, move |world| world.resume(host));
            }
            Fault::OneWayPartition | Fault::Partition => self.partition(world, fault, host),
            Fault::Isolation => {
                world.partition(&[host], &world.servers());
                self.later(world, move |world| world.heal(&[host], &world.servers()));
            }
            Fault::Reset if world.prng.chance(30) => world.reset_connections(host),
            Fault::Reset => (0..world.prng.between(1, 6)).for_each(|_| world.break_connection()),
            Fault::SlowNetwork => {
                let us = world.prng.between(5000, 200_000);
                world.slow(host, us);
                self.later(world, move |world| world.slow(host, 0));
            }
            Fault::StalledDisk => {
                let ms = self.duration_ms(world).min(4000);
                world.stall_disk(host, ms);
            }
            Fault::FullDisk => {
                let free_bytes = world.prng.below(3000);
                world.disk_faults(host, |faults| faults.free_bytes = Some(free_bytes));
                excuse_failed_start(world, host);
                self.later(world, move |world| {
                    world.disk_faults(host, |faults| faults.free_bytes = None)
                });
            }
            Fault::FailingFsync => {
                world.disk_faults(host, |faults| faults.sync_fails = true);
                excuse_failed_start(world, host);
                self.later(world, move |world| {
                    world.disk_faults(host, |faults| faults.sync_fails = false)
                });
            }
            Fault::ClockDrift => {
                let ppm = pick(&mut world.prng, &[-20_000, -500, 500, 20_000]);
                world.drift_clock(host, ppm);
            }
            Fault::ClockStep => {
                let by_ms = world.prng.below(200_000) as i64 - 100_000;
                world.step_clock(host, by_ms);
            }
            Fault::CopiedVolume => {
                let copy = world.add_copy(host);
                self.later(world, move |world| world.kill(copy));
            }
            Fault::ProxyRestart => {
                world.set_proxy_down(host, true);
                self.later(world, move |world| world.set_proxy_down(host, false));
            }
            Fault::SentinelsCutOff => {
                world.partition(&[host], &world.sentinels());
                self.later(world, move |world| world.heal(&[host], &world.sentinels()));
            }
            Fault::Refusal => {
                let (refusal, ms) = (pick(&mut world.prng, &Refusal::ALL), self.duration_ms(world));
                world.refuse(host, refusal, ms);
            }
            Fault::Operator => (self.chaos.operator)(world),
        }
    }

    fn restart(&self, world: &mut World, fault: Fault, host: HostId) {
        match fault {
            Fault::Terminate => world.terminate(host),
            Fault::Kill => world.kill(host),
            _ if fault == Fault::PowerCut || world.prng.chance(30) => world.power_off(host),
            _ => world.kill(host),
        }
        let (allows, life) = (self.chaos.allows, world.machines[host].started_us);
        let backup = (fault == Fault::StaleDisk).then(|| self.backups[&host].clone());
        self.later(world, move |world| {
            if world.machines[host].started_us != life {
                return;
            }
            if world.sim.is_alive(host) {
                world.kill(host);
            }
            match backup {
                _ if !allows(world, fault, host) => {}
                Some(backup) => restore_data(world, host, backup),
                None if fault == Fault::EmptyDisk => world.wipe(host),
                None => {}
            }
            world.start(host);
            excuse_failed_start(world, host);
        });
    }

    fn partition(&self, world: &mut World, fault: Fault, host: HostId) {
        let mut sides = [vec![host], Vec::new()];
        let (inside_percent, outside_percent) =
            pick(&mut world.prng, &[(0, 25), (0, 70), (30, 100)]);
        for other in [world.servers(), world.hosts(Program::Client)]
            .concat()
            .into_iter()
            .filter(|other| *other != host)
        {
            if world.prng.chance(inside_percent) {
                sides[0].push(other);
            } else if world.prng.chance(outside_percent) {
                sides[1].push(other);
            }
        }
        sides.rotate_left(world.prng.below(2) as usize);
        let [a, b] = sides;
        if fault == Fault::Partition {
            world.partition(&a, &b)
        } else {
            world.cut(&a, &b)
        }
        self.later(world, move |world| world.heal(&a, &b));
    }
}

/// A cluster node keeps its `nodes.conf`: the protocol assumes that votes are never rolled back.
fn restore_data(world: &mut World, host: HostId, mut backup: Disk) {
    if let Ok(current) = world.sim.disk(host).read_file("nodes.conf") {
        backup.write_file("nodes.conf", current);
    }
    world.restore(host, backup);
}

/// A server may refuse to start on a full or failing disk.
fn excuse_failed_start(world: &mut World, host: HostId) {
    let faults = world.sim.disk(host).faults.clone();
    if (faults.free_bytes.is_some() || faults.sync_fails) && !world.is_loaded(host) {
        world.allow_exit(host, 1);
    }
}
