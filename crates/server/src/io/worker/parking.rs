//! Connections whose next request cannot run on the event loop right now.
//!
//! A request whose stripe is taken is retried in every turn in which that stripe is free. Retries alone
//! could starve it, so the oldest one becomes the *waiter*: a runner sleeps on the lock's fair queue for
//! it. The waiter's return also wakes the loop for the others.

use super::EventLoop;
use super::runner::{Job, Runner};
use crate::io::conn::Conn;
use node::connection::{ParkReason, State};
use node::{Node, Session};
use std::collections::VecDeque;

/// Long commands of one worker that may run at once, each on its own thread.
const JOBS_MAX: usize = 16;

/// Slab indexes of parked connections, oldest first, and the runners.
#[derive(Default)]
pub(super) struct Parking {
    for_lock: VecDeque<usize>,
    for_runner: VecDeque<usize>,
    for_turn: Vec<usize>,
    #[allow(clippy::vec_box)] // A runner is large and moves with every job.
    runners: Vec<Box<Runner>>,
    jobs: usize,
    has_waiter: bool,
    /// No waiter has started in this turn.
    may_start_waiter: bool,
}

impl Parking {
    /// Queues the connection if it has just been parked.
    #[inline]
    pub(super) fn note(&mut self, at: usize, session: &Session) {
        match session.state() {
            State::Parked(ParkReason::Lock(_)) => self.for_lock.push_back(at),
            State::Parked(ParkReason::Runner) => self.for_runner.push_back(at),
            State::Parked(ParkReason::NextTurn) => self.for_turn.push(at),
            _ => {}
        }
    }

    pub(super) fn has_jobs(&self) -> bool {
        self.jobs > 0
    }

    /// How long the event loop may sleep, in milliseconds.
    pub(super) fn timeout_ms(&self) -> u64 {
        if !self.for_turn.is_empty() || (!self.for_runner.is_empty() && self.jobs < JOBS_MAX) {
            0
        } else if self.for_lock.is_empty() {
            u64::MAX
        } else {
            // They may need another stripe than the waiter does.
            self.has_waiter.into()
        }
    }

    /// Counts a new job, and returns an idle runner if there is one.
    pub(super) fn take_runner(&mut self, is_waiter: bool) -> Option<Box<Runner>> {
        self.jobs += 1;
        self.has_waiter |= is_waiter;
        self.runners.pop()
    }

    pub(super) fn return_runner(&mut self, runner: Box<Runner>, is_waiter: bool) {
        self.jobs -= 1;
        self.has_waiter &= !is_waiter;
        self.runners.push(runner);
    }

    pub(super) fn forget_flushed_scripts(&mut self, node: &Node) {
        self.runners
            .iter_mut()
            .for_each(|runner| node.scripts.forget_flushed_scripts(&mut runner.worker));
    }
}

/// `None` for a queue entry that is out of date.
fn reason(conn: Option<&Conn>) -> Option<ParkReason> {
    match conn.filter(|conn| !conn.closing)?.session.state() {
        State::Parked(reason) => Some(*reason),
        _ => None,
    }
}

impl EventLoop {
    /// Gives parked connections their turn.
    pub(super) fn retry_parked(&mut self) {
        self.parking.may_start_waiter = true;
        for at in std::mem::take(&mut self.parking.for_lock) {
            let Some(ParkReason::Lock(obstacle)) = reason(self.conns.get(at)) else { continue };
            let node = &self.shared.node;
            if node.keyspace.is_taken(obstacle) && !node.scripts.is_busy() {
                self.parking.for_lock.push_back(at);
            } else {
                self.unpark(at);
            }
        }
        for at in std::mem::take(&mut self.parking.for_turn) {
            if reason(self.conns.get(at)) == Some(ParkReason::NextTurn) {
                self.unpark(at);
            }
        }
        if self.parking.jobs >= JOBS_MAX && self.shared.node.scripts.is_busy() {
            // They get BUSY now, rather than a runner after the scripts end.
            for at in std::mem::take(&mut self.parking.for_runner) {
                if reason(self.conns.get(at)) == Some(ParkReason::Runner) {
                    self.unpark(at);
                }
            }
        }
    }

    fn unpark(&mut self, at: usize) {
        self.conns[at].session.unpark();
        self.go_on(at);
    }

    /// The next job of this turn.
    pub(super) fn next_job(&mut self) -> Option<Job> {
        while self.parking.jobs < JOBS_MAX
            && let Some(at) = self.parking.for_runner.pop_front()
        {
            if reason(self.conns.get(at)) == Some(ParkReason::Runner) {
                return Some(self.start_job(at, false));
            }
        }
        if self.parking.has_waiter || !std::mem::take(&mut self.parking.may_start_waiter) {
            return None;
        }
        while let Some(at) = self.parking.for_lock.pop_front() {
            if let Some(ParkReason::Lock(_)) = reason(self.conns.get(at)) {
                return Some(self.start_job(at, true));
            }
        }
        None
    }
}
