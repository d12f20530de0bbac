//! What happens to the machines, during the founding and afterwards. Nothing here destroys every copy of a write.

use super::{RECOVERY_MS, Scene, card, stored_roster};
use crate::chaos::pick;
use crate::operator::expect_refusal;
use crate::{HostId, Program, World};
use group::ops::AcceptLoss;
use group::wire::show_id;
use std::net::Ipv4Addr;

/// Voters listen for two seconds before the first record, whose only member may be the founder.
const BEFORE_RECORD_US: u64 = 1_500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash,
    Terminate,
    Stall,
    Partition,
    /// Two machines crash, and return with each other's addresses.
    Swap,
    /// A machine returns with an empty disk.
    Replace,
    /// All stop, and return at new addresses.
    Recreate,
    /// All lose their power at once. Often one returns only after the others have served.
    PowerCut,
    /// A machine is given a copy of another's disk.
    Copy,
    /// A machine is added, and another one removed.
    Exchange,
    ChangePassword,
    Switchover,
    /// All machines but one are stopped and removed. That one restarts, and empty ones join it.
    Shrink,
}

impl Scene {
    pub(super) fn any_host(&mut self) -> HostId {
        let master = self.master().filter(|_| self.world.prng.chance(50));
        master.unwrap_or_else(|| pick(&mut self.world.prng, &self.hosts))
    }

    fn other_host(&mut self, than: HostId) -> HostId {
        let others: Vec<HostId> = self.hosts.iter().copied().filter(|host| *host != than).collect();
        pick(&mut self.world.prng, &others)
    }

    pub(super) fn pause(&mut self, most_ms: u64) {
        let ms = self.world.prng.between(0, most_ms);
        self.world.run_ms(ms);
    }

    pub(super) fn crash(&mut self, host: HostId) {
        if self.world.prng.chance(50) { self.world.kill(host) } else { self.world.power_off(host) }
    }

    fn maybe_move(&mut self, host: HostId, percent: u64) {
        if self.world.prng.chance(percent) {
            self.next_address += 1;
            self.world.set_address(host, Ipv4Addr::new(10, 0, 6, self.next_address).into());
        }
    }

    pub(super) fn wait_for_exit(&mut self, hosts: &[HostId]) -> Result<(), String> {
        let has_ended = self
            .world
            .run_until(17_000, |world| hosts.iter().all(|host| !world.sim.is_alive(*host)));
        if has_ended { Ok(()) } else { Err(format!("{hosts:?} did not exit")) }
    }

    fn isolate(&mut self, host: HostId) {
        let others: Vec<HostId> =
            self.hosts.iter().copied().filter(|other| *other != host).collect();
        match self.world.prng.below(3) {
            0 => self.world.cut(&[host], &others),
            1 => self.world.partition(&[host], &others[..1]),
            _ => self.world.partition(&[host], &others),
        }
    }

    /// Starts the machines in any order. In most runs some fail while they found the group.
    pub(super) fn found(&mut self) {
        for host in self.hosts.clone() {
            let ms = self.world.prng.between(0, 400);
            self.world.after(ms, move |world| world.start(host));
        }
        let mut founded_us = None;
        self.world.run_ms(400);
        for _ in 0..pick(&mut self.world.prng, &[0, 1, 2, 3, 4]) {
            let (before_us, most_ms) =
                (self.world.now_us(), pick(&mut self.world.prng, &[30, 150, 400]));
            self.pause(most_ms);
            let has_group =
                self.hosts.iter().any(|host| stored_roster(&self.world, *host).is_some());
            founded_us = founded_us.or(has_group.then(|| before_us.saturating_sub(400_000)));
            if founded_us.is_some_and(|at| self.world.now_us() - at > BEFORE_RECORD_US) {
                break;
            }
            let lowest = self
                .hosts
                .iter()
                .copied()
                .min_by_key(|host| card(&self.world, *host).map(|card| card.me.id));
            let host =
                lowest.filter(|_| self.world.prng.chance(50)).unwrap_or_else(|| self.any_host());
            self.world.report.count(
                if has_group {
                    "faults just after the founding"
                } else {
                    "faults during the founding"
                },
                1,
            );
            match self.world.prng.below(5) {
                0 => self.isolate(host),
                1 => self.world.stall(host),
                kind => {
                    self.crash(host);
                    if kind == 2 {
                        self.world.wipe(host);
                    }
                    self.maybe_move(host, 30);
                    self.world.start(host);
                }
            }
        }
        self.pause(500);
        self.world.heal_all();
        self.hosts.iter().for_each(|host| self.world.resume(*host));
    }

