//! A group with two sites. The *active* site is the master's, and the other one is the *standby* site.
//!
//! A master admits members and seats voters only in its own site. The one exception is the target of a switch. After any change
//! of master, the same rule moves the seats to the new master's site, and then drops the other site's members.

use super::Agent;
use crate::{Id, Member, Poll, Reason, Record, Summary, Trouble};
use std::collections::BTreeSet;

/// What only the node of a machine needs.
#[derive(Clone, Debug, Default)]
pub struct SiteFacts {
    /// See [`Member::site`].
    pub name: String,
    /// This node is part of a machine, whose operators use `redoubt group`.
    pub is_machine: bool,
    /// An operator is about to make this node the master, so it asks to be a member although it is in the standby site.
    pub is_switch_target: bool,
    /// The node from which it is getting the stream or a full sync.
    pub upstream: Option<(String, u16)>,
}

impl Agent {
    /// Whether this node is in the standby site, and takes no part in a switch.
    pub fn is_standby(&self) -> bool {
        self.record().is_some_and(|record| record.site() != self.facts.site.name)
            && !self.is_member()
            && !self.facts.site.is_switch_target
    }

    /// The incarnations that this master neither waits for nor would admit, because of their site. Empty on any other node.
    pub fn standbys(&self) -> BTreeSet<Id> {
        let Some(record) = self.proposer.tenure().and(self.proposer.committed()) else {
            return BTreeSet::new();
        };
        let distant = self.roster.iter().filter(|it| !it.1.may_join_in(&self.facts.site.name));
        distant.map(|(id, _)| *id).filter(|id| !record.has_incarnation(*id)).collect()
    }

    pub(super) fn is_local(&self, member: &Member) -> bool {
        member.site == self.facts.site.name
    }

    /// Whether a voter's word that the master is down counts. A standby's says only that the link is cut.
    pub(super) fn may_judge_master(&self, poll: &Poll) -> bool {
        self.proposer.committed().is_none_or(|record| {
            poll.site == record.site() || record.seats().any(|seat| seat.id == poll.vote.id)
        })
    }

    /// Whether a master should stop waiting for this member because of its site. While the other site has the seats, its members
    /// stay, so that it can still take over without a loss.
    pub(super) fn is_left_in_other_site(&self, member: &Member, record: &Record) -> bool {
        let is_local_voter = |id| {
            self.polls.values().any(|poll| poll.vote.id == id && poll.site == self.facts.site.name)
        };
        !self.is_local(member)
            && !self.roster.get(&member.incarnation).is_some_and(|node| node.is_switch_target)
            && record.next_voters.is_empty()
            && record.is_quorum(is_local_voter)
    }

    pub(super) fn why_standby(&self) -> Option<Trouble> {
        (self.is_standby() && !self.facts.is_master).then(|| {
            Trouble::new(
                Reason::Standby,
                "This replica is in the standby site, so no write waits for it.",
                "`redoubt group status` shows how far behind it is.",
            )
        })
    }
}

impl Summary {
    /// Whether a master in this site may admit the node.
    pub(super) fn may_join_in(&self, site: &str) -> bool {
        self.member.site == site || self.is_switch_target
    }
}
