//! Decides when a follower may become the archive's writer, and of which series.
//!
//! The writer counts as dead when the store has answered for the length of its lease without showing a new generation. Only
//! within one group may clocks, process IDs or the master's word shorten that wait.
//! The lease does not run while the store refuses writes, because the writer then holds a buffer that a takeover would lose.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::witness::Witness;
use super::{Phase, Shared, Term, writer};
use crate::archive::{Archive, Index, Writer};
use crate::servers::{Layout, Servers};
use crate::store::refuse_if_misconfigured;
use crate::{Refusal, refusal, time};

/// How often a standby looks at the master or the archive, and a follower that cannot start tries again.
const PERIOD: Duration = Duration::from_secs(1);
/// How often it looks at the archive while the master shows that the writer works.
const CALM_PERIOD: Duration = Duration::from_secs(120);
/// A commit takes up to this long to show on the master.
const REPORT_DELAY: Duration = Duration::from_millis(2500);
/// After an outage, a request of the writer may hang for this long.
const RECOVERY: Duration = Duration::from_secs(20);
/// How long sentinels get to give a master its group ID, before it begins a series without one.
const ID_DELAY: Duration = Duration::from_secs(10);

/// The newest index that a standby has read.
struct Seen {
    index: Index,
    /// From when its lease counts.
    since: Instant,
    /// It has replaced another during the watch, so its writer was alive then.
    is_fresh: bool,
}

pub struct Standby {
    shared: Arc<Shared>,
    archive: Archive,
    servers: Servers,
    seen: Option<Seen>,
    witness: Option<Witness>,
    /// When the archive last confirmed that the witness's follower is its writer.
    confirmed_at: Option<Instant>,
    /// When the store last failed.
    failed_at: Option<Instant>,
    /// The last attempt to write has failed.
    is_unwritable: bool,
}

impl Standby {
    pub fn new(shared: Arc<Shared>, archive: Archive, servers: Servers) -> Standby {
        Standby {
            shared,
            archive,
            servers,
            seen: None,
            witness: None,
            confirmed_at: None,
            failed_at: None,
            is_unwritable: false,
        }
    }

