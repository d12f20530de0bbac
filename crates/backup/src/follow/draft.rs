//! What a follower knows and has not committed yet. Links add to it, and the writer takes from it. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::archive::{Chain, Id, Index, Name};

/// A segment is closed at this size or an eighth of the buffer, or at the next commit.
const SEGMENT_BYTES: usize = 8 << 20;

pub struct Draft {
    /// The next generation of the index. Its chains count the records below.
    pub index: Index,
    /// The records of each chain that a link is extending, since its last segment.
    open: BTreeMap<Id, Vec<u8>>,
    /// Segments that wait for the writer.
    closed: Vec<(Name, Vec<u8>)>,
    /// Snapshots that are being written.
    pub uploading: BTreeSet<Id>,
    pub next_id: Id,
    /// Snapshots that the store has lost, or a segment after which it has.
    pub broken: BTreeSet<Id>,
    segment_bytes: usize,
}

impl Draft {
    pub fn new(index: Index, buffer_bytes: usize) -> Draft {
        let next_id = Id(index.writer.term, 0);
        Draft {
            index,
            open: BTreeMap::new(),
            closed: Vec::new(),
            uploading: BTreeSet::new(),
            next_id,
            broken: BTreeSet::new(),
            segment_bytes: SEGMENT_BYTES.min(buffer_bytes / 8),
        }
    }

    /// Names a snapshot. Take the name out of `uploading` when the index has it, or the attempt has failed.
    pub fn begin_snapshot(&mut self) -> Id {
        let id = self.next_id;
        self.next_id.1 += 1;
        self.uploading.insert(id);
        id
    }

    /// Reserves a chain for one link. False if another has it.
    pub fn acquire(&mut self, id: Id) -> bool {
        !self.open.contains_key(&id) && self.open.insert(id, Vec::new()).is_none()
    }

    pub fn release(&mut self, id: Id) {
        self.close(id);
        self.open.remove(&id);
    }

    pub fn acquired(&self) -> BTreeSet<Id> {
        self.open.keys().copied().collect()
    }

    /// A chain that the caller has acquired.
    pub fn chain(&self, id: Id) -> &Chain {
        self.index.chain(id).expect("retention spares an acquired chain")
    }

    /// Changes a chain that the caller has acquired, and adds to its records.
    pub fn extend<T>(&mut self, id: Id, change: impl FnOnce(&mut Chain, &mut Vec<u8>) -> T) -> T {
        let chain = self.index.chain_mut(id).expect("retention spares an acquired chain");
        let records = self.open.get_mut(&id).expect("the caller has acquired it");
        let result = change(chain, records);
        if records.len() >= self.segment_bytes {
            self.close(id);
        }
        result
    }

    fn close(&mut self, id: Id) {
        let records = self.open.get_mut(&id).filter(|records| !records.is_empty());
        if let Some((chain, records)) = self.index.chain_mut(id).zip(records) {
            records.shrink_to_fit();
            self.closed.push((chain.add_segment(self.next_id.0), std::mem::take(records)));
        }
    }

    /// Whether more than time has passed since this index was committed.
    pub fn has_news(&self, committed: &Index) -> bool {
        let outline = |chain: &Chain| {
            (
                chain.snapshots.last().map(|it| it.id),
                chain.next_segment,
                chain.claims.len(),
                chain.cuts.len(),
            )
        };
        self.open.values().any(|records| !records.is_empty())
            || self.index.source != committed.source
            || self.index.chains.iter().map(outline).ne(committed.chains.iter().map(outline))
    }

    /// The newest point of a committed index, unless it needs an object that is missing.
    pub fn restorable(&self, committed: &Index) -> Option<i64> {
        let point = committed.newest_point()?;
        let mut bases = point.parts.iter().filter_map(|part| part.bases().next());
        bases.all(|base| !self.broken.contains(&base.id)).then_some(point.time)
    }

    /// A machine that has an acquired chain's stream from this offset on lets a later writer continue the committed chain.
    pub fn archived_offset(&self, id: Id, committed: &Index) -> u64 {
        let chain = self.chain(id);
        let Some(stored) = committed.chain(id) else { return chain.snapshots[0].offset };
        let new_cuts = chain.cuts.iter().filter(|cut| !stored.cuts.contains(cut));
        let offset = new_cuts.map(|cut| cut.offset).fold(stored.position.offset, u64::min);
        // A machine whose copy begins exactly at a change of master has never heard of the committed replication ID.
        offset.saturating_sub(u64::from(stored.position.replid != chain.position.replid))
    }

    /// Bytes of closed segments.
    pub fn waiting_bytes(&self) -> usize {
        self.closed.iter().map(|(_, records)| records.len()).sum()
    }

    /// Takes all records so far. The index is valid once they and those of earlier calls are stored.
    pub fn take(&mut self) -> (Index, Vec<(Name, Vec<u8>)>) {
        self.acquired().into_iter().for_each(|id| self.close(id));
        (self.index.clone(), std::mem::take(&mut self.closed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::{Position, Snapshot};

    #[test]
    fn the_archived_offset_precedes_a_change_of_master_that_is_not_committed() {
        let position = Position { replid: "a".into(), offset: 100, ..Position::default() };
        let chain = Chain { position, snapshots: vec![Snapshot::default()], ..Chain::default() };
        let committed = Index { chains: vec![chain], ..Index::default() };
        let (mut draft, id) = (Draft::new(committed.clone(), 1000), Id::default());
        assert!(draft.acquire(id));
        assert_eq!(draft.archived_offset(id, &committed), 100);
        draft.extend(id, |chain, _| chain.switch("b", 90));
        assert_eq!(draft.archived_offset(id, &committed), 89);
        assert_eq!(draft.archived_offset(id, &draft.index), 90);
    }
}
