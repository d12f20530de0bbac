//! The stream: entries in order of their IDs, and the groups of consumers that read them.
//!
//! Entries lie in nodes, listpacks of up to `stream-node-max-bytes` or `stream-node-max-entries`,
//! byte for byte as Redis has them, so that files and payloads take them as they are. They lie in a
//! queue, with the ID of their first entry, and are found by halving. Redis has a radix tree there, but
//! nodes come at one end and nearly all go at the other. One that XDEL empties in the middle moves 24
//! bytes for each node up to the nearer end. Rejected: a B-tree, whose leaves stay half empty under rising keys.
//!
//! Copies share their nodes and groups, so a copy of a big stream costs a pointer for each node.
//!
//! Source: redis 7.0 `t_stream.c`, `stream.h`.

use crate::listpack::{Corrupt, Listpack, SAFETY_LIMIT, corrupt};
use crate::size::class_size;
use crate::{Defrag, DefragCursor, Limits};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

mod dedup;
mod group;
mod id;
mod idle;
mod idmap;
mod iter;
mod node;
mod references;

pub use dedup::{Dedup, DedupWindow, Producer};
pub use group::{ConsumerNo, Pending, StreamConsumer, StreamGroup, UNKNOWN_READ};
pub use id::StreamId;
pub use iter::StreamIter;
use node::Node;
pub use node::{StreamEntry, StreamFields};
pub use references::RefPolicy;

/// What is cut off at the old end of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimTo {
    /// At most so many entries stay.
    MaxLen(u64),
    /// Entries from this ID on stay.
    MinId(StreamId),
}

/// A stream.
///
/// Invariants: no node is without a living entry; their IDs ascend over all nodes and end at or before
/// `last_id`; `len` is the number of living entries.
#[derive(Clone)]
pub struct Stream(Box<Inner>);

/// Nodes with their keys, ascending.
type Nodes = VecDeque<(StreamId, Node)>;

/// How many nodes begin at or before an ID: the last of them is the one that may hold it.
fn nodes_up_to(nodes: &Nodes, id: StreamId) -> usize {
    nodes.partition_point(|(key, _)| *key <= id)
}

/// Takes a node out; room that a long stream has left is given back.
fn remove_node(nodes: &mut Nodes, index: usize) {
    nodes.remove(index);
    if nodes.len() < nodes.capacity() / 4 {
        nodes.shrink_to(nodes.len() * 2);
    }
}

#[derive(Clone, Default)]
struct Inner {
    nodes: Nodes,
    len: u64,
    first_id: StreamId,
    last_id: StreamId,
    max_deleted_id: StreamId,
    entries_added: u64,
    groups: BTreeMap<Box<[u8]>, Arc<StreamGroup>>,
    dedup: Option<Arc<Dedup>>,
}

/// The counters of a stream, as files hold them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamMeta {
    /// Living entries.
    pub len: u64,
    /// ID of the first living entry, 0-0 if there is none.
    pub first_id: StreamId,
    /// The highest ID that ever was in the stream, or that XSETID set.
    pub last_id: StreamId,
    /// The highest ID that XDEL deleted.
    pub max_deleted_id: StreamId,
    /// Entries ever added.
    pub entries_added: u64,
}

impl Default for Stream {
    fn default() -> Stream {
        Stream::new()
    }
}

/// Entries.
impl Stream {
    /// A stream without entries, which a key may hold.
    pub fn new() -> Stream {
        Stream(Box::default())
    }

    /// Number of entries.
    pub fn len(&self) -> u64 {
        self.0.len
    }

    /// True without any entry.
    pub fn is_empty(&self) -> bool {
        self.0.len == 0
    }

    /// The counters.
    pub fn meta(&self) -> StreamMeta {
        let Inner { len, first_id, last_id, max_deleted_id, entries_added, .. } = *self.0;
        StreamMeta { len, first_id, last_id, max_deleted_id, entries_added }
    }

    /// See [`crate::Entry::defrag`]. Consumer groups stay where they are.
    pub(crate) fn defrag(&mut self, cursor: &mut DefragCursor, defrag: &mut Defrag<'_>) -> bool {
        let is_done = defrag.nodes(&mut self.0.nodes, cursor, |(_, node), defrag| {
            defrag.unshared(&mut node.0).into_iter().for_each(|pack| pack.defrag(defrag));
        });
        defrag.boxed(&mut self.0);
        is_done
    }

    /// The highest ID so far.
    pub fn last_id(&self) -> StreamId {
        self.0.last_id
    }

    /// Sets the highest ID (XSETID); the caller has seen to it that no entry has a higher one.
    pub fn set_last_id(&mut self, id: StreamId) {
        self.0.last_id = id;
    }

