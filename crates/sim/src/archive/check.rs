//! The checks of a backup:
//!
//! 1. Each term has one writer, terms only grow, and no object is overwritten. The group keeps its series.
//! 2. A moment that is called exact restores to the clients' history, and the newest point has every write.
//! 3. A restorable moment stays so until it expires.
//! 4. Each gap has a [permitted cause](super::gaps), and the verdict reports it.
//! 5. A machine never [understates](super::unarchived) the log that the archive lacks.

use super::{Backup, gaps, unarchived};
use crate::history::{Data, Outcome};
use crate::{Program, World};
use backup::audit::{self, Gap, Index};
use group::formation::DISTANT_CARD_MS;
use group::wire::Code;
use machine::Service;
use os::time::{SystemTime, UNIX_EPOCH};
use std::collections::BTreeSet;

/// Unix milliseconds at the start of a simulation.
pub(super) const START_MS: i64 = 1_700_000_000_000;
const CATCH_UP_MS: u64 = 90_000;
/// Random moments that are restored, beside the ends of each span.
const MOMENTS: usize = 6;

#[derive(Default)]
pub struct Seen {
    pub(super) index: Index,
    /// The newest point of each generation.
    points: BTreeSet<i64>,
    gaps: Vec<Gap>,
    pub(super) evidence: gaps::Evidence,
    pub(super) reached: unarchived::Reached,
    /// Shortly before a clock was first wrong. Later times need not be true.
    pub(super) stepped_at: Option<i64>,
}

pub(super) fn true_time(us: u64) -> i64 {
    START_MS + (us / 1000) as i64
}

impl World {
    pub(super) fn backup_state(&self) -> &Backup {
        self.archive.as_ref().expect("the scene has a backup")
    }

    pub(super) fn observe_backup(&mut self) {
        let Some(mut backup) = self.archive.take() else { return };
        self.observe_clocks(&mut backup.seen);
        (self.observe_index(&mut backup))
            .and_then(|()| self.check_unarchived(&backup.seen.reached))
            .unwrap_or_else(|why| self.violation(why));
        self.observe_machines(&mut backup);
        self.archive = Some(backup);
    }

    fn observe_clocks(&self, seen: &mut Seen) {
        let (now, hosts) = (true_time(self.now_us()), self.hosts(Program::Machine));
        let clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if hosts.iter().any(|it| (self.sim.on(*it, clock).as_millis() as i64).abs_diff(now) > 1) {
            seen.stepped_at.get_or_insert(now - 1000);
        }
    }

    fn observe_index(&mut self, Backup { bucket, seen, .. }: &mut Backup) -> Result<(), String> {
        bucket.changed().map_or(Ok(()), |name| Err(format!("{name} was overwritten")))?;
        let index = audit::index(bucket.observer()).map_err(|why| format!("{why:#}"))?;
        let Some(index) = index.filter(|it| *it != seen.index) else { return Ok(()) };
        let (old, new) = (&seen.index.writer, &index.writer);
        if index.generation <= seen.index.generation
            || (new.token != old.token && new.term <= seen.index.generation)
        {
            return Err(format!("the archive's writer {new:?} follows {old:?}"));
        }
        if index.number() > 1 {
            return Err(format!("the group has begun a second series: {index:?}"));
        }
        for gap in index.gaps().into_iter().filter(|gap| !seen.gaps.contains(gap)) {
            seen.evidence.sightings.push((gap, index.clone(), true_time(self.now_us())));
        }
        // The shards of a newest point may end at different times, and no time names such a point.
        let newest = index.newest().filter(|it| index.point(*it).is_some());
        seen.points.extend(newest.filter(|_| seen.stepped_at.is_none()));
        seen.reached.note(&index);
        (seen.gaps, seen.index) = (index.gaps(), index);
        Ok(())
    }

