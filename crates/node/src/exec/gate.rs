//! The workers' side of the reply gate, and of the log's readers.

use crate::{AofState, Node, Worker};
use replication::commit::Dependency;

/// The most of the log that may be uncommitted while connections run ahead of their replies, and its share of `maxmemory`.
const AHEAD_BYTES_MAX: u64 = 8 << 20;
const AHEAD_SHARE: u64 = 64;

impl Node {
    /// Whether a connection goes on with its requests while a reply waits for `needs`. That hides the distance to the members.
    #[inline]
    pub fn may_run_ahead(&self, worker: &Worker, needs: &Dependency) -> bool {
        let limit = match worker.settings.memory.data {
            0 => AHEAD_BYTES_MAX,
            bytes => AHEAD_BYTES_MAX.min(bytes / AHEAD_SHARE),
        };
        needs.copies.is_some()
            && self.ha.in_sync().awaits_members()
            && self.ha.in_sync().uncommitted_bytes(&self.log) < limit
    }

    /// The running command is about to push, and its record is still to be appended.
    #[inline]
    pub(crate) fn before_push(&self, worker: &mut Worker) {
        if (worker.gates_reads || self.ha.pushes_await_members()) && worker.ticket.is_none() {
            worker.ticket = Some(self.ha.commit().issue_ticket());
        }
    }

    /// The request's record is on the log, or it is a script past `busy-reply-threshold`, whose pushes leave early as in Redis.
    #[inline]
    pub(crate) fn after_pushes(&self, worker: &mut Worker) {
        if worker.ticket.take().is_some_and(|ticket| self.ha.commit().return_ticket(ticket)) {
            self.base.wake_gated_workers();
        }
    }

    /// What a push depends on that has just reached one of this worker's connections.
    #[inline]
    pub fn push_dependency(&self, worker: &Worker) -> Dependency {
        self.ha.push_dependency(worker.gates_reads)
    }

    /// Makes the current connection's replies wait as a push would.
    pub(crate) fn wait_as_push(&self, worker: &mut Worker) {
        worker.needs = worker.needs.max(self.push_dependency(worker));
    }

    /// Changes the AOF's state. Turning it off fails the WAITAOF calls that wait for it.
    pub fn set_aof_state(&self, state: AofState) {
        self.storage.switch_aof(state);
        if state == AofState::Off {
            self.open_gate();
        }
    }

    /// Answers those who have waited enough for durability, or wait for a file that was turned off.
    ///
    /// Source: redis 7.2 `replication.c:processClientsWaitingReplicas`.
    pub fn open_gate(&self) {
        self.ha().advance_in_sync();
        self.blocking.release_waiters();
    }
}
