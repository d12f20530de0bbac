//! Which moments an index can rebuild, and from which chains.
//!
//! In a cluster, each slot needs a chain. The masters' claims decide which, in [`Evidence`].

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::Record;
use super::chain::{Chain, Claim, Snapshot};
use super::flushes::FlushEvent;
use super::holders::{Evidence, has};
use super::index::Index;

const SLOTS: u16 = keyspace::SLOTS;
/// Shards that are followed together end within this time, unless their clocks differ or one of them lags.
pub(super) const TOGETHER_MS: i64 = 5000;

/// How to rebuild one moment.
pub struct Point<'a> {
    pub time: i64,
    pub parts: Vec<Part<'a>>,
    /// From each slot on, the parts whose keys count. Of two that have a key, the first wins.
    pub holders: Vec<(u16, Vec<usize>)>,
    pub is_exact: bool,
    /// A clock has shown its time before.
    pub is_repeated: bool,
}

/// One chain's share of a [`Point`].
#[derive(Clone, Copy)]
pub struct Part<'a> {
    pub chain: &'a Chain,
    /// By the clock of the chain's master.
    pub time: i64,
    /// Replay ends before the record with this offset, instead of at the time.
    pub before_offset: Option<u64>,
}

impl<'a> Part<'a> {
    fn at(chain: &'a Chain, time: i64) -> Part<'a> {
        Part { chain, time, before_offset: None }
    }

    /// Says whether something with an offset and a time precedes the point.
    fn includes(&self) -> impl Fn(u64, i64) -> bool + use<> {
        let (pass, Part { time: until, before_offset, .. }) = (self.chain.pass(self.time), *self);
        let has_setback = !self.chain.setbacks.is_empty();
        move |offset, time| match before_offset {
            Some(end) => offset < end,
            None => {
                (has_setback && offset <= *pass.start()) || (offset <= *pass.end() && time <= until)
            }
        }
    }

    /// The snapshots from which a replay can begin, the best first.
    pub fn bases(&self) -> impl Iterator<Item = &'a Snapshot> + use<'a> {
        let includes = self.includes();
        self.chain.snapshots.iter().rev().filter(move |it| includes(it.offset, it.time))
    }

    /// Says whether a replay ends before a record.
    pub fn is_beyond(&self) -> impl Fn(&Record<'_>) -> bool + use<> {
        let includes = self.includes();
        move |record| !includes(record.offset, record.time)
    }

    fn is_inexact(&self) -> bool {
        self.chain.inexact.iter().any(|&(from, to)| (from..=to).contains(&self.time))
    }
}

/// Restorable moments, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    pub from: i64,
    pub to: i64,
    pub exact: bool,
}

