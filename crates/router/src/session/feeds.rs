//! Subscribers of a group with shards. A message stays in the ring of the shard that ran it, so the session follows every master.
//!
//! Invariant: a listening link has all of [`Feeds::names`], so its positions skip nothing that the client subscribes to. A shard that
//! was out of reach at a SUBSCRIBE, or did not exist, later sends what it has logged since that time.

mod change;
mod ended;
mod order;
mod waiting;

use super::lease::{Step, command};
use super::link::{Health, Link};
use super::setup::Setup;
use super::{Context, Session};
use crate::command::Topic;
use crate::frame;
use order::{Feed, Item, number};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use stdx::MonoMs;

/// How long a barrier waits for a shard that has no slots left. Its machines are about to become spares.
const DRAINED_MS: u64 = 5000;

type Name = (Topic, Vec<u8>);

#[derive(Default)]
pub struct Feeds {
    /// False until the first SUBSCRIBE, and beside a master that keeps no messages.
    pub is_on: bool,
    /// Each subscription with the serial number and the time of its SUBSCRIBE.
    names: BTreeMap<Name, (u64, MonoMs)>,
    serial: u64,
    shards: Vec<Feed>,
    change: Option<Box<change::Change>>,
    pub waiting: waiting::Waiting,
    ended: ended::Ended,
    /// Masters that a change has waited for in vain.
    late: Vec<SocketAddr>,
    /// Since when a barrier holds messages back.
    stuck_since: Option<MonoMs>,
}

/// A link's part.
#[derive(Default)]
pub enum Listening {
    #[default]
    No,
    /// With the missed messages, which count once the reply names their ring.
    Asked(Vec<Item>),
    Yes,
}

impl Feeds {
    pub fn bytes(&self) -> usize {
        self.shards.iter().map(|feed| feed.bytes).sum()
    }

    /// Whether the client may get messages over this link.
    pub fn needs(&self, link: &Link) -> bool {
        link.is_listening() && !self.names.is_empty()
    }

    fn of(&mut self, link: &Link) -> Option<&mut Feed> {
        self.shards.iter_mut().find(|feed| feed.shard == link.shard())
    }
}

impl Link {
    fn shard(&self) -> &[u8] {
        self.offer.as_ref().map_or(&[], |offer| &offer.shard)
    }

    fn is_listening(&self) -> bool {
        matches!(self.listening, Listening::Yes)
    }

    fn lacks_ring(&self) -> bool {
        self.has_served && self.offer.as_ref().is_none_or(|offer| offer.clock.is_none())
    }

    /// A time by the node's clock. It errs on the early side, by the delay of the offer.
    fn node_time(&self, time: MonoMs) -> u64 {
        let clock = self.offer.as_ref().and_then(|offer| offer.clock);
        clock.map_or(0, |(theirs, ours)| (theirs + time.0).saturating_sub(ours.0 + 1))
    }

    fn send_feed<'a>(
        &mut self,
        setup: Setup,
        since: u64,
        verb: &str,
        names: impl IntoIterator<Item = &'a Vec<u8>>,
    ) {
        let since = since.to_string();
        let mut words = ["ROUTER", "FEED", &since, verb].map(str::as_bytes).to_vec();
        names.into_iter().for_each(|name| words.push(name));
        self.send_setup(setup, &frame::command(words));
    }

    fn stop_listening(&mut self, cx: &Context) {
        self.listening = Listening::No;
        self.retire(cx);
    }
}

impl Session {
    /// Precedes any subscription on a link, which must not get the bus's copy of a logged message.
    pub(super) fn withhold_logged_messages(&mut self, at: usize) {
        if self.feeds.is_on && !std::mem::replace(&mut self.links[at].is_subscriber, true) {
            self.links[at].send_setup(Setup::Ignore, &command("SUBSCRIBER", &[]));
        }
    }

