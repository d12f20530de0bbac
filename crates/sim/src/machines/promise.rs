//! Holds the verdict to its word: after it has said *ok* for a few seconds, any machine may fail.
//!
//! First one machine gets a flaw that clients need not notice. The flaw is repaired only if the verdict objects to it.

use super::clients::APP;
use super::{CLIENT_PORT, RECOVERY_MS, Scene};
use crate::chaos::pick;
use crate::{HostId, World};
use group::verdict::State;
use machine::Service;
use resp::Value;

/// How long the verdict may take to notice a flaw. A hung disk takes longest.
const NOTICE_MS: u64 = 7500;
/// How long it must say ok after a repair.
const STEADY_MS: u64 = 2000;
const FAILOVER_US: u64 = 10_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    FullDisk,
    FailingSync,
    HungDisk,
    /// Its `maxmemory` is below what a simulated process uses.
    SmallMemory,
    /// It cannot talk to one other machine.
    Partition,
    /// It refuses the connections of one other machine.
    ClosedPorts,
    FastClock,
}

fn says_ok(world: &World, host: HostId) -> bool {
    world.sim.is_running(host)
        && world.sim.inspect(host, Service::verdict).is_some_and(|it| it.state == State::Ok)
}

impl Scene {
    /// Begins with a whole group, and ends with every machine started. The audit finds any loss.
    pub(super) fn test_promise(&mut self) -> Result<(), String> {
        use Flaw::*;
        let all = [FullDisk, FailingSync, HungDisk, SmallMemory, Partition, ClosedPorts, FastClock];
        // Under `appendfsync always`, an error of the disk ends the process.
        let flaw = pick(&mut self.world.prng, &all[if self.is_durable { 2 } else { 0 }..]);
        let host = pick(&mut self.world.prng, &self.hosts);
        self.test_promise_with(flaw, host)
    }

    fn test_promise_with(&mut self, flaw: Flaw, host: HostId) -> Result<(), String> {
        let others = self.hosts_without(host);
        let (peer, judge) =
            (pick(&mut self.world.prng, &others), pick(&mut self.world.prng, &others));
        self.wait_for_ok(judge, 0)?;
        self.set_flaw(flaw, host, peer, true)?;
        let objects = self.world.run_until(NOTICE_MS, |world| !says_ok(world, judge));
        self.world
            .report
            .count(&format!("verdicts on {flaw:?}: {}", if objects { "not ok" } else { "ok" }), 1);
        if objects {
            // The group may act on it meanwhile.
            let ms = self.world.prng.below(3000);
            self.world.run_ms(ms);
            self.set_flaw(flaw, host, peer, false)?;
            self.wait_for_ok(judge, STEADY_MS)?;
        }
        let victim = self.master().filter(|_| self.world.prng.chance(60));
        let victim = victim.unwrap_or_else(|| pick(&mut self.world.prng, &self.hosts));
        if self.world.prng.chance(50) {
            self.world.kill(victim)
        } else {
            self.world.power_off(victim)
        }
        self.expect_service(&self.hosts_without(victim))?;
        if !objects {
            self.set_flaw(flaw, host, peer, false)?;
        }
        self.start_all();
        Ok(())
    }

    fn hosts_without(&self, host: HostId) -> Vec<HostId> {
        self.hosts.iter().copied().filter(|it| *it != host).collect()
    }

    fn set_flaw(
        &mut self,
        flaw: Flaw,
        host: HostId,
        peer: HostId,
        is_on: bool,
    ) -> Result<(), String> {
        let world = &mut self.world;
        world.note(format!("{flaw:?} of {} is {is_on}", world.sim.name(host)));
        match flaw {
            Flaw::FullDisk => world.disk_faults(host, |it| it.free_bytes = is_on.then_some(0)),
            Flaw::FailingSync => world.disk_faults(host, |it| it.sync_fails = is_on),
            Flaw::HungDisk => world.stall_disk(host, if is_on { 3_600_000 } else { 0 }),
            Flaw::Partition if is_on => world.partition(&[host], &[peer]),
            Flaw::Partition => world.heal_all(),
            Flaw::ClosedPorts => {
                world.sim.set_rejecting(peer, host, is_on);
                world.reset_between(&[peer], host);
            }
            Flaw::FastClock => world.step_clock(host, if is_on { 3_600_000 } else { -3_600_000 }),
            Flaw::SmallMemory => {
                let limit = if is_on { "100kb" } else { "75%" };
                world.kill(host);
                world.configure(
                    host,
                    &format!("{} --password {} --maxmemory {limit}", self.arguments, self.password),
                );
                world.start(host);
                self.wait_until_whole()?;
                // The restart itself must be over in every machine's view.
                self.world.run_ms(1000);
            }
        }
        Ok(())
    }

