//! The data of one moment: the rebuilt shards, seen as one keyspace, through the user's filter and under the target's names.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Database, DbStripe};
use queues::Role;
use stdx::{glob_match, key_hash_slot};
use structures::hash::hash_bytes;
use structures::{Entry, ValueRef, prefetched};

use super::naming::{Companion, Naming, Place};
use crate::archive::{Ranges, has_slot};
use crate::dataset::{Dataset, Extras};

/// Which keys a restore is about, as the application sees them.
#[derive(Clone, Default)]
pub struct Filter {
    /// The source's database, and the one that it becomes.
    pub db: Option<(usize, usize)>,
    pub pattern: Option<Vec<u8>>,
    /// The slots of the keys' stored names at the source.
    pub slots: Option<Ranges>,
}

impl Filter {
    pub fn is_everything(&self) -> bool {
        self.db.is_none() && self.pattern.is_none() && self.slots.is_none()
    }

    /// A pattern that spells out the router's prefix is about stored names.
    pub fn matches(&self, place: Place, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|slots| has_slot(slots, key_hash_slot(&place.stored(key))))
            && self.pattern.as_ref().is_none_or(|pattern| match pattern.starts_with(b"{redoubt-") {
                true => glob_match(pattern, &place.stored(key), false),
                false => glob_match(pattern, key, false),
            })
    }
}

/// What a source yields. Files tell neither their time nor their kind.
pub struct Rebuilt {
    pub time: Option<i64>,
    pub is_cluster: Option<bool>,
    pub shards: Vec<Dataset>,
    /// See [`crate::archive::Point::holders`].
    pub holders: Vec<(u16, Vec<usize>)>,
    /// The moment is that before a FLUSHDB of this database.
    pub flushed_db: Option<u32>,
    pub rotations: Vec<group::wire::Rotation>,
    /// Runs with the same number share a [record](super::record). See [`origin`].
    pub origin: u64,
    /// The source is a running server.
    pub is_live: bool,
    /// The moment is one of the target's own, and no flush or lost shard has followed it. A set then lacks only what was removed.
    pub is_own_past: bool,
    /// The target has the source's keys only if an earlier run has brought them. See [`super::traces`].
    pub leaves_traces: bool,
    /// The moment is that before the target's own last flush.
    pub undoes_last_flush: bool,
}

/// Names a source by these facts, in every run and release alike.
pub fn origin(facts: std::fmt::Arguments<'_>) -> u64 {
    xxhash_rust::xxh3::xxh3_64(facts.to_string().as_bytes())
}

/// A key to restore.
#[derive(Clone)]
pub struct Item<'a> {
    /// Its real database and stored name in the target.
    pub db: usize,
    pub key: Cow<'a, [u8]>,
    /// Its place in the target, and the name that the application sees.
    pub place: Place,
    pub name: &'a [u8],
    pub source: Place,
    pub entry: &'a Entry,
}

impl Item<'_> {
    /// What the record calls it.
    pub fn id(&self) -> u64 {
        super::digest::key_id(self.place.number(), self.name)
    }
}

pub struct State {
    pub time: Option<i64>,
    pub filter: Filter,
    pub target: Naming,
    pub flushed_db: Option<u32>,
    pub rotations: Vec<group::wire::Rotation>,
    pub origin: u64,
    pub is_live: bool,
    pub is_own_past: bool,
    leaves_traces: bool,
    /// Without libraries if there is a filter.
    pub extras: Extras,
    /// The number of keys in each place of the source, whatever the filter.
    pub sizes: BTreeMap<Place, usize>,
    is_cluster: bool,
    shards: Vec<BTreeMap<usize, DbStripe>>,
    holders: Vec<(u16, Vec<usize>)>,
    /// For each place of the target, those of the source that go there. Of two that have a key, the first wins.
    routes: BTreeMap<Place, Vec<Place>>,
}

impl State {
    /// Whether the target can have this key, with the source's value, only from an earlier run.
    pub fn is_traced(&self, item: &Item<'_>) -> bool {
        self.leaves_traces && self.flushed_db.is_none_or(|db| db as usize == item.source.number())
    }

