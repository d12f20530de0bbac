//! Holding commands back: CLIENT PAUSE, SHUTDOWN and DEBUG RELOAD. The role machine has its own holds.
//!
//! Each purpose has a pause of its own; what counts is all of them together. A pause begins under
//! all stripe locks and moves [`Role::era`](crate::Role::era), so that a command that was admitted
//! before it and still waits for its stripes is judged again: from the moment a pause begins,
//! nothing changes that should not.
//!
//! Source: redis 7.0 `networking.c:pauseClients`, `updateClientPauseTypeAndEndTime`.

use crate::{ClientOrder, Ha, State, lock};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use stdx::UnixMs;

/// Why commands are held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseFor {
    /// CLIENT PAUSE.
    Client,
    /// A shutdown waits for replicas.
    Shutdown,
    /// DEBUG RELOAD and DEBUG LOADAOF.
    Reload,
}

const PURPOSES: usize = 3;

#[derive(Clone, Copy, Debug)]
struct Pause {
    /// For writes.
    until: i64,
    /// For everything; 0 if writes alone are held back.
    all_until: i64,
}

/// All pauses in force.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// Until this Unix time in ms everything is held back; 0 for no pause.
    all_until: AtomicI64,
    /// Until this one, writes.
    writes_until: AtomicI64,
    causes: Mutex<[Option<Pause>; PURPOSES]>,
}

impl Pauses {
    pub fn writes_until(&self) -> i64 {
        self.writes_until.load(Ordering::Acquire)
    }

    fn publish(&self, causes: &[Option<Pause>; PURPOSES]) {
        let latest = |end: fn(&Pause) -> i64| causes.iter().flatten().map(end).max().unwrap_or(0);
        self.all_until.store(latest(|pause| pause.all_until), Ordering::Release);
        self.writes_until.store(latest(|pause| pause.until), Ordering::Release);
    }

    /// Whether commands of this kind are held back.
    #[inline]
    pub fn in_force(&self, now: UnixMs, write: bool) -> bool {
        let all = self.all_until.load(Ordering::Acquire);
        (all != 0 && now.0 < all) || (write && now.0 < self.writes_until.load(Ordering::Acquire))
    }
}

impl Ha<'_> {
    /// Holds commands back until a Unix time in ms. A pause for the same purpose that is in force
    /// stays at least as long and as strict. After a pause of everything one of writes goes on as such: Redis
    /// would not take it before. All stripe locks are held, except by a shutdown that has met a busy script.
    pub fn pause(&self, purpose: PauseFor, now: UnixMs, until: i64, writes_only: bool) {
        let mut causes = lock(&self.pauses.causes);
        for cause in causes.iter_mut() {
            cause.take_if(|pause| pause.until <= now.0);
        }
        let slot = &mut causes[purpose as usize];
        let old = slot.unwrap_or(Pause { until: 0, all_until: 0 });
        let until = until.max(old.until);
        let all_until = if writes_only { old.all_until } else { until };
        *slot = Some(Pause { until, all_until });
        self.pauses.publish(&causes);
        self.role.next_era();
    }

    /// Ends a pause: what it held back runs, unless another one holds it.
    pub fn unpause(&self, purpose: PauseFor) {
        let mut causes = lock(&self.pauses.causes);
        causes[purpose as usize] = None;
        self.pauses.publish(&causes);
        drop(causes);
        self.plane.order_clients(ClientOrder::Resume);
        // What the master has sent meanwhile.
        self.repl.wake_driver();
    }
}

impl State {
    /// True while commands of this kind are held back.
    #[inline]
    pub fn paused(&self, now: UnixMs, write: bool) -> bool {
        self.pauses.in_force(now, write) || (write && self.role.is_paused())
    }

    /// True while a replica does not apply such commands of its master's stream. The pauses of a handover end
    /// with the role of master, so they say nothing of what the new master sends.
    /// Source: redis 7.0 `server.c:processCommand`: a pause spares replicas' connections, not the master's.
    #[inline]
    pub fn stream_paused(&self, now: UnixMs, write: bool) -> bool {
        self.pauses.in_force(now, write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strictest_pause_counts_and_a_longer_one_outlives_it() {
        let pauses = Pauses::default();
        let mut causes = [None; PURPOSES];
        assert!(!pauses.in_force(UnixMs(0), true));
        causes[PauseFor::Shutdown as usize] = Some(Pause { until: i64::MAX, all_until: 0 });
        causes[PauseFor::Client as usize] = Some(Pause { until: 100, all_until: 100 });
        pauses.publish(&causes);
        assert!(pauses.in_force(UnixMs(99), false) && pauses.in_force(UnixMs(99), true));
        assert!(!pauses.in_force(UnixMs(100), false) && pauses.in_force(UnixMs(100), true));
        causes[PauseFor::Shutdown as usize] = None;
        pauses.publish(&causes);
        assert!(!pauses.in_force(UnixMs(100), true));
    }
}
