//! The follower: a standby until it may write the archive, and then its writer until it is stopped or deposed.
//!
//! ```text
//! masters --starts--> link (one per master) --stream, recorder--> draft --term--> writer --> archive
//!                       +--snapshot------------------------------------------------------------^
//! ```

mod draft;
mod link;
mod masters;
pub(crate) mod recorder;
mod snapshot;
mod source;
pub(crate) mod stream;
mod term;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use parking_lot::Mutex;
use stdx::UnixMs;

use crate::archive::{Archive, Index, Key, Writer};
use crate::servers::{Layout, Servers};
use crate::store::{Location, Store, refuse_if_misconfigured};
use crate::{Refusal, refusal};
use term::Term;

/// How often a standby looks at the archive, and a follower that cannot start tries again.
const STANDBY_PERIOD: Duration = Duration::from_secs(1);
/// The same problem is logged again after this time.
const REPEAT: Duration = Duration::from_secs(60);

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
        }
    }

    fn cutoff(&self) -> i64 {
        crate::time::now() - self.keep.as_millis() as i64
    }

    fn lease(&self) -> Duration {
        2 * self.interval + Duration::from_secs(2)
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
    options: FollowOptions,
    log: Box<dyn Fn(&str) + Send + Sync>,
    is_stopped: AtomicBool,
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

    fn committed(&self, index: &Index) {
        let (newest, mut status) = (index.newest().map(UnixMs), self.status.lock());
        if std::mem::replace(&mut status.newest, newest) < newest {
            status.problem = None;
        }
    }

    /// Returns whether that is a change.
    fn enter(&self, phase: Phase) -> bool {
        std::mem::replace(&mut self.status.lock().phase, phase) != phase
    }
}

/// Backs a group or cluster up continuously, on threads of its own. Several may share an archive: one writes, and the
/// others stand by. Dropping it stops it without waiting.
pub struct Follower {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Follower {
    /// Starts it. It outlasts outages of the group and the store, and ends by itself only if the archive is not for it:
    /// foreign, damaged, under another key, or not accessible with its credentials. `log` gets a line for each event.
    pub fn start(
        servers: Servers,
        options: FollowOptions,
        log: impl Fn(&str) + Send + Sync + 'static,
    ) -> Result<Follower> {
        let archive =
            Archive { store: Store::open(&options.location, true)?, key: options.key.clone() };
        let (is_stopped, status, logged) = Default::default();
        let shared = Arc::new(Shared { options, log: Box::new(log), is_stopped, status, logged });
        let mut standby = Standby {
            shared: Arc::clone(&shared),
            archive,
            servers,
            seen: None,
            has_seen_writer: false,
        };
        let thread = std::thread::Builder::new().name("backup".into()).spawn(move || {
            let result = standby.run();
            standby.shared.status.lock().problem =
                result.as_ref().err().map(|error| format!("{error:#}"));
            standby.shared.enter(Phase::Ended);
            result
        })?;
        Ok(Follower { shared, thread: Some(thread) })
    }

    /// Its state now.
    pub fn status(&self) -> Status {
        self.shared.status.lock().clone()
    }

