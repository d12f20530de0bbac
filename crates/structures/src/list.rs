//! The list: one listpack while it is small, else a row of nodes ("quicklist").
//!
//! A node is a listpack of at most the configured size or, for an element too big to be packed, the
//! element alone. Conversions follow Redis 7.2: a listpack becomes a quicklist when a command's
//! additions would bring it over the node limit; a quicklist shrinks back to a listpack when removals
//! leave a single packed node of at most half the limit.
//!
//! Copies share their nodes, so a copy of a big list costs a pointer for each node. The nodes at the
//! ends, which change all the time, are copied instead, unless they are one long element.
//!
//! With `list-compress-depth`, nodes away from the ends are compressed. Every operation works on any node, so
//! which ones are compressed affects only speed and memory.
//!
//! Source: redis 7.2 `t_list.c:listTypeTryConversionRaw`, `quicklist.c`.

use crate::defrag::{Defrag, DefragCursor};
use crate::listpack::{HEADER, Listpack};
use crate::{Elem, Limits};
use std::borrow::Cow;
use std::collections::VecDeque;

mod compress;
mod iter;
mod node;

use compress::Compressor;
pub use iter::{ListElem, ListIter};
use node::{Node, NodeLimit};

/// Bytes up to which a node grows by elements that replace shorter ones: twice the largest size that can be configured.
const REPLACED_MAX: usize = 128 << 10;

#[derive(Clone)]
enum Repr {
    Packed(Listpack),
    Quick(Box<Quick>),
}

/// Invariant: no node is empty; `len` is the sum of the nodes' lengths; nodes between others share
/// their bodies with copies.
#[derive(Clone)]
struct Quick {
    nodes: VecDeque<Node>,
    len: usize,
    /// The limits of the last change that had any, for conversions at removals.
    limit: NodeLimit,
    compressor: Compressor,
}

/// A sequence of byte strings.
#[derive(Clone)]
pub struct List(Repr);

