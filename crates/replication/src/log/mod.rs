//! The log of effects: every write of this node, once, in order, for whoever has to follow it.
//!
//! Appending happens under the stripe locks that made the change, so the one mutex in here is
//! taken last, held for framing and copying only, and never across anything that can wait. Records
//! above [`LARGE`] bytes are copied before it is taken, and freed blocks are dropped after it.
//!
//! The log counts in *stream offsets*: bytes meant for replicas, as Redis's `master_repl_offset`
//! does. What is kept is a tail: the larger of the backlog (`repl-backlog-size`) and what the
//! slowest registered [`Cursor`] still has to read. Without a backlog nothing is kept and the
//! offset stands still; appending then costs one atomic load.
//!
//! Invariants:
//! 1. `ends` are `store.end()` and `file.end`, and what waits in [`lanes`]. Nothing does under [`Log::lock`].
//! 2. Every registered cursor lies within `store.start() ..= store.end()`.
//! 3. `wanted` has the bit of the stream exactly when a backlog exists and this node follows
//!    nobody, and that of the file exactly while the file is open.
//! 4. One block holds bytes of one tenure.
//!
//! The append-only file is a second kind of reader, see [`file`]: other bytes, the same order,
//! positions of its own. [`Position`] carries both numbers.

mod bookmark;
mod cursor;
mod divergence;
mod file;
mod history;
mod lanes;
mod marks;
mod quiet;
mod record;
mod store;

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub use bookmark::Bookmark;
pub use cursor::{Cursor, CursorLost, CursorWatch};
pub use file::{AppliedPart, FileBatch, FileCut, FilePiece, HistoryMark};
pub use history::{PartialRefusal, Rebuilt};
pub use marks::{Archived, BackupGaps, BackupStatus, Mark};
pub use quiet::QuietEnd;
pub use record::{AppendRecord, Origin, Part, Targets};
pub use store::Chunk;

use crate::replid::{ReplId, ReplIds};
use crossbeam_utils::CachePadded;
use cursor::CursorSlot;
use file::FileLane;
use lanes::{LANES, Lane, Traffic};
use store::{Block, Store};

/// Smallest backlog; Redis raises smaller settings silently (`CONFIG_REPL_BACKLOG_MIN_SIZE`).
const BACKLOG_BYTES_MIN: u64 = 16 * 1024;

/// Parts of this size or more are copied outside the lock and become blocks of their own.
const LARGE: usize = 32 * 1024;

/// A place in the log. Compare positions of one node only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    stream: u64,
    file: u64,
}

/// The stream's bit in `Log::wanted`.
const WANTED_BY_STREAM: u8 = 1;
/// The append-only file's bit.
const WANTED_BY_FILE: u8 = 2;

impl Position {
    /// Before everything.
    pub const START: Position = Position { stream: 0, file: 0 };

    /// A position for policies that name no replica.
    #[inline]
    pub fn in_aof(file: u64) -> Position {
        Position { stream: 0, file }
    }

    /// The stream offset up to which a replica must have acknowledged to hold everything before
    /// this position.
    #[inline]
    pub fn stream_offset(self) -> u64 {
        self.stream
    }

    /// The file position that must be on disk for the append-only file to hold everything before
    /// this position. 0 if no file was open.
    #[inline]
    pub fn file_position(self) -> u64 {
        self.file
    }

    /// The position that is behind both.
    #[must_use]
    pub fn max(self, other: Position) -> Position {
        Position { stream: self.stream.max(other.stream), file: self.file.max(other.file) }
    }

    /// The position just after `offset` stream bytes.
    #[inline]
    pub fn at_stream_offset(offset: u64) -> Position {
        Position { stream: offset, file: 0 }
    }
}