    /// Sets the number of entries ever added (XSETID).
    pub fn set_entries_added(&mut self, count: u64) {
        self.0.entries_added = count;
    }

    /// Sets the highest deleted ID (XSETID).
    pub fn set_max_deleted_id(&mut self, id: StreamId) {
        self.0.max_deleted_id = id;
    }

    /// The ID that an entry added at `now_ms` gets; `None` if there is none left.
    /// Source: redis 7.0 `t_stream.c:streamNextID`.
    pub fn next_id(&self, now_ms: u64) -> Option<StreamId> {
        if now_ms > self.0.last_id.ms {
            return Some(StreamId::new(now_ms, 0));
        }
        self.0.last_id.next()
    }

    /// Whether texts of `bytes` in all can be one entry.
    pub fn can_hold(bytes: usize) -> bool {
        bytes <= SAFETY_LIMIT
    }

    /// Appends an entry. `pairs` has fields and values in turn.
    ///
    /// # Panics
    /// If the ID is not above [`Stream::last_id`].
    pub fn append(&mut self, id: StreamId, pairs: &[&[u8]], limits: &Limits) {
        assert!(id > self.0.last_id && pairs.len().is_multiple_of(2), "IDs ascend");
        let inner = &mut *self.0;
        let bytes = pairs.iter().map(|text| text.len()).sum();
        match inner.nodes.back_mut().filter(|(_, tail)| has_room(tail, bytes, limits)) {
            Some((key, tail)) => tail.push(*key, id, pairs),
            None => {
                let mut node = Node::new(pairs);
                node.push(id, id, pairs);
                inner.nodes.push_back((id, node));
            }
        }
        if inner.len == 0 {
            inner.first_id = id;
        }
        inner.len += 1;
        inner.entries_added = inner.entries_added.wrapping_add(1);
        inner.last_id = id;
    }

    /// The entries from `start` to `end`, both included; with `rev` from the end on.
    pub fn range(&self, start: StreamId, end: StreamId, rev: bool) -> StreamIter<'_> {
        StreamIter::new(&self.0.nodes, start, end, rev)
    }

    /// All entries.
    pub fn iter(&self) -> StreamIter<'_> {
        self.range(StreamId::ZERO, StreamId::MAX, false)
    }

    /// One entry.
    pub fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        self.range(id, id, false).next()
    }

    /// ID of the last living entry.
    pub fn last_entry_id(&self) -> Option<StreamId> {
        self.range(StreamId::ZERO, StreamId::MAX, true).next().map(|entry| entry.id)
    }

    /// Deletes an entry; true if it was there.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let inner = &mut *self.0;
        let Some(index) = nodes_up_to(&inner.nodes, id).checked_sub(1) else { return false };
        let (key, ref mut node) = inner.nodes[index];
        let master = node.master();
        let mut at = master.entries_at;
        let raw = loop {
            if at >= node.0.end() {
                return false;
            }
            let raw = node.entry(key, &master, at);
            if raw.id >= id && !raw.deleted {
                break raw;
            }
            at = raw.next;
        };
        if raw.id != id {
            return false;
        }
        if node.delete(&raw) {
            remove_node(&mut inner.nodes, index);
        }
        inner.len -= 1;
        inner.max_deleted_id = inner.max_deleted_id.max(id);
        if id == inner.first_id {
            self.find_first();
        }
        true
    }

    fn find_first(&mut self) {
        self.0.first_id = self.iter().next().map_or(StreamId::ZERO, |entry| entry.id);
    }

    /// Cuts entries off the old end. `approx` takes whole nodes only, and stops before more than
    /// `limit` entries (0: as many as there are) are gone. Returns how many went.
    /// Source: redis 7.0 `t_stream.c:streamTrim`.
    pub fn trim(&mut self, to: TrimTo, approx: bool, limit: u64) -> u64 {
        let inner = &mut *self.0;
        let before = inner.len;
        while let Some(&mut (key, ref mut node)) = inner.nodes.front_mut() {
            let alive = node.alive();
            if matches!(to, TrimTo::MaxLen(max) if inner.len <= max) {
                break;
            }
            if limit > 0 && (before - inner.len).saturating_add(alive) > limit {
                break;
            }
            let whole = match to {
                TrimTo::MaxLen(max) => inner.len - alive >= max,
                TrimTo::MinId(min) => node.last_id(key) < min,
            };
            if whole {
                remove_node(&mut inner.nodes, 0);
                inner.len -= alive;
                continue;
            }
            if !approx {
                let len = inner.len;
                inner.len -= node.delete_front(key, |id, deleted| match to {
                    TrimTo::MaxLen(max) => len - deleted > max,
                    TrimTo::MinId(min) => id < min,
                });
                if node.alive() == 0 {
                    remove_node(&mut inner.nodes, 0);
                    continue;
                }
            }
            break;
        }
        let deleted = before - inner.len;
        if deleted > 0 {
            self.find_first();
        }
        deleted
    }
}