    /// Repairs the store, and waits until the archive has reached the present.
    pub(crate) fn wait_for_archive(&mut self) -> Result<(), String> {
        self.put_store_fault(None);
        let was_unreliable =
            self.archive.as_mut().is_some_and(|it| std::mem::take(&mut it.is_unreliable));
        let wanted = true_time(self.now_us());
        for _ in 0..CATCH_UP_MS / 200 {
            self.run_ms(200);
            if self.backup_state().seen.index.ends_within(wanted..=true_time(self.now_us())) {
                self.archive.iter_mut().for_each(|it| it.is_unreliable = was_unreliable);
                return Ok(());
            }
        }
        Err(format!("the archive does not catch up: {:?}", self.backup_state().seen.index))
    }

    /// The clients have stopped, and `data` is what the group holds.
    pub(crate) fn audit_backup(&mut self, data: &Data) -> Result<(), String> {
        if self.archive.is_none() {
            return Ok(());
        }
        self.set_store_fault(None);
        self.wait_for_archive()?;
        // A standby hears of a gap with the next card from the other site.
        if !self.run_until(15_000 + DISTANT_CARD_MS, World::reports_gaps) {
            return Err(format!("the verdict misses {:?}", self.backup_state().seen.gaps));
        }
        self.observe_backup();
        self.judge_gaps()?;
        let Backup { seen, options, .. } = self.backup_state();
        let oldest = true_time(self.now_us()) - options.keep.as_millis() as i64;
        if let Some(lost) = seen.points.range(oldest..).find(|it| seen.index.point(**it).is_none())
        {
            return Err(format!(
                "{} ms is no longer restorable: {:?}",
                lost - START_MS,
                seen.index
            ));
        }
        let spans = Vec::from_iter(seen.index.spans().into_iter().filter(|span| span.exact));
        let mut times = Vec::from_iter(spans.iter().flat_map(|span| [span.from, span.to]));
        for _ in 0..MOMENTS {
            let span = self.pick(&spans);
            times.extend(span.map(|it| self.prng.between(it.from as u64, it.to as u64) as i64));
        }
        self.report.count("restored moments", times.len() as u64 + 1);
        times.into_iter().map(Some).chain([None]).try_for_each(|time| {
            self.check_moment(time, data).map_err(|why| {
                let (ms, index) = (time.map(|it| it - START_MS), &self.backup_state().seen.index);
                format!("the restore of {ms:?} ms: {why}: {index:?}")
            })
        })
    }

    fn reports_gaps(&self) -> bool {
        let verdicts = self.hosts(Program::Machine).into_iter();
        let mut verdicts = verdicts.filter_map(|host| self.sim.inspect(host, Service::verdict));
        let has_gap = !self.backup_state().seen.gaps.is_empty();
        verdicts.all(|it| it.findings.iter().any(|it| it.code == Code::BackupGap) == has_gap)
    }

    /// Each list has what was acknowledged before the moment, and nothing that was sent after it.
    fn check_moment(&self, time: Option<i64>, data: &Data) -> Result<(), String> {
        let (Backup { bucket, seen, .. }, history) = (self.backup_state(), self.history.borrow());
        let lists = audit::lists(bucket.observer(), time).map_err(|why| format!("{why:#}"))?;
        let true_moment = time.filter(|time| seen.stepped_at.is_none_or(|at| *time < at));
        for (key, last) in data {
            let list = match lists.get(key).map(Outcome::of) {
                Some(Outcome::Read(list)) => list,
                _ => Vec::new(),
            };
            let shared = list.iter().zip(last).take_while(|(a, b)| a == b).count();
            let (extra, missing) = (&list[shared..], &last[shared..]);
            // Before a gap, the archive may end with writes that a failover has discarded.
            let precedes_gap = seen.gaps.iter().any(|gap| time.is_some_and(|it| it < gap.from));
            let is_early = |id: &&usize| {
                true_moment.is_some_and(|it| true_time(history.0[**id].invoked_us) > it + 1)
            };
            let is_due = |id: &&usize| {
                let acknowledged = true_time(history.0[**id].completed_us);
                time.is_none() || true_moment.is_some_and(|it| acknowledged < it)
            };
            if let Some(id) = list.iter().find(is_early).or(extra.first().filter(|_| !precedes_gap))
            {
                return Err(format!("it has {:?}", history.0[*id]));
            }
            if let Some(id) = missing.iter().find(is_due) {
                return Err(format!("it lacks {:?}", history.0[*id]));
            }
        }
        Ok(())
    }
}