/// What INFO prints about the backlog, and what its memory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStats {
    /// `repl_backlog_active`
    pub active: bool,
    /// `repl_backlog_size`: the setting, at least 16 KiB.
    pub size: u64,
    /// See [`Log::set_backlog_extension`].
    pub extension: u64,
    /// The extension is for a replica, and not only for the archive.
    pub awaits_replica: bool,
    /// From where the log is kept for the archive, if it has all that follows.
    pub archived: Option<Archived>,
    /// `repl_backlog_first_byte_offset`: 1-based, 0 without a backlog.
    pub first_byte_offset: u64,
    /// See [`Rebuilt::public_from`].
    pub public_from: u64,
    /// `repl_backlog_histlen`: bytes that can be read again.
    pub histlen: u64,
    /// `master_repl_offset`
    pub offset: u64,
    /// Heap bytes of all blocks.
    pub memory_bytes: u64,
}

impl LogStats {
    /// The bytes that are kept for the archive.
    pub fn kept_for_archive(&self) -> Option<u64> {
        self.archived.map(|it| self.offset - it.offset)
    }

    /// The bytes that the archive lacks, if this log is known to have them all.
    pub fn unarchived(&self) -> Option<u64> {
        self.kept_for_archive().filter(|_| self.archived.is_some_and(|it| it.is_reported))
    }
}

/// The log's state at the start of a snapshot. Take it while all stripe locks are held.
#[derive(Debug)]
pub struct SnapshotMark {
    /// The snapshot holds exactly the effects of the first `offset` stream bytes.
    pub offset: u64,
    /// The histories at that moment (RDB AUX `repl-id`).
    pub ids: ReplIds,
    /// The database that the stream has selected there, `None` if the next record selects anew.
    /// RDB AUX `repl-stream-db` tells it, 0 for `None`.
    pub stream_db: Option<u32>,
    /// There was a backlog. Without one the data are no history's: a full synchronization may just have replaced them.
    pub has_backlog: bool,
    /// Keeps the bytes after `offset` until replicas have cursors of their own. `None` without a
    /// backlog, and for a snapshot that no replica gets.
    _guard: Option<Cursor>,
}

/// The log. Shared by all threads behind a reference.
#[derive(Debug)]
pub struct Log {
    /// Apart from what every command reads.
    ends: CachePadded<Ends>,
    lanes: Box<[CachePadded<Mutex<Lane>>; LANES]>,
    /// A hint: some lane has a pass.
    has_passes: AtomicBool,
    /// Who wants local effects written down; see invariant 3.
    wanted: AtomicU8,
    /// File position up to which everything is on disk.
    synced: AtomicU64,
    /// How often this node was promoted; see [`Log::tenure`].
    tenure: AtomicU64,
    marks: marks::Marks,
    inner: CachePadded<Mutex<Inner>>,
}

/// The position of the last record; see invariant 1.
#[derive(Debug, Default)]
struct Ends {
    stream: AtomicU64,
    file: AtomicU64,
}

#[derive(Debug)]
struct Inner {
    store: Store,
    cursors: Vec<Arc<CursorSlot>>,
    /// What the stream has selected; `None` makes the next record select.
    selected_db: Option<u32>,
    /// Where this master's last SELECT ends.
    selected_at: u64,
    /// The earlier histories that the kept bytes continue, each with its end.
    ancestors: Vec<(ReplId, u64)>,
    /// Those before the last restart, as the AOF names them. No bookmark may belong to them, because the AOF keeps no messages.
    inherited: Vec<(ReplId, u64)>,
    /// Present from a machine's start until it continues a master's stream.
    quiet: Option<QuietEnd>,
    /// See [`Rebuilt::public_from`].
    public_from: u64,
    active: bool,
    /// A replica writes nothing of its own into the stream.
    following: bool,
    backlog_bytes: u64,
    extension_bytes: u64,
    awaits_replica: bool,
    ids: ReplIds,
    /// A master has started from a file, and no reader has come since: what the stream had selected where the file ends.
    restored_db: Option<u32>,
    file: FileLane,
    traffic: Traffic,
    backup: marks::Reports,
    /// The stream offset that belongs to `Log::synced`.
    synced_offset: u64,
    /// See [`Log::offset_in_file`].
    offset_in_file: u64,
}

