//! A node's job queues, for its metrics.
//!
//! Each scrape takes one step of a pass over the keys, and the cron finishes that pass. So a node that nobody scrapes does no work.
//! A replica searches too, and therefore knows the queues as soon as it is promoted.

use crate::exec::block::WaitFor;
use crate::{Blocking, Node, lock};
use keyspace::{Database, key_hash_slot};
use queues::local::{Busy, Local, Pass};
use queues::{Detector, Key, Library, Queue, Reading, Waiter};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Keys in one step. The cron takes ten steps a second.
const STEP_KEYS: usize = 5000;

/// The search's state. Its lock is taken before any stripe.
pub struct QueueWatch(Mutex<Search>);

struct Search {
    detector: Detector,
    pass: Option<Pass>,
}

/// A queue as one login may see it.
pub struct QueueState {
    /// Its jobs.
    pub reading: Reading,
    /// Clients that are blocked on it.
    pub workers: u64,
    /// Whether the login may know its name.
    pub is_named: bool,
}

/// The queues whose keys a master serves.
#[derive(Default)]
pub struct QueueReport {
    /// By library and name.
    pub queues: Vec<QueueState>,
    /// The libraries of which queues are left out.
    pub overfull: Vec<Library>,
}

impl QueueWatch {
    pub(crate) fn new(is_cluster: bool) -> QueueWatch {
        QueueWatch(Mutex::new(Search { detector: Detector::new(is_cluster), pass: None }))
    }
}

impl Search {
    fn step(&mut self, store: &mut Local<'_>, mono_ms: u64) -> Result<(), Busy> {
        if let Some(pass) = &mut self.pass
            && pass.step(&mut self.detector, store, STEP_KEYS)?
        {
            self.detector.end_pass(mono_ms as i64);
            self.pass = None;
        }
        Ok(())
    }
}

impl Node {
    /// Goes on with the pass that a scrape has begun, if any.
    pub fn search_queues(&self) {
        if let Ok(mut search) = self.reports.queue_watch.0.try_lock() {
            let (now, gives_up) = (self.base.now(), || self.scripts.is_busy());
            let mut store = Local { space: &self.keyspace, now: now.unix().0, gives_up: &gives_up };
            // The next round tries again.
            _ = search.step(&mut store, now.mono().0);
        }
    }

    /// Reads the queues for this user, who has logged in. `None` on a replica, and while the data is loaded or a script is busy.
    pub fn report_queues(&self, user: &[u8]) -> Option<QueueReport> {
        if self.storage.persistence.is_loading() {
            return None;
        }
        let (now, gives_up) = (self.base.now(), || self.scripts.is_busy());
        let mut store = Local { space: &self.keyspace, now: now.unix().0, gives_up: &gives_up };
        let waiters = self.blocking.queue_waiters();
        let mut search = lock(&self.reports.queue_watch.0);
        search.detector.set_patterns(&self.base.settings().config.queue_keys);
        search.detector.see_waiters(&mut store, waiters.keys()).ok()?;
        search.pass.get_or_insert_default();
        search.step(&mut store, now.mono().0).ok()?;
        if self.ha.is_replica() {
            return None;
        }
        let routes = self.slots.cluster.routes();
        let is_own = |queue: &Queue| {
            routes.as_ref().is_none_or(|it| it.is_mine(key_hash_slot(&queue.parts()[0].0.name)))
        };
        let readings = search.detector.read(&mut store, is_own).ok()?;
        let state = |reading: Reading| QueueState {
            workers: reading.workers(&waiters),
            is_named: self.may_name(user, &reading.queue),
            reading,
        };
        let overfull = Library::ALL.into_iter().filter(|it| search.detector.is_overfull(*it));
        Some(QueueReport {
            queues: readings.into_iter().map(state).collect(),
            overfull: overfull.collect(),
        })
    }

    /// Whether the user could ask for the queue's length. In a whole database, a key pattern may match either name of the key.
    fn may_name(&self, user: &[u8], queue: &Queue) -> bool {
        let name: &[u8] = if queue.library == Library::Stream { b"xlen" } else { b"llen" };
        let (Some(user), Some(command)) = (self.access.find(user), self.find_full(name)) else {
            return false;
        };
        let key = queue.parts().swap_remove(0).0;
        // A pattern for another database's stored names gives nothing here.
        let plain = Database::Spread.visible(queue.plain(&key));
        [&key.name[..]].into_iter().chain(plain).any(|key| {
            let args = resp::OwnedArgs::from_parts(&[name, key]);
            self.access.check_user(&user, queue.db() as usize, command, &args.as_args()).is_ok()
        })
    }
}

impl Blocking {
    /// How many clients are blocked to take something from each key. XREAD takes nothing.
    fn queue_waiters(&self) -> BTreeMap<Waiter, u64> {
        let mut counts = BTreeMap::new();
        for blocked in self.all().iter().filter(|blocked| blocked.is_pop()) {
            let WaitFor::Keys { command, args, block, .. } = &blocked.what else { continue };
            let args = args.as_args();
            let group =
                (1..args.len()).find(|&at| args.is(at, "group")).and_then(|at| args.get(at + 1));
            let group = group.filter(|_| command.spec.name == "xreadgroup");
            for key in &block.keys {
                let key = Key { db: blocked.db as u32, name: key.to_vec() };
                *counts.entry(Waiter { key, group: group.map(Vec::from) }).or_default() += 1;
            }
        }
        counts
    }
}
