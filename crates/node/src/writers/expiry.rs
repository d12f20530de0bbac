//! Active expiry: a master removes keys, and fields of hashes, whose time has come and that nobody asks for.
//!
//! The cron does it, in a part of each round. Many writers can give times faster than that. While it is behind, a worker that
//! had a long turn spends as long again on it: so memory has a bound, and a quiet server's clients wait for nothing.
//!
//! Source: redis 7.0 `expire.c:activeExpireCycle` (share of the time; its fast cycle).

use crate::Node;
use keyspace::{DueKeys, Held, StripeMask};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use stdx::UnixMs;

/// Notes of an index of times that are handled under one lock: some tens of microseconds.
const STEP: usize = 64;
/// Longest time that fields take of the cron's round, us.
const FIELDS_US: u64 = 3000;
/// A worker helps after a turn of at least the first of these times, for the second at most, us.
const HELP_US: (u64, u64) = (100, 10_000);

/// The ways over the stripes.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    keys: Sweep,
    fields: Sweep,
}

#[derive(Debug, Default)]
struct Sweep {
    /// Counts the stripes that were begun. Each one goes on from here, so none is passed over for good.
    begun: AtomicUsize,
    /// The last one ran out of time.
    is_behind: AtomicBool,
}

/// Who sweeps.
enum By<'a> {
    /// With what it calls between two steps.
    Cron(&'a mut dyn FnMut()),
    /// It passes a stripe over that somebody keeps: its clients may not need that one.
    Worker,
}

impl Node {
    /// The cron's part of a round that lasts so many microseconds. Call it without locks. `between` is called
    /// between two steps: there others may have the core. True if there was work.
    pub fn expire_due(&self, round_us: u64, between: &mut dyn FnMut()) -> bool {
        let now = self.base.host.now();
        if !self.may_expire(now.unix()) {
            return false;
        }
        // A quarter, and 2% more for each step of `active-expire-effort`.
        let effort = u64::from(self.base.settings.load().config.active_expire_effort);
        let budget_us = round_us * (25 + 2 * effort.saturating_sub(1)) / 100;
        self.base.timed(&["expire-cycle"], || {
            let found = self.expire_keys(By::Cron(between), budget_us);
            let took_us = self.base.host.mono_us().saturating_sub(now.mono_us);
            self.base.stats.note_expiry(found, took_us, self.expiry.keys.is_behind.load(Relaxed));
            self.expire_fields(By::Cron(between), FIELDS_US);
            found.due > 0 || self.expiry.fields.is_behind.load(Relaxed)
        })
    }

    /// A worker's part, after a turn of so many microseconds. Call it without locks.
    #[inline]
    pub fn help_expiry(&self, turn_us: u64) {
        if turn_us < HELP_US.0 {
            return;
        }
        let budget_us = turn_us.min(HELP_US.1);
        if self.expiry.keys.is_behind.load(Relaxed) {
            self.expire_keys(By::Worker, budget_us);
        }
        if self.expiry.fields.is_behind.load(Relaxed) {
            self.expire_fields(By::Worker, budget_us);
        }
    }

    /// A writable replica removes what its own clients have given a time. Call it from time to time, without locks, and
    /// once after a promotion.
    pub fn expire_own_times(&self) {
        let now = self.base.host.now().unix();
        let mut removed = Vec::new();
        for stripe in 0..self.keyspace.stripes() {
            let mut held = self.keyspace.hold(StripeMask::of(stripe));
            if !self.ha.is_replica() {
                held.stripe(stripe).forget_own_times();
                continue;
            }
            held.stripe(stripe).expire_own(now.0, &mut removed);
            self.log_expired(&removed);
            drop(held);
            if !removed.is_empty() {
                self.blocking.end_waits_of_removed(&removed);
                self.storage.free(removed.drain(..).map(|(_, entry)| entry).collect(), Vec::new());
            }
        }
    }

    /// Removes the keys that a walk has left out as expired at `now`, for the reason in [`Node::expires_while_paused`]. The walk's
    /// reply waits for the end of the log, and so for these removals. Call it without locks.
    #[cold]
    pub(crate) fn expire_skipped(&self, keys: Vec<(usize, Box<[u8]>)>, now: UnixMs) {
        for (db, key) in keys {
            let stripe = self.keyspace.stripe_of(&key);
            // Under the lock the role and a pause stay as they are.
            let may_remove = |_: &Held<'_>| !self.ha.is_replica() && self.expires_while_paused();
            let Some(mut held) = self.hold_unless_busy(stripe).filter(may_remove) else { return };
            let Some(entry) = held.stripe(stripe).expire_key(db, &key, now.0) else { continue };
            let removed = [(db, entry)];
            self.log_expired(&removed);
            drop(held);
            self.blocking.end_waits_of_removed(&removed);
            self.storage.free(removed.map(|(_, entry)| entry).into(), Vec::new());
        }
    }

