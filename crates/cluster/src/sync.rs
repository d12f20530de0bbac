//! A shard in sync mode, where roles and slots on the bus follow the shard's record.
//!
//! The record decides, so there is no election here. The appointed master claims the record's slots under a new config
//! epoch, and the shard's other nodes follow it. No claim takes a slot that the record lists, and no key of such a slot is
//! deleted. Wrong routes can therefore delay clients, but cannot lose a write.

mod migration;

use crate::api::{FollowWhy, LogLevel, Now, Output};
use crate::bus::{Beat, Body, OURS};
use crate::election::Manual;
use crate::id::NodeId;
use crate::machine::{Cluster, EPOCH_MAX};
use crate::node::{Ix, Node};
use crate::ops::{FailoverKind, Refused};
use crate::save::Promise;
use crate::slots::{SLOTS, SlotSet};
use membership::{Ballot, Moves, Peer, Record, Slots};
use std::collections::{BTreeMap, BTreeSet};
use stdx::MonoMs;

/// The bus carries the protocol as messages for this module.
pub(crate) const MODULE: u64 = u64::from_be_bytes(*b"syncrepl");
/// A failed voter is replaced after this many node timeouts.
const GONE_TIMEOUTS: u64 = 4;
/// Two shards that were given one slot by CLUSTER ADDSLOTS outbid each other at this pace, until CLUSTER DELSLOTS.
const CONTEST_MS: u64 = 1000;

/// What the sync protocol has decided.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShardState {
    /// The shard that this is about.
    pub shard: String,
    /// The node is in sync mode.
    pub is_on: bool,
    /// The committed record.
    pub record: Option<Record>,
    /// It appoints this process.
    pub leads: bool,
    /// And the gate is open.
    pub is_serving: bool,
    /// This node holds a member's data.
    pub is_member: bool,
    /// The appointed master is running.
    pub has_leader: bool,
    /// The rules of `replication-mode auto` apply.
    pub is_auto: bool,
    /// The master may have switched the record on, so no ordinary election may replace it.
    pub has_open_entry: bool,
}

impl ShardState {
    fn tenure(&self) -> Option<Ballot> {
        self.record.as_ref().filter(|_| self.leads).map(|record| record.ballot)
    }
}

/// How the bus sees the record's master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterHealth {
    /// It answers.
    Up,
    /// It does not answer this node.
    Silent,
    /// The masters agree that it has failed, or it says that it cannot serve.
    Failed,
}

/// What the sync protocol needs to know.
#[derive(Clone, Debug)]
pub struct ShardView {
    /// See there.
    pub master: MasterHealth,
    /// CLUSTER FAILOVER is ready to promote this replica.
    pub takes_over: bool,
    /// Slots are on their way from or to this node.
    pub is_migrating: bool,
    /// Some slot has no known owner, as during a failover of which this node has heard only the old master's side.
    pub has_unassigned_slots: bool,
    /// What the record should say about slots.
    pub moves: Moves,
    /// This node has slots, a master or a replica. A new node has none, and is alone in a shard of its own.
    pub has_joined: bool,
    /// The shard of its master, or else its own.
    pub shard: String,
}

#[derive(Debug, Default)]
pub(crate) struct SyncShard {
    pub state: ShardState,
    /// The slots that the record owns or may get back.
    kept: SlotSet,
    moves: Moves,
    /// Slots that are not served, and until when commands wait for them.
    withheld: (SlotSet, Option<MonoMs>),
    /// Nodes whose claims were ignored. They are asked again when the record changes.
    rivals: BTreeSet<Ix>,
    contested_at: Option<MonoMs>,
    /// The `view_version` that follows the record.
    reconciled: u64,
    changed_at: MonoMs,
}

pub(crate) fn set_of(slots: &Slots) -> SlotSet {
    let mut set = SlotSet::new();
    let ranges = slots.0.iter().map(|(from, to)| (*from, (*to).min(SLOTS - 1)));
    ranges.filter(|(from, to)| from <= to).for_each(|(from, to)| set.insert_range(from, to));
    set
}

