//! When a held request gives up.
//!
//! Holding bridges a failover. Once an outage has outlasted the hold timeout, more waiting only ties up the clients, so a request then
//! gets one short attempt. An outage starts when the master is reported down or when any session first has to hold a request for it.

use super::queue::Request;
use super::send::Backoff;
use super::{Alarm, Context};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use stdx::MonoMs;

/// Time for one connection attempt. A request that waits no longer than this shows no outage.
const ATTEMPT_MS: u64 = 250;
/// An outage in which no request was held for this long may have ended unseen.
const GAP_MS: u64 = 10_000;

/// How long an optional part is held. That outlasts the failover after a crash.
const OPTIONAL_MS: u64 = 1000;

/// The master, if one is known, and whether the requests write. A master may refuse only writes.
type Key = (Option<SocketAddr>, bool);

/// The outages that sessions have met, each with its first and latest sign.
#[derive(Default)]
pub struct Outages(RefCell<BTreeMap<Key, (MonoMs, MonoMs)>>);

impl Outages {
    /// A master has run a request.
    #[inline]
    pub(super) fn end(&self, node: SocketAddr, is_write: bool) {
        let mut all = self.0.borrow_mut();
        if !all.is_empty() {
            all.retain(|key, _| key.0.is_some_and(|other| other != node || (key.1 && !is_write)));
        }
    }

    /// The slots have new owners.
    pub(super) fn clear(&self) {
        self.0.borrow_mut().clear();
    }

    /// The time between the first and the latest sign that this master serves no reads, if that may still be so.
    fn length_ms(&self, node: SocketAddr, now: MonoMs) -> Option<u64> {
        let (first, latest) = *self.0.borrow().get(&(Some(node), false))?;
        (now.since(latest) < GAP_MS).then(|| latest.since(first))
    }

    /// Returns when the outage began.
    fn note(&self, cx: &Context, key: Key, held_since: MonoMs, is_failing: bool) -> Option<MonoMs> {
        let mut all = self.0.borrow_mut();
        all.retain(|_, (_, latest)| cx.now.since(*latest) < GAP_MS);
        if is_failing {
            all.entry(key).or_insert((held_since, cx.now)).1 = cx.now;
        }
        all.get(&key).map(|(first, _)| *first)
    }
}

impl Context {
    /// For how long this master has been reported down, or has been seen to hold up requests.
    pub(super) fn silence_ms(&self, node: SocketAddr) -> u64 {
        let reported = self.topology.down_since(node).map(|it| self.now.since(it));
        reported.max(self.outages.length_ms(node, self.now)).unwrap_or(0)
    }

    /// Whether commands without keys should go to another master. A blocked shard of `redoubt node` is up, but accepts no login.
    pub(super) fn avoids(&self, node: SocketAddr) -> bool {
        let is_out = |node| self.outages.length_ms(node, self.now).is_some();
        self.settings.shape.has_shards()
            && is_out(node)
            && !self.topology.live_masters().all(is_out)
    }
}

/// A request that cannot be sent, or was refused.
pub(super) struct Held<'a> {
    pub request: &'a Request,
    pub since: MonoMs,
    /// The session's node for commands without keys.
    pub home: Option<SocketAddr>,
    pub backoff: &'a Backoff,
}

impl Held<'_> {
    /// Whether its command can do without it.
    pub fn may_skip(&self, cx: &Context) -> bool {
        let request = self.request;
        // The reply to CLIENT KILL or ACL LOG cannot say that a shard is missing, so a shard that is only slow is waited for.
        let has_failed =
            self.backoff.failures > 0 && cx.now.since(self.backoff.until) < OPTIONAL_MS;
        request.is_optional
            && cx.settings.shape.has_shards()
            && (request.traits.kind == crate::command::Kind::Global || has_failed)
    }

    /// Whether it has been held long enough.
    pub fn has_expired(&self, cx: &Context, alarm: &mut Alarm) -> bool {
        let (request, timeout_ms) = (self.request, cx.settings.hold_timeout_ms);
        let timeout_ms = if self.may_skip(cx) { timeout_ms.min(OPTIONAL_MS) } else { timeout_ms };
        let held_since = self.since;
        let slot = request.slot.or((!cx.settings.shape.is_cluster()).then_some(0));
        let node = slot.map_or(self.home, |slot| cx.topology.owner(slot));
        let key = (node, request.traits.is_write);
        let is_failing =
            self.backoff.is_active(cx.now) || alarm.is_due(cx, held_since + ATTEMPT_MS);
        let reported = node.and_then(|node| cx.topology.down_since(node));
        let began =
            cx.outages.note(cx, key, held_since, is_failing).into_iter().chain(reported).min();
        let deadline = began.map_or(held_since, |began| began.min(held_since)) + timeout_ms;
        alarm.is_due(cx, deadline) && (is_failing || timeout_ms < ATTEMPT_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::queue::{Finish, Queue, Traits};

    #[test]
    fn a_request_in_an_old_outage_gets_one_attempt() {
        let (mut cx, mut queue, backoff) = (context(&[1]), Queue::default(), Backoff::default());
        queue.push(Traits::LOCAL, None, &[], 1, Finish::Relay);
        for expected_ms in [cx.settings.hold_timeout_ms, ATTEMPT_MS] {
            let held = Held { request: &queue[0], since: cx.now, home: None, backoff: &backoff };
            let mut alarm = Alarm::default();
            while !held.has_expired(&cx, &mut alarm) {
                cx.now = alarm.0.take().unwrap();
            }
            assert_eq!(cx.now.since(held.since), expected_ms);
        }
    }
}
