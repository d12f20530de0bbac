//! Notes of which keys are read, so that a replica can evict as its master would, and tell how long a key has been idle.
//!
//! A read leaves a note only when it changes the key's access field, and only while the budget lasts. When the budget
//! runs out, notes become coarser: under LRU a key is noted once in 2, 4, … seconds, and under LFU only above a rising
//! counter.
//!
//! A note is the database (two bytes, little-endian), the LFU counter or 0 under LRU, the key's length, and the key.
//! A note for database 65535 has no key. Its counter says how coarse the other notes are, and whether some did not fit.
//! Notes are hints: losing or repeating one changes no data.

use crate::access::{LFU_START, MemoryPolicy};
use crate::stripe::{Keyspace, StripeMask};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering::Relaxed};
use stdx::UnixMs;
use structures::Entry;

const HEAD: usize = 4;
/// Under LRU, a key that is read all the time is noted at least every 2^12 seconds.
const COARSENESS_MAX: u32 = 12;
const NO_DATABASE: u16 = u16::MAX;
const INCOMPLETE: u8 = 0x80;

/// The budget that all stripes share.
#[derive(Default)]
pub(crate) struct Recency {
    /// Bytes of notes that may still be taken.
    left: AtomicI64,
    /// What `left` was set to last.
    granted: AtomicI64,
    coarseness: AtomicU32,
    /// A key that is too long for a note has been read since the last notes were taken.
    has_skipped: AtomicBool,
    blur: Mutex<Blur>,
}

/// What a node knows of the reads that its master has not noted. Times are Unix seconds.
#[derive(Clone, Copy, Default)]
struct Blur {
    /// The longest recent period of the notes, and when they last had it. Only a key's first read in a period is noted.
    period: i64,
    period_at: i64,
    /// When a note last did not fit, so that any key may have been read.
    incomplete_at: i64,
    /// When the notes were last coarse or incomplete.
    heard_at: i64,
}

impl Recency {
    /// A read has changed the entry's access field from `before`.
    #[inline]
    pub(crate) fn note(
        &self,
        notes: &mut Vec<u8>,
        policy: MemoryPolicy,
        (db, hash): (usize, u64),
        before: u32,
        entry: &Entry,
    ) {
        if self.left.load(Relaxed) <= 0 {
            return;
        }
        let (key, access, coarseness) =
            (entry.key(), entry.access(), self.coarseness.load(Relaxed));
        let (is_due, counter) = if policy.is_lfu() {
            (access & 0xff > LFU_START + coarseness, access as u8)
        } else {
            // The hash spreads the keys over the period.
            let period = |clock: u32| clock.wrapping_add(hash as u32) >> coarseness;
            (period(before) != period(access), 0)
        };
        if is_due && let (Ok(db), Ok(len)) = (u16::try_from(db), u8::try_from(key.len())) {
            self.left.fetch_sub((HEAD + key.len()) as i64, Relaxed);
            notes.extend_from_slice(&db.to_le_bytes());
            notes.extend_from_slice(&[counter, len]);
            notes.extend_from_slice(key);
        } else if is_due {
            self.has_skipped.store(true, Relaxed);
        }
    }
}

impl Keyspace {
    /// Takes the notes so far, and allows about `budget` bytes until the next call. Unused budget is saved, up to `saved_max` in all.
    /// No stripe may be held; one that is locked keeps its notes for later.
    pub fn take_read_notes(&self, budget: usize, saved_max: usize) -> Vec<u8> {
        let Recency { left, granted, coarseness, has_skipped, .. } = &*self.recency;
        let [budget, saved_max] =
            [budget, saved_max].map(|it| i64::try_from(it).unwrap_or(i64::MAX));
        let saved = if granted.load(Relaxed) == 0 { saved_max } else { left.load(Relaxed).max(0) };
        let grant = saved.saturating_add(budget).min(saved_max.max(budget));
        let (had, left) = (granted.swap(grant, Relaxed), left.swap(grant, Relaxed));
        let (level, used, is_spent) = (coarseness.load(Relaxed), had - left, had > 0 && left <= 0);
        if is_spent || (saved_max > 0 && used > budget) {
            coarseness.store((level + 1).min(COARSENESS_MAX), Relaxed);
        } else if used <= budget / 3 {
            coarseness.store(level.saturating_sub(1), Relaxed);
        }
        let mut notes = Vec::new();
        for stripe in (0..self.stripes()).filter(|_| left != had) {
            if let Ok(mut held) = self.try_hold(StripeMask::of(stripe)) {
                notes.extend(std::mem::take(&mut held.stripe(stripe).read_notes));
            }
        }
        let is_incomplete = has_skipped.swap(false, Relaxed) || is_spent;
        let summary = level as u8 | if is_incomplete { INCOMPLETE } else { 0 };
        if summary != 0 {
            notes.extend(NO_DATABASE.to_le_bytes().into_iter().chain([summary, 0]));
        }
        notes
    }