    /// Listens wherever that is due, and passes on the messages whose turn has come.
    #[inline]
    pub(super) fn tend_feeds(&mut self, cx: &Context) {
        if !self.feeds.is_on || self.is_closed {
            return;
        }
        if self.links.iter().any(Link::lacks_ring) {
            return self.end_feeds(cx);
        }
        if !self.feeds.ended.is_empty() {
            cx.topology.live_masters().for_each(|node| self.follow(cx, node, None));
        }
        if self.feeds.names.is_empty() {
            // A node tells no positions to a connection without subscriptions.
            self.feeds.shards.retain(|feed| {
                self.links.iter().any(|it| it.is_listening() && it.shard() == feed.shard)
            });
            if self.feeds.change.is_none() && self.feeds.waiting.subscribes().next().is_none() {
                self.feeds.stuck_since = None;
                return self.feeds.shards.iter_mut().for_each(|feed| while feed.pop().is_some() {});
            }
        }
        if self.is_congested() {
            // The links are not being read, so their silence means nothing.
            self.feeds.stuck_since = None;
            self.feeds.change.iter_mut().for_each(|change| change.active_at = cx.now);
        }
        for node in cx.topology.live_masters() {
            self.follow(cx, node, None);
        }
        self.release_messages();
        self.await_barrier(cx);
    }

    fn hears_every_shard(&self, cx: &Context) -> bool {
        let hears = |node| self.links.iter().any(|it| it.node == node && it.is_listening());
        cx.topology.masters().iter().all(|master| hears(master.1))
    }

    /// Sees to it that a link listens on this node, unless it belongs to another shard than the `wanted` one.
    fn follow(&mut self, cx: &Context, node: SocketAddr, wanted: Option<&[u8]>) {
        let is_new = |link: &Link| {
            matches!(link.listening, Listening::No)
                && link.is_ready()
                && wanted.is_none_or(|it| it == link.shard())
        };
        let Some(at) = self.link_to(cx, node).filter(|at| is_new(&self.links[*at])) else { return };
        let shard = self.links[at].shard().to_vec();
        for former in self
            .links
            .iter_mut()
            .filter(|it| it.shard() == shard && !matches!(it.listening, Listening::No))
        {
            former.stop_listening(cx);
        }
        self.withhold_logged_messages(at);
        let (link, Feeds { names, shards, waiting, ended, .. }) =
            (&mut self.links[at], &mut self.feeds);
        for question in ended.questions(&shard, |time| link.node_time(time)) {
            link.send_setup(Setup::Replay(Step::Missed), &question);
        }
        shards.retain(|feed| feed.shard != shard || !names.is_empty());
        let feed = shards.iter().find(|feed| feed.shard == shard);
        // Times are estimates, so only a failure makes a waiting command reach into the past.
        let is_late = |time: &MonoMs| feed.is_some() || cx.failover_at >= Some(*time);
        for it in waiting.subscribes() {
            it.send(link, link.node_time(it.arrived));
        }
        let arrivals = waiting.subscribes().map(|it| it.arrived).filter(is_late);
        let earliest = names.values().map(|it| it.1).chain(arrivals).min();
        for ((topic, name), &(serial, time)) in &*names {
            let since =
                if feed.is_some_and(|it| it.serial >= serial) { 0 } else { link.node_time(time) };
            link.send_feed(Setup::Restore, since, topic.verb(true), [name]);
        }
        let start = match feed {
            Some(feed) => vec![feed.ring, feed.position],
            None => Vec::from_iter(earliest.map(|time| link.node_time(time))),
        };
        link.send_setup(Setup::Replay(Step::Follow), &command("LISTEN", &start));
        link.listening = Listening::Asked(Vec::new());
    }

    /// Takes the reply to LISTEN. False if the link is unusable.
    pub(super) fn on_follow(&mut self, cx: &Context, at: usize, reply: &[u8]) -> bool {
        let (link, feeds) = (&mut self.links[at], &mut self.feeds);
        let Listening::Asked(missed) = std::mem::take(&mut link.listening) else { return true };
        if reply.starts_with(b"-GAP ") {
            feeds.shards.retain(|feed| feed.shard != link.shard());
            link.send_setup(Setup::Replay(Step::Follow), &command("LISTEN", &[]));
            link.listening = Listening::Asked(Vec::new());
            self.note_gap(cx);
            return true;
        }
        let [ring, position] = Vec::from_iter(frame::elements(reply).filter_map(number))[..] else {
            return false;
        };
        match feeds.of(link) {
            Some(_) => cx.stats.subscriber_resumes.increment(),
            None => feeds.shards.push(Feed::new(link.shard().to_vec(), link.node, ring)),
        }
        let serial = feeds.serial;
        if let Some(feed) = feeds.of(link) {
            missed.into_iter().for_each(|item| feed.add(item));
            (feed.node, feed.position, feed.serial) = (link.node, position, serial);
        }
        feeds.late.retain(|node| *node != link.node);
        feeds.ended.settle(link.shard());
        link.listening = Listening::Yes;
        if self.hears_every_shard(cx) {
            self.feeds.ended = Default::default();
        }
        true
    }