fn shard_of(node: &Node) -> String {
    node.shard.map(|shard| shard.to_string()).unwrap_or_default()
}

impl Cluster {
    fn find_named(&self, name: &str) -> Option<Ix> {
        self.find(&NodeId::parse(name.as_bytes())?)
    }

    /// Unlike the FAIL flag, this ends as soon as a node is back.
    fn is_silent(&self, node: &Node) -> bool {
        let is_overdue = |at| self.now.mono.since(at) >= self.options.node_timeout / 2;
        !node.is_answering()
            || (node.doubtful()
                && (node.ping_sent.is_some_and(is_overdue) || self.is_master_silent(node)))
    }

    /// All nodes, this one included.
    pub fn sync_peers(&self) -> BTreeMap<String, Peer> {
        let peer = |ix: Ix, node: &Node| {
            let link = node
                .link
                .filter(|_| !self.is_silent(node))
                .zip(node.inbound)
                .map(|(to, from)| to.conn.0 + from.0);
            let silent_ms = self.now.mono.since(node.data_received.unwrap_or(node.created));
            Peer {
                shard: shard_of(node),
                host: node.ip.as_str().to_owned(),
                zone: node.failure_domain().to_owned(),
                link: if ix == self.me { Some(0) } else { link },
                run: node.report.map(|report| report.run),
                is_gone: node.doubtful()
                    && silent_ms > self.options.node_timeout.saturating_mul(GONE_TIMEOUTS),
                foreign: (node.data_received.is_some() && node.understands & OURS == 0)
                    .then(|| format!("{}:{}", node.ip.as_str(), node.port)),
                is_master: node.votes(),
            }
        };
        self.nodes
            .iter()
            .filter(|(_, node)| !node.handshaking())
            .map(|(ix, node)| (node.id.to_string(), peer(*ix, node)))
            .collect()
    }

    /// Sends a message of the sync protocol, if there is a link.
    pub fn send_sync(&mut self, to: &str, data: Vec<u8>) {
        if let Some(ix) = self.find_named(to) {
            self.send_to(ix, &Body::Module { module: MODULE, kind: 0, data });
        }
    }

    /// What the sync protocol needs to know. `master` is the record's.
    pub fn shard_view(&self, master: Option<&str>) -> ShardView {
        let health = |ix| match self.node(ix) {
            _ if ix == self.me => MasterHealth::Up,
            node if node.shard != self.me().shard => MasterHealth::Silent,
            node if self.is_silent(node) && node.failed() => MasterHealth::Failed,
            node if self.is_silent(node) && node.doubtful() => MasterHealth::Silent,
            node if node.report.is_some_and(|report| report.unable)
                && !self.is_lately_troubled() =>
            {
                MasterHealth::Failed
            }
            _ => MasterHealth::Up,
        };
        ShardView {
            master: master
                .and_then(|name| self.find_named(name))
                .map_or(MasterHealth::Silent, health),
            takes_over: matches!(self.manual, Some(Manual::Taking { ready: true, .. })),
            is_migrating: self.has_open_slots()
                || !self.moves.outgoing.is_empty()
                || !self.moves.incoming.is_empty(),
            has_unassigned_slots: self.nodes.values().map(|node| node.slots).sum::<u16>() < SLOTS,
            moves: Moves { guests: self.guests(), ..self.sync.moves.clone() },
            has_joined: self.me().votes()
                || self.me().master.is_some()
                || self.replicas_of(self.me).next().is_some(),
            shard: shard_of(self.node(self.me().master.unwrap_or(self.me))),
        }
    }

    /// The record remembers a guest across its restarts, until it leaves the shard.
    fn guests(&self) -> Option<BTreeSet<String>> {
        let recorded = &self.sync.state.record.as_ref()?.ledger.guests;
        let is_guest = |node: &&Node| {
            node.shard == self.me().shard
                && (node.report.is_some_and(|report| report.is_guest)
                    || recorded.contains(node.id.as_str()))
        };
        Some(self.nodes.values().filter(is_guest).map(|node| node.id.to_string()).collect())
    }

