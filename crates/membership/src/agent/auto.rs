//! `replication-mode auto`: sync mode wherever it costs no availability that asynchronous replication has.
//!
//! **Invariant: every failover keeps all acknowledged writes, or announces a possible loss. While the record is on, a write is lost
//! only if every member loses its data, an operator orders it, or the group gives up.**
//!
//! | module | decides |
//! |---|---|
//! | [`conditions`] | Whether the group is suited to sync mode |
//! | [`entry`] | When and how a master switches the record on |
//! | [`release`] | How a group that has lost its voters returns to asynchronous replication |
//! | [`giving_up`] | When a group goes on without its absent members |
//! | [`orders`] | What REPLICAOF NO ONE does, and which nodes stay outside a record |

mod conditions;
mod entry;
mod giving_up;
mod orders;
mod release;

pub use orders::Promotion;

use super::{Agent, Since};
use crate::{Id, Proposer, Trouble};
use std::collections::BTreeMap;

/// How long a group waits for absent voters or members before it goes on without them.
pub const GIVE_UP_MS: u64 = 10_000;

/// What a master has measured on its link to a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distance {
    /// Whether writes can afford to wait for it; `None` until that is clear.
    pub is_near: Option<bool>,
    /// It has answered the last probe quickly, so it is not far behind.
    pub is_prompt: bool,
}

/// The part of [`Facts`](super::Facts) that only `auto` needs.
#[derive(Clone, Debug, Default)]
pub struct AutoFacts {
    /// The configuration says `replication-mode auto`.
    pub is_set: bool,
    /// The configuration is that of a cache.
    pub is_cache: bool,
    /// See [`Summary::boot_id`](crate::Summary::boot_id).
    pub boot_id: Option<String>,
    /// See [`Summary::cannot_join`](crate::Summary::cannot_join).
    pub cannot_join: bool,
    /// See [`Summary::is_detached`](crate::Summary::is_detached).
    pub is_detached: bool,
    /// It has served as an asynchronous master for some time, or since a promotion.
    pub is_established: bool,
    /// Its role lets it accept writes.
    pub accepts_writes: bool,
    /// It holds commands, as [`Agent::is_entering`] has asked.
    pub is_paused: bool,
    /// How many replicas are online.
    pub replicas: usize,
    /// How many sentinels are connected.
    pub sentinels: usize,
    /// The replicas that have been measured, by incarnation.
    pub distances: BTreeMap<Id, Distance>,
    /// A broken condition that the voters do not report.
    pub unsuited: Option<Trouble>,
}

impl AutoFacts {
    pub(super) fn is_near(&self, incarnation: Id) -> bool {
        self.distances.get(&incarnation).is_some_and(|it| it.is_near == Some(true))
    }

    pub(super) fn is_far(&self, incarnation: Id) -> bool {
        self.distances.get(&incarnation).is_some_and(|it| it.is_near == Some(false))
    }
}

#[derive(Debug, Default)]
pub(super) struct Auto {
    entry: entry::Entry,
    release: release::Release,
    giving_up: giving_up::GivingUp,
    /// Since when no voter that answers has heard another node with a tenure.
    leaderless: Since,
    /// Since when every voter that answers has another group's record, and a master for it.
    displaced: Since,
}

impl Auto {
    pub fn new(proposer: &Proposer) -> Auto {
        Auto { giving_up: giving_up::GivingUp::new(proposer), ..Auto::default() }
    }
}

impl Agent {
    /// Whether the rules of `auto` apply. A record outranks the configuration.
    pub fn is_auto(&self) -> bool {
        self.record().map_or(self.facts.auto.is_set, |record| record.is_auto)
    }

    /// Does what `auto` adds to a step. True if no election and no founding of an explicit sync group may follow.
    pub(super) fn tend_auto(&mut self) -> bool {
        let has_leader = |poll: &crate::Poll| {
            let floor = poll.committed.as_ref().map(|record| record.ballot);
            poll.roster.iter().any(|node| node.tenure.is_some() && node.tenure >= floor)
        };
        let has_foreign_leader = self.foreign.values().any(has_leader);
        let is_led = has_foreign_leader || self.polls.values().any(has_leader);
        self.auto.leaderless.track(self.now, !is_led);
        self.auto.displaced.track(self.now, self.polls.is_empty() && has_foreign_leader);
        self.tend_release();
        self.tend_giving_up();
        let is_exclusive = self.tend_entry();
        if is_exclusive {
            self.election = Default::default();
        }
        is_exclusive
    }
}
