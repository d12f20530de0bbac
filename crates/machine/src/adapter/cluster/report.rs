//! Reports on this machine's cluster node.

use super::bus::id_of;
use cluster::{NodeId, Standing};
use group::controller;
use group::formation::Formation;
use group::view::balance;
use group::wire::{Databases, Evictable, Health, Id, Lead, Load, Report, ShardId};
use node::Node;
use node::Sizes;
use std::collections::BTreeMap;
use stdx::{MonoMs, Prng};

/// How often a master samples its data, and how long it waits for the stripes.
const SAMPLE_MS: u64 = 1000;
const STRIPES_MS: u64 = 50;
/// How long the bus must fail to reach a machine whose cards arrive.
const CUT_OFF_MS: u64 = 3000;

#[derive(Default)]
pub struct Reporter {
    databases: Databases,
    report: Report,
    sizes: Sizes,
    sample_at: MonoMs,
    unreachable_since: BTreeMap<Id, MonoMs>,

    /// The import that it has begun.
    pub import: Option<NodeId>,
}

fn shard_of(standing: &Standing) -> Option<ShardId> {
    id_of(standing.shard.as_str()).map(ShardId).filter(|shard| shard.number() != 0)
}

fn lead_of(me: Id, standing: &Standing) -> Option<Lead> {
    let record = standing.record.as_ref().filter(|_| standing.leads)?;
    Some(Lead {
        master: me,
        term: (record.ballot.generation, record.ballot.epoch),
        members: record.members.iter().filter_map(|it| id_of(&it.name)).collect(),
        voters: record.voters.iter().filter_map(|it| id_of(&it.name)).collect(),
        slots: record.ledger.owned.clone(),
        is_migrating: standing.is_migrating,
    })
}

impl Reporter {
    pub fn new(databases: Databases) -> Reporter {
        Reporter { databases, ..Reporter::default() }
    }

    /// Adds this machine's report to its health, and fills in what a group's sentinel would.
    pub fn observe(
        &mut self,
        now: MonoMs,
        node: &Node,
        formation: &Formation,
        health: &mut Health,
    ) -> controller::Standing {
        let standing = node.slots.drive_cluster(|machine, _| machine.standing());
        let shard = shard_of(&standing);
        let lead = shard.and(lead_of(formation.me().id, &standing));
        let has_slots = standing.record.as_ref().is_some_and(|it| !it.ledger.owned.is_empty());
        (health.is_seated, health.has_record) = (true, has_slots);
        health.is_member &= shard.is_some();
        if !has_slots && !standing.is_replica {
            health.trouble = Default::default();
        }
        let vitals = &mut health.vitals;
        // Generations repeat between shards.
        vitals.loss = vitals
            .loss
            .zip(shard)
            .filter(|_| has_slots)
            .map(|([of, epoch], it)| [of ^ it.0, epoch]);
        let sampled = lead.as_ref().map(|lead| self.sample(now, node, lead)).unwrap_or_default();
        let load = Load { used: vitals.memory_used, limit: vitals.memory_limit, ..sampled };

        let before = std::mem::take(&mut self.unreachable_since);
        let unreachable = standing.unreachable.iter().filter_map(|name| id_of(name.as_str()));
        for id in unreachable.filter(|id| formation.report_of(*id).is_some()) {
            self.unreachable_since.insert(id, before.get(&id).copied().unwrap_or(now));
        }
        let cut_off = self.unreachable_since.iter().filter(|it| now.since(*it.1) >= CUT_OFF_MS);
        let report = &mut self.report;
        (report.shard, report.lead, report.load) = (shard, lead, load);
        (report.hears_most, report.cut_off) =
            (formation.hears_most(), cut_off.map(|it| *it.0).collect());
        report.has_routes |= standing.has_routes;
        self.follow_import(node);
        health.shards = Some(Box::new(self.report.clone()));
        controller::Standing {
            is_replica: standing.is_replica,
            is_migrating: standing.is_migrating,
            is_importing: self.import.is_some(),
        }
    }

    fn sample(&mut self, now: MonoMs, node: &Node, lead: &Lead) -> Load {
        if now >= self.sample_at || self.report.lead.as_ref() != Some(lead) {
            self.sample_at = now + SAMPLE_MS;
            let until = node.base.now().mono() + STRIPES_MS;
            if let Some(sizes) = Sizes::sample(
                &node.keyspace,
                &node.base.shared_settings(),
                &mut Prng::new(now.0),
                &|| node.base.now().mono() > until,
            ) {
                self.sizes = sizes;
            }
        }
        let owned =
            self.databases.whole().filter(|(_, slot)| balance::contains(&lead.slots, *slot));
        let strays =
            self.sizes.plain.iter().filter(|(number, _)| !self.databases.spread.contains(number));
        let (spread, whole) = self.sizes.evictable;
        Load {
            evictable: (spread + whole > 0).then_some(Evictable { spread, whole }),
            spread: self.sizes.plain.values().map(|(_, bytes)| bytes).sum(),
            whole: owned
                .filter_map(|(number, _)| Some((number, *self.sizes.whole.get(&number)?)))
                .collect(),
            stray_keys: strays.map(|(_, (keys, _))| keys).sum(),
            ..Load::default()
        }
    }

    fn follow_import(&mut self, node: &Node) {
        let import = self.import.and_then(|id| node.slots.moves.list(Some(&id)).pop());
        if let Some(ended) = import.filter(|it| it.ended.is_some()) {
            (self.import, self.report.failure) =
                (None, Some(ended.error).filter(|why| !why.is_empty()));
        }
    }
}
