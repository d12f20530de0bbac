//! Big files that pass through the page cache, and do not stay there.
//!
//! Pages that nobody reads again count towards a container's memory, and push out what other programs need. If they are
//! given back at once, the same few serve for the whole file; new ones cost a virtual machine several times as much.
//!
//! Source: redis 7.2 does so with an RDB that it saves or has loaded (redis/redis#11248), later also with an append-only
//! file that it has loaded (redis/redis#13811).

use config::AppendFsync;
use node::Node;
use os::fs::File;
use os::privacy::Holds;
use os::sys;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

/// Bytes between two syncs of a file that is being made. Source: redis 7.0
/// `config.h:REDIS_AUTOSYNC_BYTES`.
const SYNC_BYTES: u64 = 4 << 20;
/// The same under `appendfsync always`, where clients' syncs wait behind each of them.
const SYNC_BYTES_BESIDE_CLIENTS: u64 = 512 << 10;
/// Bytes that are read at once, and so many before they leave the page cache.
const READ_BYTES: usize = 1 << 20;
const READ_KEPT: u64 = 16 << 20;
const RESERVE_MAX: u64 = 64 << 20;

/// When a file that is being made will be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// By a restart or a reload that follows: it stays in the page cache.
    Soon,
    /// Perhaps never.
    SomeDay,
}

/// What a file holds that has part of this node's replication stream.
pub fn stream_of(node: &Node) -> Holds {
    let has_replies = node.ha.in_sync().is_on() || node.routed.replay.is_in_use();
    Holds::Stream { has_users: node.access.group_settings.is_on(), has_replies }
}

/// A file that goes to disk while it is written, so that the end of it is no burst.
pub struct SyncedFile {
    file: File,
    wanted: Wanted,
    /// Bytes between two syncs.
    step: u64,
    written: u64,
    synced: u64,
    /// Writing fails rather than leave fewer bytes free on the disk of this path.
    reserve: Option<(u64, PathBuf)>,
}

impl SyncedFile {
    /// Without `in_steps` it is synced at its end only.
    pub fn create(node: &Node, path: &Path, in_steps: bool, wanted: Wanted) -> io::Result<Self> {
        Ok(SyncedFile::new(node, File::create(path)?, in_steps, wanted))
    }

    /// The same for the base of an AOF. A machine's base leaves space for the writes that go on meanwhile.
    pub fn create_base(node: &Node, path: &Path, in_steps: bool) -> io::Result<Self> {
        // It carries the end of the replication stream.
        let file = stream_of(node).create(path)?;
        // Some file systems report no free space although writes succeed.
        let free = node
            .storage
            .aof
            .free_space()
            .and_then(|_| sys::free_bytes_at(path).ok())
            .filter(|free| *free > 0);
        let reserve = free.map(|free| ((free / 16).min(RESERVE_MAX), path.into()));
        Ok(SyncedFile { reserve, ..SyncedFile::new(node, file, in_steps, Wanted::SomeDay) })
    }

    fn new(node: &Node, file: File, in_steps: bool, wanted: Wanted) -> Self {
        let config = &node.base.settings().config;
        let step = match config.appendfsync {
            _ if !in_steps => u64::MAX,
            AppendFsync::Always if config.appendonly => SYNC_BYTES_BESIDE_CLIENTS,
            _ => SYNC_BYTES,
        };
        SyncedFile { file, wanted, step, written: 0, synced: 0, reserve: None }
    }

    /// All of it is on disk then.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all().map(|()| self.note_synced())
    }

    fn note_synced(&mut self) {
        self.synced = self.written;
        if self.wanted == Wanted::SomeDay {
            sys::uncache(&self.file, self.synced);
        }
    }
}

impl Write for SyncedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some((reserve, path)) = &self.reserve
            && sys::free_bytes_at(path).is_ok_and(|free| free < reserve + bytes.len() as u64)
        {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "it would fill the disk"));
        }
        let written = self.file.write(bytes)?;
        self.written += written as u64;
        if self.written - self.synced >= self.step {
            self.file.sync_data()?;
            self.note_synced();
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A file that is read once, from its beginning.
pub struct ReadOnce {
    file: File,
    read: u64,
    uncached: u64,
}

impl ReadOnce {
    /// With a buffer. The file's cursor is at its beginning.
    pub fn buffered(file: File) -> BufReader<ReadOnce> {
        BufReader::with_capacity(READ_BYTES, ReadOnce { file, read: 0, uncached: 0 })
    }
}

impl Read for ReadOnce {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(space)?;
        self.read += read as u64;
        if self.read - self.uncached >= READ_KEPT {
            self.uncached = self.read;
            sys::uncache(&self.file, self.read);
        }
        Ok(read)
    }
}

impl Drop for ReadOnce {
    fn drop(&mut self) {
        sys::uncache(&self.file, self.read);
    }
}
