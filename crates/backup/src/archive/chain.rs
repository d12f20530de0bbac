//! A chain: one shard's replication stream without a gap, through any failovers, and the snapshots along it.
//!
//! Times are Unix milliseconds by the master's clock, and offsets are replication offsets.

use serde::{Deserialize, Serialize};

use super::absence::Watch;
use super::index::{Id, Name};

/// A step back of the master's clock that is smaller than this goes unnoticed.
pub(super) const SETBACK_MS: i64 = 1000;
/// Entries that are kept of each list that could otherwise grow with every write.
const NOTES_MAX: usize = 1000;
const SAMPLES_MAX: usize = 64;
/// Times and offsets of a valid index are below this, so that arithmetic on them cannot overflow.
const NUMBER_MAX: i64 = 1 << 60;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: Id,
    /// The snapshot holds the stream up to here.
    pub offset: u64,
    /// No write in it is later than this.
    pub time: i64,
    /// No earlier segment has a record after `offset`.
    pub first_segment: u64,
    /// The size of its RDB.
    pub rdb_bytes: u64,
    /// The size of its object. Release 0.2.0 does not record it.
    pub stored_bytes: Option<u64>,
    /// How long writers have run since it was stored, by their monotonic clocks.
    #[serde(default)]
    pub age_ms: u64,
}

/// A failover discarded the records after `offset` in the segments before `segment`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub segment: u64,
    pub offset: u64,
    pub time: i64,
}

/// A FLUSHALL or FLUSHDB, by its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    pub time: i64,
    pub offset: u64,
    pub is_all: bool,
    /// The database of a FLUSHDB, if it is known.
    pub db: Option<u32>,
    /// Present if `db` is one of the router's databases in a cluster, and no real one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routed: Option<Routed>,
}

/// How a cluster stores one of the router's databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Routed {
    Spread,
    Whole,
}

impl Flush {
    pub fn name(&self) -> String {
        match self {
            Flush { is_all: true, .. } => "FLUSHALL".into(),
            Flush { db: Some(db), .. } => format!("FLUSHDB in database {db}"),
            Flush { db: None, .. } => "FLUSHDB".into(),
        }
    }

    /// Whether it may have emptied this database, or any for `None`.
    pub fn concerns(&self, db: Option<usize>) -> bool {
        self.db.zip(db).is_none_or(|(own, db)| own as usize == db)
    }
}

/// Slots, as sorted inclusive ranges.
pub type Ranges = Vec<(u16, u16)>;

/// What a cluster master says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    pub owned: Ranges,
    /// Slots that move key by key, to or from this master.
    pub open: Ranges,
    /// Slots that any master owns.
    pub assigned: Ranges,
    /// Masters that have not failed. The highest value stands for masters that no follower has seen.
    pub masters: usize,
}

impl Slots {
    /// Whether both own some slot.
    pub fn overlaps(&self, other: &Slots) -> bool {
        self.owned.iter().any(|a| other.owned.iter().any(|b| a.0 <= b.1 && b.0 <= a.1))
    }

    /// Whether this master owns every slot of the other.
    pub fn covers(&self, other: &Slots) -> bool {
        let mut slots = other.owned.iter().flat_map(|&(first, last)| first..=last);
        slots.all(|slot| self.owned.iter().any(|&(first, last)| (first..=last).contains(&slot)))
    }
}

/// A master said the same at `from`, at `until` and whenever it was asked between them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub from: i64,
    pub until: i64,
    pub slots: Slots,
}

/// Where the stream goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The master's address.
    pub node: String,
    pub replid: String,
    pub offset: u64,
    /// The selected database; see [`super::Record::db`].
    pub db: Option<u32>,
    /// The time mark in force.
    pub mark: Option<i64>,
    /// Another master wrote what follows this offset, so `mark` ends there.
    pub switch: Option<u64>,
    /// The same for further masters that the chain has not reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_switches: Vec<u64>,
    /// If this history began with a restart: the one before, and where it was left. A replica may still continue that.
    pub before_restart: Option<(String, u64)>,
    /// The master's `sync_possible_loss_epoch`.
    #[serde(default)]
    pub loss_epoch: u64,
}

