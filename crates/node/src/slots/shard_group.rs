//! The settings and measurements of a node that belongs to a group with shards (`redoubt node --shards`).

use crate::base::lock;
use keyspace::{Database, DbStripe, Evictable, Keyspace, StripeMask};
use resp::info::Fields;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use stdx::Prng;
use structures::Entry;

/// The keys that are measured of a whole database, and of a spread one in each stripe. The others are taken to be like them.
const WHOLE_SAMPLES: usize = 512;
const SPREAD_SAMPLES: usize = 16;
/// The same for the elements of a key.
const ELEMENT_SAMPLES: usize = 16;

/// Empty on any other node.
#[derive(Default)]
pub struct ShardGroup {
    /// The spread databases, and the same as text.
    spread: OnceLock<(BTreeSet<u16>, String)>,
    fields: Mutex<Vec<(&'static str, String)>>,
    on_routes: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// 0 for none.
    heartbeat_timeout_ms: AtomicU64,
}

impl ShardGroup {
    /// Call it before the first connection.
    pub fn start(&self, spread: BTreeSet<u16>, text: String) {
        let _ = self.spread.set((spread, text));
    }

    /// Whether this is a data node of such a group.
    pub fn is_on(&self) -> bool {
        self.spread.get().is_some()
    }

    /// Whether the routers use this real database.
    pub(crate) fn spreads(&self, db: usize) -> bool {
        self.spread.get().is_some_and(|(spread, _)| spread.contains(&(db as u16)))
    }

    /// Sets what [`ShardGroup::note_routes`] calls.
    pub fn on_routes(&self, call: Box<dyn Fn() + Send + Sync>) {
        let _ = self.on_routes.set(call);
    }

    /// The cluster's routes have changed.
    pub fn note_routes(&self) {
        self.on_routes.get().iter().for_each(|call| call());
    }

    /// The group's `down-after-milliseconds`, which shortens the default heartbeat timeout of routers.
    pub fn heartbeat_timeout(&self) -> Option<u64> {
        Some(self.heartbeat_timeout_ms.load(Relaxed)).filter(|ms| *ms > 0)
    }

    /// Sets that.
    pub fn set_heartbeat_timeout(&self, ms: Option<u64>) {
        self.heartbeat_timeout_ms.store(ms.unwrap_or(0), Relaxed);
    }

    /// Sets what the group adds to INFO server, where the names get underscores.
    pub fn show(&self, fields: Vec<(&'static str, String)>) {
        *lock(&self.fields) = fields;
    }

    pub(crate) fn info(&self, out: &mut Fields) {
        self.spread.get().iter().for_each(|(_, text)| out.add("spread_databases", text.clone()));
        lock(&self.fields)
            .iter()
            .for_each(|(name, value)| out.add(name.replace('-', "_"), value.clone()));
    }

    /// Refuses a router that would store a database's keys where the others do not look.
    pub(crate) fn check_layout(&self, number: u16, is_spread: bool) -> Result<(), String> {
        match self.spread.get() {
            Some((spread, text)) if spread.contains(&number) != is_spread => Err(format!(
                "LAYOUT The group stores database {number} in another way. Start the router with --spread {text}."
            )),
            _ => Ok(()),
        }
    }
}

/// Estimated sizes, by the router's database numbers.
#[derive(Clone, Debug, Default)]
pub struct Sizes {
    /// The bytes of each whole database.
    pub whole: BTreeMap<u16, u64>,
    /// The number and the bytes of the keys with plain names.
    pub plain: BTreeMap<u16, (u64, u64)>,
    /// The bytes that may be evicted, of the keys with plain names and of the whole databases.
    pub evictable: (u64, u64),
}

impl Sizes {
    /// Samples one stripe after another. `None` if one is taken and `gives_up` says so.
    pub fn sample(
        keyspace: &Keyspace,
        settings: &crate::base::settings::Settings,
        prng: &mut Prng,
        gives_up: &dyn Fn() -> bool,
    ) -> Option<Sizes> {
        let mut sizes = Sizes::default();
        let rule = settings.evicts().then(|| settings.evictable());
        for index in 0..keyspace.stripes() {
            let mut held = keyspace.hold_unless(StripeMask::of(index), gives_up)?;
            for number in 0..keyspace.databases() {
                sizes.add(number as u16, held.stripe(index).db(number), rule.as_ref(), prng);
            }
        }
        Some(sizes)
    }

    fn add(&mut self, number: u16, db: &DbStripe, rule: Option<&Evictable<'_>>, prng: &mut Prng) {
        let mut plain = db.len();
        let measure = |database: u16, entry: &Entry| {
            let may_go = rule.is_some_and(|it| {
                it.has_database(database.into()) && (!it.volatile || entry.stamp().is_some())
            });
            (commands::mem::usage(entry, ELEMENT_SAMPLES), may_go)
        };
        for (whole, keys, _) in db.pinned().filter(|_| number == 0) {
            let (database, mut sizes) = (Database::Pinned(whole), Vec::new());
            db.walk_in(database, database.slot().unwrap_or(0), &mut |entry| {
                sizes.push(measure(whole, entry));
                sizes.len() < WHOLE_SAMPLES.min(keys)
            });
            let (bytes, evictable) = scale(&sizes, keys);
            self.whole.insert(whole, bytes);
            self.evictable.1 += evictable;
            plain -= keys;
        }
        if plain > 0 {
            let drawn = (0..SPREAD_SAMPLES).filter_map(|_| db.table().random(prng));
            let drawn = drawn.filter(|entry| Database::Spread.visible(entry.key()).is_some());
            let (bytes, evictable) =
                scale(&Vec::from_iter(drawn.map(|entry| measure(number, entry))), plain);
            self.evictable.0 += evictable;
            let sum = self.plain.entry(number).or_default();
            *sum = (sum.0 + plain as u64, sum.1 + bytes);
        }
    }
}

/// The bytes of so many keys like the samples, and of those that may be evicted.
fn scale(samples: &[(usize, bool)], keys: usize) -> (u64, u64) {
    let total = |only_evictable: bool| {
        let bytes: usize = samples.iter().filter(|it| it.1 || !only_evictable).map(|it| it.0).sum();
        (bytes / samples.len().max(1)) as u64 * keys as u64
    };
    (total(false), total(true))
}
