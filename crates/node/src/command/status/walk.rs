//! The keyspace figures of INFO, summed stripe by stripe.
//!
//! A stripe that a long command holds contributes its last known figures, so that monitoring goes on.

use crate::{Node, NodeCtx, Now, lock};
use keyspace::{Database, DbStripe, Held, StripeData, StripeMask};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Prng;

/// A command that has held its stripes for this long is not waited for.
const LONG_US: u64 = 2000;

/// Sums over all stripes, each of them right for its own moment.
#[derive(Default)]
pub(crate) struct KeyspaceWalk {
    /// By database.
    pub(crate) dbs: Vec<DbSums>,
    /// On a cluster node, database 0 by the router's databases. Hashes with field TTLs all count for the spread one.
    pub(crate) routed: BTreeMap<Database, DbSums>,
    pub(super) stats: keyspace::KeyspaceStats,
    /// Different keys that somebody waits for.
    pub(super) waited_keys: usize,
    /// Different keys that somebody watches.
    pub(super) watched_keys: usize,
    /// Times that clients of this replica have given to keys.
    pub(super) own_times: usize,
}

/// Sums of one database.
#[derive(Clone, Default)]
pub(crate) struct DbSums {
    /// Keys.
    pub(crate) keys: u64,
    /// Keys with an expiry time.
    pub(crate) volatile: u64,
    /// Bytes of the tables, without the entries.
    pub(crate) table_bytes: u64,
    /// Bytes of the expiry indexes.
    pub(crate) index_bytes: u64,
    pub(super) ttl_sum: u64,
    pub(super) ttl_samples: u64,
    /// Hashes that have fields with a time.
    pub(super) timed_hashes: u64,
}

impl DbSums {
    pub(super) fn add(&mut self, other: &DbSums) {
        self.keys += other.keys;
        self.volatile += other.volatile;
        self.timed_hashes += other.timed_hashes;
        self.table_bytes += other.table_bytes;
        self.index_bytes += other.index_bytes;
        self.ttl_samples += other.ttl_samples;
        self.ttl_sum = self.ttl_sum.saturating_add(other.ttl_sum);
    }
}

/// Splits the figures of a stripe's database 0. Their TTL is that of the key `sampled`.
fn by_routed(db: &DbStripe, all: &DbSums, sampled: Option<&[u8]>) -> BTreeMap<Database, DbSums> {
    let (mut split, mut rest) = (BTreeMap::new(), DbSums { ttl_sum: 0, ttl_samples: 0, ..*all });
    for (number, keys, volatile) in db.pinned() {
        let sums = DbSums { keys: keys as u64, volatile: volatile as u64, ..DbSums::default() };
        (rest.keys, rest.volatile) = (rest.keys - sums.keys, rest.volatile - sums.volatile);
        split.insert(Database::Pinned(number), sums);
    }
    split.insert(Database::Spread, rest);
    if let Some(sums) = sampled.and_then(|key| split.get_mut(&Database::split(key).0)) {
        (sums.ttl_sum, sums.ttl_samples) = (all.ttl_sum, all.ttl_samples);
    }
    split
}

/// Buckets looked at per stripe and database to find a key for the mean time to live.
const TTL_BUCKETS: usize = 3;

fn sample_volatile<'a>(
    db: &'a DbStripe,
    now: i64,
    rng: &mut Prng,
) -> Option<&'a structures::Entry> {
    if db.volatile() == 0 {
        return None;
    }
    let has_time_left = |entry: &&structures::Entry| entry.stamp().is_some_and(|at| at > now);
    let mut found = db.table().random(rng).filter(has_time_left);
    if found.is_none() {
        db.table().random_buckets(rng, TTL_BUCKETS, |entry| {
            found = found.or_else(|| Some(entry).filter(has_time_left))
        });
    }
    found
}

/// The figures of one stripe. `totals.dbs` is unused, because most databases are empty.
#[derive(Default)]
struct StripeSums {
    totals: KeyspaceWalk,
    dbs: Vec<(usize, DbSums)>,
}

/// The last known figures, by stripe.
#[derive(Default)]
pub(crate) struct LastSums(Mutex<BTreeMap<usize, StripeSums>>);

