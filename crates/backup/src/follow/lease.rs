//! Decides when a follower may become the archive's writer. It does no I/O: each [`Answer`] gives the next [`Step`].
//!
//! Invariant: a follower writes only an archive that belongs to its group. Only `hand_over` changes whose it is.
//!
//! The writer counts as dead when the store has answered for the length of its lease without showing a new generation. Clocks,
//! process IDs or the master's word may shorten that wait.
//! The lease does not run while the store refuses writes, because the writer then holds a buffer that a takeover would lose.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow};
use stdx::MonoMs;

use super::{FollowOptions, Now, Phase};
use crate::archive::Index;
use crate::refusal;
use crate::servers::Layout;

/// How often a standby looks at the archive while the master shows that the writer works.
const CALM_MS: u64 = 120_000;
/// A commit takes up to this long to show on the master.
const REPORT_MS: u64 = 2500;
/// After an outage, a request of the writer may hang for this long.
const RECOVERY_MS: u64 = 20_000;

/// What a Redoubt master says of the writer. Asking it costs no request to the store.
#[derive(Clone, Copy, Default)]
pub struct Testimony {
    /// The followers that read the master's stream, whatever archive they write.
    pub followers: u64,
    /// The last point that one has reported, in Unix seconds.
    pub point: Option<i64>,
    /// The generation of its sync record; 0 without one, and in a cluster.
    pub sync_generation: u64,
    /// Its group has two sites, so the other one may have taken over.
    pub has_sites: bool,
}

pub enum Step {
    FindMasters,
    AskMaster,
    /// Reads the newest index, unless it has this generation.
    Read(Option<u64>),
    /// Creates an index again that exists, to see whether the store takes writes.
    Probe(Box<Index>),
    /// Looks for an object at a location without an index.
    FindStranger,
    /// Commits this index as a new writer.
    TakeOver(Box<Index>),
    Wait,
    /// Runs a term. [`Answer::Woke`] follows its end.
    Write(Box<Index>, Layout),
}

pub enum Answer {
    /// Begins a round, also after an error.
    Woke,
    Masters(Layout, Option<Testimony>),
    Testimony(Option<Testimony>),
    Read(Result<Reading>),
    Probed(Result<()>),
    Stranger(Option<String>),
    /// `None` if another follower was first.
    TookOver(Result<Option<Box<Index>>>),
}

pub enum Reading {
    Unchanged,
    NoIndex,
    /// With whether its writer was a process of this host that has ended.
    Index(Box<Index>, bool),
}

/// The newest index that a standby has read.
struct Seen {
    index: Index,
    /// From when its lease counts.
    since: MonoMs,
    /// It has replaced another during the watch, so its writer was alive then.
    is_fresh: bool,
    has_dead_writer: bool,
}

/// What lasts from one [`Answer::Woke`] to the next.
#[derive(Default)]
struct Round {
    layout: Option<Layout>,
    /// When the archive was asked.
    read_at: Option<MonoMs>,
    /// The last point of a confirmed writer, and since when the master has shown it.
    report: Option<(Option<i64>, MonoMs)>,
}

pub struct Lease {
    options: FollowOptions,
    pub phase: Phase,
    /// For the log.
    pub lines: Vec<String>,
    now: Now,
    round: Round,
    seen: Option<Seen>,
    /// The last testimony, and since when the master has shown its point.
    witness: Option<(Testimony, MonoMs)>,
    /// When the archive last confirmed that the master's follower is its writer.
    confirmed_at: Option<MonoMs>,
    /// When the store last failed.
    failed_at: Option<MonoMs>,
    /// The last attempt to write has failed.
    is_unwritable: bool,
    /// The archive's ID and series, when they were last found to be this group's.
    own_series: Option<(String, u32)>,
}

impl Lease {
    pub fn new(options: FollowOptions) -> Lease {
        Lease {
            options,
            phase: Phase::Starting,
            lines: Vec::new(),
            now: Now::default(),
            round: Round::default(),
            seen: None,
            witness: None,
            confirmed_at: None,
            failed_at: None,
            is_unwritable: false,
            own_series: None,
        }
    }