    pub fn new(rebuilt: Rebuilt, filter: Filter, target: Option<Naming>) -> State {
        let (mut shards, mut extras) = (Vec::new(), Extras::default());
        for (tables, own) in rebuilt.shards.into_iter().map(Dataset::into_parts) {
            shards.push(tables);
            extras.libraries.extend(own.libraries.into_iter().filter(|_| filter.is_everything()));
            extras.has_unknown_libraries |= own.has_unknown_libraries;
            extras.module_data = extras.module_data.or(own.module_data);
            extras.pushes.extend(own.pushes);
            extras.settings = extras.settings.or(own.settings);
        }
        let is_cluster =
            rebuilt.is_cluster.unwrap_or(shards.iter().flatten().all(|(db, _)| *db == 0));
        let mut target =
            target.unwrap_or(Naming { is_cluster, can_select: true, ..Naming::default() });
        let mut sizes = BTreeMap::<Place, usize>::new();
        for (&db, table) in shards.iter().flatten() {
            if is_cluster {
                prefetched(table.table().iter())
                    .for_each(|it| *sizes.entry(Place::of(true, db, it.key()).0).or_default() += 1);
            } else {
                *sizes.entry(Place::real(db)).or_default() += table.len();
            }
        }
        // With keys in both layouts of database 0, each stays where it was.
        if sizes.keys().filter(|place| place.number() == 0).count() > 1
            && filter.db.is_none_or(|(from, _)| from == 0)
        {
            target.zero = None;
        }
        let mut routes = BTreeMap::<Place, Vec<Place>>::new();
        for &source in sizes.keys().rev() {
            let (from, into) = filter.db.unwrap_or((source.number(), source.number()));
            if from == source.number() {
                routes.entry(target.place(source, into)).or_default().push(source);
            }
        }
        let Rebuilt { time, holders, flushed_db, rotations, origin, is_live, is_own_past, .. } =
            rebuilt;
        State {
            time,
            filter,
            target,
            flushed_db,
            rotations,
            origin,
            is_live,
            is_own_past,
            leaves_traces: rebuilt.leaves_traces,
            extras,
            sizes,
            is_cluster,
            shards,
            holders,
            routes,
        }
    }

    fn holders(&self, key: &[u8]) -> &[usize] {
        let slot = if self.holders.len() > 1 { key_hash_slot(key) } else { 0 };
        &self.holders[self.holders.partition_point(|(first, _)| *first <= slot) - 1].1
    }

    fn in_shard(&self, shard: usize, db: usize, key: &[u8]) -> Option<&Entry> {
        self.shards[shard].get(&db)?.get(hash_bytes(key), key)
    }

    /// What a source of one shard had under a stored name.
    pub fn stored(&self, db: usize, key: &[u8]) -> Option<&Entry> {
        self.in_shard(0, db, key)
    }

    /// All of that, with the real databases.
    pub fn all_stored(&self) -> impl Iterator<Item = (usize, &Entry)> {
        self.shards[0].iter().flat_map(|(&db, it)| it.table().iter().map(move |entry| (db, entry)))
    }

    fn in_source(&self, source: Place, key: &[u8]) -> Option<&Entry> {
        let stored = source.stored(key);
        let entry = self
            .holders(&stored)
            .iter()
            .find_map(|&shard| self.in_shard(shard, source.db, &stored));
        entry.filter(|_| Place::of(self.is_cluster, source.db, &stored).0 == source)
    }

    /// What a key is to a job library.
    pub fn role(&self, item: &Item<'_>) -> Role {
        queues::role(item.name, item.entry.value(), &|key| {
            self.in_source(item.source, key).is_some()
        })
    }

    /// The same for an entry of a source of one shard.
    pub fn role_of_stored(&self, db: usize, stored: &[u8], value: ValueRef<'_>) -> Role {
        let (place, name) = Place::of(self.is_cluster, db, stored);
        queues::role(name, value, &|key| self.in_source(place, key).is_some())
    }

