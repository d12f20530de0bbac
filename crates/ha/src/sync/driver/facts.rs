//! Reads the state of the node for the agent.

use super::SyncDriver;
use crate::{Ha, WriteFault};
use config::{Config, ReplicationMode};
use membership::{Ballot, Facts, Id, Trouble};
use role::RoleMachine;
use std::sync::atomic::Ordering::SeqCst;
use stdx::MonoMs;

/// Why a replica does not count, and the remedy.
type Unfit = (&'static str, &'static str);

fn first(causes: &[(bool, Unfit)]) -> Option<Unfit> {
    causes.iter().find_map(|(applies, cause)| applies.then_some(*cause))
}

fn evicts_as_replica(config: &Config) -> bool {
    !config.replica_ignore_maxmemory && config.maxmemory != config::Maxmemory::default()
}

/// Why this master would refuse or hold writes in any mode. The reasons are those of the health probes.
fn refusal(ha: &Ha<'_>, config: &Config) -> Option<Trouble> {
    const REPAIR: &str = "Free space in `dir`, make it writable, or repair its disk.";
    let fault = ha.plane.write_fault()?;
    let (detail, remedy): (&str, _) = match fault {
        WriteFault::DiskError => ("The AOF or RDB cannot be written.", REPAIR),
        WriteFault::DiskStalled => ("Writes wait for the AOF's disk.", REPAIR),
        WriteFault::TooFewReplicas => (
            &format!(
                "min-replicas-to-write is {}, and fewer replicas keep up.",
                config.min_replicas_to_write
            ),
            "Start a replica, or run CONFIG SET min-replicas-to-write 0 on the master: sync mode does not need it.",
        ),
    };
    Some(Trouble::new(fault.reason().into(), detail, remedy))
}

impl SyncDriver {
    pub(super) fn facts(&mut self, ha: &Ha<'_>, now: MonoMs) -> Facts {
        let (config, gate) = (&ha.plane.config(), ha.in_sync());
        let incarnation = self.track_divergence(ha, config);
        let (status, ids) = (ha.repl.link.lock().status(now), ha.log.ids());
        let is_auto = self.agent.is_auto();
        // Asynchronous replication would promote such a replica, so `auto` must not take it for one that never may be.
        let barred = Self::why_barred(config).or(self.why_diverged().filter(|_| !is_auto));
        let unfit = self.why_diverged().or(first(&[
            (
                status.as_ref().is_some_and(|status| status.is_faulted),
                ("it cannot apply its master's writes", "Remove the cause that its log names."),
            ),
            (self.disk_error.is_some(), ("it cannot save its sync state", "Repair its disk.")),
            (
                super::is_stopping_replica(ha),
                ("it is shutting down", "Start it again, or run SHUTDOWN ABORT."),
            ),
        ]));
        let offset = status.map_or_else(|| ha.log.offset(), |status| status.applied_offset);
        let leads = self.agent.proposer().tenure().is_some();
        let mandate = *crate::lock(&ha.sync.mandate);
        let mut facts = Facts {
            incarnation,
            history: ids.replid.to_string(),
            position: self.position(
                ha,
                incarnation,
                [ids.replid.as_str(), ids.replid2.as_str()],
                offset,
            ),
            has_loaded_file: self.loaded.is_some(),
            is_loading: ha.plane.storage().is_loading,
            priority: config.replica_priority,
            unfit: barred.or(unfit),
            may_lead: barred.is_none(),
            is_volatile: !config.appendonly && config.save.is_empty(),
            is_unsaved: !self.is_journal_saved() || self.completing.is_some(),
            awaits_seat: ha.sync.awaits_seat.load(SeqCst),
            is_impaired: ha.sync.is_impaired.load(SeqCst),
            has_slow_disk: ha.sync.has_slow_disk.load(SeqCst),
            awaits_clock: ha.sync.awaits_clock.load(SeqCst),
            voter_count: Some(ha.sync.voter_count.load(SeqCst)).filter(|count| *count > 0),
            mandate,
            is_master: !ha.is_replica(),
            is_linked: ha.repl.is_link_up(),
            is_serving: gate.is_serving(),
            is_leaving: ha.plane.is_shutting_down() || ha.role.ask(RoleMachine::is_switching),
            is_stopping: ha.plane.is_shutting_down(),
            acks: gate
                .acks()
                .into_iter()
                .map(|(_, incarnation, offset)| (incarnation, offset))
                .collect(),
            behind: (ha.commit.replicas().behind(now).into_iter())
                .map(|(id, behind)| (id, (behind.offset, behind.excess_ms)))
                .collect(),
            unserved: ha.commit.replicas().unserved(now),
            busy_ms: if gate.is_on() { ha.repl.activity.busy_ms(now) } else { 0 },
            wants_sync: config.replication_mode == ReplicationMode::Sync,
            min_copies: config.sync_min_copies.0,
            resets_minimum: self.resets_minimum(ha, config),
            ack_timeout_ms: config.sync_ack_timeout,
            drops_limping: is_auto || ha.sync.drops_limping.load(SeqCst),
            disk_error: self.disk_error.clone(),
            refusal: leads.then(|| refusal(ha, config)).flatten(),
            unix_secs: u64::try_from(ha.plane.clocks().1.secs()).unwrap_or(0),
            settings: ha.plane.storage().settings,
            auto: self.auto_facts(ha, now, config),
            site: ha.site_facts(),
            ..Facts::default()
        };
        self.needs_record &= facts.wants_sync;
        (facts.needs_record, self.is_refusing) = (self.needs_record, facts.refusal.is_some());
        self.file.was_master |= facts.is_master;
        if self.exchange.is_some() {
            self.add_cluster_facts(ha, now, &mut facts);
        } else {
            self.forget_silent_sentinels(ha, now);
            self.add_call_facts(ha, now, &mut facts);
            if facts.auto.is_set || (facts.wants_sync && self.agent.record().is_none()) {
                self.add_sentinel_facts(ha, now, &mut facts);
            }
        }
        facts
    }