/// One node of a list, as the codecs see it.
#[derive(Clone)]
pub enum ListNode<'a> {
    /// A single big element.
    Plain(&'a [u8]),
    /// A listpack of elements; a copy if the node is compressed.
    Packed(Cow<'a, Listpack>),
}

/// A node to be appended to a list by the codecs.
pub enum ListNodeOwned {
    /// A single big element.
    Plain(Vec<u8>),
    /// A listpack of elements.
    Packed(Listpack),
}

impl Default for List {
    fn default() -> List {
        List::new()
    }
}

impl List {
    /// An empty list.
    pub fn new() -> List {
        List(Repr::Packed(Listpack::new()))
    }

    /// Number of elements.
    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Packed(pack) => pack.len(),
            Repr::Quick(quick) => quick.len,
        }
    }

    /// Whether there is no element.
    pub fn is_empty(&self) -> bool {
        match &self.0 {
            Repr::Packed(pack) => pack.is_empty(),
            Repr::Quick(quick) => quick.len == 0,
        }
    }

    /// The encoding's name: `listpack` or `quicklist`.
    pub fn encoding(&self) -> &'static str {
        match &self.0 {
            Repr::Packed(_) => "listpack",
            Repr::Quick(_) => "quicklist",
        }
    }

    /// Prepares for `count` elements of together `bytes` bytes that one command is about to add: a
    /// listpack that would exceed the node limit becomes a quicklist. Adding calls it for its one
    /// element; a command that adds several calls it for all of them first and then
    /// [`List::push_back_prepared`] or [`List::push_front_prepared`], which decides as Redis does.
    pub fn reserve(&mut self, bytes: usize, count: usize, limits: &Limits) {
        let limit = NodeLimit::new(limits);
        match &mut self.0 {
            Repr::Packed(pack) => {
                let size = pack.byte_len().saturating_add(bytes);
                if limit.exceeded(size, pack.len().saturating_add(count)) {
                    self.become_quick(limit);
                }
            }
            Repr::Quick(quick) => quick.limit = limit,
        }
    }

    /// Puts an element before all others.
    pub fn push_front(&mut self, text: &[u8], limits: &Limits) {
        self.reserve(text.len(), 1, limits);
        self.push_front_prepared(text);
    }

    /// Puts an element behind all others.
    pub fn push_back(&mut self, text: &[u8], limits: &Limits) {
        self.reserve(text.len(), 1, limits);
        self.push_back_prepared(text);
    }

    /// [`List::push_front`] after [`List::reserve`].
    pub fn push_front_prepared(&mut self, text: &[u8]) {
        match &mut self.0 {
            Repr::Packed(pack) => pack.push_front(text),
            Repr::Quick(quick) => quick.push_front(text),
        }
    }

    /// [`List::push_back`] after [`List::reserve`].
    pub fn push_back_prepared(&mut self, text: &[u8]) {
        match &mut self.0 {
            Repr::Packed(pack) => pack.push_back(text),
            Repr::Quick(quick) => quick.push_back(text),
        }
    }

    /// Removes the first element.
    pub fn pop_front(&mut self) -> Option<Vec<u8>> {
        let text = self.get(0)?.to_vec();
        self.delete_range(0, 1);
        Some(text)
    }

    /// Removes the last element.
    pub fn pop_back(&mut self) -> Option<Vec<u8>> {
        let text = self.get(-1)?.to_vec();
        self.delete_range(self.len() - 1, 1);
        Some(text)
    }

    /// Turns an index that counts from the end when negative into a position.
    fn position(&self, index: i64) -> Option<usize> {
        let len = self.len();
        let position = if index < 0 {
            len.checked_sub(usize::try_from(index.unsigned_abs()).ok()?)?
        } else {
            usize::try_from(index).ok()?
        };
        (position < len).then_some(position)
    }

    /// Replaces the element with this index; false if there is none.
    pub fn set(&mut self, index: i64, text: &[u8], limits: &Limits) -> bool {
        let Some(position) = self.position(index) else { return false };
        self.reserve(text.len(), 1, limits);
        match &mut self.0 {
            Repr::Packed(pack) => {
                if let Some(at) = pack.seek(position) {
                    pack.replace_elem(at, Elem::Bytes(text));
                }
            }
            Repr::Quick(quick) => {
                let (n, inside) = quick.locate(position);
                quick.replace(n, inside, text);
                quick.compress_around(n);
            }
        }
        self.shrink();
        true
    }

    /// Inserts an element before or behind the first one equal to `pivot`; false if there is none.
    pub fn insert(&mut self, pivot: &[u8], before: bool, text: &[u8], limits: &Limits) -> bool {
        self.reserve(text.len(), 1, limits);
        match &mut self.0 {
            Repr::Packed(pack) => {
                let Some((at, _)) = pack.search(HEADER, pivot, 0) else { return false };
                let at = if before { at } else { pack.decode_at(at).1 };
                pack.insert_elem(at, Elem::Bytes(text));
            }
            Repr::Quick(quick) => {
                let Some((n, inside)) = quick.find(pivot) else { return false };
                quick.insert(n, inside + usize::from(!before), text);
                quick.compress_around(n);
            }
        }
        true
    }

    /// Removes elements equal to `text`: the first `count`, the last `-count` when negative, all
    /// when 0. Returns how many there were.
    pub fn remove(&mut self, count: i64, text: &[u8]) -> usize {
        let most = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
        let removed = match &mut self.0 {
            Repr::Packed(pack) => node::remove_from_pack(pack, text, most, count < 0),
            Repr::Quick(quick) => quick.remove(text, most, count < 0),
        };
        if removed > 0 {
            self.shrink();
        }
        removed
    }

    /// Keeps the `len` elements from position `start` on and removes the others.
    pub fn trim(&mut self, start: usize, len: usize) {
        let total = self.len();
        let start = start.min(total);
        let end = start.saturating_add(len).min(total);
        self.delete_range(end, total - end);
        self.delete_range(0, start);
    }

    /// Removes up to `n` elements from position `start` on; returns how many there were.
    pub fn delete_range(&mut self, start: usize, n: usize) -> usize {
        let total = self.len();
        let n = n.min(total.saturating_sub(start));
        if n == 0 {
            return 0;
        }
        match &mut self.0 {
            Repr::Packed(pack) => {
                pack.delete_range(start, n);
            }
            Repr::Quick(quick) => quick.delete_range(start, n),
        }
        self.shrink();
        n
    }

    /// Number of nodes; a small list is a single one.
    pub fn node_count(&self) -> usize {
        match &self.0 {
            Repr::Packed(pack) => usize::from(!pack.is_empty()),
            Repr::Quick(quick) => quick.nodes.len(),
        }
    }

    /// The list's nodes; a small list is a single packed one.
    pub fn nodes(&self) -> impl Iterator<Item = ListNode<'_>> {
        let (packed, quick) = match &self.0 {
            Repr::Packed(pack) if pack.is_empty() => (None, None),
            Repr::Packed(pack) => (Some(ListNode::Packed(Cow::Borrowed(pack))), None),
            Repr::Quick(quick) => (None, Some(quick.nodes.iter().map(Node::content))),
        };
        packed.into_iter().chain(quick.into_iter().flatten())
    }

    /// Appends a node that was read from a file or peer. An empty one changes nothing. The list
    /// takes the encoding that Redis gives it after loading.
    pub fn push_node(&mut self, node: ListNodeOwned, limits: &Limits) {
        let limit = NodeLimit::new(limits);
        let node = match node {
            ListNodeOwned::Packed(pack) if pack.is_empty() => return,
            ListNodeOwned::Packed(pack) => Node::packed(pack),
            ListNodeOwned::Plain(text) => Node::plain(&text),
        };
        if self.is_empty() {
            let mut quick = Quick::new(limit);
            quick.push_node(node);
            self.0 = Repr::Quick(Box::new(quick));
            self.try_pack(limit);
        } else {
            self.become_quick(limit).push_node(node);
        }
    }

    /// Bytes requested from the allocator for what the list holds.
    pub fn mem_usage(&self) -> usize {
        match &self.0 {
            Repr::Packed(pack) => pack.mem_usage(),
            Repr::Quick(quick) => {
                let nodes: usize = quick.nodes.iter().map(Node::mem_usage).sum();
                size_of::<Quick>() + quick.nodes.capacity() * size_of::<Node>() + nodes
            }
        }
    }

    /// About [`List::mem_usage`], told by a few nodes.
    pub(crate) fn mem_estimate(&self) -> usize {
        match &self.0 {
            Repr::Packed(pack) => pack.mem_usage(),
            Repr::Quick(quick) => crate::size::sum_of_row(&quick.nodes, Node::mem_usage),
        }
    }

    /// Bytes of the nodes that no copy has.
    pub(crate) fn unshared_bytes(&self) -> usize {
        let Repr::Quick(quick) = &self.0 else { return self.mem_usage() };
        quick.nodes.iter().filter(|node| !node.is_shared()).map(Node::mem_usage).sum()
    }

    /// See [`crate::Entry::defrag`].
    pub(crate) fn defrag(&mut self, cursor: &mut DefragCursor, defrag: &mut Defrag<'_>) -> bool {
        match &mut self.0 {
            Repr::Packed(pack) => {
                pack.defrag(defrag);
                true
            }
            Repr::Quick(quick) => {
                let is_done = defrag.nodes(&mut quick.nodes, cursor, Node::defrag);
                defrag.boxed(quick);
                is_done
            }
        }
    }

    fn become_quick(&mut self, limit: NodeLimit) -> &mut Quick {
        if let Repr::Packed(pack) = &mut self.0 {
            let pack = std::mem::take(pack);
            let mut quick = Quick::new(limit);
            if !pack.is_empty() {
                quick.push_node(Node::packed(pack));
            }
            self.0 = Repr::Quick(Box::new(quick));
        }
        match &mut self.0 {
            Repr::Quick(quick) => {
                quick.limit = limit;
                quick
            }
            Repr::Packed(_) => unreachable!("just converted"),
        }
    }

    /// After removals: back to a listpack if a single small node is left.
    fn shrink(&mut self) {
        if let Repr::Quick(quick) = &self.0 {
            self.try_pack(quick.limit.halved());
        }
    }

    /// Turns a quicklist with one packed node within `limit`, or with none, into a listpack.
    fn try_pack(&mut self, limit: NodeLimit) {
        let Repr::Quick(quick) = &mut self.0 else { return };
        if quick.nodes.is_empty() {
            self.0 = Repr::Packed(Listpack::new());
        } else if quick.nodes.len() == 1
            && let Some(pack) = quick.nodes[0].take_pack_within(limit)
        {
            self.0 = Repr::Packed(pack);
        }
    }
}

