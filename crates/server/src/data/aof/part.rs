//! The part of the append-only file that grows: batches with their checksums, and space ahead of them.
//!
//! Under `always` batches are written into space that was made before ([`persistence::aof::padding`]). What a write that
//! fails has left is cut off, at once or before the next one.

use super::direct::{self, BLOCK, Direct};
use crate::log::WARNING;
use os::fs::{File, OpenOptions};
use os::sys;
use persistence::aof::{History, Link, Seal, padding, seal, unsynced};
use replication::{FilePiece, HistoryMark};
use std::io::{ErrorKind, IoSlice, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use structures::crc64::Crc64;

/// Space is made for so many batches like the last one, within these bounds: in bytes. Writers wait meanwhile.
const BATCHES_AHEAD: u64 = 8;
const AHEAD: (u64, u64) = (256 << 10, 1 << 20);
/// Space below so many batches is added to.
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
    /// Its first line, which is written with the first batch.
    link: Option<Link>,
}

/// What is written at once, under one checksum.
pub struct Batch {
    /// The commands.
    pub pieces: Vec<FilePiece>,
    /// Where the history stands behind them.
    pub history: Option<HistoryMark>,
    /// The file has got the stream's very bytes since it told its place last.
    pub verbatim: bool,
}

impl Batch {
    /// Bytes of its commands.
    fn bytes(&self) -> usize {
        self.pieces.iter().map(|piece| piece.len()).sum()
    }
}

/// When a batch is synced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Synced {
    /// It goes into space that is made before.
    AtOnce,
    /// It tells how far the last sync went.
    Soon,
    /// That is left to the system.
    Never,
}

/// Why a batch was not written.
pub struct Failed {
    /// What the system says.
    pub error: std::io::Error,
    /// What was written before it may be lost, too.
    pub in_sync: bool,
}

impl From<std::io::Error> for Failed {
    fn from(error: std::io::Error) -> Failed {
        Failed { error, in_sync: false }
    }
}

