//! How a master switches the record on.
//!
//! It surveys the voters while it serves. Then it pauses commands, waits until its replicas have the whole log, and proposes a first
//! record that lists them. So the record can survive the master from its first version. If the commit takes too long, the master
//! withdraws the record and serves asynchronously again.
//!
//! A voter that has stored an entry takes no part in asynchronous failovers. If the master fails to settle its entry, another node
//! therefore retracts it.

use super::GIVE_UP_MS;
use crate::agent::election::TURN_MS;
use crate::agent::{Agent, Since};
use crate::{Member, Record, Request};
use stdx::MonoMs;

/// How long the conditions must hold before the first entry, so that processes which start together are all known.
const STEADY_MS: u64 = 500;
/// How long a sentinel may need to find a replica that cannot take part, and to say whether it would promote it.
const DISCOVERY_MS: u64 = 3000;
/// The longest pause of commands.
const PAUSE_MS: u64 = 1000;
/// How much of it a master spends on waiting for more than one replica.
const STRAGGLER_MS: u64 = 100;
/// An entry that is open for this long has lost its proposer.
const ABANDONED_MS: u64 = PAUSE_MS + 200;

#[derive(Clone, Copy, Debug)]
struct Pause {
    since: MonoMs,
    /// The end of the log, once no command can add to it.
    end: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    suited: Since,
    /// How many replicas do not acknowledge as members, and since when that number has not grown.
    others: (usize, Since),
    pause: Option<Pause>,
    /// Entries of this process that have been withdrawn since the last one that succeeded.
    failures: u32,
    /// It has left sync mode or withdrawn an entry, and makes no new attempt before this time.
    not_before: MonoMs,
    open: Since,
    retract_at: MonoMs,
}

impl Agent {
    /// Whether this master must hold commands, because it is switching the record on.
    pub fn is_entering(&self) -> bool {
        self.auto.entry.pause.is_some()
    }

    /// Whether the newest record is an entry that may or may not be committed. No asynchronous failover may begin then.
    pub fn has_open_entry(&self) -> bool {
        self.proposer.newest().is_some_and(|record| self.proposer.is_open_entry(record))
    }

    /// An open entry binds only a node that proposed it before a restart, because that process may have served under it.
    pub(in crate::agent) fn ignores_entry(&self, record: &Record) -> bool {
        let is_inherited = record.ballot.owner != self.proposer.me().incarnation
            && self.proposer.journal().proposed.iter().any(|own| own.stamp() == record.stamp());
        record.is_entry && !is_inherited
    }

    /// In a cluster the replicas begin elections, so an entry counts as committed only once its members have stored it too.
    pub(in crate::agent) fn defers_votes(&self) -> bool {
        self.in_cluster() && self.is_entering() && !self.proposer.journal().proposed.is_empty()
    }

    /// True if `auto` has no committed record that is on.
    pub(super) fn tend_entry(&mut self) -> bool {
        if self.defers_votes() {
            self.count_deferred_votes();
        }
        let (now, is_on) = (self.now, self.proposer.committed().is_some_and(|it| it.is_on));
        let (has_open_entry, entry) = (self.has_open_entry(), &mut self.auto.entry);
        entry.open.track(now, has_open_entry && entry.pause.is_none());
        if is_on {
            *entry = Entry { not_before: now + GIVE_UP_MS, ..Entry::default() };
            return false;
        }
        if let Some(pause) = entry.pause {
            self.continue_entry(pause);
        } else if has_open_entry {
            self.retract_if_due();
        } else if self.facts.auto.is_set && self.record().is_none() {
            self.begin_entry_if_due();
        } else {
            return false;
        }
        true
    }

    fn entry_record(&mut self) -> Record {
        let group = self.proposer.newest().map(|record| record.group);
        Record { is_auto: true, is_entry: true, ..self.new_record(group) }
    }

    fn may_lead_entry(&self) -> bool {
        self.facts.auto.is_set && self.facts.is_master && !self.facts.is_leaving
    }

    fn begin_entry_if_due(&mut self) {
        let is_suited = self.may_lead_entry()
            && self.facts.auto.accepts_writes
            && self.why_not_enter().is_none();
        let others = self.facts.auto.replicas.saturating_sub(self.facts.acks.len());
        let (now, entry) = (self.now, &mut self.auto.entry);
        entry.suited.track(now, is_suited);
        entry.others.1.track(now, std::mem::replace(&mut entry.others.0, others) >= others);
        let is_due = entry.suited.at_least(now, STEADY_MS)
            && (others == 0 || entry.others.1.at_least(now, DISCOVERY_MS))
            && now >= entry.not_before;
        if !is_due {
            self.proposer.end_survey();
        } else if !self.is_surveying() {
            self.survey_if_due();
        } else if let contents = self.entry_record()
            && self.proposer.has_surveyed(&contents)
        {
            self.auto.entry.pause = Some(Pause { since: now, end: None });
        }
    }

    fn continue_entry(&mut self, Pause { since, end }: Pause) {
        let is_unsuited = self.facts.auto.unsuited.is_some() || self.facts.disk_error.is_some();
        let is_superseded = self.proposer.attempt() != Some(self.proposer.highest());
        if self.now.since(since) >= PAUSE_MS
            || !self.may_lead_entry()
            || is_unsuited
            || is_superseded
        {
            return self.abandon_entry();
        }
        let end = end.or(self.facts.auto.is_paused.then_some(self.facts.position.1));
        self.auto.entry.pause = Some(Pause { since, end });
        let Some(end) = end.filter(|_| self.proposer.is_surveying()) else { return };
        if self.why_not_enter().is_some() {
            return self.abandon_entry();
        }
        let has_log =
            |it: &Member| self.facts.acks.get(&it.incarnation).is_some_and(|at| *at >= end);
        let (members, behind): (Vec<_>, Vec<_>) =
            self.first_members().map(|node| node.member.clone()).partition(has_log);
        if !members.is_empty() && (behind.is_empty() || self.now.since(since) >= STRAGGLER_MS) {
            let mut contents = Record { members, ..self.entry_record() };
            contents.ledger.advance(&self.facts.moves);
            self.proposer.found_first(contents);
        }
    }

    fn abandon_entry(&mut self) {
        self.proposer.end_survey();
        self.proposer.withdraw_entry();
        let entry = &mut self.auto.entry;
        (entry.pause, entry.not_before) = (None, self.now + (PAUSE_MS << entry.failures.min(8)));
        entry.failures += 1;
    }

    fn count_deferred_votes(&mut self) {
        let Some(Request::Accept(entry)) = self.proposer.request() else { return };
        let has_stored = |member: &Member| {
            self.polls.get(&member.name).is_some_and(|poll| {
                poll.is_settled
                    && poll.vote.accepted.as_ref().map(Record::stamp) == Some(entry.stamp())
            })
        };
        if entry.members[1..].iter().all(has_stored) {
            self.polls.values().for_each(|poll| self.proposer.handle_vote(&poll.vote));
        }
    }

    fn retract_if_due(&mut self) {
        let entry = &mut self.auto.entry;
        if self.proposer.retract_entry() || !entry.open.at_least(self.now, ABANDONED_MS) {
            return;
        }
        let is_outbid = self.proposer.attempt() != Some(self.proposer.highest());
        if is_outbid && self.now >= entry.retract_at && self.facts.disk_error.is_none() {
            entry.retract_at = self.now + TURN_MS + self.prng.below(TURN_MS);
            self.proposer.campaign();
        }
    }
}
