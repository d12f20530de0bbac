//! After a change of masters, brings all clients to the new ones, and then tells the masters. Their counts of clients wait for that.
//!
//! Idle clients return a few at a time, so that thousands of them do not delay the requests of the others.
//!
//! Every loop gets the same `Arc` of a topology, and keeps it until its clients are back. The loop that lets go last reports.

use super::EventLoop;
use crate::session::Shape;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use stdx::MonoMs;
use topology::Topology;

/// How many clients of one loop are on their way at once.
const WINDOW: usize = 128;
/// By then no master waits any more. All remaining clients start, so that those which cannot return hold up no others.
const GIVE_UP_MS: u64 = 1000;

/// One loop's part. Clients are named by their indices.
#[derive(Default)]
pub struct Returns {
    changes: Vec<Arc<Topology>>,
    waiting: VecDeque<usize>,
    on_their_way: BTreeSet<usize>,
    give_up_at: MonoMs,
    has_had_masters: bool,
}

impl Returns {
    pub fn is_active(&self) -> bool {
        !self.changes.is_empty()
    }

    /// A client has had its turn, or is gone.
    #[inline]
    pub fn note(&mut self, index: usize, is_away: impl FnOnce() -> bool) {
        if self.on_their_way.contains(&index) && !is_away() {
            self.on_their_way.remove(&index);
        }
    }
}

impl EventLoop {
    /// The slots have new owners.
    pub(super) fn begin_returns(&mut self, topology: Arc<Topology>) {
        let returns = &mut self.returns;
        if std::mem::replace(&mut returns.has_had_masters, true) {
            returns.changes.push(topology);
            returns.waiting = self.clients.iter().map(|(index, _)| index).collect();
            returns.on_their_way.clear();
            returns.give_up_at = self.cx.now + GIVE_UP_MS;
        }
    }

    /// Call it after the clients' turns.
    #[inline]
    pub(super) fn advance_returns(&mut self) {
        if !self.returns.is_active() {
            return;
        }
        let is_late = self.cx.now >= self.returns.give_up_at;
        while (is_late || self.returns.on_their_way.len() < WINDOW)
            && let Some(index) = self.returns.waiting.pop_front()
        {
            if self
                .clients
                .get_mut(index)
                .is_some_and(|it| it.client.session.begin_return(&self.cx))
            {
                self.returns.on_their_way.insert(index);
                self.schedule(index);
            }
        }
        if !(is_late || self.returns.on_their_way.is_empty()) {
            return;
        }
        self.returns.on_their_way.clear();
        let is_last = self.returns.changes.drain(..).filter_map(Arc::into_inner).count() > 0;
        // The nodes of a plain cluster do not wait.
        if is_last && self.cx.settings.shape != Shape::Cluster {
            self.shared.upstream.report_return(&self.cx, self.shared.poll.registry());
        }
    }
}
