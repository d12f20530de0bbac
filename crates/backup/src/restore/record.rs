//! What runs from one source have brought to a target. The target keeps that record beside the keys, so a flush removes both.
//!
//! Invariant: whatever the record names has been on the target. A later run therefore leaves it alone, whether or not the
//! application has changed or deleted it since. Jobs enter the record in the transaction that adds them, and other keys directly
//! after they have arrived. `docs/reference/data-files.md` describes the keys.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Context, Result, bail};
use keyspace::Database;
use queues::Role;
use resp::Value;
use stdx::{SLOTS, key_hash_slot};
use topology::items;

use super::digest::{self, Digest, Digests};
use super::ledger;
use super::naming::{Companion, Place};
use super::pipeline::{Interruption, Lane, Pipeline, Refused, check};
use super::state::{Item, State};

const CHUNK_DIGESTS: usize = 4096;

/// A real database of the target, and a stored name.
pub type Name = (usize, Vec<u8>);

/// How long the target keeps what a run records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// Until a run is complete.
    Temporary,
    Kept,
}

/// The record as a run has found it.
#[derive(Default)]
pub struct Record {
    pub digests: Digests,
    pub is_kept: bool,
    /// The number of members of each of its keys.
    sizes: BTreeMap<Name, i64>,
}

fn id(state: &State, lifetime: Lifetime) -> u64 {
    state.origin << 1 | u64::from(lifetime == Lifetime::Kept)
}

/// Whether this [`Companion::Merged`] key belongs to the kept record of another source.
pub fn outlasts_other_run(state: &State, name: &[u8]) -> bool {
    Companion::id(name).is_some_and(|own| own & 1 == 1 && own != id(state, Lifetime::Kept))
}

impl Record {
    /// Reads those of the target's [`Companion::Merged`] keys that concern this source.
    pub fn load(pipeline: &mut Pipeline, state: &State, names: Vec<Name>) -> Result<Record> {
        let (mut record, mut all) = (Record::default(), Vec::new());
        for (db, name) in names {
            let own = Companion::id(&name);
            let is_kept = own == Some(id(state, Lifetime::Kept));
            if !is_kept && own != Some(id(state, Lifetime::Temporary)) {
                all.extend(ledger::read(pipeline, state, db, &name)?);
                continue;
            }
            record.is_kept |= is_kept;
            // The size comes first, so that a member which is added meanwhile is noticed.
            let size = pipeline.call(db, ("SCARD", &name), &[])?.as_i64().unwrap_or(0);
            let mut cursor = b"0".to_vec();
            loop {
                let reply = pipeline.call(db, ("SSCAN", &name), &[&cursor, b"COUNT", b"64"])?;
                let [next, chunks] = items(&reply) else {
                    bail!("the reply to SSCAN is malformed")
                };
                for chunk in items(chunks).iter().filter_map(Value::as_bytes) {
                    all.extend(chunk.as_chunks().0.iter().copied().map(Digest::from_bytes));
                }
                cursor = next.as_bytes().context("the reply to SSCAN is malformed")?.to_vec();
                if cursor == b"0" {
                    break;
                }
            }
            record.sizes.insert((db, name), size);
        }
        Ok(Record { digests: Digests::new(all), ..record })
    }

    pub fn knows(&self, item: &Item<'_>) -> bool {
        !self.digests.is_empty() && self.digests.has_id(item.id())
    }
}

/// Digests that wait to be recorded, by their place and the number of its lane.
#[derive(Clone, Default)]
pub struct Notes(BTreeMap<(Place, usize), Vec<Digest>>);

impl Notes {
    pub fn of(&mut self, pipeline: &Pipeline, item: &Item<'_>) -> Result<&mut Vec<Digest>> {
        Ok(self.0.entry((item.place, pipeline.lane_of(&item.key)?)).or_default())
    }
}

/// Adds to the record.
#[derive(Clone, Default)]
pub struct Recorder {
    /// `None` if nothing is recorded.
    pub lifetime: Option<Lifetime>,
    /// The run is a merge. Any other run also goes ahead if the target refuses the record.
    is_required: bool,
    sizes: BTreeMap<Name, i64>,
}

impl Recorder {
    pub fn new(record: &Record, lifetime: Option<Lifetime>, is_required: bool) -> Recorder {
        Recorder { lifetime, is_required, sizes: record.sizes.clone() }
    }