impl Log {
    /// An empty log without a backlog. `backlog_bytes` is `repl-backlog-size`.
    pub fn new(replid: ReplId, backlog_bytes: u64) -> Log {
        let inner = Inner {
            store: Store::new(0, backlog_bytes.max(BACKLOG_BYTES_MIN)),
            cursors: Vec::new(),
            selected_db: None,
            selected_at: 0,
            ancestors: Vec::new(),
            inherited: Vec::new(),
            quiet: None,
            public_from: 0,
            active: false,
            following: false,
            backlog_bytes,
            extension_bytes: 0,
            awaits_replica: false,
            ids: ReplIds::new(replid),
            restored_db: None,
            file: FileLane::default(),
            traffic: Traffic::default(),
            backup: marks::Reports::default(),
            synced_offset: 0,
            offset_in_file: 0,
        };
        Log {
            ends: CachePadded::default(),
            lanes: Box::new(std::array::from_fn(|_| CachePadded::default())),
            has_passes: AtomicBool::new(false),
            wanted: AtomicU8::new(0),
            synced: AtomicU64::new(0),
            tenure: AtomicU64::new(0),
            marks: marks::Marks::default(),
            inner: CachePadded::new(Mutex::new(inner)),
        }
    }

    /// The log with all its records; no other comes until it is let go.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        let mut inner = self.inner.lock().expect("nothing panics while it holds the log");
        self.take_passes(&mut inner);
        inner
    }

    /// The log with all records up to now; further ones may come by their lanes. For those who append nothing, and change
    /// neither who reads nor what is selected. They end with [`let_go`].
    fn lock_to_read(&self) -> MutexGuard<'_, Inner> {
        let mut inner = self.inner.lock().expect("nothing panics while it holds the log");
        self.merge_lanes(&mut inner);
        inner
    }

    /// Changes the log: keeps the mirrors right and frees blocks after the lock is gone.
    fn change<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.lock();
        let result = f(&mut inner);
        let garbage = inner.trim();
        self.ends.stream.store(inner.store.end(), Ordering::Release);
        self.ends.file.store(inner.file.end, Ordering::Release);
        self.wanted.store(inner.wanted(), Ordering::Release);
        drop(inner);
        drop(garbage);
        result
    }

    /// The stream offset (`master_repl_offset`).
    #[inline]
    pub fn offset(&self) -> u64 {
        self.ends.stream.load(Ordering::Acquire)
    }

    /// The position of the last record.
    #[inline]
    pub fn position(&self) -> Position {
        Position { stream: self.offset(), file: self.file_position() }
    }

    /// The file position of the last record.
    #[inline]
    pub fn file_position(&self) -> u64 {
        self.ends.file.load(Ordering::Acquire)
    }

    /// False when [`Log::append`] would drop its record, so that the caller can save the trouble of
    /// encoding it. May become true only while all stripe locks are held or before a snapshot.
    #[inline]
    pub fn wants_records(&self) -> bool {
        self.wanted.load(Ordering::Acquire) != 0
    }

    /// Whether replicas want records.
    pub fn wants_stream(&self) -> bool {
        self.wanted.load(Ordering::Acquire) & WANTED_BY_STREAM != 0
    }

    /// Whether the append-only file wants records, also of a replica.
    #[inline]
    pub fn wants_file(&self) -> bool {
        self.wanted.load(Ordering::Acquire) & WANTED_BY_FILE != 0
    }

    /// Writes one record down: the effect of one command, transaction or script. Call it under the
    /// stripe locks of the change. Returns the position after it; without anybody to read it, and
    /// on a replica, nothing is written.
    #[inline]
    pub fn append(&self, record: &AppendRecord<'_>) -> Position {
        if !self.wants_records() || record.origin == Origin::Master {
            return self.position();
        }
        self.append_wanted(record)
    }

    fn append_wanted(&self, record: &AppendRecord<'_>) -> Position {
        let large = record.copy_large_parts();
        let mut inner = self.lock();
        // Sentinels' hellos come at once, and would be for nobody.
        let is_idle = inner.unused_restart().is_some() && record.is_messages();
        let for_stream = inner.feeds_stream() && !is_idle;
        let before = inner.store.end();
        if for_stream {
            if inner.file.wanted {
                inner.select_alike();
            }
            inner.frame(record, &large);
        }
        if inner.file.wanted && !is_idle {
            let is_alike = for_stream && record.differs_by_messages();
            let in_stream = is_alike.then(|| inner.store.end() - before);
            inner.file.frame(record, &large, in_stream);
        }
        self.finish_append(inner)
    }

    /// Writes bytes of the master's stream down as they came (PING, GETACK and SELECT included),
    /// once they are applied. `selected_db` is the database that is selected after them.
    /// `applied` are the writes among them, for the append-only file. Many bytes are not copied, but taken out of `bytes`.
    /// They came while [`Log::tenure`] was `tenure`. Nothing happens if this node was promoted since: they belong
    /// to a history that has ended.
    pub fn append_applied(
        &self,
        bytes: &mut Vec<u8>,
        selected_db: u32,
        tenure: u64,
        applied: &[AppliedPart],
    ) {
        let large = (bytes.len() >= LARGE).then(|| {
            bytes.shrink_to_fit();
            Arc::new(std::mem::take(bytes))
        });
        let mut inner = self.lock();
        if !inner.following || !inner.active || self.tenure() != tenure {
            return;
        }
        let mark = Mark::of_command(bytes);
        mark.inspect(|mark| _ = self.marks.note(&mut inner, *mark));
        inner.copy(large.as_deref().unwrap_or(bytes), large.as_ref(), selected_db, applied);
        self.finish_append(inner);
    }

    /// As [`Log::append_applied`] for each of several small writes, under one hold of the lock. Each comes with the place in its bytes
    /// of the command for the file.
    pub fn append_writes<'a>(
        &self,
        db: u32,
        tenure: u64,
        writes: impl Iterator<Item = (&'a [u8], std::ops::Range<usize>)>,
    ) {
        let mut inner = self.lock();
        if !inner.following || !inner.active || self.tenure() != tenure {
            return;
        }
        for (bytes, place) in writes {
            inner.copy(bytes, None, db, &[AppliedPart { db, db_after: db, place }]);
        }
        self.finish_append(inner);
    }

    /// Counts promotions. Changes under all stripe locks, so under any of them it tells whether
    /// what a former master sent still counts.
    #[inline]
    pub fn tenure(&self) -> u64 {
        self.tenure.load(Ordering::Acquire)
    }

    /// Writes the keepalive that a master sends each `repl-ping-replica-period`. Nothing without a
    /// backlog or on a replica.
    pub fn append_ping(&self) -> Position {
        self.append_bare(record::PING, record::PING_IN_FILE)
    }

    /// Writes the question that makes replicas acknowledge at once (WAIT). Nothing without a
    /// backlog or on a replica.
    pub fn append_getack(&self) -> Position {
        self.append_bare(record::GETACK, record::GETACK_IN_FILE)
    }

    fn append_bare(&self, bytes: &[u8], in_file: &[u8]) -> Position {
        let mut inner = self.lock();
        if inner.active && !inner.following {
            inner.store.push(bytes, 0);
            inner.file.note_bare(in_file);
        }
        self.finish_append(inner)
    }

    /// The common end of every append.
    fn finish_append(&self, inner: MutexGuard<'_, Inner>) -> Position {
        let (end, file) = (inner.store.end(), inner.file.end);
        self.ends.stream.store(end, Ordering::Release);
        self.ends.file.store(file, Ordering::Release);
        let_go(inner);
        Position { stream: end, file }
    }

    // ---- the append-only file ------------------------------------------------------------

    /// The append-only file wants every record from here on. Take all stripe locks, or be alone.
    pub fn open_file(&self) {
        self.change(|inner| inner.file.open());
    }

    /// The append-only file gets what was recorded until now, and nothing more.
    pub fn end_file(&self) {
        self.change(|inner| (inner.file.wanted, inner.file.whole) = (false, false));
    }

    /// The append-only file wants no more records; what it has not taken is dropped.
    pub fn close_file(&self) {
        let garbage = self.change(|inner| inner.file.close());
        drop(garbage);
    }

    /// Whether who starts from the file has all data. It has not while its first base is being written,
    /// and nothing that is in it counts as safe then.
    pub fn set_file_whole(&self, whole: bool) {
        self.change(|inner| inner.file.whole = whole);
    }

    /// A new file begins at this position, which is that of its base. Take all stripe locks; messages and keepalives
    /// are appended without any, so [`Log::mark_snapshot`] might tell another one.
    pub fn cut_file(&self) -> SnapshotMark {
        let (garbage, mark) =
            self.change(|inner| (inner.file.cut(inner.store.end()), inner.mark(None)));
        drop(garbage);
        mark
    }

    /// The file does not keep up: what waits for it is dropped, and a new file begins here. The present one
    /// ends before what was dropped; only a rewrite makes the new one whole.
    pub fn restart_file(&self) {
        let garbage = self.change(|inner| inner.file.start_over(inner.store.end()));
        drop(garbage);
    }

    /// Takes what was recorded for the file since the last call. `spare` is a buffer to be used
    /// again. With `notes` also if that is nothing but notes of keepalives.
    pub fn take_file(&self, out: &mut FileBatch, mut spare: Vec<u8>, notes: bool) {
        out.pieces.clear();
        spare.clear();
        let mut inner = self.lock_to_read();
        if inner.file.pending_bytes() > 0 && inner.active && inner.file.wanted {
            inner.offset_in_file = inner.store.end();
        }
        if notes || !inner.file.has_notes_only() {
            inner.file.take(out, spare);
        } else {
            (out.end, out.cut) = (inner.file.end, None);
        }
        out.stream_offset = inner.store.end();
        out.verbatim = !std::mem::take(&mut inner.file.differs) && inner.active;
        // Behind the file's end the history goes on without it, or is that of other data.
        out.history = (inner.active && inner.file.wanted).then(|| HistoryMark {
            replid: inner.ids.replid,
            offset: inner.store.end(),
            stream_db: inner.selected_db.unwrap_or(0),
        });
        let_go(inner);
    }

    /// Everything before this file position is on disk, and with it every effect of the stream
    /// before `stream_offset`.
    pub fn note_synced(&self, position: u64, stream_offset: u64) {
        let mut inner = self.lock_to_read();
        inner.synced_offset = stream_offset;
        self.synced.store(position, Ordering::Release);
        let_go(inner);
    }

    /// The stream offset up to which every effect is on disk (`FACK`); `None` without a file,
    /// or while it is not whole. Source: redis 7.2 `replication.c:replicationSendAck`, `aof.c:startAppendOnly`.
    pub fn synced_stream_offset(&self) -> Option<u64> {
        let inner = self.lock();
        if !inner.file.wanted || !inner.file.whole {
            return None;
        }
        // What came since without a byte for the file needs no disk.
        let all = self.synced.load(Ordering::Acquire) >= inner.file.end;
        Some(if all { inner.store.end() } else { inner.synced_offset })
    }

    /// The stream offset that the AOF records after the last write that it has taken; 0 if there was none in this history.
    pub fn offset_in_file(&self) -> u64 {
        self.lock().offset_in_file
    }

    /// Bytes that the file's thread has not taken yet.
    pub fn file_pending_bytes(&self) -> usize {
        self.lock().file.pending_bytes()
    }

    /// Registers a reader at stream offset `offset`; `None` if those bytes are not there.
    pub fn cursor_at(&self, offset: u64) -> Option<Cursor> {
        let mut inner = self.lock();
        inner.cursor_at(offset)
    }

    /// Whether somebody reads on from a place in the log.
    pub fn is_read(&self) -> bool {
        self.lock().cursors.iter().any(|slot| slot.position().is_some())
    }

    /// Reads on from a cursor: adds up to `bytes_max` bytes as chunks to `out` and returns how many.
    /// 0 means that the reader has caught up. The cursor itself moves with [`Cursor::advance`].
    pub fn read(
        &self,
        cursor: &mut Cursor,
        bytes_max: usize,
        out: &mut Vec<Chunk>,
    ) -> Result<usize, CursorLost> {
        let from = cursor.position().ok_or(CursorLost)?;
        if from == self.offset() {
            return Ok(0);
        }
        let inner = self.lock_to_read();
        // Looked at again: a reset happens under the lock.
        let from = cursor.position().ok_or(CursorLost)?;
        let left = cursor.left_in_history(from).ok_or(CursorLost)?;
        let bytes = inner.store.read(from, bytes_max.min(left), out);
        let_go(inner);
        cursor.handed_out(from + bytes as u64);
        Ok(bytes)
    }

    /// How many bytes the reader behind `watch` has still to read; 0 when it is gone.
    pub fn cursor_lag(&self, watch: &CursorWatch) -> u64 {
        watch.position().map_or(0, |at| self.offset().saturating_sub(at))
    }

    /// Drops blocks that nobody needs any more. Appending does this by itself; call it from time to
    /// time so that the memory of a slow reader is freed on an idle node, too.
    pub fn trim(&self) {
        self.change(|_| ());
    }

    /// The replication ids.
    pub fn ids(&self) -> ReplIds {
        self.lock().ids
    }

    /// Numbers for INFO.
    pub fn stats(&self) -> LogStats {
        let inner = self.lock_to_read();
        let (start, end) = (inner.store.start(), inner.store.end());
        let stats = LogStats {
            active: inner.active,
            size: inner.backlog_bytes.max(BACKLOG_BYTES_MIN),
            extension: inner.extension_bytes,
            awaits_replica: inner.awaits_replica,
            archived: inner.kept_from(),
            first_byte_offset: if inner.active { start + 1 } else { 0 },
            public_from: inner.public_from,
            histlen: end - start,
            offset: end,
            memory_bytes: inner.store.memory_bytes(),
        };
        let_go(inner);
        stats
    }

    /// Whether a backlog exists.
    pub fn backlog_active(&self) -> bool {
        self.lock().active
    }

    /// Changes `repl-backlog-size`. Values below 16 KiB count as 16 KiB.
    pub fn set_backlog_size(&self, bytes: u64) {
        self.change(|inner| {
            inner.backlog_bytes = bytes;
            inner.store.set_backlog_bytes(bytes.max(BACKLOG_BYTES_MIN));
        });
    }

    /// Keeps up to this many bytes beyond `repl-backlog-size`: all of them for a replica that is expected back, and otherwise
    /// those that the archive lacks.
    pub fn set_backlog_extension(&self, bytes: u64, awaits_replica: bool) {
        self.change(|inner| {
            (inner.extension_bytes, inner.awaits_replica) = (bytes, awaits_replica)
        });
    }

    /// Takes the position for a snapshot. With `for_replicas` the next record selects its database
    /// anew, as replicas that load the snapshot need it.
    pub fn mark_snapshot(&self, for_replicas: bool) -> SnapshotMark {
        let mut inner = self.lock();
        // A replica's stream is its master's: no SELECT can be put in, the RDB tells the database.
        if for_replicas && !inner.following {
            inner.selected_db = None;
        }
        let offset = inner.store.end();
        let guard = if for_replicas { inner.cursor_at(offset) } else { None };
        inner.mark(guard)
    }
}

