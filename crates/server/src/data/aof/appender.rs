//! Writing what the log has for the append-only file.
//!
//! The thread that holds the writer lock, which guards the [`Appender`], writes. Under `everysec` and `no` that is mostly the worker
//! that has replies to send: a reply leaves when what it tells is in the file, so that a process
//! that is killed has lost nothing that it has answered. Under `always` it is the file's thread,
//! which syncs what has collected since its last sync.
//!
//! What was taken from the log stays here until it is in the file (under `always`: on disk), so
//! that a full disk loses nothing: a write that fails is taken back (the file is cut to where it was
//! whole) and tried again each second, while the node refuses writes.

use super::part::{Batch, Failed, Part, Synced};
use crate::log::WARNING;
use config::AppendFsync;
use node::Node;
use os::fs::File;
use os::sys;
use os::time::{Duration, Instant};
use persistence::aof::Link;
use replication::{FileBatch, FileCut, FilePiece, HistoryMark};
use std::collections::VecDeque;
use std::sync::Arc;

/// Time between two lines about the history with no command between them.
const BARE_PERIOD: Duration = Duration::from_secs(1);
/// A buffer above this is not kept for the next batch.
const SPARE_MAX: usize = 4 << 20;

/// What is still to be done with what was taken from the log.
enum Step {
    /// A batch that is to be written. It ends at this file position and stream offset of the log.
    Write { batch: Batch, end: u64, stream_offset: u64 },
    /// A new incremental file begins: that is for the file's thread. See [`FileCut::is_whole`].
    Cut { is_whole: bool },
}

/// How far the log is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Upto {
    position: u64,
    stream_offset: u64,
    /// Bytes of the part.
    len: u64,
}

/// The file that grows, and what it has still to get.
pub struct Appender {
    node: Arc<Node>,
    part: Option<Part>,
    steps: VecDeque<Step>,
    /// Written and not synced.
    unsynced: Option<Upto>,
    /// Unix second of the last time stamp.
    stamped: i64,
    /// The last that the file says of the history; `None` if something came behind it.
    told: Option<HistoryMark>,
    /// The file has got other bytes than the stream since then.
    differs: bool,
    /// When that was said last without anything to be written.
    told_bare: Option<Instant>,
    /// See [`Appender::tell_history`].
    must_tell: bool,
    /// A sync failed, and what it was for may never reach the disk, whatever later syncs say: writes
    /// are refused until a rewrite has replaced the file.
    doubtful: bool,
    /// Another part was begun after that, for a rewrite.
    doubt_ends: bool,
    /// The part was closed because another program has changed its length.
    pub was_resized: bool,
    spare: Vec<u8>,
}

impl Appender {
    /// An appender without a file.
    pub fn new(node: Arc<Node>) -> Appender {
        Appender {
            node,
            part: None,
            steps: VecDeque::new(),
            unsynced: None,
            stamped: 0,
            told: None,
            differs: true,
            told_bare: None,
            must_tell: false,
            doubtful: false,
            doubt_ends: false,
            was_resized: false,
            spare: Vec::new(),
        }
    }

    /// From here on it writes into this file, or into none.
    pub fn set_part(&mut self, part: Option<Part>) {
        self.trim();
        self.part = part;
        self.doubt_ends = true;
        self.stamped = 0;
        self.told = None;
    }

    /// Closes a file that is no longer this node's, without changing it.
    pub fn drop_part(&mut self) {
        self.part = None;
    }

    /// The file, and the bytes of it that will not change.
    pub fn written(&self) -> Option<(Arc<File>, u64)> {
        self.part.as_ref().map(|part| (part.twin(), part.bytes()))
    }

    /// The line of a file that follows the present one from `cut` on.
    pub fn next_link(&self, cut: u64) -> Link {
        self.part.as_ref().map_or(Link::at(cut), |part| part.next_link(cut))
    }

    /// Whether the present file begins at this cut.
    pub fn begins_at(&self, cut: u64) -> bool {
        self.next_link(cut).previous == cut
    }