    /// Commits what it has, lets a standby take over at once, and waits for its threads. The error says why it had
    /// ended, or why the last commit failed.
    pub fn stop(mut self) -> Result<()> {
        self.shared.is_stopped.store(true, Relaxed);
        let joined = self.thread.take().map_or(Ok(Ok(())), JoinHandle::join);
        joined.map_err(|_| anyhow!("the follower has panicked"))?
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}

struct Standby {
    shared: Arc<Shared>,
    archive: Archive,
    servers: Servers,
    /// The newest generation, and since when it has been.
    seen: Option<(u64, Instant)>,
    has_seen_writer: bool,
}

impl Standby {
    fn run(&mut self) -> Result<()> {
        while !self.shared.is_stopped() {
            match self.try_to_take_over() {
                Ok(Some((index, layout))) => {
                    self.shared.enter(Phase::Writing);
                    self.shared
                        .log(&format!("Writing the archive {}.", self.archive.store.location));
                    self.seen = Some((index.generation, Instant::now()));
                    let (shared, archive) = (Arc::clone(&self.shared), self.archive.clone());
                    Term::new(shared, archive, self.servers.clone(), index).run(layout)?;
                    continue;
                }
                Ok(None) => {}
                Err(error) => {
                    let is_starting = self.shared.status.lock().phase == Phase::Starting;
                    let location = &self.archive.store.location;
                    let error =
                        if is_starting { refuse_if_misconfigured(location, error) } else { error };
                    if error.is::<Refusal>() {
                        return Err(error);
                    }
                    self.shared.fail(&format!("{error:#}"));
                    // The writer may be waiting for the store too.
                    self.seen = self.seen.map(|(generation, _)| (generation, Instant::now()));
                }
            }
            let until = Instant::now() + STANDBY_PERIOD.min(self.shared.options.interval);
            while Instant::now() < until && !self.shared.is_stopped() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }

    fn find_masters(&mut self) -> Result<Layout> {
        let layout =
            self.servers.sources().map_err(|error| error.context("Cannot find the master"))?;
        self.shared.status.lock().has_found_masters = true;
        Ok(layout)
    }

    /// Whether the writer of this index has stopped or let its lease run out.
    fn is_vacant(&mut self, index: &Index) -> bool {
        let Some((_, since)) = self.seen.filter(|seen| seen.0 == index.generation) else {
            let is_first = self.seen.replace((index.generation, Instant::now())).is_none();
            self.has_seen_writer |= !is_first;
            return index.writer.lease_ms == 0 || (is_first && writer::is_gone(&index.writer));
        };
        since.elapsed() >= Duration::from_millis(index.writer.lease_ms)
    }

    /// A group that was rebuilt has new IDs at the old addresses, and continues its archive. But the same addresses on
    /// another machine, whose follower is running, are another group.
    fn check_identity(&self, index: &Index, layout: &Layout) -> Result<()> {
        let is_rebuilt = !self.has_seen_writer && !layout.names.is_disjoint(&index.names);
        if index.is_cluster == layout.is_cluster && (layout.shares_id(&index.names) || is_rebuilt) {
            return Ok(());
        }
        let location = &self.archive.store.location;
        Err(refusal(format!("{location} is the archive of another group; choose another location")))
    }

    fn try_to_take_over(&mut self) -> Result<Option<(Index, Layout)>> {
        let is_starting = self.shared.status.lock().phase == Phase::Starting;
        let early = is_starting.then(|| self.find_masters()).transpose()?;
        let found =
            self.archive.find_index().map_err(|error| error.context("Cannot read the archive"))?;
        if let Some(index) = &found {
            self.shared.committed(index);
            let is_vacant = self.is_vacant(index);
            if let Some(layout) = &early {
                self.check_identity(index, layout)?;
            }
            if !is_vacant {
                if (self.has_seen_writer || !is_starting) && self.shared.enter(Phase::Standby) {
                    let Writer { host, pid, .. } = &index.writer;
                    let host = topology::printable(host);
                    self.shared
                        .log(&format!("Standing by: process {pid} on {host} writes the archive."));
                }
                return Ok(None);
            }
        } else if let Some(name) = self.archive.store.first_name()? {
            if !self.archive.generations()?.is_empty() {
                return Ok(None);
            }
            let (location, name) = (&self.archive.store.location, topology::printable(&name));
            return Err(refusal(format!(
                "{location} is neither empty nor an archive: it has {name}, but no index"
            )));
        }
        let layout = early.map_or_else(|| self.find_masters(), Ok)?;
        let new =
            || Index { id: crate::random_id(), is_cluster: layout.is_cluster, ..Index::default() };
        let mut index = found.unwrap_or_else(new);
        index.names.clone_from(&layout.names);
        index.writer = Writer {
            token: crate::random_id(),
            term: index.generation + 1,
            host: writer::host_name(),
            pid: std::process::id(),
            time: 0,
            lease_ms: self.shared.options.lease().as_millis() as u64,
        };
        // A full store may have room for this one small write, after which objects can be deleted.
        index.retain_since(self.shared.options.cutoff(), &BTreeSet::new());
        let is_won = writer::commit(&self.archive, &mut index);
        if !is_won.map_err(|error| error.context("Cannot write the archive"))? {
            return Ok(None);
        }
        writer::check_conditional_writes(&self.archive, &index)?;
        Ok(Some((index, layout)))
    }
}
