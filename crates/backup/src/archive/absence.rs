//! What a master's slots may have done while no follower asked it.
//!
//! Two equal claims suggest that a slot stayed in place between them, but it may have left and returned.
//! Invariant: if that is possible, either the keys of all masters count for that period, or it is a gap.
//!
//! A Redoubt master marks in its stream each slot that it gains. For other masters the config epochs tell:
//! whoever gains a slot must have a higher epoch than the last owner, and whoever needs a higher one takes the next unused number.

use serde::{Deserialize, Serialize};

use super::chain::{Chain, Claim, Ranges, Slots, merged};
use super::holders::has;

/// A follower that keeps up asks each master well within this time.
const ABSENCE_MS: i64 = 1500;
/// As a claim's `masters`, more than any archive covers. Every release then refuses its open slots.
const UNKNOWN_MASTERS: usize = usize::MAX;

/// The config epochs in one sample.
#[derive(Clone, Debug, Default)]
pub struct Epochs {
    /// The master's node ID.
    pub node: String,
    pub own: u64,
    /// Those of all masters.
    pub all: Vec<u64>,
}

/// What a chain keeps of its last [`Epochs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    node: String,
    own: u64,
    highest: u64,
    /// It has been sampled without a break from this time to `until`.
    since: i64,
    until: i64,
}

impl Watch {
    pub(super) fn times(&self) -> [i64; 2] {
        [self.since, self.until]
    }
}

impl Chain {
    /// Whether one of `chains` was sampled throughout this chain's break, so that any new master would have been seen.
    pub fn is_watched_by(&self, chains: &[Chain], now: i64) -> bool {
        let covers =
            |own: &Watch, it: &Watch| it.since <= own.until && now - it.until <= ABSENCE_MS;
        let mut others = chains.iter().filter_map(|chain| chain.watch.as_ref());
        self.watch.as_ref().is_some_and(|own| others.any(|it| covers(own, it)))
    }

    /// Call it after [`Chain::note_slots`]. `epochs` is `None` for a master that marks its gains.
    pub fn note_epochs(&mut self, time: i64, epochs: Option<&Epochs>, is_watched: bool) {
        let (Some(now), before) = (epochs, self.watch.take()) else { return };
        let is_recent = |it: &&Watch| time - it.until <= ABSENCE_MS;
        let since = before.as_ref().filter(is_recent).map_or(time, |it| it.since);
        let highest = now.all.iter().copied().max().unwrap_or(now.own);
        self.watch =
            Some(Watch { node: now.node.clone(), own: now.own, highest, since, until: time });
        let Some(before) = before.filter(|it| !is_recent(&it) && now.own > it.own) else { return };
        // An epoch that no master has any more may have been that of a master which came and went.
        let are_known = (before.highest.saturating_add(1)..now.own).all(|it| now.all.contains(&it));
        let is_failover = are_known && before.node != now.node;
        if !is_failover && self.open_kept(|_| true, before.until, time, are_known || is_watched) {
            self.note_inexact(before.until + 1, time);
        }
    }

    /// The master has gained a range of slots between two samples. If it owned one at both, that slot was at an unknown master.
    pub fn note_gain(&mut self, (first, last): (u16, u16), before: i64, after: i64) {
        if after - before > ABSENCE_MS {
            self.open_kept(|slot| (first..=last).contains(&slot), before, after, false);
        }
    }

    /// Declares open, for the time between two samples, the `chosen` slots that the master owned at both. False if there is none.
    fn open_kept(
        &mut self,
        chosen: impl Fn(u16) -> bool,
        before: i64,
        after: i64,
        are_masters_known: bool,
    ) -> bool {
        let Some(at) = self.claims.iter().rposition(|it| it.from <= after) else { return false };
        let Some([earlier, _]) = self.claims_around(before) else { return false };
        let claim = self.claims[at].clone();
        let owned = claim.slots.owned.iter().flat_map(|it| it.0..=it.1);
        let kept = owned.filter(|&slot| chosen(slot) && has(&earlier.slots.owned, slot));
        let kept: Ranges = kept.map(|slot| (slot, slot)).collect();
        if kept.is_empty() {
            return false;
        }
        let open = merged([kept, claim.slots.open.clone()].concat());
        let masters = if are_masters_known { claim.slots.masters } else { UNKNOWN_MASTERS };
        let parts = [
            Claim { until: before, ..claim.clone() },
            Claim {
                from: after,
                until: after,
                slots: Slots { open, masters, ..claim.slots.clone() },
            },
            Claim { from: after + 1, ..claim },
        ];
        self.claims.splice(at..=at, parts.into_iter().filter(|it| it.from <= it.until));
        true
    }
}
