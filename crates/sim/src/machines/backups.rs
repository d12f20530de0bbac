//! What a group goes through for the sake of its backup: changes of master, rewrites and restarts while the store fails, and wrong clocks.

use super::Scene;
use super::faults::Fault;
use crate::archive;
use crate::chaos::pick;

impl Scene {
    /// Call it before the machines start.
    pub(super) fn add_backup(&mut self) {
        self.arguments += &self.world.add_backup();
        self.hosts.clone().into_iter().for_each(|host| self.configure(host));
    }

    /// Gives the store a fault. Meanwhile the group goes through `strain`, and then restarts.
    pub(super) fn restart_during_outage(
        &mut self,
        fault: archive::Fault,
        strain: impl FnOnce(&mut Scene) -> Result<(), String>,
    ) -> Result<(), String> {
        self.world.wait_for_archive()?;
        self.world.set_store_fault(Some(fault));
        self.world.report.count("rolling restarts during a store's fault", 1);
        strain(self)?;
        self.restart_each()?;
        self.world.set_store_fault(None);
        Ok(())
    }

    /// One at a time, so the master changes too.
    pub(super) fn restart_each(&mut self) -> Result<(), String> {
        for host in self.hosts.clone() {
            self.pause(1500);
            self.world.terminate(host);
            self.wait_for_exit(&[host])?;
            self.start_all();
            self.wait_until_whole()?;
        }
        Ok(())
    }

    /// Up to two faults, and mostly a rewrite of every AOF.
    fn fail_and_rewrite(&mut self) -> Result<(), String> {
        use Fault::*;
        for _ in 0..self.world.prng.below(3) {
            self.pause(1500);
            let kinds = [Switchover, Switchover, Crash, Recreate, Replace];
            let fault = pick(&mut self.world.prng, &kinds);
            self.inject(fault)?;
            self.wait_until_whole()?;
        }
        if self.world.prng.chance(60) { self.world.rewrite_aofs(&self.hosts) } else { Ok(()) }
    }

    /// Begins and ends with a whole group.
    pub(super) fn strain_backup(&mut self) -> Result<(), String> {
        match self.world.prng.below(4) {
            0 | 1 => {
                let fault = self.world.any_store_fault();
                self.restart_during_outage(fault, Scene::fail_and_rewrite)
            }
            2 => {
                let by_ms = pick(&mut self.world.prng, &[7_200_000, 7_200_000, -7_200_000]);
                self.world.step_all_clocks(by_ms);
                self.pause(4000);
                let fault = pick(&mut self.world.prng, &[Fault::Crash, Fault::Recreate]);
                self.inject(fault)?;
                self.pause(4000);
                self.world.step_all_clocks(-by_ms);
                self.wait_until_whole()
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Fault::Down;
    use machine::Service;

    /// Runs `strain` on a group whose archive is up to date, and returns the number of gaps.
    fn gaps_after(seed: u64, strain: impl FnOnce(&mut Scene) -> Result<(), String>) -> u64 {
        let mut scene = Scene::new(seed, 3);
        scene.add_backup();
        scene.add_clients();
        scene.start_all();
        let result = (scene.wait_until_whole().and_then(|()| scene.world.wait_for_archive()))
            .and_then(|()| strain(&mut scene))
            .and_then(|()| scene.audit());
        result.unwrap_or_else(|why| scene.world.violation(why));
        scene.world.assert_clean();
        scene.world.report.get("gaps in the archive: full syncs or torn AOFs")
    }

    #[test]
    fn a_rolling_restart_during_a_stores_fault_leaves_no_gap() {
        for seed in crate::tests::seeds(2) {
            let strain = |scene: &mut Scene| {
                let fault = scene.world.any_store_fault();
                scene.restart_during_outage(fault, |_| Ok(()))
            };
            assert_eq!(gaps_after(seed, strain), 0);
        }
    }

    #[test]
    fn a_rewrite_after_changes_of_master_leaves_no_gap() {
        for (seed, preamble) in [(1, "yes"), (2, "no")] {
            let strain = |scene: &mut Scene| {
                scene.arguments +=
                    &format!(" --aof-use-rdb-preamble {preamble} --repl-backlog-size 16kb");
                scene.hosts.clone().into_iter().for_each(|host| scene.configure(host));
                scene.restart_each()?;
                scene.restart_during_outage(Down, |scene| {
                    scene.restart_each()?;
                    scene.world.rewrite_aofs(&scene.hosts)
                })
            };
            assert_eq!(gaps_after(seed, strain), 0);
        }
    }

    #[test]
    fn only_a_machine_with_all_of_the_unarchived_log_shows_its_size() {
        let archived = |scene: &Scene, host| {
            let stats = scene.world.sim.inspect(host, Service::node).flatten()?.log.stats();
            Some(stats.offset - stats.unarchived()?)
        };
        let strain = |scene: &mut Scene| {
            let [new, old, _] = scene.hosts[..] else { unreachable!("there are three") };
            scene.world.set_store_fault(Some(Down));
            scene.world.run_ms(3000);
            scene.crash(new);
            scene.world.wipe(new);
            scene.start_all();
            scene.wait_until_whole()?;
            let expected = [None, Some(archived(scene, old).ok_or("the log is not kept")?)];
            assert_eq!([new, old].map(|host| archived(scene, host)), expected);
            scene.world.rewrite_aofs(&scene.hosts)?;
            scene.restart_each()?;
            assert_eq!([new, old].map(|host| archived(scene, host)), expected);
            scene.world.wait_for_archive()?;
            scene.world.run_ms(5000);
            assert!(archived(scene, new).is_some());
            Ok(())
        };
        assert_eq!(gaps_after(1, strain), 0);
    }

    #[test]
    fn a_gap_takes_the_loss_of_every_members_log() {
        for (wiped, gaps) in [(2, 0), (3, 1)] {
            let wipe = |scene: &mut Scene| {
                scene.world.set_store_fault(Some(Down));
                scene.hosts.clone().into_iter().take(wiped).try_for_each(|host| {
                    scene.world.run_ms(3000);
                    scene.crash(host);
                    scene.world.wipe(host);
                    scene.start_all();
                    scene.wait_until_whole()
                })
            };
            assert_eq!(gaps_after(1, wipe), gaps);
        }
    }
}
