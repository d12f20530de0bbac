//! The Paxos proposer of a data node.
//!
//! ```text
//!          campaign, seal             a quorum has promised,             claim
//!   Idle ------------------> Reading ---- or all have sealed ----> Read --------> Writing
//!    ^ |                                                                           ^  |
//!    | +---------------------------- amend, found ---------------------------------+  |
//!    +------------------------------ a quorum has accepted ---------------------------+
//! ```
//!
//! A first record is read for too: [`Proposer::survey`] collects promises, and ends if a voter has another node's record.
//!
//! Only a member proposes, and only itself as master. That makes a fence unnecessary: the old master cannot remove the
//! winner any more, so it waits for an acknowledgement that stops with the promotion.
//!
//! The caller keeps these rules:
//!
//! 1. The [`Journal`]'s proposals, seal and releases are on disk before anybody hears of them.
//! 2. A master acknowledges only what all of [`Proposer::awaited`] have applied.
//! 3. Before it proposes a new member, it starts to wait for it and then sees it reach the end of the log.
//! 4. A node follows only a master whose tenure is at least [`Proposer::floor`].

mod auto;

use crate::{Ballot, Id, Member, Record, Request, Seat, Vote};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A node's durable state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Journal {
    /// See [`Member::node`].
    pub node: Id,
    /// The newest record that it knows to be committed.
    pub committed: Option<Record>,
    /// Its own proposals since then.
    pub proposed: Vec<Record>,
    /// It builds on no record below this ballot, unless all members seal again.
    pub seal: Ballot,
    /// The incarnations that it has given up with [`Proposer::release`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<Id>,
    /// The other members' incarnations that they have given up.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub released: BTreeSet<Id>,
}

/// Some voters, each with the record that it has stored if that may be newer than the committed one.
type Revealed = BTreeMap<Id, Option<Record>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Idle,
    Surveying { ballot: Ballot, promised: BTreeSet<Id> },
    Reading { ballot: Ballot, promised: Revealed },
    Sealing { ballot: Ballot, voters: Vec<Seat>, sealed: BTreeMap<Id, Vec<Record>> },
    Writing { record: Box<Record>, accepted: BTreeSet<Id> },
}

/// See the module's documentation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposer {
    journal: Journal,
    me: Member,
    /// Earlier incarnations whose acknowledged writes this one has loaded from a complete file.
    stands_in_for: Vec<Id>,
    newest: Option<Record>,
    highest: Ballot,
    phase: Phase,
    tenure: Option<Ballot>,
    /// How many voters are known to exist, listed or not.
    electorate: usize,
}

impl Proposer {
    /// A node that has just started.
    pub fn new(journal: Journal, incarnation: Id, stands_in_for: Vec<Id>) -> Proposer {
        let records = journal.committed.iter().chain(&journal.proposed);
        let last = records.max_by_key(|record| record.stamp());
        // The voters tell whether a proposal has reached them. Building on a removal that has not would pass over a
        // member that has the data.
        let newest = journal.committed.as_ref().filter(|record| record.is_on).or(last).cloned();
        Proposer {
            me: Member { node: journal.node, incarnation, ..Member::default() },
            highest: last.map_or(journal.seal, |record| record.ballot.max(journal.seal)),
            journal,
            stands_in_for,
            newest,
            phase: Phase::Idle,
            tenure: None,
            electorate: 0,
        }
    }