impl Quick {
    fn new(limit: NodeLimit) -> Quick {
        Quick { nodes: VecDeque::new(), len: 0, limit, compressor: Compressor::default() }
    }

    /// Compresses node `n` unless it is near an end. One more is spared at the head, where pushes are collected in a
    /// small node and then merged into the second one.
    fn compress(&mut self, n: usize) {
        let depth = self.limit.depth;
        if depth > 0 && n > depth && n + depth < self.nodes.len() {
            self.nodes[n].compress(&mut self.compressor);
        }
    }

    /// A node was added at the tail.
    fn compress_before_tail(&mut self) {
        self.compress(self.nodes.len().saturating_sub(self.limit.depth + 1));
    }

    /// After a change to node `n`, which may have split it or merged it with its neighbors.
    fn compress_around(&mut self, n: usize) {
        (n.saturating_sub(1)..n + 4).for_each(|n| self.compress(n));
        self.compress(self.limit.depth + 1);
        self.compress_before_tail();
        self.decompress_ends();
    }

    /// Decompresses the nodes that removals have brought near an end.
    fn decompress_ends(&mut self) {
        let count = self.nodes.len();
        for n in 0..self.limit.depth.min(count) {
            self.nodes[n].decompress();
            self.nodes[count - 1 - n].decompress();
        }
    }

