//! Whom a node calls when its sentinels are gone, and what it does with the [`Call`]s of others.

use super::{Event, SyncDriver};
use crate::{Ha, lock};
use membership::{
    CALL_MS, CALL_VALID_MS, Call, Facts, GIVE_UP_MS, NO_RECORD_REPLY, OFF_REPLY, OVERDUE_MS,
    Record, SPLIT_REPLY,
};
use role::Endpoint;
use std::collections::BTreeMap;
use stdx::MonoMs;

/// Voters that are gone for this long are not just restarting.
const ORPHANED_MS: u64 = 5000;
/// The pause after a refused login.
const DENIED_MS: u64 = 10_000;
/// Calls to one address that may be in progress together.
const OPEN_MAX: u32 = 4;
const STRAYS_MAX: usize = 32;

/// Whom to call.
#[derive(Clone, Debug)]
pub struct Callee {
    /// Its address.
    pub at: Endpoint,
    /// It is a sentinel, not a data node.
    pub is_sentinel: bool,
}

/// How a call has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// It was taken, or nobody answered.
    Ended,
    /// It was taken, and named released incarnations.
    Released,
    /// The callee knows that the record has been switched off.
    SwitchedOff(Box<Record>),
    /// The callee is an asynchronous master that has never had the record.
    NoRecord,
    /// The callee is another make of server.
    Foreign,
    /// The callee does not accept this node's login.
    Denied,
    /// The callee's group was founded in place of this node's.
    Split,
}

/// The calls that this node makes.
#[derive(Debug, Default)]
pub(super) struct Calling {
    since: Option<MonoMs>,
    /// For each address, when the next call is due and how many are in progress.
    addresses: BTreeMap<String, (MonoMs, u32)>,
    usurper: Option<(String, MonoMs)>,
    /// This replica's master has taken its release.
    pub has_released: bool,
    /// Since when that master has shown itself to be outside the group, and whether it is another make of server.
    outside_master: Option<(MonoMs, bool)>,
}

impl Calling {
    /// Makes the next calls at once.
    pub fn hurry(&mut self, now: MonoMs) {
        self.has_released = false;
        self.addresses.values_mut().for_each(|(due, _)| *due = now);
    }

    /// Whether this replica should give up its record, in order to follow its master. A member waits for its voters rather than
    /// follow a Redoubt node without the record, which has lost its files.
    pub fn is_master_outside(&self, now: MonoMs, is_member: bool) -> bool {
        self.outside_master.is_some_and(|(since, is_foreign)| {
            now.since(since) >= GIVE_UP_MS && (is_foreign || !is_member)
        })
    }

    fn master_answered(&mut self, now: MonoMs, outcome: &CallOutcome) {
        self.has_released |= *outcome == CallOutcome::Released;
        let since = self.outside_master.map_or(now, |(since, _)| since);
        self.outside_master = matches!(outcome, CallOutcome::NoRecord | CallOutcome::Foreign)
            .then_some((since, *outcome == CallOutcome::Foreign));
    }

    fn ended(&mut self, now: MonoMs, address: String, outcome: &CallOutcome) {
        let Some((due, open)) = self.addresses.get_mut(&address) else { return };
        *open = open.saturating_sub(1);
        match outcome {
            CallOutcome::Denied => *due = now + DENIED_MS,
            // The first address that says so stays, so that the report does not change with each call.
            CallOutcome::Split if self.usurper.as_ref().is_some_and(|(at, _)| *at != address) => {}
            CallOutcome::Split => self.usurper = Some((address, now)),
            _ => {}
        }
    }
}

/// The calls that this node has taken lately.
#[derive(Debug, Default)]
pub(super) struct Received {
    survivor: Option<(String, MonoMs)>,
    strays: BTreeMap<String, MonoMs>,
}

impl Received {
    pub fn strays(&self) -> Vec<String> {
        self.strays.keys().cloned().collect()
    }
}

impl Ha<'_> {
    /// `REPLCONF calling`. An error is the reply.
    pub fn take_call(&self, text: &[u8]) -> Result<(), String> {
        let call = membership::decode::<Call>(text).ok();
        let call = call.filter(|call| Endpoint::parse(&call.from).is_some());
        let call = call.ok_or("ERR Invalid call")?;
        let (now, shown) = (self.now(), lock(&self.sync.published).clone());
        let report = shown.report.unwrap_or_default();
        if self.plane.is_cluster() || call.node == report.summary.member.node {
            return Ok(());
        }
        if call.is_auto && shown.is_bound {
            self.sync.send(Event::Call(Box::new(call.clone())));
        } else if call.is_auto {
            let is_newer = |it: &Record| Some(it.group) == call.group && it.ballot >= call.floor;
            if let Some(record) = report.committed.as_ref().filter(|it| is_newer(it)) {
                return Err(format!("{OFF_REPLY}{}", membership::encode(record)));
            }
            self.add_caller(call.from, true);
            let has_loaded = report.summary.is_master;
            return if has_loaded { Err(NO_RECORD_REPLY.into()) } else { Ok(()) };
        }
        if !self.in_sync().is_on() {
            return Ok(());
        }
        self.sync.wake();
        let mut received = lock(&self.sync.calls);
        if report.committed.is_some_and(|record| call.outranks(&shown.group_name, &record)) {
            if received.survivor.as_ref().is_none_or(|(at, _)| *at == call.from) {
                received.survivor = Some((call.from, now));
            }
            return Err(SPLIT_REPLY.into());
        }
        // Other chains of replicas are deliberate.
        let is_former_master = shown.was_master && self.is_replica();
        if call.group.is_none() && is_former_master && received.strays.len() < STRAYS_MAX {
            received.strays.insert(call.from, now);
        } else if call.group.is_some() && report.group.is_none_or(|own| call.group == Some(own)) {
            drop(received);
            self.add_caller(call.from, true);
        }
        Ok(())
    }

    /// Answers one of [`SyncDriver::take_calls`].
    pub fn call_ended(&self, address: String, outcome: CallOutcome) {
        self.sync.send(Event::Called(address, outcome));
    }
}

