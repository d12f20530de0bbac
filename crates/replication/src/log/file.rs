//! What the append-only file has still to get.
//!
//! The file is a reader with a place of its own, because it sees other bytes than replicas do:
//! records that name it alone, none that name replicas alone, no keepalives, and its own SELECT
//! and MULTI. Its bytes are framed under the same append lock, so both readers see one order. They
//! lie here until somebody takes them, all at once, by exchanging a few vectors.
//!
//! On a master with a backlog the two differ as little as can be: both select their database at the
//! same places, a keepalive leaves a line in the file, and messages leave one that tells how many bytes
//! the stream has in their place. So the file mostly holds the stream's very bytes
//! ([`FileBatch::verbatim`]), and who starts from it has a backlog again.
//!
//! A replica's file has only the writes. On a machine with a backup it also says how it differs from the stream, so that a
//! restart rebuilds each write at its offset, which is enough for a backup follower.
//!
//! *File positions* count these bytes since the log was made. They never go back, also not when
//! the file is closed and opened again: a reply that waits for a position finds it passed.

use std::ops::Range;
use std::sync::Arc;

use crate::replid::ReplId;

use super::Mark;
use super::record::{self, AppendRecord, LargeParts, Part};

/// Bytes of commands for the file.
#[derive(Clone, Debug)]
pub enum FilePiece {
    /// Small commands, one behind the other.
    Small(Vec<u8>),
    /// One big part, in a block that the replication stream may hold, too.
    Large(Arc<Vec<u8>>, Range<usize>),
}

impl std::ops::Deref for FilePiece {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            FilePiece::Small(bytes) => bytes,
            FilePiece::Large(bytes, place) => &bytes[place.clone()],
        }
    }
}

/// Commands that a replica applied, for its own file.
#[derive(Clone, Debug)]
pub struct AppliedPart {
    /// The database in which they began.
    pub db: u32,
    /// The one that is selected after them: a transaction may select.
    pub db_after: u32,
    /// Where they lie in the bytes of the stream that come with them. The parts of a transaction are appended together.
    pub place: Range<usize>,
}

/// A place in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryMark {
    /// The history.
    pub replid: ReplId,
    /// Stream offset.
    pub offset: u64,
    /// The database that the stream has selected there; 0 if the next record selects anew.
    pub stream_db: u32,
}

/// What was taken out for the file.
#[derive(Debug, Default)]
pub struct FileBatch {
    /// In order. A piece ends where a record ends, or where a new file is to begin.
    pub pieces: Vec<FilePiece>,
    /// File position behind the last of them.
    pub end: u64,
    /// Every effect of the stream before this offset is in these pieces or was taken before.
    pub stream_offset: u64,
    /// Where the history stands behind the last of them; `None` while there is no backlog, and once the file has ended.
    pub history: Option<HistoryMark>,
    /// Since the last batch the file has got exactly the bytes that the stream has got (with `#+` and
    /// its words for a keepalive, `#-` and a number for so many bytes of messages).
    pub verbatim: bool,
    /// Where a new file begins.
    pub cut: Option<FileCut>,
}

/// The place at which [`super::Log::cut_file`] was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileCut {
    /// How many pieces of the batch still belong into the present file.
    pub pieces_before: usize,
    /// File position there.
    pub end: u64,
    /// Stream offset there.
    pub stream_offset: u64,
    /// The present file held all data, and what follows the cut follows it without a gap.
    pub is_whole: bool,
}

#[derive(Debug, Default)]
pub(super) struct FileLane {
    pub(super) wanted: bool,
    /// Together with what waits here it holds all data; false while its first base is being written.
    pub(super) whole: bool,
    pieces: Vec<FilePiece>,
    open: Vec<u8>,
    pub(super) end: u64,
    pending: usize,
    /// What the file has selected; `None` makes the next record select.
    selected_db: Option<u32>,
    cut: Option<FileCut>,
    /// That cut stands where something was dropped.
    restarted: bool,
    /// Something differed from the stream since the last batch.
    pub(super) differs: bool,
    /// Bytes of messages that the stream has got, and no line tells of yet. They count for no position.
    messages: u64,
}

