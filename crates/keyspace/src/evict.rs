//! Candidates for eviction, and their removal.

use crate::db::DbStripe;
use crate::numbered::split_numbered;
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

/// Entries looked at in the table for an evictable one, before the expiry index is asked.
const LOOKED_AT_MAX: usize = 64;

/// Which keys may be evicted.
#[derive(Clone, Copy, Debug)]
pub struct Evictable<'a> {
    /// Only those with a TTL.
    pub volatile: bool,
    /// Only those of these databases. On a cluster node the router's numbered databases count as databases.
    pub databases: Option<&'a [u32]>,
}

impl Evictable<'_> {
    /// Whether keys of this database may be evicted.
    pub fn has_database(&self, db: usize) -> bool {
        self.databases.is_none_or(|listed| listed.iter().any(|&number| number as usize == db))
    }

    fn count(&self, db: usize, stripe: &DbStripe) -> usize {
        let all = if self.volatile { stripe.volatile } else { stripe.len() };
        if db != 0 {
            return if all > 0 && self.has_database(db) { all } else { 0 };
        }
        let count = |(number, all, with_ttl): (u16, _, _)| {
            (usize::from(number), if self.volatile { with_ttl } else { all })
        };
        let numbered = || stripe.pinned().map(count);
        let rest = all - numbered().map(|(_, count)| count).sum::<usize>();
        let evictable = numbered().chain([(0, rest)]).filter(|&(db, _)| self.has_database(db));
        evictable.map(|(_, count)| count).sum()
    }

    fn has(&self, db: usize, stripe: &DbStripe, entry: &Entry) -> bool {
        let may_be_numbered = db == 0 && stripe.slots.is_some();
        let db = if may_be_numbered { split_numbered(entry.key()).0.into() } else { db };
        (!self.volatile || entry.stamp().is_some()) && self.has_database(db)
    }
}

impl StripeData {
    /// Adds about `count` evictable keys of each database to `out`, found from random places on; at least one if there is
    /// any. Returns how many evictable keys the stripe has.
    pub fn sample(
        &self,
        rule: Evictable<'_>,
        count: usize,
        rng: &mut Prng,
        out: &mut Vec<Candidate>,
    ) -> usize {
        let mut all = 0;
        for (db, stripe) in self.dbs.iter().enumerate() {
            let there = rule.count(db, stripe);
            if there > 0 {
                stripe.sample(db, rule, count.min(there), rng, out);
            }
            all += there;
        }
        all
    }

    /// Removes a key for want of memory, if it is there and evictable.
    /// Who watches it is told. Returns the entry and about the bytes that this frees; while a snapshot
    /// needs the value, the entry is a stub, and the bytes are no longer counted as the data's.
    pub fn evict(&mut self, db: usize, key: &[u8], rule: Evictable<'_>) -> Option<(Entry, usize)> {
        let hash = hash_bytes(key);
        let entry =
            self.dbs[db].get(hash, key).filter(|entry| rule.has(db, &self.dbs[db], entry))?;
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
        rule: Evictable<'_>,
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
        let mut tries = LOOKED_AT_MAX.max(count);
        while out.len() < end && tries > 0 {
            // All are drawn before any is read, so that their cache misses overlap.
            let mut drawn = SmallVec::<[&Entry; 32]>::new();
            // A whole bucket costs less than one exact draw. Taking only part of it would favor some places.
            match count {
                1 => drawn.extend(self.table.random(rng)),
                _ => {
                    let buckets = (end - out.len()).div_ceil(structures::GROW_AT);
                    self.table.random_buckets(rng, buckets, |entry| drawn.push(entry));
                }
            }
            tries = tries.saturating_sub(drawn.len());
            out.extend(drawn.into_iter().filter(|entry| rule.has(db, self, entry)).map(candidate));
        }
        // Few keys have a time: their notes lead to them.
        let look_at = |cursor: u64, out: &mut Vec<Candidate>| {
            self.table.scan(cursor, &mut |entry| {
                if out.len() < end && rule.has(db, self, entry) {
                    out.push(candidate(entry));
                }
            })
        };
        tries = LOOKED_AT_MAX;
        while rule.volatile && out.len() < end && tries > 0 {
            tries -= 1;
            let Some(low) = self.expires.random(rng) else { break };
            look_at(low.into(), out);
        }
        // Draws may all hit protected keys, or a stale note far from the others. Writes must not be refused while a key may go.
        let (mut cursor, mut ends) = (rng.below(1 << 32), 0);
        while out.len() + count == end && ends < 2 {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExpireRule, KeyOptions, Keys, Keyspace, MemoryPolicy, SetTtl, StripeBy};
    use std::collections::BTreeMap;

    #[test]
    fn exactly_the_evictable_keys_of_a_cluster_node_are_evicted() {
        let options = KeyOptions {
            now: stdx::UnixMs(0),
            expire: ExpireRule::Remove,
            notify: 0,
            touch: true,
            policy: MemoryPolicy::Lru,
        };
        for (volatile, databases) in
            [(false, &[0][..]), (true, &[0]), (false, &[2]), (true, &[1, 2])]
        {
            let (space, mut rng) = (Keyspace::new(1, 1, StripeBy::Slot), Prng::new(5));
            let mut keys = Keys::new(space.hold(space.all()), 0, options);
            let mut model = BTreeMap::new();
            for _ in 0..20_000 {
                // Database 1 has nearly all keys.
                let db = if rng.chance(98) { 1 } else { rng.below(2) as u32 * 2 };
                let prefix = if db == 0 { String::new() } else { format!("{{redoubt-db{db}}}") };
                let key =
                    format!("{prefix}{}", rng.below(if db == 1 { 5000 } else { 20 })).into_bytes();
                let at = rng.chance(50).then_some(9000);
                match rng.below(4) {
                    0 => assert_eq!(keys.remove(&key), model.remove(&key).is_some()),
                    1 if keys.set_expire(&key, at) => _ = model.insert(key, (db, at)),
                    _ => {
                        keys.set_string(&key, b"v", at.map_or(SetTtl::Clear, SetTtl::At));
                        model.insert(key, (db, at));
                    }
                }
            }
            let (rule, kept) = (Evictable { volatile, databases: Some(databases) }, model.len());
            model.retain(|_, (db, at)| databases.contains(db) && (at.is_some() || !volatile));
            let (stripe, kept) = (keys.held().stripe(0), kept - model.len());
            assert!(!model.is_empty());
            while !model.is_empty() {
                let mut drawn = Vec::new();
                assert_eq!(stripe.sample(rule, 5, &mut rng, &mut drawn), model.len());
                assert!(model.remove(&drawn[0].key[..]).is_some());
                assert!(stripe.evict(0, &drawn[0].key, rule).is_some());
            }
            assert_eq!(stripe.sample(rule, 5, &mut rng, &mut Vec::new()), 0);
            assert_eq!(stripe.db(0).len(), kept);
        }
    }
}
