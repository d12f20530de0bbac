//! The record outranks the configuration: its settings are copied into the node's whenever they change. A later difference
//! is an operator's CONFIG SET, which a master proposes.
//!
//! What `auto` decides is never copied, so that CONFIG REWRITE leaves a file that Redis can read.

use super::SyncDriver;
use crate::Ha;
use config::{MinCopies, ReplicationMode};
use membership::{Reason, Record, Trouble};

/// The record's settings that were copied last.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Adopted {
    pub mode: Option<ReplicationMode>,
    pub min_copies: Option<u32>,
    /// The node started in sync mode, and found that the group had switched it off.
    pub is_overruled: bool,
    /// The mode that this node has proposed because its setting asked for it. If the setting differs when that commits, the
    /// setting is the later order.
    pub own_switch: Option<ReplicationMode>,
}

pub(super) fn overruled() -> Trouble {
    Trouble::new(
        Reason::MixedModes,
        "This node is configured for sync mode, but the group has been switched to async.",
        "Run CONFIG SET replication-mode sync on the master, or correct this node's configuration.",
    )
}

/// The setting of the master that wrote this record.
fn mode_of(record: &Record) -> ReplicationMode {
    match (record.is_auto, record.is_on) {
        (true, _) => ReplicationMode::Auto,
        (false, true) => ReplicationMode::Sync,
        (false, false) => ReplicationMode::Async,
    }
}

impl SyncDriver {
    /// The mode that this node has proposed, unless it is the committed one.
    pub(super) fn proposed_mode(&self) -> Option<ReplicationMode> {
        let proposer = self.agent.proposer();
        let is_on = proposer.committed().is_some_and(|record| record.is_on);
        proposer.journal().proposed.iter().find(|record| record.is_on != is_on).map(mode_of)
    }

    /// Follows each step of the agent, with the setting that the step saw.
    pub(super) fn note_proposal(&mut self, wants_sync: bool) {
        self.adopted.own_switch = self.proposed_mode().filter(|mode| {
            self.adopted.own_switch == Some(*mode) || (*mode == ReplicationMode::Sync) == wants_sync
        });
    }

    pub(super) fn adopt_settings(&mut self, ha: &Ha<'_>) {
        let Some(record) = self.agent.proposer().committed() else { return };
        let (mode, is_entering) = (mode_of(record), self.agent.is_entering());
        let is_new_mode = match self.adopted.mode.replace(mode) {
            before if before == Some(mode) => false,
            before if mode == ReplicationMode::Auto => {
                before == Some(ReplicationMode::Sync) && !self.is_serving_master()
            }
            _ => record.is_on || (ha.in_sync().is_on() && !is_entering),
        };
        // A serving master's record follows its configuration, which may have changed again since the proposal.
        let is_own = self.is_serving_master();
        let is_new_minimum = self.adopted.min_copies.replace(record.min_copies)
            != Some(record.min_copies)
            && record.is_on
            && !is_own;
        if !is_new_mode && !is_new_minimum {
            return;
        }
        ha.plane.edit_config(&mut |config| {
            if is_new_mode {
                let keeps_setting = self.adopted.own_switch == Some(mode)
                    && record.ballot.owner == self.agent.proposer().me().incarnation;
                self.adopted.is_overruled = std::mem::take(&mut self.needs_record) && !record.is_on;
                if !keeps_setting && std::mem::replace(&mut config.replication_mode, mode) != mode {
                    let text = format!(
                        "The group's record sets replication-mode {mode}, \
                         which overrides this node's configuration."
                    );
                    ha.plane.log(3, &text);
                }
            }
            if is_new_minimum {
                config.sync_min_copies = MinCopies(record.min_copies);
            }
        });
    }
}