/// Whether the node may take one more entry of `bytes`.
fn has_room(node: &Node, bytes: usize, limits: &Limits) -> bool {
    let max = match limits.stream_node_max_bytes {
        0 => SAFETY_LIMIT,
        max => max.min(SAFETY_LIMIT),
    };
    let entries = limits.stream_node_max_entries;
    node.0.byte_len().saturating_add(bytes) < max && (entries == 0 || node.total() < entries as u64)
}

/// How far somebody who has read up to some ID has come.
impl Stream {
    /// Whether XDEL has deleted an entry at or after `start`, as far as that is known: then
    /// counting what lies behind `start` does not tell how much was added.
    /// Source: redis 7.0 `t_stream.c:streamRangeHasTombstones`.
    pub fn has_tombstones_from(&self, start: StreamId) -> bool {
        let deleted = self.0.max_deleted_id;
        // A deletion before the first entry leaves no gap behind it.
        self.0.len > 0 && deleted >= self.0.first_id && start <= deleted
    }

    /// How many entries were ever added up to `id`, as far as that can be told.
    /// Source: redis 7.0 `t_stream.c:streamEstimateDistanceFromFirstEverEntry`.
    pub fn count_up_to(&self, id: StreamId) -> Option<u64> {
        let Inner { len, first_id, last_id, max_deleted_id, entries_added, .. } = *self.0;
        if entries_added == 0 {
            return Some(0);
        }
        if len == 0 && id <= last_id {
            return Some(entries_added);
        }
        if id != StreamId::ZERO && id < max_deleted_id && max_deleted_id >= first_id {
            return None;
        }
        if id == last_id {
            return Some(entries_added);
        }
        if id > last_id {
            return None;
        }
        if max_deleted_id == StreamId::ZERO || max_deleted_id < first_id {
            if id < first_id {
                return Some(entries_added.wrapping_sub(len));
            }
            if id == first_id {
                return Some(entries_added.wrapping_sub(len).wrapping_add(1));
            }
        }
        None
    }

    /// How many entries a group has still to read; `None` if that can't be told.
    /// Source: redis 7.0 `t_stream.c:xinfoCommand`.
    pub fn lag(&self, group: &StreamGroup) -> Option<i64> {
        let added = self.0.entries_added;
        // What was trimmed before the group came to it is no lag (redis-server 7.2.11).
        if self.0.len == 0 || group.last_id.max(self.0.max_deleted_id) < self.0.first_id {
            return Some(self.0.len as i64);
        }
        if group.entries_read != UNKNOWN_READ && !self.has_tombstones_from(group.last_id) {
            return Some((added as i64).wrapping_sub(group.entries_read));
        }
        let read = self.count_up_to(group.last_id)?;
        Some(added.wrapping_sub(read) as i64)
    }
}

/// Groups.
impl Stream {
    /// Number of groups.
    pub fn group_count(&self) -> usize {
        self.0.groups.len()
    }

    /// The groups by their names, in order.
    pub fn groups(&self) -> impl Iterator<Item = (&[u8], &StreamGroup)> {
        self.0.groups.iter().map(|(name, group)| (&**name, &**group))
    }

    /// One group.
    pub fn group(&self, name: &[u8]) -> Option<&StreamGroup> {
        self.0.groups.get(name).map(|group| &**group)
    }

    /// One group, to be changed.
    pub fn group_mut(&mut self, name: &[u8]) -> Option<&mut StreamGroup> {
        self.0.groups.get_mut(name).map(Arc::make_mut)
    }

    /// Adds a group; false if there is one of this name.
    pub fn add_group(&mut self, name: &[u8], group: StreamGroup) -> bool {
        if self.0.groups.contains_key(name) {
            return false;
        }
        self.0.groups.insert(Box::from(name), Arc::new(group));
        true
    }

    /// Removes a group; true if it was there.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        self.0.groups.remove(name).is_some()
    }
}

/// Idempotent producers.
impl Stream {
    /// The deduplication state, if the stream has ever used one.
    pub fn dedup(&self) -> Option<&Dedup> {
        self.0.dedup.as_deref()
    }