    /// An error ends the round.
    pub fn handle(&mut self, now: Now, answer: Answer) -> Result<Step> {
        self.now = now;
        match answer {
            Answer::Woke => {
                self.round = Round::default();
                Ok(if self.phase == Phase::Starting { Step::FindMasters } else { Step::AskMaster })
            }
            Answer::Masters(layout, testimony) if self.round.read_at.is_some() => {
                self.note_testimony(testimony);
                self.decide(layout)
            }
            Answer::Masters(layout, testimony) => {
                self.round.layout = Some(layout);
                Ok(self.watch(testimony))
            }
            Answer::Testimony(testimony) => Ok(self.watch(testimony)),
            Answer::Read(reading) => {
                let reading = self.note_result(reading).context("Cannot read the archive")?;
                self.note_reading(reading);
                match self.seen.as_ref().filter(|_| self.is_unwritable) {
                    Some(seen) => Ok(Step::Probe(seen.index.clone().into())),
                    None => self.consider(),
                }
            }
            Answer::Probed(result) => {
                self.note_result(result).context("Cannot write the archive")?;
                self.consider()
            }
            Answer::Stranger(None) => Ok(self.take_over(Index::default())),
            Answer::Stranger(Some(name)) => Err(refusal(format!(
                "{} is neither empty nor an archive: it has {}, but no index",
                self.options.location,
                topology::printable(&name)
            ))),
            Answer::TookOver(result) => {
                self.is_unwritable = result.is_err();
                let taken = self.note_result(result)?.zip(self.round.layout.take());
                Ok(taken.map_or(Step::Wait, |(index, layout)| self.become_writer(index, layout)))
            }
        }
    }

    fn note_result<T>(&mut self, result: Result<T>) -> Result<T> {
        if result.is_err() {
            self.failed_at = Some(self.now.mono);
            self.seen.iter_mut().for_each(|seen| seen.since = self.now.mono);
        }
        result
    }

    fn note_testimony(&mut self, testimony: Option<Testimony>) {
        self.witness = testimony.map(|new| {
            let same = self.witness.filter(|(old, _)| old.point == new.point);
            (new, same.map_or(self.now.mono, |(_, since)| since))
        });
    }

    /// Whether the master's only follower keeps reporting new points.
    fn shows_progress(&self) -> bool {
        let period_ms = self.options.idle_interval_ms() + REPORT_MS;
        self.witness.is_some_and(|(it, at)| it.followers == 1 && self.now.since(at) < period_ms)
    }

    /// Looks for signs of the writer's life, on the master if that suffices.
    fn watch(&mut self, testimony: Option<Testimony>) -> Step {
        let report = self.witness.map(|(it, since)| (it.point, since));
        self.note_testimony(testimony);
        if self.shows_progress() && self.confirmed_at.is_some_and(|at| self.now.since(at) < CALM_MS)
        {
            return Step::Wait;
        }
        self.round.report = self.confirmed_at.take().and(report);
        self.round.read_at = Some(self.now.mono);
        Step::Read(self.seen.as_ref().map(|seen| seen.index.generation))
    }

    fn note_reading(&mut self, reading: Reading) {
        let (index, has_dead_writer) = match reading {
            Reading::Unchanged => {
                // The writer may be waiting for the store too.
                let waited_ms = self.round.read_at.map_or(0, |at| self.now.since(at));
                return self.seen.iter_mut().for_each(|seen| seen.since = seen.since + waited_ms);
            }
            Reading::NoIndex => return self.seen = None,
            Reading::Index(index, has_dead_writer) => (*index, has_dead_writer),
        };
        let (mut since, is_fresh) = (self.now.mono, self.seen.is_some());
        if self.shows_progress() && is_fresh && index.writer.lease_ms > 0 {
            self.confirmed_at = Some(since);
        } else if let Some((point, shown_at)) = self.round.report
            && point == index.newest().map(|ms| ms / 1000)
        {
            // The lease has been running since the master showed this generation's point.
            since = shown_at.max(MonoMs(since.0.saturating_sub(index.writer.lease_ms / 2)));
        }
        self.seen = Some(Seen { index, since, is_fresh, has_dead_writer });
    }

    fn consider(&mut self) -> Result<Step> {
        self.is_unwritable = false;
        match self.round.layout.take() {
            Some(layout) => self.decide(layout),
            None if self.witness.is_none() || self.is_vacant() => Ok(Step::FindMasters),
            None => Ok(Step::Wait),
        }
    }

