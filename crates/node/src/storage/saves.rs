//! The state of saves, snapshots and loads. [`Schedule`] decides when to save and rewrite; the server does the I/O.

mod load;
mod schedule;

pub use schedule::Schedule;

use crate::base::lock;
use crate::storage::Storage;
use crate::storage::bgsave::DueSave;
use std::sync::atomic::Ordering::{AcqRel, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::sync::{Mutex, RwLock};
use stdx::UnixMs;

/// The history and schedule of saves. Times are Unix seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Saves {
    /// The count of changes that the RDB contains.
    pub dirty_at_save: u64,
    /// The count of changes after the first load.
    pub dirty_at_start: u64,
    pub last_save: i64,
    /// SAVEs and background saves started.
    pub count: u64,
    /// BGSAVE SCHEDULE waits for the end of a rewrite.
    pub scheduled: bool,
    pub bgsave_started: i64,
    pub last_bgsave_secs: Option<u64>,
    /// The same, or of a later snapshot for replicas, which may have run at their pace.
    pub last_snapshot_secs: Option<u64>,
}

/// Progress of the snapshot pass that runs, and what the last one cost.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pass {
    pub running: bool,
    pub started_us: u64,
    pub keys: u64,
    pub total_keys: u64,
    pub bytes: u64,
    pub spilled_bytes: u64,
    /// Most bytes held on behalf of writers.
    pub last_cow_bytes: u64,
    /// Longest time for which it held a stripe, or waited for all of them at its start.
    pub last_lock_us: u64,
}

/// The state of the data set when a save began.
#[derive(Clone, Copy, Debug)]
pub struct SaveStart {
    flushes: u64,
    replacements: u64,
    was_loading: bool,
}

/// Shared state of saves, snapshots and loads.
#[derive(Debug, Default)]
pub struct Persistence {
    saves: Mutex<Saves>,
    bgsave_running: AtomicBool,
    bgsave_failed: AtomicBool,
    due_save: DueSave,
    due_rewrite: DueSave,
    /// Snapshots for replicas or slot migrations, running or queued.
    transfers: AtomicU64,
    reader_waits: AtomicU64,
    cancelled: AtomicBool,
    pass: Mutex<Pass>,
    pass_buffered: AtomicU64,
    /// Bytes that the pass's helpers have encoded and it has not taken yet.
    pass_queued: AtomicU64,
    pass_lock_us: AtomicU64,
    /// FLUSHALL calls so far.
    flushes: AtomicU64,
    /// That count after the last call made while there were save points.
    flushes_owed: AtomicU64,
    /// That count as of the RDB on disk.
    flushes_saved: AtomicU64,
    /// Full syncs that have discarded the data set.
    replacements: AtomicU64,
    renaming: AtomicBool,
    loading: AtomicBool,
    async_loading: AtomicBool,
    /// Until this monotonic time in ms, requests are held during a load rather than refused.
    load_patience: AtomicU64,
    /// Held during DEBUG RELOAD and DEBUG LOADAOF, and to begin the load of a full sync.
    load_turn: Mutex<()>,
    reload: RwLock<()>,
    load_started: AtomicI64,
    load_total: AtomicU64,
    load_done: AtomicU64,
    load_keys: AtomicU64,
    load_expired: AtomicU64,
    load_used_memory: AtomicU64,
}

impl Persistence {
    pub(crate) fn new(started: i64) -> Persistence {
        let saves = Mutex::new(Saves { last_save: started, ..Saves::default() });
        Persistence { saves, ..Persistence::default() }
    }

    pub(crate) fn saves(&self) -> Saves {
        *lock(&self.saves)
    }

    pub(crate) fn count_save(&self) {
        lock(&self.saves).count += 1;
    }

    pub(crate) fn reset_stats(&self) {
        lock(&self.saves).count = 0;
    }

    /// Whether a background save runs.
    pub fn bgsave_running(&self) -> bool {
        self.bgsave_running.load(Relaxed)
    }

    /// Whether the last background save failed, and no save has succeeded since.
    #[inline]
    pub fn bgsave_failed(&self) -> bool {
        self.bgsave_failed.load(Relaxed)
    }

    /// The duration of the last background save.
    pub fn last_bgsave_secs(&self) -> Option<u64> {
        self.saves().last_bgsave_secs
    }

