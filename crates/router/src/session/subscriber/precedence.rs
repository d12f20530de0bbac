//! Keeps the requests of a router's other clients from overtaking a change of subscriptions that the router has read earlier.
//!
//! Clients send SUBSCRIBE and go on without reading the confirmation, because one server runs commands as they arrive. Here the next
//! command travels on another link, so it waits for the confirmation in the client's place:
//!
//! - if it can publish to the changed names, or counts subscribers;
//! - in any case, if a group's failover has held the change. Celery checks on another connection that a result is still to come.

use super::Subscriber;
use super::wanted::may_be_notified;
use crate::command::{Kind, Topic};
use crate::session::Context;
use crate::session::link::GRACE_MS;
use crate::session::queue::Traits;
use crate::{frame, lock};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use stdx::{MonoMs, key_hash_slot};

/// For how long a change holds back the requests that concern its names, at most.
pub const PUBLISH_MS: u64 = 200;
/// How long after a failover all requests wait for held changes, at most. A subscriber may first wait for the former master, and must
/// still have time to reach the new one.
const FAILOVER_MS: u64 = GRACE_MS + 2000;

/// The changes that one client has sent at one moment.
#[derive(Default)]
struct Changes {
    arrived: MonoMs,
    /// The sorted hashes of their channels.
    channels: Vec<u16>,
    has_patterns: bool,
    has_events: bool,
    /// The client had no working feed.
    is_held: bool,
}

/// The unconfirmed changes of all clients, oldest first.
#[derive(Default)]
pub struct Precedence {
    all: Mutex<BTreeMap<u64, Changes>>,
    is_in_use: AtomicBool,
}

/// Keeps an entry in [`Precedence`] until it is dropped.
pub struct Claim(Arc<Precedence>, u64);

impl Drop for Claim {
    fn drop(&mut self) {
        let mut all = lock(&self.0.all);
        all.remove(&self.1);
        self.0.is_in_use.store(!all.is_empty(), Relaxed);
    }
}

impl Precedence {
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Relaxed)
    }

    /// Whether a request has to wait that has been ready `since` then. `in_sync_group` says where it goes.
    pub fn holds(
        &self,
        cx: &Context,
        since: MonoMs,
        traits: Traits,
        request: &[u8],
        in_sync_group: bool,
    ) -> bool {
        let failover_at = cx.failover_at.filter(|at| in_sync_group && cx.now < *at + FAILOVER_MS);
        if failover_at.is_none() && !traits.is_write && traits.kind != Kind::Global {
            return false;
        }
        let (mut channels, mut counts) = (Vec::new(), false);
        if traits.publishes || traits.kind == Kind::Global {
            for command in frame::frames(request) {
                let mut words = frame::elements(command).filter_map(frame::string);
                match &words.next().unwrap_or_default().to_ascii_lowercase()[..] {
                    b"publish" | b"spublish" => channels.extend(words.next().map(key_hash_slot)),
                    name => counts |= name == b"pubsub",
                }
            }
        }
        let concerns = |it: &Changes| {
            let has = |channel| it.has_patterns || it.channels.binary_search(channel).is_ok();
            counts || (traits.is_write && it.has_events) || channels.iter().any(has)
        };
        let all = lock(&self.all);
        let earlier = || all.values().filter(|it| it.arrived <= since);
        failover_at.is_some_and(|at| earlier().any(|it| it.is_held || it.arrived <= at))
            || earlier().rev().take_while(|it| cx.now < it.arrived + PUBLISH_MS).any(concerns)
    }
}

impl Subscriber {
    /// Enters the new changes.
    pub(super) fn claim_precedence(&mut self, cx: &Context) {
        let (mut new, mut last) = (Changes { arrived: cx.now, ..Changes::default() }, None);
        for change in self.wanted.after(self.claimed) {
            let Some(topic) = change.verb.topic() else { continue };
            new.channels.extend(change.names().map(key_hash_slot));
            new.has_patterns |= topic == Topic::Pattern;
            new.has_events |= change.names().any(|name| may_be_notified(topic, name));
            last = Some(change.serial);
        }
        self.claimed = self.wanted.last();
        let Some(serial) = last else { return };
        new.channels.sort_unstable();
        new.is_held =
            !self.live_feeds().any(|it| it.is_established() && cx.topology.is_master(it.node));
        let precedence = &cx.common.precedence;
        let mut all = lock(&precedence.all);
        let key = all.last_key_value().map_or(0, |(key, _)| key + 1);
        all.insert(key, new);
        precedence.is_in_use.store(true, Relaxed);
        self.claims.push_back((serial, Claim(Arc::clone(precedence), key)));
    }
}