impl Node {
    /// The number of keys a moment ago. It waits for no stripe.
    pub fn recent_key_count(&self) -> u64 {
        let stripes = lock(&self.reports.key_counts.0);
        stripes.values().flat_map(|stripe| &stripe.dbs).map(|(_, db)| db.keys).sum()
    }

    /// Records the figures of a held stripe. Call it periodically while the data changes.
    pub fn record_stripe(&self, index: usize, stripe: &StripeData, now: Now, rng: &mut Prng) {
        let mut sums = StripeSums::default();
        sums.totals.stats = stripe.stats();
        sums.totals.watched_keys = stripe.watched_keys();
        sums.totals.waited_keys = stripe.waited_key_count();
        sums.totals.own_times = stripe.own_times();
        let now = now.unix().0;
        for number in 0..self.keyspace.databases() {
            let db = stripe.db(number);
            if db.is_empty() {
                continue;
            }
            let sampled = sample_volatile(db, now, rng);
            let expiry = sampled.and_then(structures::Entry::stamp);
            let figures = DbSums {
                keys: db.len() as u64,
                volatile: db.volatile() as u64,
                table_bytes: db.table().mem_usage() as u64,
                index_bytes: db.expires().mem_usage() as u64,
                ttl_sum: expiry.map_or(0, |at| (at - now) as u64),
                ttl_samples: expiry.is_some().into(),
                timed_hashes: db.timed_hashes() as u64,
            };
            if number == 0 && self.slots.cluster.is_on() {
                sums.totals.routed = by_routed(db, &figures, sampled.map(structures::Entry::key));
            }
            sums.dbs.push((number, figures));
        }
        lock(&self.reports.key_counts.0).insert(index, sums);
    }

    /// Whether any key or field had a TTL when its stripe was last recorded.
    pub fn had_ttls(&self) -> bool {
        let all = lock(&self.reports.key_counts.0);
        all.values().flat_map(|sums| &sums.dbs).any(|(_, db)| db.volatile + db.timed_hashes > 0)
    }

    fn runs_long_command(&self) -> bool {
        let long_ago = 1..self.base.host.mono_us().saturating_sub(LONG_US);
        self.base
            .stats
            .all
            .load()
            .iter()
            .any(|stats| long_ago.contains(&stats.locked_at_us.load(Relaxed)))
    }
}

impl KeyspaceWalk {
    pub(crate) fn new(cx: &mut NodeCtx<'_, '_>) -> KeyspaceWalk {
        KeyspaceWalk::over(cx.node, cx.keys.held(), cx.worker.now, &mut cx.worker.rng)
    }

    /// `held` has all stripes or none.
    pub(crate) fn over(node: &Node, held: &mut Held<'_>, now: Now, rng: &mut Prng) -> KeyspaceWalk {
        let space = held.space();
        for index in 0..space.stripes() {
            if held.mask().has(index) {
                node.record_stripe(index, held.stripe(index), now, rng);
            } else if let Some(mut one) =
                space.hold_unless(StripeMask::of(index), &|| node.runs_long_command())
            {
                node.record_stripe(index, one.stripe(index), now, rng);
            }
        }
        let dbs = vec![DbSums::default(); space.databases()];
        let mut walk = KeyspaceWalk { dbs, ..KeyspaceWalk::default() };
        lock(&node.reports.key_counts.0).values().for_each(|sums| walk.add(sums));
        walk
    }

    fn add(&mut self, StripeSums { totals, dbs }: &StripeSums) {
        self.stats.hits += totals.stats.hits;
        self.stats.misses += totals.stats.misses;
        self.stats.expired += totals.stats.expired;
        self.stats.evicted += totals.stats.evicted;
        self.stats.expired_fields += totals.stats.expired_fields;
        self.watched_keys += totals.watched_keys;
        self.waited_keys += totals.waited_keys;
        self.own_times += totals.own_times;
        dbs.iter().for_each(|(number, db)| self.dbs[*number].add(db));
        totals
            .routed
            .iter()
            .for_each(|(database, db)| self.routed.entry(*database).or_default().add(db));
    }
}
