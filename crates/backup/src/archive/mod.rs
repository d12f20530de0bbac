//! An archive: its objects' formats, and reading them.

mod absence;
mod chain;
mod cipher;
mod flushes;
mod holders;
mod index;
pub mod object;
mod order;
mod passwords;
mod record;
mod series;
#[cfg(test)]
mod tests;
mod timeline;

use std::io::Read;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;

pub use absence::Epochs;
pub use chain::{Chain, Flush, Position, Ranges, Routed, Slots, Snapshot, merged};
pub use cipher::Key;
pub use flushes::FlushEvent;
pub use holders::has as has_slot;
pub use index::{Id, Index, Name, Writer};
pub use order::Gap;
pub use record::Record;
pub use series::{ADDRESS, Identity};
pub use timeline::{Part, Point, Span};

use crate::refusal;
use crate::store::{Store, Unavailable};

/// How often a reader looks again for an index that the writer has deleted meanwhile.
const INDEX_ATTEMPTS: usize = 5;

#[derive(Clone)]
pub struct Archive {
    pub store: Arc<dyn Store>,
    pub key: Option<Key>,
}

/// Remembers why a read has failed. The decoders above it would make that look like damage.
struct Download {
    input: Box<dyn Read>,
    failure: Option<Unavailable>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.input.read(buffer).inspect_err(|error| {
            self.failure = Some(Unavailable(format!("the download has failed: {error}")))
        })
    }
}

impl Archive {
    /// The generations of the index that exist, ascending. Those before `first` may be left out: in a versioned bucket, a listing
    /// of all has to pass the delete marker of each earlier generation.
    pub fn generations(&self, first: u64) -> Result<Vec<u64>> {
        let after = first.checked_sub(1).map(|before| Name::Index(before).to_string());
        let mut listed = self.store.list("index", after.as_deref())?;
        // An operator may have deleted a damaged index.
        if listed.is_empty() && after.is_some() {
            listed = self.store.list("index", None)?;
        }
        let generation = |name: &str| match Name::parse(name)? {
            Name::Index(generation) => Some(generation),
            _ => None,
        };
        let mut all: Vec<u64> = listed.iter().filter_map(|found| generation(&found.name)).collect();
        all.sort_unstable();
        Ok(all)
    }

    /// The newest index; `None` if the location has none. `known` is a generation that has existed, or 0.
    pub fn find_index(&self, mut known: u64) -> Result<Option<Index>> {
        for _ in 0..INDEX_ATTEMPTS {
            let Some(generation) = self.generations(known)?.pop() else { return Ok(None) };
            known = generation;
            let name = Name::Index(generation).to_string();
            let Some(bytes) = self.store.get(&name)? else { continue };
            let read = || {
                let (id, json) = self.unpack_whole(&name, &bytes)?;
                let index = Index::parse(&json)?;
                ensure!(index.id == id && index.generation == generation, "its label is wrong");
                Ok(index)
            };
            let location = self.store.location();
            return read()
                .map(Some)
                .map_err(|error| refusal(format!("cannot read {name} in {location}: {error:#}")));
        }
        bail!("the index of {} changes faster than it can be read", self.store.location())
    }

    /// The newest index.
    pub fn index(&self) -> Result<Index> {
        self.find_index(0)?
            .with_context(|| format!("{} holds no backup archive", self.store.location()))
    }

    fn unpack_whole(&self, name: &str, bytes: &[u8]) -> Result<(String, Vec<u8>)> {
        let (id, mut input) = object::unpack(bytes, self.key.as_ref(), name)?;
        let mut contents = Vec::new();
        input.read_to_end(&mut contents).context("it is damaged")?;
        Ok((id, contents))
    }

    /// A whole object for the archive with this ID.
    pub fn pack(&self, id: &str, name: Name, contents: &[u8]) -> Result<Bytes> {
        Ok(object::pack(contents, self.key.as_ref(), object::FORMAT, id, &name.to_string())?)
    }

    /// Stores an index, unless its generation exists.
    pub fn create_index(&self, index: &Index) -> Result<bool> {
        let public = self.set_hashes_aside(index)?;
        let index = public.as_ref().unwrap_or(index);
        let format =
            if index.earlier.is_empty() { object::FORMAT } else { object::FORMAT_WITH_SERIES };
        let (name, json) = (Name::Index(index.generation).to_string(), serde_json::to_vec(index)?);
        self.store.create(&name, object::pack(&json, self.key.as_ref(), format, &index.id, &name)?)
    }

    /// Passes the RDB of a snapshot to `load`, and then checks the object's checksum.
    pub fn read_snapshot(
        &self,
        index: &Index,
        id: Id,
        load: impl FnOnce(&mut dyn Read) -> Result<()>,
    ) -> Result<()> {
        let name = Name::Snapshot(id).to_string();
        let input = self.store.download(&name)?.context("it is missing")?;
        let mut download = Download { input, failure: None };
        let result =
            object::unpack(&mut download, self.key.as_ref(), &name).and_then(|(id, mut rdb)| {
                ensure!(id == index.id, "it belongs to another archive");
                load(&mut rdb)?;
                std::io::copy(&mut rdb, &mut std::io::sink()).map(drop).context("it is damaged")
            });
        download.failure.map_or(result, |failure| Err(failure.into()))
    }

    /// The numbers and contents of a chain's segments, from one on.
    pub fn segments<'a>(
        &'a self,
        index: &Index,
        chain: &'a Chain,
        first: u64,
    ) -> impl Iterator<Item = (u64, Result<Vec<u8>>)> {
        let names = (first..chain.next_segment).map(|number| chain.segment(number).to_string());
        let contents = self.store.get_each(Box::new(names)).map(|(name, bytes)| {
            let (id, contents) = self.unpack_whole(&name, &bytes?.context("it is missing")?)?;
            ensure!(id == index.id, "it belongs to another archive");
            Ok(contents)
        });
        (first..chain.next_segment).zip(contents)
    }
}
