//! `redoubt group` on a simulated host: the real operations, over real connections.

use crate::{HostId, SENTINEL_PORT, World};
use group::ops::Plan;
use machine::operator::{Access, Operator, Terminal};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use topology::{Address, Login, Options};

const TIMEOUT_SECS: u64 = 90;

pub type Outcome = Result<String, String>;

/// A command that may still be running.
pub struct Running(Rc<RefCell<Option<Outcome>>>, Plans);

/// The lines of the plans that a command has shown.
type Plans = Rc<RefCell<Vec<String>>>;

impl Running {
    pub fn has_ended(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub fn plan(&self) -> String {
        self.1.borrow().join("\n")
    }

    pub fn finish(self, world: &mut World) -> Outcome {
        world.run_until(4000 * TIMEOUT_SECS, |_| self.has_ended());
        let outcome = self.0.take().ok_or("a command does not end")?;
        world.note(format!("redoubt group: {outcome:?}"));
        outcome
    }
}

/// `--yes`
struct Yes(Plans);

impl Terminal for Yes {
    fn confirm(&mut self, plan: &Plan) -> Result<(), String> {
        self.0.borrow_mut().extend_from_slice(&plan.lines);
        Ok(())
    }
}

/// Starts a command with these hosts as its seeds.
pub fn start(
    world: &mut World,
    hosts: &[HostId],
    login: (&str, &str),
    command: impl FnOnce(&mut Operator) -> Outcome + 'static,
) -> Running {
    let host = world.operator();
    start_on(world, host, hosts, login, command)
}

/// The same on this host.
pub fn start_on(
    world: &mut World,
    host: HostId,
    hosts: &[HostId],
    (user, password): (&str, &str),
    command: impl FnOnce(&mut Operator) -> Outcome + 'static,
) -> Running {
    let seeds = hosts
        .iter()
        .map(|host| Address::new(world.sim.ip(*host).to_string(), SENTINEL_PORT))
        .collect();
    let login = Some(Login { user: Some(user.into()), password: password.into() });
    let options = Options { timeout: Duration::from_secs(2), ..Options::default() };
    let access = Access { options, password: login.clone(), login, dir: None };
    let running = Running(Rc::default(), Rc::default());
    let (slot, plans) = (Rc::clone(&running.0), Rc::clone(&running.1));
    world.report.count("commands of `redoubt group`", 1);
    world.sim.spawn(host, "group", move || {
        let outcome = Operator::find(seeds, access, TIMEOUT_SECS, Box::new(Yes(plans)))
            .and_then(|mut it| command(&mut it));
        slot.replace(Some(outcome));
    });
    running
}

/// Fails unless a command was refused with these words.
pub fn expect_refusal(outcome: Outcome, words: &str) -> Result<(), String> {
    match outcome {
        Err(why) if why.contains(words) => Ok(()),
        other => Err(format!("expected a refusal with '{words}', and got {other:?}")),
    }
}
