//! Writing what the log has for the append-only file.
//!
//! There is one pen, and who holds it writes. Under `everysec` and `no` that is mostly the worker
//! that has replies to send: a reply leaves when what it tells is in the file, so that a process
//! that is killed has lost nothing that it has answered. Under `always` it is the file's thread,
//! which syncs what has collected since its last sync.
//!
//! What was taken from the log stays here until it is in the file (under `always`: on disk), so
//! that a full disk loses nothing: a write that fails is taken back (the file is cut to where it was
//! whole) and tried again each second, while the node refuses writes.
//!
//! Under `always` batches are written into room that was made before ([`persistence::aof::padding`]).

use super::direct::{self, BLOCK, Direct};
use crate::io::sys;
use crate::log::WARNING;
use crate::os::fs::{File, OpenOptions};
use crate::os::time::{Duration, Instant};
use config::AppendFsync;
use node::{AofState, Node};
use persistence::aof::{History, Seal, padding, seal, unsynced};
use persistence::crc64::Crc64;
use replication::{FileBatch, FileCut, FilePiece, HistoryMark};
use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Time between two lines about the history with no command between them.
const BARE_PERIOD: Duration = Duration::from_secs(1);
/// A buffer above this is not kept for the next batch.
const SPARE_MAX: usize = 4 << 20;
/// Room is made for so many batches like the last one, within these bounds: in bytes. Writers wait meanwhile.
const BATCHES_AHEAD: u64 = 8;
const AHEAD: (u64, u64) = (256 << 10, 1 << 20);
/// Room below so many batches is added to.
const BATCHES_LEFT: u64 = 2;
/// Bytes of padding behind each batch, at least: by these a start knows that it may have holes.
pub const BEHIND: u64 = 1024;

/// The file that grows.
pub struct Part {
    file: File,
    /// The same file, for a sync beside which others write.
    twin: Arc<File>,
    /// The same file once more, for batches that are synced at once.
    direct: Option<Direct>,
    /// Bytes of whole batches. That is where the file's cursor is.
    len: u64,
    /// Behind them there is padding up to here. All of it is on disk when the last batch is.
    end: u64,
    /// A seal, or the mark where seals begin, was written since it was opened.
    sealed: bool,
    /// Something of a failed write may lie behind `len`.
    torn: bool,
    /// It has no command.
    is_blank: bool,
    /// So many bytes are on disk.
    synced: u64,
    /// In which block of [`unsynced::EVERY`] bytes it has said so last.
    said_in: Option<u64>,
}

/// What is still to be done with what was taken from the log.
enum Step {
    /// To be written.
    Run(Run),
    /// A new incremental file begins: that is for the file's thread.
    Cut,
}

struct Run {
    pieces: Vec<FilePiece>,
    end: u64,
    stream_offset: u64,
    /// Where the history stands behind it.
    history: Option<HistoryMark>,
    /// The file has got the stream's very bytes since it told its place last.
    verbatim: bool,
}

/// How far the log is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Upto {
    position: u64,
    stream_offset: u64,
    /// Bytes of the part.
    len: u64,
}

/// When a batch is synced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Synced {
    /// It goes into room that is made before.
    AtOnce,
    /// It tells how far the last sync went.
    Soon,
    Never,
}

/// The file that grows, and what it has still to get.
pub struct Pen {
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
    /// A sync failed, and what it was for may never reach the disk, whatever later syncs say: writes
    /// are refused until a rewrite has replaced the file.
    doubtful: bool,
    /// Another part was begun after that, for a rewrite.
    doubt_ends: bool,
    spare: Vec<u8>,
}

