//! Evidence that a master has been replaced or has lost data.
//!
//! Writes that such a master acknowledges are lost when it is demoted. So it holds them while the
//! evidence is a suspicion, and refuses them once a replica or a sentinel has reported the loss.

use super::RoleMachine;
use crate::tenure::{DataLoss, NewerReplica, Origin, Tenure};
use crate::{GuardMode, Output, TimeoutFacts, Transition};
use stdx::MonoMs;

/// A master that has run this long is known to the sentinels, and serves whatever a replica holds.
const YOUNG_MS: u64 = 30_000;
/// By this time after the start a watching sentinel has spoken: it reconnects within a second and
/// sends a hello every two.
const FIRST_HELLO_MS: u64 = 6000;
/// How often to check on a replica with newer data. It may have disconnected to become the master,
/// which this node hears a moment later.
const NEWER_REPLICA_CHECK_MS: u64 = 1000;
/// How long it takes to read what arrived during a stall.
const BACKLOG_MS: u64 = 100;

impl RoleMachine {
    /// Shorter stalls are ignored: they hardly allow a failover, and a busy machine causes them.
    pub const STALL_MS: u64 = 1500;

    /// This master was told that it came back empty, and nobody has confirmed it since.
    pub fn came_back_empty(&self) -> bool {
        self.tenure().is_some_and(Tenure::came_back_empty)
    }

    /// The connection of a replica that holds newer data than this master.
    pub fn newer_replica(&self) -> Option<u64> {
        Some(self.tenure()?.newer_replica?.client)
    }

    /// Whether this replica keeps its data when its master comes back empty. `None` while it is too
    /// early to know whether sentinels watch.
    pub fn guards_data(&self, now: MonoMs) -> Option<bool> {
        match self.guard {
            GuardMode::On => Some(true),
            GuardMode::Auto if self.boot.in_cluster || self.boot.record.watched => Some(true),
            GuardMode::Auto if now.since(self.started) < FIRST_HELLO_MS => None,
            GuardMode::Auto | GuardMode::Off => Some(false),
        }
    }

    /// True just after a stall. A sentinel's order that is read now has waited in its socket, and the
    /// sentinel may have given it up.
    pub fn distrusts_orders(&self, now: MonoMs) -> bool {
        self.resumed_at.is_some_and(|at| now.since(at) < BACKLOG_MS)
    }

    pub(super) fn is_young(&self, now: MonoMs) -> bool {
        now.since(self.started) < YOUNG_MS
    }

    pub(super) fn hold_writes(&mut self, now: MonoMs, transition: Transition, why: &str) {
        let is_async = self.appointed.is_none();
        let Some(tenure) = self.tenure_mut().filter(|_| is_async) else { return };
        tenure.hold(now);
        self.count(transition);
        let who = if self.boot.in_cluster { "the cluster" } else { "the sentinels" };
        self.outputs.push_back(Output::Warning(format!(
            "{why} Writes are paused so that {who} can report a newer master."
        )));
    }

    pub(super) fn stalled(&mut self, now: MonoMs, ms: u64) {
        if ms > Self::STALL_MS && self.sentinel_seen {
            self.resumed_at = Some(now);
            let why = format!("This process stalled for {ms} ms.");
            self.hold_writes(now, Transition::HeldAfterStall, &why);
        }
    }

    pub(super) fn reported_empty(
        &mut self,
        now: MonoMs,
        by_replica: bool,
        continues_history: bool,
    ) {
        let is_guarded = self.guard != GuardMode::Off;
        let Some(tenure) = self.tenure_mut().filter(|_| is_guarded) else { return };
        // A master that continues its replicas' history has its data, unless its file was empty.
        if continues_history && tenure.origin != Origin::StartedEmpty {
            if by_replica && self.boot.in_cluster && self.is_young(now) {
                let why = "This master restarted from older data than a replica has.";
                self.hold_writes(now, Transition::HeldForReplica, why);
            }
            return;
        }
        let is_news = tenure.loss == DataLoss::Unknown;
        let report =
            if by_replica { DataLoss::ReportedByReplica } else { DataLoss::ReportedBySentinel };
        tenure.loss = tenure.loss.max(report);
        if is_news {
            self.count(Transition::RefusedAsEmpty);
            self.outputs.push_back(Output::Warning(
                "This master came back empty while its replicas hold data: writes are refused until a \
                 failover, or until REPLICAOF NO ONE confirms it as the master."
                    .into(),
            ));
        }
    }

    pub(super) fn outdated(&mut self, now: MonoMs, client: u64, who: &str) {
        let is_young = self.is_young(now);
        let Some(tenure) = self.tenure_mut().filter(|_| is_young) else { return };
        tenure.newer_replica =
            Some(NewerReplica { client, check_at: now + NEWER_REPLICA_CHECK_MS });
        self.count(Transition::RefusedAsOutdated);
        self.outputs.push_back(Output::Warning(format!(
            "The replica at {who} holds newer data than this master: writes are refused until a sentinel has \
             decided who is the master."
        )));
    }

    pub(super) fn sync_requested(
        &mut self,
        now: MonoMs,
        is_blank: bool,
        would_lose_data: bool,
    ) -> Result<(), &'static str> {
        let is_guarded = self.guard != GuardMode::Off;
        let sentinels_may_act = self.sentinel_seen && self.is_young(now);
        let is_watched = self.is_watched_by_redoubt();
        let Some(tenure) = self.tenure_mut().filter(|_| is_guarded) else { return Ok(()) };
        if would_lose_data && is_watched && !tenure.claimants.is_empty() {
            return Err("NOMASTERLINK Can't SYNC: another node has newer data than this master");
        }
        // An empty copy must not compete with the replica that has the data.
        if is_blank && tenure.loss == DataLoss::ReportedByReplica {
            return Err(
                "NOMASTERLINK Can't SYNC: this master came back empty, and another replica has its data",
            );
        }
        // The sentinels may not have seen this replica either. They get one chance to.
        if would_lose_data
            && sentinels_may_act
            && tenure.origin == Origin::StartedEmpty
            && tenure.loss != DataLoss::Accepted
            && !std::mem::replace(&mut tenure.has_deferred_sync, true)
        {
            let why = "This master started empty, and a replica has data.";
            self.hold_writes(now, Transition::HeldForReplica, why);
            return Err("NOMASTERLINK Can't SYNC before the sentinels have seen this replica");
        }
        Ok(())
    }

    pub(super) fn tenure_timeout(&mut self, now: MonoMs, facts: TimeoutFacts) {
        let Some(tenure) = self.tenure_mut() else { return };
        if let Some(replica) = tenure.newer_replica.filter(|replica| replica.check_at <= now) {
            let check_at = now + NEWER_REPLICA_CHECK_MS;
            tenure.newer_replica =
                facts.newer_replica_connected.then_some(NewerReplica { check_at, ..replica });
        }
        tenure.claimants.retain(|claimant| now < claimant.until);
        let was_held = tenure.is_unconfirmed();
        tenure.unconfirmed.take_if(|hold| hold.until <= now);
        tenure.isolated_until.take_if(|until| *until <= now);
        tenure.replaced.take_if(|replaced| replaced.lapses_at.is_some_and(|at| at <= now));
        if was_held && !tenure.is_unconfirmed() {
            self.count(Transition::HoldExpired);
        }
    }
}
