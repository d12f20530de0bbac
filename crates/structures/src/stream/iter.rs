//! Walking a stream by ranges of IDs, forwards and backwards.

use super::id::StreamId;
use super::node::{Master, Node, StreamEntry};
use super::{Nodes, nodes_up_to};
use std::collections::vec_deque::Iter;

/// The living entries of a range of IDs.
pub struct StreamIter<'a> {
    nodes: Iter<'a, (StreamId, Node)>,
    within: Option<Place<'a>>,
    start: StreamId,
    end: StreamId,
    rev: bool,
}

/// A place between two entries of a node.
struct Place<'a> {
    key: StreamId,
    node: &'a Node,
    master: Master,
    at: usize,
}

impl<'a> StreamIter<'a> {
    pub(super) fn new(
        nodes: &'a Nodes,
        start: StreamId,
        end: StreamId,
        rev: bool,
    ) -> StreamIter<'a> {
        // The node that `start` is in begins at or before it.
        let first = nodes_up_to(nodes, start).saturating_sub(1);
        let nodes = if start <= end {
            nodes.range(first..nodes_up_to(nodes, end))
        } else {
            Iter::default()
        };
        StreamIter { nodes, within: None, start, end, rev }
    }

    fn enter(&mut self) -> Option<Place<'a>> {
        let (key, node) = if self.rev { self.nodes.next_back() } else { self.nodes.next() }?;
        let master = node.master();
        let at = if self.rev { node.0.end() } else { master.entries_at };
        Some(Place { key: *key, node, master, at })
    }
}

impl<'a> Iterator for StreamIter<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            let mut place = match self.within.take() {
                Some(place) => place,
                None => self.enter()?,
            };
            let raw = if self.rev {
                if place.at <= place.master.entries_at {
                    continue;
                }
                let at = place.node.entry_before(place.at);
                place.at = at;
                place.node.entry(place.key, &place.master, at)
            } else {
                if place.at >= place.node.0.end() {
                    continue;
                }
                let raw = place.node.entry(place.key, &place.master, place.at);
                place.at = raw.next;
                raw
            };
            if if self.rev { raw.id < self.start } else { raw.id > self.end && !raw.deleted } {
                // Whatever follows lies outside, too.
                self.start = StreamId::MAX;
                self.end = StreamId::ZERO;
                self.nodes = Iter::default();
                return None;
            }
            let entry = StreamEntry::new(place.node, &place.master, &raw);
            self.within = Some(place);
            if !raw.deleted && raw.id >= self.start && raw.id <= self.end {
                return Some(entry);
            }
        }
    }
}