    /// Ends the incarnation of a replica that may have writes of its own. Returns the present one.
    fn track_divergence(&mut self, ha: &Ha<'_>, config: &Config) -> Id {
        let mut link = ha.repl.link.lock();
        // A master's data is the group's.
        let leads = self.agent.proposer().tenure().is_some()
            || (!ha.is_replica() && !self.agent.is_bound());
        let has_local_write = &ha.sync.auto.has_local_write;
        if self
            .diverged
            .take_if(|incarnation| *incarnation != link.incarnation() || leads)
            .is_some()
            || leads
        {
            has_local_write.store(false, SeqCst);
        }
        let diverges = match self.agent.is_auto() {
            true => evicts_as_replica(config) || has_local_write.load(SeqCst),
            false => {
                (evicts_as_replica(config) || !config.replica_read_only) && self.agent.is_bound()
            }
        };
        if diverges && ha.is_replica() && self.diverged.is_none() {
            link.reincarnate();
            self.diverged = Some(link.incarnation());
        }
        // Until a full sync has loaded, the files still have the old data.
        self.file.has_diverged =
            self.diverged.is_some() || (self.file.has_diverged && ha.plane.storage().is_loading);
        link.incarnation()
    }

    /// Why this node must never be promoted.
    fn why_barred(config: &Config) -> Option<Unfit> {
        first(&[
            (
                config.replica_priority == 0 && !config.cluster_enabled,
                ("its replica-priority is 0", "Raise that if it should count."),
            ),
            (
                config.cluster_replica_no_failover && config.cluster_enabled,
                ("cluster-replica-no-failover is set", "Change that if it should count."),
            ),
        ])
    }

    fn why_diverged(&self) -> Option<Unfit> {
        self.diverged.map(|_| {
            (
                "replica-read-only or replica-ignore-maxmemory has been off since its last full sync",
                "If it should count, turn both on and restart it without its RDB and AOF.",
            )
        })
    }

    fn position(
        &self,
        ha: &Ha<'_>,
        incarnation: Id,
        histories: [&str; 2],
        offset: u64,
    ) -> (Ballot, u64) {
        let (tenure, offset) = match &self.loaded {
            // A torn AOF leaves a replica with data, but without a place in the log.
            Some((first, data)) if *first == incarnation && offset == 0 && ha.is_replica() => {
                (self.file.tenure_of(&data.history), data.offset)
            }
            _ => (
                histories.iter().find_map(|id| self.file.tenure_of(id)).filter(|_| offset > 0),
                offset,
            ),
        };
        (tenure.unwrap_or_default(), offset)
    }

    /// The request stands until this master's record has carried it out.
    fn resets_minimum(&self, ha: &Ha<'_>, config: &Config) -> bool {
        let is_raised = self.agent.proposer().committed().is_some_and(|record| record.had_three);
        let is_open = is_raised && self.is_serving_master();
        (ha.sync.resets_minimum.fetch_and(is_open, SeqCst) && is_open)
            || config.sync_min_copies.0 == 1
    }
}