    fn push_node(&mut self, node: Node) {
        self.len += node.len();
        if let Some(last) = self.nodes.back_mut() {
            last.share();
        }
        self.nodes.push_back(node);
        self.compress_before_tail();
    }

    fn push_front(&mut self, text: &[u8]) {
        self.len += 1;
        match self.nodes.front_mut() {
            Some(node) if node.has_room(text, self.limit.of_head()) => node.push_front(text),
            _ => {
                let count = self.nodes.len();
                self.merge_with_next(0);
                self.nodes.front_mut().into_iter().for_each(Node::share);
                self.nodes.push_front(Node::at_end(text, self.limit));
                // After a merge no further node has left the head.
                if self.nodes.len() > count {
                    self.compress(self.limit.depth + 1);
                }
            }
        }
    }

    fn push_back(&mut self, text: &[u8]) {
        self.len += 1;
        match self.nodes.back_mut() {
            Some(node) if node.has_room(text, self.limit) => node.push_back(text),
            last => {
                last.into_iter().for_each(Node::share);
                self.nodes.push_back(Node::at_end(text, self.limit));
                self.compress_before_tail();
            }
        }
    }

    /// The node that holds `position`, which must be below the length, and the place within it.
    /// Walks the nodes from the nearer end.
    fn locate(&self, position: usize) -> (usize, usize) {
        if position <= self.len / 2 {
            let mut inside = position;
            for (n, node) in self.nodes.iter().enumerate() {
                if inside < node.len() {
                    return (n, inside);
                }
                inside -= node.len();
            }
        } else {
            let mut behind = self.len - position;
            for (n, node) in self.nodes.iter().enumerate().rev() {
                if behind <= node.len() {
                    return (n, node.len() - behind);
                }
                behind -= node.len();
            }
        }
        unreachable!("the position is below the length");
    }

    fn find(&self, text: &[u8]) -> Option<(usize, usize)> {
        self.nodes.iter().enumerate().find_map(|(n, node)| Some((n, node.find(text)?)))
    }

    /// Inserts an element into node `n` so that it stands at `inside` there (up to its length).
    fn insert(&mut self, n: usize, inside: usize, text: &[u8]) {
        self.len += 1;
        let limit = self.limit;
        let node = &mut self.nodes[n];
        if node.has_room(text, limit) {
            return node.insert(inside, text);
        }
        // It may get a neighbour on its outer side.
        node.share();
        if inside == 0 {
            // Between this node and the one before: the other one may have room.
            match n.checked_sub(1).map(|before| &mut self.nodes[before]) {
                Some(before) if before.has_room(text, limit) => before.push_back(text),
                _ => self.nodes.insert(n, Node::of(text, limit)),
            }
        } else if inside == node.len() {
            match self.nodes.get_mut(n + 1) {
                Some(after) if after.has_room(text, limit) => after.insert(0, text),
                _ => self.nodes.insert(n + 1, Node::of(text, limit)),
            }
        } else {
            let mut right = node.split_off(inside);
            if right.has_room(text, limit) {
                right.insert(0, text);
                self.nodes.insert(n + 1, right);
                self.merge_around(n + 1);
            } else if node.has_room(text, limit) {
                node.push_back(text);
                self.nodes.insert(n + 1, right);
                self.merge_around(n);
            } else {
                self.nodes.insert(n + 1, right);
                self.nodes.insert(n + 1, Node::of(text, limit));
                // The later pair first, so that the earlier numbers stay true.
                self.merge_around(n + 2);
                self.merge_around(n);
            }
        }
    }

