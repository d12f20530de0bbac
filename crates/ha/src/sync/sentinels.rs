//! Talks to voters that are sentinels, over the connections that they open.
//!
//! A poll is the argument of a PING, and the report is its reply. When the report changes, the node says so on the hello
//! channel. So the mode needs no rights beyond those of any sentinel, and nodes need no password for sentinels.

use super::{Event, SyncDriver};
use crate::{Ha, SentinelLink, lock};
use membership::{Facts, Order, Poll, Reason, Trouble};
use replication::{ConnId, FailoverRequest};
use stdx::MonoMs;

/// Sentinels poll, and refused replicas call, once a second.
const SILENT_MS: u64 = 2500;
/// A Redoubt sentinel polls a node within this time of connecting.
const FIRST_POLL_MS: u64 = 3000;
/// The pause between two looks for sentinels among the clients, unless a record is about to be founded.
const LIST_MS: u64 = 1000;
const CALLERS_MAX: usize = 32;
/// How long a switchover may pause writes while the members catch up.
const DRAIN_MS: u64 = 2000;

impl Ha<'_> {
    /// Takes a poll, and returns the report.
    pub fn answer_poll(&self, client: u64, poll: &str) -> Option<String> {
        let poll: Box<Poll> =
            membership::decode(poll.as_bytes()).ok().filter(|_| !self.plane.is_cluster())?;
        let report = lock(&self.sync.published).report.as_ref().map(membership::encode)?;
        if !poll.from.is_empty() {
            self.sync.send(Event::Poll(client, poll));
        }
        Some(report)
    }

    /// A replica has begun its handshake. If it goes no further, INFO does not list it and sentinels would not find it.
    pub fn note_caller(&self, client: u64, has_record: bool) {
        let address = self.repl.master.lock().announced(ConnId(client));
        let may_stop = (has_record || self.in_sync().is_on()) && self.appointment().is_none();
        if let Some((host, port)) = address.filter(|_| may_stop) {
            self.add_caller(format!("{host}:{port}"), has_record);
        }
    }

    /// Names this node's sync group in `REPLCONF moved`, if it holds a record.
    pub fn sync_group_name(&self) -> Option<String> {
        Some(format!("sync-{}", lock(&self.sync.published).report.as_ref()?.group?))
    }

    /// Tells the sentinels of a node that they may not know.
    pub(crate) fn add_caller(&self, address: String, has_record: bool) {
        let mut callers = lock(&self.sync.callers);
        if callers.len() >= CALLERS_MAX {
            callers.pop_first();
        }
        callers.insert(address, (self.now(), has_record));
        drop(callers);
        self.wake_sync();
    }
}

impl SyncDriver {
    pub(super) fn take_poll(&mut self, ha: &Ha<'_>, now: MonoMs, client: u64, poll: Poll) {
        self.sentinels.insert(poll.from.clone(), (client, now));
        let (group, name) = (poll.committed.as_ref().map(|it| it.group), poll.group_name.clone());
        let is_first = self.sentinels.keys().next() == Some(&poll.from);
        let order = self.agent.handle_poll(poll);
        // Sentinels of another group may know this address too, and those of this one may differ in its name.
        let is_ours = group.is_some() && group == self.agent.record().map(|record| record.group);
        if is_ours && (is_first || self.file.group_name.is_empty()) {
            self.file.group_name = name;
        }
        match order {
            None => {}
            Some(Order::TakeOver) => self.agent.choose(now),
            Some(Order::AcceptLoss) => self.agent.accept_loss(),
            Some(Order::HandOver) => {
                let request =
                    FailoverRequest { timeout_ms: Some(DRAIN_MS), ..FailoverRequest::default() };
                let held = ha.plane.lock_all_unless_busy();
                if let Err(why) = held
                    .ok_or("a script is running")
                    .and_then(|_held| ha.begin_failover(now, request, true))
                {
                    ha.plane.log(3, &format!("Cannot hand over: {why}"));
                }
            }
        }
    }

    pub(super) fn forget_silent_sentinels(&mut self, ha: &Ha<'_>, now: MonoMs) {
        self.sentinels
            .retain(|_, (client, at)| now.since(*at) < SILENT_MS && ha.plane.is_connected(*client));
        self.agent.retain_voters(|name| self.sentinels.contains_key(name));
        // That a group exists stays true when its caller falls silent.
        let is_new = self.agent.record().is_none() && self.needs_record;
        lock(&ha.sync.callers)
            .retain(|_, (at, has_record)| now.since(*at) < SILENT_MS || (is_new && *has_record));
    }

    /// Finds what keeps a Sentinel group from getting its first record, or from keeping one under `auto`.
    pub(super) fn add_sentinel_facts(&mut self, ha: &Ha<'_>, now: MonoMs, facts: &mut Facts) {
        // Listing the connections takes time in proportion to all clients.
        let is_settled = self.agent.record().is_some() || !self.agent.is_active();
        if !is_settled || now.since(self.sentinel_links.0) >= LIST_MS {
            self.sentinel_links = (now, ha.plane.sentinel_links());
        }
        let (listed_at, links) = &self.sentinel_links;
        let mut clients = Vec::from_iter(links.iter().filter(|client| {
            listed_at.since(client.last_active) < SILENT_MS && ha.plane.is_connected(client.id)
        }));
        facts.auto.sentinels = clients.len();
        clients.retain(|client| self.sentinels.values().all(|(id, _)| *id != client.id));
        let since = |id| self.unpolled.get(&id).copied().unwrap_or(now);
        self.unpolled = clients.iter().map(|client| (client.id, since(client.id))).collect();
        let is_overdue =
            |client: &&&SentinelLink| now.since(self.unpolled[&client.id]) >= FIRST_POLL_MS;
        let overdue = || clients.iter().filter(is_overdue);
        let foreign = overdue().filter(|client| !ha.is_own_sentinel(client.id));
        facts.auto.unsuited = facts.auto.unsuited.take().or(unsupported(foreign));
        if self.agent.record().is_none() {
            let is_new = || {
                Trouble::new(Reason::NoRecord, "A sentinel has just connected.", "Wait a moment.")
            };
            facts.obstacle = caller_with_record(ha)
                .or(unsupported(overdue()))
                .or((!clients.is_empty()).then(is_new));
        }
    }
}

fn caller_with_record(ha: &Ha<'_>) -> Option<Trouble> {
    let callers = lock(&ha.sync.callers);
    let (address, _) = callers.iter().find(|(_, (_, has_record))| *has_record)?;
    Some(Trouble::new(
        Reason::NoRecord,
        &format!("This node has no sync record, but {address} has one."),
        "Check that the sentinels can reach that node. If it is gone for good, restart this one.",
    ))
}

fn unsupported<'a>(sentinels: impl Iterator<Item = &'a &'a SentinelLink>) -> Option<Trouble> {
    let addresses = Vec::from_iter(sentinels.map(|client| client.addr.as_str())).join(", ");
    (!addresses.is_empty()).then(|| {
        Trouble::new(
            Reason::ForeignSentinel,
            &format!("The sentinels connected from {addresses} do not support sync mode."),
            "Replace Redis, Valkey and older Redoubt sentinels, or CONFIG SET replication-mode async.",
        )
    })
}
