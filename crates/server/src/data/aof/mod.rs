//! The append-only file: its folder, its thread, loading it.
//!
//! The holder of the writer lock ([`appender::Appender`]) takes what the log has for the file and writes it, with a checksum
//! behind each batch: under `always` the file's thread, which syncs it, too; otherwise the worker that
//! has replies to send, and the thread syncs beside it. Replies whose effects are not in the file
//! yet (under `always`: on disk) wait at the gate ([`replication::commit`]).

mod appender;
pub mod covers;
pub mod default;
mod direct;
pub mod files;
mod inventory;
pub mod load;
mod part;
pub mod rebuild;
mod switch;
pub mod tail;
mod writer;

pub use files::Files;
pub use switch::is_implied;
pub use writer::Writer;

use appender::Appender;
use node::{AofState, Node};
use os::mpsc::{Sender, channel};
use os::thread::Thread;
use os::time::{Duration, Instant};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError, Weak};

/// What the thread of the file is asked to do.
pub enum AofTask {
    /// `appendonly yes` at run time: is there a folder to write into?
    Start(Sender<Result<(), String>>),
    /// The file has ended: what it has still to get is written and synced. A new one is cut only behind this, for its
    /// rewrite waits for `Prepare`.
    Stop(Sender<()>),
    /// The node's role has changed, and perhaps its history with it: the file says so at once.
    Tell,
    /// A rewrite is about to begin: everything that its cut needs is made. The answer is the cut's ID.
    Prepare(Sender<Result<u64, String>>),
    /// A base file was written, or could not be.
    Rewritten {
        /// The pass that it is from.
        generation: u64,
        /// What came of it.
        result: Result<NewBase, String>,
    },
    /// Begin a new AOF if a file of this one was deleted or replaced.
    Check(Sender<()>),
    /// Move the files into this new directory, and begin a new AOF.
    MoveTo(PathBuf, Sender<Result<(), String>>),
    /// This RDB is about to get its name; see [`covers`].
    ListNext(covers::Digest, Sender<()>),
    /// It has its name.
    ListNamed(covers::Digest, Sender<()>),
    /// Write and sync everything (SHUTDOWN, DEBUG LOADAOF).
    Sync(Sender<Result<(), String>>),
}

/// A base file that was written.
pub struct NewBase {
    /// Where it lies for now.
    pub temp: PathBuf,
    /// It is an RDB.
    pub rdb: bool,
    /// The pass that it is from.
    pub generation: u64,
}

/// A sync that takes this long under `everysec` makes writers wait.
const STALL: Duration = Duration::from_secs(2);
/// How often a worker tries the writer lock: another one writes for some microseconds.
const TRIES: usize = 200;
/// How long the file's thread sleeps between two tries.
const TRY_AGAIN: Duration = Duration::from_micros(20);
/// So many bytes are left to the file's thread: writing them takes longer than others should wait.
const MUCH: u64 = 4 << 20;

const FILE_GIVEN_UP: &str = "Unwritten AOF data exceeds replica-aof-memory-max. The AOF is suspended and this replica continues in memory until a rewrite succeeds. Run BGREWRITEAOF to retry now.";

/// Ways to the thread of the file.
#[derive(Default)]
pub struct AofControl {
    tasks: Mutex<Vec<AofTask>>,
    thread: OnceLock<Thread>,
    /// The [`Writer`] owns it. A strong reference here would keep a simulated node from being freed.
    appender: OnceLock<Weak<Mutex<Appender>>>,
    syncing: Mutex<Syncing>,
    /// Held while the file is turned on or off, or a rewrite begins. It has what CONFIG SET said of `appendonly` last, which
    /// the settings tell only a moment later.
    switch: Mutex<Option<bool>>,
    /// Counts the rewrites that were begun and those that were called off.
    generation: AtomicU64,
    /// That count when the last one was begun.
    begun: AtomicU64,
}

