//! Which chains hold a slot's keys at one moment of a cluster, going by the masters' claims.
//!
//! While a slot moves, two masters have keys of it: a half-made copy or leftovers must not count, but the keys of a migration
//! that goes key by key must. Each master is asked at other times, so the two need not show the change at the same moment.
//!
//! If the claims suggest that a master outside the archive had a slot's keys, the moment is not restorable.

use std::cmp::Reverse;

use super::chain::{Chain, Claim, Ranges};

pub fn has(ranges: &Ranges, slot: u16) -> bool {
    ranges.get(ranges.partition_point(|range| range.1 < slot)).is_some_and(|range| range.0 <= slot)
}

/// What is known of one moment.
pub struct Evidence<'a> {
    pub time: i64,
    /// For each chain that covers the moment, its last claim before and its first after.
    pub claims: Vec<[&'a Claim; 2]>,
    /// Every chain of the series.
    pub chains: &'a [Chain],
}

impl Evidence<'_> {
    /// The positions in `claims` of the chains that hold a slot's keys, and whether that is certain. `None` if a chain is missing.
    pub fn holders(&self, slot: u16) -> Option<(Vec<usize>, bool)> {
        let claims = &self.claims;
        let owns = |at: usize| claims[at].map(|it| has(&it.slots.owned, slot));
        let is_open = |at: usize| claims[at].iter().any(|it| has(&it.slots.open, slot));
        let mut all: Vec<usize> = (0..claims.len()).collect();
        if let Some(&owner) = all.iter().find(|&&at| owns(at) == [true; 2] && !is_open(at)) {
            // A master that is cut off during a handover goes on claiming the slot.
            return Some((vec![owner], all.iter().all(|&at| owns(at) != [false, true])));
        }
        if all.iter().all(|&at| owns(at) == [false; 2]) {
            return self.is_unassigned(slot).then(|| (Vec::new(), true));
        }
        let involved = all.iter().filter(|&&at| owns(at) != [false; 2] || is_open(at));
        if let [only] = *Vec::from_iter(involved)
            && claims[*only].iter().any(|it| it.slots.masters > claims.len())
            && !self.has_counterpart(claims[*only], slot)
        {
            return None;
        }
        let is_certain = all.iter().all(|&at| owns(at)[0] == owns(at)[1]);
        // The steady owner first, then the one that gains the slot, then the one that loses it.
        all.sort_by_key(|&at| Reverse((owns(at)[1], owns(at)[0])));
        Some((all, is_certain))
    }

    fn was_assigned(&self, slot: u16, time: i64) -> bool {
        let mut claims = self.chains.iter().flat_map(|chain| &chain.claims);
        claims.any(|it| it.from <= time && has(&it.slots.assigned, slot))
    }

    fn is_unassigned(&self, slot: u16) -> bool {
        let denies = |pair: &[&Claim; 2]| pair.iter().all(|it| !has(&it.slots.assigned, slot));
        // A node that has just been started or reset knows of no slot, and may know of no other master.
        let mut said = self.claims.iter().flatten().map(|claim| &claim.slots);
        let has_owner = said.clone().any(|it| !it.owned.is_empty());
        let has_all = said.all(|it| it.masters <= self.claims.len());
        (has_owner && self.claims.iter().all(denies))
            || (has_all && self.claims.iter().any(denies) && !self.was_assigned(slot, self.time))
    }

    /// A master has gained or lost the slot between two claims. True if the archive shows that the other side of that move
    /// was no owner at the moment.
    fn has_counterpart(&self, [before, after]: [&Claim; 2], slot: u16) -> bool {
        let owns = |claim: &Claim| has(&claim.slots.owned, slot);
        let mut changes = self.chains.iter().flat_map(|chain| chain.claims.array_windows());
        match (owns(before), owns(after)) {
            (false, true) => {
                let between = before.until..=self.time;
                !self.was_assigned(slot, before.until)
                    || changes.any(|[a, b]| owns(a) && !owns(b) && between.contains(&b.from))
            }
            (true, false) => {
                let between = self.time..=after.from;
                changes.any(|[a, b]| !owns(a) && owns(b) && between.contains(&a.until))
            }
            _ => false,
        }
    }
}
