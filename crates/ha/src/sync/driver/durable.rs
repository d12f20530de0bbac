//! Keeps the state file current: the journal, and whether the RDB or AOF is complete.

use super::{SyncDisk, SyncDriver, SyncStore};
use crate::Ha;
use crate::sync::file::{Complete, DataFile, SyncFile};
use config::AppendFsync;
use std::sync::atomic::Ordering::SeqCst;
use stdx::MonoMs;

/// A write of the state file that takes this long counts as failed until it ends.
const HUNG_MS: u64 = 3000;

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
            is_final: self.has_stopped,
        }
    }

    /// Invariant: while the state file may call the AOF complete for this incarnation, only fsynced writes are acknowledged.
    pub(super) fn tend_completeness(&mut self, ha: &Ha<'_>) {
        let (config, gate, me) =
            (&ha.plane.config(), ha.in_sync(), self.agent.proposer().me().incarnation);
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
            !ha.plane.storage().is_loading
                && !proposer.covers().any(|id| complete.incarnations.contains(&id))
        });
        if !is_always || !self.agent.is_active() {
            self.completing = None;
            if names_me(&self.file) {
                self.file.complete = None;
            } else if gate.awaits_fsync()
                && self.saved.as_ref() == Some(&self.file)
                && self.saving.is_none()
                && self.disk_error.is_none()
            {
                gate.set_awaits_fsync(false, &ha.log);
            }
        } else if !names_me(&self.file) && self.completing.is_none() {
            gate.set_awaits_fsync(true, &ha.log);
            self.bind_link(ha, ha.now());
            if ha.plane.storage().has_aof && !ha.plane.storage().is_loading {
                let from = DataFile {
                    is_aof: true,
                    offset: ha.log.offset_in_file(),
                    ..DataFile::default()
                };
                self.completing = Some((ha.log.offset(), self.complete(from)));
            }
        }
        if let Some((_, complete)) =
            self.completing.take_if(|(offset, _)| ha.log.synced_stream_offset() >= Some(*offset))
        {
            self.file.complete = Some(complete);
        }
        let is_owner = self.completing.is_some() || names_me(&self.file);
        ha.sync.aof_owner.store(if is_owner { me } else { 0 }, SeqCst);
    }

    /// Whether the file has all that others may rely on, however the write in progress ends.
    pub(in crate::sync) fn is_journal_saved(&self) -> bool {
        let journal = &self.file.journal;
        let has_it = |SyncFile { journal: saved, complete, .. }: &SyncFile| {
            (saved.node, saved.seal, complete) == (journal.node, journal.seal, &self.file.complete)
                && journal.proposed.iter().all(|record| saved.proposed.contains(record))
                && saved.given_up == journal.given_up
        };
        self.saved.as_ref().is_some_and(has_it) && self.saving.iter().all(|(file, _)| has_it(file))
    }

    pub(super) fn has_tried_to_save(&self) -> bool {
        self.tried.as_ref() == Some(&self.file) || (self.saving.is_none() && !self.is_save_due())
    }

    /// A node that has never been in sync mode has no file.
    fn is_save_due(&self) -> bool {
        self.saved.as_ref().map_or(self.agent.is_active(), |saved| {
            *saved != self.file || self.disk_error.is_some()
        })
    }

    /// Begins a write, if one is due. The driver goes on meanwhile, so that a master with a hung disk can say so.
    pub(super) fn save(&mut self, now: MonoMs, disk: &mut dyn SyncDisk) {
        match &self.saving {
            Some((_, since)) if now.since(*since) >= HUNG_MS => {
                self.disk_error.get_or_insert_with(|| "the disk does not answer".into());
            }
            None if self.is_save_due() => {
                disk.save(SyncStore::State, membership::encode(&self.file));
                self.saving = Some((self.file.clone(), now));
            }
            _ => {}
        }
    }

    pub(super) fn take_saved(&mut self, store: SyncStore, result: Result<(), String>) {
        if store == SyncStore::Votes {
            return self.exchange.iter_mut().for_each(|it| it.voters.saved(result.is_ok()));
        }
        self.tried = self.saving.take().map(|(file, _)| file);
        if result.is_ok() {
            self.saved.clone_from(&self.tried);
        }
        self.disk_error = result.err();
    }
}
