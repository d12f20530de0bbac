//! The append-only file as the node sees it: what may be answered, what INFO tells.
//!
//! The file itself is written by the program around the node, from [`replication::Log::take_file`]:
//! by a thread of its own, or by workers before they send replies ([`Node::write_file`]). It
//! publishes here how far replies may leave: under `appendfsync always` up to what is on disk,
//! otherwise up to what is written, so that a process that is killed has lost nothing that it has
//! answered.

use crate::{Message, Node, SyncGroup, lock};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering, fence};

/// What the append-only file is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AofState {
    /// Off.
    Off,
    /// On.
    On,
    /// Being turned on: its first base file is written.
    WaitRewrite,
}

/// File positions that a reply depends on; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OnFile {
    /// Of the connection's own writes.
    pub write: u64,
    /// Of the writes that it has seen.
    pub read: u64,
    /// Of a push: `read` is not known before this ticket is back ([`Node::settle_ticket`]).
    pub ticket: u64,
}

impl OnFile {
    /// Both.
    #[must_use]
    pub fn max(self, other: OnFile) -> OnFile {
        OnFile {
            write: self.write.max(other.write),
            read: self.read.max(other.read),
            ticket: self.ticket.max(other.ticket),
        }
    }
}

/// Shared state of the append-only file.
#[derive(Debug)]
pub struct Aof {
    /// Replies that depend on a file position above this wait.
    open_to: AtomicU64,
    /// Workers with replies that wait, a bit for each.
    waiting: AtomicU64,
    /// File position up to which everything is in the file, synced or not.
    written: AtomicU64,
    /// File position before which nothing waits any more, though it was not written: a replica has given its file up.
    pub dropped_to: AtomicU64,
    /// Workers write before they answer.
    by_workers: AtomicBool,
    /// A sync under `everysec` takes so long that nobody writes until it is over.
    pub stalled: AtomicBool,
    /// When the write or sync began that somebody is in, by [`Role::awake_at`](crate::Role); 0: nobody is.
    pub busy_since: AtomicU64,
    /// It takes so long that a sentinel is told.
    pub hangs: AtomicBool,
    /// Stream offset when somebody last took what the log has for the file.
    pub seen_offset: AtomicU64,
    /// The file's thread sleeps until it is woken.
    pub parked: AtomicBool,
    /// Who waits for the next sync under `always`.
    pub group: SyncGroup,
    pub(crate) tickets: crate::aof_push::Tickets,
    state: AtomicU8,
    /// Why writes are refused, in the words of the operating system.
    error: Mutex<Option<String>>,
    has_error: AtomicBool,
    /// Bytes of all parts.
    pub current_size: AtomicU64,
    /// Bytes of all parts after the last rewrite; after a start, of the base alone.
    pub base_size: AtomicU64,
    /// A rewrite runs.
    pub rewriting: AtomicBool,
    /// A rewrite is to follow the save that runs.
    pub scheduled: AtomicBool,
    /// Seconds that the last rewrite took, -1 never.
    pub last_rewrite_secs: AtomicI64,
    /// Unix seconds of the start of the present one.
    pub rewrite_started: AtomicI64,
    /// The last one succeeded.
    pub last_rewrite_ok: AtomicBool,
    /// Rewrites that were begun.
    pub rewrites: AtomicU64,
    /// Rewrites that failed since the last success.
    pub rewrite_failures: AtomicU64,
    /// Times that writers were kept since the disk did not keep up.
    pub delayed: AtomicU64,
    /// The file's thread is inside a sync.
    pub syncing: AtomicBool,
    /// Microseconds that every write takes longer (DEBUG AOF-FLUSH-SLEEP).
    pub write_delay_us: AtomicU64,
}

impl Default for Aof {
    fn default() -> Aof {
        Aof {
            open_to: AtomicU64::new(u64::MAX),
            waiting: AtomicU64::new(0),
            written: AtomicU64::new(0),
            dropped_to: AtomicU64::new(0),
            by_workers: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            busy_since: AtomicU64::new(0),
            hangs: AtomicBool::new(false),
            seen_offset: AtomicU64::new(0),
            parked: AtomicBool::new(false),
            group: SyncGroup::default(),
            tickets: crate::aof_push::Tickets::default(),
            state: AtomicU8::new(0),
            error: Mutex::new(None),
            has_error: AtomicBool::new(false),
            current_size: AtomicU64::new(0),
            base_size: AtomicU64::new(0),
            rewriting: AtomicBool::new(false),
            scheduled: AtomicBool::new(false),
            last_rewrite_secs: AtomicI64::new(-1),
            rewrite_started: AtomicI64::new(0),
            last_rewrite_ok: AtomicBool::new(true),
            rewrites: AtomicU64::new(0),
            rewrite_failures: AtomicU64::new(0),
            delayed: AtomicU64::new(0),
            syncing: AtomicBool::new(false),
            write_delay_us: AtomicU64::new(0),
        }
    }
}

impl Aof {
    /// What it is at.
    pub fn state(&self) -> AofState {
        match self.state.load(Ordering::Acquire) {
            0 => AofState::Off,
            1 => AofState::On,
            _ => AofState::WaitRewrite,
        }
    }

    fn set_state(&self, state: AofState) {
        let number = match state {
            AofState::Off => 0,
            AofState::On => 1,
            AofState::WaitRewrite => 2,
        };
        self.state.store(number, Ordering::Release);
    }

