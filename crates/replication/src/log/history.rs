//! Which history the log is of: how one begins, is taken over and ends, and who may go on from it.

use std::sync::atomic::Ordering;

use super::{Archived, Cursor, Inner, Log, QuietEnd};
use crate::replid::{ReplId, ReplIds};

/// How many earlier histories a [`super::Bookmark`] or an archive may belong to.
const ANCESTORS_MAX: usize = 64;

/// Why a partial resynchronization is impossible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialRefusal {
    /// The replica knows no history (`PSYNC ? -1`).
    NoHistory,
    /// Neither of our ids.
    IdMismatch,
    /// Our second id, but the replica went on where that history had ended.
    BeyondSecondId {
        /// The highest argument that would do.
        limit: i64,
    },
    /// Those bytes are gone.
    Trimmed,
    /// More than there is.
    BeyondEnd,
}

/// The end of a stream, as a restart has rebuilt it from the AOF.
#[derive(Clone, Debug, Default)]
pub struct Rebuilt {
    /// Its last bytes.
    pub tail: Vec<u8>,
    /// The histories that it continues, newest first, each with its end.
    pub earlier: Vec<(ReplId, u64)>,
    /// The bytes before this offset were written by a replica, and only a backup follower may read them.
    pub public_from: u64,
    /// Present on a machine with a backup.
    pub archived: Option<Archived>,
    /// Present on a machine.
    pub quiet: Option<QuietEnd>,
}

impl Inner {
    fn note_id(&mut self) {
        if self.backup.is_expected && self.active {
            self.file.note_id(self.ids.replid);
        }
    }

    fn take_best_known_id(&mut self) {
        let (own, end) = (self.ids.replid, self.store.end());
        let best = self.quiet.as_ref().and_then(|it| it.best_known(end)).filter(|id| *id != own);
        if let Some(id) = best {
            self.ids = ReplIds::new(id);
        }
    }

    /// Begins a history that continues the present one.
    fn continue_as(&mut self, replid: ReplId) {
        let offset = self.store.end();
        if self.active {
            self.ancestors.insert(0, (self.ids.replid, offset));
            self.ancestors.truncate(ANCESTORS_MAX);
            self.file.note_end(self.ids.replid, offset);
        }
        self.ids.shift(replid, offset);
        self.note_id();
        self.cursors.iter().for_each(|slot| slot.end_history(offset));
    }
}

impl Log {
    /// A first replica comes: a backlog starts here, and with it a history of its own, because what
    /// was written before is in no log. Returns the new ids, or `None` if a backlog exists.
    /// Source: redis 7.0 `replication.c:syncCommand`.
    pub fn create_backlog(&self, new_replid: ReplId) -> Option<ReplIds> {
        self.change(|inner| {
            if inner.active {
                return None;
            }
            inner.ids = ReplIds::new(new_replid);
            inner.active = true;
            inner.selected_db = None;
            Some(inner.ids)
        })
    }

    /// Frees the backlog after `repl-backlog-ttl` without replicas; the history ends, since writes
    /// go on unrecorded. False if this node has just become a replica, which keeps it. Source: redis 7.0 `replication.c:replicationCron`.
    pub fn free_backlog(&self, new_replid: ReplId) -> bool {
        self.change(|inner| {
            if inner.following {
                return false;
            }
            inner.ids = ReplIds::new(new_replid);
            inner.active = false;
            inner.reset(inner.store.end());
            true
        })
    }

    /// The earlier histories that this one continues, newest first, each with the offset up to which it is known to.
    pub fn ancestors(&self) -> Vec<(ReplId, u64)> {
        let inner = self.lock();
        [&inner.ancestors[..], &inner.inherited].concat()
    }

    /// After [`Log::restore_as_master`] or [`Log::restore_as_replica`], puts the end of the restored history into the backlog.
    pub fn inherit(&self, rebuilt: Rebuilt) {
        self.change(|inner| {
            let (end, bytes) = (inner.store.end(), rebuilt.tail.len() as u64);
            inner.store.reset(end - bytes);
            inner.store.push(&rebuilt.tail, 0);
            let restored = (!inner.following).then_some((inner.ids.replid2, end));
            inner.inherited = restored.into_iter().chain(rebuilt.earlier).collect();
            inner.inherited.truncate(ANCESTORS_MAX);
            inner.public_from = if inner.following { end } else { rebuilt.public_from };
            inner.backup.archived = rebuilt.archived;
            inner.extension_bytes = rebuilt.archived.map_or(0, |_| bytes);
            inner.quiet = rebuilt.quiet;
            if inner.following {
                inner.take_best_known_id();
            }
        });
    }

    /// Replaces the id and forgets the earlier ones (DEBUG CHANGE-REPL-ID).
    pub fn change_replid(&self, new_replid: ReplId) {
        self.change(|inner| {
            (inner.ids, inner.ancestors, inner.inherited) =
                (ReplIds::new(new_replid), Vec::new(), Vec::new());
            inner.quiet = None;
        });
    }

    /// This node becomes a replica: own effects stay out of the stream from here on. History and
    /// backlog are kept; a partial resynchronization may continue them.
    ///
    /// A restarted master whose own history is empty and known to nobody takes up the one of its file again: whoever has
    /// replaced it meanwhile knows that one.
    pub fn follow(&self) {
        self.change(|inner| {
            if let Some(db) = inner.unused_restart() {
                (inner.ids, inner.selected_db) = (ReplIds::new(inner.ids.replid2), Some(db));
                inner.take_best_known_id();
                inner.public_from = inner.public_from.max(if inner.backup.is_expected {
                    inner.store.end()
                } else {
                    0
                });
                inner.note_id();
            }
            (inner.following, inner.restored_db) = (true, None);
        });
    }

