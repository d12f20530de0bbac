//! Random runs of a group with two sites: faults of the link, switches with faults at every step, takeovers and returns.
//!
//! A fault of the link or the standby site must cause no election and no pause. A switch must lose and repeat nothing. A takeover
//! must keep every write that its plan says it has.

#[cfg(test)]
mod tests;

use super::{Scene, card};
use crate::chaos::pick;
use crate::history::Outcome;
use crate::operator::{self, Running};
use crate::{HostId, World};
use group::ops::AcceptLoss;
use group::wire::{Saved, login_name, show_id};

/// Half of the round trip between the sites.
const DELAY_US: u64 = 40_000;
/// A write in a healthy active site takes less, on any of the simulated disks.
const PAUSE_US: u64 = 400_000;

impl Scene {
    /// Three machines in the default site and `standbys` in the site west, which have not started.
    fn with_sites(seed: u64, standbys: usize) -> Scene {
        let mut scene = Scene::new(seed, 3 + standbys);
        scene.west = scene.hosts[3..].to_vec();
        scene.set_distance(DELAY_US);
        scene.hosts.clone().into_iter().for_each(|host| scene.configure(host));
        scene
    }

    fn set_distance(&mut self, us: u64) {
        for &a in &self.hosts[..3] {
            self.west.iter().for_each(|b| self.world.sim.set_link_delay_us(a, *b, us));
        }
    }

    /// The hosts of the master's site, and the others.
    fn sites(&self) -> Result<[Vec<HostId>; 2], String> {
        let is_west = self.west.contains(&self.master().ok_or("there is no master")?);
        let (active, standby) =
            self.hosts.iter().partition(|host| self.west.contains(host) == is_west);
        Ok([active, standby])
    }

    /// The sites start together, or the standby site joins a running group.
    fn found_sites(&mut self) -> Result<(), String> {
        if self.world.prng.chance(60) {
            let (all, arguments) = (self.hosts.clone(), self.arguments.clone());
            self.hosts.truncate(3);
            let names = Vec::from_iter(self.hosts.iter().map(|host| self.world.sim.name(*host)));
            self.arguments += &format!(" --peers {}", names.join(","));
            all.iter().for_each(|host| self.configure(*host));
            self.start_all();
            self.wait_until_whole()?;
            self.hosts = all;
            self.start_all();
            self.arguments = arguments;
            self.hosts.clone().into_iter().for_each(|host| self.configure(host));
        }
        self.start_all();
        self.wait_until_whole()?;
        self.expect_one_stream()
    }

    fn expect_one_stream(&mut self) -> Result<(), String> {
        let [_, standby] = self.sites()?;
        let is_direct = |world: &World, host: HostId| {
            let node = world.sim.inspect(host, machine::Service::node).flatten();
            let master = |node: std::sync::Arc<node::Node>| {
                node.ha.role().ask(|role| role.master().map(|at| at.host.clone()))
            };
            let ip = node.filter(|_| !world.sim.may_hold_locks(host)).and_then(master);
            standby.iter().all(|other| ip != Some(world.sim.ip(*other).to_string()))
        };
        let has_one =
            |world: &World| standby.iter().filter(|host| is_direct(world, **host)).count() == 1;
        let has_one = self.world.run_until(10_000, has_one);
        has_one.then_some(()).ok_or("more than one stream crosses the link".into())
    }

    /// Runs `redoubt group --dir` on a machine.
    fn command_on(
        &mut self,
        host: HostId,
        run: impl FnOnce(&mut machine::operator::Operator) -> operator::Outcome + 'static,
    ) -> Result<Running, String> {
        let path = format!("{}/{}", super::DIR, machine::file::NAME);
        let saved = Saved::parse(self.world.sim.disk(host).read_file(path).unwrap_or_default())?;
        let login = (&*login_name(saved.id), &*saved.secret);
        Ok(operator::start_on(&mut self.world, host, &[host], login, run))
    }

