//! The last steps of an atomic slot migration in sync mode. They replace giving and claiming; see [`membership::Ledger`].

use super::{set_of, shard_of};
use crate::api::{LogLevel, Now};
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::moves::Fate;
use crate::ops::{Refused, refuse};
use crate::slots::SlotSet;
use membership::{Export, Import, Ledger, Moves, Record, Slots};
use std::collections::BTreeSet;

/// How long commands wait for exported slots before they get `CLUSTERDOWN`.
const DOUBT_MS: u64 = 3000;

impl Cluster {
    /// Whether this master can take part in a migration.
    pub(crate) fn check_migration(&self) -> Result<(), Refused> {
        match self.sync.state.is_on && !self.sync.state.is_serving {
            true => refuse(
                "the sync record does not name this node as master yet: see sync_reason in INFO",
            ),
            false => Ok(()),
        }
    }

    pub(crate) fn is_exporting(&self) -> bool {
        self.sync.moves.export.is_some()
            || self.sync.state.record.as_ref().is_some_and(|record| record.ledger.export.is_some())
    }

    pub(crate) fn is_importing(&self) -> bool {
        !self.sync.moves.imports.is_empty()
    }

    /// Exported slots, and whether commands still wait for them.
    pub(crate) fn exported(&self) -> (&SlotSet, bool) {
        (&self.sync.withheld.0, self.sync.withheld.1.is_some())
    }

    /// At the target: every member has the keys, and the source holds the slots.
    pub fn open_import(&mut self, id: &NodeId) -> Result<(), Refused> {
        self.check_migration()?;
        let running = self.moves.incoming.get(id).filter(|import| import.fate == Fate::Open);
        let Some((import, source)) =
            running.and_then(|import| Some((import, self.find(&import.from)?)))
        else {
            return refuse("the migration no longer exists");
        };
        let (slots, from) = (Slots(import.slots.ranges()), shard_of(self.node(source)));
        self.sync.moves.imports.push(Import { id: id.to_string(), slots, from, taken: None });
        Ok(())
    }

    /// Takes a committed record of another shard.
    pub fn take_shard_record(&mut self, now: Now, shard: String, record: &Record) {
        let is_old =
            self.sync.moves.records.get(&shard).is_some_and(|known| known.stamp() > record.stamp());
        if !self.sync.state.leads || is_old {
            return;
        }
        let id_of = |text: &str| NodeId::parse(text.as_bytes());
        for import in record.ledger.imports.iter().filter(|import| import.taken.is_none()) {
            // From here the hold has no time limit.
            let Some(held) = id_of(&import.id).and_then(|id| self.moves.outgoing.remove(&id))
            else {
                continue;
            };
            let contacts = record
                .members
                .iter()
                .map(|member| &member.name)
                .chain(record.seats().map(|seat| &seat.name));
            self.sync.moves.export = Some(Export {
                id: import.id.clone(),
                slots: Slots(held.slots.ranges()),
                to: shard.clone(),
                opened: record.stamp(),
                contacts: contacts.cloned().collect(),
            });
            held.slots.iter().for_each(|slot| self.sync.withheld.0.insert(slot));
            self.sync.withheld.1 = Some(now.mono + DOUBT_MS);
        }
        if let Some(export) = &record.ledger.export
            && let Some(import) =
                self.sync.moves.imports.iter_mut().find(|import| import.id == export.id)
            && let Some(running) = id_of(&export.id).and_then(|id| self.moves.incoming.get_mut(&id))
            && running.fate == Fate::Open
        {
            (import.taken, running.fate) = (Some(record.stamp()), Fate::Taking);
        }
        self.sync.moves.records.insert(shard, record.clone());
    }

    /// Forgets the steps that are committed, or all of them if the tenure that began them `has_ended`.
    pub(super) fn settle_migrations(&mut self, ledger: &Ledger, has_ended: bool) {
        if has_ended {
            self.sync.moves = Moves::default();
            self.moves.outgoing.clear();
            self.view_version += 1;
        }
        for (id, running) in
            self.moves.incoming.iter_mut().filter(|(_, running)| running.fate != Fate::Won)
        {
            let is_taken = |import: &Import| import.id == id.as_str() && import.taken.is_some();
            if self.sync.state.leads && ledger.imports.iter().any(is_taken) {
                (running.fate, running.closing) = (Fate::Won, false);
            } else if has_ended {
                (running.fate, running.closing) = (Fate::Lost, false);
            }
        }
        let mine = self.slots_of(self.me);
        // A target that took the slots and passed them on has left too, but then somebody claims them.
        let is_settled = self.now.mono.since(self.sync.changed_at)
            > self.options.node_timeout.saturating_mul(2)
            && self.sync.rivals.is_empty()
            && self.nodes.values().all(|node| !node.doubtful() || !node.is_master());
        let has_left = |shard: &&String| {
            is_settled && self.nodes.values().all(|node| shard_of(node) != **shard)
        };
        let vanished: BTreeSet<String> = ledger.partners().filter(has_left).cloned().collect();
        if let Some(Export { to, .. }) = ledger.export.as_ref().filter(|_| self.sync.state.leads)
            && vanished.contains(to)
            && !self.sync.moves.vanished.contains(to)
        {
            let line = format!(
                "+possible-loss Shard {to} was forgotten during a migration to it. Taking the slots back, without any writes that it accepted."
            );
            self.log(LogLevel::Warning, line);
        }

        let (moves, incoming) = (&mut self.sync.moves, &self.moves.incoming);
        (moves.routed, moves.vanished) = (Slots(mine.ranges()), vanished);
        moves.export.take_if(|export| ledger.export.as_ref() == Some(export));
        moves.imports.retain(|import| {
            incoming.iter().any(|(id, running)| {
                id.as_str() == import.id && matches!(running.fate, Fate::Open | Fate::Taking)
            })
        });
        moves.records.retain(|shard, _| ledger.partners().any(|partner| partner == shard));
        moves.assigned.remove(&ledger.owned);
        let mut done = moves.released.clone();
        done.remove(&ledger.owned);
        moves.released.remove(&done);
        self.withhold(ledger, &mine);
    }

    /// Stops serving and advertising the slots that have been exported.
    fn withhold(&mut self, ledger: &Ledger, mine: &SlotSet) {
        let mut withheld = set_of(&ledger.gone);
        let advertised: Vec<u16> = withheld
            .iter()
            .filter(|slot| mine.contains(*slot) && !self.unclaimed.contains(*slot))
            .collect();
        if !advertised.is_empty() {
            advertised.into_iter().for_each(|slot| self.unclaimed.insert(slot));
            self.changed(false);
        }
        if let Some(export) = &self.sync.moves.export {
            set_of(&export.slots).iter().for_each(|slot| withheld.insert(slot));
        }
        let withheld = (withheld, self.sync.withheld.1.filter(|until| self.now.mono < *until));
        if withheld != self.sync.withheld {
            self.sync.withheld = withheld;
            self.view_version += 1;
        }
    }
}
