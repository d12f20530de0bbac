//! The follower: a standby until it may write the archive, and then its writer until it is stopped or deposed.
//!
//! Two state machines decide, and neither does I/O. Their drivers reach threads, clocks and sockets through `os`.
//!
//! | Machine | Decides | Driver |
//! |---|---|---|
//! | `lease` | When to become the writer | `standby` |
//! | `term`, with `masters`, `link`, `following`, `refresh` and `commits` | What goes into the draft, and when that is stored | `driver`, `connection` |

mod commits;
mod connection;
mod draft;
mod driver;
mod findings;
mod following;
pub(crate) mod hand_over;
mod lease;
mod lineage;
mod link;
mod masters;
pub(crate) mod recorder;
mod refresh;
mod source;
mod standby;
pub(crate) mod stream;
mod succession;
mod term;
#[cfg(test)]
mod tests;
mod upkeep;
pub(crate) mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Result, bail};
use os::mpsc::{Receiver, RecvTimeoutError, channel};
use os::time::{Duration, Instant};
use parking_lot::Mutex;
use stdx::{MonoMs, UnixMs};

use crate::archive::{Archive, Key};
use crate::servers::Servers;
use crate::store::{Location, Store};

/// How soon a wait notices a stop.
const POLL: Duration = Duration::from_millis(50);
/// The same problem is logged again after this time.
const REPEAT: Duration = Duration::from_secs(60);

/// A reading of both clocks, in milliseconds.
#[derive(Clone, Copy, Default)]
struct Now {
    mono: MonoMs,
    unix: i64,
}

impl Now {
    fn read() -> Now {
        Now { mono: MonoMs(os::sys::monotonic_us() / 1000), unix: crate::time::now() }
    }

    fn since(self, earlier: MonoMs) -> u64 {
        self.mono.since(earlier)
    }
}

/// What a [`Follower`] does.
#[derive(Clone)]
pub struct FollowOptions {
    /// The archive.
    pub location: Location,
    /// Its key, if it is encrypted.
    pub key: Option<Key>,
    /// How long points stay restorable.
    pub keep: Duration,
    /// The time between two snapshots of a master.
    pub snapshot_every: Duration,
    /// The time between two commits.
    pub interval: Duration,
    /// How much of the stream may wait in memory for the store.
    pub buffer_bytes: usize,
    /// The name of the follower's host.
    pub host: String,
    /// It writes the archive of `backup-to`, for which the machines keep the log.
    pub is_of_machine: bool,
}

impl FollowOptions {
    /// The defaults of `redoubt backup follow`.
    pub fn new(location: Location) -> FollowOptions {
        FollowOptions {
            location,
            key: None,
            keep: Duration::from_hours(7 * 24),
            snapshot_every: Duration::from_hours(6),
            interval: Duration::from_secs(3),
            buffer_bytes: 256 << 20,
            host: writer::host_name(),
            is_of_machine: false,
        }
    }

    fn keep_ms(&self) -> u64 {
        self.keep.as_millis() as u64
    }

    /// Retention works by whole snapshots, so they must not be rarer than it is long.
    fn snapshot_ms(&self) -> u64 {
        self.keep_ms().min(self.snapshot_every.as_millis() as u64)
    }

    fn interval_ms(&self) -> u64 {
        self.interval.as_millis() as u64
    }

    /// The time between two commits while nothing is written.
    fn idle_interval_ms(&self) -> u64 {
        (3 * self.interval_ms()).min(30_000).max(self.interval_ms())
    }

    /// The lease of a writer whose next commit is due after `pause_ms`.
    fn lease_ms(&self, pause_ms: u64) -> u64 {
        pause_ms + self.interval_ms() + 2000
    }
}

/// What a follower is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// It has not reached both the group and the archive yet.
    #[default]
    Starting,
    /// Another follower writes the archive.
    Standby,
    /// It writes the archive.
    Writing,
    /// It has ended, and [`Follower::stop`] returns at once.
    Ended,
}

