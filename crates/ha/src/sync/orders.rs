//! Commands that change roles, in sync mode. None of them bypasses the record.

use super::{Access, Event};
use crate::{ClientOrder, Ha, lock};
use config::ReplicationMode;
use membership::Promotion;
use replication::FailoverRequest;
use role::Endpoint;
use std::sync::atomic::Ordering::{Acquire, SeqCst};

const FENCED: &str = "FENCED This node is a member of a sync group. Use SENTINEL FAILOVER <name> to change the master, or \
                      CONFIG SET replica-priority 0 to take a replica out of the in-sync set.";

const BLOCKED: &str =
    "FENCED This master is blocked, and that order cannot end the block. See sync_remedy in INFO.";

impl Ha<'_> {
    /// Judges a CONFIG SET of `replication-mode`. A blocked master that cannot change its record would do nothing.
    pub fn check_mode_change(&self, mode: ReplicationMode) -> Result<(), &'static str> {
        if mode != ReplicationMode::Sync && self.has_other_site() {
            return Err("a group with a standby site is always in sync mode");
        }
        let shown = lock(&self.sync.published);
        let is_blocked =
            shown.is_bound && !self.is_replica() && self.sync.access() != Access::Serve;
        // A machine's controller repeats the setting until the record has it.
        match is_blocked && !shown.can_amend && !self.sync.is_machine.load(SeqCst) {
            true if mode != ReplicationMode::Sync => {
                Err("this master cannot change its sync record now; see sync_remedy in INFO")
            }
            _ => Ok(()),
        }
    }

    /// Carries out an operator's REPLICAOF NO ONE on a node with a record.
    fn obey_promotion(&self, promotion: Promotion) -> Result<(), &'static str> {
        self.sync.send(match promotion {
            Promotion::Needless => return Ok(()),
            Promotion::Refuse => return Err(BLOCKED),
            Promotion::TakeOver => Event::TakeOver,
            Promotion::SwitchOff => Event::SwitchOff,
            Promotion::AcceptLoss => Event::AcceptLoss,
            Promotion::Detach => Event::Leave,
        });
        Ok(())
    }

    /// Judges REPLICAOF; `master` is `None` for NO ONE. All stripes are held.
    pub fn check_replicaof_in_sync_mode(
        &self,
        client: u64,
        is_sentinel: bool,
        master: Option<&Endpoint>,
    ) -> Result<(), &'static str> {
        if !self.in_sync().is_on() {
            return Ok(());
        }
        let shown = lock(&self.sync.published).clone();
        let is_same = self.role.ask(|role| role.master() == master);
        let is_appointed = shown.appointment.is_some() && !self.is_replica();
        let is_chosen = shown.report.is_some_and(|report| report.summary.is_chosen);
        // Under `auto`, another make of sentinel is obeyed like an operator.
        let is_sentinel = is_sentinel && (!shown.is_auto || self.is_own_sentinel(client));
        match master {
            None if !is_sentinel && shown.is_bound && (shown.is_auto || is_appointed) => {
                return self.obey_promotion(shown.promotion);
            }
            _ if is_same && (master.is_some() || is_appointed) => return Ok(()),
            _ if !shown.is_bound => {}
            Some(_) if shown.is_auto && !is_sentinel => self.sync.send(Event::Leave),
            // Whatever the address, the handshake admits only an appointed master.
            Some(_) if is_sentinel && !is_appointed && !is_chosen => {}
            _ if shown.is_member || is_sentinel => return Err(FENCED),
            _ => self.sync.send(Event::Leave),
        }
        if master.is_some() && !self.is_replica() {
            self.plane.order_clients(ClientOrder::CloseOthers(client));
        }
        Ok(())
    }

    /// Closes the gate. If that discards writes, pushes about them may still be on their way to it, so every
    /// connection that listens is closed first. All stripes are held.
    pub(super) fn stop_serving(&self, is_demoted: bool) {
        let gate = self.in_sync();
        if gate.is_serving() && !gate.is_drained(&self.log) {
            self.plane.order_clients(ClientOrder::CloseListeners);
        }
        gate.stop(&self.log, is_demoted);
    }

    /// This master is about to become a replica. All stripes are held.
    pub(crate) fn end_tenure(&self) {
        self.stop_serving(true);
        self.sync.access.store(Access::Hold as u8, SeqCst);
        self.plane.wake_gated_workers();
        self.wake_sync();
    }

    /// Limits a FAILOVER to the members.
    pub(crate) fn pick_successor(&self, request: &mut FailoverRequest) -> Result<(), &'static str> {
        let (successors, acks) =
            (lock(&self.sync.published).successors.clone(), self.in_sync().acks());
        let master = self.repl.master.lock();
        let address = |id: &u64| {
            master.announced(acks.iter().rfind(|(_, incarnation, _)| incarnation == id)?.0)
        };
        let is_wanted = |at: &(String, i64)| {
            request
                .target
                .as_ref()
                .is_none_or(|to| to.0.eq_ignore_ascii_case(&at.0) && to.1 == at.1)
        };
        let target =
            successors.iter().filter_map(address).find(is_wanted).filter(|_| !request.force);
        request.target = Some(target.ok_or(
            "FENCED In sync mode FAILOVER needs a target in the in-sync set and a majority of voters, and takes no FORCE.",
        )?);
        Ok(())
    }

    /// `PSYNC … FAILOVER` is about to promote this replica.
    pub(crate) fn accept_handover(&self, offset: Option<u64>) -> Result<(), &'static str> {
        if !self.in_sync().is_on() {
            return Ok(());
        }
        if !lock(&self.sync.published).is_member {
            return Err("FENCED Only a member of the in-sync set can take over.");
        }
        // A master that has written since has given up on this request, and may hold a lease again.
        if offset != Some(self.log.offset() + 1) {
            return Err(
                "FENCED The master's log has changed since it asked this node to take over.",
            );
        }
        self.sync.send(Event::HandedOver);
        Ok(())
    }

    /// A master without a tenure may lack acknowledged writes, and must not pass that on.
    pub(crate) fn check_sync_source(&self) -> Result<(), &'static str> {
        let shown = lock(&self.sync.published);
        if shown.is_bound
            && shown.appointment.is_none()
            && !self.is_replica()
            && !self.repl.is_taking_over.load(Acquire)
        {
            return Err(
                "NOMASTERLINK Can't SYNC: the sync record does not name this node as master",
            );
        }
        Ok(())
    }

    /// Whether CLUSTER FAILOVER TAKEOVER should accept a loss: under `auto` the shard has had no master for a while, and this
    /// node cannot win an election.
    pub fn takeover_accepts_loss(&self) -> bool {
        let shown = lock(&self.sync.published);
        shown.is_auto
            && shown.is_bound
            && shown.is_masterless
            && shown.promotion != Promotion::TakeOver
    }

    /// CLUSTER FAILOVER ACCEPT-LOSS.
    pub fn accept_loss(&self) -> Result<(), &'static str> {
        if !self.in_sync().is_on() {
            return Err("ERR ACCEPT-LOSS applies only in sync mode");
        }
        let trouble = lock(&self.sync.published).trouble.clone();
        if trouble.as_ref().is_some_and(|trouble| trouble.reason == membership::Reason::Loading) {
            return Err("ERR A member is loading its data. Wait for it, or stop it first.");
        }
        if !trouble.is_some_and(|trouble| trouble.may_need_loss()) {
            return Err(
                "ERR This shard has a working master. Stop it first, or use CLUSTER FAILOVER.",
            );
        }
        self.sync.send(Event::AcceptLoss);
        Ok(())
    }
}