    fn sync_generation(&self) -> u64 {
        self.witness.map_or(0, |(it, _)| it.sync_generation)
    }

    fn is_vacant(&self) -> bool {
        let Some(seen @ Seen { index: Index { writer, .. }, .. }) = &self.seen else { return true };
        let is_followed = self.witness.is_some_and(|(it, _)| it.followers > 0);
        let is_recovering =
            is_followed && self.failed_at.is_some_and(|at| self.now.since(at) < RECOVERY_MS);
        let is_gone = seen.has_dead_writer || !writer.is_running(self.now.unix);
        // The writer may be in a site that was given up, and go on with the old master for good.
        let is_outdated = (1..self.sync_generation()).contains(&writer.sync_generation);
        writer.lease_ms == 0
            || (is_outdated && !is_followed)
            || (!seen.is_fresh && !is_followed && self.failed_at.is_none() && is_gone)
            || (!is_recovering && self.now.since(seen.since) >= writer.lease_ms)
    }

    /// Fails if the archive belongs to another group.
    fn check_owner(&mut self, layout: &Layout) -> Result<()> {
        let Some(Seen { index, is_fresh, .. }) = &self.seen else { return Ok(()) };
        let (owner, series) = (&index.source, Some((index.id.clone(), index.number())));
        let is_starting = self.phase == Phase::Starting;
        // A source without lasting IDs is known by its address, or by having been followed here before.
        let is_written = *is_fresh && index.writer.lease_ms > 0;
        let is_known = (!is_written && !layout.identity.names.is_disjoint(&owner.names))
            || (!is_starting && self.own_series == series);
        if layout.identity.is_same(owner) || (is_known && !layout.is_comparable(owner)) {
            self.own_series = series;
            return Ok(());
        }
        let text = format!(
            "{} is the archive of another group ({owner}), so this group has no backup. Choose another location, or if this \
             group replaces that one, run `redoubt backup hand-over`",
            self.options.location
        );
        // Nobody watches a machine's follower start, and it is to begin as soon as the archive is handed over.
        Err(if is_starting && !self.options.is_of_machine { refusal(text) } else { anyhow!(text) })
    }

    fn decide(&mut self, layout: Layout) -> Result<Step> {
        self.check_owner(&layout)?;
        self.round.layout = Some(layout);
        let Some(Seen { index, is_fresh, .. }) = &self.seen else {
            return Ok(Step::FindStranger);
        };
        let is_replaced =
            |it: Testimony| it.has_sites && it.sync_generation < index.writer.sync_generation;
        anyhow::ensure!(
            !self.witness.is_some_and(|(it, _)| is_replaced(it)),
            "The other site has taken over and writes the archive, so this site's writes have no backup"
        );
        if self.is_vacant() {
            return Ok(self.take_over(index.clone()));
        }
        if *is_fresh && std::mem::replace(&mut self.phase, Phase::Standby) != Phase::Standby {
            let (host, pid) = (topology::printable(&index.writer.host), index.writer.pid);
            self.lines.push(format!("Standing by: process {pid} on {host} writes the archive."));
        }
        Ok(Step::Wait)
    }

    fn take_over(&self, mut index: Index) -> Step {
        self.round.layout.iter().for_each(|layout| index.source.update(&layout.identity));
        index.writer.term = index.generation + 1;
        index.writer.sync_generation = self.sync_generation();
        index.writer.lease_ms = self.options.lease_ms(self.options.interval_ms());
        // A full store may have room for this one small write, after which objects can be deleted.
        index.expire(self.now.unix, self.options.keep_ms(), &BTreeSet::new());
        Step::TakeOver(index.into())
    }

    fn become_writer(&mut self, index: Box<Index>, layout: Layout) -> Step {
        let since = self.now.mono;
        let own = Seen { index: (*index).clone(), since, is_fresh: false, has_dead_writer: true };
        (self.seen, self.own_series) = (Some(own), Some((index.id.clone(), index.number())));
        self.lines.push(format!("Writing the archive {}.", self.options.location));
        (self.phase, self.witness, self.confirmed_at) = (Phase::Writing, None, None);
        Step::Write(index, layout)
    }
}
