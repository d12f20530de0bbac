//! Writing batches past the page cache.
//!
//! Under `always` each batch goes to the disk at once, and nobody reads it. By the page cache it would be copied
//! there, marked, found again and written back, and its pages would stay. So it is written directly, in whole blocks:
//! the end of the last batch once more, the batch, and padding. The disk gets the same bytes either way, and is
//! synced afterwards either way.

use os::fs::File;
use os::sys::{self, DiskBuffer};
use persistence::aof::padding;
use std::io::{IoSlice, Read, Result, Seek, SeekFrom, Write};
use std::path::Path;

/// What addresses, offsets and lengths are multiples of; it suits disks with sectors of 512 and 4096 bytes.
pub const BLOCK: u64 = 4096;
/// The most bytes of a batch and the padding behind it; a block is left for the end of the last one.
pub const BYTES_MAX: u64 = DiskBuffer::BYTES as u64 - BLOCK;

/// A second way into the file that grows.
pub struct Direct {
    file: File,
    buffer: DiskBuffer,
    /// What the file has of the block in which the last batch ended.
    begun: Vec<u8>,
    /// Where that was, unless the file was cut since.
    ended: Option<u64>,
}

impl Direct {
    /// `None` on a file system that does not have such writes.
    pub fn open(path: &Path) -> Option<Direct> {
        let (file, buffer) = (sys::open_direct(path).ok()?, DiskBuffer::new().ok()?);
        Some(Direct { file, buffer, begun: Vec::new(), ended: None })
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
        let mut space = self.buffer.bytes();
        space.write_all(&self.begun)?;
        batch.iter().try_for_each(|slice| space.write_all(slice))?;
        let filled = DiskBuffer::BYTES - space.len();
        self.begun.clear();
        self.begun
            .extend_from_slice(&self.buffer.bytes()[filled - filled % BLOCK as usize..filled]);
        self.finish(filled, from, to)?;
        self.ended = Some(from + filled as u64);
        Ok(())
    }

    /// Writes padding between two multiples of [`BLOCK`].
    pub fn pad(&mut self, from: u64, to: u64) -> Result<()> {
        self.finish(0, from, to)
    }

    /// Writes the first so many bytes of the buffer at offset `from`, and padding up to `to`.
    fn finish(&mut self, filled: usize, from: u64, to: u64) -> Result<()> {
        let mut space = &mut self.buffer.bytes()[filled..];
        padding::between(from + filled as u64, to).try_for_each(|lines| space.write_all(lines))?;
        let filled = DiskBuffer::BYTES - space.len();
        self.file.seek(SeekFrom::Start(from))?;
        self.file.write_all(&self.buffer.bytes()[..filled])
    }
}
