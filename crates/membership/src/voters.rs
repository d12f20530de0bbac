//! The votes of one process, one for each group, and their file.

use crate::{Id, Poll, Record, Report, Summary, Vote, decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const FORMAT: u32 = 1;

/// A voter's view of one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Voter {
    vote: Vote,
    committed: Option<Record>,
    /// The part of `vote` that is on disk. Nobody hears more.
    #[serde(skip)]
    durable: Vote,
    #[serde(skip)]
    saving: Option<Vote>,
}

impl Voter {
    /// Its state on disk.
    #[expect(clippy::misnamed_getters)] // Nobody may see the unsaved vote.
    pub fn vote(&self) -> &Vote {
        &self.durable
    }

    /// The newest record that it knows to be committed.
    pub fn committed(&self) -> Option<&Record> {
        self.committed.as_ref()
    }

    /// The newest record that it has, committed or not.
    pub fn newest(&self) -> Option<&Record> {
        self.committed.iter().chain(&self.vote.accepted).max_by_key(|record| record.stamp())
    }

    /// Whether the group may be in sync mode.
    pub fn is_on(&self) -> bool {
        let is_open =
            |it: &Record| it.is_entry && self.committed().map(Record::stamp) < Some(it.stamp());
        self.committed().into_iter().chain(self.newest()).any(|it| it.is_on || is_open(it))
    }

    /// Whether the committed record lists this voter.
    pub fn is_seated(&self) -> bool {
        self.committed()
            .is_some_and(|record| record.voters.iter().any(|seat| seat.id == self.vote.id))
    }
}

/// All votes of a process, by master name or shard ID. One write is in progress at a time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Voters {
    format: u32,
    groups: BTreeMap<String, Voter>,
    #[serde(skip)]
    is_dirty: bool,
    #[serde(skip)]
    is_saving: bool,
    #[serde(skip)]
    has_failed: bool,
}

impl Default for Voters {
    fn default() -> Voters {
        Voters {
            format: FORMAT,
            groups: BTreeMap::new(),
            is_dirty: false,
            is_saving: false,
            has_failed: false,
        }
    }
}

impl Voters {
    /// Reads the file.
    ///
    /// # Errors
    /// Why it cannot be used.
    pub fn parse(text: &[u8]) -> Result<Voters, String> {
        let mut voters: Voters = decode(text)?;
        if voters.format != FORMAT {
            return Err(format!(
                "it has format {}, and this release reads {FORMAT}",
                voters.format
            ));
        }
        voters.groups.values_mut().for_each(|voter| voter.durable = voter.vote.clone());
        Ok(voters)
    }

    /// The voter of a group.
    pub fn get(&self, name: &str) -> Option<&Voter> {
        self.groups.get(name)
    }

    /// Creates the voter of a group, unless it exists.
    pub fn open(&mut self, name: &str, id: impl FnOnce() -> Id) {
        if !self.groups.contains_key(name) {
            let vote = Vote { id: id(), ..Vote::default() };
            self.groups.insert(
                name.to_owned(),
                Voter { durable: vote.clone(), vote, committed: None, saving: None },
            );
            self.is_dirty = true;
        }
    }

    /// Forgets groups. That is always safe, because the voter's ID goes with them.
    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        let before = self.groups.len();
        self.groups.retain(|name, _| keep(name));
        self.is_dirty |= self.groups.len() != before;
    }

    /// Takes a node's report. False if the node belongs to another group.
    pub fn handle_report(&mut self, name: &str, report: &Report) -> bool {
        let Some(voter) = self.groups.get_mut(name) else { return false };
        let group = voter.committed().filter(|record| record.is_on).map(|record| record.group);
        if group.zip(report.group).is_some_and(|(ours, its)| ours != its) {
            return false;
        }
        self.is_dirty |=
            report.committed.as_ref().is_some_and(|record| record.update(&mut voter.committed));
        // A late founding record may have the higher ballot, and would replace a group that has acknowledged writes. Its
        // proposer learns of that group from the next poll.
        let is_behind = report.group.is_none() && voter.committed().is_some_and(|it| it.is_on);
        let request = report.request.as_ref().filter(|_| !is_behind);
        self.is_dirty |= request.is_some_and(|request| voter.vote.handle(request));
        true
    }

    /// The voter's part of a poll.
    pub fn poll(&self, name: &str, roster: Vec<Summary>) -> Option<Poll> {
        let voter = self.get(name)?;
        let (vote, committed) = (voter.durable.clone(), voter.committed.clone());
        let cannot_save = self.has_failed;
        Some(Poll { vote, committed, roster, cannot_save, supports_auto: true, ..Poll::default() })
    }

    /// The text to write, if a write is due. Answer with [`Voters::saved`].
    pub fn take_unsaved(&mut self) -> Option<String> {
        if self.is_saving || !std::mem::take(&mut self.is_dirty) {
            return None;
        }
        self.is_saving = true;
        self.groups.values_mut().for_each(|voter| voter.saving = Some(voter.vote.clone()));
        Some(encode(self))
    }

    /// The write has ended.
    pub fn saved(&mut self, is_ok: bool) {
        (self.is_saving, self.has_failed) = (false, !is_ok);
        self.is_dirty |= !is_ok;
        for voter in self.groups.values_mut() {
            if let Some(vote) = voter.saving.take().filter(|_| is_ok) {
                voter.durable = vote;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ballot, Request};

    #[test]
    fn a_voter_of_a_group_takes_no_late_founding_record() {
        let record = |generation, is_on| Record {
            ballot: Ballot { generation, ..Ballot::default() },
            is_on,
            ..Record::default()
        };
        for is_on in [true, false] {
            let mut voters = Voters::default();
            voters.open("group", || 1);
            let committed = Some(record(100, is_on));
            voters.handle_report("group", &Report { committed, ..Report::default() });
            let request = Some(Request::Accept(Box::new(record(101, true))));
            voters.handle_report("group", &Report { request, ..Report::default() });
            let newest = voters.get("group").and_then(Voter::newest).unwrap();
            assert_eq!(newest.ballot.generation, if is_on { 100 } else { 101 });
        }
    }
}
