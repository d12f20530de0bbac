//! Loading a data set: who may start, what clients see meanwhile, and its progress.

use super::Persistence;
use crate::base::host::Now;
use crate::base::lock;
use crate::storage::Storage;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{MutexGuard, RwLock};
use stdx::{MonoMs, UnixMs};

/// Progress of the current or last load.
pub(crate) struct Load {
    /// Unix seconds.
    pub started: i64,
    pub total_bytes: u64,
    pub bytes: u64,
    pub keys: u64,
    pub expired: u64,
    pub used_memory: u64,
}

impl Persistence {
    /// Whether the data set is being replaced, so that most commands are refused.
    #[inline]
    pub fn is_loading(&self) -> bool {
        self.loading.load(SeqCst)
    }

    /// Whether a data set is being loaded beside the one that is served.
    pub fn is_async_loading(&self) -> bool {
        self.async_loading.load(SeqCst)
    }

    /// Whether the load is so recent that requests are held rather than refused.
    pub(crate) fn load_holds(&self, now: MonoMs) -> bool {
        now.0 < self.load_patience.load(Relaxed)
    }

    /// The load has ended, whichever kind it was.
    pub fn end_loading(&self) {
        self.async_loading.store(false, SeqCst);
        self.loading.store(false, SeqCst);
    }

    /// Excludes other loads during DEBUG RELOAD or DEBUG LOADAOF. `None` if one runs.
    pub(crate) fn try_reserve_load(&self) -> Option<MutexGuard<'_, ()>> {
        self.load_turn.try_lock().ok().filter(|_| !self.is_loading() && !self.is_async_loading())
    }

    /// Those two commands lock this for writing. Starting a pass and removing AOF parts lock it for reading.
    pub fn reload_lock(&self) -> &RwLock<()> {
        &self.reload
    }

    /// A full sync is about to discard the data set.
    pub fn note_replaced(&self) {
        self.replacements.fetch_add(1, SeqCst);
    }

    /// Resets the progress for a load of `total` bytes.
    pub fn note_load_size(&self, now: UnixMs, total: u64) {
        self.load_total.store(total, Relaxed);
        self.load_done.store(0, Relaxed);
        self.load_started.store(now.secs(), Relaxed);
    }

    /// Records the bytes read so far.
    pub fn note_loaded_bytes(&self, bytes: u64) {
        self.load_done.store(bytes, Relaxed);
    }

    /// Records the keys loaded so far, and those dropped as expired.
    pub fn note_loaded_keys(&self, keys: u64, expired: u64) {
        self.load_keys.store(keys, Relaxed);
        self.load_expired.store(expired, Relaxed);
    }

    /// Records the RDB's `used-mem` field; 0 if it has none.
    pub fn note_rdb_used_memory(&self, bytes: u64) {
        self.load_used_memory.store(bytes, Relaxed);
    }

    pub(crate) fn load(&self) -> Load {
        Load {
            started: self.load_started.load(Relaxed),
            total_bytes: self.load_total.load(Relaxed),
            bytes: self.load_done.load(Relaxed),
            keys: self.load_keys.load(Relaxed),
            expired: self.load_expired.load(Relaxed),
            used_memory: self.load_used_memory.load(Relaxed),
        }
    }
}

impl Storage {
    /// Begins the load of a full sync. With `serving` the old data are served meanwhile; otherwise requests are held for
    /// `hold_ms` and refused after that.
    pub fn begin_sync_load(&self, now: Now, total: u64, serving: bool, hold_ms: u64) {
        let state = &self.persistence;
        let _turn = lock(&state.load_turn);
        state.note_load_size(now.unix(), total);
        state.load_patience.store(now.mono().0 + hold_ms, Relaxed);
        state.async_loading.store(serving, SeqCst);
        if serving { state.loading.store(false, SeqCst) } else { self.begin_loading() }
    }

    /// The data are about to be replaced. A command that was admitted, and gets its stripes when they are gone, is judged again.
    pub fn begin_loading(&self) {
        self.persistence.loading.store(true, SeqCst);
        self.base.ha.role().next_era();
    }
}
