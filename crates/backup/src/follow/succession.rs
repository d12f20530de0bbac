//! Decides which chain a master with a new replication ID continues. It does no I/O.
//!
//! Invariant: a change of master can discard records of one chain only, that of its predecessor, and only after a failover.
//! Other chains may share an ancestor with the master: that of a shard which it has left, or one that was kept whole after
//! a loss. Those stay as they are.

use std::collections::BTreeSet;

use topology::Info;

use super::lineage::{self, loss_epoch};
use crate::archive::{Chain, Id, Slots};

pub struct Successor<'a> {
    pub address: &'a str,
    pub info: &'a Info,
    /// The INFO of the replica that sends the stream in the master's place.
    pub donor: Option<&'a Info>,
    pub slots: Option<&'a Slots>,
    /// When it had those slots.
    pub time: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Succession {
    /// No chain is that of a predecessor.
    Unrelated,
    /// A link still follows the predecessor.
    Premature,
    /// The master lacks the end of its predecessor's chain, which stays whole up to the time `end`.
    Behind { end: i64 },
    /// The predecessor's chain now has the master's replication ID.
    Continues { discarded_bytes: u64 },
}

impl Successor<'_> {
    /// Changes a chain's position only if the result is [`Succession::Continues`].
    pub fn inherit(&self, chains: &mut Vec<Chain>, followed: &BTreeSet<Id>) -> Succession {
        let shared = |chain: &Chain| lineage::shared_with(self.sender(), &chain.position);
        let Some((switch, last)) = chains.iter_mut().rev().find_map(|it| Some((shared(it)?, it)))
        else {
            return Succession::Unrelated;
        };
        let is_followed = followed.contains(&last.id);
        // A replica that has left its shard names the same history as a successor, but has none of the shard's slots.
        if let Some((own, claim)) = self.slots.zip(last.claims.last())
            && !own.overlaps(&claim.slots)
            && (is_followed || !claim.slots.owned.is_empty())
        {
            return Succession::Unrelated;
        }
        if is_followed {
            return Succession::Premature;
        }
        let is_failover = match self.info.has("redoubt_version") {
            true => self.info.has("redoubt_promoted"),
            false => last.position.node != self.address,
        };
        let discarded_bytes = last.position.offset.saturating_sub(switch);
        // A replica that has left may have got some of the slots since, so only the owner of all may cut or end the chain.
        if let Some((own, claim)) = self.slots.zip(last.claims.last())
            && discarded_bytes > 0
            && !own.covers(&claim.slots)
        {
            return Succession::Unrelated;
        }
        if discarded_bytes > 0 && !(is_failover && self.may_cut(last, switch)) {
            // Only the archive has the last writes now, and they are restorable only if a claim follows them.
            self.slots.iter().for_each(|slots| last.note_slots(self.time, slots));
            return Succession::Behind { end: last.end() };
        }
        // With gaps, one history has several chains. The earlier ones get the new ID too, or a stale replica could cut them.
        let (id, history) = (last.id, last.position.replid.clone());
        let is_earlier = |it: &Chain| it.position.replid == history && it.position.offset <= switch;
        for chain in chains.iter_mut().filter(|it| it.id == id || is_earlier(it)) {
            self.continue_at(chain, switch, is_failover);
        }
        chains.retain(|chain| !chain.snapshots.is_empty());
        Succession::Continues { discarded_bytes }
    }

    fn sender(&self) -> &Info {
        self.donor.unwrap_or(self.info)
    }

    /// Whatever was archived stays restorable. So a chain stays whole if the master lacks acknowledged writes, or if a cut
    /// would delete a snapshot.
    fn may_cut(&self, chain: &Chain, switch: u64) -> bool {
        let (info, position) = (self.info, &chain.position);
        let has_accepted_loss = loss_epoch(info) != position.loss_epoch;
        let loses_snapshot = chain.snapshots.iter().any(|snapshot| snapshot.offset > switch);
        // Of an earlier change of master, a server knows only how far it had come itself, and not whether that was a failover.
        // A cut is then safe only if every acknowledged write will be read again.
        let is_direct =
            self.donor.is_none() && position.shared_with(info.get("master_replid2"), 0).is_some();
        let is_read_again =
            info.get("replication_mode") == "sync" && lineage::continues(self.sender(), position);
        !has_accepted_loss && !loses_snapshot && (is_direct || is_read_again)
    }

    fn continue_at(&self, chain: &mut Chain, switch: u64, is_failover: bool) {
        chain.switch(self.info.get("master_replid"), switch);
        let ends = lineage::histories(self.sender()).map(|(_, end)| end);
        chain.position.later_switches =
            ends.filter(|end| *end > chain.position.offset && *end != switch).collect();
        if is_failover {
            chain.distrust_from(switch);
        }
        let left_at = lineage::histories(self.info).next().map_or(switch, |(_, end)| end);
        chain.position.before_restart =
            (!is_failover).then(|| (self.info.get("master_replid2").to_owned(), left_at));
    }
}