    /// The same for a change. A new one gets this window.
    pub fn dedup_mut(&mut self, window: DedupWindow) -> &mut Dedup {
        Arc::make_mut(self.0.dedup.get_or_insert_with(|| Arc::new(Dedup::new(window))))
    }
}

/// Files and sizes.
impl Stream {
    /// True if it has state that Redis 7 cannot store: that of XADD IDMP, or entries released by XNACK.
    pub fn is_extended(&self) -> bool {
        self.0.dedup.is_some() || self.groups().any(|(_, group)| group.released().next().is_some())
    }

    /// Keys and listpacks of the nodes, in order.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (StreamId, &Listpack)> {
        self.0.nodes.iter().map(|(key, node)| (*key, &*node.0))
    }

    /// How many nodes Redis's radix tree has over these keys (XINFO STREAM): one for each run of
    /// bytes without a branch, one for each branch, and one for each end. Of a long stream it is told by the first keys.
    pub fn radix_nodes(&self) -> usize {
        fn count(keys: &[[u8; 16]], from: usize) -> usize {
            let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return 1 };
            // The keys are sorted: what the outer ones share, all share.
            let shared = (from..16).take_while(|&at| first[at] == last[at]).count();
            let at = from + shared;
            let run = usize::from(shared > 0);
            if at == 16 {
                return run + 1;
            }
            let below = keys.chunk_by(|a, b| a[at] == b[at]).map(|keys| count(keys, at + 1));
            run + 1 + below.sum::<usize>()
        }
        let keys: Vec<[u8; 16]> =
            self.0.nodes.iter().take(256).map(|(key, _)| key.to_be_bytes()).collect();
        count(&keys, 0) * self.0.nodes.len().max(1) / keys.len().max(1)
    }

    /// Appends a node that was read from a file or peer.
    ///
    /// # Errors
    /// If it has not the form of one, or does not follow the nodes before.
    pub fn push_node(&mut self, key: StreamId, pack: Listpack) -> Result<(), Corrupt> {
        let checked = Node::check(&pack, key)?;
        let inner = &mut *self.0;
        // Redis's XTRIM MINID can leave a node of nothing but deleted entries.
        let (Some(first), Some(last)) = (checked.first, checked.last) else { return Ok(()) };
        let node = Node(Arc::new(pack));
        let (key, node) =
            if checked.is_below_key { (first, node.anew(key, first)) } else { (key, node) };
        if key <= inner.last_id && !inner.nodes.is_empty() {
            return corrupt(0, "nodes with ascending IDs");
        }
        inner.last_id = last;
        inner.len = inner.len.saturating_add(checked.alive);
        inner.nodes.push_back((key, node));
        Ok(())
    }

    /// Ends reading: takes the counters over after the last [`Stream::push_node`]. The ID of the
    /// first entry is looked up, not taken over.
    ///
    /// # Errors
    /// If they contradict the entries.
    pub fn set_meta(&mut self, meta: StreamMeta) -> Result<(), Corrupt> {
        if meta.len != self.0.len {
            return corrupt(0, "the true length of a stream");
        }
        if meta.last_id < self.0.last_id {
            return corrupt(0, "a last ID that is not before the entries");
        }
        self.find_first();
        self.0.last_id = meta.last_id;
        self.0.max_deleted_id = meta.max_deleted_id;
        self.0.entries_added = meta.entries_added;
        Ok(())
    }

    /// Bytes requested from the allocator.
    pub fn mem_usage(&self) -> usize {
        // A listpack with the two counts of its `Arc`.
        const SHARED: usize = size_of::<Listpack>() + 2 * size_of::<usize>();
        const ENTRY: usize = size_of::<StreamId>() + size_of::<Node>();
        let nodes: usize = self.0.nodes.iter().map(|(_, node)| SHARED + node.0.mem_usage()).sum();
        let groups: usize = self.groups().map(|(name, g)| group::named(name) + g.mem_usage()).sum();
        let dedup = self.dedup().map_or(0, Dedup::mem_usage);
        class_size(size_of::<Inner>()) + self.0.nodes.capacity() * ENTRY + nodes + groups + dedup
    }

    /// About the bytes of its nodes, told by a few of them.
    pub(crate) fn mem_estimate(&self) -> usize {
        crate::size::sum_of_row(&self.0.nodes, |(_, node)| node.0.mem_usage())
    }

    /// Bytes of the nodes that no copy has.
    pub(crate) fn unshared_bytes(&self) -> usize {
        let packs = self.0.nodes.iter().map(|(_, node)| &node.0);
        packs.filter(|pack| Arc::strong_count(pack) == 1).map(|pack| pack.mem_usage()).sum()
    }
}

#[cfg(test)]
mod tests;