/// Unlocks the log, which may have grown. Trimming looks at the cursors only when a block was sealed.
fn let_go(mut inner: MutexGuard<'_, Inner>) {
    if inner.store.take_sealed_flag() {
        let garbage = inner.trim();
        drop(inner);
        drop(garbage);
    }
}

impl Inner {
    /// The present position; `guard` keeps what follows it.
    fn mark(&self, guard: Option<Cursor>) -> SnapshotMark {
        SnapshotMark {
            offset: self.store.end(),
            ids: self.ids,
            stream_db: self.selected_db,
            has_backlog: self.active,
            _guard: guard,
        }
    }

    /// Whether local effects go on the replication stream.
    fn feeds_stream(&self) -> bool {
        self.active && !self.following
    }

    /// [`Inner::restored_db`] while the history that began at the start is empty.
    fn unused_restart(&self) -> Option<u32> {
        let is_empty = || u64::try_from(self.ids.second_repl_offset) == Ok(self.store.end() + 1);
        self.restored_db.filter(|_| is_empty())
    }

    fn wanted(&self) -> u8 {
        let stream = if self.feeds_stream() { WANTED_BY_STREAM } else { 0 };
        stream | if self.file.wanted { WANTED_BY_FILE } else { 0 }
    }

    fn cursor_at(&mut self, offset: u64) -> Option<Cursor> {
        if !self.active || offset < self.store.start() || offset > self.store.end() {
            return None;
        }
        self.restored_db = None;
        let cursor = Cursor::new(offset);
        self.cursors.push(cursor.slot());
        Some(cursor)
    }

