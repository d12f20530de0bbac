//! The state of the RDB and the AOF: saves, rewrites, loads and fsyncs. The server does the I/O.

pub(crate) mod aof;
pub(crate) mod backup;
pub(crate) mod bgsave;
pub(crate) mod disk_errors;
pub(crate) mod fsync_times;
pub(crate) mod group_commit;
pub(crate) mod host;
pub(crate) mod saves;

use crate::base::Base;
use crate::base::mailbox::Message;
use crate::storage::aof::Aof;
use crate::storage::host::StorageHost;
use crate::storage::saves::Persistence;
use config::Config;
use keyspace::DbStripe;
use std::sync::Arc;
use structures::Entry;

/// The state of a node's data files.
pub struct Storage {
    base: Arc<Base>,
    /// `None` on a sentinel.
    host: Option<Arc<dyn StorageHost>>,
    /// Saves, snapshots and loads.
    pub persistence: Persistence,
    /// The append-only file.
    pub aof: Aof,
}

impl Storage {
    pub(crate) fn new(base: &Arc<Base>, host: Option<Arc<dyn StorageHost>>) -> Arc<Storage> {
        let persistence = Persistence::new(base.started);
        Arc::new(Storage { base: Arc::clone(base), host, persistence, aof: Aof::default() })
    }

    /// See [`StorageHost::free`].
    pub fn free(&self, entries: Vec<Entry>, tables: Vec<DbStripe>) {
        if let Some(host) = &self.host {
            host.free(entries, tables);
        }
    }

    /// As [`Base::timed`], for a write to the append-only file: it has a second name by what goes on beside it.
    /// Source: redis 7.0 `aof.c:flushAppendOnlyFile`.
    pub fn timed_file_write<T>(&self, work: impl FnOnce() -> T) -> T {
        let beside = if self.aof.is_syncing() {
            "aof-write-pending-fsync"
        } else if self.aof.is_rewriting() || self.persistence.bgsave_running() {
            "aof-write-active-child"
        } else {
            "aof-write-alone"
        };
        self.base.timed(&["aof-write", beside], work)
    }

    /// Tells the owners of streaming replicas that the log has grown, the caller's own excepted.
    /// True if the caller has some itself.
    pub fn wake_streams(&self, own: usize) -> bool {
        if own == usize::MAX || !self.aof.is_written_by_workers() {
            self.wake_file();
        }
        let streaming = self.base.ha.repl().streaming();
        for worker in 0..self.base.mailboxes.len().min(64) {
            if worker != own && streaming >> worker & 1 == 1 {
                self.base.mailboxes[worker].send(Message::PumpReplicas);
            }
        }
        streaming >> own.min(63) & 1 == 1
    }

    /// After FLUSHALL the file is emptied, too: what was removed must not come back when the process ends
    /// before the next snapshot. Call it without stripes held.
    /// Source: redis 7.2 `db.c:flushAllDataAndResetRDB`.
    #[cold]
    pub(crate) fn save_emptied(&self, config: &Config) {
        if config.save.is_empty() {
            return;
        }
        let state = &self.persistence;
        // These would have to be waited for; a BGSAVE gives up. What can't be done now the cron does.
        let is_taken = self.aof.is_rewriting() || state.is_transferring();
        if let Some(host) = self.host.as_ref().filter(|host| is_taken || host.save().is_err()) {
            host.save_without_keys();
        }
    }
}