    pub fn run(&mut self) -> Result<()> {
        while !self.shared.is_stopped() {
            match self.try_to_take_over() {
                Ok(Some((index, layout))) => {
                    self.shared.enter(Phase::Writing);
                    self.shared.committed(index.newest());
                    self.shared
                        .log(&format!("Writing the archive {}.", self.archive.store.location()));
                    self.seen =
                        Some(Seen { index: index.clone(), since: Instant::now(), is_fresh: false });
                    (self.witness, self.confirmed_at) = (None, None);
                    let (shared, archive) = (Arc::clone(&self.shared), self.archive.clone());
                    Term::new(shared, archive, self.servers.clone(), index).run(layout)?;
                    continue;
                }
                Ok(None) => {}
                Err(error) => {
                    let location = self.archive.store.location();
                    let error = if self.phase() == Phase::Starting {
                        refuse_if_misconfigured(location, error)
                    } else {
                        error
                    };
                    if error.is::<Refusal>() {
                        return Err(error);
                    }
                    self.shared.fail(&format!("{error:#}"));
                }
            }
            let until = Instant::now() + PERIOD.min(self.shared.options.interval);
            while Instant::now() < until && !self.shared.is_stopped() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }

    fn phase(&self) -> Phase {
        self.shared.status.lock().phase
    }

    fn find_masters(&mut self) -> Result<Layout> {
        let layout = self.servers.sources().context("Cannot find the master")?;
        self.shared.status.lock().has_found_masters = true;
        if let (None, Some(master)) = (&self.witness, layout.masters.first()) {
            self.witness = Witness::open(master, &self.servers.options());
        }
        Ok(layout)
    }

    /// Brings `seen` up to date. Returns whether it has another generation.
    fn read_archive(&mut self) -> Result<bool> {
        let (began, store) = (Instant::now(), &self.archive.store);
        if let Some(seen) = &mut self.seen
            && store.check_attached().is_ok()
            && self.archive.generations()?.last() == Some(&seen.index.generation)
        {
            // The writer may be waiting for the store too.
            seen.since += began.elapsed();
            return Ok(false);
        }
        let inode = store.inode();
        let found = self.archive.find_index()?;
        store.attach(inode.filter(|_| found.is_some()));
        store.check_attached()?;
        let is_fresh = self.seen.is_some();
        self.seen = found.map(|index| Seen { index, since: Instant::now(), is_fresh });
        Ok(true)
    }

    /// After a failed takeover, finds out whether the store takes writes again. The generation exists, so nothing changes.
    fn probe(&mut self) -> Result<()> {
        if let Some(seen) = self.seen.as_ref().filter(|_| self.is_unwritable) {
            self.archive.create_index(&seen.index).context("Cannot write the archive")?;
        }
        self.is_unwritable = false;
        Ok(())
    }

    fn note_failure(&mut self) {
        self.failed_at = Some(Instant::now());
        self.seen.iter_mut().for_each(|seen| seen.since = Instant::now());
    }

    /// Looks for signs of the writer's life, on the master if that suffices. Returns whether the archive was read.
    fn watch(&mut self) -> Result<bool> {
        let report = self.witness.as_ref().map(|witness| witness.report);
        self.witness = self.witness.take().and_then(Witness::refreshed);
        let period = self.shared.options.idle_interval() + REPORT_DELAY;
        let is_working = self.witness.as_ref().is_some_and(|it| it.shows_progress(period));
        if is_working && self.confirmed_at.is_some_and(|at| at.elapsed() < CALM_PERIOD) {
            return Ok(false);
        }
        let was_confirmed = self.confirmed_at.take().is_some();
        let is_new = self
            .read_archive()
            .context("Cannot read the archive")
            .inspect_err(|_| self.note_failure())?;
        self.probe().inspect_err(|_| self.note_failure())?;
        let Some(seen) = self.seen.as_mut().filter(|_| is_new) else { return Ok(true) };
        if is_working && seen.is_fresh && seen.index.writer.lease_ms > 0 {
            self.confirmed_at = Some(Instant::now());
        } else if let Some((point, shown_at)) = report.filter(|_| was_confirmed)
            && point == seen.index.newest().map(|ms| ms / 1000)
        {
            // The lease has been running since the master showed this generation's point.
            seen.since -=
                shown_at.elapsed().min(Duration::from_millis(seen.index.writer.lease_ms / 2));
        }
        Ok(true)
    }

    fn is_vacant(&self, is_own: bool) -> bool {
        let Some(Seen { index: Index { writer, .. }, since, is_fresh }) = &self.seen else {
            return true;
        };
        let is_followed = self.witness.as_ref().is_some_and(|witness| witness.followers > 0);
        let is_recovering =
            (is_followed || !is_own) && self.failed_at.is_some_and(|at| at.elapsed() < RECOVERY);
        writer.lease_ms == 0
            || (is_own
                && !is_fresh
                && !is_followed
                && self.failed_at.is_none()
                && writer::is_gone(writer))
            || (!is_recovering && since.elapsed() >= Duration::from_millis(writer.lease_ms))
    }

    /// Whether the present series is this group's. Fails if the group may not have one of its own either.
    fn is_own(&self, layout: &Layout) -> Result<bool> {
        let Some(Seen { index, is_fresh, .. }) = &self.seen else { return Ok(true) };
        let (is_comparable, is_starting) =
            (layout.is_comparable(&index.source), self.phase() == Phase::Starting);
        if layout.identity.is_same(&index.source) || (!is_comparable && !is_starting) {
            return Ok(true);
        }
        let is_written = *is_fresh && index.writer.lease_ms > 0;
        let shares_address = !layout.identity.names.is_disjoint(&index.source.names);
        let may_begin = shares_address || layout.awaits_id || layout.identity.is_durable();
        if is_starting && (is_written || !may_begin) {
            let (location, source) = (self.archive.store.location(), &index.source);
            let state = if is_written { ", whose follower is running" } else { "" };
            return Err(refusal(format!(
                "{location} is the archive of another group ({source}){state}; choose another location"
            )));
        }
        Ok(!is_comparable)
    }

    fn try_to_take_over(&mut self) -> Result<Option<(Index, Layout)>> {
        let early = (self.phase() == Phase::Starting).then(|| self.find_masters()).transpose()?;
        if !self.watch()? {
            return Ok(None);
        }
        let layout = match early {
            Some(layout) => layout,
            None if self.witness.is_none() || self.is_vacant(true) => self.find_masters()?,
            None => return Ok(None),
        };
        let is_own = self.is_own(&layout)?;
        let Some(Seen { index, since, is_fresh }) = &self.seen else { return self.create(layout) };
        if !self.is_vacant(is_own) {
            if *is_fresh && self.shared.enter(Phase::Standby) {
                let (host, pid) = (topology::printable(&index.writer.host), index.writer.pid);
                self.shared
                    .log(&format!("Standing by: process {pid} on {host} writes the archive."));
            }
            return Ok(None);
        }
        let mut next = index.clone();
        if !is_own {
            if !layout.identity.is_durable() && since.elapsed() < ID_DELAY {
                return Ok(None);
            }
            next.switch_series(&layout.identity);
        }
        let (number, source) = (index.number(), index.source.clone());
        let taken = self.take_over(next, layout).inspect_err(|_| {
            self.is_unwritable = true;
            self.note_failure();
        })?;
        Ok(taken.inspect(|(next, _)| {
            if next.number() != number {
                self.shared.log(&format!(
                    "This group writes series {}. Series {number} is that of another {source}, and stays until `redoubt backup delete` removes it.",
                    next.number()
                ));
            }
        }))
    }

    fn create(&self, layout: Layout) -> Result<Option<(Index, Layout)>> {
        let Some(name) = self.archive.store.first_name()? else {
            return self.take_over(Index { id: crate::random_id(), ..Index::default() }, layout);
        };
        if !self.archive.generations()?.is_empty() {
            return Ok(None);
        }
        let (location, name) = (self.archive.store.location(), topology::printable(&name));
        Err(refusal(format!(
            "{location} is neither empty nor an archive: it has {name}, but no index"
        )))
    }

    fn take_over(&self, mut index: Index, layout: Layout) -> Result<Option<(Index, Layout)>> {
        let options = &self.shared.options;
        index.source.update(&layout.identity);
        index.writer = Writer {
            token: crate::random_id(),
            term: index.generation + 1,
            host: writer::host_name(),
            pid: std::process::id(),
            time: 0,
            lease_ms: options.lease_ms(options.interval),
        };
        // A full store may have room for this one small write, after which objects can be deleted.
        index.expire(time::now(), options.keep_ms(), &BTreeSet::new());
        if !writer::commit(&self.archive, &mut index).context("Cannot write the archive")? {
            return Ok(None);
        }
        writer::check_conditional_writes(&self.archive, &index)?;
        Ok(Some((index, layout)))
    }
}
