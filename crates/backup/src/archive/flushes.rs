//! Which flushes of a cluster's shards came from one command. Nothing in the streams says so.
//!
//! Invariant: one event empties no chain and no slot twice. Of the groupings that keep this, the one with the fewest
//! events counts, and of those the one whose events are shortest.

use std::cmp::Reverse;

use super::chain::{Chain, Flush, Ranges, Routed};
use super::index::{Id, Index};

/// The longest time between one shard's flush and the next one's in the same event.
const SAME_FLUSH_MS: i64 = 60_000;
/// A shard's flush that follows another's by more than this may be a command of its own.
const DOUBTFUL_MS: i64 = 1_000;

/// One FLUSHALL or FLUSHDB, on all shards that got it.
pub struct FlushEvent {
    /// That of the first shard.
    pub time: i64,
    pub shards: Vec<(Id, Flush)>,
}

impl FlushEvent {
    pub fn name(&self) -> String {
        self.shards[0].1.name()
    }

    /// The times of the flushes that may not belong to the event, oldest first. A router's flush is one command.
    pub fn doubtful(&self) -> impl Iterator<Item = i64> + '_ {
        self.shards.windows(2).rev().filter_map(|pair| {
            let (later, earlier) = (pair[0].1, pair[1].1);
            (later.routed.is_none() && later.time.saturating_sub(earlier.time) > DOUBTFUL_MS)
                .then_some(later.time)
        })
    }
}

/// The flush of one shard.
struct Share {
    chain: Id,
    flush: Flush,
    /// The slots that the shard owned both before and after it.
    slots: Ranges,
}

impl Share {
    fn new(chain: &Chain, flush: Flush) -> Share {
        // A flush may precede the chain's first sample, or follow its last.
        let ends = chain.claims.first().zip(chain.claims.last());
        let claims = ends.and_then(|(first, last)| {
            let around = chain.claims_around(flush.time.max(first.from).min(last.until))?;
            Some(around.map(|claim| &claim.slots))
        });
        let slots = claims.map(|[before, after]| common(&before.owned, &after.owned).collect());
        Share { chain: chain.id, flush, slots: slots.unwrap_or_default() }
    }

    fn is_same_command(&self, other: &Share) -> bool {
        self.flush.routed == other.flush.routed
            && (self.flush.routed.is_none()
                || self.flush.concerns(other.flush.db.map(|db| db as usize)))
    }

    fn excludes(&self, other: &Share) -> bool {
        self.chain == other.chain
            || self.flush.routed == Some(Routed::Whole)
            || common(&self.slots, &other.slots).next().is_some()
    }
}

/// The slots that are in both.
fn common<'a>(one: &'a Ranges, other: &'a Ranges) -> impl Iterator<Item = (u16, u16)> + 'a {
    one.iter().flat_map(|&(first, last)| {
        let rest = &other[other.partition_point(|range| range.1 < first)..];
        rest.iter()
            .take_while(move |range| range.0 <= last)
            .map(move |range| (range.0.max(first), range.1.min(last)))
    })
}

/// Divides the shares of one kind of command, oldest first, into events.
fn divide(mut shares: &[Share]) -> Vec<&[Share]> {
    // For each prefix, its best grouping: the number of events, their total duration, and where the last one begins.
    let mut best: Vec<(usize, i64, usize)> = vec![(0, 0, 0)];
    let mut earliest = 0;
    for (at, share) in shares.iter().enumerate() {
        let since = |start: usize| share.flush.time.saturating_sub(shares[start].flush.time);
        if at > 0 && since(at - 1) > SAME_FLUSH_MS {
            earliest = at;
        }
        earliest = (earliest..at)
            .rfind(|&other| share.excludes(&shares[other]))
            .map_or(earliest, |other| other + 1);
        let groupings = (earliest..=at).map(|start| {
            let (count, duration, _) = best[start];
            (count + 1, duration.saturating_add(since(start)), start)
        });
        best.extend(groupings.min());
    }
    let mut events = Vec::new();
    while !shares.is_empty() {
        let (_, _, start) = best[shares.len()];
        events.push(&shares[start..]);
        shares = &shares[..start];
    }
    events
}

impl Index {
    /// The flushes, newest first.
    pub fn flushes(&self) -> Vec<FlushEvent> {
        let mut all = Vec::from_iter(
            self.chains
                .iter()
                .flat_map(|chain| chain.flushes.iter().map(|flush| Share::new(chain, *flush))),
        );
        all.sort_by_key(|share| (share.flush.time, share.flush.offset));
        let mut kinds: Vec<Vec<Share>> = Vec::new();
        for share in all {
            match kinds.iter_mut().find(|kind| kind[0].is_same_command(&share)) {
                Some(kind) => kind.push(share),
                None => kinds.push(vec![share]),
            }
        }
        let groups = kinds.iter().flat_map(|kind| {
            if self.source.is_cluster { divide(kind) } else { kind.chunks(1).collect() }
        });
        let mut events = Vec::from_iter(groups.map(|shares| FlushEvent {
            time: shares[0].flush.time,
            shards: shares.iter().rev().map(|share| (share.chain, share.flush)).collect(),
        }));
        events.sort_by_cached_key(|event| {
            let (chain, last) = event.shards[0];
            let times = event.shards.iter().filter_map(|(id, flush)| self.ordered_time(*id, flush));
            // Offsets of different shards say nothing about each other.
            let within = if self.source.is_cluster { (last.time, None) } else { (0, Some(chain)) };
            Reverse((times.max(), within, last.offset))
        });
        events
    }

    /// A flush's time, lowered so that no later write of its shard has a lower one.
    fn ordered_time(&self, id: Id, flush: &Flush) -> Option<i64> {
        let chain = self.chain(id)?;
        let starts = self.backdated_successors(chain).map(Chain::start);
        Some(starts.fold(chain.ordered_time(flush.offset, flush.time.max(chain.start())), i64::min))
    }
}
