//! One follower's time as the archive's writer: the links fill a draft, and this thread stores and commits it.
//!
//! Segments are stored before the index that names them, and deleted after the one that forgets them. So the archive is
//! valid wherever the process is killed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use parking_lot::Mutex;

use super::draft::Draft;
use super::upkeep::{SegmentSizes, Sweep, find_missing};
use super::{Shared, masters, writer};
use crate::archive::{Archive, Index};
use crate::servers::{Layout, Servers};
use crate::time;

const TICK: Duration = Duration::from_millis(50);
/// A commit comes early when so much waits, or a quarter of the buffer.
const HURRY_BYTES: usize = 32 << 20;
const SWEEP_PERIOD: Duration = Duration::from_secs(3600);
/// Missing objects are looked for after so many intervals,
const CHECK_INTERVALS: u32 = 7;
/// and after so many times as long as the last search took.
const CHECK_REST: u32 = 100;
/// During an upload that takes longer, the lease is renewed.
const SLOW_UPLOAD: Duration = Duration::from_secs(1);
/// How long a stopped follower waits for its threads before it commits without them.
const STOP_WAIT: Duration = Duration::from_millis(300);

pub struct Term {
    shared: Arc<Shared>,
    pub archive: Archive,
    pub archive_id: String,
    pub servers: Servers,
    pub draft: Mutex<Draft>,
    /// Bytes of compressed segments that the store has not taken.
    unstored_bytes: AtomicUsize,
    is_deposed: AtomicBool,
    has_resigned: AtomicBool,
    /// When to look for missing objects.
    check_at: Mutex<Instant>,
    sizes: Mutex<SegmentSizes>,
}

/// The committing thread's own state.
struct Commits {
    /// The last generation, and when it was written.
    index: Index,
    written_at: Instant,
    /// When the last attempt began.
    began: Instant,
    /// The last generation's lease allows for the idle interval.
    is_idle: bool,
    unstored: VecDeque<(String, Bytes)>,
    /// `None` if a sweep is due.
    swept_at: Option<Instant>,
    is_failing: bool,
}

fn all_end_soon<'a, 'scope: 'a>(
    mut threads: impl Iterator<Item = &'a ScopedJoinHandle<'scope, ()>>,
) -> bool {
    let deadline = Instant::now() + STOP_WAIT;
    threads.all(|thread| {
        while !thread.is_finished() && Instant::now() < deadline {
            std::thread::sleep(TICK / 5);
        }
        thread.is_finished()
    })
}

impl Term {
    /// `index` is the generation with which this follower has taken over.
    pub fn new(shared: Arc<Shared>, archive: Archive, servers: Servers, index: Index) -> Term {
        let (archive_id, check_at) = (index.id.clone(), Mutex::new(Instant::now()));
        let draft = Mutex::new(Draft::new(index, shared.options.buffer_bytes));
        let (unstored_bytes, is_deposed, has_resigned) = Default::default();
        Term {
            shared,
            archive,
            archive_id,
            servers,
            draft,
            unstored_bytes,
            is_deposed,
            has_resigned,
            check_at,
            sizes: Mutex::default(),
        }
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
        self.shared.is_stopped() || self.is_deposed.load(Relaxed) || self.has_resigned.load(Relaxed)
    }

    /// A master sends password hashes in the group's settings, and perhaps in the replies that it keeps for routers.
    pub fn protect_hashes(&self, master: &topology::Info) {
        if (master.has("group_settings") || master.has("replay_sessions"))
            && self.archive.key.is_none()
            && let Err(error) = self.archive.store.make_private()
        {
            self.fail(&format!("Other users may be able to read password hashes in the archive; use --key-file: {error:#}"));
        }
    }

    /// Ends the term after a last commit.
    pub fn resign(&self) {
        self.has_resigned.store(true, Relaxed);
    }

