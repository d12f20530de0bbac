//! Keeps the state file current: the journal, and whether the RDB or AOF is complete.

use super::{SyncDisk, SyncDriver};
use crate::sync::file::{Complete, DataFile, SyncFile};
use crate::{AofState, Node};
use config::AppendFsync;

impl SyncDriver {
    /// Names the incarnations that some record may still list.
    pub(super) fn complete(&self, from: DataFile) -> Complete {
        let proposer = self.agent.proposer();
        let is_replaced = proposer
            .committed()
            .is_some_and(|record| record.has_incarnation(proposer.me().incarnation));
        Complete {
            incarnations: proposer
                .covers()
                .filter(|id| !is_replaced || *id == proposer.me().incarnation)
                .collect(),
            from,
        }
    }

    /// Invariant: while the state file may call the AOF complete for this incarnation, only fsynced writes are acknowledged.
    pub(super) fn tend_completeness(&mut self, node: &Node) {
        let (config, gate, me) = (
            &node.shared_settings().config,
            node.in_sync(),
            self.agent.proposer().me().incarnation,
        );
        let is_always = config.appendonly
            && config.appendfsync == AppendFsync::Always
            && !config.no_appendfsync_on_rewrite;
        let names_me = |file: &SyncFile| {
            file.complete.as_ref().is_some_and(|complete| complete.incarnations.contains(&me))
        };
        self.completing.take_if(|(_, complete)| !complete.incarnations.contains(&me));
        if self.has_stopped {
            return;
        }
        // After a full sync or a divergence, a later file must not pass for the earlier incarnation's.
        let proposer = self.agent.proposer();
        self.file.complete.take_if(|complete| {
            !node.persistence.is_loading()
                && !proposer.covers().any(|id| complete.incarnations.contains(&id))
        });
        if !is_always || !self.agent.is_active() {
            self.completing = None;
            if names_me(&self.file) {
                self.file.complete = None;
            } else if gate.awaits_fsync()
                && self.saved.as_ref() == Some(&self.file)
                && self.disk_error.is_none()
            {
                gate.set_awaits_fsync(false, &node.log);
            }
        } else if !names_me(&self.file) && self.completing.is_none() {
            gate.set_awaits_fsync(true, &node.log);
            self.bind_link(node, node.now().mono());
            if node.aof.state() == AofState::On && !node.persistence.is_loading() {
                let from = DataFile {
                    is_aof: true,
                    history: String::new(),
                    offset: node.log.offset_in_file(),
                };
                self.completing = Some((node.log.offset(), self.complete(from)));
            }
        }
        if let Some((_, complete)) =
            self.completing.take_if(|(offset, _)| node.log.synced_stream_offset() >= Some(*offset))
        {
            self.file.complete = Some(complete);
        }
    }

    pub(super) fn is_journal_saved(&self) -> bool {
        let journal = &self.file.journal;
        self.saved.as_ref().is_some_and(|SyncFile { journal: saved, complete, .. }| {
            (saved.node, saved.seal, complete) == (journal.node, journal.seal, &self.file.complete)
                && journal.proposed.iter().all(|record| saved.proposed.contains(record))
        })
    }

    /// True if the file was written. A node that has never been in sync mode has none.
    pub(super) fn save(&mut self, disk: &mut dyn SyncDisk) -> bool {
        let is_due = self.saved.as_ref().map_or(self.agent.is_active(), |saved| {
            *saved != self.file || self.disk_error.is_some()
        });
        if is_due {
            self.disk_error = disk.save_state(&membership::encode(&self.file)).err();
            if self.disk_error.is_none() {
                self.saved = Some(self.file.clone());
            }
        }
        is_due
    }
}