    fn start_switch(&mut self, to: HostId) -> Result<Running, String> {
        let name = show_id(card(&self.world, to).ok_or("a machine has ended")?.me.id);
        Ok(self.command(move |it| it.switch_over(Some(&name))))
    }

    fn elections(&self) -> usize {
        self.world.lines(None, "Asking the voters for epoch").len()
    }

    /// The longest time that a write through these hosts has taken since then.
    fn longest_write_us(&self, hosts: &[HostId], since_us: u64) -> u64 {
        let ips = Vec::from_iter(hosts.iter().map(|host| self.world.sim.ip(*host)));
        let (history, now_us) = (self.world.history.borrow(), self.world.now_us());
        let ops = history.0.iter().filter(|op| op.invoked_us >= since_us);
        let ops = ops.filter(|op| ips.contains(&op.server.ip()));
        // A Sentinel client loses its connection when the master changes, and its request never ends.
        let ops = ops.filter(|op| op.server.port() == 6379 || op.outcome != Outcome::Unknown);
        ops.map(|op| op.completed_us.min(now_us) - op.invoked_us).max().unwrap_or(0)
    }

    /// Cuts or slows the link, or breaks standby machines. The active site must not notice.
    fn disturb_standby(&mut self) -> Result<(), String> {
        let [active, standby] = self.sites()?;
        let (host, since_us) = (pick(&mut self.world.prng, &standby), self.world.now_us());
        let elections = self.elections();
        let kind =
            pick(&mut self.world.prng, &["cut", "one way", "slow", "crash", "wipe", "stall"]);
        self.world.report.count(&format!("standby faults: {kind}"), 1);
        match kind {
            "cut" => self.world.partition(&active, &standby),
            "one way" if self.world.prng.chance(50) => self.world.cut(&active, &standby),
            "one way" => self.world.cut(&standby, &active),
            "slow" => {
                let us = pick(&mut self.world.prng, &[200_000, 700_000, 3_000_000]);
                self.set_distance(us);
            }
            "stall" => self.world.stall(host),
            _ => self.crash(host),
        }
        if kind == "wipe" {
            self.world.wipe(host);
            self.configure(host);
        }
        self.pause(7000);
        self.repair();
        self.wait_until_whole()?;
        let longest_us = self.longest_write_us(&active, since_us);
        if self.elections() != elections || longest_us > PAUSE_US {
            return Err(format!(
                "a standby fault has caused an election, or a wait of {longest_us} µs"
            ));
        }
        self.expect_one_stream()
    }

    fn repair(&mut self) {
        self.world.heal_all();
        self.set_distance(DELAY_US);
        self.hosts.iter().for_each(|host| self.world.resume(*host));
        self.start_all();
    }

    /// A fault of the active site's master must not move the master to the other site.
    fn fail_over(&mut self) -> Result<(), String> {
        let ([active, standby], master) = (self.sites()?, self.master().ok_or("no master")?);
        if self.world.prng.chance(40) {
            self.world.partition(&active, &standby);
        }
        self.crash(master);
        let serves =
            |world: &World, host| card(world, host).is_some_and(|it| it.health.is_serving());
        if !self.world.run_until(10_000, |world| active.iter().any(|host| serves(world, *host))) {
            return Err("the active site elects no master".into());
        }
        self.repair();
        self.wait_until_whole()
    }

    /// Mostly with a fault at a random step.
    fn switch(&mut self) -> Result<(), String> {
        let ([active, standby], master) = (self.sites()?, self.master().ok_or("no master")?);
        let to = pick(&mut self.world.prng, &standby);
        let running = self.start_switch(to)?;
        if standby.len() < 3 {
            return operator::expect_refusal(
                running.finish(&mut self.world),
                "needs three machines",
            );
        }
        let kind = pick(&mut self.world.prng, &["none", "cut", "cut", "crash", "crash", "stall"]);
        self.world.report.count(&format!("faults in a switch: {kind}"), 1);
        self.pause(3000);
        let any = pick(&mut self.world.prng, &self.hosts);
        let host = pick(&mut self.world.prng, &[master, to, any]);
        match kind {
            "cut" => self.world.partition(&active, &standby),
            "crash" => self.crash(host),
            "stall" => self.world.stall(host),
            _ => {
                running.finish(&mut self.world)?;
                return self.wait_until_whole();
            }
        }
        self.pause(5000);
        self.repair();
        // The switch may have ended either way.
        _ = running.finish(&mut self.world);
        self.wait_until_whole()
    }

