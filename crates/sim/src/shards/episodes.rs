//! What happens to a group with shards. Nothing here destroys every copy of a write.

use super::{PASSWORD, Scene, ZONES, card, look};
use crate::chaos::pick;
use crate::operator::{Running, expect_refusal};
use crate::{HostId, Program, World};
use group::ops;
use group::wire::{COPIES, Card, show_id};
use std::net::Ipv4Addr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Episode {
    /// One shard more or less, mostly with a fault on the way.
    Resize,
    /// A machine returns with an empty disk.
    Wipe,
    /// A machine stays down until a spare has its place, and may then return.
    Lose,
    /// A running member is removed.
    Retire,
    /// All shards must serve without one zone.
    ZoneOutage,
    /// All stop, and most return at new addresses.
    Recreate,
    /// All lose their power at once, if they fsync every write. Often one zone returns only after the others have served.
    PowerCut,
    /// A fault hits while the machines renew the secrets with which they log in to the bus.
    Renew,
    Switchover,
    /// While the backup's store is down, a master changes, and all machines rewrite their AOFs and restart.
    StoreOutage,
}

use Episode::*;
pub const ALL: [Episode; 10] =
    [Resize, Wipe, Lose, Retire, ZoneOutage, Recreate, PowerCut, Renew, Switchover, StoreOutage];

impl Scene {
    pub(super) fn all(&self) -> Vec<HostId> {
        self.hosts.iter().map(|it| it.0).collect()
    }

    /// A random machine, if possible one of this kind.
    fn choose(&mut self, fits: impl Fn(&Card) -> bool) -> (HostId, usize) {
        let fitting: Vec<_> = self
            .hosts
            .iter()
            .copied()
            .filter(|it| card(&self.world, it.0).is_some_and(|it| fits(&it)))
            .collect();
        pick(&mut self.world.prng, if fitting.is_empty() { &self.hosts } else { &fitting })
    }

    fn pause(&mut self, most_ms: u64) {
        let ms = self.world.prng.between(0, most_ms);
        self.world.run_ms(ms);
    }

    fn crash(&mut self, host: HostId) {
        self.disturbed.push(host);
        if self.world.prng.chance(50) { self.world.kill(host) } else { self.world.power_off(host) }
    }

    fn restart(&mut self, host: HostId, move_percent: u64) {
        if self.world.prng.chance(move_percent) {
            self.next_address += 1;
            self.world.set_address(host, Ipv4Addr::new(10, 0, 6, self.next_address).into());
        }
        self.world.start(host);
    }

    fn wait_for_exit(&mut self, hosts: &[HostId]) -> Result<(), String> {
        self.disturbed.extend(hosts);
        self.wait("the machines have exited", |world| {
            hosts.iter().all(|host| !world.sim.is_alive(*host))
        })
    }

    /// A short fault, mostly of the planner or of a master that is migrating.
    fn disturb(&mut self) -> Result<(), String> {
        let lowest =
            self.all().into_iter().filter_map(|host| Some(card(&self.world, host)?.me.id)).min();
        let (host, _) = match self.world.prng.below(4) {
            0 => self.choose(|card| Some(card.me.id) == lowest),
            1 => self.choose(|_| true),
            _ => self.choose(|card| {
                card.health.shards.iter().flat_map(|it| &it.lead).any(|it| it.is_migrating)
            }),
        };
        let others: Vec<HostId> = self.all().into_iter().filter(|other| *other != host).collect();
        self.disturbed.push(host);
        match self.world.prng.below(7) {
            0 => self.world.stall(host),
            1 => self.world.partition(&[host], &others),
            2 => self.world.cut(&[host], &others[..others.len() / 2]),
            3 => {
                self.world.terminate(host);
                self.wait_for_exit(&[host])?;
            }
            _ => self.crash(host),
        }
        self.pause(3000);
        self.world.heal_all();
        if self.world.sim.is_alive(host) {
            self.world.resume(host)
        } else {
            self.restart(host, 30)
        }
        Ok(())
    }

    /// Starts the machines in any order. In half of the runs one fails while the shards form.
    pub(super) fn found(&mut self) -> Result<(), String> {
        for host in self.all() {
            let ms = self.world.prng.between(0, 400);
            self.world.after(ms, move |world| world.start(host));
        }
        self.world.run_ms(500);
        if self.world.prng.chance(50) {
            self.pause(4000);
            self.disturb()?;
        }
        Ok(())
    }

    /// Starts machines until each of these zones has so many.
    fn provide(
        &mut self,
        zones: impl IntoIterator<Item = usize>,
        count: usize,
    ) -> Result<(), String> {
        for zone in zones {
            while self.hosts.iter().filter(|it| it.1 == zone).count() < count {
                let host = self.world.add(Program::Machine, "");
                self.configure(host, zone);
                self.world.start(host);
            }
        }
        self.settle()
    }

    /// Returns once a machine has saved the request.
    fn ask_for(&mut self, shards: usize) -> Result<Running, String> {
        self.shards = shards;
        let running = self.command(move |it| it.run(ops::Resize::new(shards)));
        let has_it =
            |world: &World| look(world, |_, layout| layout.sharding.goal.shards) == Some(shards);
        self.wait("the request is saved", |world| has_it(world) || running.has_ended())?;
        if has_it(&self.world) {
            Ok(running)
        } else {
            Err(format!("{:?}", running.finish(&mut self.world)))
        }
    }

