//! Ends a session when the router shuts down, so that its client learns the outcome of every write that has run.
//!
//! A blocked pop may be served at any moment, so closing its link could lose an element. Instead its session is resumed on a new
//! link. That either returns the reply or proves that the pop has not run, and then the client is disconnected.

use super::{Context, Session};
use crate::buffer::Buffer;
use stdx::MonoMs;

impl Session {
    /// Takes no further requests.
    pub fn stop(&mut self, now: MonoMs) {
        self.input = Buffer::default();
        self.is_stopping |= self.input_ended_at.is_none();
        self.end_input(now);
    }

    pub(super) fn recall_blocked_write(&mut self, cx: &Context) {
        if !self.is_stopping || !self.queue.may_block() {
            return;
        }
        let first = self.queue.numbers().start;
        let at = self.links.iter().position(|link| {
            link.lease.is_some() && !link.is_streaming && link.requests().next() == Some(first)
        });
        if let Some(at) = at.filter(|_| self.queue[first].traits.is_write) {
            self.drop_link(cx, at);
        }
    }

    /// Whether a stopping session must stay, because a request's outcome is still to come.
    pub(super) fn owes_outcome(&self) -> bool {
        let is_blocked = self.queue.may_block() && self.orphans.is_empty();
        self.is_stopping && self.queue.in_flight() > 0 && !is_blocked
    }
}
