//! The safety rules that `replication-mode auto` adds: taking back an entry, release, and switching off without voters.
//!
//! **Entry.** Only the proposer of the record that switches the mode on can learn that it is committed, and nobody else builds on
//! it before being told so. The proposer may therefore withdraw it at any time until then.
//!
//! **Release.** A master waits for a member because that member may take over. A member that has no open proposal and gives up its
//! incarnation never will. Whoever knows every record that it knew can stop waiting for it, without asking the voters.

use super::Proposer;
use crate::{Ballot, Id, Member, Record};

/// A node remembers this many of the incarnations that it has given up. Older ones are in no record that counts.
const GIVEN_UP_MAX: usize = 16;

impl Proposer {
    /// Whether this record is an entry or the retraction of one, and is not known to be committed.
    pub fn is_open_entry(&self, record: &Record) -> bool {
        record.is_entry && self.committed().map(Record::stamp) < Some(record.stamp())
    }

    /// Takes back this incarnation's entry, unless that is known to be committed.
    pub fn withdraw_entry(&mut self) {
        let is_own =
            |it: &&Record| it.is_entry && it.is_on && it.ballot.owner == self.me.incarnation;
        if let Some(entry) = self.journal.proposed.last().filter(is_own) {
            self.learn(&switched_off(entry));
        }
    }

    /// Proposes to switch off an open entry whose proposer has not settled it. False unless that entry has been read.
    pub fn retract_entry(&mut self) -> bool {
        let entry = self.read().filter(|record| self.is_open_entry(record));
        let Some((entry, ballot)) = entry.zip(self.attempt()) else { return false };
        self.write(Record { ballot, version: 0, is_entry: true, ..switched_off(entry) });
        true
    }

    /// Gives up every incarnation of this node, which then needs a new one to join again. False while it may become master.
    pub fn release(&mut self) -> bool {
        let may_lead = self.tenure.is_some()
            || !(self.journal.proposed.is_empty() || waived!(ReleaseWithoutProposals));
        if may_lead {
            return false;
        }
        let listed = self.committed().into_iter().flat_map(|record| &record.members);
        let listed = listed.filter(|it| it.node == self.me.node).map(|it| it.incarnation);
        let own = Vec::from_iter(listed.chain(self.covers()));
        let given_up = &mut self.journal.given_up;
        given_up.retain(|id| !own.contains(id));
        given_up.drain(..given_up.len().saturating_sub(GIVEN_UP_MAX));
        for id in own {
            given_up.extend(Some(id).filter(|id| !given_up.contains(id)));
        }
        self.resign();
        true
    }

    /// Takes the incarnations that another node has given up on disk, and that node's [`Proposer::floor`].
    pub fn handle_release(&mut self, floor: Ballot, incarnations: &[Id]) {
        if self.floor() >= floor || waived!(ReleaseToNewerRecord) {
            self.journal.released.extend(incarnations);
            self.forget_old_releases();
        }
    }

    /// Whether this member is known to have given up its incarnation.
    pub fn is_released(&self, member: &Member) -> bool {
        self.journal.released.contains(&member.incarnation)
    }

    pub(super) fn forget_old_releases(&mut self) {
        let journal = &mut self.journal;
        let records = || journal.committed.iter().chain(&journal.proposed).filter(|it| it.is_on);
        journal.released.retain(|id| records().any(|record| record.has_incarnation(*id)));
    }

    /// Whether the committed record names some incarnation of this node as master.
    pub fn is_recorded_master(&self) -> bool {
        let master = self.committed().filter(|record| record.is_on).and_then(Record::master);
        master.is_some_and(|master| master.node == self.me.node)
    }

    /// Switches the record off without the voters. False unless this node is its master, and every other member is released.
    pub fn switch_off(&mut self) -> bool {
        let is_alone = self.awaited().all(|member| member.node == self.me.node);
        (is_alone || waived!(SwitchOffAlone)) && self.force_off(false)
    }

    /// The same without regard to the members, one of which may have taken over. A successor's record outranks this one.
    /// `is_ordered` announces a possible loss even if this node has its data.
    pub fn force_off(&mut self, is_ordered: bool) -> bool {
        let Some(committed) = self.committed().filter(|_| self.is_recorded_master()) else {
            return false;
        };
        let has_data = committed.master().is_some_and(|master| self.holds(master));
        let mut record = switched_off(self.journal.proposed.last().unwrap_or(committed));
        if is_ordered || !has_data {
            record.loss_epoch = record.ballot.epoch;
        }
        self.learn(&record);
        true
    }
}

/// The next version of one of this node's own records.
fn switched_off(record: &Record) -> Record {
    Record { version: record.version + 1, is_on: false, is_entry: false, ..record.clone() }
}
