//! What is pushed to a connection (messages, keyspace events, invalidations) passes the gate, too.
//!
//! Under `appendfsync always` nobody hears of a write that a crash could still undo. So a push waits for everything
//! that was on the log when it came to its connection. But a command tells of its changes before they are on the log: a
//! transaction or script long before. Such a command draws a *ticket* first and gives it back behind its record; a push waits
//! for the tickets that were out, and then for the log.
//!
//! A script that runs past `busy-reply-threshold` holds no ticket: as in Redis, what it has told goes out meanwhile.
//!
//! Rejected: a position in each message. Its sender does not know it yet.
//!
//! Source: redis 7.0 `server.c:beforeSleep` (the file is synced before any client is written to).

use crate::{Node, OnFile, Worker, lock};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// Commands that have told of changes which may not be on the log yet. Numbers begin with 1.
#[derive(Debug, Default)]
pub(crate) struct Tickets {
    /// Those that are out, ascending.
    out: Mutex<Vec<u64>>,
    last: AtomicU64,
    /// All up to this one are back.
    back_to: AtomicU64,
    /// Somebody has found one missing since one came back.
    awaited: AtomicBool,
}

impl Tickets {
    fn draw(&self) -> u64 {
        let mut out = lock(&self.out);
        let ticket = self.last.fetch_add(1, SeqCst) + 1;
        out.push(ticket);
        ticket
    }

    fn give_back(&self, ticket: u64) {
        let mut out = lock(&self.out);
        out.retain(|other| *other != ticket);
        let back_to = out.first().map_or_else(|| self.last.load(SeqCst), |oldest| oldest - 1);
        self.back_to.store(back_to, SeqCst);
    }
}

impl Node {
    /// The command that runs is about to tell others something, and its record is still to come.
    #[inline]
    pub(crate) fn before_push(&self, worker: &mut Worker) {
        if worker.gates_reads && worker.ticket.is_none() {
            worker.ticket = Some(self.aof.tickets.draw());
        }
    }

    /// A request is over, and all that it did is on the log; or it is a script that nobody waits for any longer.
    #[inline]
    pub(crate) fn after_pushes(&self, worker: &mut Worker) {
        if let Some(ticket) = worker.ticket.take() {
            self.aof.tickets.give_back(ticket);
            if self.aof.tickets.awaited.swap(false, SeqCst) {
                self.nudge_file_gate();
            }
        }
    }

    /// What a push depends on that has come to one of this worker's connections by now.
    #[inline]
    pub fn needs_of_push(&self, worker: &Worker) -> OnFile {
        if !worker.gates_reads {
            return OnFile::default();
        }
        let ticket = self.aof.tickets.last.load(SeqCst);
        let mut needs = OnFile { write: 0, read: self.log.file_position(), ticket };
        self.settle_ticket(&mut needs);
        needs
    }

    /// The replies of the worker's present connection wait as a push does that comes now.
    pub(crate) fn wait_as_push(&self, worker: &mut Worker) {
        let needs = self.needs_of_push(worker);
        worker.read_position = worker.read_position.max(needs.read);
        worker.awaited_ticket = worker.awaited_ticket.max(needs.ticket);
    }

    /// Once its ticket is back, `needs` names the position instead. If it is not, the workers that
    /// wait at the gate ([`crate::Aof::wait`]) are told when a ticket comes back.
    #[inline]
    pub fn settle_ticket(&self, needs: &mut OnFile) {
        let tickets = &self.aof.tickets;
        let is_back = || needs.ticket <= tickets.back_to.load(SeqCst);
        if needs.ticket == 0 {
            return;
        }
        if !is_back() {
            tickets.awaited.store(true, SeqCst);
        }
        if is_back() {
            (needs.read, needs.ticket) = (needs.read.max(self.log.file_position()), 0);
        }
    }
}
