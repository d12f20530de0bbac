//! What workers tell the driver for `replication-mode auto`.

use crate::{Ha, lock};
use membership::Record;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use stdx::MonoMs;

/// How long the record stays off after the last command that needs that.
const SUSPEND_MS: u64 = 5000;
/// How long such a command waits for the master to switch the record off.
const SWITCH_OFF_MS: u64 = 2000;

#[derive(Clone, Copy, Debug)]
struct Suspension {
    since: MonoMs,
    until: MonoMs,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The connections on which a sentinel has sent a message that only Redoubt knows.
    pub own_sentinels: Mutex<BTreeSet<u64>>,
    /// A client has written to this replica, and the driver has yet to find it clean again.
    pub has_local_write: AtomicBool,
    suspension: Mutex<Option<Suspension>>,
}

impl Shared {
    /// Whether some command needs the record to be off.
    pub fn is_suspended(&self, now: MonoMs) -> bool {
        lock(&self.suspension).is_some_and(|it| now < it.until)
    }
}

impl Ha<'_> {
    /// This connection is that of a Redoubt sentinel.
    pub fn note_own_sentinel(&self, client: u64) {
        lock(&self.sync.auto.own_sentinels).insert(client);
    }

    /// Whether [`Ha::note_own_sentinel`] has named this connection.
    pub fn is_own_sentinel(&self, client: u64) -> bool {
        lock(&self.sync.auto.own_sentinels).contains(&client)
    }

    /// A client is about to write to this replica, whose data then differs from its master's.
    pub fn note_local_write(&self) {
        if !self.sync.auto.has_local_write.swap(true, SeqCst) {
            self.sync.wake();
        }
    }

    /// Whether a record that is on binds this node, even if it cannot serve at the moment.
    pub fn has_sync_record(&self) -> bool {
        lock(&self.sync.published).is_bound
    }

    /// Whether this master's group has switched its record off under `auto`.
    pub fn has_left_sync(&self) -> bool {
        let is_off = |record: &Record| record.is_auto && !record.is_on;
        !self.is_replica()
            && (lock(&self.sync.published).report.as_ref())
                .is_some_and(|report| report.committed.as_ref().is_some_and(is_off))
    }

    /// Asks a master under `auto` to replicate asynchronously for a while, for a command that sync mode does not allow. True while
    /// that command should wait.
    pub fn suspend_sync(&self) -> bool {
        if self.is_replica() || !lock(&self.sync.published).is_auto {
            return false;
        }
        let (now, mut suspension) = (self.now(), lock(&self.sync.auto.suspension));
        let running = suspension.filter(|it| now < it.until);
        let since = running.map_or(now, |it| it.since);
        *suspension = Some(Suspension { since, until: now + SUSPEND_MS });
        drop(suspension);
        if running.is_none() {
            self.sync.wake();
        }
        let may_switch = {
            let shown = lock(&self.sync.published);
            shown.appointment.is_some() || shown.is_entering
        };
        self.in_sync().is_on() && may_switch && now.since(since) < SWITCH_OFF_MS
    }
}