    fn wait_for_ok(&mut self, judge: HostId, ms: u64) -> Result<(), String> {
        let mut since = None;
        let is_steady = |world: &World| {
            since = since.or(Some(world.now_us())).filter(|_| says_ok(world, judge));
            since.is_some_and(|since| world.now_us() - since >= ms * 1000)
        };
        if self.world.run_until(RECOVERY_MS, is_steady) {
            return Ok(());
        }
        Err(format!("the verdict stays {:?}", self.world.sim.inspect(judge, Service::verdict)))
    }

    pub(super) fn expect_service(&mut self, hosts: &[HostId]) -> Result<(), String> {
        let deadline_us = self.world.now_us() + FAILOVER_US;
        loop {
            let mut write = |host: &HostId| self.call(*host, CLIENT_PORT, APP, &["INCR", "served"]);
            if hosts.iter().any(|host| matches!(write(host), Value::Int(_))) {
                return Ok(());
            }
            // Time stops at a violation.
            if self.world.now_us() > deadline_us || !self.world.is_clean() {
                return Err("the verdict was ok, and one failure has stopped the group".into());
            }
            self.world.run_ms(100);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `test` on a group that is ok, with its master and its replicas.
    fn check(seed: u64, test: impl FnOnce(&mut Scene, [HostId; 3]) -> Result<(), String>) {
        let mut scene = Scene::new(seed, 3);
        scene.arguments += " --appendfsync everysec";
        (0..3).for_each(|host| scene.configure(host));
        scene.start_all();
        let result = scene.wait_for_ok(0, 1000).and_then(|()| {
            let master = scene.master().unwrap();
            test(&mut scene, [0, 1, 2].map(|at| (master + at) % 3))
        });
        result.unwrap_or_else(|why| scene.world.violation(why));
        scene.world.assert_clean();
    }

    fn expect_master(scene: &mut Scene, ms: u64, hosts: &[HostId]) {
        let serves = |world: &World, host| {
            super::super::card(world, host).is_some_and(|it| it.health.is_serving())
        };
        scene
            .world
            .expect(ms, "the right master", |world| hosts.iter().any(|it| serves(world, *it)));
    }

    #[test]
    fn an_idle_master_with_a_failed_disk_hands_over() {
        for (flaw, ms) in [(Flaw::FullDisk, 5000), (Flaw::HungDisk, 13_000)] {
            check(1, |scene, [master, a, b]| {
                scene.set_flaw(flaw, master, a, true)?;
                expect_master(scene, ms, &[a, b]);
                scene.expect_service(&[a])
            });
        }
    }

    #[test]
    fn a_master_stays_if_every_disk_is_full() {
        check(2, |scene, hosts| {
            hosts.iter().try_for_each(|host| scene.set_flaw(Flaw::FullDisk, *host, *host, true))?;
            scene.world.run_ms(4000);
            assert!(!says_ok(&scene.world, 0) && scene.world.lines(None, "Handing").is_empty());
            Ok(())
        });
    }

    /// With one seed, one of the two replicas would have won.
    #[test]
    fn an_impaired_replica_is_passed_over() {
        for (flaw, at) in [(Flaw::FastClock, 1), (Flaw::FastClock, 2), (Flaw::SmallMemory, 1)] {
            check(3, |scene, hosts| {
                scene.set_flaw(flaw, hosts[at], hosts[0], true)?;
                scene.world.run_ms(500);
                assert_eq!(says_ok(&scene.world, hosts[0]), flaw == Flaw::FastClock);
                scene.world.power_off(hosts[0]);
                expect_master(scene, 2500, &[hosts[3 - at]]);
                Ok(())
            });
        }
    }

    #[test]
    fn replicas_that_cannot_reach_each_other_are_not_ok_for_the_master() {
        check(4, |scene, [master, a, b]| {
            scene.set_flaw(Flaw::Partition, a, b, true)?;
            scene.world.expect(NOTICE_MS, "an objection", |world| !says_ok(world, master));
            Ok(())
        });
    }

    #[test]
    fn a_new_process_proves_the_crash_while_it_loads() {
        check(5, |scene, [master, a, b]| {
            scene.expect_service(&[master])?;
            scene.arguments += " --key-load-delay 5000000";
            scene.configure(master);
            scene.world.kill(master);
            scene.world.start(master);
            expect_master(scene, 1000, &[a, b]);
            Ok(())
        });
    }
}
