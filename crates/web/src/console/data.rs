//! The Data page: scans the masters' keys in slices, on connections that have the viewer's login.
//!
//! Each request does at most one slice, so nothing is scanned while the page is closed. Until a database has been scanned once, its
//! figures are estimates from the keys so far. A survey with a [`Focus`] measures only the keys with that prefix.

mod queues;
mod tally;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ::queues::remote::Connection;
use resp::Value;
use serde::{Deserialize, Serialize};
use topology::{Failure, Link, Record, is_denial, text};

use super::overview::{Layout, Overview};
use super::recorder::Live;
use super::watch::{Members, Watch};
use super::{lock, unix_ms};
use queues::{QueueView, Queues};
pub use tally::show;
use tally::{Summary, Tally};

/// A slice is this many steps, each of one SCAN with the sizes of its keys.
const STEPS_MAX: usize = 8;
const STEP_KEYS: u64 = 250;
/// A step reads up to this many times as many names if only some of their keys are measured.
const SPEEDUP_MAX: u64 = 10;
/// No step begins later in a slice.
const SLICE_TIME: Duration = Duration::from_millis(300);
const SLICE_EVERY: Duration = Duration::from_millis(700);
/// Between two passes over a database. Each refused key is an entry in ACL LOG, so a pass with any is repeated less often.
const REST: Duration = Duration::from_secs(10);
const REST_AFTER_REFUSALS: Duration = Duration::from_secs(300);
/// After this long without a request, the results are outdated.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// Pairs of a master and a database.
const SCANS_MAX: usize = 256;

/// A prefix in one database.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub struct Focus {
    db: u32,
    bytes: Vec<u8>,
}

/// One session's progress.
#[derive(Default)]
pub struct Survey {
    focus: Option<Focus>,
    scans: BTreeMap<(String, u32), Scan>,
    /// By master, with the selected database.
    links: BTreeMap<String, (Link, u32)>,
    /// By master.
    errors: BTreeMap<String, String>,
    sliced_at: Option<Instant>,
    is_truncated: bool,
    turns: u64,
}

/// One database of one master.
#[derive(Default)]
struct Scan {
    /// A cursor means nothing to another process.
    run_id: String,
    is_cluster: bool,
    focus: Option<Focus>,
    /// According to INFO.
    keys: u64,
    cursor: u64,
    current: Tally,
    complete: Option<Tally>,
    rests_until: Option<Instant>,
    last_turn: u64,
    /// Why the viewer may not scan it.
    refusal: Option<String>,
    queues: Queues,
}

#[derive(Serialize)]
pub struct Report {
    #[serde(flatten)]
    summary: Summary,
    focus: Option<Focus>,
    queues: Vec<QueueView>,
    /// Of `keys`, how many the figures rest on.
    scanned: u64,
    keys: u64,
    is_complete: bool,
    is_truncated: bool,
    errors: Vec<(String, String)>,
}

/// A connection that has selected a database, and tells the load meter what it sends.
struct Asker<'a> {
    link: &'a mut Link,
    address: &'a str,
    live: &'a Live,
}

impl Connection for Asker<'_> {
    type Error = Failure;

    fn all(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Value>, Failure> {
        let mut meters = lock(&self.live.meters);
        meters.entry(self.address.into()).or_default().expect_sampling(unix_ms(), commands.len());
        drop(meters);
        self.link.pipeline(commands)
    }

    fn check(reply: Value) -> Result<Value, Failure> {
        Failure::check(reply)
    }
}

impl Survey {
    /// Does a slice if one is due, and returns all that is known.
    pub fn advance(
        &mut self,
        watch: &Watch,
        members: &Members,
        live: &Live,
        focus: Option<Focus>,
    ) -> Report {
        if focus != self.focus || self.sliced_at.is_some_and(|at| at.elapsed() > FORGET_AFTER) {
            *self = Survey { focus, ..Survey::default() };
        }
        if self.sliced_at.is_none_or(|at| at.elapsed() >= SLICE_EVERY) {
            self.sliced_at = Some(Instant::now());
            self.plan(members);
            self.slice(watch, live);
        }
        self.report()
    }

