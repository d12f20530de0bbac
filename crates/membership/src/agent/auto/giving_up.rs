//! When a blocked group goes on without its absent members, and announces a possible loss.
//!
//! It does so only where asynchronous replication would serve, and the remaining data is as good as a failover could expect there.

use super::GIVE_UP_MS;
use crate::agent::election::TURN_MS;
use crate::agent::{Agent, Since};
use crate::{Member, Proposer, Record, Summary, VOTERS_MIN};
use std::cmp::Reverse;

#[derive(Debug, Default)]
pub(super) struct GivingUp {
    /// This process started without a record, and has not seen all members together since.
    may_be_newcomer: bool,
    /// Since when some rule lets the group give up.
    allowed: Since,
    /// Since when this node is the one that should go on.
    chosen: Since,
}

impl GivingUp {
    pub fn new(proposer: &Proposer) -> GivingUp {
        GivingUp { may_be_newcomer: proposer.committed().is_none(), ..GivingUp::default() }
    }
}

impl Agent {
    /// See [`Summary::is_newcomer`].
    pub(in crate::agent) fn is_newcomer(&self) -> bool {
        self.auto.giving_up.may_be_newcomer
            && !self.facts.has_loaded_file
            && self.record().is_some_and(|it| it.is_auto && !it.has_node(self.proposer.me().node))
    }

    /// See [`Summary::gives_up`]. The absent members get at least as long as an asynchronous failover would give them.
    pub(in crate::agent) fn gives_up(&self) -> bool {
        let polls = self.polls.values().chain(self.foreign.values());
        let timeout_ms = polls.map(|poll| poll.down_after_ms).fold(GIVE_UP_MS, u64::max);
        self.auto.giving_up.allowed.at_least(self.now, GIVE_UP_MS)
            && self.auto.leaderless.at_least(self.now, timeout_ms)
    }

    pub(super) fn tend_giving_up(&mut self) {
        let record = self.record().filter(|record| record.is_auto && record.is_on);
        let is_whole =
            record.is_some_and(|it| !self.needed_members(it).iter().any(|it| self.is_absent(it)));
        let is_allowed = match record {
            Some(record) => self.may_give_up(record),
            None => self.may_replace_unknown_group(),
        };
        let is_chosen = match record {
            Some(record) => {
                let best = self.best_survivor(record).map(|node| node.member.incarnation);
                self.nodes().any(|node| node.gives_up) && best == Some(self.facts.incarnation)
            }
            None => self.gives_up(),
        };
        // A proposal that starts a new generation is under way.
        let is_proposing = self.proposer.attempt().is_some_and(|it| {
            it == self.proposer.highest() && it.generation > self.proposer.floor().generation
        });
        let (now, state) = (self.now, &mut self.auto.giving_up);
        state.may_be_newcomer &= !is_whole;
        state.allowed.track(now, is_allowed);
        state.chosen.track(now, is_chosen && !is_proposing && !self.facts.is_leaving);
        if state.chosen.at_least(now, TURN_MS) {
            *state = GivingUp::default();
            self.accept_loss();
        }
    }

    /// Without most voters, a proposal that removes a member cannot commit, so the group still waits for that member.
    fn needed_members<'a>(&'a self, record: &'a Record) -> &'a [Member] {
        let committed = self.proposer.committed().filter(|it| it.is_on && !self.has_quorum());
        let larger = committed.filter(|it| it.members.len() > record.members.len());
        &larger.unwrap_or(record).members
    }

    fn may_give_up(&self, record: &Record) -> bool {
        let absent = self.needed_members(record).iter().filter(|it| self.is_gone(it)).count();
        let is_loading = self.facts.is_loading || self.loading(record).is_some();
        if absent == 0 || is_loading || self.auto.leaderless.0.is_none() {
            return false;
        }
        let are_replaced = self.nodes().filter(|node| node.is_newcomer).count() >= absent;
        if !self.has_quorum() {
            let is_blocked = self.proposer.tenure().is_none() || self.members.stalled.0.is_some();
            return are_replaced && is_blocked && self.available_seats().len() >= VOTERS_MIN;
        }
        let me = self.proposer.me().node;
        let was_member = record.members.iter().any(|member| {
            member.node == me && !self.proposer.journal().given_up.contains(&member.incarnation)
        });
        let may_be_outdated = (self.facts.auto.is_cache || record.excluded.contains(&me))
            && record
                .members
                .iter()
                .all(|member| self.is_absent(member) || self.is_lost(record, member));
        self.election.vacant.0.is_some()
            && !self.nodes().any(|node| holds_any(node, record))
            && (was_member || are_replaced || may_be_outdated)
    }

    /// Whether this master, which serves outside a record, may replace that record because nobody else can serve under it.
    fn may_replace_unknown_group(&self) -> bool {
        let is_hopeless = |poll: &crate::Poll| {
            poll.loading.is_empty()
                && poll.committed.as_ref().is_some_and(|record| {
                    self.facts.auto.is_detached
                        || !poll.roster.iter().any(|it| holds_any(it, record))
                })
        };
        self.facts.is_master
            && self.auto.leaderless.0.is_some()
            && !self.foreign.is_empty()
            && self.foreign.values().all(is_hopeless)
    }

    fn best_survivor(&self, record: &Record) -> Option<&Summary> {
        let is_able = |node: &&Summary| (node.may_lead || node.is_master) && !node.cannot_save;
        self.nodes().filter(is_able).filter(|node| node.known >= self.proposer.floor()).max_by_key(
            |node| {
                (
                    node.tenure.is_some(),
                    holds_any(node, record),
                    self.settings_of(node),
                    node.position,
                    node.has_loaded_file,
                    node.is_master,
                    node.priority.map(Reverse),
                    node.member.incarnation,
                )
            },
        )
    }
}

pub(super) fn holds_any(node: &Summary, record: &Record) -> bool {
    record.members.iter().any(|member: &Member| node.holds(member))
}
