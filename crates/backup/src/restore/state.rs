//! The data of one moment: the rebuilt shards, seen as one keyspace and through the user's filter.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow};
use indicatif::ProgressBar;
use keyspace::DbStripe;
use stdx::{glob_match, key_hash_slot};
use structures::Entry;

use crate::archive::{Archive, Index, Part, Point, Record, Snapshot};
use crate::dataset::{Dataset, Libraries};

/// Which keys a restore is about.
#[derive(Clone, Default)]
pub struct Filter {
    /// The archive's database, and the one that it becomes.
    pub db: Option<(usize, usize)>,
    pub pattern: Option<Vec<u8>>,
}

impl Filter {
    pub fn is_everything(&self) -> bool {
        self.db.is_none() && self.pattern.is_none()
    }

    pub fn matches(&self, key: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| glob_match(pattern, key, false))
    }
}

pub struct State {
    pub time: i64,
    pub filter: Filter,
    /// By the numbers that the databases get in the target.
    shards: Vec<BTreeMap<usize, DbStripe>>,
    holders: Vec<(u16, Vec<usize>)>,
    /// Empty if there is a filter.
    pub libraries: Libraries,
}

fn base<'a>(part: &Part<'a>, time: i64) -> Option<&'a Snapshot> {
    part.chain.snapshots.iter().rfind(|snapshot| match part.before_offset {
        Some(offset) => snapshot.offset < offset,
        None => snapshot.time <= time,
    })
}

impl State {
    pub fn rebuild(
        archive: &Archive,
        index: &Index,
        point: &Point<'_>,
        filter: Filter,
        progress: &ProgressBar,
    ) -> Result<State> {
        let rebuild = |part: &Part<'_>| {
            let snapshot = base(part, point.time).context("no snapshot precedes that point")?;
            let settled = part.chain.offset_before_setback(point.time);
            let is_beyond = |record: &Record<'_>| match part.before_offset {
                Some(offset) => record.offset >= offset,
                None => record.time > point.time && record.offset > settled,
            };
            Dataset::rebuild(archive, index, (part.chain, snapshot), is_beyond, progress)
        };
        let mut state = State {
            time: point.time,
            filter,
            shards: Vec::new(),
            holders: point.holders.clone(),
            libraries: Libraries::new(),
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for parts in point.parts.chunks(cores) {
            let datasets: Result<Vec<Dataset>> = std::thread::scope(|scope| {
                let threads: Vec<_> =
                    parts.iter().map(|part| scope.spawn(|| rebuild(part))).collect();
                let join = |thread: std::thread::ScopedJoinHandle<'_, _>| thread.join();
                threads
                    .into_iter()
                    .map(|thread| join(thread).map_err(|_| anyhow!("the replay has panicked"))?)
                    .collect()
            });
            datasets?.into_iter().for_each(|dataset| state.add(dataset));
        }
        Ok(state)
    }

    fn add(&mut self, dataset: Dataset) {
        let (mut tables, libraries) = dataset.into_parts();
        if let Some((from, into)) = self.filter.db {
            tables = tables.remove(&from).map(|table| (into, table)).into_iter().collect();
        }
        self.shards.push(tables);
        if self.filter.is_everything() {
            self.libraries.extend(libraries);
        }
    }

    fn holders(&self, key: &[u8]) -> &[usize] {
        let slot = if self.holders.len() > 1 { key_hash_slot(key) } else { 0 };
        &self.holders[self.holders.partition_point(|(first, _)| *first <= slot) - 1].1
    }

    fn in_shard(&self, shard: usize, db: usize, key: &[u8]) -> Option<&Entry> {
        self.shards[shard].get(&db)?.get(structures::hash::hash_bytes(key), key)
    }

    /// A key, whether or not it has expired or matches the pattern.
    pub fn get(&self, db: usize, key: &[u8]) -> Option<&Entry> {
        self.holders(key).iter().find_map(|&shard| self.in_shard(shard, db, key))
    }

    /// The databases that may have keys.
    pub fn databases(&self) -> std::collections::BTreeSet<usize> {
        self.shards.iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// The keys of a database that existed at the moment and match the pattern.
    pub fn entries(&self, db: usize) -> impl Iterator<Item = &Entry> {
        let tables = self.shards.iter().enumerate();
        let tables = tables.filter_map(move |(shard, tables)| Some((shard, tables.get(&db)?)));
        tables.flat_map(move |(shard, table)| {
            table.table().iter().filter(move |entry| {
                let (key, holders) = (entry.key(), self.holders(entry.key()));
                let lacks_key = |&other: &usize| self.in_shard(other, db, key).is_none();
                let rank = holders.iter().position(|&holder| holder == shard);
                rank.is_some_and(|rank| holders[..rank].iter().all(lacks_key))
                    && is_alive(entry, self.time)
                    && self.filter.matches(key)
            })
        })
    }
}

pub fn is_alive(entry: &Entry, time: i64) -> bool {
    entry.stamp().is_none_or(|expire_at| expire_at >= time)
}
