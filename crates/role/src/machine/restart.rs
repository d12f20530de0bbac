//! Which role a node starts in, and what it records for the next start.

use super::{RoleMachine, State};
use crate::record::role_text;
use crate::{Assignment, Boot, Demotion, Origin, Output, Remember, TimeoutFacts, Transition};
use std::net::IpAddr;
use stdx::MonoMs;

/// How long to wait for the recorded master or a sentinel. Both may be gone for good.
const RECORDED_MASTER_MS: u64 = 15_000;
/// After this long without a sentinel, the node no longer counts as watched.
const WATCHED_MS: u64 = 3_600_000;

/// A start that is still provisional. The deadline is set once the data is loaded.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recovery {
    None,
    /// The node took the recorded role.
    Recorded(Option<MonoMs>),
    /// The node took the configured role, but its data may be newer than that master's.
    Moved,
}

impl Recovery {
    pub fn deadline(self) -> Option<MonoMs> {
        match self {
            Recovery::None | Recovery::Moved => None,
            Recovery::Recorded(until) => until,
        }
    }
}

impl RoleMachine {
    /// True if a replica must keep its data until a sentinel has picked the master.
    pub fn awaits_decision(&self) -> bool {
        matches!(self.recovery, Recovery::Moved)
    }

    /// True if [`RoleMachine::handle_timeout`] would change the role, and so needs all stripe locks.
    pub fn timeout_changes_role(&self, now: MonoMs, facts: TimeoutFacts) -> bool {
        self.boot.configured.is_some() && self.has_lost_recorded_master(now, facts)
    }

    fn has_lost_recorded_master(&self, now: MonoMs, facts: TimeoutFacts) -> bool {
        matches!(self.recovery, Recovery::Recorded(Some(until)) if until <= now)
            && matches!(self.state, State::Replica { .. })
            && !facts.master_answered
            && !self.sentinel_seen
    }

    pub(super) fn start(&mut self, boot: Boot) {
        let assignment = boot.record.assignment.as_ref().filter(|assignment| {
            boot.remember != Remember::Never && assignment.applies_to(&boot.configured, boot.port)
        });
        let (role, recovery, transition) = match assignment {
            Some(Assignment { role, .. }) if boot.has_same_address => {
                self.outputs.push_back(Output::Notice(format!(
                    "This node starts in its last role ({}), from its role file, until a sentinel decides.",
                    role_text(role)
                )));
                (role, Recovery::Recorded(None), Transition::StartedAsRecorded)
            }
            Some(_) => (&boot.configured, Recovery::Moved, Transition::StartedAtNewAddress),
            None => (&boot.configured, Recovery::None, Transition::StartedAsConfigured),
        };
        if let Some(master) = role {
            self.become_replica(master.clone(), Demotion::AtStart);
        }
        (self.boot, self.recovery) = (boot, recovery);
        self.count(transition);
    }

    pub(super) fn loaded(&mut self, now: MonoMs, has_keys: bool) {
        if let Recovery::Recorded(until) = &mut self.recovery {
            *until = Some(now + RECORDED_MASTER_MS);
        }
        if let Some(tenure) = self.tenure_mut().filter(|_| !has_keys) {
            tenure.origin = Origin::StartedEmpty;
        }
        self.await_sentinels(now);
        if self.boot.record.watched {
            let why = "Sentinels monitored this master before it restarted.";
            self.hold_writes(now, Transition::HeldAfterRestart, why);
        }
    }

    pub(super) fn restart_timeout(&mut self, now: MonoMs, facts: TimeoutFacts) {
        if self.unwatched_at().is_some_and(|at| at <= now) {
            self.boot.record.watched = false;
        }
        if self.recovery.deadline().is_none_or(|until| now < until) {
            return;
        }
        if self.has_lost_recorded_master(now, facts) {
            self.fall_back();
        }
        self.recovery = Recovery::None;
    }

    /// Looks for the group at the configured master. Silence says nothing about whose data is newer, so the node keeps its data,
    /// and never promotes itself.
    fn fall_back(&mut self) {
        let Some(master) = self.boot.configured.clone() else {
            return self.outputs.push_back(Output::Warning(
                "No contact with the last master or any sentinel. This node stays a replica, because that master may have \
                 newer data. If it is gone for good, run REPLICAOF NO ONE here."
                    .into(),
            ));
        };
        self.outputs.push_back(Output::Notice(
            "No contact with the last master or any sentinel: trying the configured master.".into(),
        ));
        self.count(Transition::FellBackToConfigured);
        self.become_replica(master, Demotion::Ordered);
        self.outputs.push_back(Output::KeepData);
    }

    pub(super) fn unwatched_at(&self) -> Option<MonoMs> {
        (self.boot.record.watched && !self.sentinel_seen).then(|| self.started + WATCHED_MS)
    }

    pub(super) fn record_role(&mut self, address: IpAddr) {
        match self.boot.remember {
            Remember::Never => return,
            Remember::WhenWatched if !self.sentinel_seen => return,
            Remember::WhenWatched | Remember::Always => {}
        }
        let (configured, role) = (self.boot.configured.clone(), self.master().cloned());
        if role == configured {
            return self.clear_assignment();
        }
        self.boot.record.assignment = Some(Assignment { configured, role, address });
        self.outputs.push_back(Output::Persist);
    }

    /// Outside a container, an operator who restores the configured role sends no CONFIG REWRITE.
    pub(super) fn role_changed(&mut self) {
        if self.boot.remember == Remember::WhenWatched
            && self.master() == self.boot.configured.as_ref()
        {
            self.clear_assignment();
        }
    }

    pub(super) fn clear_assignment(&mut self) {
        if self.boot.record.assignment.take().is_some() {
            self.outputs.push_back(Output::Persist);
        }
    }
}