    /// Stream and file select their database at the same places, so that the file has the stream's
    /// bytes.
    fn select_alike(&mut self) {
        if self.selected_db != self.file.selected_db() {
            self.selected_db = None;
            self.file.select_anew();
        }
    }

    /// Puts SELECT and MULTI/EXEC where they belong and copies the parts. SELECT comes behind MULTI, as on the
    /// wire of a real master since 7.2.
    fn frame(&mut self, record: &AppendRecord<'_>, large: &record::LargeParts) {
        let epoch = record.tenure_epoch;
        let wrap = record.stream_commands() > 1;
        let mut multi_due = wrap;
        for (index, part) in record.parts.iter().enumerate() {
            if !part.targets.replicas() || part.count == 0 {
                continue;
            }
            if std::mem::take(&mut multi_due) {
                self.store.push(record::MULTI, epoch);
            }
            self.put(part, large.get(index), epoch);
        }
        if wrap {
            self.store.push(record::EXEC, epoch);
        }
    }

    /// Bytes of the master's stream; `large` has them if they are many.
    fn copy(
        &mut self,
        bytes: &[u8],
        large: Option<&Arc<Vec<u8>>>,
        selected_db: u32,
        applied: &[AppliedPart],
    ) {
        match large {
            Some(bytes) => self.store.push_block(Arc::clone(bytes), 0),
            None => self.store.push(bytes, 0),
        }
        self.selected_db = Some(selected_db);
        if self.file.wanted {
            self.file.differs = true;
            if self.backup.is_expected {
                self.file.describe(bytes, selected_db, applied);
            }
            applied.iter().for_each(|part| self.file.applied(part, bytes, large));
        }
    }