impl Pen {
    /// A pen without a file.
    pub fn new(node: Arc<Node>) -> Pen {
        Pen {
            node,
            part: None,
            steps: VecDeque::new(),
            unsynced: None,
            stamped: 0,
            told: None,
            differs: true,
            told_bare: None,
            doubtful: false,
            doubt_ends: false,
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

    /// Takes the room off that was made for further batches.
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
        if part.said_in.take().is_some() {
            part.sealed = false;
            let before = part.len;
            if part.begin_seals().is_err() {
                part.give_up_room();
            }
            self.node.aof.current_size.fetch_add(part.len - before, Relaxed);
        }
    }

    /// The disk has nothing to do until the next writers have come: room that they would soon have to wait for is made now.
    pub fn use_pause(&mut self) {
        // A sync that fails here must have been for nothing else.
        let Some(part) = self.part.as_mut().filter(|_| self.unsynced.is_none()) else { return };
        self.node.aof.busy_since.store(self.node.role.awake_at.load(Relaxed), Relaxed);
        part.add_room();
        self.node.aof.busy_since.store(0, Relaxed);
    }

    /// Nothing waits that was taken from the log.
    pub fn is_idle(&self) -> bool {
        self.steps.is_empty()
    }

    /// A new file is to begin.
    pub fn is_at_cut(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Cut))
    }

    /// The new file that was due has begun.
    pub fn cut_done(&mut self) {
        debug_assert!(self.is_at_cut());
        self.steps.pop_front();
    }

    /// A worker is about to answer: what it tells is written, unless that has to wait for the
    /// file's thread.
    pub fn write_for_replies(&mut self) {
        if self.steps.is_empty() && self.node.aof.is_written_by_workers() {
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
        let notes = self.may_tell_bare();
        let bare = self.node.file_lag() == 0;
        self.node.log.take_file(&mut batch, spare, notes);
        let FileBatch { mut pieces, end, stream_offset, history, verbatim, cut } = batch;
        // A full sync turns the file off and does not wait for this pen: the history may be that of other data by now.
        let history = history.filter(|_| self.node.aof.state() != AofState::Off);
        self.differs |= !verbatim;
        if !pieces.is_empty() {
            // After commands the question of a WAIT is likely, by which replicas would be ahead of the file.
            self.told_bare = bare.then(Instant::now);
        }
        let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
        self.node.aof.buffered.store(bytes as u64, Relaxed);
        let seen = history.map_or_else(|| self.node.log.offset(), |history| history.offset);
        self.node.aof.seen_offset.store(seen, Relaxed);
        if let Some(FileCut { pieces_before, end, stream_offset }) = cut {
            let rest = pieces.split_off(pieces_before.min(pieces.len()));
            if !pieces.is_empty() {
                let run = Run { pieces, end, stream_offset, history: None, verbatim: false };
                self.steps.push_back(Step::Run(run));
            }
            self.steps.push_back(Step::Cut);
            pieces = rest;
        }
        if !pieces.is_empty() || cut.is_some() || self.history_is_due(history) {
            let verbatim = history.is_some() && !std::mem::take(&mut self.differs);
            self.steps.push_back(Step::Run(Run { pieces, end, stream_offset, history, verbatim }));
        } else if cut.is_none() && self.unsynced.is_none() {
            // Nothing came for the file: what the stream has got needs no disk.
            self.node.log.note_synced(end, stream_offset);
        }
    }

    /// The stream went on without a byte for the file (a keepalive, a message), and the file has to
    /// say so: whoever restarts from it must not seem to be behind. Not too often.
    fn history_is_due(&mut self, history: Option<HistoryMark>) -> bool {
        if history.is_none() || history == self.told || self.part.is_none() || !self.may_tell_bare()
        {
            return false;
        }
        self.told_bare = Some(Instant::now());
        true
    }

    fn may_tell_bare(&self) -> bool {
        self.told_bare.is_none_or(|at| at.elapsed() >= BARE_PERIOD)
    }

    /// The next line about the history comes at once.
    pub fn tell_history(&mut self) {
        self.told_bare = None;
    }

    /// Writes what was taken, up to where a new file begins. True if something was written; what is
    /// left then is told by [`Pen::is_idle`].
    pub fn write(&mut self) -> bool {
        let mut wrote = false;
        while let Some(Step::Run(_)) = self.steps.front() {
            // A disk that hangs keeps its writer in here, under `always` with everybody whose reply waits for a sync.
            self.node.aof.busy_since.store(self.node.role.awake_at.load(Relaxed), Relaxed);
            let done = self.write_front();
            self.node.aof.busy_since.store(0, Relaxed);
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
        let when = match self.node.settings.load().config.appendfsync {
            AppendFsync::Always if !may_not_sync(&self.node) => Synced::AtOnce,
            AppendFsync::No => Synced::Never,
            _ => Synced::Soon,
        };
        let syncs = when == Synced::AtOnce;
        let stamp = self.time_stamp();
        let Some(Step::Run(run)) = self.steps.front() else { return Ok(()) };
        let (end, stream_offset, history) = (run.end, run.stream_offset, run.history);
        let Some(part) = &mut self.part else { return Ok(()) };
        let delay = self.node.aof.write_delay_us.load(Relaxed);
        if delay > 0 {
            crate::os::thread::sleep(Duration::from_micros(delay));
        }
        if part.torn {
            take_back(part)?;
        } else if !syncs {
            // Only the last batch may have holes after a power failure.
            part.trim()?;
        }
        let whole = part.len;
        let write = || write_run(part, run, stamp.as_deref(), when);
        let written = match self.node.timed_file_write(write) {
            Ok(written) => written,
            Err(Failed { error, in_sync }) => {
                (part.len, part.torn) = (whole, true);
                self.told = None;
                // Tried again before the next write.
                let _ = take_back(part);
                if in_sync && self.unsynced.is_some() {
                    self.doubt();
                }
                return Err(error);
            }
        };
        let all_synced = self.unsynced.is_none() && !self.doubtful;
        part.len += written;
        part.end = part.end.max(part.len);
        let grown = part.len - whole;
        if syncs {
            part.look_ahead(written);
        }
        self.told = history;
        self.unsynced = Some(Upto { position: end, stream_offset, len: part.len });
        if syncs && let Err(error) = self.sync_here() {
            // What the system says is lost is written again. It is taken back at once: a process that starts after this one
            // would read it, and go on behind what the disk never gets.
            if let Some(part) = &mut self.part {
                (part.len, part.torn) = (whole, true);
                let _ = take_back(part);
            }
            self.told = None;
            match all_synced {
                true => self.unsynced = None,
                false => self.doubt(),
            }
            return Err(error);
        }
        // Freed first: eviction takes what is written for gone.
        if let Some(Step::Run(run)) = self.steps.front_mut()
            && let Some(FilePiece::Small(bytes)) = std::mem::take(&mut run.pieces).pop()
            && bytes.capacity() <= SPARE_MAX
        {
            self.spare = bytes;
        }
        self.node.note_written(end, !syncs);
        self.node.aof.current_size.fetch_add(grown, Relaxed);
        self.node.aof.buffered.store(0, Relaxed);
        Ok(())
    }

    /// Syncs with the pen in the hand: nobody else writes under `always`.
    fn sync_here(&mut self) -> std::io::Result<()> {
        let Some((file, upto)) = self.to_sync() else { return Ok(()) };
        self.node.aof.syncing.store(true, Relaxed);
        let result = self.node.timed(&["aof-fsync-always"], || file.sync_data());
        self.node.aof.syncing.store(false, Relaxed);
        result?;
        self.note_synced(upto);
        Ok(())
    }

    /// What a sync is for that begins now.
    pub fn to_sync(&self) -> Option<(Arc<File>, Upto)> {
        Some((Arc::clone(&self.part.as_ref()?.twin), self.unsynced?))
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
            part.synced = upto.len;
        }
        self.node.log.note_synced(upto.position, upto.stream_offset);
        if self.node.settings.load().config.appendfsync == AppendFsync::Always
            && self.node.aof.state() == AofState::On
        {
            self.node.aof.set_open_to(upto.position);
        }
        self.node.open_gate();
    }

    /// Something may be lost: the kernel forgets what a failed sync was for. Asks for a rewrite.
    pub fn doubt(&mut self) {
        self.doubtful = true;
        self.doubt_ends = false;
        self.node.aof.scheduled.store(true, Relaxed);
    }

    /// The part was begun for a rewrite that is to end a doubt, and has no command: it serves the next try, too. Such
    /// tries come every few seconds.
    pub fn has_part_to_spare(&self) -> bool {
        self.doubtful && self.doubt_ends && self.part.as_ref().is_some_and(|part| part.is_blank)
    }

    /// Whether the file may lack something.
    pub fn is_doubtful(&self) -> bool {
        self.doubtful
    }

    /// A rewrite has replaced everything before the last cut.
    pub fn rewritten(&mut self) {
        self.doubtful &= !self.doubt_ends;
        self.clear_error();
    }

    fn time_stamp(&mut self) -> Option<Vec<u8>> {
        if !self.node.settings.load().config.aof_timestamp_enabled {
            return None;
        }
        let now = self.node.host.now().unix().secs();
        (now != self.stamped).then(|| {
            self.stamped = now;
            format!("#TS:{now}\r\n").into_bytes()
        })
    }

    /// Writes are refused from here on.
    pub fn note_error(&mut self, doing: &str, error: &std::io::Error) {
        self.stamped = 0;
        if self.node.aof.set_error(Some(sys::reason(error))) {
            // Those who only read need not wait for this.
            self.node.nudge_file_gate();
            crate::log::write(
                WARNING,
                &format!(
                    "Error {doing} to the AOF file: {}. Writes are refused until it works again; it is tried each second.",
                    sys::reason(error)
                ),
            );
        }
    }

    /// It works again.
    pub fn clear_error(&mut self) {
        if !self.doubtful && self.node.aof.error().is_some() && self.node.aof.set_error(None) {
            crate::log::write(WARNING, "AOF write error looks solved, Redis can write again.");
        }
    }

    /// The file is turned off: what is left is forgotten.
    pub fn put_away(&mut self) {
        self.node.log.close_file();
        self.close_off();
        *self = Pen::new(Arc::clone(&self.node));
        self.node.aof.set_error(None);
        self.node.note_written(self.node.log.file_position(), false);
    }
}