    /// This node becomes a master again: a new history that continues the present one.
    /// Source: redis 7.0 `replication.c:replicationUnsetMaster`, `shiftReplicationId`.
    pub fn promote(&self, new_replid: ReplId) -> ReplIds {
        self.change(|inner| {
            assert!(inner.following, "only a replica is promoted");
            inner.following = false;
            self.tenure.fetch_add(1, Ordering::AcqRel);
            inner.selected_db = None;
            inner.continue_as(new_replid);
            inner.ids
        })
    }

    /// A replica has loaded its master's snapshot: the master's history from `offset` on, where the
    /// stream has `stream_db` selected (RDB AUX `repl-stream-db`). All readers lose their place. Source: redis 7.0 `replication.c:replicationAttachToNewMaster`
    /// and the end of `readSyncBulkPayload`.
    pub fn adopt(&self, replid: ReplId, offset: u64, stream_db: u32) {
        self.change(|inner| {
            assert!(inner.following, "only a replica adopts a history");
            self.marks.note(inner, super::Mark::BackupOff);
            inner.ids = ReplIds::new(replid);
            inner.active = true;
            inner.reset(offset);
            inner.keep_from(Archived::unknown_before(offset));
            inner.selected_db = Some(stream_db);
        });
    }

    /// A replica begins to replace its data: nobody can go on from its history any more, not even
    /// after a promotion in the middle of the load. The offset stays until [`Log::adopt`].
    pub fn discard_history(&self) {
        self.change(|inner| {
            assert!(inner.following, "only a replica's data is replaced");
            inner.active = false;
            inner.reset(inner.store.end());
        });
    }

    /// A partial resynchronization was accepted. `new_replid` is the master's id, if it told one;
    /// a different one starts a new history that continues ours. Returns true in that case.
    pub fn resume(&self, new_replid: Option<ReplId>) -> bool {
        self.change(|inner| {
            assert!(inner.following, "only a replica resumes");
            (inner.active, inner.quiet) = (true, None);
            match new_replid {
                Some(id) if id != inner.ids.replid => {
                    inner.continue_as(id);
                    true
                }
                _ => false,
            }
        })
    }

    /// A master starts from a file that tells where its history had come: replicas of that history
    /// may continue. `stream_db` is selected there.
    /// Source: redis 7.0 `server.c:loadDataFromDisk`.
    pub fn restore_as_master(&self, replid: ReplId, offset: u64, stream_db: u32) {
        self.change(|inner| {
            assert!(!inner.following && !inner.active, "restoring happens at start");
            inner.ids.replid2 = replid;
            inner.ids.second_repl_offset = i64::try_from(offset).map_or(-1, |o| o + 1);
            inner.active = true;
            inner.reset(offset);
            inner.restored_db = Some(stream_db);
        });
    }

    /// A master starts from a file that ends at about `offset`. The backlog begins after that point, so no replica of the old
    /// history can continue, but one that is ahead can be recognized.
    pub fn restore_near(&self, replid: ReplId, offset: u64) {
        self.restore_as_master(replid, offset, 0);
        self.change(|inner| {
            inner.reset(offset + 1);
            inner.restored_db = None;
        });
    }

    /// The file of [`Log::restore_as_master`] has failed to load, so the node starts without its history.
    pub fn forget_restored(&self) {
        self.change(|inner| {
            (inner.ids, inner.active, inner.restored_db) =
                (ReplIds::new(inner.ids.replid), false, None);
            inner.reset(0);
        });
    }

    /// A replica starts from an RDB file that tells where its master's history had come, and the
    /// database that its stream had selected there.
    pub fn restore_as_replica(&self, replid: ReplId, offset: u64, stream_db: u32) {
        self.change(|inner| {
            inner.ids = ReplIds::new(replid);
            inner.following = true;
            inner.active = true;
            inner.reset(offset);
            inner.selected_db = Some(stream_db);
        });
    }

    /// Decides on `PSYNC <id> <argument>`, where the argument is the first missing byte, 1-based.
    /// Accepted: a cursor at that place, registered in the same instant.
    /// Source: redis 7.0 `replication.c:masterTryPartialResync`.
    pub fn try_partial(&self, id: &[u8], argument: i64) -> Result<Cursor, PartialRefusal> {
        self.try_partial_for(false, id, argument)
    }

    /// The same for a reader that may be a backup follower.
    pub fn try_partial_for(
        &self,
        is_follower: bool,
        id: &[u8],
        argument: i64,
    ) -> Result<Cursor, PartialRefusal> {
        let mut inner = self.lock();
        let (ids, offset) =
            (inner.ids, argument.checked_sub(1).and_then(|o| u64::try_from(o).ok()));
        // Filler does not say which database is selected after it. A master's next write does.
        let quiet = inner.quiet.as_ref().filter(|_| !inner.following && !is_follower);
        if let Some(offset) = offset.filter(|offset| quiet.is_some_and(|it| it.has(id, *offset))) {
            return inner.cursor_at(offset).ok_or(PartialRefusal::Trimmed);
        }
        if !ids.replid.matches(id) {
            if id.first() == Some(&b'?') {
                return Err(PartialRefusal::NoHistory);
            }
            if !ids.replid2.matches(id) {
                return Err(PartialRefusal::IdMismatch);
            }
            if argument > ids.second_repl_offset {
                return Err(PartialRefusal::BeyondSecondId { limit: ids.second_repl_offset });
            }
        }
        match offset.filter(|offset| is_follower || *offset >= inner.public_from) {
            Some(offset) if offset > inner.store.end() => Err(PartialRefusal::BeyondEnd),
            Some(offset) => inner.cursor_at(offset).ok_or(PartialRefusal::Trimmed),
            None => Err(PartialRefusal::Trimmed),
        }
    }
}
