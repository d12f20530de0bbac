//! The state of the append-only file (AOF): its mode, health, size and rewrites.
//!
//! The server writes the file from [`replication::Log::take_file`], on the AOF thread or on workers that have replies to
//! send. It reports positions to [`replication::commit`] and everything else here.

use crate::base::lock;
use crate::storage::Storage;
use crate::storage::fsync_times::FsyncHistory;
use crate::storage::group_commit::SyncGroup;
use std::sync::Mutex;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

/// Whether the AOF is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AofState {
    /// Off.
    Off,
    /// On.
    On,
    /// Being turned on: its first base file is being written.
    WaitRewrite,
}

/// The history and schedule of rewrites.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rewrites {
    /// One is to start as soon as possible.
    pub scheduled: bool,
    /// Start of the latest one, Unix seconds.
    pub started: i64,
    pub last_secs: Option<i64>,
    pub last_failed: bool,
    pub consecutive_failures: u64,
}

/// Shared state of the AOF.
#[derive(Debug, Default)]
pub struct Aof {
    state: AtomicU8,
    error: Mutex<Option<String>>,
    has_error: AtomicBool,
    /// When a router first met the present disk fault, in monotonic milliseconds, or 0.
    pub(crate) fault_met_at: AtomicU64,
    by_workers: AtomicBool,
    /// Position up to which a replica has dropped records instead of writing them.
    dropped_to: AtomicU64,
    syncing: AtomicBool,
    stalled: AtomicBool,
    stalls: AtomicU64,
    busy_since: AtomicU64,
    thread_busy_since: AtomicU64,
    hangs: AtomicBool,
    seen_offset: AtomicU64,
    parked: AtomicBool,
    group: SyncGroup,
    fsyncs: Mutex<FsyncHistory>,
    current_size: AtomicU64,
    base_size: AtomicU64,
    /// Its size plus the free disk space; 0 outside a machine.
    capacity: AtomicU64,
    rewriting: AtomicBool,
    rewrites: AtomicU64,
    history: Mutex<Rewrites>,
    write_delay_us: AtomicU64,
}

impl Aof {
    /// Whether it is in use.
    pub fn state(&self) -> AofState {
        [AofState::Off, AofState::On, AofState::WaitRewrite][usize::from(self.state.load(Acquire))]
    }

    /// Whether its first base is being written. After a failure, writes are refused instead of held.
    #[inline]
    pub fn awaits_base(&self) -> bool {
        self.state() == AofState::WaitRewrite && !self.has_error()
    }

    #[inline]
    pub(super) fn has_error(&self) -> bool {
        self.has_error.load(Acquire)
    }

    /// The operating system's error for which writes are refused, if any.
    #[inline]
    pub fn error(&self) -> Option<String> {
        if self.has_error() { lock(&self.error).clone() } else { None }
    }

    /// True while workers write it ([`Storage::write_file`]) rather than the AOF thread.
    #[inline]
    pub fn is_written_by_workers(&self) -> bool {
        self.by_workers.load(Acquire)
    }

    /// Group commit under `appendfsync always`.
    pub fn group(&self) -> &SyncGroup {
        &self.group
    }

    /// Runs an fsync and shows it as pending meanwhile.
    pub fn while_syncing<T>(&self, fsync: impl FnOnce() -> T) -> T {
        self.syncing.store(true, Relaxed);
        let result = fsync();
        self.syncing.store(false, Relaxed);
        result
    }

    pub(crate) fn is_syncing(&self) -> bool {
        self.syncing.load(Relaxed)
    }

    /// Records when the write in progress began, in monotonic milliseconds; 0 when it ends.
    pub fn set_busy_since(&self, ms: u64) {
        self.busy_since.store(ms, Relaxed);
    }

    /// The same for the other work of the AOF thread, such as replacing the manifest. No fsync happens meanwhile.
    pub fn set_thread_busy_since(&self, ms: u64) {
        self.thread_busy_since.store(ms, Relaxed);
    }

    /// Decides whether either of them hangs. Returns the verdict if it has changed.
    pub fn detect_hang(&self, now: stdx::MonoMs, limit_ms: u64) -> Option<bool> {
        let starts = [&self.busy_since, &self.thread_busy_since].map(|since| since.load(Relaxed));
        let hangs =
            starts.iter().any(|&since| since != 0 && now.0.saturating_sub(since) > limit_ms);
        (self.hangs.swap(hangs, Relaxed) != hangs).then_some(hangs)
    }

    /// The last verdict of [`Aof::detect_hang`].
    pub fn hangs(&self) -> bool {
        self.hangs.load(Relaxed)
    }