    /// Checks what holds between any two calls.
    ///
    /// # Errors
    /// The invariant that is broken.
    pub fn invariants(&self) -> Result<(), &'static str> {
        let (committed, proposed) = (self.committed(), &self.journal.proposed);
        let appoints = |ballot| {
            committed.is_some_and(|it| it.is_on && it.ballot == ballot && it.master().is_some())
        };
        let mut ballots = self.tenure.into_iter().chain(self.attempt());
        let stamp = committed.map(Record::stamp);
        let is_journaled = match &self.phase {
            Phase::Writing { record, .. } => proposed.contains(record),
            _ => true,
        };
        let rules = [
            (self.tenure.is_none_or(appoints), "a tenure rests on the committed record"),
            (ballots.all(|it| it.owner == self.me.incarnation), "a node uses only its own ballots"),
            (self.highest >= self.floor(), "the next ballot outranks the committed one"),
            (self.newest().map(Record::stamp) >= stamp, "no older record is built on"),
            (proposed.iter().all(|it| Some(it.stamp()) > stamp), "proposals follow the commit"),
            (is_journaled, "a proposal is in the journal"),
        ];
        rules.into_iter().try_for_each(|(holds, rule)| holds.then_some(()).ok_or(rule))
    }

    /// What belongs on disk.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// This incarnation.
    pub fn me(&self) -> &Member {
        &self.me
    }

    /// Sets [`Member::name`].
    pub fn rename(&mut self, name: &str) {
        name.clone_into(&mut self.me.name);
    }

    /// Sets [`Member::site`].
    pub fn set_site(&mut self, site: &str) {
        site.clone_into(&mut self.me.site);
    }

    /// Says how many voters are known to exist, listed or not.
    pub fn set_electorate(&mut self, count: usize) {
        self.electorate = count;
    }

    /// Whether these voters can decide on a record. Two founders may list different voters, so until a group exists that
    /// takes a majority of the electorate as well, or the whole list if it is shorter.
    fn is_quorum(&self, record: &Record, voters: &BTreeSet<Id>) -> bool {
        let is_founded =
            self.committed().is_some_and(|it| it.is_on) || waived!(CountUnlistedVoters);
        record.is_quorum(|id| voters.contains(&id))
            && (is_founded || voters.len() >= record.voters.len().min(self.electorate / 2 + 1))
    }

    /// The newest record that is known to be committed.
    pub fn committed(&self) -> Option<&Record> {
        self.journal.committed.as_ref()
    }

    /// The newest record heard of, committed or not.
    pub fn newest(&self) -> Option<&Record> {
        self.newest.as_ref()
    }

    /// The highest ballot heard of.
    pub fn highest(&self) -> Ballot {
        self.highest
    }

    /// The ballot under which this node is master.
    pub fn tenure(&self) -> Option<Ballot> {
        self.tenure
    }

    /// The lowest tenure that this node may follow.
    pub fn floor(&self) -> Ballot {
        self.committed().map_or(Ballot::default(), |record| record.ballot)
    }

    /// The incarnations whose acknowledged writes this node holds.
    pub fn covers(&self) -> impl Iterator<Item = Id> {
        let is_kept = |id: &Id| !self.journal.given_up.contains(id) || waived!(ReleaseForGood);
        self.stands_in_for.iter().copied().chain([self.me.incarnation]).filter(is_kept)
    }

    /// Whether this node holds everything that a member has acknowledged.
    pub fn holds(&self, member: &Member) -> bool {
        member.node == self.me.node && self.covers().any(|id| id == member.incarnation)
    }

    /// The other members of every record that a successor may find.
    pub fn awaited(&self) -> impl Iterator<Item = &Member> {
        let proposed = self.journal.proposed.iter().filter(|_| !waived!(AwaitProposed));
        self.journal
            .committed
            .iter()
            .filter(|_| !waived!(AwaitCommitted) || self.journal.proposed.is_empty())
            .chain(proposed)
            .flat_map(|record| &record.members)
            .filter(|member| member.incarnation != self.me.incarnation && !self.is_released(member))
    }

    /// The ballot of the attempt or proposal in progress.
    pub fn attempt(&self) -> Option<Ballot> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Surveying { ballot, .. }
            | Phase::Reading { ballot, .. }
            | Phase::Sealing { ballot, .. } => Some(*ballot),
            Phase::Writing { record, .. } => Some(record.ballot),
        }
    }

    /// What to ask the voters.
    pub fn request(&self) -> Option<Request> {
        match &self.phase {
            Phase::Idle | Phase::Sealing { .. } => None,
            Phase::Surveying { ballot, .. } | Phase::Reading { ballot, .. } => {
                Some(Request::Promise(*ballot))
            }
            Phase::Writing { record, .. } => Some(Request::Accept(record.clone())),
        }
    }

    /// True while the voters of the newest record cannot help this node.
    pub fn is_sealed(&self) -> bool {
        self.newest().is_some_and(|record| record.ballot < self.journal.seal)
    }

    /// The node's data was discarded or damaged.
    pub fn reincarnate(&mut self, incarnation: Id) {
        self.me.incarnation = incarnation;
        self.stands_in_for.clear();
        self.resign();
    }

    /// Ends the tenure and any attempt for good.
    pub fn resign(&mut self) {
        (self.tenure, self.phase) = (None, Phase::Idle);
    }

    /// Takes note of a ballot, so that the next one is higher.
    pub fn see_ballot(&mut self, ballot: Ballot) {
        self.highest = self.highest.max(ballot);
    }

    fn see(&mut self, record: &Record) {
        self.see_ballot(record.ballot);
        if record.update(&mut self.newest) && record.is_on && !waived!(YieldToFirstRecord) {
            self.end_survey();
        }
    }

    /// Takes a voter's durable state.
    pub fn handle_vote(&mut self, vote: &Vote) {
        self.see_ballot(vote.promised);
        vote.accepted.iter().for_each(|record| self.see(record));
        let committed = self.committed().map(Record::stamp);
        match &mut self.phase {
            Phase::Reading { ballot, promised } if vote.promised == *ballot => {
                promised.insert(
                    vote.id,
                    vote.accepted.clone().filter(|it| Some(it.stamp()) > committed),
                );
            }
            Phase::Surveying { ballot, promised } if vote.promised == *ballot => {
                promised.insert(vote.id);
            }
            Phase::Writing { record, accepted }
                if vote.accepted.as_ref().map(Record::stamp) == Some(record.stamp()) =>
            {
                accepted.insert(vote.id);
                let (record, accepted) = (record.clone(), accepted.clone());
                if self.is_quorum(&record, &accepted) || waived!(WriteToQuorum) {
                    self.learn(&record);
                }
            }
            _ => {}
        }
    }

    /// Takes a record that is known to be committed.
    pub fn learn(&mut self, committed: &Record) {
        if self.has_lost_founding_to(committed) {
            self.journal.proposed.clear();
            (self.newest, self.phase) = (None, Phase::Idle);
        }
        self.see(committed);
        if !committed.update(&mut self.journal.committed) {
            return;
        }
        self.journal.proposed.retain(|record| record.stamp() > committed.stamp());
        self.forget_old_releases();
        let is_own = matches!(&self.phase, Phase::Writing { record, .. } if record.stamp() == committed.stamp());
        self.tenure =
            (is_own && committed.is_on && committed.master().is_some()).then_some(committed.ballot);
        if self.attempt() <= Some(committed.ballot) {
            self.phase = Phase::Idle;
        }
    }

    /// Whether another node's record is the first to commit while this node is founding too. ACCEPT-LOSS reads
    /// nothing first, so the proposal may have the higher ballot without the other's writes. It has acknowledged nothing.
    fn has_lost_founding_to(&self, committed: &Record) -> bool {
        let (known, proposed) = (self.committed(), &self.journal.proposed);
        committed.is_on
            && known.is_none_or(|known| !known.is_on && known.stamp() < committed.stamp())
            && !proposed.is_empty()
            && proposed.iter().all(|own| own.stamp() > committed.stamp())
    }

    fn next_ballot(&mut self) -> Ballot {
        self.highest.epoch = self.highest.epoch.saturating_add(1);
        self.highest.owner = self.me.incarnation;
        self.highest
    }

    /// Starts to read the record from its voters.
    pub fn campaign(&mut self) {
        self.phase = Phase::Reading { ballot: self.next_ballot(), promised: Revealed::new() };
    }

    /// Starts to read the record from all its members instead, in order to move it to other voters. Only members propose,
    /// so between them they know every record.
    pub fn seal(&mut self, voters: Vec<Seat>) {
        let ballot = self.next_ballot();
        self.journal.seal = ballot;
        self.journal.proposed.clone().iter().for_each(|record| self.see(record));
        let sealed = BTreeMap::from([(self.me.node, self.journal.proposed.clone())]);
        self.phase = Phase::Sealing { ballot, voters, sealed };
    }

    /// Takes the durable journal of a node that has sealed, and joins its seal if that is higher.
    pub fn handle_seal(&mut self, other: &Journal) {
        other.committed.iter().for_each(|record| self.learn(record));
        self.journal
            .proposed
            .clone()
            .iter()
            .chain(&other.proposed)
            .for_each(|record| self.see(record));
        self.see_ballot(other.seal);
        if other.seal > self.journal.seal.max(self.floor()) {
            (self.journal.seal, self.phase) = (other.seal, Phase::Idle);
        } else if let Phase::Sealing { ballot, sealed, .. } = &mut self.phase
            && other.seal == *ballot
        {
            sealed.insert(other.node, other.proposed.clone());
        }
    }

    /// If the newest record omits this node: one that lists it, and is the newest among a quorum of these voters.
    ///
    /// Once those voters have promised, the omission can never be committed. Paxos lets a proposer use any quorum, so the outcome
    /// is the same as if the other voters' answers had been lost.
    pub(crate) fn older_basis<'a>(
        &'a self,
        stored: &[(Id, Option<&'a Record>)],
    ) -> Option<&'a Record> {
        let lists_me = |record: &Record| record.members.iter().any(|member| self.holds(member));
        let (newest, committed) =
            (self.newest().filter(|it| !lists_me(it))?, self.committed().filter(|it| it.is_on)?);
        let is_basis = |record: &&Record| {
            let has_no_newer = |id| {
                stored.iter().any(|(voter, its)| {
                    *voter == id
                        && (its.map(Record::stamp) <= Some(record.stamp())
                            || waived!(NewestOfQuorum))
                })
            };
            record.stamp() >= committed.stamp()
&& record.ballot >= self.journal.seal
// ACCEPT-LOSS begins a generation without regard to these voters.
&& record.ballot.generation == newest.ballot.generation
&& lists_me(record)
&& record.is_quorum(has_no_newer)
        };
        stored
            .iter()
            .filter_map(|(_, it)| *it)
            .chain([committed])
            .filter(is_basis)
            .max_by_key(|it| it.stamp())
    }

    /// The record to build on, once no lower ballot can commit a newer one.
    pub fn read(&self) -> Option<&Record> {
        let newest = self.newest().filter(|record| Some(record.ballot) < self.attempt())?;
        let is_read = match &self.phase {
            Phase::Reading { promised, .. } => {
                if let Some(basis) = self.older_basis(&Vec::from_iter(
                    promised.iter().map(|(id, it)| (*id, it.as_ref())),
                )) {
                    return Some(basis);
                }
                let promised = &promised.keys().copied().collect();
                let may_ask_voters = !self.is_sealed() || waived!(KeepSeals);
                may_ask_voters && (self.is_quorum(newest, promised) || waived!(ReadFromQuorum))
            }
            Phase::Sealing { sealed, .. } => {
                let committed = self.committed().map(Record::stamp);
                let open =
                    sealed.values().flatten().filter(|record| Some(record.stamp()) > committed);
                let records = open.chain(self.committed()).chain([newest]);
                records
                    .flat_map(|record| &record.members)
                    .filter(|member| !self.is_released(member))
                    .all(|member| sealed.contains_key(&member.node) || waived!(SealAllMembers))
            }
            Phase::Idle | Phase::Surveying { .. } | Phase::Writing { .. } => false,
        };
        is_read.then_some(newest)
    }

    /// Version 0 of the attempt's ballot, with the contents that were read.
    fn successor(&self) -> Option<Record> {
        let is_withdrawable = |it: &Record| it.is_on && self.is_open_entry(it);
        let read = self.read().filter(|it| !is_withdrawable(it) || waived!(SkipOpenEntry))?;
        let mut record =
            Record { ballot: self.attempt()?, version: 0, is_entry: false, ..read.clone() };
        if let Phase::Sealing { voters, .. } = &self.phase {
            (record.voters, record.next_voters) = (voters.clone(), Vec::new());
        }
        Some(record)
    }

    /// Proposes this node as master, with the other members for which `keep` holds. False unless the record has been read
    /// and this node holds a member's data.
    pub fn claim(&mut self, keep: impl Fn(&Member) -> bool) -> bool {
        let is_member = |record: &Record| {
            record.members.iter().any(|member| self.holds(member)) || waived!(OnlyMembersClaim)
        };
        let Some(mut record) = self.successor().filter(is_member) else { return false };
        record.members.retain(|member| !self.holds(member) && keep(member));
        record.members.insert(0, self.me.clone());
        self.write(record);
        true
    }

    /// Proposes `best` as the only member and announces possible loss. False unless the record has been read and each
    /// member `is_lost`: its node has said so, or in a cache an empty node has taken its place. `is_volatile` says
    /// that `best` has no persistence.
    pub fn salvage(
        &mut self,
        best: &Member,
        is_volatile: bool,
        is_lost: impl Fn(&Member) -> bool,
    ) -> bool {
        let is_due = |record: &Record| {
            record.may_salvage(&self.me)
                && (record.members.iter().all(&is_lost) || waived!(SalvageLast))
        };
        let Some(record) = self.successor().filter(is_due) else { return false };
        self.write(Record {
            members: vec![best.clone()],
            loss_epoch: record.ballot.epoch,
            is_cache: record.is_cache && is_volatile,
            ..record
        });
        true
    }

    /// Proposes the next version, if this master has none in progress and `change` changes something. To replace voters,
    /// `change` sets `next_voters`; the version after that completes the replacement.
    pub fn amend(&mut self, change: impl FnOnce(&mut Record)) -> bool {
        let is_free = (self.tenure == Some(self.highest) || waived!(AmendUnchallenged))
            && self.phase == Phase::Idle
            && self.journal.proposed.is_empty();
        let Some(old) = self.committed().filter(|_| is_free) else { return false };
        let mut record = old.clone();
        change(&mut record);
        record.is_entry = false;
        if !old.next_voters.is_empty() {
            (record.voters, record.next_voters) = (old.next_voters.clone(), Vec::new());
        }
        let is_changed = record != *old;
        if is_changed {
            self.write(Record { version: record.version + 1, ..record });
        }
        is_changed
    }

    /// Starts to ask the voters whether a group exists, under a new generation of at least `generation`. The caller knows of
    /// no record that is on.
    pub fn survey(&mut self, generation: u64) {
        self.phase = Phase::Surveying {
            ballot: self.next_generation(generation),
            promised: BTreeSet::new(),
        };
    }

    /// Whether it is asking.
    pub fn is_surveying(&self) -> bool {
        matches!(self.phase, Phase::Surveying { .. })
    }

    /// Withdraws that question.
    pub fn end_survey(&mut self) {
        if self.is_surveying() {
            self.phase = Phase::Idle;
        }
    }

    /// Whether a quorum of this record's voters has answered the survey, so that no rival has committed under a lower ballot,
    /// or still can.
    pub fn has_surveyed(&self, contents: &Record) -> bool {
        matches!(&self.phase, Phase::Surveying { promised, .. }
            if self.is_quorum(contents, promised) || waived!(SurveyFirst))
    }

    /// Proposes a first record with this node as master. False unless it [has surveyed](Proposer::has_surveyed). The record's
    /// other members must have every write that this node has acknowledged.
    pub fn found_first(&mut self, contents: Record) -> bool {
        let ballot = self.attempt().filter(|_| self.has_surveyed(&contents));
        ballot.map(|ballot| self.write_first(ballot, contents)).is_some()
    }

    /// Starts a new generation, at least `generation`, with this node as the only member. Nothing is read, so this promises
    /// nothing about earlier writes.
    pub fn found(&mut self, generation: u64, accepts_loss: bool, contents: Record) {
        let ballot = self.next_generation(generation);
        let loss_epoch = if accepts_loss { ballot.epoch } else { 0 };
        self.write_first(ballot, Record { loss_epoch, ..contents });
    }

    fn next_generation(&mut self, at_least: u64) -> Ballot {
        self.highest.generation = self.highest.generation.saturating_add(1).max(at_least);
        self.next_ballot()
    }

    fn write_first(&mut self, ballot: Ballot, mut contents: Record) {
        contents.members.insert(0, self.me.clone());
        self.write(Record { ballot, version: 0, is_on: true, ..contents });
    }

    fn write(&mut self, record: Record) {
        self.see(&record);
        self.journal.proposed.push(record.clone());
        self.phase = Phase::Writing { record: Box::new(record), accepted: BTreeSet::new() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founder(id: Id, group: Id) -> Proposer {
        let mut founder = Proposer::new(Journal { node: id, ..Journal::default() }, id, Vec::new());
        founder.found(100, false, Record { group, ..Record::default() });
        founder
    }

    #[test]
    fn of_two_founders_in_one_second_the_one_that_commits_wins() {
        for (winner, loser, losers_group) in [(1, 2, 7), (1, 2, 8), (2, 1, 7), (2, 1, 8)] {
            let committed = founder(winner, 7).newest().unwrap().clone();
            let mut loser = founder(loser, losers_group);
            loser.learn(&committed);
            assert_eq!((loser.newest(), loser.request()), (Some(&committed), None));
            assert!(loser.journal().proposed.is_empty());
        }
    }
}