impl Part {
    /// Opens a file to go on with; a `fresh` one must not hold anything.
    pub fn open(path: &Path, fresh: bool) -> std::io::Result<Part> {
        if fresh {
            // What lies there is of a rewrite that came to nothing.
            match crate::data::delete::remove(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let twin = Arc::new(file.try_clone()?);
        // A process that was killed has left space behind its last batch.
        let len = padding::data_len(&mut file)?;
        file.set_len(len)?;
        if len > 0 {
            // And its last writes, which clients see now, may be in the page cache alone.
            file.sync_data()?;
        }
        file.seek(SeekFrom::Start(len))?;
        Ok(Part {
            file,
            twin,
            direct: Direct::open(path),
            len,
            end: len,
            sealed: false,
            torn: false,
            is_blank: len == 0,
            synced: len,
            said_in: None,
            link: None,
        })
    }

    /// Sets the line that the file begins with, or is to begin with.
    pub fn linked(self, link: Option<Link>) -> Part {
        Part { link, ..self }
    }

    /// The line of a file that follows this one from `cut` on.
    pub fn next_link(&self, cut: u64) -> Link {
        Link { cut, previous: self.link.map_or(0, |link| link.cut), previous_len: self.len }
    }

    /// What precedes the first sealed bytes since the file was opened.
    fn opening(&self) -> Vec<u8> {
        let Some(link) = self.link.filter(|_| self.len == 0) else { return seal::BEGIN.to_vec() };
        let mut line = link.line().into_bytes();
        Seal::of(&line).push_to(&mut line);
        line
    }

    /// Bytes of whole batches, without the space behind them.
    pub fn bytes(&self) -> u64 {
        self.len
    }

    /// Whether another program has changed the file's length. The next write would hide that, or damage that program's data.
    pub fn was_resized(&mut self) -> bool {
        let Ok(found) = self.file.seek(SeekFrom::End(0)) else { return false };
        (found != self.end && !self.torn)
            || (found != self.len && self.file.seek(SeekFrom::Start(self.len)).is_err())
    }

    /// It has no command.
    pub fn is_blank(&self) -> bool {
        self.is_blank
    }

    /// The file, for a sync beside which others write.
    pub fn twin(&self) -> Arc<File> {
        Arc::clone(&self.twin)
    }

    /// So many bytes are on disk.
    pub fn note_synced(&mut self, bytes: u64) {
        self.synced = bytes;
    }

    /// Cuts off what must not lie behind the next batch.
    pub fn make_ready(&mut self, when: Synced) -> std::io::Result<()> {
        match when {
            _ if self.torn => self.take_back(self.len),
            Synced::AtOnce => Ok(()),
            // Only the last batch may have holes after a power failure.
            Synced::Soon | Synced::Never => self.trim(),
        }
    }

    /// Writes one batch with its seal, behind `stamp`. The caller syncs it, and takes it back if either fails.
    pub fn append(&mut self, batch: &Batch, stamp: &[u8], when: Synced) -> Result<(), Failed> {
        if batch.pieces.is_empty() && batch.history.is_none() {
            return Ok(());
        }
        let into_space = when == Synced::AtOnce;
        if when != Synced::Soon && self.said_in.take().is_some() {
            // Seals begin anew, which ends what the last `#SYNCED` has said.
            self.sealed = false;
        }
        if into_space {
            self.begin_seals()?;
        }
        let (head, tail) = self.lines_around(batch, stamp, when);
        let bytes = (head.len() + batch.bytes() + tail.len()) as u64;
        if into_space {
            self.make_space(bytes)?;
        }
        let pieces = batch.pieces.iter().map(|piece| IoSlice::new(piece));
        let mut slices: Vec<IoSlice<'_>> =
            [IoSlice::new(&head)].into_iter().chain(pieces).chain([IoSlice::new(&tail)]).collect();
        if !(into_space && self.write_directly(&slices, bytes)?) {
            write_all_of(&mut self.file, &mut slices)?;
        }
        self.sealed = true;
        self.is_blank &= batch.bytes() == 0;
        self.len += bytes;
        self.end = self.end.max(self.len);
        if into_space {
            self.look_ahead(bytes);
        }
        Ok(())
    }

    /// What stands before the commands of the next batch, and what behind them, up to its seal.
    fn lines_around(&mut self, batch: &Batch, stamp: &[u8], when: Synced) -> (Vec<u8>, Vec<u8>) {
        let mut head = Vec::with_capacity(64);
        if !self.sealed {
            head.extend(self.opening());
        }
        let unsummed = head.len();
        if when == Synced::Soon && !self.sealed {
            // Also for this batch, should its end not arrive.
            unsynced::push_line(&mut head, self.synced);
        }
        head.extend_from_slice(stamp);
        let commands = batch.bytes();
        let mut tail = Vec::with_capacity(192);
        let block = Some((self.len + commands as u64) / unsynced::EVERY);
        if when == Synced::Soon && std::mem::replace(&mut self.said_in, block) != block {
            unsynced::push_line(&mut tail, self.synced);
        }
        if let Some(HistoryMark { replid, offset, stream_db }) = batch.history {
            let (id, verbatim) = (*replid.as_bytes(), batch.verbatim);
            History { id, offset, db: stream_db, verbatim }.push_to(&mut tail);
        }
        let mut crc = Crc64::new();
        crc.update(&head[unsummed..]);
        batch.pieces.iter().for_each(|piece| crc.update(piece));
        let seal = |tail: &mut Vec<u8>| {
            let mut crc = crc.clone();
            crc.update(tail);
            let length = (head.len() - unsummed + commands + tail.len()) as u64;
            Seal { length, checksum: crc.value() }.push_to(tail);
        };
        let said = tail.len();
        seal(&mut tail);
        let end = self.len + (head.len() + commands + tail.len()) as u64;
        if when == Synced::AtOnce && padding::needs_filler(end) {
            tail.truncate(said);
            tail.extend_from_slice(padding::FILLER);
            seal(&mut tail);
        }
        (head, tail)
    }

    /// Cuts off what a failed write or sync has left behind the first so many bytes. If that fails, too, it is tried again
    /// before the next batch.
    pub fn take_back(&mut self, to: u64) -> std::io::Result<()> {
        (self.len, self.torn, self.sealed) = (to, true, false);
        self.cut().inspect_err(|error| {
            crate::log::write(
                WARNING,
                &format!(
                    "Could not remove short write from the append-only file. Redis may refuse to load the AOF the next time it starts. ftruncate: {}",
                    sys::reason(error)
                ),
            );
        })
    }

    /// Everything is on disk, and perhaps nothing more comes: it says so, as far as the disk lets it.
    pub fn close_off(&mut self) {
        if self.said_in.take().is_some() {
            self.sealed = false;
            if self.begin_seals().is_err() {
                self.give_up_space();
            }
        }
    }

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

    /// A batch of so many bytes is next. If there is no space for it, some is made and synced: a batch that is torn by
    /// a power failure must have padding behind it.
    fn make_space(&mut self, bytes: u64) -> Result<(), Failed> {
        if self.len + bytes + BEHIND <= self.end {
            return Ok(());
        }
        if self.pad(bytes + AHEAD.0).is_err() {
            // A full disk: there may be space for this batch.
            self.torn = true;
            return Ok(self.cut()?);
        }
        self.file.sync_data().map_err(|error| Failed { error, in_sync: true })
    }

    /// Readies it for batches that go into space. Where sealed bytes begin is said on its own, and is on disk with the space
    /// before the first batch is written: by the last seal that is whole a start finds a torn one. It is said again where
    /// padding can't begin.
    fn begin_seals(&mut self) -> std::io::Result<()> {
        while !self.sealed || padding::needs_filler(self.len) {
            self.cut()?;
            let opening = self.opening();
            self.file.write_all(&opening)?;
            self.len += opening.len() as u64;
            (self.end, self.sealed) = (self.len, true);
        }
        Ok(())
    }

    /// There was a batch of so many bytes: space for more like it is on disk when it is.
    fn look_ahead(&mut self, bytes: u64) {
        if space_to_add(self.end - self.len, bytes).is_some_and(|more| self.pad(more).is_err()) {
            self.give_up_space();
        }
    }

    /// Adds to space that is running out, and syncs it.
    pub fn add_space(&mut self) {
        let is_due = (1..AHEAD.0).contains(&(self.end - self.len)) && !self.torn;
        let Some(direct) = self.direct.as_mut().filter(|_| is_due) else { return };
        let to = self.end + AHEAD.0;
        match direct.pad(self.end, to).and_then(|()| self.file.sync_data()) {
            Ok(()) => self.end = to,
            Err(_) => self.give_up_space(),
        }
    }

    /// A full disk: there is space for batches, or the next one says that there is none.
    fn give_up_space(&mut self) {
        self.torn = true;
        let _ = self.cut();
    }

    /// Writes a batch of so many bytes into its space, past the page cache, and with it the space that is to be added.
    /// False if it is left to the plain way, which tells the reason if that fails, too.
    fn write_directly(&mut self, batch: &[IoSlice<'_>], bytes: u64) -> std::io::Result<bool> {
        let behind = self.len + bytes;
        let (Some(direct), Some(left)) = (&mut self.direct, self.end.checked_sub(behind)) else {
            return Ok(false);
        };
        let to = space_to_add(left, bytes)
            .map_or(behind, |more| self.end + more)
            .next_multiple_of(BLOCK);
        if to - self.len > direct::BYTES_MAX {
            return Ok(false);
        }
        let result = direct.write(&mut self.file, self.len, batch, to);
        match &result {
            Ok(()) => self.end = self.end.max(to),
            // A file system with larger blocks.
            Err(error) if error.kind() == ErrorKind::InvalidInput => self.direct = None,
            // Perhaps only for the space that was to be added.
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
    pub fn trim(&mut self) -> std::io::Result<()> {
        if self.end > self.len { self.cut() } else { Ok(()) }
    }
}

/// Bytes of space to be added when `left` are left behind a batch of `bytes`.
fn space_to_add(left: u64, bytes: u64) -> Option<u64> {
    (left < bytes * BATCHES_LEFT + BLOCK).then(|| (bytes * BATCHES_AHEAD).clamp(AHEAD.0, AHEAD.1))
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

#[allow(clippy::disallowed_types, clippy::disallowed_methods)] // These tests use the real system.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_without_a_batch_is_found_whatever_came_before() {
        let path = std::path::PathBuf::from(format!("temp-space-{}.aof", std::process::id()));
        for (before, sealed) in (0..64).flat_map(|before| [(before, false), (before, true)]) {
            let mut part = Part::open(&path, true).unwrap();
            os::fs::remove_file(&path).unwrap();
            part.file.write_all(&vec![b'x'; before]).unwrap();
            (part.len, part.end, part.sealed) = (before as u64, before as u64, sealed);
            part.begin_seals().unwrap();
            part.pad(BLOCK).unwrap();
            assert_eq!(padding::data_len(&mut part.file).unwrap(), part.len, "behind {before}");
        }
    }
}