    /// One small command, of which stream and file get the same bytes.
    fn put_command(&mut self, part: &Part<'_>) {
        let for_stream = self.feeds_stream();
        if for_stream {
            if self.file.wanted {
                self.select_alike();
            }
            self.put(part, None, 0);
        }
        if self.file.wanted {
            self.file.put(part, None);
            self.file.differs |= !for_stream;
        }
    }

    /// A part for the stream, behind the SELECT that it needs; `large` is its copy if there is one.
    fn put(&mut self, part: &Part<'_>, large: Option<Arc<Vec<u8>>>, epoch: u64) {
        if let Some(db) = part.db
            && self.selected_db != Some(db)
        {
            self.store.push(record::Select::new(db).bytes(), epoch);
            (self.selected_db, self.selected_at) = (Some(db), self.store.end());
        }
        match large {
            Some(bytes) => self.store.push_block(bytes, epoch),
            None => self.store.push(part.commands, epoch),
        }
    }

    /// Takes out what neither the backlog nor a cursor needs, to be dropped without the lock.
    fn trim(&mut self) -> Vec<Block> {
        let backlog = self.backlog_bytes.max(BACKLOG_BYTES_MIN);
        let end = self.store.end();
        let usual = end.saturating_sub(backlog);
        let wanted =
            if self.awaits_replica { 0 } else { self.kept_from().map_or(end, |it| it.offset) };
        let mut keep_from = wanted.clamp(usual.saturating_sub(self.extension_bytes), usual);
        self.cursors.retain(|slot| match slot.position() {
            Some(at) if slot.overrun(at, end) => false,
            Some(at) => {
                keep_from = keep_from.min(at);
                true
            }
            None => false,
        });
        self.store.take_before(keep_from)
    }

    /// Drops the whole tail and goes on at `offset`; readers lose their place.
    fn reset(&mut self, offset: u64) {
        for slot in self.cursors.drain(..) {
            slot.lose();
        }
        self.store.reset(offset);
        self.ancestors.clear();
        self.inherited.clear();
        self.quiet = None;
        (self.backup.archived, self.public_from) = (None, 0);
        self.offset_in_file = 0;
        self.selected_db = None;
    }
}