    fn resize(&mut self) -> Result<(), String> {
        let before = self.shards;
        let has_spares = self.hosts.len() >= COPIES * (before + 1);
        let grows = before == 1 || has_spares || (before == 2 && self.world.prng.chance(25));
        let after = if grows { before + 1 } else { before - 1 };
        self.provide(0..ZONES, after)?;
        let mut running = self.ask_for(after)?;
        // A migration of so few keys is over before a card shows it.
        let is_moving = |world: &World, host: HostId| {
            let node = world.sim.inspect(host, machine::Service::node).flatten();
            node.is_some_and(|node| node.slots.moves.list(None).iter().any(|it| it.ended.is_none()))
        };
        let hosts = self.all();
        if self.world.prng.chance(30) {
            self.pause(3000);
        } else if self
            .world
            .run_until(10_000, |world| hosts.iter().any(|host| is_moving(world, *host)))
        {
            self.pause(40);
            let moving: Vec<HostId> =
                hosts.into_iter().filter(|host| is_moving(&self.world, *host)).collect();
            if let Some(host) = self.world.pick(&moving).filter(|_| self.world.prng.chance(60)) {
                self.world.report.count("crashes in a migration", 1);
                self.crash(host);
                self.pause(2000);
                self.restart(host, 30);
                return running.finish(&mut self.world).map(drop);
            }
        }
        if self.world.prng.chance(20) {
            running = self.ask_for(before)?;
        } else {
            self.disturb()?;
        }
        running.finish(&mut self.world).map(drop)
    }

    pub(super) fn perform(&mut self, episode: Episode) -> Result<(), String> {
        let (host, zone) = self.choose(|card| card.health.is_copy());
        let name = show_id(card(&self.world, host).ok_or("a machine has ended")?.me.id);
        match episode {
            Resize => self.resize()?,
            Wipe => {
                self.crash(host);
                self.world.wipe(host);
                self.pause(2000);
                self.restart(host, 50);
            }
            Lose => {
                self.provide([zone], self.shards + 1)?;
                self.crash(host);
                self.hosts.retain(|it| it.0 != host);
                if self.world.prng.chance(50) {
                    self.settle()?;
                    self.hosts.push((host, zone));
                    self.restart(host, 30);
                }
            }
            Retire => {
                self.provide([zone], self.shards + 1)?;
                self.world.allow_exit(host, machine::EXIT_BAD_INPUT.into());
                self.command(move |it| it.remove(&name).and_then(|_| it.remove(&name)))
                    .finish(&mut self.world)?;
                self.hosts.retain(|it| it.0 != host);
                self.wait_for_exit(&[host])?;
            }
            ZoneOutage => {
                let (lost, left): (Vec<_>, Vec<_>) =
                    self.hosts.iter().copied().partition(|it| it.1 == zone);
                lost.iter().for_each(|it| self.crash(it.0));
                self.read_all(left[0].0)?;
                lost.iter().for_each(|it| self.restart(it.0, 30));
            }
            PowerCut if self.is_durable => {
                self.pause(1000);
                self.disturbed.extend(self.all());
                self.all().into_iter().for_each(|host| self.world.power_off(host));
                let has_late_zone = self.world.prng.chance(50);
                let (late, early): (Vec<_>, Vec<_>) =
                    self.hosts.iter().copied().partition(|it| has_late_zone && it.1 == zone);
                early.iter().for_each(|it| self.restart(it.0, 0));
                let deadline_us = self.world.now_us() + super::RECOVERY_MS * 1000;
                while let Err(why) = self.read_all(early[0].0) {
                    if self.world.now_us() > deadline_us || !self.world.is_clean() {
                        return Err(format!("after a power cut, {why}"));
                    }
                    self.world.run_ms(200);
                }
                late.iter().for_each(|it| self.restart(it.0, 30));
            }
            Recreate | PowerCut => {
                let (hosts, crashes) = (self.all(), self.is_durable && self.world.prng.chance(50));
                hosts.iter().for_each(|host| {
                    if crashes { self.crash(*host) } else { self.world.terminate(*host) }
                });
                self.wait_for_exit(&hosts)?;
                hosts.into_iter().for_each(|host| self.restart(host, 70));
            }
            Switchover => {
                let refused =
                    self.command(|it| it.run(ops::AcceptLoss::default())).finish(&mut self.world);
                expect_refusal(refused, "No shard is blocked")?;
                self.command(move |it| it.switch_over(Some(&name))).finish(&mut self.world)?;
            }
            StoreOutage => {
                self.world.wait_for_archive()?;
                self.world.set_store_fault(Some(crate::archive::Fault::Down));
                self.perform(Switchover)?;
                self.settle()?;
                self.world.rewrite_aofs(&self.all())?;
                self.perform(Recreate)?;
                self.settle()?;
                self.world.set_store_fault(None);
            }
            Renew => {
                self.command(|it| it.change_password("default", 0, || Ok(PASSWORD.into())));
                self.wait("the renewal begins", |world| {
                    look(world, |view, _| view.roster.rotation.is_some()) == Some(true)
                })?;
                self.pause(2000);
                self.disturb()?;
            }
        }
        Ok(())
    }
}