/// A follower's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// What it is doing.
    pub phase: Phase,
    /// Whether it has ever found the masters.
    pub has_found_masters: bool,
    /// The archive's newest restorable point, when it last read or wrote the index.
    pub newest: Option<UnixMs>,
    /// What went wrong last, unless the newest point has advanced since.
    pub problem: Option<String>,
}

struct Shared {
    archive: Archive,
    options: FollowOptions,
    log: Box<dyn Fn(&str) + Send + Sync>,
    is_stopped: AtomicBool,
    /// It is the writer, and has not made its last commit.
    owes_commit: AtomicBool,
    status: Mutex<Status>,
    logged: Mutex<BTreeMap<String, Instant>>,
}

impl Shared {
    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    fn log(&self, line: &str) {
        (self.log)(line);
    }

    fn fail(&self, problem: &str) {
        self.status.lock().problem = Some(problem.to_owned());
        // The store's errors differ by object names and durations.
        let kind = problem.replace(|c: char| c.is_ascii_digit(), "");
        let kind = if problem.contains("://") { kind } else { problem.to_owned() };
        let mut logged = self.logged.lock();
        logged.retain(|_, at| at.elapsed() < REPEAT);
        if let std::collections::btree_map::Entry::Vacant(entry) = logged.entry(kind) {
            entry.insert(Instant::now());
            self.log(problem);
        }
    }

    fn committed(&self, newest: Option<i64>) {
        let (newest, mut status) = (newest.map(UnixMs), self.status.lock());
        if std::mem::replace(&mut status.newest, newest) < newest {
            status.problem = None;
        }
    }

    /// Ends early when the follower is stopped.
    fn sleep(&self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until && !self.is_stopped() {
            os::thread::sleep(POLL.min(until - Instant::now()));
        }
    }
}

/// Backs a group or cluster up continuously, on threads of its own. Several may share an archive: one writes, and the
/// others stand by. Dropping it stops it without waiting.
pub struct Follower {
    shared: Arc<Shared>,
    result: Receiver<Result<()>>,
}

impl Follower {
    /// Starts it. It outlasts outages of the group and the store, and ends by itself only if the archive is not for it:
    /// foreign, damaged, under another key, or not accessible with its credentials. `log` gets a line for each event.
    pub fn start(
        servers: Servers,
        store: Arc<dyn Store>,
        options: FollowOptions,
        log: impl Fn(&str) + Send + Sync + 'static,
    ) -> Result<Follower> {
        let archive = Archive { store, key: options.key.clone() };
        let (is_stopped, owes_commit, status, logged) = Default::default();
        let shared = Arc::new(Shared {
            archive,
            options,
            log: Box::new(log),
            is_stopped,
            owes_commit,
            status,
            logged,
        });
        let (own, (done, result)) = (Arc::clone(&shared), channel());
        os::thread::Builder::new().name("backup".into()).spawn(move || {
            let result = standby::run(&own, servers);
            let mut status = own.status.lock();
            status.problem = result.as_ref().err().map(|error| format!("{error:#}"));
            status.phase = Phase::Ended;
            _ = done.send(result);
        })?;
        Ok(Follower { shared, result })
    }

    /// Its state now.
    pub fn status(&self) -> Status {
        self.shared.status.lock().clone()
    }

    /// Commits what it has, lets a standby take over at once, and waits for its threads. The error says why it had
    /// ended, or why the last commit failed.
    pub fn stop(self) -> Result<()> {
        self.stop_within(Duration::MAX)
    }

    /// Like [`Follower::stop`], for a process that is about to exit: after `limit` it waits only for the last commit.
    pub fn stop_within(self, limit: Duration) -> Result<()> {
        self.shared.is_stopped.store(true, Relaxed);
        let began = Instant::now();
        while began.elapsed() < limit || self.shared.owes_commit.load(Relaxed) {
            match self.result.recv_timeout(POLL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => bail!("the follower has panicked"),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        Ok(())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}