/// The sync that runs, and what became of a file that does not keep up.
#[derive(Default)]
struct Syncing {
    since: Option<Instant>,
    /// A replica's file was given up, and there is no new one yet.
    given_up: bool,
    /// A machine's files were deleted or replaced, and there are no new ones yet.
    is_lost: bool,
    /// The last call of [`AofControl::watch`], and the last one that followed a stall of the process.
    watched_at: Option<Instant>,
    resumed_at: Option<Instant>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sentinels hear of a disk that has kept a writer for two seconds. (Redis answers nobody then.)
fn watch_writer(node: &Node) {
    let Some(hangs) =
        node.storage.aof.detect_hang(node.base.now().mono(), STALL.as_millis() as u64)
    else {
        return;
    };
    let text = if hangs {
        "The disk has not answered for seconds. AOF writes are blocked, and PING reports an error to the sentinels."
    } else {
        "The disk is responding again."
    };
    crate::log::write(crate::log::WARNING, text);
}

impl AofControl {
    /// Gives the thread something to do.
    pub fn task(&self, task: AofTask) {
        lock(&self.tasks).push(task);
        self.wake();
    }

    /// Lets the thread go on.
    pub fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Writes and syncs everything that the log has, and waits for it.
    pub fn sync_and_wait(&self) -> Result<(), String> {
        self.ask(AofTask::Sync)
    }

    /// Gives it a task with an answer, and waits for that.
    pub fn ask<T>(
        &self,
        task: impl FnOnce(Sender<Result<T, String>>) -> AofTask,
    ) -> Result<T, String> {
        let (answer, done) = channel();
        self.task(task(answer));
        done.recv().unwrap_or_else(|_| Err("the AOF thread has exited".into()))
    }

    fn take_tasks(&self) -> Vec<AofTask> {
        std::mem::take(&mut *lock(&self.tasks))
    }

    fn has_tasks(&self) -> bool {
        !lock(&self.tasks).is_empty()
    }

    /// The number of a rewrite that is asked for now. Earlier ones are called off.
    pub fn begin_generation(&self) -> u64 {
        let generation = self.generation.fetch_add(1, Ordering::AcqRel) + 1;
        self.begun.store(generation, Ordering::Release);
        generation
    }