    /// Takes the space off that was made for further batches.
    pub fn trim(&mut self) {
        if let Some(part) = &mut self.part {
            // Padding that stays does no harm.
            let _ = part.trim();
        }
    }

    /// Everything is on disk, and perhaps nothing more comes: the part says so, as far as the disk lets it.
    pub fn close_off(&mut self) {
        self.trim();
        let Some(part) = self.part.as_mut().filter(|_| self.unsynced.is_none()) else { return };
        let before = part.bytes();
        part.close_off();
        self.node.storage.aof.grow(part.bytes() - before);
    }

    /// The disk has nothing to do until the next writers have come: space that they would soon have to wait for is made now.
    pub fn use_pause(&mut self) {
        // A sync that fails here must have been for nothing else.
        let Some(part) = self.part.as_mut().filter(|_| self.unsynced.is_none()) else { return };
        self.node.storage.aof.set_busy_since(self.node.ha.role().awake_at().0);
        part.add_space();
        self.node.storage.aof.set_busy_since(0);
    }

    /// Nothing waits that was taken from the log.
    pub fn is_idle(&self) -> bool {
        self.steps.is_empty()
    }

    /// A new file is to begin.
    pub fn is_at_cut(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Cut { .. }))
    }

    /// The same, and the present one could go on just as well.
    pub fn is_at_cut_of_whole_file(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Cut { is_whole: true }))
    }

    /// The new file that was due has begun.
    pub fn cut_done(&mut self) {
        debug_assert!(self.is_at_cut());
        self.steps.pop_front();
    }

    /// A worker is about to answer: what it tells is written, unless that has to wait for the
    /// file's thread.
    pub fn write_for_replies(&mut self) {
        if self.steps.is_empty() && self.node.storage.aof.is_written_by_workers() {
            self.take();
            self.write();
        }
    }

    /// Takes what the log has, if nothing waits.
    pub fn take(&mut self) {
        if !self.steps.is_empty() {
            return;
        }
        let mut batch = FileBatch::default();
        let spare = std::mem::take(&mut self.spare);
        let notes = std::mem::take(&mut self.must_tell) || self.wants_notes();
        let bare = self.node.storage.file_lag() == 0;
        self.node.log.take_file(&mut batch, spare, notes);
        let FileBatch { mut pieces, end, stream_offset, history, verbatim, cut } = batch;
        self.differs |= !verbatim;
        if !pieces.is_empty() {
            // After commands the question of a WAIT is likely, by which replicas would be ahead of the file.
            self.told_bare = bare.then(Instant::now);
        }
        let seen = history.map_or_else(|| self.node.log.offset(), |history| history.offset);
        self.node.storage.aof.note_drained(seen);
        if let Some(FileCut { pieces_before, end, stream_offset, is_whole }) = cut {
            let rest = pieces.split_off(pieces_before.min(pieces.len()));
            if !pieces.is_empty() {
                let batch = Batch { pieces, history: None, verbatim: false };
                self.steps.push_back(Step::Write { batch, end, stream_offset });
            }
            self.steps.push_back(Step::Cut { is_whole });
            pieces = rest;
        }
        if !pieces.is_empty() || cut.is_some() || (notes && self.history_is_due(history)) {
            let verbatim = history.is_some() && !std::mem::take(&mut self.differs);
            let batch = Batch { pieces, history, verbatim };
            self.steps.push_back(Step::Write { batch, end, stream_offset });
        } else if cut.is_none() && self.unsynced.is_none() {
            // Nothing came for the file: what the stream has got needs no disk.
            self.node.storage.note_fsynced(end, stream_offset, false);
        }
    }

    /// Whether to write a batch that has no command. Under `always` it costs an fsync, which the next write would have to wait for.
    /// In sync mode that is needed only for a backup, or before the backlog loses the place at which the file ends.
    fn wants_notes(&self) -> bool {
        let (config, log) = (&self.node.base.settings().config, &self.node.log);
        let is_costly = config.appendfsync == AppendFsync::Always
            && self.node.ha.in_sync().is_on()
            && !log.expects_backup();
        let is_near = |told: HistoryMark| {
            told.replid == log.ids().replid
                && log.offset().saturating_sub(told.offset) < config.repl_backlog_size / 16
        };
        self.told_bare.is_none_or(|at| at.elapsed() >= BARE_PERIOD)
            && !(is_costly && self.told.is_some_and(is_near))
    }

    /// The stream went on without a byte for the file (a keepalive, a message), and the file has to
    /// say so: whoever restarts from it must not seem to be behind. Ask once in [`BARE_PERIOD`].
    fn history_is_due(&mut self, history: Option<HistoryMark>) -> bool {
        if history.is_none() || history == self.told || self.part.is_none() {
            return false;
        }
        self.told_bare = Some(Instant::now());
        true
    }

    /// The next line about the history comes at once.
    pub fn tell_history(&mut self) {
        self.must_tell = true;
    }

    /// Writes what was taken, up to where a new file begins. True if something was written; what is
    /// left then is told by [`Appender::is_idle`].
    pub fn write(&mut self) -> bool {
        let mut wrote = false;
        while let Some(Step::Write { .. }) = self.steps.front() {
            // A disk that hangs keeps its writer in here, under `always` with everybody whose reply waits for a sync.
            self.node.storage.aof.set_busy_since(self.node.ha.role().awake_at().0);
            let done = self.write_front();
            self.node.storage.aof.set_busy_since(0);
            if let Err(error) = done {
                self.note_error("writing", &error);
                return wrote;
            }
            self.steps.pop_front();
            wrote = true;
            self.clear_error();
        }
        wrote
    }

    /// Writes the first step; under `always` it is on disk then.
    fn write_front(&mut self) -> std::io::Result<()> {
        let when = match self.node.base.settings().config.appendfsync {
            AppendFsync::Always if !may_not_sync(&self.node) => Synced::AtOnce,
            AppendFsync::No => Synced::Never,
            _ => Synced::Soon,
        };
        let syncs = when == Synced::AtOnce;
        if self.node.access.is_machine() && self.part.take_if(Part::was_resized).is_some() {
            self.was_resized = true;
        }
        let stamp = self.time_stamp().unwrap_or_default();
        let Some(&Step::Write { ref batch, end, stream_offset }) = self.steps.front() else {
            return Ok(());
        };
        let Some(part) = &mut self.part else {
            // The first rewrite has failed, or the file is given up. The next rewrite will have this in its base.
            self.node.ha.commit().set_written(end, false);
            return Ok(());
        };
        let delay = self.node.storage.aof.write_delay_us();
        if delay > 0 {
            os::thread::sleep(Duration::from_micros(delay));
        }
        let began_us = self.node.base.host.mono_us();
        part.make_ready(when)?;
        let before = part.bytes();
        let append = || part.append(batch, &stamp, when);
        if let Err(Failed { error, in_sync }) = self.node.storage.timed_file_write(append) {
            self.take_back(before);
            if in_sync && self.unsynced.is_some() {
                self.doubt();
            }
            return Err(error);
        }
        let all_synced = self.unsynced.is_none() && !self.doubtful;
        let len = part.bytes();
        self.told = batch.history;
        self.unsynced = Some(Upto { position: end, stream_offset, len });
        if syncs && let Err(error) = self.sync_here(began_us) {
            // What the system says is lost is written again. It is taken back at once: a process that starts after this one
            // would read it, and go on behind what the disk never gets.
            self.take_back(before);
            match all_synced {
                true => self.unsynced = None,
                false => self.doubt(),
            }
            return Err(error);
        }
        // Freed first: eviction takes what is written for gone.
        if let Some(Step::Write { batch, .. }) = self.steps.front_mut()
            && let Some(FilePiece::Small(bytes)) = std::mem::take(&mut batch.pieces).pop()
            && bytes.capacity() <= SPARE_MAX
        {
            self.spare = bytes;
        }
        self.node.ha.commit().set_written(end, !syncs);
        self.node.storage.aof.grow(len - before);
        Ok(())
    }

    /// The part ends after so many bytes again.
    fn take_back(&mut self, to: u64) {
        if let Some(part) = &mut self.part {
            // Tried again before the next write.
            let _ = part.take_back(to);
        }
        self.told = None;
    }

    /// Syncs under the writer lock: nobody else writes under `always`.
    fn sync_here(&mut self, began_us: u64) -> std::io::Result<()> {
        let Some((file, upto)) = self.to_sync() else { return Ok(()) };
        self.node.storage.timed_fsync(began_us, || file.sync_data())?;
        if let Some(told) = self.told.filter(|_| !self.doubtful) {
            self.node.ha().note_aof_end(told.offset);
        }
        self.note_synced(upto);
        Ok(())
    }

    /// What a sync is for that begins now.
    pub fn to_sync(&self) -> Option<(Arc<File>, Upto)> {
        Some((self.part.as_ref()?.twin(), self.unsynced?))
    }

    /// A sync that began when this was written has succeeded.
    pub fn note_synced(&mut self, upto: Upto) {
        if self.doubtful {
            return;
        }
        if self.unsynced == Some(upto) {
            self.unsynced = None;
        }
        if let Some(part) = &mut self.part {
            part.note_synced(upto.len);
        }
        let commits = self.node.base.settings().config.appendfsync == AppendFsync::Always;
        self.node.storage.note_fsynced(upto.position, upto.stream_offset, commits);
        self.node.open_gate();
    }

    /// Something may be lost: the kernel forgets what a failed sync was for. Asks for a rewrite.
    pub fn doubt(&mut self) {
        self.doubtful = true;
        self.doubt_ends = false;
        self.node.storage.aof.schedule_rewrite(true);
    }

    /// The part was begun for a rewrite that is to end a doubt, and has no command: it serves the next try, too. Such
    /// tries come every few seconds.
    pub fn has_part_to_spare(&self) -> bool {
        self.doubtful && self.doubt_ends && self.part.as_ref().is_some_and(Part::is_blank)
    }

    /// Whether the file may lack something.
    pub fn is_doubtful(&self) -> bool {
        self.doubtful
    }

    /// A rewrite has replaced everything before the last cut.
    pub fn rewritten(&mut self) {
        self.doubtful &= !self.doubt_ends;
        if self.is_idle() {
            self.clear_error();
        }
    }

    fn time_stamp(&mut self) -> Option<Vec<u8>> {
        if !self.node.base.settings().config.aof_timestamp_enabled {
            return None;
        }
        let now = self.node.base.now().unix().secs();
        (now != self.stamped).then(|| {
            self.stamped = now;
            format!("#TS:{now}\r\n").into_bytes()
        })
    }

    /// Writes are refused from here on.
    pub fn note_error(&mut self, doing: &str, error: &std::io::Error) {
        self.stamped = 0;
        if self.node.storage.set_aof_error(Some(sys::reason(error))) {
            // Those who only read need not wait for this.
            self.node.base.wake_gated_workers();
            crate::log::write(
                WARNING,
                &format!(
                    "Error {doing} to the AOF file: {}. Writes are refused until it works again; retrying every second.",
                    sys::reason(error)
                ),
            );
        }
    }

    /// It works again.
    pub fn clear_error(&mut self) {
        if !self.doubtful
            && self.node.storage.aof.error().is_some()
            && self.node.storage.set_aof_error(None)
        {
            crate::log::write(WARNING, "AOF write error looks solved, Redis can write again.");
        }
    }

    /// The file is turned off: what is left is forgotten.
    pub fn put_away(&mut self) {
        self.node.log.close_file();
        self.close_off();
        *self = Appender::new(Arc::clone(&self.node));
        self.node.storage.set_aof_error(None);
        self.node.ha.commit().set_written(self.node.log.file_position(), false);
    }
}

/// `no-appendfsync-on-rewrite`, while a save or a rewrite runs.
pub fn may_not_sync(node: &Node) -> bool {
    node.base.settings().config.no_appendfsync_on_rewrite
        && (node.storage.aof.is_rewriting() || node.storage.persistence.bgsave_running())
}