    /// Whether any key of the source goes to the database that this key of the target is in.
    pub fn goes_to(&self, db: usize, stored: &[u8]) -> bool {
        self.routes.contains_key(&Place::of(self.target.is_cluster, db, stored).0)
    }

    /// Whether the filter covers a key of the target.
    pub fn covers(&self, db: usize, stored: &[u8]) -> bool {
        let stored = Companion::parse(stored).map_or(stored, |(_, key)| key);
        let (place, key) = Place::of(self.target.is_cluster, db, stored);
        let source = self.routes.get(&place).map_or(place, |sources| sources[0]);
        self.filter.db.is_none_or(|(_, into)| into == place.number())
            && self.filter.matches(source, key)
    }

    /// What belongs under a key of the target, whether or not it has expired or matches the pattern.
    pub fn get(&self, db: usize, stored: &[u8]) -> Option<&Entry> {
        let (place, key) = Place::of(self.target.is_cluster, db, stored);
        let entry = self.routes.get(&place)?.iter().find_map(|&source| self.in_source(source, key));
        entry.filter(|_| self.is_data(key))
    }

    /// Whether a key of the source is restored. The lasting record of another run is, because it describes the keys beside it.
    fn is_data(&self, key: &[u8]) -> bool {
        match Companion::parse(key) {
            None => true,
            Some((Companion::Merged, _))
                if !self.is_live
                    && self.filter.pattern.is_none()
                    && self.filter.slots.is_none() =>
            {
                super::record::outlasts_other_run(self, key)
            }
            Some(_) => false,
        }
    }

    /// The real databases of the target that may get keys.
    pub fn databases(&self) -> BTreeSet<usize> {
        self.routes.keys().map(|place| place.db).collect()
    }

    /// The numbers of the databases whose keys only a router will show under their own names.
    pub fn routed(&self) -> Vec<usize> {
        self.routes
            .keys()
            .filter(|place| place.range != Database::Spread)
            .map(|place| place.number())
            .collect()
    }

    /// The keys that existed at the moment and match the filter.
    pub fn items(&self) -> impl Iterator<Item = Item<'_>> {
        self.databases().into_iter().flat_map(|db| self.items_in(db))
    }

    /// Those of them that go into one real database.
    pub fn items_in(&self, db: usize) -> impl Iterator<Item = Item<'_>> {
        let routes = self.routes.iter().filter(move |(place, _)| place.db == db);
        let routes = routes
            .flat_map(|(&place, all)| (0..all.len()).map(move |at| (place, all[at], &all[..at])));
        routes.flat_map(move |(place, source, preferred)| {
            self.entries(source.db).filter_map(move |entry| {
                let (own, key) = Place::of(self.is_cluster, source.db, entry.key());
                let is_wanted = own == source
                    && is_alive(entry, self.time.unwrap_or(0))
                    && self.filter.matches(source, key)
                    && self.is_data(key)
                    && preferred.iter().all(|&other| self.in_source(other, key).is_none());
                is_wanted.then(|| Item {
                    db,
                    key: place.stored(key),
                    place,
                    name: key,
                    source,
                    entry,
                })
            })
        })
    }

    /// The entries of a real database of the source, each from the shard that counts.
    fn entries(&self, db: usize) -> impl Iterator<Item = &Entry> {
        let tables = self.shards.iter().enumerate();
        let tables = tables.filter_map(move |(shard, tables)| Some((shard, tables.get(&db)?)));
        tables.flat_map(move |(shard, table)| {
            prefetched(table.table().iter()).filter(move |entry| {
                let (key, holders) = (entry.key(), self.holders(entry.key()));
                let lacks_key = |&other: &usize| self.in_shard(other, db, key).is_none();
                let rank = holders.iter().position(|&holder| holder == shard);
                rank.is_some_and(|rank| holders[..rank].iter().all(lacks_key))
            })
        })
    }
}

pub fn is_alive(entry: &Entry, time: i64) -> bool {
    entry.stamp().is_none_or(|expire_at| expire_at >= time)
}
