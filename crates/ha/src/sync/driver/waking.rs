//! A master whose process has stalled holds its commands until the voters say that it has not been replaced.

use super::SyncDriver;
use crate::{ClientOrder, Ha};
use stdx::MonoMs;

/// A gap between two turns of the process that may have been long enough for an election. An idle process has gaps of 200 ms.
const STALL_MS: u64 = 350;
/// Without an answer, it goes on after this time. Its members still keep it from acknowledging a write if it has been replaced.
const WAKING_MS: u64 = 1000;

impl Ha<'_> {
    /// No thread has taken new work for `gap_ms`.
    pub(crate) fn note_gap(&self, now: MonoMs, gap_ms: u64) {
        let gate = self.in_sync();
        if gap_ms >= STALL_MS && gate.awaits_members() && gate.is_serving() {
            gate.begin_waking(now.0);
            self.role.next_era();
            self.sync.wake();
        }
    }
}

impl SyncDriver {
    /// Runs before the polls are taken.
    pub(super) fn begin_tenure_check(&mut self, ha: &Ha<'_>) {
        let woke_at = ha.in_sync().woke_at();
        if std::mem::replace(&mut self.woke_at, woke_at) != woke_at {
            self.agent.check_tenure(woke_at.is_some());
        }
    }

    pub(super) fn end_tenure_check(&mut self, ha: &Ha<'_>, now: MonoMs) {
        let is_over = |at: &u64| {
            self.agent.is_tenure_confirmed()
                || ha.is_replica()
                || now.since(MonoMs(*at)) >= WAKING_MS
        };
        if let Some(at) = self.woke_at.filter(is_over) {
            ha.in_sync().end_waking(at);
            ha.role.next_era();
            ha.plane.order_clients(ClientOrder::Resume);
        }
    }
}
