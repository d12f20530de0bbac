//! When a group gets a record that builds on no earlier one.
//!
//! Nothing in an empty node or a new voter shows whether a group exists already. So a node that starts without a record
//! founds one only if the voters have listened for [`Call`](crate::Call)s, and every node that they know has said that it has
//! no record either. If the survivors could not be heard in time, the empty group stops when they are.

use super::election::{GATHER_MS, TURN_MS};
use super::{Agent, Since};
use crate::call::LISTEN_MS;
use crate::{Reason, Record, Trouble};
use stdx::MonoMs;

/// What a supervisor knows about the first master of a group that begins with data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mandate {
    /// Nothing.
    #[default]
    Usual,
    /// It is not this node.
    Withheld,
    /// It is this node, and there is no earlier group to listen for.
    Granted {
        /// How many voters to wait for.
        voters: usize,
    },
}

#[derive(Debug, Default)]
pub(super) struct Founding {
    /// Since when enough voters have been up.
    listening: Since,
    voters: usize,
    /// Since when the number of voters has not grown.
    steady: Since,
    /// The earliest start of the next survey, so that rivals do not keep outbidding each other.
    survey_at: MonoMs,
}

impl Agent {
    /// Starts a new generation with this node's data and the voters that it can reach.
    pub fn accept_loss(&mut self) {
        self.polls.append(&mut self.foreign);
        if self.record().is_none() {
            // Otherwise the next poll would look like a rival's first record.
            self.polls
                .values()
                .flat_map(|poll| &poll.committed)
                .for_each(|it| self.proposer.learn(it));
        }
        let known = self.polls.values().filter_map(|poll| poll.committed.as_ref());
        let group =
            known.max_by_key(|record| record.stamp()).or(self.record()).map(|record| record.group);
        for poll in self.polls.values() {
            self.proposer.see_ballot(poll.vote.promised);
            poll.newest().iter().for_each(|record| self.proposer.see_ballot(record.ballot));
        }
        let ledger = self.record().map(|record| record.ledger.clone()).unwrap_or_default();
        let mut contents = Record { ledger, is_auto: self.is_auto(), ..self.new_record(group) };
        if let Some(record) = self.record().filter(|it| it.is_auto && self.has_quorum()) {
            contents.voters.clone_from(&record.voters);
        }
        if !contents.voters.is_empty() {
            self.proposer.found(self.facts.unix_secs, true, contents);
        }
    }

    pub(super) fn new_record(&mut self, group: Option<u64>) -> Record {
        let (group, voters) =
            (group.unwrap_or_else(|| self.prng.next_u64()), self.available_seats());
        Record { group, voters, min_copies: self.facts.min_copies, ..Record::default() }
    }

    /// How many voters the first record needs.
    pub(super) fn first_voters(&self) -> usize {
        match self.facts.mandate {
            Mandate::Granted { voters } => voters,
            _ => self.fewest_voters(),
        }
    }

    pub(super) fn watch_voters(&mut self) {
        let (now, voters) = (self.now, self.available_seats().len());
        let known = self.polls.values().map(|poll| poll.peers.len() + 1).max();
        self.proposer.set_electorate(known.unwrap_or(0));
        let (needed, founding) = (self.first_voters(), &mut self.founding);
        founding.listening.track(now, voters >= needed);
        founding.steady.track(now, std::mem::replace(&mut founding.voters, voters) >= voters);
    }

    /// Whether this node or a voter has only just started, so that more are likely to follow.
    pub(super) fn is_gathering(&self) -> bool {
        !self.founding.steady.at_least(self.now, GATHER_MS)
    }

    /// In a cluster, the shard's other nodes are known and must have answered instead.
    fn may_replace_a_group(&self) -> bool {
        self.facts.needs_record && !self.in_cluster() && self.facts.mandate == Mandate::Usual
    }

    fn is_empty_founder(&self) -> bool {
        self.may_replace_a_group() && !self.facts.has_loaded_file
    }

    /// Why no first record may be written, whatever the voters.
    pub(super) fn obstacle(&self) -> Option<Trouble> {
        let mut unheard = self.polls.values().flat_map(|poll| &poll.unheard);
        let unheard = unheard.next().filter(|_| self.is_empty_founder()).map(|address| {
            Trouble::new(
                Reason::NoRecord,
                &format!("The sentinels know the node {address}, which may hold a sync record and has not answered."),
                "Start it. If it is gone for good, run SENTINEL RESET on each sentinel.",
            )
        });
        self.facts.obstacle.clone().or(unheard)
    }

    pub(super) fn write_first_record(&mut self) {
        let agreeing = self.polls.values().filter(|poll| poll.is_master).count();
        let is_master = self.facts.is_master && (self.in_cluster() || agreeing == self.polls.len());
        let listen_ms = if self.may_replace_a_group() { LISTEN_MS } else { 0 };
        let is_due = self.facts.mandate != Mandate::Withheld
            && self.now.since(self.started) >= GATHER_MS
            && self.founding.listening.at_least(self.now, listen_ms);
        if !(self.facts.wants_sync && is_master && is_due && self.obstacle().is_none()) {
            self.proposer.end_survey();
        } else if self.is_surveying() {
            let contents = self.new_record(self.proposer.newest().map(|record| record.group));
            self.proposer.found_first(Record { began_empty: self.is_empty_founder(), ..contents });
        } else {
            self.survey_if_due();
        }
    }

    /// Whether this node is asking the voters whether a group exists, and nobody has outbid it.
    pub(super) fn is_surveying(&self) -> bool {
        self.proposer.is_surveying() && self.proposer.attempt() == Some(self.proposer.highest())
    }

    pub(super) fn survey_if_due(&mut self) {
        if self.now >= self.founding.survey_at {
            self.founding.survey_at = self.now + TURN_MS + self.prng.below(TURN_MS);
            self.proposer.survey(self.facts.unix_secs);
        }
    }

    /// A survivor of the group in whose place this one was founded.
    pub(super) fn survivor(&self) -> Option<&str> {
        let polled = self.polls.values().map(|poll| &poll.survivor);
        let relayed = self.roster.values().map(|node| &node.survivor);
        let mut heard = [&self.facts.survivor].into_iter().chain(polled).chain(relayed).flatten();
        heard.next().filter(|_| self.record().is_some_and(|it| it.began_empty)).map(String::as_str)
    }

    /// What both sides of a split report.
    pub(super) fn why_split(&self) -> Option<Trouble> {
        let detail = match (self.survivor(), &self.facts.usurper) {
            (Some(at), _) => format!(
                "This group began empty while the older group of {at} could not be reached, and has stopped."
            ),
            (None, Some(at)) => format!("A second group has begun empty at {at}, and has stopped."),
            (None, None) => return None,
        };
        Some(Trouble::new(
            Reason::SplitGroup,
            &detail,
            "To keep the older data, stop the new group's nodes and sentinels, delete their redoubt-*, RDB and AOF files, and start them. To keep the new data, do that to the older group's nodes.",
        ))
    }
}
