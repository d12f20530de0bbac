//! When a Sentinel group that has lost most of its voters returns to asynchronous replication.
//!
//! Each replica releases its master, and the master then switches the record off. A cluster does neither, because it stops without
//! most of its masters in any mode.

use super::GIVE_UP_MS;
use crate::agent::{Agent, Since};
use crate::{CALL_VALID_MS, Call, Record};
use stdx::MonoMs;

/// How long a replica that shuts down waits to hear that its master is shutting down too.
const STOPPING_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Release {
    /// Since when the voters cannot commit.
    without_voters: Since,
    /// This replica has released its master since then.
    is_done: bool,
    /// When the record's master last called, and whether it can go on with its data.
    master_called: Option<(MonoMs, bool)>,
}

impl Agent {
    /// Whether the record is one that its members may switch off among themselves.
    pub fn may_release(&self) -> bool {
        !self.in_cluster() && self.proposer.committed().is_some_and(|it| it.is_on && it.is_auto)
    }

    /// Whether this node must call the others, because the voters cannot commit.
    pub fn needs_release(&self) -> bool {
        self.auto.release.without_voters.0.is_some()
    }

    /// Adds what `auto` says in a call. Releases are left out unless `is_saved` says that the journal has them on disk.
    pub fn complete_call(&self, call: Call, is_saved: bool) -> Call {
        let proposer = &self.proposer;
        let master = proposer.committed().and_then(Record::master);
        let master = master.filter(|_| proposer.is_recorded_master() && self.facts.is_master);
        Call {
            is_auto: self.may_release(),
            floor: proposer.floor(),
            released: if is_saved { proposer.journal().given_up.clone() } else { Vec::new() },
            master_has_data: master.map(|it| proposer.holds(it) && !self.facts.is_stopping),
            ..call
        }
    }

    /// Takes a call of another data node.
    pub fn handle_call(&mut self, now: MonoMs, call: &Call) {
        if !self.may_release() || call.group != self.group() {
            return;
        }
        self.proposer.handle_release(call.floor, &call.released);
        if let Some(has_data) = call.master_has_data.filter(|_| call.floor >= self.proposer.floor())
        {
            self.auto.release.master_called = Some((now, has_data));
        }
    }

    /// Takes the record with which another node has answered a call. Only a replica does: a node that is a master by its
    /// configuration would serve beside the one that has switched the record off.
    pub fn handle_switched_off(&mut self, record: &Record) {
        if !record.is_on && Some(record.group) == self.group() && !self.facts.is_master {
            self.proposer.learn(record);
        }
    }

    pub(super) fn tend_release(&mut self) {
        let (now, is_stuck) = (self.now, self.may_release() && !self.has_quorum());
        let (is_member, release) = (self.is_member(), &mut self.auto.release);
        release.without_voters.track(now, is_stuck);
        release.is_done &= is_stuck;
        let is_due = release.without_voters.at_least(now, GIVE_UP_MS);
        // A replica keeps its claim unless the master is known to be able to go on.
        let called = release.master_called.filter(|(at, _)| now.since(*at) < CALL_VALID_MS);
        let has_master = called.map_or(self.facts.is_linked, |(_, goes_on)| goes_on || !is_member);
        let is_stopping =
            self.facts.is_stopping && release.without_voters.at_least(now, STOPPING_MS);
        if self.facts.is_master {
            if is_due && !self.facts.is_leaving {
                self.proposer.switch_off();
            }
        } else if (is_due || is_stopping) && has_master && !release.is_done {
            release.is_done = self.proposer.release();
        }
    }
}