impl Position {
    /// Up to where this history equals one that left `replid` at `offset`.
    pub fn shared_with(&self, replid: &str, offset: u64) -> Option<u64> {
        match &self.before_restart {
            _ if self.replid == replid => Some(offset),
            Some((former, left_at)) if former == replid => Some(offset.min(*left_at)),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    pub id: Id,
    pub position: Position,
    /// Every write up to this time is in the chain.
    pub until: i64,
    /// Some offsets, each with the last time at which the master's stream ended there. Recent ones are dense.
    pub samples: Vec<(u64, i64)>,
    /// By offset. Never empty.
    pub snapshots: Vec<Snapshot>,
    pub next_segment: u64,
    /// The first segment of each writer, and its term.
    pub terms: Vec<(u64, u64)>,
    /// Uncompressed bytes of log since the last snapshot.
    pub log_bytes: u64,
    pub cuts: Vec<Cut>,
    pub flushes: Vec<Flush>,
    /// Spans whose writes may have been made earlier than their records say.
    pub inexact: Vec<(i64, i64)>,
    /// After each offset the clock was set back to that time.
    pub setbacks: Vec<(u64, i64)>,
    /// At each offset, a clock that had been set back was set forward from one time to another.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaps: Vec<(u64, i64, i64)>,
    /// In the order in which they were made. Empty outside a cluster.
    pub claims: Vec<Claim>,
    /// For a cluster master that does not mark the slots it gains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<Watch>,
    /// How long writers have run since one last followed it, by their monotonic clocks.
    #[serde(default)]
    pub idle_ms: u64,
}

impl Chain {
    pub(super) fn is_valid(&self, is_cluster: bool) -> bool {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.time);
        let claims = self.claims.iter().flat_map(|claim| [claim.from, claim.until]);
        let notes = self.inexact.iter().flat_map(|&(from, to)| [from, to]);
        let mut times =
            snapshots.chain(claims).chain(notes).chain(self.flushes.iter().map(|f| f.time));
        let is_time = |time: i64| (0..NUMBER_MAX).contains(&time);
        !self.snapshots.is_empty()
            && self.claims.is_empty() != is_cluster
            && self.position.offset.max(self.next_segment) < NUMBER_MAX as u64
            && is_time(self.until)
            && times.all(is_time)
            && self.watch.iter().flat_map(Watch::times).all(is_time)
            && self.setbacks.iter().all(|setback| is_time(setback.1))
            && self.cuts.iter().all(|cut| is_time(cut.time))
    }

    /// The first moment that it can rebuild.
    pub fn start(&self) -> i64 {
        self.snapshots.iter().map(|snapshot| self.time_of(snapshot)).min().unwrap_or(NUMBER_MAX)
    }

    /// The last one. In a cluster it must also be known which slots it had.
    pub fn end(&self) -> i64 {
        if self.claims.last().is_none_or(|claim| claim.until >= self.until) {
            return self.until;
        }
        // The claims can show a setback of the clock before the log has reached it. They still follow the log then.
        let earlier = self.setbacks.len().min(self.claim_passes().count() - 1);
        let ends = self.claim_passes().skip(earlier).filter_map(|pass| pass.last());
        ends.map(|claim| claim.until).max().map_or(self.until, |end| end.min(self.until))
    }

    /// The claims, split at each setback of the clock.
    fn claim_passes(&self) -> impl DoubleEndedIterator<Item = &[Claim]> + Clone {
        self.claims.chunk_by(|earlier, later| earlier.until < later.from)
    }

    pub fn first_segment(&self) -> u64 {
        self.snapshots.iter().map(|snapshot| snapshot.first_segment).min().unwrap_or(0)
    }

    pub fn segment(&self, number: u64) -> Name {
        let writer = self.terms.iter().rfind(|(first, _)| *first <= number);
        Name::Segment { chain: self.id, number, term: writer.map_or(0, |(_, term)| *term) }
    }

    /// Names the next segment.
    pub fn add_segment(&mut self, term: u64) -> Name {
        if self.terms.last().is_none_or(|(_, last)| *last != term) {
            self.terms.push((self.next_segment, term));
        }
        self.next_segment += 1;
        self.segment(self.next_segment - 1)
    }

    /// The failover that has discarded a record of this segment, if any.
    pub fn discarded_by(&self, segment: u64, offset: u64) -> Option<&Cut> {
        self.cuts.iter().find(|cut| segment < cut.segment && offset > cut.offset)
    }

    /// For a reader: returns to the chain as it was before any failover at or after `time` cut it.
    pub fn undo_cuts_since(&mut self, time: i64) {
        let Some(at) = self.cuts.iter().position(|cut| cut.time >= time) else { return };
        let cut = self.cuts[at].clone();
        self.cuts.truncate(at);
        self.snapshots.retain(|it| it.offset <= cut.offset && it.time <= cut.time);
        (self.next_segment, self.until) = (cut.segment, cut.time);
    }

    /// The spans between snapshots in which a restore may need an object that `is_lost`.
    pub fn damaged_spans(&self, is_lost: impl Fn(Name) -> bool) -> Vec<(i64, i64)> {
        let (mut spans, mut is_intact) = (Vec::new(), false);
        for (at, snapshot) in self.snapshots.iter().enumerate() {
            let next = self.snapshots.get(at + 1);
            // The next snapshot's first segment may begin with earlier writes.
            let last = next.map_or(u64::MAX, |next| next.first_segment);
            let mut log = (snapshot.first_segment..self.next_segment).take_while(|n| *n <= last);
            is_intact |= !is_lost(Name::Snapshot(snapshot.id));
            is_intact &= !log.any(|number| is_lost(self.segment(number)));
            if !is_intact {
                let end = next.map_or(self.end(), |next| self.time_of(next) - 1);
                spans.push((self.time_of(snapshot), end));
            }
        }
        spans
    }

    /// Another master continues the stream from `offset`. Whatever the chain has beyond that is discarded, which may
    /// leave it without a snapshot. All its records must be in named segments.
    pub fn switch(&mut self, replid: &str, offset: u64) {
        let position = &mut self.position;
        if offset < position.offset {
            self.cuts.push(Cut { segment: self.next_segment, offset, time: self.until });
            position.offset = offset;
        }
        if position.switch.is_some() {
            position.mark = None;
        }
        (position.replid, position.switch) = (replid.to_owned(), Some(offset));
        self.snapshots.retain(|snapshot| snapshot.offset <= offset);
        self.flushes.retain(|flush| flush.offset <= offset);
        self.setbacks.iter_mut().for_each(|setback| setback.0 = setback.0.min(offset));
        self.leaps.iter_mut().for_each(|leap| leap.0 = leap.0.min(offset));
    }

    /// A replica was promoted at `offset`. The old master may have gone on answering, so what it said from that offset on
    /// does not show that nothing was written.
    pub fn distrust_from(&mut self, offset: u64) {
        if offset <= self.position.offset {
            self.samples.retain(|sample| sample.0 < offset);
            // Unless a cut has discarded it, the last write is the successor's too.
            let is_whole = self.cuts.last().is_none_or(|cut| cut.offset < offset);
            let written = self.position.mark.filter(|_| is_whole).unwrap_or(0);
            let trusted = self.samples.last().map_or(0, |sample| sample.1).max(written);
            self.until = self.until.min(trusted.max(self.start()));
        }
    }

    /// The master's stream ended at `offset`, which the chain has reached, at `time`.
    pub fn note_sample(&mut self, offset: u64, time: i64) {
        self.reach(time);
        self.samples.pop_if(|last| last.0 == offset);
        self.samples.push((offset, time));
        if self.samples.len() > SAMPLES_MAX {
            let mut position = 0..;
            self.samples
                .retain(|_| position.next().is_some_and(|at| at % 2 == 0 || at >= SAMPLES_MAX / 2));
        }
    }

    /// The master's clock showed `time` at the chain's present offset.
    pub fn reach(&mut self, time: i64) {
        if time < self.until - SETBACK_MS {
            // The times in between now occur twice. They mean the later occurrence.
            self.setbacks.push((self.position.offset, time));
            self.note_inexact(time, self.until);
            self.until = time;
        }
        self.until = self.until.max(time);
    }

    /// The master's clock has skipped the times between these two.
    pub fn note_leap(&mut self, from: i64, to: i64) {
        if to - from <= SETBACK_MS {
            return;
        }
        self.note_inexact(from, to);
        // Without a setback, no earlier record can have such a time.
        if !self.setbacks.is_empty() && self.leaps.len() < NOTES_MAX {
            self.leaps.push((self.position.offset, from, to));
        }
    }

    pub fn note_inexact(&mut self, from: i64, to: i64) {
        match self.inexact.last_mut() {
            Some(last) if from <= last.1 + 1 => *last = (last.0.min(from), last.1.max(to)),
            _ => self.inexact.push((from, to)),
        }
        if self.inexact.len() > NOTES_MAX {
            let (from, to) = self.inexact.remove(0);
            self.inexact[0] = (from.min(self.inexact[0].0), to.max(self.inexact[0].1));
        }
    }

    pub fn note_flush(&mut self, flush: Flush) {
        self.flushes.push(flush);
        self.flushes.drain(..self.flushes.len().saturating_sub(NOTES_MAX));
    }

    pub fn note_slots(&mut self, time: i64, slots: &Slots) {
        match self.claims.last_mut().filter(|last| time >= last.until - SETBACK_MS) {
            Some(last) if last.slots == *slots => last.until = last.until.max(time),
            last => {
                let time = last.map_or(time, |last| time.max(last.until + 1));
                self.claims.push(Claim { from: time, until: time, slots: slots.clone() });
            }
        }
    }

    /// What the master said last before `time` and first after it.
    pub fn claims_around(&self, time: i64) -> Option<[&Claim; 2]> {
        let mut reaching =
            self.claim_passes().filter(|it| it.last().is_some_and(|it| it.until >= time));
        let has_begun = |claims: &&[Claim]| claims[0].from <= time;
        let claims = match self.skips(time, &(0..=u64::MAX)) {
            true => reaching.clone().find(has_begun),
            false => reaching.clone().rfind(has_begun),
        };
        let claims = claims.or_else(|| reaching.next())?;
        let at = claims.partition_point(|claim| claim.until < time);
        let found = claims.get(at)?;
        if found.from > time {
            return Some([&claims[at.saturating_sub(1)], found]);
        }
        // A slot and its keys may have left in the rest of the millisecond in which the master was last asked.
        Some([found, claims.get(at + 1).filter(|_| found.until == time).unwrap_or(found)])
    }

    /// Forgets the snapshots before the last one that precedes `cutoff` and is `keep_ms` old, and what only they needed.
    pub(super) fn retain_since(&mut self, cutoff: i64, keep_ms: u64) {
        // A failover could still discard a snapshot that the log has not reached.
        let is_base = |snapshot: &Snapshot| {
            snapshot.time <= cutoff.min(self.end()) && snapshot.age_ms >= keep_ms
        };
        let base = self.snapshots.iter().rposition(is_base).unwrap_or(0);
        self.snapshots.drain(..base);
        let (start, first, offset) = (self.start(), self.first_segment(), self.snapshots[0].offset);
        self.terms.drain(..self.terms.iter().rposition(|term| term.0 <= first).unwrap_or(0));
        let is_outdated = |pair: &&[Claim]| pair[0].until.max(pair[1].from) <= start;
        self.claims.drain(..self.claims.windows(2).take_while(is_outdated).count());
        self.cuts.retain(|cut| cut.segment > first);
        self.flushes.retain(|flush| flush.offset > offset);
        self.setbacks.retain(|setback| setback.0 >= offset);
        self.leaps.retain(|leap| leap.0 >= offset);
        self.inexact.retain(|span| span.1 >= start);
    }
}

/// Sorts ranges, and joins those that touch.
pub fn merged(mut ranges: Ranges) -> Ranges {
    ranges.sort_unstable();
    ranges.dedup_by(|next, last| {
        let touches = next.0 <= last.1 + 1;
        if touches {
            last.1 = last.1.max(next.1);
        }
        touches
    });
    ranges
}
