//! Reports on this machine's cluster node, keeps it in step with the roster, and takes the steps that name it. The machine with the
//! lowest ID also plans them.

use super::setup::{BusLogins, bus_name, id_of, new_shard};
use cluster::{FailoverKind, Listed, NodeId, Standing};
use group::formation::Formation;
use group::planner::{self, Pacing};
use group::view::{Layout, balance};
use group::wire::{
    Action, Databases, Health, Id, Lead, Load, Order, Report, Roster, ShardId, show_id,
};
use membership::Slots;
use node::Node;
use node::managed::Sizes;
use runtime::log;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use stdx::{MonoMs, Prng};

/// How often a master samples its data, and how long it waits for the stripes.
const SAMPLE_MS: u64 = 1000;
const STRIPES_MS: u64 = 50;
/// The pause before an action is repeated.
const RETRY_MS: u64 = 1000;
/// How long the bus must fail to reach a machine whose cards arrive.
const CUT_OFF_MS: u64 = 3000;

pub struct Agent {
    pub logins: Arc<BusLogins>,
    databases: Databases,
    replace_after_ms: u64,
    pacing: Pacing,
    report: Report,
    sizes: Sizes,
    sample_at: MonoMs,
    unreachable_since: BTreeMap<Id, MonoMs>,
    /// The last action, and when it may be repeated.
    last: Option<(Action, MonoMs)>,
    /// The import that it has begun.
    import: Option<NodeId>,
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

fn listing(roster: &Roster) -> BTreeMap<NodeId, Listed> {
    let listed = roster.machines.values().filter_map(|machine| {
        let place = machine.place.as_ref()?;
        let at = Listed::At(SocketAddr::new(place.ip?, place.bus_port), machine.data_port);
        Some((machine.id, if roster.is_replaced(machine) { Listed::Replaced } else { at }))
    });
    let removed = roster.removed.iter().map(|id| (*id, Listed::Removed));
    listed.chain(removed).map(|(id, listed)| (bus_name(id), listed)).collect()
}

impl Agent {
    pub fn new(databases: Databases, replace_after_ms: u64) -> Agent {
        let (logins, pacing, report, sizes, sample_at, unreachable_since, last, import) =
            Default::default();
        Agent {
            logins,
            databases,
            replace_after_ms,
            pacing,
            report,
            sizes,
            sample_at,
            unreachable_since,
            last,
            import,
        }
    }

    /// Adds this machine's report to its health, and fills in what a group's sentinel would.
    pub fn observe(
        &mut self,
        now: MonoMs,
        node: &Node,
        formation: &Formation,
        health: &mut Health,
    ) {
        let standing = node.drive_cluster(|machine, _| machine.standing());
        let shard = shard_of(&standing);
        let lead = shard.and(lead_of(formation.me().id, &standing));
        let has_slots = standing.record.as_ref().is_some_and(|it| !it.ledger.owned.is_empty());
        (health.is_seated, health.has_record) = (true, has_slots);
        health.is_member &= shard.is_some();
        if !has_slots && !standing.is_replica {
            health.trouble = Default::default();
        }
        let vitals = health.vitals.get_or_insert_default();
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
        self.follow_import(now, node);
        health.shards = Some(Box::new(self.report.clone()));
    }

    fn sample(&mut self, now: MonoMs, node: &Node, lead: &Lead) -> Load {
        if now >= self.sample_at || self.report.lead.as_ref() != Some(lead) {
            self.sample_at = now + SAMPLE_MS;
            let until = node.now().mono() + STRIPES_MS;
            if let Some(sizes) =
                Sizes::sample(node.keyspace(), &mut Prng::new(now.0), &|| node.now().mono() > until)
            {
                self.sizes = sizes;
            }
        }
        let owned =
            self.databases.whole().filter(|(_, slot)| balance::contains(&lead.slots, *slot));
        let strays =
            self.sizes.plain.iter().filter(|(number, _)| !self.databases.spread.contains(number));
        Load {
            spread: self.sizes.plain.values().map(|(_, bytes)| bytes).sum(),
            whole: owned
                .filter_map(|(number, _)| Some((number, *self.sizes.whole.get(&number)?)))
                .collect(),
            stray_keys: strays.map(|(_, (keys, _))| keys).sum(),
            ..Load::default()
        }
    }

    fn follow_import(&mut self, now: MonoMs, node: &Node) {
        let import = self.import.and_then(|id| node.moves().list(Some(&id)).pop());
        if let Some(ended) = import.filter(|it| it.ended.is_some()) {
            (self.import, self.report.failure) =
                (None, Some(ended.error).filter(|why| !why.is_empty()));
            self.last.iter_mut().for_each(|last| last.1 = now + RETRY_MS);
        }
    }