    /// Joins node `n` with its neighbours where they fit into one node.
    fn merge_around(&mut self, n: usize) {
        [Some(n), n.checked_sub(1)].into_iter().flatten().for_each(|n| self.merge_with_next(n));
    }

    /// Joins node `n` with the one behind it if they fit into one node.
    fn merge_with_next(&mut self, n: usize) {
        if n + 1 < self.nodes.len()
            && Node::may_merge(&self.nodes[n], &self.nodes[n + 1], self.limit)
            && let Some(right) = self.nodes.remove(n + 1)
        {
            self.nodes[n].append(right);
        }
    }

    /// Replaces the element at `inside` in node `n`.
    fn replace(&mut self, n: usize, inside: usize, text: &[u8]) {
        let limit = self.limit;
        let node = &mut self.nodes[n];
        if node.is_plain() {
            *node = Node::of(text, limit);
        } else if !limit.is_large(text.len())
            && node.packed_len().is_some_and(|bytes| bytes + text.len() <= REPLACED_MAX)
        {
            node.replace(inside, text);
        } else {
            // The node is cut around the element that gets a node of its own.
            let right = node.split_off(inside + 1);
            node.delete_range(inside, 1);
            let left_is_empty = node.len() == 0;
            if right.len() > 0 {
                self.nodes.insert(n + 1, right);
            }
            self.nodes.insert(n + 1, Node::of(text, limit));
            if left_is_empty {
                self.nodes.remove(n);
            }
        }
    }

    fn remove(&mut self, text: &[u8], most: usize, from_tail: bool) -> usize {
        let (mut removed, mut seen, mut kept) = (0, 0, 0);
        let count = self.nodes.len();
        let place = |nth: usize| if from_tail { count - 1 - nth } else { nth };
        while seen < count && removed < most {
            let node = &mut self.nodes[place(seen)];
            let was_compressed = node.is_compressed();
            removed += node.remove(text, most - removed, from_tail);
            if node.len() > 0 {
                if was_compressed {
                    node.compress(&mut self.compressor);
                }
                // Emptied nodes gather behind those that stay; the others are not looked at.
                self.nodes.swap(place(kept), place(seen));
                kept += 1;
            }
            seen += 1;
        }
        self.drop_nodes(if from_tail { count - seen..count - kept } else { kept..seen });
        self.decompress_ends();
        self.len -= removed;
        removed
    }

    /// Takes nodes out; room that a long list has left is given back.
    fn drop_nodes(&mut self, nodes: std::ops::Range<usize>) {
        self.nodes.drain(nodes);
        if self.nodes.len() < self.nodes.capacity() / 8 {
            self.nodes.shrink_to(self.nodes.len() * 2);
        }
    }

    /// Removes `n` elements from `start` on; there are that many.
    fn delete_range(&mut self, start: usize, n: usize) {
        let (first, mut inside) = self.locate(start);
        let (mut at, mut left) = (first, n);
        let mut emptied = first..first;
        while left > 0 {
            let node = &mut self.nodes[at];
            let here = left.min(node.len() - inside);
            if here == node.len() {
                // Dropped below, all at once.
                if emptied.is_empty() {
                    emptied = at..at;
                }
                emptied.end = at + 1;
            } else {
                node.delete_range(inside, here);
            }
            left -= here;
            at += 1;
            inside = 0;
        }
        let has_dropped = !emptied.is_empty();
        self.drop_nodes(emptied);
        if start > 0 && start + n < self.len {
            self.compress_around(first);
        } else if has_dropped {
            self.decompress_ends();
        }
        self.len -= n;
    }
}

#[cfg(test)]
mod tests;
