//! The other ways in which a group begins: with one machine that others join, and by a cutover from a running server.

use super::clients::APP;
use super::{CLIENT_PORT, RECOVERY_MS, Scene, card};
use crate::{HostId, Program, World};
use group::ops::Cutover;
use group::wire::Attempt;
use resp::Value;

fn attempt(world: &World, host: HostId) -> Option<Attempt> {
    card(world, host)?.roster.as_ref()?.cutover.clone()
}

impl Scene {
    fn wait(&mut self, what: &str, is_done: impl FnMut(&World) -> bool) -> Result<(), String> {
        self.world
            .run_until(RECOVERY_MS, is_done)
            .then_some(())
            .ok_or(format!("it never happens that {what}"))
    }

    /// Gives the first host `--expect 1`, and the others its name.
    fn configure_alone(&mut self, names_itself: bool) {
        let rest = self.arguments.splitn(3, ' ').last().unwrap_or_default();
        let (rest, seed) =
            (format!("{rest} --password {}", self.password), self.world.sim.name(self.hosts[0]));
        for (index, host) in self.hosts.iter().enumerate() {
            let start = match index {
                0 if names_itself => format!("--expect 1 --peers {seed}"),
                0 => "--expect 1".into(),
                _ => format!("--peers {seed}"),
            };
            self.world.configure(*host, &format!("{start} {rest}"));
        }
    }

    /// One machine serves, goes on while a second one fails, and may lose its disk once all have joined.
    pub(super) fn grow(&mut self) -> Result<(), String> {
        self.world.report.count("groups grown from one machine", 1);
        let (all, names_itself) = (self.hosts.clone(), self.world.prng.chance(50));
        self.configure_alone(names_itself);
        for count in [1, 2] {
            self.hosts = all[..count].into();
            self.start_all();
            self.wait_until_whole()?;
            if count == 1 && self.world.archive.is_some() && self.world.prng.chance(30) {
                let fault = self.world.any_store_fault();
                self.restart_during_outage(fault, Scene::restart_each)?;
            }
        }
        if self.world.prng.chance(30) {
            // That leaves the master on the machine without a vote.
            self.world.terminate(all[0]);
            self.wait_for_exit(&all[..1])?;
            self.start_all();
            self.wait_until_whole()?;
        }
        if self.world.prng.chance(50) {
            self.crash(all[1])
        } else {
            self.world.stall(all[1])
        }
        if !(0..3).any(|_| {
            matches!(self.call(all[0], CLIENT_PORT, APP, &["INCR", "alone"]), Value::Int(_))
        }) {
            return Err("the second machine's failure stops the first".into());
        }
        self.world.resume(all[1]);
        self.hosts = all;
        self.start_all();
        self.wait_until_whole()?;
        if self.world.prng.chance(60) {
            self.wipe_founder()?;
        }
        // As the status asks. The others get their options at their next start.
        self.hosts.clone().into_iter().for_each(|host| self.configure(host));
        let founder = self.hosts[0];
        self.world.terminate(founder);
        self.wait_for_exit(&[founder])?;
        self.start_all();
        self.wait_until_whole()
    }

    /// The founder returns empty with `--expect 1`. If the password has changed, it must wait until it is told of a peer.
    fn wipe_founder(&mut self) -> Result<(), String> {
        self.world.report.count("wiped founders", 1);
        let (founder, has_new_password) = (self.hosts[0], self.world.prng.chance(40));
        if has_new_password {
            self.change_password(founder)?;
        }
        self.crash(founder);
        self.world.wipe(founder);
        self.pause(2000);
        self.configure_alone(false);
        self.world.start(founder);
        if has_new_password {
            self.world.run_ms(4000);
            self.world.kill(founder);
            self.configure(founder);
            self.world.start(founder);
        }
        self.wait_until_whole()
    }

    /// The machines follow a server until a cutover, during which one of them or the fenced server may crash.
    pub(super) fn move_in(&mut self) -> Result<(), String> {
        let lines = format!(
            "requirepass {}\nuser {} on >{} ~* &* +@all\ndatabases 1\nrepl-diskless-sync-delay 0\nrepl-ping-replica-period 1\n",
            self.password, APP.0, APP.1
        );
        let (source, hosts) =
            (self.world.add(Program::NodeFromTemplate, &lines), self.hosts.clone());
        self.world.start(source);
        self.arguments += &format!(" --from {}", self.world.addr(source));
        hosts.iter().for_each(|host| self.configure(*host));
        self.start_all();
        for ticket in 1..=3 {
            let is_ready = |world: &World, host: &HostId| {
                card(world, *host).is_some_and(|card| {
                    card.moving.as_ref().is_some_and(|it| it.obstacle.is_none())
                })
            };
            self.wait("the machines follow the source", |world| {
                hosts.iter().all(|host| is_ready(world, host))
            })?;
            self.world.run_ms(1500);
            self.world.report.count("cutovers", 1);
            let running = self.command(move |it| it.run(Cutover::new(ticket)));
            self.wait("the cutover begins", |world| {
                attempt(world, hosts[0]).is_some_and(|it| it.ticket == ticket)
            })?;
            if ticket == 1 {
                self.interrupt_cutover(source)?;
            }
            let has_ended =
                |it: Attempt| it.ticket == ticket && (it.is_over || it.failure().is_some());
            self.wait("the cutover ends", |world| {
                hosts.iter().all(|host| attempt(world, *host).is_some_and(has_ended))
            })?;
            let is_over = attempt(&self.world, hosts[0]).is_some_and(|it| it.is_over);
            match running.finish(&mut self.world) {
                Err(why) if why.contains("may not have begun") => {}
                outcome if outcome.is_ok() != is_over => {
                    return Err(format!("the cutover wrongly reports {outcome:?}"));
                }
                _ => {}
            }
            if is_over {
                self.world.kill(source);
                return Ok(());
            }
        }
        Err("three cutovers were aborted".into())
    }

    fn interrupt_cutover(&mut self, source: HostId) -> Result<(), String> {
        // A client that uses Sentinel may write while the first master has the only copy.
        let victim = if self.is_durable {
            self.pause(400);
            self.any_host()
        } else {
            let first = self.hosts[0];
            self.wait("the source is fenced", |world| {
                attempt(world, first).is_some_and(|it| it.end.is_some())
            })?;
            source
        };
        self.crash(victim);
        self.pause(if victim == source { 50 } else { 5000 });
        self.world.start(victim);
        Ok(())
    }
}