    /// Takes the protocol's state; call it after each of its steps. True if there is something for the driver to do.
    pub fn set_shard_state(&mut self, now: Now, state: ShardState) -> bool {
        // After CLUSTER REPLICATE this node keeps its old shard ID until it has heard its master's.
        let is_own = [self.me]
            .into_iter()
            .chain(self.me().master)
            .all(|ix| state.shard == shard_of(self.node(ix)));
        let state = if is_own {
            state
        } else {
            ShardState { is_on: state.is_on, is_auto: state.is_auto, ..ShardState::default() }
        };
        let has_moves = self.sync.withheld.1.is_some()
            || !self.sync.moves.imports.is_empty()
            || state
                .record
                .as_ref()
                .is_some_and(|record| record.ledger.partners().next().is_some());
        if state == self.sync.state
            && (!state.is_on || (self.sync.reconciled == self.view_version && !has_moves))
        {
            return false;
        }
        self.begin(now);
        let old = std::mem::replace(&mut self.sync.state, state.clone());
        let ledger = state.record.as_ref().map(|record| record.ledger.clone()).unwrap_or_default();
        let old_ledger = old.record.as_ref().map(|record| &record.ledger);
        if old_ledger != Some(&ledger) || old.leads != state.leads {
            let mut kept = ledger.owned.clone();
            ledger.export.iter().for_each(|export| kept.add(&export.slots));
            (self.sync.kept, self.sync.changed_at) = (set_of(&kept), now.mono);
            for rival in std::mem::take(&mut self.sync.rivals) {
                if self.nodes.contains_key(&rival) {
                    self.send_beat(rival, Beat::Ping);
                }
            }
        }
        if state.leads {
            self.claim_recorded(
                &ledger.owned,
                old_ledger.is_some_and(|old| old.contests < ledger.contests),
            );
        } else {
            self.follow_appointed();
        }
        // A migration that has not reached the record can go on asynchronously.
        let has_only_left =
            state.is_auto && !state.is_on && !self.is_importing() && !self.is_exporting();
        self.settle_migrations(
            &ledger,
            old.leads && old.tenure() != state.tenure() && !has_only_left,
        );
        if state.is_serving && !old.is_serving {
            self.drop_foreign_keys();
        }
        self.finish();
        self.sync.reconciled = self.view_version;
        true
    }

    fn claim_recorded(&mut self, owned: &Slots, is_contested: bool) {
        let mut missing = owned.clone();
        missing.remove(&self.sync.moves.released);
        missing.remove(&Slots(self.claimed_slots_of(self.me).ranges()));
        if missing.is_empty() && !is_contested && self.me().is_master() {
            return;
        }
        let greatest =
            self.nodes.values().map(|node| node.config_epoch).fold(self.current_epoch, u64::max);
        self.current_epoch = (greatest + 1).min(EPOCH_MAX);
        self.me_mut().config_epoch = self.current_epoch;
        self.log(
            LogLevel::Notice,
            format!(
                "Claiming the slots of the sync record with configEpoch {}",
                self.current_epoch
            ),
        );
        self.take_over();
        if self.me().is_master() {
            set_of(&missing).iter().for_each(|slot| self.set_owner(slot, Some(self.me)));
        }
        self.changed(true);
        self.promise(Promise::PongToAll);
    }

    fn follow_appointed(&mut self) {
        let state = &self.sync.state;
        let named = state.record.as_ref().filter(|_| state.has_leader).and_then(Record::master);
        let is_new = |ix: &Ix| {
            *ix != self.me
                && self.me().master != Some(*ix)
                && self.node(*ix).shard == self.me().shard
        };
        let master = named.and_then(|master| self.find_named(&master.name)).filter(is_new);
        let Some(master) = master.filter(|ix| self.node(*ix).is_master()) else { return };
        let slots: Vec<u16> = self.slots_of(self.me).iter().collect();
        slots.iter().for_each(|slot| self.set_owner(*slot, Some(master)));
        self.out.push_back(Output::SlotsLost { slots, delete: false });
        self.log(
            LogLevel::Notice,
            format!("Following {}, the master in the sync record", self.node(master).id),
        );
        self.become_replica(master, FollowWhy::Heir);
        self.changed(true);
        self.promise(Promise::PongToAll);
    }

