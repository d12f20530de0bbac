//! What one command has in its hand: stripes, and the way to those that it lacks.

use super::locking::TICK;
use super::{Guards, Keyspace, STRIPES_MAX, StripeData, StripeMask};
use crate::db::DbStripe;
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;
use std::sync::atomic::Ordering;

/// Stripes that one command holds.
pub struct Held<'a> {
    pub(super) guards: Guards<'a>,
    pub(super) mask: StripeMask,
    pub(super) space: &'a Keyspace,
    /// The right to wait for the others.
    pub(super) right: Option<MutexGuard<'a, ()>>,
    /// Taking them may have taken long.
    pub(super) waited: bool,
}

impl<'a> Held<'a> {
    /// The stripes held.
    pub fn mask(&self) -> StripeMask {
        self.mask
    }

    /// The time of the command that has just taken them, on a monotonic clock: not before the end of its wait, nor before
    /// that of the last command in any of them. Else a lock with a time to live could be over when it is given, and a key
    /// that has expired could be seen again. `known` is the caller's last reading; mostly that saves a `look`.
    #[inline]
    pub fn time_of_command(&mut self, known: u64, look: impl FnOnce() -> u64) -> u64 {
        let time = match &self.guards[..] {
            [] => known,
            [stripe] if !self.waited => stripe.time.max(known),
            _ => look(),
        };
        self.guards.iter_mut().for_each(|stripe| stripe.time = time);
        time
    }

    /// Lets the stripes go, straight to those who wait for them. For who works in steps: after a plain drop it would have
    /// them again before a waiter is awake.
    pub fn hand_on(self) {
        self.guards.into_iter().for_each(MutexGuard::unlock_fair);
    }

    /// Takes the stripes that are not held yet, if nobody holds any of them: trying does not wait, so
    /// it may be done out of order. False if somebody does; then nothing has changed.
    pub fn try_rest(&mut self) -> bool {
        self.add_rest(|lock| lock.try_lock())
    }

    /// Whether it may wait for the other stripes.
    pub fn may_wait(&self) -> bool {
        self.right.is_some()
    }

    /// Gets the right to wait for the other stripes, if nobody has it.
    pub fn try_right(&mut self) -> bool {
        if self.right.is_none() {
            self.right = self.space.right.try_lock();
        }
        self.may_wait()
    }

    /// Takes the stripes that are not held yet, and waits for them; only for who has the right to.
    /// `go_on` is asked about every millisecond; when it says no, nothing has changed and false is
    /// returned.
    pub fn wait_rest(&mut self, go_on: &mut dyn FnMut() -> bool) -> bool {
        assert!(self.may_wait(), "two that wait for each other's stripes would wait forever");
        if self.try_rest() {
            return true;
        }
        let space = self.space;
        let _claim = space.claim.lock();
        space.is_claimed.store(true, Ordering::Release);
        let taken = self.add_rest(|lock| {
            loop {
                if let Some(guard) = lock.try_lock_for(TICK) {
                    return Some(guard);
                }
                if !go_on() {
                    return None;
                }
            }
        });
        space.is_claimed.store(false, Ordering::Release);
        taken
    }

    /// Adds the stripes that are not held, taken by `take`, or none if one of them can't be had.
    fn add_rest(
        &mut self,
        mut take: impl FnMut(&'a Mutex<StripeData>) -> Option<MutexGuard<'a, StripeData>>,
    ) -> bool {
        let space = self.space;
        let mut rest: SmallVec<[(usize, MutexGuard<'a, StripeData>); STRIPES_MAX]> =
            SmallVec::new();
        for stripe in (0..space.stripes.len()).filter(|&stripe| !self.mask.has(stripe)) {
            match take(&space.stripes[stripe]) {
                Some(guard) => rest.push((stripe, guard)),
                None => return false,
            }
        }
        let mut held = std::mem::take(&mut self.guards).into_iter();
        let mut rest = rest.into_iter().peekable();
        for stripe in 0..space.stripes.len() {
            let taken = rest.next_if(|(at, _)| *at == stripe).map(|(_, guard)| guard);
            self.guards.extend(taken.or_else(|| held.next()));
        }
        self.mask = space.all();
        true
    }

    /// The keyspace that they are part of.
    pub fn space(&self) -> &'a Keyspace {
        self.space
    }

    /// A held stripe. Panics if it is not held: a command named too few of its keys.
    #[inline]
    pub fn stripe(&mut self, index: usize) -> &mut StripeData {
        if self.guards.len() == 1 {
            debug_assert!(self.mask.has(index));
            return &mut self.guards[0];
        }
        assert!(self.mask.has(index), "stripe {index} is not held");
        let at = (self.mask.0 & ((1u64 << index) - 1)).count_ones();
        &mut self.guards[at as usize]
    }

    /// The held stripe of a key.
    #[inline]
    pub fn of_key(&mut self, hash: u64, key: &[u8]) -> &mut StripeData {
        // A stripe that is held alone is the key's, and need not be looked for.
        let index = if self.guards.len() == 1 {
            self.mask.0.trailing_zeros() as usize
        } else {
            self.space.stripe_of_hash(hash, key)
        };
        debug_assert_eq!(
            index,
            self.space.stripe_of_hash(hash, key),
            "a key of a stripe that is not held"
        );
        self.stripe(index)
    }

    /// As [`Held::stripe`], for reading only.
    #[inline]
    pub fn stripe_ref(&self, index: usize) -> &StripeData {
        assert!(self.mask.has(index), "stripe {index} is not held");
        let at = (self.mask.0 & ((1u64 << index) - 1)).count_ones();
        &self.guards[at as usize]
    }

    /// Runs `f` on a stripe, which is taken for the moment if it is not held. Only for commands
    /// that hold none or all.
    #[inline]
    pub fn with_stripe<R>(&mut self, index: usize, f: impl FnOnce(&mut StripeData) -> R) -> R {
        if self.mask.has(index) {
            return f(self.stripe(index));
        }
        assert!(self.mask.0 == 0, "a held stripe and another one taken out of order");
        f(&mut self.space.lock(index))
    }

    /// Puts a twin's tables in place of these, which come back; all stripes are held. Whoever watches a
    /// key that is there before or after has seen it change.
    pub fn put_tables(&mut self, tables: Vec<DbStripe>) -> Vec<DbStripe> {
        self.space.module_writes().stop();
        if tables.iter().any(|table| table.module_keys() > 0) {
            self.space.type_gate().open();
        }
        assert_eq!(tables.len(), self.guards.len() * self.space.databases, "a twin's tables");
        let mut old = Vec::with_capacity(tables.len());
        let mut tables = tables.into_iter();
        for stripe in &mut self.guards {
            for (db, table) in (0..stripe.dbs.len()).zip(&mut tables) {
                stripe.touch_all(db, None, i64::MIN);
                old.push(stripe.flush_db(db));
                stripe.dbs[db] = DbStripe { pass: stripe.dbs[db].pass, ..table };
                stripe.touch_all(db, None, i64::MIN);
            }
        }
        old
    }

    /// Every held stripe in ascending order.
    pub fn each(&mut self) -> impl Iterator<Item = &mut StripeData> {
        self.guards.iter_mut().map(|guard| &mut **guard)
    }
}
