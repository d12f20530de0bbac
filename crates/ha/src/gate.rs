//! Connects [`replication::commit`] to the log and the workers.

use crate::{Change, Ha, State};
use replication::commit::Dependency;

impl Ha<'_> {
    /// Whether a reply or push may leave.
    #[inline]
    pub fn may_send(&self, needs: &mut Dependency) -> bool {
        let is_durable = self.commit.releases(needs, || self.log.file_position());
        if !needs.copies.is_some() || needs.ticket != 0 {
            return is_durable;
        }
        if self.in_sync().resolve(&mut needs.copies, &self.log, || self.plane.mono_us()) {
            self.plane.note(Change::LogGrew);
            self.plane.wake_gated_workers();
        }
        is_durable && self.in_sync().releases(needs.copies)
    }

    /// Moves the watermark of sync mode after an acknowledgement or an fsync.
    pub fn advance_in_sync(&self) {
        if self.in_sync().is_on() && self.in_sync().advance(&self.log, || self.plane.mono_us()) {
            self.plane.wake_gated_workers();
        }
    }
}

impl State {
    /// Whether pushes wait for the in-sync set.
    #[inline]
    pub fn pushes_await_members(&self) -> bool {
        self.in_sync().is_on() && !self.is_replica()
    }

    /// What a push depends on that has just reached a connection. With `gates_reads` it also waits for the AOF.
    #[inline]
    pub fn push_dependency(&self, gates_reads: bool) -> Dependency {
        if self.pushes_await_members() {
            return Dependency {
                copies: self.in_sync().for_push(),
                ..self.commit.push_dependency(|| self.log.file_position())
            };
        }
        match gates_reads {
            true => self.commit.push_dependency(|| self.log.file_position()),
            false => Dependency::default(),
        }
    }
}
