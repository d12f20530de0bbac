//! The index: everything that is known about an archive. An object that it does not name is no part of the archive.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Result, ensure};
use group::wire::Rotation;
use serde::{Deserialize, Serialize};

use super::chain::{Chain, Ranges};
use super::passwords::without_hashes;
use super::series::{Identity, Series};

/// Names a snapshot, and the chain that begins with it: the writer's term, and a number that rises within that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub u64, pub u64);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// An object's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    Index(u64),
    Snapshot(Id),
    /// With the term of the writer, so that a deposed one cannot overwrite its successor's segment.
    Segment {
        chain: Id,
        number: u64,
        term: u64,
    },
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Index(generation) => write!(f, "index/{generation:012}.json.lz4"),
            Name::Snapshot(id) => write!(f, "snapshots/{id}.rdb.lz4"),
            Name::Segment { chain, number, term } => {
                write!(f, "log/{chain}-{number:010}-{term}.lz4")
            }
        }
    }
}

impl Name {
    /// `None` for a name that no follower would write.
    pub fn parse(text: &str) -> Option<Name> {
        let (directory, file) = text.split_once('/')?;
        let numbers = file.split('.').next()?.split('-').map(|word| word.parse().ok());
        let name = match (directory, &numbers.collect::<Option<Vec<u64>>>()?[..]) {
            ("index", &[generation]) => Name::Index(generation),
            ("snapshots", &[term, serial]) => Name::Snapshot(Id(term, serial)),
            ("log", &[first_term, serial, number, term]) => {
                Name::Segment { chain: Id(first_term, serial), number, term }
            }
            _ => return None,
        };
        (name.to_string() == text).then_some(name)
    }
}

/// The follower that wrote an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// Random, and new at each takeover.
    pub token: String,
    /// The generation with which it took over.
    pub term: u64,
    pub host: String,
    pub pid: u32,
    /// When it wrote this generation, by its own clock.
    pub time: i64,
    /// Others may take over after so long without a new generation. 0: it has stopped.
    pub lease_ms: u64,
    /// The generation of the master's sync record at its takeover; 0 if that is unknown.
    #[serde(default)]
    pub sync_generation: u64,
}

impl Writer {
    /// Whether its lease lasts, if the clocks agree.
    pub fn is_running(&self, now: i64) -> bool {
        now.saturating_sub(self.time).max(0).unsigned_abs() < self.lease_ms
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Random; every object's label has it.
    pub id: String,
    pub generation: u64,
    pub writer: Writer,
    /// The number of the series that is being written; see [`Index::number`].
    #[serde(default)]
    pub series: u32,
    /// Whose data that series holds.
    #[serde(flatten)]
    pub source: Identity,
    /// In the order in which they began.
    pub chains: Vec<Chain>,
    /// The series of other groups. No writer changes them.
    #[serde(default)]
    pub earlier: Vec<Series>,
    /// The last point before a possible loss that no operator has confirmed. Nothing from then on expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<i64>,
    /// The changes of passwords that writers have seen, oldest first. The users alone do not tell which password is to expire.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rotations: Vec<Rotation>,
    /// For a reader: only these slots of a cluster are wanted, so points need no other shard.
    #[serde(skip)]
    pub scope: Option<Ranges>,
}

impl Index {
    pub fn parse(json: &[u8]) -> Result<Index> {
        let index: Index = serde_json::from_slice(json)?;
        let is_valid =
            |one: &Index| one.chains.iter().all(|chain| chain.is_valid(one.source.is_cluster));
        ensure!(index.each_series().iter().all(is_valid), "a chain is invalid");
        Ok(index)
    }

    pub fn chain(&self, id: Id) -> Option<&Chain> {
        self.chains.iter().find(|chain| chain.id == id)
    }

    pub fn chain_mut(&mut self, id: Id) -> Option<&mut Chain> {
        self.chains.iter_mut().find(|chain| chain.id == id)
    }

    /// The names of all snapshots and segments of the present series.
    pub fn objects(&self) -> impl Iterator<Item = Name> {
        self.chains.iter().flat_map(|chain| {
            let snapshots = chain.snapshots.iter().map(|snapshot| Name::Snapshot(snapshot.id));
            snapshots.chain((chain.first_segment()..chain.next_segment).map(|n| chain.segment(n)))
        })
    }

    /// Whether an object that the store lists with this size can be intact.
    pub fn accepts_size(&self, name: Name, bytes: u64) -> bool {
        let Name::Snapshot(id) = name else { return bytes > 0 };
        let snapshot = self.all_chains().flat_map(|chain| &chain.snapshots).find(|it| it.id == id);
        snapshot.and_then(|it| it.stored_bytes).map_or(bytes > 0, |stored| stored == bytes)
    }

    /// A master's history has a possible loss in this epoch. Holds the end of the chain that came before, or else the newest point.
    pub fn hold_before_loss(&mut self, loss_epoch: u64, in_use: &BTreeSet<Id>) {
        let ended = self
            .chains
            .iter()
            .filter(|it| it.position.loss_epoch != loss_epoch && !in_use.contains(&it.id));
        self.held = self
            .held
            .or_else(|| ended.map(Chain::end).max().into_iter().chain(self.newest()).min());
    }

    /// Adds a change of a password, unless it is known.
    pub fn note_rotation(&mut self, rotation: &Rotation) {
        const ROTATIONS_MAX: usize = 256;
        let rotation = Rotation { is_done: false, ..rotation.clone() };
        if !self.rotations.contains(&rotation)
            && !self.rotations.contains(&without_hashes(&rotation))
        {
            self.rotations.push(rotation);
            self.rotations.drain(..self.rotations.len().saturating_sub(ROTATIONS_MAX));
        }
    }

    /// A writer has run for so long, following the chains that are `in_use`.
    pub fn age(&mut self, ms: u64, in_use: &BTreeSet<Id>) {
        for chain in &mut self.chains {
            chain.idle_ms =
                if in_use.contains(&chain.id) { 0 } else { chain.idle_ms.saturating_add(ms) };
            chain.snapshots.iter_mut().for_each(|it| it.age_ms = it.age_ms.saturating_add(ms));
        }
    }

    /// Forgets what no point of the last `keep_ms` needs, both by the wall clock and by [`Index::age`], so that a wrong clock
    /// deletes nothing. The newest point and the chains `in_use` stay. Returns whether objects became unnecessary.
    pub fn expire(&mut self, now: i64, keep_ms: u64, in_use: &BTreeSet<Id>) -> bool {
        let Some(newest) = self.newest() else { return false };
        // Points after a setback follow the held one, whatever their times.
        self.held = self.held.map(|held| held.min(newest));
        let is_spent = |it: &&Chain| self.held.is_none() && self.is_overdated(it);
        let overdated = Vec::from_iter(self.chains.iter().filter(is_spent).map(|it| it.id));
        let cutoff =
            now.saturating_sub_unsigned(keep_ms).min(newest).min(self.held.unwrap_or(newest));
        let count = |index: &Index| index.chains.iter().map(|c| c.snapshots.len()).sum::<usize>();
        let before = count(self);
        self.chains.retain(|chain| {
            (chain.end() >= cutoff && !overdated.contains(&chain.id))
                || chain.idle_ms < keep_ms
                || in_use.contains(&chain.id)
        });
        self.chains.iter_mut().for_each(|chain| chain.retain_since(cutoff, keep_ms));
        count(self) < before
    }
}
