//! What an operator's REPLICAOF NO ONE does to a node that has a record, and which nodes stay outside a record.
//!
//! Invariant: promoting a node by hand never outranks a master that the voters hear.

use super::GIVE_UP_MS;
use super::giving_up::holds_any;
use crate::Poll;
use crate::agent::{Agent, Service};

/// How a node carries out the order to be a master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Promotion {
    /// It serves already.
    Needless,
    /// It is a member, and campaigns.
    TakeOver,
    /// It is the record's master and cannot reach the voters. It switches the record off.
    SwitchOff,
    /// The group has had no master for a while. It starts a new generation.
    AcceptLoss,
    /// It leaves the group, and serves on its own.
    Detach,
    /// It cannot.
    #[default]
    Refuse,
}

impl Agent {
    /// What the order to be a master would do now.
    pub fn judge_promotion(&self) -> Promotion {
        let (facts, service) = (&self.facts, self.service());
        let Some(record) = self.record().filter(|record| record.is_auto) else {
            return if service == Some(Service::Full) {
                Promotion::Needless
            } else {
                Promotion::Refuse
            };
        };
        let has_master = self.auto.leaderless.0.is_none();
        let has_other_copy = self.roster.values().any(|node| holds_any(node, record));
        let may_switch_off = self.proposer.is_recorded_master() && !self.has_quorum();
        match service {
            Some(Service::Full) => Promotion::Needless,
            Some(_) if may_switch_off && !has_master => Promotion::SwitchOff,
            Some(_) => Promotion::Refuse,
            None if has_master && facts.is_master => Promotion::Refuse,
            None if self.is_member() && self.has_quorum() && !facts.is_linked => {
                Promotion::TakeOver
            }
            None if has_master || facts.is_linked => Promotion::Detach,
            None if may_switch_off && (self.is_member() || !has_other_copy) => Promotion::SwitchOff,
            None if self.is_masterless() => Promotion::AcceptLoss,
            None => Promotion::Detach,
        }
    }

    /// Whether some voters answer, and none has heard another master for a while.
    pub fn is_masterless(&self) -> bool {
        !self.available_seats().is_empty() && self.auto.leaderless.at_least(self.now, GIVE_UP_MS)
    }

    /// Carries out [`Promotion::SwitchOff`].
    pub fn force_off(&mut self) {
        let is_alone = self.may_release() && self.proposer.switch_off();
        if self.may_release() && !is_alone {
            self.proposer.force_off(true);
        }
    }

    /// Whether this node ignores the poll's record. A record that it has had no part in must not stop a master that has been serving.
    pub(in crate::agent) fn stays_out(&self, poll: &Poll) -> bool {
        (self.facts.auto.is_detached || self.facts.auto.is_established)
            && self.record().is_none()
            && !self.is_entering()
            && poll.committed.as_ref().is_some_and(|record| {
                record.is_on && record.is_auto && record.ballot > self.proposer.floor()
            })
    }

    /// Whether voters answer, and none has a record that this node stays out of.
    pub fn has_nothing_to_stay_out_of(&self) -> bool {
        self.foreign.is_empty() && !self.polls.is_empty()
    }

    /// Whether this replica's group has been replaced by one that has a master.
    pub fn is_superseded(&self) -> bool {
        self.may_release()
            && !self.facts.is_master
            && self.auto.displaced.at_least(self.now, GIVE_UP_MS)
    }
}
