//! Compares the store with a committed index: deletes what that has left behind, and finds what the newest point lacks.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::archive::{Archive, Id, Index, Name};

/// For each chain `in_use` whose end cannot be rebuilt from its last snapshot: that snapshot, and an object that is missing.
pub fn find_missing(
    archive: &Archive,
    index: &Index,
    in_use: &BTreeSet<Id>,
) -> Result<Vec<(Id, String)>> {
    let chains = index.chains.iter().filter(|chain| in_use.contains(&chain.id));
    let mut needed = Vec::new();
    for (chain, last) in chains.filter_map(|chain| Some((chain, chain.snapshots.last()?))) {
        let segments = (last.first_segment..chain.next_segment).map(|number| chain.segment(number));
        needed.extend(
            segments.chain([Name::Snapshot(last.id)]).map(|name| (last.id, name.to_string())),
        );
    }
    let mut present = BTreeSet::new();
    for directory in ["snapshots", "log"] {
        let names = needed.iter().map(|(_, name)| name).filter(|name| name.starts_with(directory));
        if let Some(first) = names.min() {
            let listed = archive.store.list_after(directory, first.strip_suffix(".lz4"))?;
            present.extend(listed.into_iter().filter(|it| it.bytes > 0).map(|it| it.name));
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
            Some(Name::Index(_)) | None => false,
        }
    }

    pub fn run(&self, archive: &Archive) -> Result<()> {
        for directory in ["snapshots", "log"] {
            let names = archive.store.list(directory)?.into_iter().map(|found| found.name);
            archive
                .store
                .delete_all(&names.filter(|name| self.is_garbage(name)).collect::<Vec<_>>())?;
            archive.store.remove_unfinished(directory, |name| self.is_garbage(name));
        }
        let is_old = |name: &str| matches!(Name::parse(name), Some(Name::Index(n)) if n < self.index.generation);
        archive.store.remove_unfinished("index", is_old);
        Ok(())
    }
}
