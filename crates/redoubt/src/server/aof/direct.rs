//! Writing batches past the page cache.
//!
//! Under `always` each batch goes to the disk at once, and nobody reads it. By the page cache it would be copied
//! there, marked, found again and written back, and its pages would stay. So it is written directly, in whole blocks:
//! the end of the last batch once more, the batch, and padding. The disk gets the same bytes either way, and is
//! synced afterwards either way.

use crate::io::sys;
use crate::os::fs::File;
use persistence::aof::padding;
use std::io::{IoSlice, Read, Result, Seek, SeekFrom, Write};
use std::path::Path;

/// What addresses, offsets and lengths are multiples of; it suits disks with sectors of 512 and 4096 bytes.
pub const BLOCK: u64 = 4096;
/// The most bytes of one write; a buffer of up to this size is kept.
pub const BYTES_MAX: u64 = 2 << 20;

/// A second way into the file that grows.
pub struct Direct {
    file: File,
    buffer: Vec<u8>,
    /// What the file has of the block in which the last batch ended.
    begun: Vec<u8>,
    /// Where that was, unless the file was cut since.
    ended: Option<u64>,
}

impl Direct {
    /// `None` on a file system that does not have such writes.
    pub fn open(path: &Path) -> Option<Direct> {
        let file = sys::open_direct(path).ok()?;
        Some(Direct { file, buffer: Vec::new(), begun: Vec::new(), ended: None })
    }

    /// The file has changed by the other way.
    pub fn forget(&mut self) {
        self.ended = None;
    }

    /// Writes a batch at offset `at`, and padding behind it up to `to`, a multiple of [`BLOCK`]. `plain` is the same
    /// file, for reading; its cursor may move.
    pub fn write(
        &mut self,
        plain: &mut File,
        at: u64,
        batch: &[IoSlice<'_>],
        to: u64,
    ) -> Result<()> {
        let from = at - at % BLOCK;
        if self.ended.take() != Some(at) {
            self.begun.resize((at - from) as usize, 0);
            plain.seek(SeekFrom::Start(from))?;
            plain.read_exact(&mut self.begun)?;
        }
        let start = self.begin(to - from);
        let buffer = &mut self.buffer;
        buffer.extend_from_slice(&self.begun);
        batch.iter().for_each(|slice| buffer.extend_from_slice(slice));
        let end = from + (buffer.len() - start) as u64;
        self.begun.clear();
        self.begun.extend_from_slice(&buffer[buffer.len() - (end % BLOCK) as usize..]);
        self.finish(start, from, to)?;
        self.ended = Some(end);
        Ok(())
    }

    /// Writes padding between two multiples of [`BLOCK`].
    pub fn pad(&mut self, from: u64, to: u64) -> Result<()> {
        let start = self.begin(to - from);
        self.finish(start, from, to)
    }

    /// Readies the buffer for so many bytes; returns where in it they begin.
    fn begin(&mut self, bytes: u64) -> usize {
        self.buffer.clear();
        self.buffer.reserve_exact((bytes + BLOCK) as usize);
        let start = self.buffer.as_ptr().addr().wrapping_neg() % BLOCK as usize;
        self.buffer.resize(start, 0);
        start
    }

    /// Writes what the buffer has from `start` on at offset `from`, and padding up to `to`.
    fn finish(&mut self, start: usize, from: u64, to: u64) -> Result<()> {
        let end = from + (self.buffer.len() - start) as u64;
        padding::between(end, to).for_each(|lines| self.buffer.extend_from_slice(lines));
        self.file.seek(SeekFrom::Start(from))?;
        self.file.write_all(&self.buffer[start..])
    }
}