    pub fn buffer_bytes(&self) -> usize {
        self.shared.options.buffer_bytes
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

    /// Runs until the follower is stopped, is deposed or resigns. Fails if the last commit of a stopped one does.
    pub fn run(&self, layout: Layout) -> Result<()> {
        let (index, now) = (self.draft.lock().index.clone(), Instant::now());
        let mut commits = Commits {
            index,
            written_at: now,
            began: now,
            is_idle: false,
            unstored: VecDeque::new(),
            swept_at: None,
            is_failing: false,
        };
        self.shared.owes_commit.store(true, Relaxed);
        std::thread::scope(|scope| {
            let links = scope.spawn(|| masters::supervise(self, layout));
            let mut upkeep = None::<ScopedJoinHandle<'_, ()>>;
            while !self.has_ended() {
                if !self.is_commit_due(&commits) {
                    std::thread::sleep(TICK);
                    continue;
                }
                match self.commit(&mut commits, false) {
                    Ok(Some(sweep))
                        if upkeep.as_ref().is_none_or(|thread| thread.is_finished()) =>
                    {
                        let deletes =
                            commits.swept_at.is_none_or(|at| at.elapsed() >= SWEEP_PERIOD);
                        if deletes {
                            commits.swept_at = Some(Instant::now());
                        }
                        upkeep = Some(scope.spawn(move || self.keep_up(&sweep, deletes)));
                    }
                    Ok(_) => {}
                    Err(error) => self.note_failure(&mut commits, &error),
                }
            }
            // A stopped follower may soon be killed, so what it holds must not wait for a server that does not answer.
            if self.shared.is_stopped() && !all_end_soon(upkeep.iter().chain([&links])) {
                // The commit below tries again, and reports a failure.
                let has_failed = self.commit(&mut commits, true).is_err();
                self.shared.owes_commit.store(has_failed, Relaxed);
            }
        });
        self.shared.owes_commit.store(true, Relaxed);
        // A follower that has resigned may hold the last writes of a group that is gone.
        while !self.is_deposed.load(Relaxed)
            && let Err(error) = self.commit(&mut commits, true)
        {
            if self.shared.is_stopped() {
                return Err(error);
            }
            self.note_failure(&mut commits, &error);
            std::thread::sleep(SLOW_UPLOAD);
        }
        self.shared.owes_commit.store(false, Relaxed);
        Ok(())
    }

    fn note_failure(&self, commits: &mut Commits, error: &anyhow::Error) {
        if !std::mem::replace(&mut commits.is_failing, true) {
            self.log("Buffering the stream until the archive can be written again.");
        }
        self.fail(&format!("Cannot write the archive: {error:#}"));
        *self.check_at.lock() = Instant::now();
    }

    fn is_commit_due(&self, commits: &Commits) -> bool {
        let (options, draft) = (&self.shared.options, self.draft.lock());
        let is_idle = commits.is_idle && !draft.has_news(&commits.index);
        commits.began.elapsed() >= if is_idle { options.idle_interval() } else { options.interval }
            || draft.waiting_bytes() >= HURRY_BYTES.min(options.buffer_bytes / 4)
    }

    /// Only one runs at a time, so that no deletion is taken for a loss.
    fn keep_up(&self, sweep: &Sweep, deletes: bool) {
        let (began, in_use) = (Instant::now(), self.draft.lock().acquired());
        if began >= *self.check_at.lock() && !in_use.is_empty() {
            let mut pause = CHECK_INTERVALS * self.shared.options.interval;
            let sizes = self.sizes.lock().clone();
            match find_missing(&self.archive, &sweep.index, &in_use, &sizes) {
                Ok(missing) => {
                    pause = pause.max((CHECK_REST * began.elapsed()).min(10 * pause));
                    self.draft.lock().broken = missing.iter().map(|(id, _)| *id).collect();
                    for (_, name) in missing {
                        self.shared.committed(None);
                        self.fail(&format!(
                            "{name} is missing from the archive, or has the wrong size. Taking a new snapshot."
                        ));
                    }
                }
                Err(error) => self.fail(&format!("Cannot check the archive: {error:#}")),
            }
            *self.check_at.lock() = began + pause;
        }
        if deletes && let Err(error) = sweep.run(&self.archive) {
            self.fail(&format!("Cannot delete old objects: {error:#}"));
        }
    }

    /// Returns what may be deleted now; `None` if another follower has taken over.
    fn commit(&self, commits: &mut Commits, is_last: bool) -> Result<Option<Sweep>> {
        let (options, mut draft) = (&self.shared.options, self.draft.lock());
        let elapsed = std::mem::replace(&mut commits.began, Instant::now()).elapsed();
        let (acquired, uploading, next_id) =
            (draft.acquired(), draft.uploading.clone(), draft.next_id);
        let has_news = draft.has_news(&commits.index);
        commits.is_idle = false;
        // Before aging, which counts the whole time since the last attempt for a snapshot that is younger.
        if draft.index.expire(time::now(), options.keep_ms(), &acquired) {
            commits.swept_at = None;
        }
        draft.index.age(elapsed.as_millis() as u64, &acquired);
        self.unstored_bytes.fetch_add(draft.waiting_bytes(), Relaxed);
        let (index, segments) = draft.take();
        drop(draft);
        self.sizes.lock().trim(&index);
        for (name, records) in segments {
            let packed = self.archive.pack(&index.id, name, &records);
            let (path, bytes) = packed.expect("compressing into memory does not fail");
            self.sizes.lock().note(name, bytes.len() as u64);
            commits.unstored.push_back((path, bytes));
        }
        self.count(&commits.unstored);
        self.reattach()?;
        self.upload(commits)?;
        let is_idle = !has_news && index.newest() > commits.index.newest();
        let pause = if is_idle { options.idle_interval() } else { options.interval };
        if !self.write_index(commits, index, if is_last { 0 } else { options.lease_ms(pause) })? {
            return Ok(None);
        }
        commits.is_idle = is_idle;
        let newest = self.draft.lock().restorable(&commits.index);
        self.shared.committed(newest);
        if std::mem::take(&mut commits.is_failing) {
            let newest = newest.map_or("none".into(), time::show);
            self.log(&format!("The archive can be written again. Its newest point: {newest}."));
        }
        Ok(Some(Sweep { index: commits.index.clone(), uploading, next_id }))
    }

    fn count(&self, unstored: &VecDeque<(String, Bytes)>) {
        self.unstored_bytes.store(unstored.iter().map(|(_, bytes)| bytes.len()).sum(), Relaxed);
    }

    /// Accepts a directory that was mounted anew, if it holds this archive. Another archive there ends the term.
    fn reattach(&self) -> Result<()> {
        let (store, inode) = (&self.archive.store, self.archive.store.inode());
        if store.check_attached().is_err()
            && let Some(found) = self.archive.find_index()?
        {
            if found.id == self.archive_id {
                store.attach(inode);
            } else {
                self.is_deposed.store(true, Relaxed);
            }
        }
        store.check_attached()
    }

    /// Stores the waiting segments. Meanwhile it repeats the last index, so that no standby takes over.
    fn upload(&self, commits: &mut Commits) -> Result<()> {
        let (options, mut unstored) = (&self.shared.options, std::mem::take(&mut commits.unstored));
        let stored = std::thread::scope(|scope| {
            let ((done, result), unstored) = (channel(), &mut unstored);
            scope.spawn(move || _ = done.send(self.archive.store.put_all(unstored)));
            loop {
                match result.recv_timeout(SLOW_UPLOAD) {
                    Err(RecvTimeoutError::Timeout)
                        if commits.written_at.elapsed() < options.interval => {}
                    Err(RecvTimeoutError::Timeout) => self.renew_lease(commits),
                    result => return result?,
                }
            }
        });
        self.count(&unstored);
        commits.unstored = unstored;
        // A nearly full store may take a standby's index, which would lose the buffer.
        stored.inspect_err(|_| {
            if !self.shared.is_stopped()
                && self.has_room()
                && commits.written_at.elapsed() >= options.interval
            {
                self.renew_lease(commits);
            }
        })
    }

    /// Repeats the last index. If the store is down, the upload reports that.
    fn renew_lease(&self, commits: &mut Commits) {
        let (options, index) = (&self.shared.options, commits.index.clone());
        _ = self.write_index(commits, index, options.lease_ms(options.idle_interval()));
    }

    /// False if another follower has taken over.
    fn write_index(&self, commits: &mut Commits, mut index: Index, lease_ms: u64) -> Result<bool> {
        (index.generation, index.writer.lease_ms) = (commits.index.generation, lease_ms);
        index.earlier.clone_from(&commits.index.earlier);
        if self.is_deposed.load(Relaxed) || !writer::commit(&self.archive, &mut index)? {
            self.is_deposed.store(true, Relaxed);
            return Ok(false);
        }
        (commits.index, commits.written_at) = (index, Instant::now());
        Ok(true)
    }
}
