//! Compares the store with a committed index: deletes what that has left behind, and finds what the newest point lacks.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::writer::GENERATIONS_KEPT;
use crate::archive::{Archive, Id, Index, Name};
use crate::store::Listed;

/// The sizes of the segments that this writer has stored, by chain and number. They would make the index too large.
#[derive(Clone, Default)]
pub struct SegmentSizes(BTreeMap<(Id, u64), u64>);

impl SegmentSizes {
    pub fn note(&mut self, name: Name, bytes: u64) {
        if let Name::Segment { chain, number, .. } = name {
            self.0.insert((chain, number), bytes);
        }
    }

    /// Keeps those that follow their chain's last snapshot.
    pub fn trim(&mut self, index: &Index) {
        self.0.retain(|&(chain, number), _| {
            let last = index.chain(chain).and_then(|chain| chain.snapshots.last());
            last.is_some_and(|last| number >= last.first_segment)
        });
    }

    fn accepts(&self, name: Name, bytes: u64) -> bool {
        let Name::Segment { chain, number, .. } = name else { return true };
        self.0.get(&(chain, number)).is_none_or(|stored| *stored == bytes)
    }
}

/// For each chain `in_use` whose end cannot be rebuilt from its last snapshot: that snapshot, and an object that is missing
/// or has the wrong size.
pub fn find_missing(
    archive: &Archive,
    index: &Index,
    in_use: &BTreeSet<Id>,
    sizes: &SegmentSizes,
) -> Result<Vec<(Id, String)>> {
    let chains = index.chains.iter().filter(|chain| in_use.contains(&chain.id));
    let mut needed = Vec::new();
    for (chain, last) in chains.filter_map(|chain| Some((chain, chain.snapshots.last()?))) {
        let segments = (last.first_segment..chain.next_segment).map(|number| chain.segment(number));
        needed.extend(
            segments.chain([Name::Snapshot(last.id)]).map(|name| (last.id, name.to_string())),
        );
    }
    let is_whole = |it: &Listed| {
        Name::parse(&it.name)
            .is_some_and(|name| index.accepts_size(name, it.bytes) && sizes.accepts(name, it.bytes))
    };
    let mut present = BTreeSet::new();
    for directory in ["snapshots", "log"] {
        let names = needed.iter().map(|(_, name)| name).filter(|name| name.starts_with(directory));
        if let Some(first) = names.min() {
            let listed = archive.store.list(directory, first.strip_suffix(".lz4"))?;
            present.extend(listed.into_iter().filter(is_whole).map(|it| it.name));
        }
    }
    archive.store.check_attached()?;
    needed.retain(|(_, name)| !present.contains(name));
    needed.dedup_by_key(|(snapshot, _)| *snapshot);
    Ok(needed)
}

/// What a committed index allows to delete.
///
/// Every later index descends from this one, and adds only objects that are numbered beyond it. So even a writer that has
/// been deposed meanwhile deletes nothing that is needed.
pub struct Sweep {
    pub index: Index,
    /// Snapshots that were being written when the index was taken.
    pub uploading: BTreeSet<Id>,
    pub next_id: Id,
}

impl Sweep {
    pub fn is_garbage(&self, name: &str) -> bool {
        let is_settled = |id: Id| id < self.next_id && !self.uploading.contains(&id);
        match Name::parse(name) {
            Some(Name::Snapshot(id)) => {
                let mut kept = self.index.all_chains().flat_map(|chain| &chain.snapshots);
                is_settled(id) && kept.all(|snapshot| snapshot.id != id)
            }
            Some(name @ Name::Segment { chain, number, term }) => {
                match self.index.all_chains().find(|it| it.id == chain) {
                    None => is_settled(chain),
                    Some(chain) if number >= chain.next_segment => term < self.next_id.0,
                    Some(chain) => number < chain.first_segment() || chain.segment(number) != name,
                }
            }
            Some(Name::Index(number)) => {
                self.index.generation.saturating_sub(number) >= GENERATIONS_KEPT as u64
            }
            None => false,
        }
    }

    pub fn run(&self, archive: &Archive) -> Result<()> {
        for directory in ["snapshots", "log", "index"] {
            let names = archive.store.list(directory, None)?.into_iter().map(|found| found.name);
            archive
                .store
                .delete_all(&names.filter(|name| self.is_garbage(name)).collect::<Vec<_>>())?;
            archive.store.remove_unfinished(directory, &|name| self.is_garbage(name));
        }
        let is_old = |name: &str| matches!(Name::parse(name), Some(Name::Index(n)) if n < self.index.generation);
        archive.store.remove_unfinished("index", &is_old);
        Ok(())
    }
}
