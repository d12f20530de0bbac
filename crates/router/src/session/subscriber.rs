//! One client's subscriptions, in every shape.
//!
//! The [`Subscriber`] owns what the client [wants](wanted), one [`Feed`] for each master, and a [position](order) in each ring of
//! messages. A plain group has one feed. A feed from Redis or an asynchronous master has no position.
//!
//! Invariants:
//!
//! 1. A change goes to the feeds when it is read, without waiting for the answers to earlier changes.
//! 2. Nodes only decide whether a change is allowed. The router writes the confirmations, so it can send a change any number of times.
//! 3. A subscription's messages leave after the confirmation that begins it, and before the one that ends it.
//! 4. Each message that is published during a confirmed subscription leaves once, or [`Subscriber::report_gap`] disconnects the client.
//!
//! The subscriber reads the session's links, and changes them only through [`Action`]s.

mod answers;
mod deliver;
mod ended;
mod feed;
mod order;
mod precedence;
mod questions;
mod resume;
#[cfg(test)]
mod tests;
mod wanted;

pub use precedence::Precedence;
pub use wanted::{Change, Verb};

use super::Context;
use super::ending::Halt;
use super::lease::Replay;
use super::setup::Setup;
use crate::command::Topic;
use feed::{Feed, Listening, Mirror};
use order::Inbox;
use std::collections::VecDeque;
use std::net::SocketAddr;
use stdx::MonoMs;
use wanted::Wanted;

/// No further change is taken while the unconfirmed ones have this size.
const PENDING_BYTES_MAX: usize = 8 << 20;

/// What the session does for its subscriber. Links are named by their IDs.
pub enum Action {
    /// Opens a link to this node.
    Open(SocketAddr),
    /// Sends commands, whose replies go to [`Subscriber::on_answer`].
    Send(u32, Setup, Vec<u8>),
    /// Drops a link once it has no request in flight.
    Retire(u32),
    /// A node has refused a command, so new links wait a moment.
    BackOff,
    /// A node has contradicted the topology.
    Refresh,
    Halt(Halt),
}

/// Why a client may have missed a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gap {
    /// A ring no longer reaches back to its position.
    Overrun,
    /// No ring covers the time in question.
    Uncovered,
}

#[derive(Default)]
pub struct Subscriber {
    /// The session takes these after each event.
    pub actions: Vec<Action>,
    wanted: Wanted,
    feeds: Vec<Feed>,
    inboxes: Vec<Inbox>,
    /// The link that has the client's own channels and patterns. Its node lists the client as a subscriber.
    home: Option<u32>,
    own: questions::Own,
    ended: ended::Ended,
    /// The last change that was mirrored on a feed which has ended.
    lost_mirror: u64,
    /// Masters that a change has waited for in vain.
    late: Vec<SocketAddr>,
    /// Since when a barrier holds messages back.
    stuck_since: Option<MonoMs>,
    /// Each lasts until the change with this serial number is confirmed.
    claims: VecDeque<(u64, precedence::Claim)>,
    /// The last change that needs no new claim.
    claimed: u64,
    /// It has asked the session to end, and delivers nothing more.
    has_halted: bool,
}