    /// Whether an RDB is being produced, for a file or for another node.
    /// Source: redis 7.0 `server.h:CHILD_TYPE_RDB`, which counts both.
    pub fn is_saving(&self) -> bool {
        self.bgsave_running() || self.is_transferring()
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.transfers.load(Relaxed) > 0
    }

    /// The clients that wait for a background save to start.
    pub fn due_save(&self) -> &DueSave {
        &self.due_save
    }

    /// The same for a rewrite while the AOF is off.
    pub fn due_rewrite(&self) -> &DueSave {
        &self.due_rewrite
    }

    /// Requests a background save after the running rewrite.
    pub fn schedule_bgsave(&self) {
        lock(&self.saves).scheduled = true;
    }

    /// Marks a background save as running. False if one runs already.
    pub fn begin_bgsave(&self, now: UnixMs) -> bool {
        let mut saves = lock(&self.saves);
        if self.bgsave_running.swap(true, AcqRel) {
            return false;
        }
        (saves.bgsave_started, saves.scheduled) = (now.secs(), false);
        saves.count += 1;
        self.due_save.set();
        true
    }

    /// Records its end. `succeeded` is `None` if it was cancelled, which says nothing about the disk.
    pub fn end_bgsave(&self, now: UnixMs, secs: u64, succeeded: Option<bool>) {
        let mut saves = lock(&self.saves);
        (saves.last_bgsave_secs, saves.last_snapshot_secs) = (Some(secs), Some(secs));
        match succeeded {
            Some(true) => saves.last_save = now.secs(),
            Some(false) => self.bgsave_failed.store(true, Relaxed),
            None => {}
        }
        self.bgsave_running.store(false, Relaxed);
    }

    /// To be called before any save takes its snapshot.
    pub fn save_start(&self) -> SaveStart {
        SaveStart {
            flushes: self.flushes.load(Relaxed),
            replacements: self.replacements.load(SeqCst),
            was_loading: self.is_loading(),
        }
    }

    /// Whether a full sync has replaced the data since. Such a save must not overwrite the master's RDB.
    pub fn replaced_since(&self, start: SaveStart) -> bool {
        start.was_loading || self.replacements.load(SeqCst) != start.replacements
    }

    /// Whether FLUSHALL has run since.
    pub fn flushed_since(&self, start: SaveStart) -> bool {
        self.flushes.load(Relaxed) != start.flushes
    }

    /// Runs the last validity check and the rename of a save. A full sync installs its RDB only afterwards.
    pub fn while_renaming<T>(&self, rename: impl FnOnce() -> T) -> T {
        self.renaming.store(true, SeqCst);
        let result = rename();
        self.renaming.store(false, SeqCst);
        result
    }

    /// See [`Persistence::while_renaming`].
    pub fn is_renaming(&self) -> bool {
        self.renaming.load(SeqCst)
    }

    /// A new RDB with `dirty` changes is in place.
    pub fn note_saved(&self, start: SaveStart, dirty: u64, now: UnixMs) {
        self.settle_flushes(start);
        self.bgsave_failed.store(false, Relaxed);
        let mut saves = lock(&self.saves);
        saves.dirty_at_save = dirty;
        // Clients take a new LASTSAVE for the end of their BGSAVE.
        if !self.bgsave_running() {
            saves.last_save = now.secs();
        }
    }

    /// Counts a FLUSHALL. With save points it is owed a save, so that its keys do not return after a restart.
    pub(crate) fn note_flush(&self, has_save_points: bool) {
        let flushes = self.flushes.fetch_add(1, Relaxed) + 1;
        if has_save_points {
            self.flushes_owed.store(flushes, Relaxed);
        }
    }

    /// No save is owed any more to the FLUSHALL calls before `start`.
    pub fn settle_flushes(&self, start: SaveStart) {
        self.flushes_saved.fetch_max(start.flushes, Relaxed);
    }

    /// Whether a save is owed to a FLUSHALL.
    pub fn has_unsaved_flush(&self) -> bool {
        self.flushes_owed.load(Relaxed) > self.flushes_saved.load(Relaxed)
    }

    /// A snapshot for replicas or a slot migration is queued.
    pub fn begin_transfer(&self) {
        self.transfers.fetch_add(1, Relaxed);
    }

