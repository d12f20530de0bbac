//! The driver's part of `replication-mode auto`: probes, what the agent needs to know, and leaving a group.

use super::SyncDriver;
use crate::{Change, ClientOrder, Ha, lock};
use config::{Config, ReplicationMode};
use membership::{AutoFacts, Distance, Reason, Trouble};
use replication::LinkState;
use role::{RoleMachine, Writes};
use stdx::MonoMs;

/// The pause between two probes of the replicas. They also show an idle master that it is cut off.
const PROBE_MS: u64 = 1000;
/// A master that has run asynchronously for this long is no replacement that has yet to hear of its group's record.
const ESTABLISHED_MS: u64 = 30_000;
/// A reason for asynchronous replication is logged once it has lasted this long.
const LASTING_MS: u64 = 5000;

#[derive(Debug, Default)]
pub(in crate::sync) struct Auto {
    boot_id: Option<String>,
    /// See [`Summary::is_detached`](membership::Summary::is_detached).
    pub is_detached: bool,
    /// The node started from data that may lack acknowledged writes, and has neither served nor followed a master since.
    pub may_have_lost_writes: bool,
    probed_at: Option<MonoMs>,
    /// The reason for asynchronous replication, since when it holds, and whether it has been logged.
    reason: Option<(Reason, MonoMs, bool)>,
}

impl Auto {
    pub fn new(boot_id: Option<String>) -> Auto {
        Auto { boot_id, ..Auto::default() }
    }
}

impl SyncDriver {
    pub(super) fn auto_facts(&self, ha: &Ha<'_>, now: MonoMs, config: &Config) -> AutoFacts {
        let is_set = config.replication_mode == ReplicationMode::Auto;
        let was_promoted = ha.role.ask(RoleMachine::origin).map(role::Origin::was_replica);
        let is_established =
            was_promoted.is_some_and(|it| it || now.since(self.loaded_at) >= ESTABLISHED_MS);
        let distances = ha.commit.replicas().round_trips().into_iter();
        let is_suspended = ha.sync.auto.is_suspended(now);
        AutoFacts {
            is_set,
            is_cache: config.is_cache(),
            boot_id: self.auto.boot_id.clone(),
            cannot_join: self.disk_error.is_some() || self.diverged.is_some(),
            is_detached: self.auto.is_detached,
            is_established: is_set && is_established && self.exchange.is_none(),
            accepts_writes: ha.role.writes() == Writes::Serve && ha.plane.write_fault().is_none(),
            is_paused: ha.in_sync().is_on(),
            replicas: ha.repl.master.lock().online_conns().len(),
            distances: distances
                .map(|(id, it)| (id, Distance { is_near: it.is_near, is_prompt: it.is_prompt }))
                .collect(),
            unsuited: is_suspended.then(|| {
                Trouble::new(
                    Reason::Migrating,
                    "An operator is moving slots or changing roles in a way that sync mode does not allow.",
                    "Wait until that has ended.",
                )
            }),
            ..AutoFacts::default()
        }
    }

    /// Runs before the events are taken, so that an order has been carried out before its effect is judged.
    pub(super) fn end_detachment(&mut self, ha: &Ha<'_>) {
        let link = ha.repl.link.lock();
        let follows_appointed = link.link_state() == LinkState::Connected
            && link.introduction().is_some_and(|master| master.appointment.is_some());
        self.auto.is_detached &= !follows_appointed
            && !self.agent.is_bound()
            && !self.agent.has_nothing_to_stay_out_of();
    }

    /// Does what follows from the agent's step.
    pub(super) fn tend_auto(&mut self, ha: &Ha<'_>, now: MonoMs) {
        lock(&ha.sync.auto.own_sentinels).retain(|client| ha.plane.is_connected(*client));
        let me = self.agent.proposer().me().incarnation;
        if self.agent.proposer().journal().given_up.contains(&me) {
            ha.plane.log(2, "Most voters are gone: this replica no longer counts as a copy, so that its master can go on.");
            self.reincarnate(ha);
            self.calling.hurry(now);
            ha.sync.wake();
        }
        if self.agent.is_superseded() || self.calling.is_master_outside(now, self.agent.is_member())
        {
            ha.plane.log(
                3,
                "This replica's sync group has been replaced: following the configured master.",
            );
            self.leave_group(ha, now);
        }
        if ha.sync.auto.is_suspended(now) && ha.in_sync().is_on() {
            // The commands that wait for the record to be off give up after a while.
            ha.plane.order_clients(ClientOrder::Resume);
        }
        self.announce_restart(ha);
        self.probe(ha, now);
        self.log_reason(ha, now);
    }

    /// A master that crashes while its group's record is off may come back with older data, and no failover announces that.
    fn announce_restart(&mut self, ha: &Ha<'_>) {
        let is_serving = !ha.plane.storage().is_loading && ha.role.writes() == Writes::Serve;
        if (is_serving || ha.is_replica())
            && std::mem::take(&mut self.auto.may_have_lost_writes)
            && !ha.is_replica()
            && !ha.in_sync().is_on()
        {
            ha.plane.log(3, "+possible-loss Replication was asynchronous, and this master has restarted from files that may lack its last writes.");
        }
    }

    fn probe(&mut self, ha: &Ha<'_>, now: MonoMs) {
        // Whoever pauses writes may be comparing offsets.
        let is_serving = ha.role.writes() == Writes::Serve && !ha.paused(ha.plane.clocks().1, true);
        let is_due = is_serving && self.auto.probed_at.is_none_or(|at| now.since(at) >= PROBE_MS);
        let is_needed = self.agent.is_auto() && self.agent.is_active() && is_due;
        let is_draining = self.agent.is_entering() && self.agent.proposer().is_surveying();
        if (is_needed || is_draining) && ha.repl.master.lock().probe(ha.now()) {
            self.auto.probed_at = Some(now);
            ha.plane.note(Change::LogGrew);
        }
    }

    /// A server that is alone has nothing to explain.
    fn log_reason(&mut self, ha: &Ha<'_>, now: MonoMs) {
        let why = self.agent.why_asynchronous().filter(|_| ha.repl.master.replica_count() > 0);
        let known = &mut self.auto.reason;
        known.take_if(|(reason, ..)| why.as_ref().is_none_or(|why| why.reason != *reason));
        let Some(Trouble { reason, detail, remedy }) = why else { return };
        let (reason, since, is_logged) = known.get_or_insert((reason, now, false));
        if now.since(*since) >= LASTING_MS && !std::mem::replace(is_logged, true) {
            let text = format!(
                "Replication is asynchronous ({reason}), so a failover can lose writes. {detail} {remedy}"
            );
            ha.plane.log(3, &text);
        }
    }
}
