//! The slots of a cluster shard, and how they pass from one shard's record to another's.
//!
//! Each step is a commit, made after seeing the other shard's previous one:
//!
//! 1. The target *opens* an import, once all its members have the keys.
//! 2. The source *exports* the slots, which it has been holding since the copy ended.
//! 3. The target *takes* them. If the import is no longer running it *aborts*, by dropping the entry.
//! 4. The source drops its entry. After an abort it owns the slots again.
//! 5. The target drops the entry of a taken import.
//!
//! Invariant: no two shards' newest committed records own a slot that has moved this way.

use crate::{Record, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A set of slots, as ascending inclusive ranges that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Slots(pub Vec<(u16, u16)>);

impl Slots {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a slot is in both sets.
    pub fn meets(&self, other: &Slots) -> bool {
        let mut rest = self.clone();
        rest.remove(other);
        rest != *self
    }

    /// Adds the slots of `other`.
    pub fn add(&mut self, other: &Slots) {
        self.0.extend(&other.0);
        self.0.sort_unstable();
        self.0.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1.saturating_add(1);
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
    }

    /// Removes the slots of `other`.
    pub fn remove(&mut self, other: &Slots) {
        for (from, to) in std::mem::take(&mut self.0) {
            let first = other.0.partition_point(|hole| hole.1 < from);
            let mut rest = Some(from);
            for hole in other.0[first..].iter().take_while(|hole| hole.0 <= to) {
                self.0.extend(rest.filter(|rest| *rest < hole.0).map(|rest| (rest, hole.0 - 1)));
                rest = hole.1.checked_add(1);
            }
            self.0.extend(rest.filter(|rest| *rest <= to).map(|rest| (rest, to)));
        }
    }
}

/// Slots that this shard has given up, and whose fate the target decides.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Export {
    /// The migration.
    pub id: String,
    /// Its slots.
    pub slots: Slots,
    /// The target's shard ID.
    pub to: String,
    /// A record of the target with the import open.
    pub opened: Stamp,
    /// The members and voters of that record, who can tell the outcome.
    pub contacts: Vec<String>,
}

/// Slots whose keys this shard has copied.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Import {
    /// The migration.
    pub id: String,
    /// Its slots.
    pub slots: Slots,
    /// The source's shard ID.
    pub from: String,
    /// A record of the source with the export, once the slots are taken.
    pub taken: Option<Stamp>,
}

/// The part of a [`Record`] that only a cluster uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ledger {
    /// The master claims these on the bus, and no other shard's claim takes them away.
    pub owned: Slots,
    /// Exported. They are not served, whatever the bus says.
    pub gone: Slots,
    /// One export at a time.
    pub export: Option<Export>,
    /// Open and taken imports.
    pub imports: Vec<Import>,
    /// Counts contested claims. The commit proves that a master is not outdated before it outbids a rival.
    pub contests: u64,
    /// Nodes that came from a drained shard. They are about to be removed, so they do not raise the automatic minimum.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guests: BTreeSet<String>,
}

/// What a master's cluster machine knows about slots. `export` and `imports` end with their ballot, even if the same node
/// wins the next one: another master may have decided them in between.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Moves {
    /// The slots that the bus gives this node.
    pub routed: Slots,
    /// Added by CLUSTER ADDSLOTS.
    pub assigned: Slots,
    /// Removed by CLUSTER DELSLOTS.
    pub released: Slots,
    /// Held until this export is committed.
    pub export: Option<Export>,
    /// The running imports whose copy is complete. One that is `taken` cannot be cancelled any more.
    pub imports: Vec<Import>,
    /// Committed records of other shards.
    pub records: BTreeMap<String, Record>,
    /// Shards that have left the cluster.
    pub vanished: BTreeSet<String>,
    /// What [`Ledger::guests`] should be, if that is known.
    pub guests: Option<BTreeSet<String>>,
    /// The lowest value of [`Ledger::contests`] that answers every rival.
    pub contests: u64,
}

