//! The node's ties to its group: its identity, its sentinels, and a successor that stops it.

use super::RoleMachine;
use crate::tenure::Replaced;
use crate::{ExpectedMaster, Identity, Introduction, Message, Origin, Output, Transition};
use stdx::MonoMs;

/// Links that close within this time close "at once".
const AT_ONCE_MS: u64 = 1000;
/// Redis's sentinels demote a replaced master well within this time of reaching it. If they do not, the
/// promotion has failed, and they would never confirm it.
const DEMOTION_MS: u64 = 30_000;
/// Without a sentinel's hello for this long, the node may have changed its address.
const CONTACT_MS: u64 = 7000;
/// The same after a start: sentinels try to reconnect twice a second.
const FIRST_CONTACT_MS: u64 = 1000;
/// The pause before an accepted claim is renewed.
const RENEWAL_MS: u64 = 1000;
/// How often a node says where it is before it gives up. The pauses grow, to about an hour in all.
const CALLS_MAX: u64 = 85;

/// The node's connections to its sentinels and replicas.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ties {
    /// From the last [`Message::Watch`]; `None` without a Redoubt sentinel.
    hold_ms: Option<u64>,
    sentinel_lost: Option<MonoMs>,
    replica_lost: Option<MonoMs>,
    goodbye: Option<MonoMs>,
    call_at: Option<MonoMs>,
    calls: u64,
    /// When to renew a claim. Unlike the calls, that goes on after the sentinels have found this node.
    renew_at: Option<MonoMs>,
}

impl Ties {
    pub fn deadline(&self) -> Option<MonoMs> {
        self.call_at.into_iter().chain(self.renew_at).min()
    }
}

impl RoleMachine {
    /// A replica that is taking over stops waiting for its master after this long without progress.
    pub const DRAIN_MS: u64 = 200;
    /// Clients may write to an empty replacement for this long before the group sees it. Replicas and
    /// sentinels must agree on this, or a replica would copy a node that the sentinels reject.
    pub const REPLACEMENT_MS: u64 = 3000;

    /// What the identity file should say.
    pub fn identity(&self) -> &Identity {
        &self.boot.identity
    }

    /// This master lost all its links at once, and holds writes until a sentinel confirms it.
    pub fn is_isolated(&self) -> bool {
        self.tenure().is_some_and(|tenure| tenure.isolated_until.is_some())
    }

    /// What to tell a replica that connects. `fork` is where this node left its previous history.
    pub fn introduction(
        &self,
        now: MonoMs,
        has_written: bool,
        fork: Option<(String, u64)>,
    ) -> Introduction {
        let Identity { node, group, promotions, .. } = self.identity().clone();
        let is_replacement = self.origin() == Some(Origin::StartedEmpty)
            && (now.since(self.started) < Self::REPLACEMENT_MS || !has_written);
        let is_restored =
            self.origin() == Some(Origin::Started) && self.is_young(now) && !has_written;
        Introduction {
            node,
            group,
            is_replacement,
            restored: fork.clone().filter(|_| is_restored),
            fork,
            promotions,
            appointment: None,
        }
    }

    /// Whom a replica with data may synchronize with, outside a cluster.
    pub fn expected_master(&self, now: MonoMs) -> ExpectedMaster {
        match self.identity().clone() {
            Identity { group: Some(group), master: Some((at, last)), .. }
                if self.master() == Some(&at) && !self.is_switching() =>
            {
                ExpectedMaster::Member {
                    group,
                    last,
                    is_watched: self.guards_data(now) == Some(true),
                }
            }
            _ => ExpectedMaster::Anyone,
        }
    }

    pub(super) fn synced(&mut self, master: Option<Introduction>, is_full: bool) {
        let Some(at) = self.master().cloned().filter(|_| !self.boot.in_cluster) else { return };
        let identity = &mut self.boot.identity;
        if master.as_ref().is_some_and(|master| master.node == identity.node) {
            self.outputs.push_back(Output::Warning(format!(
                "The master {at} has the same node id as this replica: one of them runs on a copied volume. \
                 Stop that one and delete its identity file."
            )));
        }
        let group = master.as_ref().and_then(|master| master.group.clone());
        if is_full || group.is_some() {
            identity.group = group;
        }
        identity.promotions = master.as_ref().map_or(identity.promotions, |it| it.promotions);
        identity.master = master.map(|master| (at, master.node));
    }