impl FileLane {
    /// Bytes that nobody has taken yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending
    }

    pub(super) fn open(&mut self) {
        self.wanted = true;
        self.selected_db = None;
    }

    /// Nothing is wanted any more; what was not taken is dropped.
    pub(super) fn close(&mut self) -> Vec<FilePiece> {
        self.wanted = false;
        self.whole = false;
        (self.cut, self.restarted) = (None, false);
        self.pending = 0;
        self.messages = 0;
        self.open = Vec::new();
        std::mem::take(&mut self.pieces)
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.tell_messages();
        self.open.extend_from_slice(bytes);
        self.end += bytes.len() as u64;
        self.pending += bytes.len();
    }

    fn push_large(&mut self, place: Range<usize>, bytes: Arc<Vec<u8>>) {
        self.tell_messages();
        self.seal();
        self.end += place.len() as u64;
        self.pending += place.len();
        self.pieces.push(FilePiece::Large(bytes, place));
    }

    #[inline]
    fn tell_messages(&mut self) {
        if self.messages > 0 {
            self.open.extend_from_slice(b"#-");
            stdx::push_u64(&mut self.open, std::mem::take(&mut self.messages));
            self.open.extend_from_slice(b"\r\n");
        }
    }

    fn seal(&mut self) {
        if !self.open.is_empty() {
            self.pieces.push(FilePiece::Small(std::mem::take(&mut self.open)));
        }
    }

    /// A new file begins here. It knows of no database. Returns what is not wanted any more.
    pub(super) fn cut(&mut self, stream_offset: u64) -> Vec<FilePiece> {
        if self.restarted {
            // What came since would otherwise go into the old file, behind the gap.
            return self.start_over(stream_offset);
        }
        self.tell_messages();
        self.seal();
        let (pieces_before, is_whole) = (self.pieces.len(), self.whole);
        self.cut = Some(FileCut { pieces_before, end: self.end, stream_offset, is_whole });
        self.selected_db = None;
        Vec::new()
    }

    /// What waits is dropped, and a new file begins here.
    pub(super) fn start_over(&mut self, stream_offset: u64) -> Vec<FilePiece> {
        self.open = Vec::new();
        (self.pending, self.messages, self.differs) = (0, 0, true);
        self.cut =
            Some(FileCut { pieces_before: 0, end: self.end, stream_offset, is_whole: false });
        self.restarted = true;
        self.selected_db = None;
        std::mem::take(&mut self.pieces)
    }

    /// Nothing is selected any more.
    pub(super) fn select_anew(&mut self) {
        self.selected_db = None;
    }

    pub(super) fn selected_db(&self) -> Option<u32> {
        self.selected_db
    }

    /// What the file has in the place of a command that is for replicas alone. Nobody waits for it,
    /// so it counts for no position.
    pub(super) fn note_bare(&mut self, line: &[u8]) {
        if self.wanted {
            self.tell_messages();
            self.open.extend_from_slice(line);
        }
    }

    /// Nothing but such lines is there.
    pub(super) fn has_notes_only(&self) -> bool {
        self.pending == 0 && self.cut.is_none()
    }

    fn select(&mut self, db: u32) {
        if self.selected_db != Some(db) {
            self.push(record::Select::new(db).bytes());
            self.selected_db = Some(db);
        }
    }

    /// Puts SELECT and MULTI/EXEC where the file needs them, as for the stream. `in_stream`: the bytes that the stream has
    /// for this record, if both differ by messages at most.
    pub(super) fn frame(
        &mut self,
        record: &AppendRecord<'_>,
        large: &LargeParts,
        in_stream: Option<u64>,
    ) {
        let parts = || record.parts.iter().enumerate().filter(|(_, part)| part.targets.aof());
        let commands: u64 = parts().map(|(_, part)| u64::from(part.count)).sum();
        // Messages are told of inside their transaction. A replica that is sent these bytes in the place of the stream's
        // must not stop between them and the writes: its next master may have the true record.
        let wrap =
            commands > 1 || (commands == 1 && in_stream.is_some() && record.stream_commands() > 1);
        let before = self.end;
        let mut multi_due = wrap;
        for (index, part) in parts().filter(|(_, part)| part.count > 0) {
            if std::mem::take(&mut multi_due) {
                self.push(record::MULTI);
            }
            self.put(part, large.get(index));
        }
        let own = self.end - before + if wrap { record::EXEC.len() as u64 } else { 0 };
        match in_stream.and_then(|bytes| bytes.checked_sub(own)) {
            Some(messages) => self.messages += messages,
            None => self.differs = true,
        }
        if wrap {
            self.push(record::EXEC);
        }
    }

    /// A part for the file, behind the SELECT that it needs; `large` is its copy if there is one.
    pub(super) fn put(&mut self, part: &Part<'_>, large: Option<Arc<Vec<u8>>>) {
        if let Some(db) = part.db {
            self.select(db);
        }
        match large {
            Some(bytes) => self.push_large(0..bytes.len(), bytes),
            None => self.push(part.commands),
        }
    }

    /// Says what the file lacks of a command or transaction from the master, before its `applied` parts. It leaves `db` selected.
    pub(super) fn describe(&mut self, bytes: &[u8], db: u32, applied: &[AppliedPart]) {
        if let Some(first) = applied.first() {
            if self.selected_db != Some(first.db) {
                self.note_bare(b"#+~ own\r\n");
            }
            let kept: usize = applied.iter().map(|part| part.place.len()).sum();
            self.note_longer(bytes.len() - kept);
        } else if let Some(rest) = bytes.strip_suffix(record::Select::new(db).bytes()) {
            self.note_longer(rest.len());
            self.note_bare(format!("#+SELECT {db}\r\n").as_bytes());
        } else if let Some(mark) = Mark::of_command(bytes) {
            self.note_mark(mark);
        } else {
            self.messages += bytes.len() as u64;
        }
    }

    fn note_longer(&mut self, bytes: usize) {
        if bytes > 0 {
            self.note_bare(b"#+~ ");
            stdx::push_u64(&mut self.open, bytes as u64);
            self.open.extend_from_slice(b"\r\n");
        }
    }

    pub(super) fn note_mark(&mut self, mark: Mark) {
        self.note_bare(format!("#+ping {}\r\n", mark.word()).as_bytes());
    }

    /// A history ends here.
    pub(super) fn note_end(&mut self, replid: ReplId, offset: u64) {
        self.note_bare(format!("#+~ end {replid} {offset}\r\n").as_bytes());
        self.differs = true;
    }

    /// The history continues under another ID.
    pub(super) fn note_id(&mut self, replid: ReplId) {
        self.note_bare(format!("#+~ id {replid}\r\n").as_bytes());
        self.differs = true;
    }

    /// A part of `bytes`, which `large` has, too, if they are many.
    pub(super) fn applied(
        &mut self,
        part: &AppliedPart,
        bytes: &[u8],
        large: Option<&Arc<Vec<u8>>>,
    ) {
        self.select(part.db);
        match large.filter(|_| part.place.len() > bytes.len() / 2) {
            Some(all) => self.push_large(part.place.clone(), Arc::clone(all)),
            None => self.push(&bytes[part.place.clone()]),
        }
        self.selected_db = Some(part.db_after);
    }

    /// Moves everything into `out`; `spare` becomes the buffer that is filled next.
    pub(super) fn take(&mut self, out: &mut FileBatch, spare: Vec<u8>) {
        self.tell_messages();
        self.seal();
        self.open = spare;
        std::mem::swap(&mut self.pieces, &mut out.pieces);
        self.pieces.clear();
        self.pending = 0;
        out.end = self.end;
        (out.cut, self.restarted) = (self.cut.take(), false);
    }
}