impl Index {
    /// How to rebuild a moment; `None` if the archive does not cover it.
    ///
    /// A moment stays restorable when the archive grows. A later claim can put the last millisecond of the claim before it in
    /// doubt, so the millisecond before stands in for that one.
    pub fn point(&self, time: i64) -> Option<Point<'_>> {
        self.point_among(self.chains.iter(), time).or_else(|| {
            let mut changes = self.chains.iter().flat_map(|chain| chain.claims.array_windows());
            changes.find(|[last, _]| last.until == time)?;
            Some(Point { is_exact: false, ..self.point_among(self.chains.iter(), time - 1)? })
        })
    }

    fn point_among<'a>(
        &'a self,
        chains: impl Iterator<Item = &'a Chain>,
        time: i64,
    ) -> Option<Point<'a>> {
        let covering = chains.filter(|chain| (chain.start()..=chain.end()).contains(&time));
        self.assemble(covering.map(|chain| Part::at(chain, time)).collect())
    }

    /// `None` if the parts lack a slot.
    fn assemble<'a>(&'a self, mut parts: Vec<Part<'a>>) -> Option<Point<'a>> {
        // Of two masters at one time, the one whose history went on counts.
        parts.sort_by_key(|it| Reverse((it.before_offset.is_some(), self.rank(it.chain))));
        let time = parts.iter().map(|part| part.time).min()?;
        let is_repeated = parts.iter().any(|part| {
            let has_part = |later: &Chain| parts.iter().any(|it| it.chain.id == later.id);
            self.backdated_successors(part.chain).any(has_part)
                || (part.is_inexact() && *part.chain.pass(part.time).start() > 0)
        });
        let (mut table, mut is_exact) = (Vec::new(), !is_repeated);
        if self.source.is_cluster {
            let claims = parts.iter().map(|part| part.chain.claims_around(part.time));
            let evidence =
                Evidence { time, claims: claims.collect::<Option<_>>()?, chains: &self.chains };
            let said = evidence.claims.iter().flatten().map(|claim| &claim.slots);
            let ranges = said.flat_map(|it| [&it.owned, &it.open, &it.assigned]);
            let edges = ranges
                .chain(&self.scope)
                .flatten()
                .flat_map(|&(first, last)| [first, last.saturating_add(1)]);
            for slot in edges.chain([0]).filter(|slot| *slot < SLOTS).collect::<BTreeSet<_>>() {
                let (parts, is_certain) = match &self.scope {
                    Some(scope) if !has(scope, slot) => (Vec::new(), true),
                    // The slots of a lost shard are not empty for a reader who asks for them, but unknown.
                    Some(_)
                        if !evidence.claims.iter().any(|[it, _]| has(&it.slots.owned, slot)) =>
                    {
                        return None;
                    }
                    _ => evidence.holders(slot)?,
                };
                table.push((slot, parts));
                is_exact &= is_certain;
            }
        } else {
            parts.truncate(1);
            table.push((0, vec![0]));
        }
        is_exact &= !parts.iter().any(|part| self.may_be_replaced(part));
        is_exact &= parts.iter().all(|part| part.time == time && !part.is_inexact());
        is_exact &= !parts.iter().any(|part| self.is_backdated(part.chain, time));
        Some(Point { time, parts, holders: table, is_exact, is_repeated })
    }

    /// Whether a master may have had a successor at the part's time. A successor that continues the chain
    /// shows when it took over. One with a chain of its own does not. A replaced master takes no write.
    fn may_be_replaced(&self, Part { chain, time, .. }: &Part<'_>) -> bool {
        let is_successor = |later: &Chain| {
            let is_same_history = later.position.replid == chain.position.replid;
            match chain.claims.last().zip(later.claims.first()) {
                Some((last, Claim { slots, .. })) => {
                    slots.overlaps(&last.slots) && !(is_same_history && slots.covers(&last.slots))
                }
                // The times of other servers promise only what the follower had received.
                None => !is_same_history && self.source.group.is_some(),
            }
        };
        chain.position.mark.is_none_or(|written| written < *time)
            && self.chains.iter().filter(|it| it.start() > chain.end()).any(is_successor)
    }

    /// The times at which [`Index::point`] may begin to give another kind of answer, ascending.
    fn edges(&self) -> Vec<i64> {
        let spans = self.chains.iter().flat_map(|chain| {
            let claims =
                chain.claims.iter().flat_map(|it| [(it.from, it.until), (it.until, it.until)]);
            let written = chain.position.mark.map(|time| (chain.start(), time.min(chain.end())));
            let own = chain.inexact.iter().copied().chain(written);
            claims.chain(own).chain([(chain.start(), chain.end())])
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

    /// The time of [`Index::newest_point`]. After a wrong clock, older points can have higher times.
    pub fn newest(&self) -> Option<i64> {
        Some(self.newest_point()?.time)
    }

    /// Whether every shard of the newest point ends within these times. [`Index::newest`] does not show that: a shard that ends
    /// at a later time may have a wrong clock, and lag.
    pub fn ends_within(&self, times: RangeInclusive<i64>) -> bool {
        self.newest_point().is_some_and(|it| it.parts.iter().all(|it| times.contains(&it.time)))
    }

    /// The last restorable point of the history.
    pub fn newest_point(&self) -> Option<Point<'_>> {
        let is_usable = |it: &&Chain| it.start() <= it.end() && !self.is_overdated(it);
        let chains = Vec::from_iter(self.chains.iter().filter(is_usable));
        let last = *chains.iter().max_by_key(|chain| self.rank(chain))?;
        if !self.source.is_cluster {
            return self.assemble(vec![Part::at(last, last.end())]);
        }
        let mut times = self.edges().into_iter().rev().map(|edge| edge - 1);
        let common = times.find_map(|time| self.point_among(chains.iter().copied(), time));
        let followed = chains.iter().filter(|chain| chain.idle_ms == last.idle_ms);
        let ends = Vec::from_iter(followed.map(|chain| Part::at(chain, chain.end())));
        let is_near = |point: &Point<'_>| {
            // One master's clock may have been set back a moment before another's.
            point.parts.iter().all(|it| *it.chain.pass(it.time).end() == u64::MAX)
                && ends.iter().all(|it| it.time - point.time <= TOGETHER_MS)
        };
        if common.as_ref().is_some_and(is_near) { common } else { self.assemble(ends).or(common) }
    }

    /// The last restorable time that is not after `time`.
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
            let parts = vec![Part { chain, time, before_offset: Some(flush.offset) }];
            let holders = vec![(0, vec![0])];
            return Some(Point { time, parts, holders, is_exact: true, is_repeated: false });
        }
        let parts = self.chains.iter().filter_map(|chain| {
            let own = event.shards.iter().find(|(id, _)| *id == chain.id);
            let before_offset = own.map(|(_, flush)| flush.offset);
            // The time of a flush before a setback may lie beyond its chain's end.
            let is_reached = time <= chain.end() || own.is_some();
            (chain.start() <= time && is_reached).then_some(Part { chain, time, before_offset })
        });
        self.assemble(parts.collect())
    }
}