impl Ledger {
    /// Takes the steps that are due.
    pub fn advance(&mut self, moves: &Moves) {
        self.contests = self.contests.max(moves.contests);
        self.gone.remove(&moves.assigned);
        self.owned.add(&moves.routed);
        self.owned.remove(&moves.released);
        self.advance_export(moves);
        self.advance_imports(moves);
        self.owned.remove(&self.gone);
    }

    fn advance_export(&mut self, moves: &Moves) {
        let Some(export) = self.export.clone() else {
            // The bus may still route slots here that an earlier export has given away.
            let is_owned = |export: &Export| !self.gone.meets(&export.slots);
            self.export = moves.export.clone().filter(is_owned);
            return self.export.iter().for_each(|export| self.gone.add(&export.slots));
        };
        let target = moves
            .records
            .get(&export.to)
            .filter(|record| record.stamp() >= export.opened || waived!(IgnoreOldTarget));
        let import = target
            .and_then(|record| record.ledger.imports.iter().find(|import| import.id == export.id));
        if import.is_some_and(|import| import.taken.is_some()) {
            self.export = None;
        } else if (target.is_some() && import.is_none()) || moves.vanished.contains(&export.to) {
            self.export = None;
            self.acquire(&export.slots);
        }
    }

    fn advance_imports(&mut self, moves: &Moves) {
        self.imports.retain(|import| {
            let Some(taken) = import.taken else { return false };
            let knows_outcome = moves.records.get(&import.from).is_some_and(|source| {
                (source.stamp() > taken || waived!(IgnoreOldSource))
                    && source.ledger.export.as_ref().is_none_or(|export| export.id != import.id)
            });
            !knows_outcome && !moves.vanished.contains(&import.from)
        });
        for import in &moves.imports {
            if self.imports.iter().all(|known| known.id != import.id) {
                self.imports.push(import.clone());
                if import.taken.is_some() {
                    self.acquire(&import.slots);
                }
            }
        }
        self.imports.sort_by(|a, b| a.id.cmp(&b.id));
    }

    fn acquire(&mut self, slots: &Slots) {
        self.owned.add(slots);
        self.gone.remove(slots);
    }

    /// The shards with which a migration is unfinished.
    pub fn partners(&self) -> impl Iterator<Item = &String> {
        self.export
            .iter()
            .map(|export| &export.to)
            .chain(self.imports.iter().map(|import| &import.from))
    }
}

#[cfg(test)]
mod tests {
    use super::{Export, Ledger, Moves, Slots};
    use stdx::Prng;

    /// The canonical ranges of the slots `base + n`, for each bit `n`.
    fn slots(base: u16, bits: u64) -> Slots {
        let all: Vec<u16> = (0..64).filter(|n| bits >> n & 1 == 1).map(|n| base + n).collect();
        Slots(all.chunk_by(|a, b| a + 1 == *b).map(|run| (run[0], run[run.len() - 1])).collect())
    }

    #[test]
    fn slots_that_are_gone_are_not_exported_again() {
        let mut ledger =
            Ledger { owned: slots(0, 0b10), gone: slots(0, 0b01), ..Ledger::default() };
        for (bits, is_exported) in [(0b11, false), (0b10, true)] {
            let export = Export {
                id: "id".into(),
                slots: slots(0, bits),
                to: "shard".into(),
                opened: Default::default(),
                contacts: Vec::new(),
            };
            ledger.advance(&Moves {
                routed: slots(0, 0b11),
                export: Some(export),
                ..Moves::default()
            });
            assert_eq!(ledger.export.is_some(), is_exported);
        }
    }

    #[test]
    fn ranges_behave_like_a_bit_set() {
        let mut prng = Prng::new(1);
        let mut bits =
            || (0..prng.below(12)).fold(0, |bits, _| bits ^ (u64::MAX >> prng.below(64)));
        for base in [0, 16_320, u16::MAX - 63].repeat(1000) {
            let (a, b) = (bits(), bits());
            let (mut sum, mut rest, other) = (slots(base, a), slots(base, a), slots(base, b));
            assert_eq!(sum.meets(&other), a & b != 0);
            sum.add(&other);
            rest.remove(&other);
            assert_eq!((sum, rest), (slots(base, a | b), slots(base, a & !b)));
        }
    }
}