    /// Takes the reply to MISSED. False if the link is unusable.
    pub(super) fn on_missed(&mut self, cx: &Context, reply: &[u8]) -> bool {
        if number(reply) == Some(1) {
            self.note_gap(cx);
        }
        !frame::is_error(reply) || reply.starts_with(b"-NOPERM")
    }

    /// Takes a push with a position.
    pub(super) fn on_feed(&mut self, at: usize, push: &[u8]) {
        match (Item::parse(push), self.feeds.of(&self.links[at]), &mut self.links[at].listening) {
            (Some(item), _, Listening::Asked(missed)) => missed.push(item),
            (Some(item), Some(feed), Listening::Yes) => feed.add(item),
            _ => {}
        }
        self.release_messages();
    }

    /// A message for a new subscription waits for its confirmation.
    fn release_messages(&mut self) {
        loop {
            let Feeds { shards, change, waiting, .. } = &mut self.feeds;
            let is_early = |message: &[u8]| {
                (change.is_some() || waiting.subscribes().next().is_some())
                    && !self.state.subscriptions.wants(message)
                    && super::state::subscription_of(message).is_some_and(|(topic, name)| {
                        change.as_ref().is_some_and(|it| it.subscribes(topic, name))
                            || waiting.has(topic, name)
                    })
            };
            let Some(item) = order::next(shards, |item| !frame::frames(&item.frames).any(is_early))
            else {
                return;
            };
            self.push_messages(&item.frames);
        }
    }

    /// Looks for the shard that a barrier names, and reports a gap if its messages do not come.
    fn await_barrier(&mut self, cx: &Context) {
        let shards = &self.feeds.shards;
        let is_open = |(ring, position): &(u64, u64)| {
            shards.iter().all(|it| it.ring != *ring || it.position < *position)
        };
        let Some((at, (ring, _))) = shards
            .iter()
            .enumerate()
            .find_map(|(at, it)| Some((at, it.barrier().filter(is_open)?)))
        else {
            self.feeds.stuck_since = None;
            return;
        };
        let source = shards.iter().find(|it| it.ring == ring).map(|it| (it.node, it.shard.clone()));
        let listening = || {
            self.links.iter().filter(|link| link.is_listening() && link.health == Health::Serving)
        };
        let is_drained = cx
            .topology
            .masters()
            .iter()
            .all(|master| listening().any(|link| link.node == master.1))
            && source
                .as_ref()
                .is_none_or(|(_, shard)| listening().all(|link| link.shard() != shard));
        if let Some((node, shard)) = source.filter(|_| is_drained) {
            self.follow(cx, node, Some(&shard));
        }
        let since = *self.feeds.stuck_since.get_or_insert(cx.now);
        if self
            .is_due(cx, since + if is_drained { DRAINED_MS } else { cx.settings.hold_timeout_ms })
        {
            self.note_gap(cx);
            self.feeds.shards.get_mut(at).map(Feed::pop);
            self.feeds.stuck_since = None;
            self.is_due(cx, cx.now + 1);
        }
    }

    /// From now on the client gets its messages from the bus, as on a plain cluster.
    pub(super) fn end_feeds(&mut self, cx: &Context) {
        let names = std::mem::take(&mut self.feeds).names;
        self.links
            .iter_mut()
            .filter(|link| link.is_subscriber)
            .for_each(|link| link.stop_listening(cx));
        self.needs_restore = true;
        if !self.state.subscriptions.is_empty() {
            self.note_gap(cx);
        }
        for (topic, name) in names.into_keys() {
            self.add_event_name(topic, &name);
        }
    }
}