    /// Deletes what unfinished migrations have left. Only an appointed master can know that it is not needed.
    fn drop_foreign_keys(&mut self) {
        let is_foreign = |(ix, _): &(Ix, (u16, u16))| self.node(*ix).shard != self.me().shard;
        let slots =
            self.owned_ranges().filter(is_foreign).flat_map(|(_, (from, to))| from..=to).collect();
        self.out.push_back(Output::SlotsLost { slots, delete: true });
    }

    /// Whether the keys of a slot must stay, wherever the bus routes it.
    pub fn keeps_keys(&self, slot: u16) -> bool {
        let sync = &self.sync;
        let mut taken = sync
            .moves
            .imports
            .iter()
            .filter(|import| import.taken.is_some())
            .flat_map(|import| &import.slots.0);
        sync.state.is_on
            && (!sync.state.leads
                || sync.kept.contains(slot)
                || taken.any(|(from, to)| (*from..=*to).contains(&slot)))
    }

    /// Whether to ignore a claim that would otherwise win.
    pub(crate) fn defends(&mut self, claimant: Ix, slot: u16) -> bool {
        if !self.sync.kept.contains(slot)
            || (!self.sync.state.leads && self.node(claimant).shard == self.me().shard)
        {
            return false;
        }
        let (now, sync) = (self.now.mono, &mut self.sync);
        sync.rivals.insert(claimant);
        let is_due = sync.state.leads
            && !sync.withheld.0.contains(slot)
            && sync.contested_at.is_none_or(|at| now.since(at) >= CONTEST_MS);
        if let Some(record) = sync.state.record.as_ref().filter(|_| is_due) {
            (sync.moves.contests, sync.contested_at) =
                (record.ledger.contests.saturating_add(1), Some(now));
            let line = format!(
                "Node {} claims slot {slot}, which this shard's sync record owns",
                self.node(claimant).id
            );
            self.log(LogLevel::Warning, line);
        }
        true
    }

    /// CLUSTER ADDSLOTS or DELSLOTS has changed this master's slots.
    pub(crate) fn note_assignment(&mut self, slots: &[u16], is_added: bool) {
        let (slots, moves) =
            (Slots(slots.iter().copied().collect::<SlotSet>().ranges()), &mut self.sync.moves);
        let (to, from) = if is_added {
            (&mut moves.assigned, &mut moves.released)
        } else {
            (&mut moves.released, &mut moves.assigned)
        };
        if self.sync.state.leads {
            to.add(&slots);
            from.remove(&slots);
        }
    }

    /// Whether this replica may move to another shard by itself: two copies must stay behind.
    pub(crate) fn is_spare(&self) -> bool {
        let state = &self.sync.state;
        let has_enough = |record: &Record| record.members.len() > record.minimum().max(2);
        !state.is_on
            || (state.has_leader
                && (!state.is_member || state.record.as_ref().is_some_and(has_enough)))
    }

    pub(crate) fn check_failover(&self, kind: FailoverKind) -> Result<(), Refused> {
        let why = match kind {
            _ if !self.sync.state.is_on => return Ok(()),
            FailoverKind::Takeover if !self.sync.state.is_auto => {
                "TAKEOVER would bypass the sync record. Use CLUSTER FAILOVER FORCE"
            }
            _ if !self.sync.state.is_member => {
                "This replica is not in the in-sync set. Wait until it is"
            }
            _ => return Ok(()),
        };
        Err(format!("FENCED {why}, or CLUSTER FAILOVER ACCEPT-LOSS."))
    }
}
