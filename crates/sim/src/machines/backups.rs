//! What a group goes through for the sake of its backup: restarts while the store fails, and wrong clocks.

use super::Scene;
use super::faults::Fault;
use crate::chaos::pick;

impl Scene {
    /// Call it before the machines start.
    pub(super) fn add_backup(&mut self) {
        self.arguments += &self.world.add_backup();
        self.hosts.clone().into_iter().for_each(|host| self.configure(host));
    }

    /// Restarts each machine so often, one at a time.
    pub(super) fn restart_during_outage(&mut self, rounds: usize) -> Result<(), String> {
        self.world.wait_for_archive()?;
        let fault = self.world.any_store_fault();
        self.world.set_store_fault(Some(fault));
        self.world.report.count("rolling restarts during a store's fault", 1);
        for host in self.hosts.repeat(rounds) {
            self.pause(1500);
            self.world.terminate(host);
            self.wait_for_exit(&[host])?;
            self.start_all();
            self.wait_until_whole()?;
        }
        self.world.set_store_fault(None);
        Ok(())
    }

    /// Begins and ends with a whole group.
    pub(super) fn strain_backup(&mut self) -> Result<(), String> {
        match self.world.prng.below(4) {
            0 => self.restart_during_outage(1),
            1 => {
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
        scene.world.report.get("gaps in the archive: full syncs, rewrites or torn AOFs")
    }

    #[test]
    fn a_rolling_restart_during_a_stores_fault_leaves_no_gap() {
        for seed in crate::tests::seeds(2) {
            assert_eq!(gaps_after(seed, |scene| scene.restart_during_outage(1)), 0);
        }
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