    /// Whether a new key's elements are recorded too, so that a later run can tell them from those that the source has gained.
    pub fn itemises(&self, item: &Item<'_>, role: Role) -> bool {
        digest::is_collection(item.entry.value())
            && (self.is_required || (self.lifetime == Some(Lifetime::Kept) && role.holds_jobs()))
    }

    /// What is recorded for a new key.
    pub fn describe(&self, item: &Item<'_>, role: Role, out: &mut Vec<Digest>) {
        let id = item.id();
        out.push(digest::of_key(id, item.entry));
        if self.itemises(item, role) {
            out.extend(digest::of_elements(id, item.entry.value()).0);
            out.push(Digest::itemised(id));
        }
    }

    /// The key of the record that can share a transaction with this item.
    pub fn name_beside(&self, state: &State, item: &Item<'_>) -> Option<Name> {
        self.name(state, item.place, || key_hash_slot(&item.key))
    }

    fn name(&self, state: &State, place: Place, slot: impl FnOnce() -> u16) -> Option<Name> {
        /// For each slot, the lowest number whose text is in it.
        static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
            let (mut tags, mut left) = (vec![u32::MAX; SLOTS.into()], SLOTS);
            for number in 0.. {
                let tag = &mut tags[usize::from(key_hash_slot(format!("{number}").as_bytes()))];
                left -= u16::from(*tag == u32::MAX);
                *tag = number.min(*tag);
                if left == 0 {
                    break;
                }
            }
            tags
        });
        let is_spread = state.target.is_cluster && place.range == Database::Spread;
        let start = format!("{{{}}}", if is_spread { TAGS[usize::from(slot())] } else { 0 });
        let name = Companion::Merged.name(start.as_bytes(), id(state, self.lifetime?), false);
        Some((place.db, place.stored(&name).into_owned()))
    }

    /// Records what is on the target by now. Each master gets the notes of its own keys, so a failover never keeps only the note.
    pub fn note(&mut self, pipeline: &mut Pipeline, state: &State, notes: &Notes) -> Result<()> {
        for (&(place, lane), digests) in &notes.0 {
            let slot = pipeline.lanes[lane].master.slots.first().map_or(0, |run| *run.start());
            for digests in digests.chunks(CHUNK_DIGESTS) {
                let Some(name) = self.name(state, place, || slot) else { return Ok(()) };
                match pipeline.call(name.0, ("SADD", &name.1), &[&chunk(digests)]) {
                    Err(error) if error.is::<Refused>() && !self.is_required => {
                        self.lifetime = None
                    }
                    reply => self.count(&name, &reply?),
                }
            }
        }
        Ok(())
    }

    /// Takes the reply to an SADD.
    pub fn count(&mut self, name: &Name, reply: &Value) {
        *self.sizes.entry(name.clone()).or_default() += reply.as_i64().unwrap_or(0);
    }

    /// Lets the next transaction run only if the key has what this run knows of. Otherwise another run or a flush has come between.
    pub fn watch(&self, lane: &mut Lane, name: &Name) -> Result<()> {
        let replies = lane.call_each(&[[&b"WATCH"[..], &name.1], [b"SCARD", &name.1]])?;
        let replies = replies.into_iter().map(check).collect::<Result<Vec<_>>>()?;
        if replies[1].as_i64() != Some(self.sizes.get(name).copied().unwrap_or(0)) {
            bail!(interference());
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.sizes.is_empty()
    }

    /// Ends a complete run. Returns whether a record stays on the target.
    pub fn finish(&self, pipeline: &mut Pipeline) -> Result<bool> {
        let is_kept = |name: &Name| Companion::id(&name.1).is_some_and(|id| id & 1 == 1);
        if self.sizes.keys().any(is_kept) {
            return Ok(true);
        }
        for (db, name) in self.sizes.keys() {
            match pipeline.call(*db, ("UNLINK", name), &[]) {
                Err(error) if error.is::<Refused>() => return Ok(true),
                reply => _ = reply?,
            }
        }
        Ok(false)
    }
}

/// The run starts again, with the record as it is then.
pub fn interference() -> Interruption {
    Interruption("a flush or another run has interfered".into())
}

/// A member of one of the record's sets.
pub fn chunk(digests: &[Digest]) -> Vec<u8> {
    digests.iter().flat_map(|it| it.to_bytes()).collect()
}