    /// For how many seconds a key has certainly been idle, if its access field says `idle`. That is less if the former master could
    /// not note every read, so that no key in use looks idle.
    pub fn least_idle(&self, idle: u32, now: UnixMs) -> u32 {
        let blur = *self.recency.blur.lock().unwrap_or_else(|it| it.into_inner());
        let noted_at = now.secs() - i64::from(idle);
        let unnoted_at = (noted_at.max(blur.incomplete_at) + blur.period).min(blur.heard_at);
        (now.secs() - noted_at.max(unnoted_at)).max(0) as u32
    }

    fn note_summary(&self, summary: u8, now: i64) {
        let mut blur = self.recency.blur.lock().unwrap_or_else(|it| it.into_inner());
        let period = 1 << u32::from(summary & !INCOMPLETE).min(COARSENESS_MAX);
        if period >= blur.period || now > blur.period_at + blur.period {
            (blur.period, blur.period_at) = (period, now);
        }
        if summary & INCOMPLETE != 0 {
            blur.incomplete_at = now;
        }
        blur.heard_at = now;
    }

    /// Marks the keys of another node's notes as read. Ignores missing and locked keys, notes of another kind of
    /// policy, and a malformed end. No stripe may be held.
    pub fn apply_read_notes(&self, mut notes: &[u8], policy: MemoryPolicy, now: UnixMs) {
        while let Some((&[db_low, db_high, counter, len], rest)) = notes.split_first_chunk::<HEAD>()
            && let Some((key, rest)) = rest.split_at_checked(len.into())
        {
            notes = rest;
            let access = match (policy, counter) {
                (MemoryPolicy::Lrm, _) => None,
                (_, 0) => policy.given(now, Some(0), None),
                _ => policy.given(now, None, Some(counter)),
            };
            let (db, place) = (u16::from_le_bytes([db_low, db_high]), self.place_of(key));
            if db == NO_DATABASE {
                self.note_summary(counter, now.secs());
            } else if let Some(access) = access
                && let Ok(mut held) = self.try_hold(StripeMask::of(place.stripe))
                && let Some(db) = held.stripe(place.stripe).dbs.get_mut(usize::from(db))
                && let Some(entry) = db.get_touch(place.hash, key)
            {
                entry.set_access(access);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExpireRule, KeyOptions, Keys, SetTtl, StripeBy};

    const LFU: MemoryPolicy = MemoryPolicy::Lfu { log_factor: 1, decay_minutes: 0 };

    fn at(second: i64) -> UnixMs {
        UnixMs((1_000_000 + second) * 1000)
    }

    fn keys(space: &Keyspace, policy: MemoryPolicy, second: i64) -> Keys<'_> {
        let expire = ExpireRule::Remove;
        let options = KeyOptions { now: at(second), expire, notify: 0, touch: true, policy };
        Keys::new(space.hold(space.all()), 1, options)
    }

    fn name(n: usize) -> Vec<u8> {
        format!("key:{n:04}").into_bytes()
    }

    /// Runs 200 seconds in which 1,000 of 2,000 keys are read. Returns the replica's readings and the bytes sent.
    fn carried(policy: MemoryPolicy, budget: usize) -> (Vec<u32>, usize) {
        let [master, replica] = [(); 2].map(|()| Keyspace::new(2, 4, StripeBy::Hash));
        for space in [&master, &replica] {
            let mut keys = keys(space, policy, 0);
            (0..2000).for_each(|n| keys.set_string(&name(n), b"v", SetTtl::Clear));
        }
        let mut sent = 0;
        for second in 1..=200 {
            let notes = master.take_read_notes(budget, 0);
            sent += notes.len();
            replica.apply_read_notes(&notes, policy, at(second));
            let mut keys = keys(&master, policy, second);
            (0..1000).for_each(|n| assert!(keys.read(&name(n)).is_some()));
        }
        let mut keys = keys(&replica, policy, 200);
        let reading = |n| policy.reading(keys.peek(&name(n)).unwrap().access(), at(200));
        ((0..2000).map(reading).collect(), sent)
    }

    #[test]
    fn every_hot_key_gets_through_a_small_budget() {
        let (idle, sent) = carried(MemoryPolicy::Lru, 1000);
        assert!(idle[..1000].iter().all(|&seconds| seconds < 70), "{idle:?}");
        assert!(idle[1000..].iter().all(|&seconds| seconds == 200));
        assert!(sent <= 200 * 1016, "{sent}");
        assert_eq!(carried(MemoryPolicy::Lru, 0), (vec![200; 2000], 0));
    }

    #[test]
    fn no_key_in_use_looks_idle_however_small_the_budget() {
        for (budget, saved_max, unused_idle) in [(20, 0, 0), (100, 50_000, 900), (9000, 0, 1500)] {
            let [master, replica] = [(); 2].map(|()| Keyspace::new(2, 4, StripeBy::Hash));
            for space in [&master, &replica] {
                let mut keys = keys(space, MemoryPolicy::Lru, 0);
                (0..=500).for_each(|n| keys.set_string(&name(n), b"v", SetTtl::Clear));
            }
            master.take_read_notes(budget, saved_max);
            for second in 1..=1500 {
                let mut keys = keys(&master, MemoryPolicy::Lru, second);
                (0..500).for_each(|n| assert!(keys.read(&name(n)).is_some()));
                drop(keys);
                let notes = master.take_read_notes(budget, saved_max);
                replica.apply_read_notes(&notes, MemoryPolicy::Lru, at(second));
            }
            let mut keys = keys(&replica, MemoryPolicy::Lru, 1500);
            let mut idle = |n| {
                let access = keys.peek(&name(n)).unwrap().access();
                replica.least_idle(MemoryPolicy::Lru.reading(access, at(1500)), at(1500))
            };
            assert_eq!((0..500).map(&mut idle).max(), Some(0), "budget {budget}");
            assert!(idle(500) >= unused_idle, "budget {budget}: {}", idle(500));
        }
    }

    #[test]
    fn a_write_without_effect_is_noted_like_a_read() {
        let space = Keyspace::new(2, 4, StripeBy::Hash);
        keys(&space, MemoryPolicy::Lru, 0).set_string(b"k", b"v", SetTtl::Clear);
        space.take_read_notes(100, 0);
        let mut keys = keys(&space, MemoryPolicy::Lru, 9);
        assert!(keys.write(b"k").is_some());
        keys.note_touch(|| [&b"k"[..]]);
        drop(keys);
        assert_eq!(space.take_read_notes(100, 0), b"\x01\0\0\x01k");
    }

    #[test]
    fn lfu_counters_are_carried() {
        let (counters, _) = carried(LFU, 1000);
        assert!(counters[..1000].iter().all(|&counter| counter > LFU_START + 4), "{counters:?}");
        assert!(counters[1000..].iter().all(|&counter| counter == LFU_START));
    }

    #[test]
    fn under_lrm_only_a_change_counts() {
        let space = Keyspace::new(2, 4, StripeBy::Hash);
        keys(&space, MemoryPolicy::Lrm, 0).set_string(b"k", b"v", SetTtl::Clear);
        let mut keys = keys(&space, MemoryPolicy::Lrm, 9);
        let access = keys.read(b"k").unwrap().access();
        assert_eq!(MemoryPolicy::Lrm.reading(access, at(9)), 9);
        keys.signal(b"k");
        assert_eq!(MemoryPolicy::Lrm.reading(keys.peek(b"k").unwrap().access(), at(9)), 0);
    }
}