    /// Has one scan for each database that a running master reports.
    fn plan(&mut self, members: &Members) {
        let overview = Overview::new(members);
        let is_cluster = overview.layout == Layout::Cluster;
        let mut old = std::mem::take(&mut self.scans);
        (self.errors, self.is_truncated) = (BTreeMap::new(), false);
        for group in overview.groups.iter().filter(|group| !is_cluster || !group.slots.is_empty()) {
            let Some(master) = members.get(&group.master).filter(|master| master.is_up()) else {
                self.errors.insert(group.master.clone(), "This master does not answer.".into());
                continue;
            };
            let (info, run_id) = (&master.report.info, master.report.info.get("run_id"));
            for (name, line) in &info.0.0 {
                let Some(Ok(db)) = name.strip_prefix("db").map(str::parse) else { continue };
                let may_hold = |focus: &Focus| focus.db == db || (is_cluster && db == 0);
                if !self.focus.as_ref().is_none_or(may_hold) {
                    continue;
                }
                if self.scans.len() == SCANS_MAX {
                    self.is_truncated = true;
                    break;
                }
                let key = (group.master.clone(), db);
                let kept = old.remove(&key).filter(|scan| scan.run_id == run_id);
                let keys = Record::from_list(line).number("keys").unwrap_or(0);
                let focus = self.focus.clone();
                let scan = Scan {
                    run_id: run_id.into(),
                    is_cluster,
                    focus,
                    keys,
                    ..kept.unwrap_or_default()
                };
                self.scans.insert(key, scan);
            }
        }
        self.links.retain(|address, _| self.scans.keys().any(|(master, _)| master == address));
    }

    fn slice(&mut self, watch: &Watch, live: &Live) {
        let began = Instant::now();
        for _ in 0..STEPS_MAX {
            let due = self.scans.iter().filter(|((address, _), scan)| {
                scan.rests_until.is_none_or(|end| end <= began)
                    && !self.errors.contains_key(address)
            });
            let next = due.min_by_key(|(_, scan)| scan.last_turn).map(|(key, _)| key.clone());
            let Some(key) = next.filter(|_| began.elapsed() < SLICE_TIME) else { break };
            self.turns += 1;
            let turn = self.turns;
            self.visit(watch, live, &key, |scan, asker| {
                scan.last_turn = turn;
                scan.step(asker, key.1)
            });
        }
        // Those read longest ago come first, so that each gets its turn if the time runs out.
        let mut queued: Vec<_> = (self.scans.iter())
            .filter(|(_, scan)| !scan.queues.is_empty())
            .map(|(key, scan)| (scan.queues.read_at, key.clone()))
            .collect();
        queued.sort();
        let began = Instant::now();
        for (_, key) in queued.iter().take(STEPS_MAX).take_while(|_| began.elapsed() < SLICE_TIME) {
            self.visit(watch, live, key, |scan, asker| scan.queues.read_depths(asker));
        }
    }

