//! The result of a comparison of the copies.

use super::{Health, Id, Sample, show_id};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The result of a round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// Counts the rounds.
    pub serial: u64,
    /// The random number of this one.
    pub round: u64,
    /// The number of the operator's request; 0 for a scheduled round.
    pub ticket: u64,
    /// When it ended, in Unix milliseconds.
    pub ended: u64,
    /// When the last round ended that compared every machine; 0 for never.
    pub completed: u64,
    /// The machine that was the master.
    pub master: Id,
    /// Every active machine.
    pub findings: BTreeMap<Id, Sample>,
    /// The machines that differed from the master when they were last compared.
    pub differing: BTreeSet<Id>,
}

impl Verification {
    /// Whether it replaces `other`.
    pub fn is_after(&self, other: Option<&Verification>) -> bool {
        other.is_none_or(|other| (self.serial, self.round) > (other.serial, other.round))
    }

    /// Whether every machine was compared.
    pub fn is_complete(&self) -> bool {
        self.findings.values().all(Sample::is_digest)
    }

    /// Whether a machine's digest equals the master's; `None` if either has none.
    pub fn agrees(&self, id: Id) -> Option<bool> {
        let digest = |id| self.findings.get(&id).filter(|it| it.is_digest());
        Some(digest(id)? == digest(self.master)?)
    }

    /// The machines that have the digest which most machines have; none if there is no such digest.
    pub fn majority(&self) -> Vec<Id> {
        let with = |digest: &Sample| {
            Vec::from_iter(self.findings.iter().filter(|it| it.1 == digest).map(|it| *it.0))
        };
        let mut parties = self.findings.values().filter(|it| it.is_digest()).map(with);
        parties.find(|party| party.len() > self.findings.len() / 2).unwrap_or_default()
    }

    /// The machines that were compared, and differ from a majority.
    pub fn minority(&self) -> Vec<Id> {
        let majority = self.majority();
        let compared = self.findings.iter().filter(|it| it.1.is_digest()).map(|it| *it.0);
        compared.filter(|id| !majority.is_empty() && !majority.contains(id)).collect()
    }

    /// The same, if that majority includes the master.
    pub fn outvoted(&self) -> Vec<Id> {
        if self.majority().contains(&self.master) { self.minority() } else { Vec::new() }
    }

    /// The result in a sentence.
    pub fn summary(&self) -> String {
        let compared = self.findings.keys().filter(|id| self.agrees(**id).is_some()).count();
        let differing: Vec<String> = self.differing.iter().copied().map(show_id).collect();
        match (self.findings.len(), differing.join(" and ")) {
            (count, none) if none.is_empty() && compared == count => {
                format!("All {count} copies are equal.")
            }
            (count, none) if none.is_empty() => {
                format!("Only {compared} of {count} copies could be compared.")
            }
            (_, ids) => {
                format!("At the last comparison, the data of {ids} differed from the master's.")
            }
        }
    }

    /// Whether this master keeps accepting writes while all of those sync again.
    pub fn can_spare_outvoted(&self, master: &Health) -> bool {
        let left = master.copies.saturating_sub(self.outvoted().len() as u64);
        master.is_serving() && (!master.is_sync || left >= master.min_copies)
    }
}