    /// Whether writers wait for a slow fsync under `everysec`.
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Acquire)
    }

    pub(crate) fn stall_count(&self) -> u64 {
        self.stalls.load(Relaxed)
    }

    /// Records whether the AOF thread sleeps and wants to be woken for new records.
    pub fn set_parked(&self, parked: bool) {
        self.parked.store(parked, SeqCst);
    }

    /// Records the stream offset at which a writer last drained the log.
    pub fn note_drained(&self, offset: u64) {
        self.seen_offset.store(offset, Relaxed);
    }

    /// True if the AOF thread sleeps although the stream has moved on to `offset`.
    pub fn is_parked_before(&self, offset: u64) -> bool {
        self.state() != AofState::Off
            && self.seen_offset.load(Relaxed) != offset
            && self.parked.load(Relaxed)
    }

    /// Bytes of all parts, and the size from which growth is measured.
    pub fn sizes(&self) -> (u64, u64) {
        (self.current_size.load(Relaxed), self.base_size.load(Relaxed))
    }

    /// Sets both after a start or a rewrite.
    pub fn set_sizes(&self, current: u64, base: u64) {
        self.current_size.store(current, Relaxed);
        self.base_size.store(base, Relaxed);
    }

    /// Gives the AOF a budget: so many more bytes fit on its disk.
    pub fn note_free_space(&self, bytes: u64) {
        self.capacity.store(bytes.saturating_add(self.sizes().0).max(1), Relaxed);
    }

    /// What is left of that budget, if it has one.
    pub fn free_space(&self) -> Option<u64> {
        let capacity = Some(self.capacity.load(Relaxed)).filter(|bytes| *bytes > 0)?;
        Some(capacity.saturating_sub(self.sizes().0))
    }

    /// Whether a rewrite runs, or the next one is not known to fail.
    pub fn expects_base(&self) -> bool {
        let (history, is_rewriting) = self.history();
        is_rewriting || history.consecutive_failures == 0
    }

    /// Counts appended bytes.
    pub fn grow(&self, bytes: u64) {
        self.current_size.fetch_add(bytes, Relaxed);
    }

    /// Whether a rewrite runs.
    pub fn is_rewriting(&self) -> bool {
        self.rewriting.load(Acquire)
    }

    /// Rewrites started.
    pub fn rewrite_count(&self) -> u64 {
        self.rewrites.load(Relaxed)
    }

    /// The history, and whether a rewrite runs, at one instant.
    pub(crate) fn history(&self) -> (Rewrites, bool) {
        let history = lock(&self.history);
        (*history, self.is_rewriting())
    }

    /// Requests a rewrite as soon as possible, or withdraws the request.
    pub fn schedule_rewrite(&self, scheduled: bool) {
        lock(&self.history).scheduled = scheduled;
    }

    /// Records whether BGREWRITEAOF could create its files. If so, the back-off after failures ends.
    pub fn note_manual_rewrite(&self, possible: bool) {
        let mut history = lock(&self.history);
        if possible { history.consecutive_failures = 0 } else { history.last_failed = true }
    }

    /// Marks a rewrite as running. False if one runs already.
    pub fn begin_rewrite(&self, now: stdx::UnixMs) -> bool {
        let mut history = lock(&self.history);
        if self.rewriting.swap(true, AcqRel) {
            return false;
        }
        (history.scheduled, history.started) = (false, now.secs());
        self.rewrites.fetch_add(1, Relaxed);
        true
    }

    /// Records the end of a rewrite; `succeeded` is `None` if it was cancelled.
    pub fn end_rewrite(&self, now: stdx::UnixMs, succeeded: Option<bool>) {
        let mut history = lock(&self.history);
        history.last_secs = Some((now.secs() - history.started).max(0));
        if let Some(succeeded) = succeeded {
            history.last_failed = !succeeded;
            history.consecutive_failures =
                if succeeded { 0 } else { history.consecutive_failures + 1 };
        }
        self.rewriting.store(false, Release);
    }

    /// The delay that DEBUG AOF-FLUSH-SLEEP adds to every write.
    pub fn write_delay_us(&self) -> u64 {
        self.write_delay_us.load(Relaxed)
    }

    pub(crate) fn set_write_delay_us(&self, us: u64) {
        self.write_delay_us.store(us, Relaxed);
    }

    pub(crate) fn reset_stats(&self) {
        self.stalls.store(0, Relaxed);
        self.rewrites.store(0, Relaxed);
        lock(&self.history).consecutive_failures = 0;
    }
}