    /// Writing fails, or works again (`None`). True if that is news.
    pub fn set_error(&self, reason: Option<String>) -> bool {
        let mut error = lock(&self.error);
        let news = error.is_some() != reason.is_some();
        self.has_error.store(reason.is_some(), Ordering::Release);
        *error = reason;
        news
    }

    /// Why writes are refused, if they are.
    #[inline]
    pub fn error(&self) -> Option<String> {
        if !self.has_error.load(Ordering::Acquire) {
            return None;
        }
        lock(&self.error).clone()
    }

    /// Whether a reply that depends on this may leave. While the disk fails, reads go on: what they
    /// show may not be on disk yet, and nobody was told that it is.
    #[inline]
    pub fn is_open_to(&self, needs: OnFile) -> bool {
        let open_to = self.open_to.load(Ordering::SeqCst);
        needs.write <= open_to
            && needs.ticket == 0
            && (needs.read <= open_to || self.has_error.load(Ordering::Acquire))
    }

    /// The position up to which replies may leave; `u64::MAX` without a gate.
    pub fn open_to(&self) -> u64 {
        self.open_to.load(Ordering::SeqCst)
    }

    /// Replies may leave up to this position; the caller nudges those that wait when it has let the file go.
    pub fn set_open_to(&self, position: u64) {
        self.open_to.store(position, Ordering::SeqCst);
    }

    /// True while workers write the file themselves ([`Node::write_file`]), and not its thread.
    #[inline]
    pub fn is_written_by_workers(&self) -> bool {
        self.by_workers.load(Ordering::Acquire)
    }

    /// A worker keeps replies; it has to look once more behind this call.
    pub fn wait(&self, worker: usize) {
        self.waiting.fetch_or(1 << worker.min(63), Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }
}

impl Node {
    /// The append-only file is at something else now.
    pub fn set_aof_state(&self, state: AofState) {
        self.aof.set_state(state);
        self.log.set_file_whole(state == AofState::On);
        if state == AofState::Off {
            // Nobody waits for what does not come.
            self.open_gate();
        }
    }

    /// Replies may leave up to this file position; the workers that keep some are told.
    pub fn open_file_gate(&self, position: u64) {
        self.aof.set_open_to(position);
        self.nudge_file_gate();
    }

    /// The workers that keep replies look whether they still have to.
    pub fn nudge_file_gate(&self) {
        fence(Ordering::SeqCst);
        if self.aof.waiting.load(Ordering::SeqCst) == 0 {
            return;
        }
        let waiting = self.aof.waiting.swap(0, Ordering::SeqCst);
        for worker in 0..self.mailboxes.len().min(64) {
            if waiting >> worker & 1 == 1 {
                self.mailboxes[worker].send(Message::OpenGate);
            }
        }
    }

    /// Everything before this file position is in the file. With `opens` that is enough for the
    /// replies that wait; the caller nudges them when it has let the file go.
    pub fn note_written(&self, position: u64, opens: bool) {
        self.aof.written.store(position, Ordering::SeqCst);
        if opens && self.aof.state() == AofState::On {
            self.aof.set_open_to(position);
        }
    }

    /// How many bytes of the log the file has still to get.
    #[inline]
    pub fn file_lag(&self) -> u64 {
        self.log.file_position().saturating_sub(self.aof.written.load(Ordering::SeqCst))
    }

    /// Bytes that wait in memory for the file.
    pub fn file_buffer_bytes(&self) -> u64 {
        let since_drop =
            self.log.file_position().saturating_sub(self.aof.dropped_to.load(Ordering::Relaxed));
        self.file_lag().min(since_drop)
    }

    /// Before replies leave: what they tell is written to the file. Under `always` that is the
    /// business of the file's thread. Whether they may leave then is told by [`Aof::is_open_to`].
    #[inline]
    pub fn write_file(&self) {
        if self.aof.is_written_by_workers() && self.file_lag() > 0 {
            self.host.write_file();
        }
    }

    /// The gate follows the settings. Call it while nobody writes the file, so that it cannot fall
    /// behind what was written in between.
    pub fn align_file_gate(&self) {
        let always = self.settings.load().config.appendfsync == config::AppendFsync::Always;
        let on = self.aof.state() == AofState::On;
        let by_workers = on && !always && !self.aof.stalled.load(Ordering::Acquire);
        self.aof.by_workers.store(by_workers, Ordering::Release);
        let (open_to, synced) = (self.aof.open_to(), self.log.synced_position());
        let right = match (on, always) {
            (false, _) => u64::MAX,
            (true, false) => self.aof.written.load(Ordering::SeqCst),
            (true, true) if open_to == u64::MAX => synced,
            (true, true) => open_to.max(synced),
        };
        if open_to != right {
            self.open_file_gate(right);
        }
    }

    /// After a change of `appendonly` or `appendfsync`: whether replies wait, and for what. The
    /// file's thread puts right what this finds half done.
    pub fn set_file_gate(&self) {
        self.align_file_gate();
        self.host.wake_file();
    }

    /// The log has something for the file that no worker writes: its thread is woken if it sleeps.
    #[inline]
    pub fn wake_file(&self) {
        if self.aof.parked.load(Ordering::SeqCst)
            && self.file_lag() > 0
            && self.aof.parked.swap(false, Ordering::SeqCst)
        {
            self.host.wake_file();
        }
    }
}
