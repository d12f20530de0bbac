//! Candidates for eviction, and their removal.

use crate::db::DbStripe;
use crate::stripe::StripeData;
use smallvec::SmallVec;
use stdx::Prng;
use structures::hash::hash_bytes;
use structures::{Entry, ValueRef};

/// A key that could go.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// Index of its database.
    pub db: usize,
    /// The key.
    pub key: SmallVec<[u8; 48]>,
    /// Its access field, see [`crate::MemoryPolicy`].
    pub access: u32,
    /// Its expiry time, Unix ms.
    pub stamp: Option<i64>,
}

/// Entries looked at in the table for one with an expiry time, before the expiry index is asked.
const LOOKED_AT_MAX: usize = 64;

impl StripeData {
    /// About `count` keys of each database, found from random places on, into `out`; with
    /// `volatile` only such as have an expiry time.
    pub fn sample(&self, volatile: bool, count: usize, rng: &mut Prng, out: &mut Vec<Candidate>) {
        for (db, stripe) in self.dbs.iter().enumerate() {
            let there = if volatile { stripe.volatile } else { stripe.len() };
            if there > 0 {
                stripe.sample(db, volatile, count.min(there), rng, out);
            }
        }
    }

    /// Removes a key for want of memory, if it is there (and has an expiry time, with `volatile`).
    /// Who watches it is told. Returns the entry and about the bytes that this frees; while a snapshot
    /// needs the value, the entry is a stub, and the bytes are no longer counted as the data's.
    pub fn evict(&mut self, db: usize, key: &[u8], volatile: bool) -> Option<(Entry, usize)> {
        let hash = hash_bytes(key);
        let entry = self.dbs[db].get(hash, key)?;
        if volatile && entry.stamp().is_none() {
            return None;
        }
        let freed = freed_by(entry);
        let entry = self.dbs[db].remove(hash, key, &mut self.pass);
        self.stats.evicted += 1;
        self.touch(db, key);
        Some((entry?, freed))
    }
}

impl DbStripe {
    fn sample(
        &self,
        db: usize,
        volatile: bool,
        count: usize,
        rng: &mut Prng,
        out: &mut Vec<Candidate>,
    ) {
        let candidate = |entry: &Entry| {
            let (key, access, stamp) =
                (SmallVec::from_slice(entry.key()), entry.access(), entry.stamp());
            Candidate { db, key, access, stamp }
        };
        let end = out.len() + count;
        let mut tries = if volatile { LOOKED_AT_MAX } else { count };
        while out.len() < end && tries > 0 {
            // All are drawn before any is read, so that their cache misses overlap.
            let mut drawn = SmallVec::<[&Entry; 16]>::new();
            // A whole bucket costs less than one exact draw. Taking only part of it would favor some places.
            match count {
                1 => drawn.extend(self.table.random(rng)),
                _ => self.table.random_bucket(rng, |entry| drawn.push(entry)),
            }
            tries = tries.saturating_sub(drawn.len());
            out.extend(
                drawn
                    .into_iter()
                    .filter(|entry| !volatile || entry.stamp().is_some())
                    .map(candidate),
            );
        }
        // Few keys have a time: their notes lead to them.
        let look_at = |cursor: u64, out: &mut Vec<Candidate>| {
            self.table.scan(cursor, &mut |entry| {
                if out.len() < end && entry.stamp().is_some() {
                    out.push(candidate(entry));
                }
            })
        };
        tries = LOOKED_AT_MAX;
        while volatile && out.len() < end && tries > 0 {
            tries -= 1;
            let Some(low) = self.expires.random(rng) else { break };
            look_at(low.into(), out);
        }
        // A stale note far from the others wins nearly all draws. Writes must not be refused while a key may go.
        let (mut cursor, mut ends) = (rng.below(1 << 32), 0);
        while volatile && out.len() + count == end && ends < 2 {
            cursor = look_at(cursor, out);
            ends += u8::from(cursor == 0);
        }
    }
}

/// What freeing this value gives back, bytes, roughly: big collections are not walked.
fn freed_by(entry: &Entry) -> usize {
    let elements = match entry.value() {
        ValueRef::Set(set) if set.len() > 64 => set.len(),
        ValueRef::Hash(hash) if hash.len() > 64 => hash.len(),
        ValueRef::Zset(zset) if zset.len() > 64 => zset.len(),
        _ => return entry.mem_usage(),
    };
    // A pointer, its tag and a small element.
    entry.key().len() + elements * 48
}