#[cfg(test)]
mod tests {
    use super::Succession::{Behind, Continues, Premature, Unrelated};
    use super::*;
    use crate::archive::{Position, Snapshot};

    const RESTARTED: &str = "";
    const PROMOTED: &str = "redoubt_promoted:1\r\n";

    /// A chain between two offsets, whose ID has the first.
    fn chain(replid: &str, from: u64, offset: u64) -> Chain {
        Chain {
            id: Id(1, from),
            position: Position { replid: replid.into(), offset, ..Position::default() },
            snapshots: vec![Snapshot { offset: from, ..Snapshot::default() }],
            ..Chain::default()
        }
    }

    fn slot(number: u16) -> Slots {
        Slots { owned: vec![(number, number)], ..Slots::default() }
    }

    /// The master `c`, which has slot 10 if the chains are a cluster's, left `b` at 90. That left `a` at 50.
    fn inherit(chains: &mut Vec<Chain>, origin: &str, followed: &[Id]) -> Succession {
        let info = Info::parse(&format!(
            "redoubt_version:1\r\nmaster_replid:c\r\nmaster_replid2:b\r\nsecond_repl_offset:91\r\n\
             backup_histories:b=90,a=50\r\n{origin}"
        ));
        let own = slot(10);
        let slots = chains[0].claims.first().map(|_| &own);
        let successor = Successor { address: "host:1", info: &info, donor: None, slots, time: 999 };
        successor.inherit(chains, &followed.iter().copied().collect())
    }

    #[test]
    fn a_chain_that_only_shares_an_ancestor_stays_as_it_is() {
        for (origin, end, discarded_bytes) in
            [(RESTARTED, 90, 0), (PROMOTED, 90, 0), (PROMOTED, 95, 5)]
        {
            for other in [chain("a", 0, 40), chain("a", 0, 70), chain("a", 55, 200)] {
                let mut chains = vec![other.clone(), chain("b", 60, end)];
                assert_eq!(inherit(&mut chains, origin, &[]), Continues { discarded_bytes });
                assert_eq!(chains[0], other);
                assert_eq!((&*chains[1].position.replid, chains[1].position.offset), ("c", 90));
            }
        }
    }

    #[test]
    fn the_chain_before_a_gap_gets_the_new_id_and_keeps_its_records() {
        let mut chains = vec![chain("b", 55, 60), chain("b", 70, 95)];
        assert_eq!(inherit(&mut chains, PROMOTED, &[]), Continues { discarded_bytes: 5 });
        let ends =
            chains.iter().map(|it| (&*it.position.replid, it.position.offset, it.cuts.len()));
        assert_eq!(Vec::from_iter(ends), [("c", 60, 0), ("c", 90, 1)]);
    }

    #[test]
    fn a_shard_that_is_kept_whole_is_restorable_up_to_its_last_write() {
        let mut chains = vec![Chain { until: 400, ..chain("b", 60, 95) }];
        chains[0].note_slots(100, &slot(10));
        assert_eq!(inherit(&mut chains, RESTARTED, &[]), Behind { end: 400 });
    }

    #[test]
    fn a_master_that_continues_no_chain_changes_none() {
        let mut shard = chain("b", 60, 80);
        shard.note_slots(0, &slot(9));
        let mut split = chain("b", 60, 95);
        split.note_slots(0, &Slots { owned: vec![(9, 10)], ..Slots::default() });
        let after_loss = format!("{PROMOTED}sync_possible_loss_epoch:3\r\n");
        for (before, origin, followed, expected) in [
            (chain("x", 60, 80), PROMOTED, None, Unrelated),
            (shard, PROMOTED, None, Unrelated),
            (split.clone(), PROMOTED, None, Unrelated),
            (split, RESTARTED, None, Unrelated),
            (chain("b", 60, 80), PROMOTED, Some(Id(1, 60)), Premature),
            (chain("b", 60, 95), RESTARTED, None, Behind { end: 0 }),
            (chain("b", 60, 95), &after_loss, None, Behind { end: 0 }),
            (chain("b", 92, 95), PROMOTED, None, Behind { end: 0 }),
            (chain("a", 0, 70), PROMOTED, None, Behind { end: 0 }),
        ] {
            let mut chains = vec![before.clone()];
            assert_eq!(inherit(&mut chains, origin, followed.as_slice()), expected);
            assert_eq!(chains, [before]);
        }
    }
}