/// `no-appendfsync-on-rewrite`, while a save or a rewrite runs.
pub fn may_not_sync(node: &Node) -> bool {
    node.settings.load().config.no_appendfsync_on_rewrite
        && (node.aof.rewriting.load(Relaxed) || node.persistence.bgsave_running.load(Relaxed))
}

/// Opens a file to go on with; a `fresh` one must not hold anything.
pub fn open_part(path: &Path, fresh: bool) -> std::io::Result<Part> {
    if fresh {
        // What lies there is of a rewrite that came to nothing.
        match crate::os::fs::remove_file(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    let twin = Arc::new(file.try_clone()?);
    // A process that was killed has left room behind its last batch.
    let len = padding::data_len(&mut file)?;
    file.set_len(len)?;
    if len > 0 {
        // And its last writes, which clients see now, may be in the page cache alone.
        file.sync_data()?;
    }
    file.seek(SeekFrom::Start(len))?;
    let direct = Direct::open(path);
    Ok(Part {
        file,
        twin,
        direct,
        len,
        end: len,
        sealed: false,
        torn: false,
        is_blank: len == 0,
        synced: len,
        said_in: None,
    })
}

impl Part {
    /// Padding from `end` on, `bytes` or a little more.
    fn pad(&mut self, bytes: u64) -> std::io::Result<()> {
        let to = (self.end + bytes).next_multiple_of(BLOCK);
        self.file.seek(SeekFrom::Start(self.end))?;
        let mut slices: Vec<_> = padding::between(self.end, to).map(IoSlice::new).collect();
        write_all_of(&mut self.file, &mut slices)?;
        self.file.seek(SeekFrom::Start(self.len))?;
        self.end = to;
        Ok(())
    }

    /// A batch of so many bytes is next. If there is no room for it, some is made and synced: a batch that is torn by
    /// a power failure must have padding behind it.
    fn make_room(&mut self, bytes: u64) -> Result<(), Failed> {
        if self.len + bytes + BEHIND <= self.end {
            return Ok(());
        }
        if self.pad(bytes + AHEAD.0).is_err() {
            // A full disk: there may be room for this batch.
            self.torn = true;
            return Ok(self.cut()?);
        }
        self.file.sync_data().map_err(|error| Failed { error, in_sync: true })
    }

    /// Readies it for batches that go into room. Where sealed bytes begin is said on its own, and is on disk with the room
    /// before the first batch is written: by the last seal that is whole a start finds a torn one. It is said again where
    /// padding can't begin.
    fn begin_seals(&mut self) -> std::io::Result<()> {
        while !self.sealed || padding::needs_filler(self.len) {
            self.cut()?;
            self.file.write_all(seal::BEGIN)?;
            self.len += seal::BEGIN.len() as u64;
            (self.end, self.sealed) = (self.len, true);
        }
        Ok(())
    }

    /// There was a batch of so many bytes: room for more like it is on disk when it is.
    fn look_ahead(&mut self, bytes: u64) {
        if room_to_add(self.end - self.len, bytes).is_some_and(|more| self.pad(more).is_err()) {
            self.give_up_room();
        }
    }

    /// Adds to room that is running out, and syncs it.
    fn add_room(&mut self) {
        let is_due = (1..AHEAD.0).contains(&(self.end - self.len)) && !self.torn;
        let Some(direct) = self.direct.as_mut().filter(|_| is_due) else { return };
        let to = self.end + AHEAD.0;
        match direct.pad(self.end, to).and_then(|()| self.file.sync_data()) {
            Ok(()) => self.end = to,
            Err(_) => self.give_up_room(),
        }
    }

    /// A full disk: there is room for batches, or the next one says that there is none.
    fn give_up_room(&mut self) {
        self.torn = true;
        let _ = self.cut();
    }

    /// Writes a batch of so many bytes into its room, past the page cache, and with it the room that is to be added.
    /// False if it is left to the plain way, which tells the reason if that fails, too.
    fn write_directly(&mut self, batch: &[IoSlice<'_>], bytes: u64) -> std::io::Result<bool> {
        let behind = self.len + bytes;
        let (Some(direct), Some(left)) = (&mut self.direct, self.end.checked_sub(behind)) else {
            return Ok(false);
        };
        let to =
            room_to_add(left, bytes).map_or(behind, |more| self.end + more).next_multiple_of(BLOCK);
        if to - self.len > direct::BYTES_MAX {
            return Ok(false);
        }
        let result = direct.write(&mut self.file, self.len, batch, to);
        match &result {
            Ok(()) => self.end = self.end.max(to),
            // A file system with larger blocks.
            Err(error) if error.kind() == ErrorKind::InvalidInput => self.direct = None,
            // Perhaps only for the room that was to be added.
            Err(_) => self.file.set_len(self.end)?,
        }
        self.file.seek(SeekFrom::Start(if result.is_ok() { behind } else { self.len }))?;
        Ok(result.is_ok())
    }

    /// Cuts off everything behind the last whole batch.
    fn cut(&mut self) -> std::io::Result<()> {
        self.direct.iter_mut().for_each(Direct::forget);
        self.file.set_len(self.len)?;
        self.file.seek(SeekFrom::Start(self.len))?;
        self.end = self.len;
        self.torn = false;
        Ok(())
    }

    /// Takes the padding off.
    fn trim(&mut self) -> std::io::Result<()> {
        if self.end > self.len { self.cut() } else { Ok(()) }
    }
}

/// Bytes of room to be added when `left` are left behind a batch of `bytes`.
fn room_to_add(left: u64, bytes: u64) -> Option<u64> {
    (left < bytes * BATCHES_LEFT + BLOCK).then(|| (bytes * BATCHES_AHEAD).clamp(AHEAD.0, AHEAD.1))
}

/// Why a batch was not written.
struct Failed {
    error: std::io::Error,
    /// What was written before it may be lost, too.
    in_sync: bool,
}

impl From<std::io::Error> for Failed {
    fn from(error: std::io::Error) -> Failed {
        Failed { error, in_sync: false }
    }
}

/// Writes one batch with its seal; returns how many bytes that were.
fn write_run(
    part: &mut Part,
    run: &Run,
    stamp: Option<&[u8]>,
    when: Synced,
) -> Result<u64, Failed> {
    if run.pieces.is_empty() && run.history.is_none() {
        return Ok(0);
    }
    let ahead = when == Synced::AtOnce;
    if when != Synced::Soon && part.said_in.take().is_some() {
        // Seals begin anew, which ends what the last `#SYNCED` has said.
        part.sealed = false;
    }
    if ahead {
        part.begin_seals()?;
    }
    let mut head = Vec::with_capacity(64);
    if !part.sealed {
        head.extend_from_slice(seal::BEGIN);
    }
    let unsummed = head.len();
    if when == Synced::Soon && !part.sealed {
        // Also for this batch, should its end not arrive.
        unsynced::push_line(&mut head, part.synced);
    }
    head.extend_from_slice(stamp.unwrap_or_default());
    let commands: usize = run.pieces.iter().map(|piece| piece.len()).sum();
    let mut tail = Vec::with_capacity(192);
    let block = Some((part.len + commands as u64) / unsynced::EVERY);
    if when == Synced::Soon && std::mem::replace(&mut part.said_in, block) != block {
        unsynced::push_line(&mut tail, part.synced);
    }
    if let Some(HistoryMark { replid, offset, stream_db }) = run.history {
        let (id, verbatim) = (*replid.as_bytes(), run.verbatim);
        History { id, offset, db: stream_db, verbatim }.push_to(&mut tail);
    }
    let mut crc = Crc64::new();
    crc.update(&head[unsummed..]);
    run.pieces.iter().for_each(|piece| crc.update(piece));
    let said = tail.len();
    let seal = |tail: &mut Vec<u8>| {
        let mut crc = crc.clone();
        crc.update(tail);
        let length = (head.len() - unsummed + commands + tail.len()) as u64;
        Seal { length, checksum: crc.value() }.push_to(tail);
        head.len() + commands + tail.len()
    };
    let mut total = seal(&mut tail);
    if ahead && padding::needs_filler(part.len + total as u64) {
        tail.truncate(said);
        tail.extend_from_slice(padding::FILLER);
        total = seal(&mut tail);
    }
    if ahead {
        part.make_room(total as u64)?;
    }
    let pieces = run.pieces.iter().map(|piece| IoSlice::new(piece));
    let mut slices: Vec<IoSlice<'_>> =
        [IoSlice::new(&head)].into_iter().chain(pieces).chain([IoSlice::new(&tail)]).collect();
    if !(ahead && part.write_directly(&slices, total as u64)?) {
        write_all_of(&mut part.file, &mut slices)?;
    }
    part.sealed = true;
    part.is_blank &= commands == 0;
    Ok(total as u64)
}

/// Writes all slices, without putting them together first.
fn write_all_of(file: &mut File, mut slices: &mut [IoSlice<'_>]) -> std::io::Result<()> {
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        match file.write_vectored(slices) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut slices, written),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Cuts off what a failed write has left.
fn take_back(part: &mut Part) -> std::io::Result<()> {
    part.sealed = false;
    part.cut().inspect_err(|error| {
        crate::log::write(
            WARNING,
            &format!(
                "Could not remove short write from the append-only file. Redis may refuse to load the AOF the next time it starts. ftruncate: {}",
                sys::reason(error)
            ),
        );
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_without_a_batch_is_found_whatever_came_before() {
        let path = std::path::PathBuf::from(format!("temp-room-{}.aof", std::process::id()));
        for (before, sealed) in (0..64).flat_map(|before| [(before, false), (before, true)]) {
            let mut part = open_part(&path, true).unwrap();
            crate::os::fs::remove_file(&path).unwrap();
            part.file.write_all(&vec![b'x'; before]).unwrap();
            (part.len, part.end, part.sealed) = (before as u64, before as u64, sealed);
            part.begin_seals().unwrap();
            part.pad(BLOCK).unwrap();
            assert_eq!(padding::data_len(&mut part.file).unwrap(), part.len, "behind {before}");
        }
    }
}