    /// One fault, and its repair.
    pub(super) fn disturb(&mut self) -> Result<(), String> {
        use Fault::*;
        let all = [
            Crash,
            Crash,
            Terminate,
            Stall,
            Partition,
            Swap,
            Replace,
            Replace,
            Recreate,
            if self.is_durable { PowerCut } else { Recreate },
            if self.is_durable { PowerCut } else { Stall },
            Copy,
            Exchange,
            ChangePassword,
            Switchover,
            Shrink,
        ];
        let fault = pick(&mut self.world.prng, &all);
        // Without fsync, a crash ends a copy too.
        let may_overlap = matches!(fault, Stall | Partition)
            || (self.is_durable && matches!(fault, Crash | Terminate | Swap));
        if may_overlap {
            self.pause(1500)
        } else {
            self.wait_until_whole()?
        }
        self.inject(fault)
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Result<(), String> {
        let host = self.any_host();
        self.world.report.count(&format!("machine faults: {fault:?}"), 1);
        match fault {
            Fault::Crash | Fault::Terminate | Fault::Replace => {
                if fault == Fault::Terminate {
                    self.world.terminate(host);
                    self.wait_for_exit(&[host])?;
                } else {
                    self.crash(host);
                }
                if fault == Fault::Replace {
                    self.world.wipe(host);
                    self.configure(host);
                }
                self.pause(2000);
                self.maybe_move(host, 40);
            }
            Fault::Stall | Fault::Partition => {
                if fault == Fault::Stall {
                    self.world.stall(host)
                } else {
                    self.isolate(host)
                }
                self.pause(3000);
                self.world.heal_all();
                self.world.resume(host);
            }
            Fault::Swap => {
                let other = self.other_host(host);
                [host, other].into_iter().for_each(|host| self.crash(host));
                self.world.swap_addresses(host, other);
                self.pause(1000);
            }
            Fault::Recreate => self.recreate()?,
            Fault::PowerCut => self.cut_power(host)?,
            Fault::Copy => self.copy_disk(host)?,
            Fault::Exchange => self.exchange(host)?,
            Fault::ChangePassword => self.change_password(host)?,
            Fault::Switchover => self.switch_over(host)?,
            Fault::Shrink => self.shrink(host)?,
        }
        self.start_all();
        Ok(())
    }

    fn recreate(&mut self) -> Result<(), String> {
        let (hosts, crashes) = (self.hosts.clone(), self.is_durable && self.world.prng.chance(50));
        for host in &hosts {
            if crashes { self.crash(*host) } else { self.world.terminate(*host) }
        }
        self.wait_for_exit(&hosts)?;
        hosts.iter().for_each(|host| self.maybe_move(*host, 70));
        for host in hosts {
            self.world.start(host);
            self.pause(500);
        }
        Ok(())
    }

    fn cut_power(&mut self, late: HostId) -> Result<(), String> {
        self.pause(1000);
        self.hosts.iter().for_each(|host| self.world.power_off(*host));
        if self.world.prng.chance(50) {
            return Ok(());
        }
        let early = Vec::from_iter(self.hosts.iter().copied().filter(|host| *host != late));
        early.iter().for_each(|host| self.world.start(*host));
        let serves = |world: &crate::World| {
            early.iter().any(|host| card(world, *host).is_some_and(|it| it.health.is_serving()))
        };
        let has_served = self.world.run_until(RECOVERY_MS, serves);
        self.pause(1000);
        has_served.then_some(()).ok_or("the group does not serve without one machine".into())
    }

    fn copy_disk(&mut self, host: HostId) -> Result<(), String> {
        let original = self.other_host(host);
        self.crash(host);
        self.world.restore(host, self.world.backup(original));
        self.world.start(host);
        self.world.allow_exit(host, machine::EXIT_BAD_INPUT.into());
        self.wait_for_exit(&[host])?;
        self.world.wipe(host);
        self.configure(host);
        Ok(())
    }

    fn exchange(&mut self, old: HostId) -> Result<(), String> {
        let new = self.world.add(Program::Machine, "");
        // Afterwards the peers are only seeds, but those must lead to the group.
        let (old_name, new_name) = (self.world.sim.name(old), self.world.sim.name(new));
        let names = self
            .hosts
            .iter()
            .map(|host| self.world.sim.name(*host))
            .filter(|name| *name != old_name);
        let peers: Vec<String> = names.chain([new_name]).collect();
        self.arguments += &format!(" --peers {}", peers.join(","));
        self.hosts.push(new);
        self.hosts.clone().into_iter().for_each(|host| self.configure(host));
        self.start_all();
        self.wait_until_whole()?;
        let name = self.name_of(old)?;
        self.world.allow_exit(old, machine::EXIT_BAD_INPUT.into());
        self.remove(old, &name)?;
        self.wait_for_exit(&[old])?;
        self.wait_until_whole()
    }

    fn name_of(&self, host: HostId) -> Result<String, String> {
        Ok(show_id(card(&self.world, host).ok_or("a machine has ended")?.me.id))
    }

    /// The second run must succeed too.
    fn remove(&mut self, host: HostId, name: &str) -> Result<(), String> {
        self.hosts.retain(|it| *it != host);
        let name = name.to_owned();
        self.command(move |it| it.remove(&name).and_then(|_| it.remove(&name)))
            .finish(&mut self.world)
            .map(drop)
    }

    fn switch_over(&mut self, to: HostId) -> Result<(), String> {
        let name = Some(self.name_of(to)?).filter(|_| self.world.prng.chance(50));
        expect_refusal(
            self.command(|it| it.run(AcceptLoss::default())).finish(&mut self.world),
            "not blocked",
        )?;
        self.command(move |it| it.switch_over(name.as_deref())).finish(&mut self.world).map(drop)
    }

    fn shrink(&mut self, last: HostId) -> Result<(), String> {
        let all = self.hosts.clone();
        self.command(|it| it.set("sync-min-copies", "1")).finish(&mut self.world)?;
        for &host in all.iter().filter(|host| **host != last) {
            let name = self.name_of(host)?;
            self.world.terminate(host);
            self.wait_for_exit(&[host])?;
            self.pause(3000);
            self.remove(host, &name)?;
            self.world.wipe(host);
            self.configure(host);
            self.wait_until_whole()?;
        }
        self.world.terminate(last);
        self.wait_for_exit(&[last])?;
        self.start_all();
        self.wait_until_whole()?;
        self.command(|it| it.set("sync-min-copies", "auto")).finish(&mut self.world)?;
        self.hosts = all;
        self.start_all();
        self.wait_until_whole()
    }

    /// It returns before the command, so that the next fault may hit the machines while they renew their secrets.
    pub(super) fn change_password(&mut self, host: HostId) -> Result<(), String> {
        let new = format!("{}x", self.password);
        let (old, hash) =
            (std::mem::replace(&mut self.password, new.clone()), machine::hash(new.as_bytes()));
        let running = self.command(|it| it.change_password("default", 0, || Ok(new)));
        let has_it = |world: &World| {
            card(world, host).is_some_and(|card| {
                card.roster.iter().flat_map(|it| &it.rotation).any(|it| it.new == hash)
            })
        };
        if !self.world.run_until(RECOVERY_MS, has_it) {
            return Err(format!(
                "the password does not change: {:?}",
                running.finish(&mut self.world)
            ));
        }
        self.changes.borrow_mut().revoked.push(("default".into(), old, self.world.now_us()));
        Ok(())
    }
}
