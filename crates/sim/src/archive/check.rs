//! The checks of a backup:
//!
//! 1. Each term has one writer, terms only grow, and no object is overwritten. The group keeps its series.
//! 2. A moment that is called exact restores to the clients' history, and the newest point has every write.
//! 3. A restorable moment stays so until it expires.
//! 4. A gap arises only if no member of some replica set has kept its log, and the verdict reports it.

use super::Backup;
use crate::history::{Data, Outcome};
use crate::{HostId, Program, World};
use backup::audit::{self, Gap, Index};
use group::wire::{Code, ShardId};
use os::time::{SystemTime, UNIX_EPOCH};
use service::Service;
use std::collections::{BTreeMap, BTreeSet};

/// Unix milliseconds at the start of a simulation.
const START_MS: i64 = 1_700_000_000_000;
const CATCH_UP_MS: u64 = 90_000;
/// A shard that has given its last slots away keeps its machines for up to this long.
const RELEASE_MS: i64 = 5000;
/// Random moments that are restored, beside the ends of each span.
const MOMENTS: usize = 6;

/// The machines that count as copies, each with its shard.
type Members = BTreeMap<HostId, Option<ShardId>>;

#[derive(Default)]
pub struct Seen {
    index: Index,
    /// The newest point of each generation.
    points: BTreeSet<i64>,
    gaps: Vec<Gap>,
    /// Every gap that an index has had, with that index and the true time. They are judged at the end.
    sightings: Vec<(Gap, Index, i64)>,
    /// Each change of the members, with its true time.
    members: Vec<(i64, Members)>,
    /// Shortly before a clock was first wrong. Later times need not be true.
    stepped_at: Option<i64>,
}

fn true_time(us: u64) -> i64 {
    START_MS + (us / 1000) as i64
}

/// Whether a gap ends with the first snapshot of a shard that took its slots from one that was followed throughout.
fn awaits_new_shard(gap: Gap, index: &Index) -> bool {
    let mut new = index.chains.iter().filter(|chain| chain.start() == gap.to + 1);
    new.any(|new| {
        let lasting = index.chains.iter().filter(|chain| chain.end() > gap.to);
        let mut before = lasting.filter_map(|chain| chain.claims_around(gap.from - 1));
        before.any(|[it, _]| new.claims.first().is_some_and(|own| own.slots.overlaps(&it.slots)))
    })
}

/// Whether a gap lasts from the end of a shard's chain until shards that were followed throughout have all its slots.
fn ends_drained_shard(gap: Gap, index: &Index) -> bool {
    let chains = || index.chains.iter();
    chains().any(|chain| chain.end() == gap.from - 1)
        && chains().all(|chain| !(gap.from..=gap.to + 1).contains(&chain.start()))
}

impl World {
    fn backup_state(&self) -> &Backup {
        self.archive.as_ref().expect("the scene has a backup")
    }

    pub(super) fn observe_backup(&mut self) {
        let Some(mut backup) = self.archive.take() else { return };
        self.observe_machines(&mut backup.seen);
        self.observe_index(&mut backup).unwrap_or_else(|why| self.violation(why));
        self.archive = Some(backup);
    }

    fn observe_machines(&self, seen: &mut Seen) {
        let (now, hosts) = (true_time(self.now_us()), self.hosts(Program::Machine));
        let clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if hosts.iter().any(|it| (self.sim.on(*it, clock).as_millis() as i64).abs_diff(now) > 1) {
            seen.stepped_at.get_or_insert(now - 1000);
        }
        let members = Members::from_iter(hosts.into_iter().filter_map(|host| {
            let card = self.sim.inspect(host, Service::card).filter(|it| it.health.is_copy())?;
            Some((host, card.me.shard()))
        }));
        if seen.members.last().is_none_or(|last| last.1 != members) {
            seen.members.push((now, members));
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
            seen.sightings.push((gap, index.clone(), true_time(self.now_us())));
        }
        // The shards of a newest point may end at different times, and no time names such a point.
        let newest = index.newest().filter(|it| index.point(*it).is_some());
        seen.points.extend(newest.filter(|_| seen.stepped_at.is_none()));
        (seen.gaps, seen.index) = (index.gaps(), index);
        Ok(())
    }

    fn judge_gaps(&mut self) -> Result<(), String> {
        let seen = &self.backup_state().seen;
        let causes = seen.sightings.iter().map(|(gap, index, seen_at)| {
            let unseen = || awaits_new_shard(*gap, index).then_some("a new shard had no snapshot yet");
            let drained = || ends_drained_shard(*gap, index).then_some("a shard gave its last slots away");
            self.cause_of(*gap, *seen_at, seen).or_else(unseen).or_else(drained).ok_or_else(|| {
                let (from, to) = (gap.from - START_MS, gap.to - START_MS);
                format!("the archive has a gap from {from} to {to} ms, although the log was kept: {index:?}")
            })
        });
        for cause in causes.collect::<Result<Vec<_>, _>>()? {
            self.report.count(&format!("gaps in the archive: {cause}"), 1);
        }
        Ok(())
    }

    fn cause_of(&self, gap: Gap, seen_at: i64, seen: &Seen) -> Option<&'static str> {
        let is_true = |time: &i64| (START_MS..=seen_at).contains(time);
        let from = Some(gap.from).filter(is_true).or(seen.stepped_at)?;
        let to = Some(gap.to).filter(is_true).unwrap_or(seen_at);
        // A card is a moment behind its data node.
        let lines =
            || self.log.iter().filter(|it| (from - 500..=to).contains(&true_time(it.at_us)));
        if lines().any(|it| it.text.starts_with("+possible-loss")) {
            return Some("an announced loss");
        }
        let has_synced = |host: HostId| {
            lines().any(|it| it.host == Some(host) && it.text.starts_with("Full resync from"))
        };
        // A rewritten AOF begins with no more of the log than the backlog's size.
        let has_cut_log = |host: HostId| {
            let mut later = lines().filter(|it| it.host == Some(host));
            self.backup_state().has_small_backlog
                && later.any(|it| it.text.starts_with("Background AOF rewrite finished"))
                && later.any(|it| it.text.starts_with("The AOF ends at"))
        };
        // An AOF whose last write a crash has cut short gives no position in the log.
        let has_torn_aof = |host: HostId| {
            let mut own = lines().filter(|it| it.host == Some(host));
            own.any(|it| it.text.ends_with("because aof-load-truncated is enabled"))
        };
        let has_kept_log = |host| !has_synced(host) && !has_cut_log(host) && !has_torn_aof(host);
        let at = |time| seen.members.partition_point(|it| it.0 <= time).saturating_sub(1);
        let (before, after) = (&seen.members[at(from)].1, &seen.members[at(to + 500)].1);
        let last = &seen.members[at(to + RELEASE_MS)].1;
        let lasts = |shard: &Option<ShardId>| {
            shard.is_none() || [before, last].iter().all(|all| all.values().any(|it| it == shard))
        };
        let has_holder = |shard: &Option<ShardId>| {
            let stays = |host: &HostId| before[host] == *shard && after.get(host) == Some(shard);
            lasts(shard) && before.keys().any(|host| stays(host) && has_kept_log(*host))
        };
        let mut shards = seen.members[at(from)..=at(to + 500)].iter().flat_map(|it| it.1.values());
        let lost = shards.find(|shard| !has_holder(shard))?;
        Some(if lasts(lost) {
            "full syncs, rewrites or torn AOFs"
        } else {
            "a shard began or ended"
        })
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
        if !self.run_until(15_000, World::reports_gaps) {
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
