//! Finds the cause of each gap in the archive. The permitted causes are those of `docs/reference/guarantees.md`.

use super::Backup;
use super::check::{START_MS, true_time};
use crate::world::Line;
use crate::{HostId, Program, World};
use backup::audit::{Chain, Gap, Index};
use group::wire::ShardId;
use machine::Service;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A card is up to this long behind its data node.
const CARD_MS: i64 = 500;
/// A follower that is not hindered learns within this time that a shard has lost its slots.
const NOTICE_MS: i64 = 1000;

/// The machines that count as copies, each with its shard.
type Members = BTreeMap<HostId, Option<ShardId>>;

/// One look at the machines.
struct Look {
    /// The true time.
    at: i64,
    members: Members,
    /// The host and address of each shard's master, unless it is down or cut off.
    masters: BTreeMap<ShardId, (HostId, String)>,
    /// The term of the archive's writer, unless it has stopped, is down or cut off, or the store has a fault.
    term: Option<u64>,
}

#[derive(Default)]
pub struct Evidence {
    /// Every gap that an index has had, with that index and the true time. They are judged at the end.
    pub sightings: Vec<(Gap, Index, i64)>,
    looks: Vec<Look>,
}

impl Evidence {
    /// From the last look before these times to the last one within them.
    fn looks(&self, times: RangeInclusive<i64>) -> &[Look] {
        let at = |time| self.looks.partition_point(|it| it.at <= time).saturating_sub(1);
        &self.looks[at(*times.start())..=at(*times.end()).max(at(*times.start()))]
    }

    /// Whether a new shard gave its slots back before a hindered follower could store its first snapshot.
    fn is_undone_growth(&self, gap: Gap, index: &Index) -> bool {
        let has_regained = |chain: &Chain| {
            let slots = |time, side: usize| chain.claims_around(time).map(|it| &it[side].slots);
            let all = [slots(gap.from - 1, 0), slots(gap.from, 1), slots(gap.to + 1, 1)];
            matches!(all, [Some(before), Some(during), Some(after)] if !during.covers(before) && after.covers(before))
        };
        let (first, looks) = (&self.looks(START_MS..=gap.from), self.looks(gap.from..=gap.to));
        let is_new = |shard: &ShardId| first.iter().any(|it| !it.masters.contains_key(shard));
        let has_snapshot = |node: &str| {
            index.chains.iter().any(|it| it.position.node == node && it.start() <= gap.to)
        };
        let mut masters = looks.iter().flat_map(|it| &it.masters);
        index.chains.iter().any(has_regained)
            && looks[0].term.is_none()
            && masters.any(|(shard, (_, node))| is_new(shard) && !has_snapshot(node))
    }

    /// The cause of a gap that lasts from the end of a shard's chain until shards that were followed throughout have its slots.
    fn cause_in_drained_shard(
        &self,
        gap: Gap,
        index: &Index,
        seen_at: i64,
    ) -> Option<&'static str> {
        let with_slots = || {
            index.chains.iter().filter(|it| it.claims.iter().any(|it| !it.slots.owned.is_empty()))
        };
        if with_slots().any(|chain| (gap.from..=gap.to + 1).contains(&chain.start())) {
            return None;
        }
        let looks = self.looks(gap.from - CARD_MS..=gap.to + NOTICE_MS);
        let is_follower_hindered =
            looks.iter().any(|it| it.term.is_none() || it.term != looks[0].term);
        with_slots().filter(|chain| chain.end() == gap.from - 1).find_map(|chain| {
            let earlier = self.looks(START_MS..=gap.from + CARD_MS).iter().rev();
            let mut masters = earlier.flat_map(|it| &it.masters);
            let (shard, master) = masters.find(|(_, it)| it.1 == chain.position.node)?;
            if looks.iter().any(|it| it.masters.get(shard) != Some(master)) {
                return Some("a drained shard's master failed");
            }
            let is_removed = |look: &Look| look.members.values().all(|it| *it != Some(*shard));
            (is_follower_hindered
                && self.looks(gap.from..=seen_at + CARD_MS).iter().any(is_removed))
            .then_some("a drained shard was removed before a follower had read it")
        })
    }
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