impl Storage {
    /// Changes the AOF's state. The caller answers the WAITAOF calls if that turns it off.
    pub(crate) fn switch_aof(&self, state: AofState) {
        self.base.ha.commit().set_aof_complete(state == AofState::On);
        let before = self.aof.state.swap(state as u8, AcqRel);
        self.base.log.set_file_whole(state == AofState::On);
        if before == AofState::WaitRewrite as u8 && state == AofState::Off {
            self.base.resume_held();
        }
    }

    /// Runs an fsync for which replies wait. Its time counts from `began_us`, when the write before it began, since either may
    /// stall. Beside this node's own snapshot, that time says little about the disk.
    pub fn timed_fsync<T>(&self, began_us: u64, fsync: impl FnOnce() -> T) -> T {
        let result = self.aof.while_syncing(|| self.base.timed(&["aof-fsync-always"], fsync));
        if !self.aof.is_rewriting()
            && !self.persistence.is_saving()
            && !self.persistence.is_transferring()
        {
            let now = self.base.host.mono_us();
            lock(&self.aof.fsyncs).note(now, now - began_us);
        }
        result
    }

    /// The usual, the frequent and the rare time of those fsyncs lately, in microseconds.
    pub fn fsync_times(&self) -> Option<[u64; 3]> {
        lock(&self.aof.fsyncs).times(self.base.host.mono_us())
    }

    /// Records that writing fails, or works again (`None`). True if that is a change.
    pub fn set_aof_error(&self, reason: Option<String>) -> bool {
        let (mut error, failed) = (lock(&self.aof.error), reason.is_some());
        *error = reason;
        self.base.ha.commit().set_disk_failed(failed);
        self.aof.has_error.swap(failed, AcqRel) != failed
    }

    /// Makes writers wait for a slow fsync under `everysec`, or lets them continue.
    pub fn set_aof_stalled(&self, stalled: bool) {
        if self.aof.stalled.swap(stalled, AcqRel) != stalled {
            self.aof.stalls.fetch_add(stalled.into(), Relaxed);
            self.set_file_gate();
        }
    }

    /// Drops the records that wait for a replica's AOF, which then needs a new base.
    pub fn abandon_aof(&self) {
        self.switch_aof(AofState::WaitRewrite);
        self.base.log.restart_file();
        self.aof.dropped_to.store(self.base.log.file_position(), Relaxed);
    }

    /// The AOF is fsynced up to this position and stream offset. The caller wakes gated workers after it has released
    /// the writer lock.
    pub fn note_fsynced(&self, position: u64, stream_offset: u64, commits: bool) {
        self.base.log.note_synced(position, stream_offset);
        self.base.ha.commit().set_fsynced(position, commits);
        if self.base.ha.in_sync().awaits_fsync() && self.base.ha.is_replica() {
            self.base.ha.repl().wake_driver();
        }
    }

    /// Bytes of the log that are not in the AOF yet.
    #[inline]
    pub fn file_lag(&self) -> u64 {
        self.base.log.file_position().saturating_sub(self.base.ha.commit().written())
    }

    /// Bytes that wait in memory for the AOF.
    pub fn file_buffer_bytes(&self) -> u64 {
        let since_drop =
            self.base.log.file_position().saturating_sub(self.aof.dropped_to.load(Relaxed));
        self.file_lag().min(since_drop)
    }

    /// Writes pending records before replies leave, unless that is the AOF thread's job.
    #[inline]
    pub fn write_file(&self) {
        if self.aof.is_written_by_workers() && self.file_lag() > 0 {
            self.host.iter().for_each(|host| host.write_file());
        }
    }

    /// Derives from the settings who writes the AOF and what replies wait for. Call it under the writer lock.
    pub fn align_file_gate(&self) {
        let always = self.base.settings.load().config.appendfsync == config::AppendFsync::Always;
        let by_workers = self.aof.state() == AofState::On && !always && !self.aof.is_stalled();
        self.aof.by_workers.store(by_workers, Release);
        if self.base.ha.commit().align(always) {
            self.base.wake_gated_workers();
        }
    }

    /// The same without that lock: the AOF thread is woken to repeat it.
    pub fn set_file_gate(&self) {
        self.align_file_gate();
        self.host.iter().for_each(|host| host.wake_file());
    }

    /// Wakes the AOF thread if it sleeps while records are pending.
    #[inline]
    pub fn wake_file(&self) {
        if self.aof.parked.load(SeqCst)
            && self.file_lag() > 0
            && self.aof.parked.swap(false, SeqCst)
        {
            self.host.iter().for_each(|host| host.wake_file());
        }
    }
}
