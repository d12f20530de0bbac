//! One follower's time as the archive's writer: the links fill a draft, and this thread stores and commits it.
//!
//! Segments are stored before the index that names them, and deleted after the one that forgets them. So the archive is
//! valid wherever the process is killed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use parking_lot::Mutex;

use super::draft::Draft;
use super::writer::{self, Sweep};
use super::{Shared, masters};
use crate::archive::{Archive, Index};
use crate::servers::{Layout, Servers};
use crate::time;

const TICK: Duration = Duration::from_millis(50);
/// A commit comes early when so much waits.
const HURRY_BYTES: usize = 32 << 20;
const SWEEP_PERIOD: Duration = Duration::from_secs(3600);

pub struct Term {
    shared: Arc<Shared>,
    pub archive: Archive,
    pub archive_id: String,
    pub servers: Servers,
    pub draft: Mutex<Draft>,
    /// Bytes of compressed segments that the store has not taken.
    unstored_bytes: AtomicUsize,
    is_deposed: AtomicBool,
}

/// The committing thread's own state.
struct Commits {
    generation: u64,
    unstored: VecDeque<(String, Bytes)>,
    /// `None` if a sweep is due.
    swept_at: Option<Instant>,
    is_failing: bool,
}

impl Term {
    /// `index` is the generation with which this follower has taken over.
    pub fn new(shared: Arc<Shared>, archive: Archive, servers: Servers, index: Index) -> Term {
        let (archive_id, draft) = (index.id.clone(), Mutex::new(Draft::new(index)));
        let (unstored_bytes, is_deposed) = Default::default();
        Term { shared, archive, archive_id, servers, draft, unstored_bytes, is_deposed }
    }

    pub fn log(&self, line: &str) {
        self.shared.log(line);
    }

    pub fn fail(&self, problem: &str) {
        self.shared.fail(problem);
    }

    pub fn newest(&self) -> Option<i64> {
        self.shared.status.lock().newest.map(|time| time.0)
    }

    pub fn has_ended(&self) -> bool {
        self.shared.is_stopped() || self.is_deposed.load(Relaxed)
    }

    /// Whether more of the stream may be buffered.
    pub fn has_room(&self) -> bool {
        let waiting = self.draft.lock().waiting_bytes();
        waiting + self.unstored_bytes.load(Relaxed) < self.shared.options.buffer_bytes
    }

    /// Retention works by whole snapshots, so they must not be rarer than it is long.
    pub fn snapshot_every(&self) -> Duration {
        self.shared.options.snapshot_every.min(self.shared.options.keep)
    }

    /// Runs until the follower is stopped or deposed. Fails if the last commit does.
    pub fn run(&self, layout: Layout) -> Result<()> {
        let generation = self.draft.lock().index.generation;
        let mut commits =
            Commits { generation, unstored: VecDeque::new(), swept_at: None, is_failing: false };
        std::thread::scope(|scope| {
            scope.spawn(|| masters::supervise(self, layout));
            let (mut sweeper, mut began) =
                (None::<std::thread::ScopedJoinHandle<'_, ()>>, Instant::now());
            while !self.has_ended() {
                let is_hurried = self.draft.lock().waiting_bytes() >= HURRY_BYTES;
                if began.elapsed() < self.shared.options.interval && !is_hurried {
                    std::thread::sleep(TICK);
                    continue;
                }
                began = Instant::now();
                match self.commit(&mut commits) {
                    Ok(Some(sweep))
                        if commits.swept_at.is_none_or(|at| at.elapsed() >= SWEEP_PERIOD)
                            && sweeper.as_ref().is_none_or(|thread| thread.is_finished()) =>
                    {
                        commits.swept_at = Some(Instant::now());
                        sweeper = Some(scope.spawn(move || {
                            if let Err(error) = sweep.run(&self.archive) {
                                self.fail(&format!("Cannot delete old objects: {error:#}"));
                            }
                        }));
                    }
                    Ok(_) => {}
                    Err(error) => {
                        if !std::mem::replace(&mut commits.is_failing, true) {
                            self.log(
                                "Buffering the stream until the archive can be written again.",
                            );
                        }
                        self.fail(&format!("Cannot write the archive: {error:#}"));
                    }
                }
            }
        });
        if !self.is_deposed.load(Relaxed) {
            self.draft.lock().index.writer.lease_ms = 0;
            self.commit(&mut commits)?;
        }
        Ok(())
    }

    /// Returns what may be deleted now; `None` if another follower has taken over.
    fn commit(&self, commits: &mut Commits) -> Result<Option<Sweep>> {
        let mut draft = self.draft.lock();
        let (acquired, (uploading, next_id)) =
            (draft.acquired(), (draft.uploading.clone(), draft.next_id));
        if draft.index.retain_since(self.shared.options.cutoff(), &acquired) {
            commits.swept_at = None;
        }
        let (mut index, segments) = draft.take();
        drop(draft);
        for (name, records) in segments {
            let packed = self.archive.pack(&index.id, name, &records);
            commits.unstored.push_back(packed.expect("compressing into memory does not fail"));
        }
        let count = |unstored: &VecDeque<(String, Bytes)>| {
            self.unstored_bytes.store(unstored.iter().map(|(_, bytes)| bytes.len()).sum(), Relaxed);
        };
        count(&commits.unstored);
        let stored = self.archive.store.put_all(&mut commits.unstored);
        count(&commits.unstored);
        stored?;
        index.generation = commits.generation;
        if !writer::commit(&self.archive, &mut index)? {
            self.is_deposed.store(true, Relaxed);
            return Ok(None);
        }
        commits.generation = index.generation;
        self.shared.committed(&index);
        if std::mem::take(&mut commits.is_failing) {
            let newest = index.newest().map_or("none".into(), time::show);
            self.log(&format!("The archive can be written again. Its newest point: {newest}."));
        }
        Ok(Some(Sweep { index, uploading, next_id }))
    }
}