/// Whether a gap concerns slots that returned to an unwatched master, and that another shard did own in between.
fn have_slots_returned(gap: Gap, index: &Index) -> bool {
    let claims = || index.chains.iter().flat_map(|it| it.claims.iter().map(|claim| (it.id, claim)));
    let mut pairs =
        index.chains.iter().flat_map(|it| it.claims.windows(2).map(|pair| (it.id, pair)));
    pairs.any(|(id, pair)| {
        let mut returned = pair[1].slots.clone();
        returned.owned = returned.open.clone();
        let absence = pair[0].until..=pair[1].from;
        (gap.from..=gap.to).contains(&pair[1].from)
            && claims().any(|(other, it)| {
                other != id && absence.contains(&it.from) && it.slots.overlaps(&returned)
            })
    })
}

impl World {
    pub(super) fn observe_machines(&self, Backup { bucket, seen, .. }: &mut Backup) {
        let cuts = self.sim.cuts();
        let works =
            |host| self.sim.is_running(host) && cuts.iter().all(|it| it.0 != host && it.1 != host);
        let (mut members, mut masters) = (Members::new(), BTreeMap::new());
        for host in self.hosts(Program::Machine) {
            let card = self.sim.inspect(host, Service::card).filter(|it| it.health.is_copy());
            let Some(card) = card else { continue };
            members.insert(host, card.me.shard());
            if let Some(shard) = card.me.shard().filter(|_| card.health.is_master && works(host)) {
                masters.insert(shard, (host, format!("{}:{}", card.me.host, card.me.data_port)));
            }
        }
        let writer = &seen.index.writer;
        let is_writing = writer.lease_ms > 0 && self.host_at(&writer.host).is_some_and(works);
        let term = (is_writing && !bucket.has_fault()).then_some(writer.term);
        seen.evidence.looks.push(Look { at: true_time(self.now_us()), members, masters, term });
    }

    pub(super) fn judge_gaps(&mut self) -> Result<(), String> {
        let evidence = &self.backup_state().seen.evidence;
        let causes = evidence.sightings.iter().map(|(gap, index, seen_at)| {
            let unseen = || {
                (awaits_new_shard(*gap, index) || evidence.is_undone_growth(*gap, index))
                    .then_some("a new shard had no snapshot yet")
            };
            let drained = || evidence.cause_in_drained_shard(*gap, index, *seen_at);
            let returned = || have_slots_returned(*gap, index).then_some("slots left and returned");
            let cause = self.cause_of(*gap, *seen_at);
            cause.or_else(unseen).or_else(drained).or_else(returned).ok_or_else(|| {
                let (from, to) = (gap.from - START_MS, gap.to - START_MS);
                format!("the archive has a gap from {from} to {to} ms, although the log was kept: {index:?}")
            })
        });
        for cause in causes.collect::<Result<Vec<_>, _>>()? {
            self.report.count(&format!("gaps in the archive: {cause}"), 1);
        }
        Ok(())
    }

    fn cause_of(&self, gap: Gap, seen_at: i64) -> Option<&'static str> {
        let seen = &self.backup_state().seen;
        let is_true = |time: &i64| (START_MS..=seen_at).contains(time);
        let from = Some(gap.from).filter(is_true).or(seen.stepped_at)?;
        let to = Some(gap.to).filter(is_true).unwrap_or(seen_at);
        let is_meanwhile = |line: &&Line| (from - CARD_MS..=to).contains(&true_time(line.at_us));
        let lines = || self.log.iter().filter(is_meanwhile);
        if lines().any(|it| it.text.starts_with("+possible-loss")) {
            return Some("an announced loss");
        }
        // An AOF whose last write a crash has cut short gives no position in the log.
        let loses_log = |line: &Line| {
            line.text.starts_with("Full resync from")
                || line.text.ends_with("because aof-load-truncated is enabled")
        };
        let has_kept_log = |host| !lines().any(|it| it.host == Some(host) && loses_log(it));
        let looks = seen.evidence.looks(from..=to + CARD_MS);
        let (before, after) = (&looks[0].members, &looks[looks.len() - 1].members);
        let has = |all: &Members, shard| all.values().any(|it| it == shard);
        let has_holder = |shard: &Option<ShardId>| {
            let stays = |host: &HostId| before[host] == *shard && after.get(host) == Some(shard);
            before.keys().any(|host| stays(host) && has_kept_log(*host))
        };
        let mut shards = looks.iter().flat_map(|it| it.members.values());
        shards.find_map(|shard| match shard {
            Some(_) if !has(before, shard) => Some("a shard began"),
            Some(_) if !has(after, shard) => None,
            _ => (!has_holder(shard)).then_some("full syncs or torn AOFs"),
        })
    }
}