    fn may_expire(&self, now: UnixMs) -> bool {
        self.base.debug.active_expire.load(Relaxed)
            && !self.base.is_cron_paused()
            && !self.ha.is_replica()
            && !self.ha.in_sync().is_waking()
            && !self.storage.persistence.is_loading()
            && !self.ha.paused(now, true)
    }

    /// Returns what the stripes had when it came to them.
    fn expire_keys(&self, by: By<'_>, budget_us: u64) -> DueKeys {
        let (mut found, mut counted, mut removed) = (DueKeys::default(), None, Vec::new());
        self.sweep(&self.expiry.keys, by, budget_us, |mut held, stripe, now| {
            let data = held.stripe(stripe);
            if counted.replace(stripe) != Some(stripe) {
                data.count_due(now.0, &mut found);
            }
            if !data.has_due(now.0) {
                return false;
            }
            let more =
                data.expire_step(now.0, &|key| self.slots.is_in_transit(key), STEP, &mut removed);
            // The removals go on the log before anybody else can touch the keys.
            self.log_expired(&removed);
            held.hand_on();
            self.blocking.end_waits_of_removed(&removed);
            self.storage.free(removed.drain(..).map(|(_, entry)| entry).collect(), Vec::new());
            more
        });
        found
    }

    fn expire_fields(&self, by: By<'_>, budget_us: u64) {
        let mut removed = Vec::new();
        self.sweep(&self.expiry.fields, by, budget_us, |mut held, stripe, now| {
            let data = held.stripe(stripe);
            if !data.has_due_fields(now.0) {
                return false;
            }
            let more = data.expire_fields_step(
                now.0,
                &|key| self.slots.is_in_transit(key),
                STEP,
                &mut removed,
            );
            // As with keys: on the log before anybody else can touch the hashes.
            self.log_expired_fields(&removed);
            held.hand_on();
            removed.clear();
            more
        });
    }

    /// Goes over the stripes once, or until the time is up. `step` gets a stripe again and again while it returns true.
    fn sweep(
        &self,
        sweep: &Sweep,
        mut by: By<'_>,
        budget_us: u64,
        mut step: impl FnMut(Held<'_>, usize, UnixMs) -> bool,
    ) {
        let (now, stripes) = (self.base.host.now(), self.keyspace.stripes());
        let mut hold = |stripe| match &mut by {
            By::Cron(between) => {
                between();
                self.hold_unless_busy(stripe)
            }
            By::Worker => self.keyspace.try_hold(StripeMask::of(stripe)).ok(),
        };
        let first = sweep.begun.load(Relaxed);
        for begun in (0..stripes).map(|offset| first.wrapping_add(offset)) {
            sweep.begun.store(begun.wrapping_add(1), Relaxed);
            let (stripe, mut more) = (begun % stripes, true);
            while more {
                // Under the lock the role and a pause stay as they are.
                let held = hold(stripe).filter(|_| self.may_expire(now.unix()));
                more = held.is_some_and(|held| step(held, stripe, now.unix()));
                if self.base.host.mono_us() > now.mono_us + budget_us {
                    return sweep.is_behind.store(true, Relaxed);
                }
            }
        }
        sweep.is_behind.store(false, Relaxed);
    }

    /// Takes a stripe, unless that would mean waiting for a script that runs too long.
    pub(crate) fn hold_unless_busy(&self, stripe: usize) -> Option<Held<'_>> {
        self.keyspace.hold_unless(StripeMask::of(stripe), &|| self.scripts.is_busy())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::Kit;

    #[test]
    fn a_busy_worker_helps_only_a_cron_that_is_behind() {
        for (is_behind, turn_us, is_paused, left) in [
            (true, 5000, false, 0),
            (false, 5000, false, 2),
            (true, 20, false, 2),
            (true, 5000, true, 2),
        ] {
            let mut kit = Kit::new(|_| {});
            kit.check(&[("set key 1 px 10", "+OK"), ("hsetex hash px 10 fields 1 field 1", ":1")]);
            kit.advance(5000);
            if is_paused {
                kit.check(&[("client pause 1000 write", "+OK")]);
            }
            let Expiry { keys, fields } = &kit.node.expiry;
            keys.is_behind.store(is_behind, Relaxed);
            fields.is_behind.store(is_behind, Relaxed);
            kit.node.help_expiry(turn_us);
            assert_eq!(kit.node.keyspace.key_count(), left, "{is_behind} {turn_us} {is_paused}");
        }
    }

    #[test]
    fn a_sweep_goes_on_behind_the_stripe_in_which_its_time_was_up() {
        let (kit, sweep, mut visited) = (Kit::new(|_| {}), Sweep::default(), Vec::new());
        for _ in 0..3 {
            kit.node.sweep(&sweep, By::Cron(&mut || {}), 1000, |_, stripe, _| {
                visited.push(stripe);
                kit.node.data_host().sleep_all(600);
                true
            });
            assert!(sweep.is_behind.load(Relaxed));
        }
        assert_eq!(visited, [0, 0, 1, 1, 2, 2]);
    }
}
