//! What a file costs on this machine, whoever writes it.
//!
//! A thread beside a server *without* a file writes and syncs as many bytes as that server is sent. It shares nothing with the
//! server, computes nothing, and no reply waits for it. What is left of the rate then is more than a server with a file can
//! expect: on a small virtual machine the disk's own work is taken from the cores of server and client.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use memmap2::{Advice, MmapMut};

use super::load::{Kind, Load, Requests};
use crate::server::{Server, scratch_dir};

/// Direct writes are made of such blocks.
const BLOCK: usize = 4096;
/// The size of a huge page.
const HUGE_PAGE: usize = 2 << 20;
/// The most bytes of one write.
const WRITE_MAX: usize = 1 << 20;
/// Bytes of the file that is written round and round.
const RING: u64 = 64 << 20;
/// Syncs of which the mean time is taken.
const TIMED_SYNCS: u32 = 500;

/// How the neighbour writes.
#[derive(Clone, Copy)]
pub enum Way {
    /// Appends through the page cache, and syncs once a second.
    EverySecond,
    /// Syncs every write. It goes past the page cache into blocks that the file has already, which is the cheapest way.
    Always,
}

/// Its files.
pub struct Neighbour {
    dir: PathBuf,
    ring: File,
    /// One huge page, as the server has it.
    buffer: MmapMut,
}

impl Neighbour {
    /// On the file system that servers have their files on.
    pub fn new() -> Result<Neighbour> {
        let dir = scratch_dir("neighbour")?;
        let path = dir.join("ring");
        std::fs::write(&path, vec![b'#'; RING as usize + WRITE_MAX])?;
        File::open(&path)?.sync_all()?;
        let direct = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        let ring = OpenOptions::new().write(true).custom_flags(direct).open(&path);
        let ring = ring.or_else(|_| OpenOptions::new().write(true).open(&path))?;
        let mut buffer = MmapMut::map_anon(2 * HUGE_PAGE)?;
        // Where the advice is not taken, small pages work too, only slower.
        let _ = buffer.advise(Advice::HugePage);
        buffer.fill(b'x');
        Ok(Neighbour { dir, ring, buffer })
    }

    /// So many bytes, at an address that suits direct writes.
    fn bytes(&self, count: usize) -> &[u8] {
        let start = self.buffer.as_ptr().addr().wrapping_neg() % HUGE_PAGE;
        &self.buffer[start..start + count.min(WRITE_MAX)]
    }

    fn write_and_sync(&self, at: &mut u64, count: usize) -> Result<()> {
        let bytes = self.bytes(count.next_multiple_of(BLOCK));
        self.ring.write_all_at(bytes, *at)?;
        *at = (*at + bytes.len() as u64) % RING;
        Ok(self.ring.sync_data()?)
    }

    /// How long it takes to write and sync so many of these requests while nothing else runs.
    pub fn time_of_sync(&self, source: &mut Requests, requests: usize) -> Result<Duration> {
        let mut batch = Vec::new();
        (0..requests).for_each(|_| source.make(&mut batch));
        let (begun, mut at) = (Instant::now(), 0);
        (0..TIMED_SYNCS).try_for_each(|_| self.write_and_sync(&mut at, batch.len()))?;
        Ok(begun.elapsed() / TIMED_SYNCS)
    }

    /// SETs a second that a server answers to `load`, while the neighbour writes after every `batch` of them.
    pub fn rate_beside(
        &self,
        server: &Server,
        load: SetLoad,
        way: Way,
        batch: usize,
    ) -> Result<f64> {
        let (due, ended) = (AtomicU64::new(0), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| self.follow(way, &due, &ended));
            let mut source = Requests::new(Kind::Set, load.keys, load.value_bytes);
            let (mut made, mut bytes) = (0, 0);
            let make = &mut |out: &mut Vec<u8>| {
                let before = out.len();
                source.make(out);
                (made, bytes) = (made + 1, bytes + out.len() - before);
                if made % batch == 0 {
                    due.fetch_add(std::mem::take(&mut bytes) as u64, Relaxed);
                    writer.thread().unpark();
                }
            };
            let SetLoad { clients, pipeline, requests, .. } = load;
            let outcome = Load { port: server.port, clients, pipeline, requests, make }.run();
            ended.store(true, Relaxed);
            writer.thread().unpark();
            writer.join().map_err(|_| anyhow!("a panic"))?.context("the neighbour's file")?;
            Ok(requests as f64 / outcome?.seconds)
        })
    }

    /// Writes what becomes due. Where it is behind, one write takes all that has collected.
    fn follow(&self, way: Way, due: &AtomicU64, ended: &AtomicBool) -> Result<()> {
        let mut log = File::create(self.dir.join("log"))?;
        let (mut at, mut synced) = (0, Instant::now());
        while !ended.load(Relaxed) {
            let count = due.load(Relaxed).min(WRITE_MAX as u64);
            due.fetch_sub(count, Relaxed);
            match way {
                _ if count == 0 => std::thread::park(),
                Way::Always => self.write_and_sync(&mut at, count as usize)?,
                Way::EverySecond => {
                    log.write_all(self.bytes(count as usize))?;
                    if synced.elapsed() >= Duration::from_secs(1) {
                        synced = Instant::now();
                        log.sync_data()?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// SETs of random keys.
#[derive(Clone, Copy)]
pub struct SetLoad {
    /// Connections.
    pub clients: usize,
    /// Requests that each sends before it waits.
    pub pipeline: usize,
    /// Requests in all.
    pub requests: u64,
    /// Different keys.
    pub keys: u64,
    /// Length of a value.
    pub value_bytes: usize,
}