    /// Does what is due.
    pub fn step(&mut self, now: MonoMs, node: &Node, formation: &mut Formation) {
        self.logins.update(formation.saved());
        let Some((roster, mut state)) =
            formation.saved().roster.as_ref().zip(formation.shard_state())
        else {
            return;
        };
        let (me, listing) = (formation.me().id, listing(roster));
        if node.drive_cluster(|machine, now| machine.follow_roster(now, &listing)) {
            node.call_cluster(|_, _| ());
        }
        self.pacing.mark_lost(now, &mut state, self.replace_after_ms);
        let reports =
            state.machines.iter().filter_map(|it| Some((it.id, formation.report_of(it.id)?)));
        let is_leaving = |id| state.sharding.leaving.contains(&id);
        let steps =
            match reports.min_by_key(|(id, report)| (!report.hears_most, is_leaving(*id), *id)) {
                Some((planner, report)) if planner != me => {
                    self.pacing.stand_by();
                    self.report.steps.clear();
                    report.steps.clone()
                }
                _ => {
                    self.report.steps = self.pacing.steps(now, &state);
                    self.report.steps.retain(|step| !formation.take_step(step));
                    self.report.steps.clone()
                }
            };
        let standing = node.drive_cluster(|machine, _| machine.standing());
        let shard = shard_of(&standing);
        let own = steps.into_iter().find(|step| step.machine == me && step.shard == shard);
        // The first master takes writes a moment before its record lists the slots.
        let has_early_writes = !state.is_established && formation.health().keys > Some(0);
        let own = own.filter(|step| !has_early_writes || step.action != Action::Abandon);
        // A replica has its master's shard ID, so one that was away may find that it follows a spare.
        let action = if shard.is_none() && standing.is_replica {
            Some(Action::Release)
        } else {
            own.map(|it| it.action)
        };
        let is_due = |action: &Action| {
            self.last.as_ref().is_none_or(|(last, at)| last != action || now >= *at)
        };
        if let Some(action) = action
            .filter(|it| is_due(it) && !standing.is_migrating && !node.persistence().is_loading())
        {
            match self.take(node, &state, me, &action) {
                Ok(done) => {
                    log::notice(&done);
                    self.last = Some((action, now + RETRY_MS));
                }
                Err(why) => log::write(log::VERBOSE, &format!("A planned step has to wait: {why}")),
            }
        }
    }

    /// Returns a line for the log.
    fn take(
        &mut self,
        node: &Node,
        state: &Layout,
        me: Id,
        action: &Action,
    ) -> Result<String, String> {
        let start_shard = |number| {
            node.call_cluster(|machine, now| machine.start_shard(now, new_shard(number)))?;
            // Its routers' sessions belong to the shard that it has left.
            node.replay().forget(node);
            Ok::<_, String>(())
        };
        match action {
            Action::Open(number) => {
                start_shard(*number).map(|()| format!("This machine opens shard {number}"))
            }
            Action::Join(shard, master) => node.call_cluster(|machine, now| {
                if machine.shard_of(&bus_name(*master)) != Some(bus_name(shard.0)) {
                    return Err(format!("the bus does not know the shard of {}", show_id(*master)));
                }
                machine
                    .replicate(now, &bus_name(*master), true)
                    .map(|()| format!("This machine joins shard {shard}"))
            }),
            Action::Seed if !state.is_established => {
                obey(node, &Order::Adopt(Slots(vec![(0, cluster::SLOTS - 1)])))
                    .map(|()| "This shard takes all slots".into())
            }
            Action::Import(slots) => {
                let id = bus_name(server::data::random_seed());
                let set = slots.0.iter().flat_map(|(from, to)| *from..=*to).collect();
                node.call_cluster(|machine, now| machine.begin_import(now, id, &set))?;
                self.import = Some(id);
                Ok(format!("Importing {} slots", balance::count(slots)))
            }
            Action::Promote => obey(node, &Order::Promote)
                .map(|()| "Taking over from a master that leaves this shard".into()),
            Action::Release | Action::Abandon if planner::may_leave(state, me) => {
                start_shard(0).map(|()| "This machine leaves its shard, and is a spare".into())
            }
            _ => Err("this machine sees another state than the planner".into()),
        }
    }
}

/// Passes an order to this machine's node.
pub fn obey(node: &Node, order: &Order) -> Result<(), String> {
    match order {
        Order::Promote => {
            node.call_cluster(|machine, now| machine.failover(now, FailoverKind::Agreed))
        }
        Order::AcceptLoss => Ok(node.ha().accept_loss()?),
        Order::Adopt(slots) => {
            node.call_cluster(|machine, now| machine.take_free_slots(now, slots))
        }
    }
}
