//! Locking stripes: without sleeping for event loops, and with a fair wait for other threads.

use super::{Guards, Held, Keyspace, StripeData, StripeMask};
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Attempts before a lock counts as taken. Most commands hold a stripe for well under a microsecond.
const SPINS: u32 = 200;
/// How often a waiting thread checks whether to give up.
pub(super) const TICK: Duration = Duration::from_millis(1);
/// Ticks after which a waiting thread releases the stripes that it already has.
const BACK_OFF_TICKS: u32 = 2;
/// How often it does so. After that it keeps them, so that long commands cannot starve it.
const BACK_OFFS: u32 = 2;
/// Ticks after which a wait counts as a stall. They do not advance while the process is stopped.
const STALL_TICKS: u32 = 1000;
/// After this many ticks, a thread sleeps as many at a time. On a busy machine each wake-up comes late, which would delay the report of a stall.
const STRIDE_TICKS: u32 = 10;
const _: () = assert!(STALL_TICKS.is_multiple_of(STRIDE_TICKS));

/// The lock that an attempt found taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A stripe.
    Stripe(u8),
    /// The right to wait.
    Right,
}

impl Keyspace {
    #[inline]
    pub(super) fn lock(&self, stripe: usize) -> MutexGuard<'_, StripeData> {
        let lock = &*self.stripes[stripe];
        spin(lock).unwrap_or_else(|| lock.lock())
    }

    /// Takes all stripes of `mask` or none. Spins briefly, but never sleeps.
    #[inline(always)]
    pub fn try_hold(&self, mask: StripeMask) -> Result<Held<'_>, Obstacle> {
        let mask = StripeMask(mask.0 & self.all().0);
        let mut guards = Guards::with_capacity(mask.0.count_ones() as usize);
        for stripe in mask.iter() {
            guards.push(spin(&self.stripes[stripe]).ok_or(Obstacle::Stripe(stripe as u8))?);
        }
        Ok(Held { guards, mask, space: self, right: None, waited: false })
    }

    /// One attempt at one stripe: the path of nearly every command.
    #[inline(always)]
    pub fn try_hold_one(&self, stripe: usize) -> Option<Held<'_>> {
        let guards = Guards::from_buf([self.stripes[stripe].try_lock()?]);
        Some(Held { guards, mask: StripeMask::of(stripe), space: self, right: None, waited: false })
    }

    /// As [`Keyspace::try_hold`], with the right to wait for the other stripes later.
    pub fn try_hold_with_right(&self, mask: StripeMask) -> Result<Held<'_>, Obstacle> {
        let right = spin(&self.right).ok_or(Obstacle::Right)?;
        Ok(Held { right: Some(right), ..self.try_hold(mask)? })
    }

    /// Whether that lock is taken at this moment.
    pub fn is_taken(&self, obstacle: Obstacle) -> bool {
        match obstacle {
            Obstacle::Stripe(stripe) => self.stripes[usize::from(stripe)].is_locked(),
            Obstacle::Right => self.right.is_locked(),
        }
    }

    /// The stripes that are taken at this moment.
    pub fn taken(&self) -> impl Iterator<Item = usize> {
        (0..self.stripes.len()).filter(|&stripe| self.stripes[stripe].is_locked())
    }

    /// Whether some thread has been waiting for one lock for over a second.
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed) > 0
    }

    /// Takes the stripes of `mask`, in ascending order, and holds them until dropped.
    #[inline]
    pub fn hold(&self, mask: StripeMask) -> Held<'_> {
        match self.hold_unless(mask, &|| false) {
            Some(held) => held,
            None => unreachable!("nobody gives up"),
        }
    }

    /// As [`Keyspace::hold`], but returns `None` if a stripe is taken and `give_up` says so.
    #[inline]
    pub fn hold_unless(&self, mask: StripeMask, give_up: &dyn Fn() -> bool) -> Option<Held<'_>> {
        self.try_hold(mask).ok().or_else(|| self.wait_for(mask, give_up))
    }

    /// As [`Keyspace::hold_unless`], with the right to wait for the other stripes later
    /// ([`Held::wait_rest`]). One thread at a time has it; the others wait here, without stripes.
    pub fn hold_with_right(
        &self,
        mask: StripeMask,
        give_up: &dyn Fn() -> bool,
    ) -> Option<Held<'_>> {
        let right = self.lock_unless(&self.right, &|_| give_up())?;
        let held = self.hold_unless(mask, give_up)?;
        Some(Held { right: Some(right), waited: true, ..held })
    }

    /// Starts over when the holder of the right claims the rest, and when a stripe stays taken:
    /// keeping the lower stripes would spread one long command's stall to them.
    #[cold]
    fn wait_for(&self, mask: StripeMask, give_up: &dyn Fn() -> bool) -> Option<Held<'_>> {
        let mask = StripeMask(mask.0 & self.all().0);
        let is_claimed = || self.is_claimed.load(Ordering::Acquire);
        let mut back_offs = 0;
        'attempt: loop {
            let mut guards = Guards::new();
            for stripe in mask.iter() {
                let lock = &*self.stripes[stripe];
                let backs_off = |ticks| ticks >= BACK_OFF_TICKS && back_offs < BACK_OFFS;
                let releases = |ticks| !guards.is_empty() && (is_claimed() || backs_off(ticks));
                if let Some(guard) = self.lock_unless(lock, &|ticks| releases(ticks) || give_up()) {
                    guards.push(guard);
                    continue;
                }
                drop(guards);
                if is_claimed() {
                    drop(self.lock_unless(&self.claim, &|_| give_up())?);
                } else {
                    back_offs += 1;
                    drop(self.lock_unless(lock, &|_| give_up())?);
                }
                continue 'attempt;
            }
            return Some(Held { guards, mask, space: self, right: None, waited: true });
        }
    }

    /// Waits for a lock until `give_up`, which gets the ticks so far, says to stop.
    fn lock_unless<'a, T>(
        &self,
        lock: &'a Mutex<T>,
        give_up: &dyn Fn(u32) -> bool,
    ) -> Option<MutexGuard<'a, T>> {
        let (mut guard, mut ticks) = (spin(lock), 0u32);
        while guard.is_none() && !give_up(ticks) {
            let stride = if ticks < STRIDE_TICKS { 1 } else { STRIDE_TICKS };
            guard = lock.try_lock_for(TICK * stride);
            ticks = ticks.saturating_add(stride);
            if ticks == STALL_TICKS {
                self.stalled.fetch_add(1, Ordering::Relaxed);
            }
        }
        if ticks >= STALL_TICKS {
            self.stalled.fetch_sub(1, Ordering::Relaxed);
        }
        guard
    }
}

#[inline]
fn spin<T>(lock: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    #[cold]
    fn contended<T>(lock: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
        (0..SPINS).find_map(|_| {
            std::hint::spin_loop();
            lock.try_lock()
        })
    }
    lock.try_lock().or_else(|| contended(lock))
}