    /// The active site dies or is cut off, the other one takes over, and the first returns.
    fn take_over(&mut self) -> Result<(), String> {
        let [active, standby] = self.sites()?;
        if self.world.prng.chance(40) {
            let us = pick(&mut self.world.prng, &[150_000, 450_000]);
            self.set_distance(us);
            self.pause(3000);
        }
        let is_cut = self.world.prng.chance(50);
        self.world.report.count(if is_cut { "takeovers: cut" } else { "takeovers: dead" }, 1);
        self.world.partition(&active, &standby);
        active.iter().filter(|_| !is_cut).for_each(|host| self.world.power_off(*host));
        self.pause(4000);
        let host = pick(&mut self.world.prng, &standby);
        let running = self.command_on(host, |it| it.run(AcceptLoss::default()))?;
        self.world.run_until(20_000, |_| running.has_ended() || !running.plan().is_empty());
        let (plan, shown_us) = (running.plan(), self.world.now_us());
        self.world.note(plan.clone());
        running.finish(&mut self.world)?;
        let (kept_us, taken_us) =
            (shown_us.saturating_sub(stated_age_us(&plan)?), self.world.now_us());
        self.expect_service(&[host])?;
        self.pause(3000);
        self.repair();
        self.wait_until_whole()?;
        if !standby.contains(&self.master().ok_or("no master")?) {
            return Err("the returning site has taken the master back".into());
        }
        let old = Vec::from_iter(active.iter().map(|host| self.world.sim.ip(*host)));
        for op in &mut self.world.history.borrow_mut().0 {
            let was_at_old_master = op.invoked_us < taken_us || old.contains(&op.server.ip());
            if op.completed_us >= kept_us && was_at_old_master && op.outcome != Outcome::Refused {
                (op.completed_us, op.outcome) = (u64::MAX, Outcome::Unknown);
            }
        }
        self.expect_one_stream()
    }

    fn play_sites(&mut self) -> Result<(), String> {
        let takes_over = self.world.prng.chance(40);
        self.add_backup();
        // A takeover may undo a change of users too.
        if takes_over {
            self.add_load()
        } else {
            self.add_clients()
        }
        self.found_sites()?;
        self.world.wait_for_archive()?;
        for _ in 0..2 {
            let steps: [fn(&mut Scene) -> _; 4] =
                [Scene::disturb_standby, Scene::fail_over, Scene::switch, Scene::switch];
            pick(&mut self.world.prng, &steps)(self)?;
        }
        if !takes_over {
            return self.audit();
        }
        self.take_over()?;
        if self.world.prng.chance(50) {
            self.switch()?;
        }
        self.world.wait_for_archive()?;
        self.audit_history().map(drop)
    }
}

/// The age in a takeover's plan, before which no write is lost.
fn stated_age_us(plan: &str) -> Result<u64, String> {
    let age = plan.split_once("acknowledged until ").and_then(|(_, rest)| {
        let (number, unit) = rest.split_once(' ')?;
        Some(number.parse::<f64>().ok()? * if unit.starts_with("ms") { 1e3 } else { 1e6 })
    });
    age.map(|us| us as u64).ok_or(format!("the plan states no loss: {plan}"))
}

/// Runs a seed.
pub fn run(seed: u64) -> World {
    let mut scene = Scene::with_sites(seed, if seed.is_multiple_of(5) { 1 } else { 3 });
    if let Err(why) = scene.play_sites()
        && scene.world.is_clean()
    {
        scene.world.violation(why);
    }
    scene.world
}