    /// After a failure, the master is left alone for the rest of the slice.
    fn visit(
        &mut self,
        watch: &Watch,
        live: &Live,
        key: &(String, u32),
        work: impl FnOnce(&mut Scan, &mut Asker<'_>) -> Result<(), Failure>,
    ) {
        let (address, db) = key;
        let Some(scan) = self.scans.get_mut(key).filter(|_| !self.errors.contains_key(address))
        else {
            return;
        };
        let attempt = || {
            let (mut link, selected) = match self.links.remove(address) {
                Some(link) => link,
                None => (watch.connect(address)?, 0),
            };
            if selected != *db {
                link.require(&["SELECT", &db.to_string()])?;
            }
            work(scan, &mut Asker { link: &mut link, address, live }).map(|()| link)
        };
        match attempt() {
            Ok(link) => drop(self.links.insert(address.clone(), (link, *db))),
            // The next slice would be refused too, and the other databases may be allowed.
            Err(Failure::Denied(why)) => {
                scan.refusal = Some(why);
                scan.rests_until = Some(Instant::now() + REST);
            }
            Err(failure) => drop(self.errors.insert(address.clone(), failure.to_string())),
        }
    }

    fn report(&self) -> Report {
        let mut errors: Vec<_> = self.errors.clone().into_iter().collect();
        let (mut parts, mut queues, mut scanned, mut keys) = (Vec::new(), Vec::new(), 0, 0);
        let mut is_complete = true;
        for ((address, _), scan) in &self.scans {
            if let Some(why) = &scan.refusal {
                errors.push((address.clone(), why.clone()));
                continue;
            }
            let tally = scan.complete.as_ref().unwrap_or(&scan.current);
            let total =
                if scan.complete.is_some() { tally.seen } else { scan.keys.max(tally.seen) };
            parts.push((address.as_str(), tally, total as f64 / tally.seen.max(1) as f64));
            queues.extend(scan.queues.views(address));
            (scanned, keys) = (scanned + tally.seen, total.saturating_add(keys));
            is_complete &= scan.complete.is_some();
        }
        errors.dedup();
        let (summary, is_truncated) = (Summary::new(&parts), self.is_truncated);
        Report {
            summary,
            focus: self.focus.clone(),
            queues,
            scanned,
            keys,
            is_complete,
            is_truncated,
            errors,
        }
    }
}

impl Scan {
    fn step(&mut self, asker: &mut Asker<'_>, db: u32) -> Result<(), Failure> {
        let mut cursor = self.cursor;
        if self.focus.is_none() && (cursor == 0 || self.queues.is_searching()) {
            self.queues.search(asker, db, self.is_cluster)?;
        }
        let speedup = (self.current.seen / self.current.measured().max(1)).clamp(1, SPEEDUP_MAX);
        let mut names = asker.scan(&mut cursor, &["COUNT", &(STEP_KEYS * speedup).to_string()])?;
        let found = names.len();
        if let Some(focus) = &self.focus {
            names.retain(|stored| {
                let (db, name) = locate(db, self.is_cluster, stored);
                db == focus.db && name.starts_with(&focus.bytes)
            });
        }
        let usage: Vec<_> = names.iter().map(|name| vec![&b"MEMORY"[..], b"USAGE", name]).collect();
        let sizes = asker.all(&usage)?;
        // A user may lack some keys, or the command itself.
        let lacks_command = |reply: &&Value| {
            is_denial(reply) && text(reply).to_lowercase().contains("memory|usage")
        };
        if let Some(refusal) = sizes.iter().find(lacks_command) {
            return Err(Failure::Denied(text(refusal)));
        }
        (self.cursor, self.refusal) = (cursor, None);
        self.current.skip((found - names.len()) as u64);
        let opened = self.focus.as_ref().map(|focus| focus.bytes.len());
        for (name, size) in names.iter().zip(&sizes) {
            self.current.add(locate(db, self.is_cluster, name), opened, name, size);
        }
        self.current.read_types(asker)?;
        if self.cursor != 0 {
            return Ok(());
        }
        let rest = if self.current.refused > 0 { REST_AFTER_REFUSALS } else { REST };
        self.rests_until = Some(Instant::now() + rest);
        self.complete = Some(std::mem::take(&mut self.current));
        Ok(())
    }
}

/// A key's database and name as clients see them. A router stores a cluster's numbered databases under prefixes.
fn locate(db: u32, is_cluster: bool, stored: &[u8]) -> (u32, &[u8]) {
    if !is_cluster || db != 0 {
        return (db, stored);
    }
    let (number, name) = keyspace::split_numbered(stored);
    (number.into(), name)
}
