//! Connects [`replication::commit`] to the log, the settings and the workers.

use crate::{Message, Node, Worker};
use replication::commit::Dependency;

impl Node {
    /// Whether a reply or push may leave.
    #[inline]
    pub fn may_send(&self, needs: &mut Dependency) -> bool {
        let is_durable = self.commit.releases(needs, || self.log.file_position());
        if !needs.copies.is_some() || needs.ticket != 0 {
            return is_durable;
        }
        if self.in_sync().resolve(&mut needs.copies, &self.log, || self.host.mono_us()) {
            self.wake_streams(usize::MAX);
            self.wake_gated_workers();
        }
        is_durable && self.in_sync().releases(needs.copies)
    }

    /// Moves the watermark of sync mode after an acknowledgement or an fsync.
    pub(crate) fn advance_in_sync(&self) {
        if self.in_sync().is_on() && self.in_sync().advance(&self.log, || self.host.mono_us()) {
            self.wake_gated_workers();
        }
    }

    /// Whether pushes wait for the in-sync set.
    #[inline]
    fn pushes_await_members(&self) -> bool {
        self.in_sync().is_on() && !self.is_replica()
    }

    /// Makes the workers with gated output check it again.
    pub fn wake_gated_workers(&self) {
        for worker in self.commit.take_workers() {
            self.mailboxes[worker].send(Message::OpenGate);
        }
    }

    /// The running command is about to push, and its record is still to be appended.
    #[inline]
    pub(crate) fn before_push(&self, worker: &mut Worker) {
        if (worker.gates_reads || self.pushes_await_members()) && worker.ticket.is_none() {
            worker.ticket = Some(self.commit.issue_ticket());
        }
    }

    /// The request's record is on the log, or it is a script past `busy-reply-threshold`, whose pushes leave early as in Redis.
    #[inline]
    pub(crate) fn after_pushes(&self, worker: &mut Worker) {
        if worker.ticket.take().is_some_and(|ticket| self.commit.return_ticket(ticket)) {
            self.wake_gated_workers();
        }
    }

    /// What a push depends on that has just reached one of this worker's connections.
    #[inline]
    pub fn push_dependency(&self, worker: &Worker) -> Dependency {
        if self.pushes_await_members() {
            return Dependency {
                copies: self.in_sync().for_push(),
                ..self.commit.push_dependency(|| self.log.file_position())
            };
        }
        match worker.gates_reads {
            true => self.commit.push_dependency(|| self.log.file_position()),
            false => Dependency::default(),
        }
    }

    /// Makes the current connection's replies wait as a push would.
    pub(crate) fn wait_as_push(&self, worker: &mut Worker) {
        worker.needs = worker.needs.max(self.push_dependency(worker));
    }
}