    /// A rewrite that runs is not wanted any more.
    pub fn call_off(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// A rewrite runs, and not just to its end because it was called off.
    pub fn has_wanted_rewrite(&self, node: &Node) -> bool {
        node.storage.aof.is_rewriting() && self.is_current(self.begun.load(Ordering::Acquire))
    }

    /// True if this rewrite is still wanted.
    pub fn is_current(&self, generation: u64) -> bool {
        self.generation.load(Ordering::Acquire) == generation
    }

    /// `appendonly no`, or what the file holds is being replaced. A rewrite that runs is called off.
    pub fn turn_off(&self, node: &Node) {
        let _syncing = lock(&self.syncing);
        self.call_off();
        node.log.end_file();
        node.set_aof_state(AofState::Off);
    }

    /// Whether this machine's data is only in its memory, because its files were deleted or replaced.
    pub fn is_lost(&self, node: &Node) -> bool {
        lock(&self.syncing).is_lost && node.storage.aof.state() == AofState::WaitRewrite
    }

    /// Whether the whole process has stalled lately, so that a long write says nothing about the disk.
    fn has_just_resumed(&self) -> bool {
        let (mut syncing, now) = (lock(&self.syncing), Instant::now());
        if syncing
            .watched_at
            .replace(now)
            .is_some_and(|at| now.saturating_duration_since(at) > STALL / 2)
        {
            syncing.resumed_at = Some(now);
        }
        syncing.resumed_at.is_some_and(|at| now.saturating_duration_since(at) < STALL / 4)
    }

    /// The first base file is in place, if this rewrite is still wanted.
    fn turn_on(&self, node: &Node, generation: u64) {
        let mut syncing = lock(&self.syncing);
        if self.is_current(generation) {
            (syncing.given_up, syncing.is_lost) = (false, false);
            node.set_aof_state(AofState::On);
        }
    }

    /// A master's writers are refused or kept while the disk does not take what they write. A replica
    /// has no such writers, and has to follow: above `replica-aof-memory-max` its file ends where it
    /// is, and what waits is dropped. From then on it is as after `appendonly yes` at run time: rewrites
    /// are tried until there is a new file, and nothing is acknowledged as on disk before.
    ///
    /// Redis ends the process at the first write that fails, unless `replica-ignore-disk-write-errors`
    /// (7.0 `server.c:processCommand`). Who has a full disk would lose the copy in memory, too.
    fn bound_replica(&self, node: &Node) {
        let pending = if node.ha.is_replica() { node.log.file_pending_bytes() as u64 } else { 0 };
        let allowed = node.memory.allowance(node::Buffer::Replica, pending);
        let max = match node.base.settings().config.replica_aof_memory_max {
            0 => allowed,
            configured => configured.min(allowed),
        };
        if pending <= max {
            return;
        }
        // Nobody is promoted while a stripe is held: the writes of a master are never dropped.
        let held = node.keyspace.hold(keyspace::StripeMask::of(0));
        let mut syncing = lock(&self.syncing);
        if !node.ha.is_replica() || node.storage.aof.state() == AofState::Off {
            return;
        }
        self.call_off();
        node.storage.abandon_aof();
        let is_news = !std::mem::replace(&mut syncing.given_up, true);
        drop(syncing);
        drop(held);
        node.storage.set_file_gate();
        if is_news {
            crate::log::write(crate::log::WARNING, FILE_GIVEN_UP);
        }
    }

    fn set_appender(&self, appender: &Arc<Mutex<Appender>>) {
        assert!(self.appender.set(Arc::downgrade(appender)).is_ok(), "there is one appender");
    }

    fn try_appender(appender: &Mutex<Appender>) -> Option<MutexGuard<'_, Appender>> {
        match appender.try_lock() {
            Ok(appender) => Some(appender),
            Err(TryLockError::Poisoned(appender)) => Some(appender.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// The writer lock, for the file's thread. It sleeps between its tries and does not wait in the lock, so
    /// that the simulator's threads can take turns while one of them writes.
    fn appender(appender: &Mutex<Appender>) -> MutexGuard<'_, Appender> {
        loop {
            if let Some(appender) = Self::try_appender(appender) {
                return appender;
            }
            os::thread::sleep(TRY_AGAIN);
        }
    }

    /// A worker is about to send replies: writes what the log has for the file. If somebody else
    /// has the lock all the time, the replies wait at the gate until that one lets it go.
    pub fn write_for_replies(&self, node: &Node) {
        if node.storage.file_lag() > MUCH {
            return self.wake();
        }
        let Some(appender) = self.appender.get().and_then(Weak::upgrade) else { return };
        for _ in 0..TRIES {
            if let Some(mut appender) = Self::try_appender(&appender) {
                appender.write_for_replies();
                let at_cut = appender.is_at_cut();
                drop(appender);
                if at_cut {
                    self.wake();
                }
                return node.base.wake_gated_workers();
            }
            std::hint::spin_loop();
        }
    }

    /// A sync begins beside which others write.
    fn begin_sync(&self) {
        lock(&self.syncing).since = Some(Instant::now());
    }

    /// It is over: writers that were kept go on.
    fn end_sync(&self, node: &Node) {
        let mut syncing = lock(&self.syncing);
        syncing.since = None;
        node.storage.set_aof_stalled(false);
    }

    /// Under `everysec`, a disk that has not answered for two seconds makes those who write wait
    /// until it does. Call it from time to time.
    pub fn watch(&self, node: &Node) {
        if node.storage.aof.is_parked_before(node.log.offset()) {
            // Keepalives wake nobody, but the file has to tell of them.
            self.wake();
        }
        self.bound_replica(node);
        if self.has_just_resumed() {
            return;
        }
        watch_writer(node);
        let syncing = lock(&self.syncing);
        let late = syncing.since.is_some_and(|since| since.elapsed() > STALL);
        let config = &node.base.settings().config;
        if late
            && !node.storage.aof.is_stalled()
            && config.appendfsync == config::AppendFsync::Everysec
        {
            crate::log::write(
                crate::log::NOTICE,
                "Asynchronous AOF fsync is taking too long (disk is busy?). Writers wait until the disk answers, this may slow down Redis.",
            );
            node.storage.set_aof_stalled(true);
        }
    }
}
