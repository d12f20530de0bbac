//! Random runs of `replication-mode sync` behind a router, held to exactly-once replay.
//!
//! The faults are those of [`crate::sync`], and the router's own links break too. Afterwards every request must have its reply, the
//! one that a single server would give, or its connection must have closed for a listed doubt after it ran at most once.

mod audit;
mod links;
mod load;
#[cfg(test)]
mod tests;

use crate::chaos::settle;
use crate::sync::promise::Promise;
use crate::sync::{Options, Persistence, Topology, nemesis, recovery};
use crate::{HostId, World};
use load::Ledger;
pub use node::replay::Flaw;
use std::cell::RefCell;
use std::rc::Rc;

/// Longer than the router's hold timeout, after which every request has ended one way or another.
const ANSWER_MS: u64 = 70_000;

/// Servers, a router, and its clients.
struct Site {
    world: World,
    options: Options,
    router: HostId,
    promise: Rc<RefCell<Promise>>,
    ledger: Rc<RefCell<Ledger>>,
    /// A node may have become master without the table.
    may_lose_table: bool,
    /// A master's backlog may not reach back to a WATCH, because the master has restarted or the slot has moved.
    may_lose_watches: bool,
}

impl Site {
    fn start(options: Options, flaw: Option<Flaw>) -> Site {
        let mut world = options.start();
        let promise = Promise::watch(&mut world, &options);
        if let Err(why) = recovery::wait_for_start(&mut world, &options) {
            world.violation(why);
        }
        if let Some(flaw) = flaw {
            world.every(10, move |world| {
                for node in world.nodes() {
                    world.node(node, |node| node.routed.replay.set_flaw(flaw));
                }
            });
        }
        // As with `--channels no`, some seeds use a socket for each client.
        let ways = ["", "", "--threads 2", "", "--threads 2", "", "--threads 2", "--channels no"];
        let router = world.add_router(ways[options.seed as usize % ways.len()]);
        links::keep_alive(&mut world, router);
        let ledger = load::start(&mut world, router, &options);
        // Only a node that stands in for itself with a complete file can be elected without the table.
        let may_lose_table = options.persistence != Persistence::Off;
        Site { world, options, router, promise, ledger, may_lose_table, may_lose_watches: true }
    }

    /// Waits for the servers and then for all replies, and audits them.
    fn finish(mut self) -> World {
        if let Err(why) = self.recover_and_audit()
            && self.world.is_clean()
        {
            recovery::log_states(&mut self.world);
            self.world.violation(why);
        }
        self.world
    }

    fn recover_and_audit(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.servers().into_iter().for_each(|host| world.start(host));
        let mut waiting_since_us = world.now_us();
        settle(world, recovery::RECOVERY_MS, 0, |world| {
            if world.now_us() > waiting_since_us + recovery::OPERATOR_MS * 1000 {
                waiting_since_us = world.now_us();
                recovery::act_as_operator(world, &self.options, &self.promise);
            }
            recovery::is_whole(world, &self.options)?;
            // An empty cluster node looks like a master of its own until the operator has made it a replica.
            let is_blocked =
                |node: &HostId| recovery::field(world, *node, "sync_state") == "blocked";
            let blocked = world.masters().into_iter().find(is_blocked);
            blocked.map_or(Ok(()), |node| Err(format!("node{node} is blocked")))
        })?;
        if !world.lines(None, "+possible-loss").is_empty() {
            world.report.count("beyond the promise: loss announced", 1);
            return Ok(());
        }
        world.run_ms(300);
        self.ledger.borrow_mut().stop();
        if !world.run_until(ANSWER_MS, |_| self.ledger.borrow().is_quiet()) {
            return Err(format!("no reply for {}", self.ledger.borrow().waiting()));
        }
        // For the last messages.
        world.run_until(5000, |_| audit::messages(&self.ledger.borrow()).is_ok());
        if !self.ledger.borrow().closes.is_empty() || self.ledger.borrow().lost_watches > 0 {
            // The router counts the warnings that it left out once a second.
            world.run_ms(1100);
        }
        let doubts = audit::doubts(world, self.router, self.may_lose_table)?;
        // The subscribers go on while the audit reads the data.
        let ledger = self.ledger.borrow().clone();
        audit::run(world, &ledger, doubts)?;
        audit::watches(world, self.router, &ledger, self.may_lose_watches)
    }
}

/// Runs a seed, with a safeguard removed if there is a `flaw`.
pub fn run(topology: Topology, seed: u64, flaw: Option<Flaw>) -> World {
    let mut site = Site::start(Options::new(topology, seed), flaw);
    let is_over = links::break_at_random(&mut site.world, site.router);
    nemesis::run(&mut site.world, &site.options, &site.promise);
    is_over.set(true);
    site.finish()
}
