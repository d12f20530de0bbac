//! Which moments an index can rebuild, and from which chains.
//!
//! In a cluster, each slot needs a chain. While a slot moves, two masters have keys of it: a half-made copy or leftovers
//! must not count, but the keys of a migration that goes key by key must. The masters' claims decide, in [`holders`].

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Serialize;

use super::chain::{Chain, Ranges, Slots};
use super::flushes::FlushEvent;
use super::index::Index;

const SLOTS: u16 = keyspace::SLOTS;

/// How to rebuild one moment.
pub struct Point<'a> {
    pub time: i64,
    pub parts: Vec<Part<'a>>,
    /// From each slot on, the parts whose keys count. Of two that have a key, the first wins.
    pub holders: Vec<(u16, Vec<usize>)>,
    pub is_exact: bool,
}

/// One chain's share of a [`Point`].
pub struct Part<'a> {
    pub chain: &'a Chain,
    /// Replay ends before the record with this offset, instead of at the point's time.
    pub before_offset: Option<u64>,
}

/// Restorable moments, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    pub from: i64,
    pub to: i64,
    pub exact: bool,
}

pub fn has(ranges: &Ranges, slot: u16) -> bool {
    ranges.get(ranges.partition_point(|range| range.1 < slot)).is_some_and(|range| range.0 <= slot)
}

/// Which of the chains, given by their claims around a moment, hold a slot's keys then, and whether that is certain.
/// `None` if a chain is missing.
fn holders(claims: &[[&Slots; 2]], slot: u16) -> Option<(Vec<usize>, bool)> {
    let owns = |at: usize| claims[at].map(|slots| has(&slots.owned, slot));
    let is_open = |at: usize| claims[at].iter().any(|slots| has(&slots.open, slot));
    let mut all: Vec<usize> = (0..claims.len()).collect();
    if let Some(&owner) = all.iter().find(|&&at| owns(at) == [true; 2] && !is_open(at)) {
        return Some((vec![owner], true));
    }
    if all.iter().all(|&at| owns(at) == [false; 2]) {
        let is_assigned = claims.iter().flatten().any(|slots| has(&slots.assigned, slot));
        return (!is_assigned).then(|| (Vec::new(), true));
    }
    let involved = all.iter().filter(|&&at| owns(at) != [false; 2] || is_open(at)).count();
    if involved < 2 && claims.iter().flatten().any(|slots| slots.masters > claims.len()) {
        return None;
    }
    let is_certain = all.iter().all(|&at| owns(at)[0] == owns(at)[1]);
    // The steady owner first, then the one that gains the slot, then the one that loses it.
    all.sort_by_key(|&at| Reverse((owns(at)[1], owns(at)[0])));
    Some((all, is_certain))
}

impl Index {
    /// How to rebuild a moment; `None` if the archive does not cover it.
    pub fn point(&self, time: i64) -> Option<Point<'_>> {
        let covers = |chain: &&Chain| (chain.start()..=chain.end()).contains(&time);
        let mut chains: Vec<&Chain> = self.chains.iter().filter(covers).collect();
        // Of two masters at one time, the one whose history went on counts.
        chains.sort_by_key(|chain| Reverse((chain.until, chain.id)));
        chains.first()?;
        let (mut table, mut is_exact) = (Vec::new(), true);
        if self.source.is_cluster {
            let claims = chains.iter().map(|chain| chain.slots_around(time));
            let claims: Vec<_> = claims.collect::<Option<_>>()?;
            let ranges = claims.iter().flatten().flat_map(|s| [&s.owned, &s.open, &s.assigned]);
            let edges = ranges
                .chain(&self.scope)
                .flatten()
                .flat_map(|&(first, last)| [first, last.saturating_add(1)]);
            for slot in edges.chain([0]).filter(|slot| *slot < SLOTS).collect::<BTreeSet<_>>() {
                let (parts, is_certain) = match &self.scope {
                    Some(scope) if !has(scope, slot) => (Vec::new(), true),
                    // The slots of a lost shard are not empty for a reader who asks for them, but unknown.
                    Some(_) if !claims.iter().any(|[before, _]| has(&before.owned, slot)) => {
                        return None;
                    }
                    _ => holders(&claims, slot)?,
                };
                table.push((slot, parts));
                is_exact &= is_certain;
            }
        } else {
            chains.truncate(1);
            table.push((0, vec![0]));
        }
        let mut spans = chains.iter().flat_map(|chain| &chain.inexact);
        is_exact &= !spans.any(|&(from, to)| (from..=to).contains(&time));
        let parts = chains.into_iter().map(|chain| Part { chain, before_offset: None }).collect();
        Some(Point { time, parts, holders: table, is_exact })
    }

    /// The times at which [`Index::point`] may begin to give another kind of answer, ascending.
    fn edges(&self) -> Vec<i64> {
        let spans = self.chains.iter().flat_map(|chain| {
            let claims = chain.claims.iter().map(|claim| (claim.from, claim.until));
            claims.chain(chain.inexact.iter().copied()).chain([(chain.start(), chain.end())])
        });
        let edges: BTreeSet<i64> = spans.flat_map(|(from, to)| [from, to + 1]).collect();
        edges.into_iter().collect()
    }

    /// All restorable moments, in order.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for pair in self.edges().windows(2) {
            let Some(Point { is_exact: exact, .. }) = self.point(pair[0]) else { continue };
            match spans.last_mut() {
                Some(last) if last.to + 1 == pair[0] && last.exact == exact => {
                    last.to = pair[1] - 1
                }
                _ => spans.push(Span { from: pair[0], to: pair[1] - 1, exact }),
            }
        }
        spans
    }

    /// The newest restorable moment.
    pub fn newest(&self) -> Option<i64> {
        self.newest_until(i64::MAX)
    }

    /// The newest one that is not after `time`.
    pub fn newest_until(&self, time: i64) -> Option<i64> {
        self.edges()
            .into_iter()
            .rev()
            .map(|edge| time.min(edge - 1))
            .find(|&at| self.point(at).is_some())
    }

    /// The moment before a flush: each flushed shard ends at its own flush, and the others at the event's time.
    pub fn point_before(&self, event: &FlushEvent) -> Option<Point<'_>> {
        let (id, flush) = event.shards.last()?;
        let chain = self.chain(*id)?;
        // A snapshot's time is read a moment after it begins, so a flush that follows it may say less.
        let time = event.time.max(chain.start());
        if !self.source.is_cluster {
            let parts = vec![Part { chain, before_offset: Some(flush.offset) }];
            return Some(Point { time, parts, holders: vec![(0, vec![0])], is_exact: true });
        }
        let mut point = self.point(time)?;
        for part in &mut point.parts {
            let own = event.shards.iter().find(|(id, _)| *id == part.chain.id);
            part.before_offset = own.map(|(_, flush)| flush.offset);
        }
        Some(point)
    }
}