impl Subscriber {
    /// Whether the client has no confirmed subscription.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Whether the client has a subscription or an unconfirmed change.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.is_empty() || self.is_changing()
    }

    #[inline]
    pub fn is_changing(&self) -> bool {
        !self.wanted.changes.is_empty()
    }

    /// Whether [`Subscriber::advance`] would do nothing.
    #[inline]
    pub fn is_unused(&self) -> bool {
        !self.is_active()
            && self.feeds.is_empty()
            && self.inboxes.is_empty()
            && self.ended.is_empty()
    }

    pub fn has(&self, topic: Topic, name: &[u8]) -> bool {
        self.wanted.get(topic, name).is_some_and(|entry| entry.began.is_some())
    }

    /// Whether a subscription can match keyspace notifications.
    pub fn hears_events(&self) -> bool {
        self.wanted.hears_events()
    }

    /// Whether every confirmed subscription has been sent on a link that still exists.
    pub fn is_placed(&self) -> bool {
        self.is_empty() || !self.own.has_unplaced
    }

    /// Whether the present masters count every confirmed subscription.
    pub fn is_counted(&self, cx: &Context) -> bool {
        let is_settled = |feed: &Feed| feed.is_established() && !feed.is_restoring();
        let is_in_place = |topic, name: &[u8], link: Option<u32>| {
            link.and_then(|link| self.feed(link)).is_some_and(|feed| match topic {
                Topic::Shard => cx.topology.owner(stdx::key_hash_slot(name)) == Some(feed.node),
                _ => cx.topology.is_master(feed.node),
            })
        };
        let is_followed = |node| self.feed_at(node).is_some() || !self.follows_shards(cx);
        self.is_empty()
            || (self.live_feeds().all(|it| is_settled(it) || !cx.topology.is_master(it.node))
                && cx.topology.live_masters().all(is_followed)
                && self
                    .wanted
                    .placements()
                    .all(|(topic, name, link)| is_in_place(topic, name, link)))
    }

    /// Whether the client may get messages over this link.
    pub fn uses(&self, link: u32) -> bool {
        !self.is_empty() && self.feed(link).is_some_and(|it| it.has_own || it.follows_shard())
    }

    /// Whether this link brings a shard's logged messages.
    pub fn follows_shard_on(&self, link: u32) -> bool {
        self.is_active() && self.feed(link).is_some_and(Feed::follows_shard)
    }

    pub fn has_room(&self, cx: &Context) -> bool {
        self.wanted.change_bytes < PENDING_BYTES_MAX.min(cx.settings.held_bytes_max / 4)
    }

    /// The first and the last request in the session's queue that stand for unconfirmed changes.
    pub fn requests(&self) -> Option<(usize, usize)> {
        Some((self.wanted.changes.front()?.request, self.wanted.changes.back()?.request))
    }

    pub fn request_bytes(&self) -> usize {
        self.wanted.name_bytes + self.wanted.change_bytes
    }

    pub fn message_bytes(&self) -> usize {
        let missed = self.feeds.iter().filter_map(|feed| match &feed.listening {
            Listening::Asked(missed) => Some(missed),
            _ => None,
        });
        self.inboxes.iter().chain(missed).map(|inbox| inbox.bytes).sum()
    }

    /// The client has sent a command. The next [`Subscriber::advance`] passes it on.
    pub fn change(&mut self, change: Change) {
        self.wanted.add(change);
    }

    /// RESET has ended the client's own subscriptions.
    pub fn reset(&mut self, cx: &Context) {
        self.wanted.clear();
        self.ended = Default::default();
        self.stop_where(cx, |feed| feed.mirror != Mirror::Nothing);
    }

    /// Stops asking for positions, because the link becomes a tunnel. False if it has not asked.
    pub fn end_positions(&mut self) -> bool {
        let had_positions = self.feeds.iter().any(Feed::has_positions);
        self.feeds.iter_mut().for_each(|feed| feed.listening = Listening::No);
        self.inboxes.retain(|inbox| inbox.ring.is_none());
        had_positions
    }

    /// A link is gone. If `is_seamless`, the client has all its messages, and reaches the next master before any publisher.
    pub fn link_lost(&mut self, cx: &Context, link: u32, is_seamless: bool) {
        if let Some(at) = self.feeds.iter().position(|feed| feed.link == link) {
            self.end_feed(cx, at, is_seamless);
            self.feeds.remove(at);
        }
    }

    /// The slots of a cluster have new owners.
    pub fn owners_changed(&mut self, cx: &Context) {
        // A master may have failed before it passed a message to the bus.
        let has_lost_publisher =
            cx.failover_at == Some(cx.now) && self.wanted.count(Topic::Channel) > 0;
        // A new master may have served keys before the router knew of it.
        let has_missed_events = || {
            cx.topology.live_masters().any(|node| self.feed_at(node).is_none())
                && self.wanted.has_confirmed_events()
        };
        if !self.follows_shards(cx) && (has_lost_publisher || has_missed_events()) {
            self.report_gap(cx, Gap::Uncovered);
        }
    }

    /// Frees the spare memory of an idle subscriber.
    pub fn trim(&mut self) {
        self.wanted.changes.shrink_to_fit();
        self.claims.shrink_to_fit();
        self.feeds.iter_mut().for_each(Feed::trim);
        self.inboxes.iter_mut().for_each(Inbox::trim);
    }

    /// Whether messages come from the rings of all shards.
    fn follows_shards(&self, cx: &Context) -> bool {
        cx.settings.shape.has_shards() && cx.settings.replay != Replay::No
    }

    fn live_feeds(&self) -> impl Iterator<Item = &Feed> {
        self.feeds.iter().filter(|feed| !feed.has_ended)
    }

    fn feed(&self, link: u32) -> Option<&Feed> {
        self.live_feeds().find(|feed| feed.link == link)
    }

    fn feed_at(&self, node: SocketAddr) -> Option<&Feed> {
        self.live_feeds().find(|feed| feed.node == node)
    }

    fn hears_every_shard(&self, cx: &Context) -> bool {
        cx.topology.masters().iter().all(|it| self.feed_at(it.1).is_some_and(Feed::follows_shard))
    }

    /// Ends these feeds, and their links.
    fn stop_where(&mut self, cx: &Context, is_meant: impl Fn(&Feed) -> bool) {
        while let Some(at) = self.feeds.iter().position(|it| !it.has_ended && is_meant(it)) {
            self.actions.push(Action::Retire(self.feeds[at].link));
            self.end_feed(cx, at, false);
        }
    }

    fn end_feed(&mut self, cx: &Context, at: usize, is_seamless: bool) {
        if std::mem::replace(&mut self.feeds[at].has_ended, true) {
            return;
        }
        let feed = &self.feeds[at];
        self.home.take_if(|home| *home == feed.link);
        self.lost_mirror = self.lost_mirror.max(feed.mirrored);
        let had_names = feed.has_own && self.wanted.unplace(feed.link);
        if feed.has_own {
            self.own.has_unplaced = true;
            self.own.rewind(&self.wanted, feed.may_have_run);
        }
        let hears_events = || self.wanted.has_confirmed_events();
        let has_gap = match (feed.mirror, feed.has_positions()) {
            _ if !feed.has_accepted => false,
            (Mirror::Events, _) => had_names || hears_events(),
            (_, true) => false,
            (_, false) => had_names && (!is_seamless || hears_events()),
        };
        if has_gap {
            self.report_gap(cx, Gap::Uncovered);
        }
    }

    /// Disconnects the client. As on Redis, that is its only sign that it may have missed a message.
    fn report_gap(&mut self, cx: &Context, gap: Gap) {
        if self.has_halted {
            return;
        }
        cx.stats.subscriber_gaps.increment();
        self.halt(Halt::Disconnect(match gap {
            Gap::Overrun => "the master no longer has the messages that it missed",
            Gap::Uncovered => "it may have missed a message",
        }));
    }

    fn halt(&mut self, why: Halt) {
        self.has_halted = true;
        self.actions.push(Action::Halt(why));
    }
}
