//! A replica that could not apply its master's stream, or could not load its RDB.
//!
//! Invariant: from the failure until the next successful sync, the link is down, no ACK is sent, and the node does not
//! offer itself for promotion (priority 0 in INFO, no copy for cluster elections). It keeps its data. Only a sync, or a
//! promotion by the operator, clears the fault; a new master does not.
//!
//! The replica recovers through a full sync. A partial one would deliver the same command again, or repeat the applied
//! part of a transaction. A full sync costs the master a snapshot and may well fail again, so attempts back off up to an
//! hour. REPLICAOF starts one at once.

use stdx::MonoMs;

use super::{How, ReplicaLink, ReplicaOutput, State};
use crate::event::printable;

/// Delay before the next sync, by the number of recent faults. The first repairs a transient fault, such as a damaged transfer.
const RETRY_DELAYS_MS: [u64; 6] = [0, 15_000, 60_000, 240_000, 960_000, 3_600_000];
/// An unsupported command starts at this delay: the master's clients are likely to send it again.
const UNSUPPORTED_STEP: usize = 2;
/// A link that worked for this long resets the backoff.
const HEALTHY_MS: u64 = 3_600_000;

/// The reason of the fault that a comparison of digests causes. It is stored across restarts.
const DIFFERS: &str = "its data differs from that of most copies";

#[derive(Debug, Default)]
pub(super) struct Faults {
    is_active: bool,
    /// Reason of the latest fault, in printable ASCII. Kept after recovery, for INFO.
    pub(super) last_reason: String,
    /// Faults since the process started.
    pub(super) count: u64,
    /// Index of the next delay in `RETRY_DELAYS_MS`.
    step: usize,
    recovered_at: Option<MonoMs>,
}

impl Faults {
    fn begin(&mut self, reason: &str) {
        self.is_active = true;
        self.last_reason = printable(reason.as_bytes());
        self.count += 1;
    }

    fn next_delay_ms(&mut self, now: MonoMs, step_min: usize) -> u64 {
        if self.recovered_at.take().is_some_and(|at| now.since(at) >= HEALTHY_MS) {
            self.step = 0;
        }
        let step = self.step.clamp(step_min, RETRY_DELAYS_MS.len() - 1);
        self.step = step + 1;
        RETRY_DELAYS_MS[step]
    }

    pub(super) fn note_synced(&mut self, now: MonoMs) {
        if std::mem::take(&mut self.is_active) {
            self.recovered_at = Some(now);
        }
    }

    pub(super) fn note_promoted(&mut self) {
        (self.is_active, self.step) = (false, 0);
    }
}

impl ReplicaLink {
    /// Why this replica has stopped replicating, if it has. It must not be promoted automatically then.
    pub fn fault(&self) -> Option<&str> {
        self.faults.is_active.then_some(&self.faults.last_reason)
    }

    /// Restores the fault of the previous run, before the first connection. Has no effect on a master.
    pub fn restore_fault(&mut self, reason: &str) {
        if self.master.is_some() {
            self.faults.begin(reason);
            self.lost_its_place = true;
        }
    }

    /// Counts even if REPLICAOF has named another master meanwhile, because the fault is in the data.
    pub(super) fn apply_failed(&mut self, now: MonoMs, reason: &str, unsupported: bool) {
        if self.master.is_none() {
            return;
        }
        self.lost_its_place = true;
        self.reincarnate();
        let reason = format!("cannot apply the command at offset {}: {reason}", self.log.offset());
        self.become_faulted(now, &reason, if unsupported { UNSUPPORTED_STEP } else { 0 });
    }

    /// The data of this incarnation was found to be wrong. If the replica still has it, it stops counting and syncs in full.
    pub fn note_wrong_data(&mut self, now: MonoMs, incarnation: u64) {
        if incarnation == self.incarnation && matches!(self.state, State::Connected { .. }) {
            (self.lost_its_place, self.faults.step) = (true, 0);
            self.reincarnate();
            self.become_faulted(now, DIFFERS, 0);
        }
    }

    /// Whether the present fault is that of [`ReplicaLink::note_wrong_data`].
    pub fn has_wrong_data(&self) -> bool {
        self.fault() == Some(DIFFERS)
    }

    pub(super) fn rdb_rejected(&mut self, now: MonoMs, reason: &str) {
        if matches!(self.state, State::Transfer(_) | State::Loading { .. }) {
            self.become_faulted(now, &format!("cannot load the master's RDB: {reason}"), 0);
        }
    }

    fn become_faulted(&mut self, now: MonoMs, reason: &str, step_min: usize) {
        if matches!(self.state, State::Connected { .. }) {
            self.down_since = Some(now);
        }
        self.outputs.retain(|output| !matches!(output, ReplicaOutput::Stream { .. }));
        self.leave_link();
        self.faults.begin(reason);
        // Sub-replicas must not report a working link either.
        self.outputs.push_back(ReplicaOutput::DropReplicas);
        let delay_ms = self.faults.next_delay_ms(now, step_min);
        self.state = State::Connect { at: now + delay_ms, how: How::AfterFailure };
        self.warning(format!(
            "Replication stopped: {}. This replica will not be promoted until it has synced again. The next attempt is \
             in {} s; REPLICAOF or CLUSTER REPLICATE starts it now.",
            self.faults.last_reason,
            delay_ms / 1000
        ));
    }

    /// Time until a faulted replica connects again; `None` without a fault or during an attempt.
    pub(super) fn fault_retry_ms(&self, now: MonoMs) -> Option<u64> {
        match self.state {
            State::Connect { at, .. } if self.faults.is_active => Some(at.since(now)),
            _ => None,
        }
    }
}
