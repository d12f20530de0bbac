//! The order of an archive's points. History decides it, and a clock only labels the points.
//!
//! Within a chain, offsets give the order. Of two chains, the one that was followed last is the later. A time that a clock has
//! shown twice means its second occurrence.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::chain::{Chain, SETBACK_MS, Snapshot};
use super::index::{Id, Index};

/// A part of the history that no point covers, both ends included. If a clock was set back meanwhile, it ends before it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// Its first millisecond.
    pub from: i64,
    /// Its last one.
    pub to: i64,
}

impl Chain {
    /// The offsets between two setbacks in which the clock last showed `time`.
    pub fn pass(&self, time: i64) -> RangeInclusive<u64> {
        let mut end = u64::MAX;
        for &(start, to) in self.setbacks.iter().rev() {
            if to <= time && !self.skips(time, &(start..=end)) {
                return start..=end;
            }
            end = start;
        }
        0..=end
    }

    /// Whether the clock was set forward over `time` between these offsets.
    pub(super) fn skips(&self, time: i64, offsets: &RangeInclusive<u64>) -> bool {
        self.leaps.iter().any(|&(at, from, to)| offsets.contains(&at) && from < time && time < to)
    }

    /// The time of something at `offset`, lowered so that nothing later in this chain has a lower one.
    pub(super) fn ordered_time(&self, offset: u64, time: i64) -> i64 {
        self.setbacks.iter().filter(|it| it.0 >= offset).map(|it| it.1).fold(time, i64::min)
    }

    /// Each setback of the clock: the latest time that it may have shown before, and the time that it was set to.
    pub fn corrections(&self) -> impl Iterator<Item = (i64, i64)> {
        self.setbacks.iter().filter_map(|&(_, to)| {
            Some((self.inexact.iter().find(|span| (span.0..=span.1).contains(&to))?.1, to))
        })
    }

    /// The first moment that can be rebuilt from a snapshot.
    pub fn time_of(&self, snapshot: &Snapshot) -> i64 {
        self.ordered_time(snapshot.offset, snapshot.time)
    }
}

impl Index {
    /// Higher for a chain that was followed later. Where the idle times do not tell, as in 0.2.0, the last masters' IDs do.
    pub(super) fn rank(&self, chain: &Chain) -> (Reverse<u64>, bool, Id) {
        (Reverse(chain.idle_ms), self.source.names.contains(&chain.position.replid), chain.id)
    }

    /// The chains that began with this one's keys after it had ended, and whose times say otherwise.
    pub(super) fn backdated_successors<'a>(
        &'a self,
        chain: &'a Chain,
    ) -> impl Iterator<Item = &'a Chain> {
        self.chains.iter().filter(move |later| {
            let claims = chain.claims.last().zip(later.claims.first());
            later.id > chain.id
                && self.rank(later) > self.rank(chain)
                && later.start() <= later.end()
                && (later.start() < chain.end() - SETBACK_MS || later.end() < chain.end())
                && claims.is_none_or(|(last, first)| {
                    // A shard that ran beside this one may have handed it slots.
                    let began_later = later.snapshots[0].age_ms <= chain.idle_ms;
                    began_later
                        && later.idle_ms < chain.idle_ms
                        && last.slots.overlaps(&first.slots)
                })
        })
    }

    /// Whether a chain has a time from before the end of its predecessor, so that one of their clocks was wrong.
    pub(super) fn is_backdated(&self, chain: &Chain, time: i64) -> bool {
        let mut earlier = self.chains.iter().filter(|it| it.id < chain.id && time <= it.end());
        earlier.any(|it| self.backdated_successors(it).any(|later| later.id == chain.id))
    }

    /// The gaps between the oldest point and the newest, by their ends.
    pub fn gaps(&self) -> Vec<Gap> {
        let (spans, newest) = (self.spans(), self.newest());
        let between = spans.windows(2).map(|it| Gap { from: it[0].to + 1, to: it[1].from - 1 });
        let hidden = self.chains.iter().filter_map(|chain| {
            let next = self.backdated_successors(chain).next()?;
            Some(Gap { from: chain.end() + 1, to: next.start() - 1 })
        });
        // Before a cluster has slots, it has no history to miss.
        let has_begun = |gap: &Gap| {
            let mut claims = self.chains.iter().flat_map(|chain| &chain.claims);
            !self.source.is_cluster
                || claims.any(|it| it.from < gap.from && !it.slots.owned.is_empty())
        };
        // Shards are sampled at different times. A recent moment that only lacks a chain which is still followed is no gap yet.
        let awaits_evidence = |gap: &Gap| {
            self.source.is_cluster
                && newest <= Some(gap.from.saturating_add(super::timeline::TOGETHER_MS))
                && self.chains.iter().any(|it| it.idle_ms == 0 && it.end() == gap.from - 1)
        };
        let between = between.filter(|gap| {
            gap.from <= gap.to && Some(gap.to) < newest && has_begun(gap) && !awaits_evidence(gap)
        });
        let mut gaps = Vec::from_iter(between.chain(hidden));
        gaps.sort_by_key(|gap| gap.to);
        gaps.dedup_by_key(|gap| gap.to);
        gaps
    }

    /// Whether a chain's end only looks newer than that of a successor.
    pub(super) fn is_overdated(&self, chain: &Chain) -> bool {
        self.backdated_successors(chain).any(|later| later.end() < chain.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_that_began_under_a_slow_clock_is_exact_only_after_its_predecessors_end() {
        let chain = |term, time, until, idle_ms| {
            let snapshots = vec![Snapshot { time, ..Snapshot::default() }];
            Chain { id: Id(term, 0), snapshots, until, idle_ms, ..Chain::default() }
        };
        let chains = vec![chain(1, 50_000, 60_000, 1000), chain(2, 10_000, 70_000, 0)];
        let index = Index { chains, ..Index::default() };
        let is_exact = |time| index.point(time).unwrap().is_exact;
        assert_eq!([10_000, 55_000, 60_001].map(is_exact), [false, false, true]);
    }
}
