//! The ways in which a bare server keeps its file.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{sleep, yield_now};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use memmap2::{Advice, MmapMut};
use rustix::fs::{FallocateFlags, OFlags, fadvise, fallocate};

use crate::server::scratch_dir;

/// Direct writes are made of such blocks.
const BLOCK: u64 = 4096;
/// The size of a huge page, and the most bytes of one write.
const HUGE_PAGE: u64 = 2 << 20;
/// Bytes of room that go with one batch.
const ROOM: u64 = 256 << 10;
/// Bytes of room that another thread keeps ready.
const ROOM_AHEAD: u64 = 8 << 20;
/// Bytes that are allocated at once, and those of the ring.
const EXTENT: u64 = 64 << 20;

/// How the file is written. All but the first go past the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// `everysec` as Redis and Redoubt have it: a worker writes before it answers.
    Cached,
    /// `everysec` by the file's thread, behind the replies. A process that is killed loses writes that it has answered.
    Behind,
    /// `always`: the file grows with each sync.
    Appended,
    /// `always`, into blocks that `fallocate` has given. Redis does not load a file with zeros at its end.
    Allocated,
    /// `always` as Redoubt has it: into room that an earlier batch has made.
    Room,
    /// `always`, into room that another thread makes.
    RoomAhead,
    /// `always`, round and round in a file that was written before. That is no append-only file: it shows what growing costs.
    Ring,
}

impl Way {
    /// All, with what reports call them.
    pub const ALL: [(Way, &str); 7] = [
        (Way::Cached, "everysec, written before the reply"),
        (Way::Behind, "everysec, written behind the reply, past the page cache"),
        (Way::Appended, "always, appended"),
        (Way::Allocated, "always, into allocated blocks"),
        (Way::Room, "always, into room"),
        (Way::RoomAhead, "always, into room that another thread makes"),
        (Way::Ring, "always, in a ring that never grows"),
    ];

    /// Replies wait for a sync.
    pub fn is_always(self) -> bool {
        !matches!(self, Way::Cached | Way::Behind)
    }
}

/// A file on the file system that servers have theirs on. It goes with this.
pub struct Disk {
    way: Way,
    dir: PathBuf,
    file: File,
    /// What is written. It lies in one huge page, as the server's does.
    buffer: MmapMut,
    /// The file has room up to here.
    room_end: AtomicU64,
    /// The batch that is written ends here.
    wanted: AtomicU64,
}

impl Disk {
    /// A new one.
    pub fn new(way: Way) -> Result<Disk> {
        let dir = scratch_dir("bare")?;
        let flags = if way == Way::Cached { OFlags::empty() } else { OFlags::DIRECT };
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .custom_flags(flags.bits().cast_signed())
            .open(dir.join("file"))
            .context("a file for direct writes")?;
        let mut buffer = MmapMut::map_anon(2 * HUGE_PAGE as usize)?;
        // Where the advice is not taken, small pages work too, only slower.
        let _ = buffer.advise(Advice::HugePage);
        buffer.fill(b'#');
        let disk = Disk { way, dir, file, buffer, room_end: 0.into(), wanted: 0.into() };
        if way == Way::Ring {
            disk.write(0, EXTENT + HUGE_PAGE)?;
        }
        disk.file.sync_all()?;
        Ok(disk)
    }

    /// How it is written.
    pub fn way(&self) -> Way {
        self.way
    }

    /// So many bytes, up to a huge page, at an address that suits direct writes.
    fn bytes(&self, count: u64) -> &[u8] {
        let start = self.buffer.as_ptr().addr().wrapping_neg() % HUGE_PAGE as usize;
        &self.buffer[start..start + count.min(HUGE_PAGE) as usize]
    }

    /// Writes all blocks that have a byte between these offsets.
    fn write(&self, from: u64, to: u64) -> Result<()> {
        let to = to.next_multiple_of(BLOCK);
        for at in (from - from % BLOCK..to).step_by(HUGE_PAGE as usize) {
            self.file.write_all_at(self.bytes(to - at), at)?;
        }
        Ok(())
    }

    /// A worker's write of [`Way::Cached`].
    pub fn append(&self, bytes: usize) -> Result<()> {
        Ok((&self.file).write_all(self.bytes(bytes as u64))?)
    }

    /// The other thread of [`Way::RoomAhead`]; for other ways it ends at once.
    pub fn keep_room_ahead(&self, ended: &AtomicBool) -> Result<()> {
        let mut result = Ok(());
        while self.way == Way::RoomAhead && result.is_ok() && !ended.load(SeqCst) {
            let end = self.room_end.load(SeqCst);
            if end < self.wanted.load(SeqCst) + ROOM_AHEAD {
                result = self.write(end, end + HUGE_PAGE);
                self.room_end.store(end + HUGE_PAGE, SeqCst);
            } else {
                sleep(Duration::from_millis(2));
            }
        }
        if self.way == Way::RoomAhead {
            // Nobody is to wait for it any more.
            self.room_end.store(u64::MAX, SeqCst);
        }
        result
    }

    /// What the file's thread writes with.
    pub fn pen(&self) -> Pen<'_> {
        Pen { disk: self, written: 0, synced_at: Instant::now() }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// How far the file's thread has come.
pub struct Pen<'a> {
    disk: &'a Disk,
    written: u64,
    synced_at: Instant,
}

impl Pen<'_> {
    /// The server has read so many bytes in all: they are written and synced as the way demands.
    pub fn follow(&mut self, to: u64) -> Result<()> {
        let (disk, from) = (self.disk, std::mem::replace(&mut self.written, to));
        if from == to {
            return Ok(());
        }
        let room_end = disk.room_end.load(SeqCst);
        match disk.way {
            Way::Cached => {}
            Way::Allocated if to > room_end => {
                fallocate(&disk.file, FallocateFlags::empty(), room_end, EXTENT)?;
                disk.room_end.store(room_end + EXTENT, SeqCst);
                disk.write(from, to)?;
            }
            Way::Room if to + (to - from) > room_end => {
                disk.room_end.store((to + ROOM).next_multiple_of(BLOCK), SeqCst);
                disk.write(from, to + ROOM)?;
            }
            Way::RoomAhead => {
                disk.wanted.store(to, SeqCst);
                while disk.room_end.load(SeqCst) < to {
                    yield_now();
                }
                disk.write(from, to)?;
            }
            Way::Ring => disk.write(from % EXTENT, from % EXTENT + (to - from))?,
            Way::Behind | Way::Appended | Way::Allocated | Way::Room => disk.write(from, to)?,
        }
        if disk.way.is_always() || self.synced_at.elapsed() >= Duration::from_secs(1) {
            self.synced_at = Instant::now();
            disk.file.sync_data()?;
            if let (Way::Cached, Some(bytes)) = (disk.way, NonZeroU64::new(to - to % HUGE_PAGE)) {
                // As the server does: these pages serve the next writes.
                fadvise(&disk.file, 0, Some(bytes), rustix::fs::Advice::DontNeed)?;
            }
        }
        Ok(())
    }
}