    pub(super) fn told(&mut self, now: MonoMs, message: Message, is_linked: bool) {
        let own = self.boot.identity.node.clone();
        match (message, self.tenure_mut()) {
            (Message::Replaced, Some(tenure)) => tenure.extend_hold(now),
            (Message::Stop(node), Some(tenure)) if node == own => match tenure.unconfirmed {
                Some(_) => tenure.hold(now),
                None => self.hold_writes(
                    now,
                    Transition::HeldBySentinel,
                    "A sentinel says that this master has a successor.",
                ),
            },
            (Message::Confirm(node), Some(tenure))
                if node == own && tenure.isolated_until.is_some() =>
            {
                tenure.isolated_until = None;
                self.count(Transition::Confirmed);
                self.outputs
                    .push_back(Output::Notice("The sentinels have confirmed this master.".into()));
            }
            (Message::Goodbye(node), _) if node == own => self.ties.goodbye = Some(now),
            (Message::Watch { node, group, hold_ms, peers }, _) if node == own => {
                let identity = &mut self.boot.identity;
                // A master keeps the first id that it is offered. A replica has its master's.
                if group.is_some() && (identity.group.is_none() || is_linked) {
                    identity.group = group;
                }
                if !peers.is_empty() {
                    identity.peers = peers;
                }
                self.ties.hold_ms = Some(hold_ms);
                self.sentinel_seen(now, true);
            }
            _ => {}
        }
    }

    pub(super) fn sentinel_seen(&mut self, now: MonoMs, is_direct: bool) {
        (self.sentinel_seen, self.boot.record.watched) = (true, true);
        if !is_direct {
            return;
        }
        (self.ties.call_at, self.ties.calls) = (Some(now + CONTACT_MS), 0);
        let will_be_confirmed = self.ties.hold_ms.is_some();
        if let Some(replaced) = self.tenure_mut().and_then(|tenure| tenure.replaced.as_mut()) {
            replaced.lapses_at =
                replaced.lapses_at.or(Some(now + DEMOTION_MS)).filter(|_| !will_be_confirmed);
        }
    }

    /// To the sentinels, a restart of a proxy in front of this master looks like a crash.
    pub(super) fn link_lost(&mut self, now: MonoMs, was_replica: bool, is_last: bool) {
        let ties = &mut self.ties;
        *(if was_replica { &mut ties.replica_lost } else { &mut ties.sentinel_lost }) = Some(now);
        let is_recent = |at: Option<MonoMs>| at.is_some_and(|at| now.since(at) <= AT_ONCE_MS);
        let is_abrupt = is_recent(ties.replica_lost)
            && is_recent(ties.sentinel_lost)
            && !is_recent(ties.goodbye);
        let Some(ms) = ties.hold_ms.filter(|ms| is_last && is_abrupt && *ms > 0) else { return };
        let Some(tenure) = self.tenure_mut().filter(|tenure| tenure.isolated_until.is_none())
        else {
            return;
        };
        tenure.isolated_until = Some(now + ms);
        self.count(Transition::HeldAsIsolated);
        self.outputs.push_back(Output::Warning(format!(
            "This master has lost its sentinels and replicas at once, so it may be replaced. Writes wait until \
             a sentinel confirms it, for at most {ms} ms."
        )));
    }

    pub(super) fn stopped_by_successor(&mut self, now: MonoMs, who: &str, cluster_hold_ms: u64) {
        let in_cluster = self.boot.in_cluster;
        let Some(tenure) = self.tenure_mut().filter(|tenure| tenure.replaced.is_none()) else {
            return;
        };
        // In a cluster the bus brings the outcome, and held writes are then redirected.
        let lapses_at = in_cluster.then(|| now + cluster_hold_ms);
        tenure.replaced = Some(Replaced { lapses_at, refuses: !in_cluster });
        self.count(Transition::StoppedBySuccessor);
        self.outputs.push_back(Output::Warning(format!(
            "The replica at {who} is taking over. This master accepts no more writes."
        )));
    }

    pub(super) fn is_watched_by_redoubt(&self) -> bool {
        self.ties.hold_ms.is_some()
    }

    pub(super) fn renew_claim(&mut self, now: MonoMs) {
        self.ties.renew_at.get_or_insert(now + RENEWAL_MS);
    }

    pub(super) fn await_sentinels(&mut self, now: MonoMs) {
        self.ties.call_at.get_or_insert(now + FIRST_CONTACT_MS);
    }

    pub(super) fn ties_timeout(&mut self, now: MonoMs) {
        // No back-off in sync mode, where an empty node waits only briefly before it founds a group. None after a restart
        // either: an outdated master that starts later holds its writes only briefly.
        let is_urgent = self.appointed.is_some() || self.unwatched_at().is_some();
        let (ties, identity) = (&mut self.ties, &self.boot.identity);
        let mut calls = ties.renew_at.take_if(|at| *at <= now).is_some();
        if ties.call_at.take_if(|at| *at <= now).is_some()
            && identity.group.is_some()
            && !identity.peers.is_empty()
        {
            ties.calls = if is_urgent { 1 } else { ties.calls + 1 };
            ties.call_at = (ties.calls < CALLS_MAX).then(|| now + 1000 * ties.calls);
            calls = true;
        }
        if calls {
            self.outputs.push_back(Output::AnnounceAddress);
        }
    }
}