    /// It has ended.
    pub fn end_transfer(&self) {
        self.transfers.fetch_sub(1, Relaxed);
    }

    /// Whether another one is queued after the one that is running.
    pub fn has_queued_transfer(&self) -> bool {
        self.transfers.load(Relaxed) > 1
    }

    /// Records the duration of a snapshot for replicas.
    pub fn note_transfer_secs(&self, secs: u64) {
        lock(&self.saves).last_snapshot_secs = Some(secs);
    }

    /// A transfer waits for its reader.
    pub fn note_reader_wait(&self) {
        self.reader_waits.fetch_add(1, Relaxed);
    }

    /// A count that grows while one does.
    pub fn reader_waits(&self) -> u64 {
        self.reader_waits.load(Relaxed)
    }

    /// Cancels all snapshots, so that a slow replica cannot delay a shutdown, or allows them again.
    pub fn cancel_snapshots(&self, cancelled: bool) {
        self.cancelled.store(cancelled, Relaxed);
    }

    /// See [`Persistence::cancel_snapshots`].
    pub fn snapshots_cancelled(&self) -> bool {
        self.cancelled.load(Relaxed)
    }

    pub(crate) fn pass(&self) -> Pass {
        *lock(&self.pass)
    }

    /// A pass starts to walk the keyspace.
    pub fn begin_pass(&self, started_us: u64, total_keys: u64) {
        let mut pass = lock(&self.pass);
        *pass = Pass { running: true, started_us, total_keys, bytes: 0, spilled_bytes: 0, ..*pass };
    }

    /// Records the keys that it has encoded.
    pub fn note_pass_keys(&self, keys: u64) {
        lock(&self.pass).keys = keys;
    }

    /// Records the bytes that it has written.
    pub fn note_pass_bytes(&self, bytes: u64) {
        lock(&self.pass).bytes = bytes;
    }

    /// The share of keys that it has encoded.
    pub fn pass_percent(&self) -> f64 {
        let pass = self.pass();
        pass.keys.min(pass.total_keys) as f64 / pass.total_keys.max(1) as f64 * 100.0
    }

    /// Counts bytes spilled to disk. True for the first of a pass.
    pub fn note_spilled(&self, bytes: u64) -> bool {
        let mut pass = lock(&self.pass);
        pass.spilled_bytes += bytes;
        pass.spilled_bytes == bytes
    }

    /// Records the bytes between the pass and its sink, which eviction does not count.
    pub fn note_pass_buffered(&self, bytes: u64) {
        self.pass_buffered.store(bytes, Relaxed);
    }

    /// The same for the bytes between its helpers and the pass.
    pub fn note_pass_queued(&self, bytes: u64) {
        self.pass_queued.store(bytes, Relaxed);
    }

    pub(crate) fn pass_buffered(&self) -> u64 {
        self.pass_buffered.load(Relaxed) + self.pass_queued.load(Relaxed)
    }

    /// Records for how long the pass held a stripe.
    pub fn note_pass_lock(&self, us: u64) {
        self.pass_lock_us.fetch_max(us, Relaxed);
    }

    /// The pass has ended, after holding at most this many bytes for writers.
    pub fn end_pass(&self, last_cow_bytes: u64) {
        let last_lock_us = self.pass_lock_us.swap(0, Relaxed);
        *lock(&self.pass) = Pass { last_cow_bytes, last_lock_us, ..Pass::default() };
        self.note_pass_buffered(0);
        self.note_pass_queued(0);
    }
}

impl Storage {
    /// Changes since the last successful save.
    pub fn dirty_since_save(&self) -> u64 {
        self.base.dirty().saturating_sub(self.persistence.saves().dirty_at_save)
    }

    /// The data set was just loaded from disk: replayed commands are not unsaved changes.
    pub fn mark_clean(&self) {
        lock(&self.persistence.saves).dirty_at_save = self.base.dirty();
    }

    /// The load at startup has ended.
    pub fn mark_started(&self) {
        lock(&self.persistence.saves).dirty_at_start = self.base.dirty();
    }

    /// Whether a command has changed the data since it was loaded at startup.
    pub(crate) fn has_written(&self) -> bool {
        self.base.dirty() > self.persistence.saves().dirty_at_start
    }
}