impl SyncDriver {
    pub(super) fn take_outcome(
        &mut self,
        ha: &Ha<'_>,
        now: MonoMs,
        address: String,
        outcome: CallOutcome,
    ) {
        let is_master =
            ha.role.ask(|role| role.master().is_some_and(|at| at.to_string() == address));
        if is_master && self.agent.needs_release() {
            self.calling.master_answered(now, &outcome);
        }
        if let CallOutcome::SwitchedOff(record) = &outcome {
            self.agent.handle_switched_off(record);
        }
        self.calling.ended(now, address, &outcome);
    }

    pub(super) fn add_call_facts(&mut self, ha: &Ha<'_>, now: MonoMs, facts: &mut Facts) {
        let is_old = |at: MonoMs| now.since(at) >= CALL_VALID_MS;
        let mut received = lock(&ha.sync.calls);
        received.strays.retain(|_, at| !is_old(*at));
        let address = |heard: &mut Option<(String, MonoMs)>| {
            heard.take_if(|(_, at)| is_old(*at));
            heard.as_ref().map(|(address, _)| address.clone())
        };
        facts.survivor = address(&mut received.survivor);
        facts.usurper = address(&mut self.calling.usurper);
        if !self.agent.needs_release() {
            (self.calling.has_released, self.calling.outside_master) = (false, None);
        }
    }

    /// Everybody who may help this node find its voters, if it needs that.
    fn callees(&self, ha: &Ha<'_>, now: MonoMs) -> Vec<Callee> {
        let is_recent = |name: &str| {
            self.sentinels.get(name).is_some_and(|(_, at)| now.since(*at) < OVERDUE_MS)
        };
        let is_unbound_auto = self.agent.is_auto() && !self.agent.is_bound();
        if self.exchange.is_some()
            || !self.agent.is_active()
            || is_unbound_auto
            || self.agent.is_standby()
            || (self.agent.hears_most_voters(is_recent) && !self.agent.needs_release())
        {
            return Vec::new();
        }
        let (master, peers) =
            ha.role.ask(|role| (role.master().cloned(), role.identity().peers.clone()));
        let data_node = |at| Callee { at, is_sentinel: false };
        let Some(record) = self.agent.record().filter(|_| self.agent.is_bound()) else {
            let config = &ha.plane.config();
            // Otherwise its master may be a server that the group moves in from.
            let follows_member = *lock(&ha.sync.mandate) == membership::Mandate::Usual;
            let may_count =
                follows_member && self.sentinels.is_empty() && config.replica_priority != 0;
            return master.filter(|_| may_count).map(data_node).into_iter().collect();
        };
        let members = record.members.iter().filter_map(|member| Endpoint::parse(&member.name));
        let voters = self.agent.voter_addresses().filter_map(|name| Endpoint::parse(name));
        let nodes = members.chain(peers).chain(master).map(data_node);
        voters.map(|at| Callee { at, is_sentinel: true }).chain(nodes).collect()
    }

    /// The calls that are due, without [`Call::from`]. Answer each with [`Ha::call_ended`].
    pub fn take_calls(&mut self, ha: &Ha<'_>) -> Vec<(Callee, Call)> {
        let now = ha.now();
        let is_saved = self.is_journal_saved();
        // A release is the news that its master waits for.
        if !is_saved && self.agent.needs_release() && self.disk_error.is_none() {
            return Vec::new();
        }
        let (mut callees, calling) = (self.callees(ha, now), &mut self.calling);
        calling.since = calling.since.or(Some(now)).filter(|_| !callees.is_empty());
        calling.addresses.retain(|_, (due, open)| *open > 0 || now < *due);
        callees.retain(|callee| {
            let (due, open) = calling.addresses.entry(callee.at.to_string()).or_insert((now, 0));
            let is_due = now >= *due && *open < OPEN_MAX;
            if is_due {
                (*due, *open) = (now + CALL_MS, *open + 1);
            }
            is_due
        });
        let record = self.agent.record().filter(|_| self.agent.is_bound());
        let call = || Call {
            node: self.file.journal.node,
            from: String::new(),
            group_name: self.file.group_name.clone(),
            group: record.map(|record| record.group),
            generation: record.map_or(0, |record| record.ballot.generation),
            is_survivor: self.agent.is_member()
                && calling.since.is_some_and(|since| now.since(since) >= ORPHANED_MS),
            ..Call::default()
        };
        callees
            .into_iter()
            .map(|callee| (callee, self.agent.complete_call(call(), is_saved)))
            .collect()
    }
}
