//! Keeps a feed on every master that matters, and sends the client's changes there.
//!
//! A confirmation waits for every shard, so that PUBLISH counts the subscriber from then on, and UNSUBSCRIBE and PING follow the
//! messages that were published before them. A shard that stays silent loses its feed, and catches up on the next one.
//!
//! The client's own SUBSCRIBE, which PUBSUB counts, waits for the other shards too. So whoever has counted a subscriber can reach it.

use super::feed::{Feed, Listening, Mirror, Purpose};
use super::wanted::{Change, TOPICS, Verb, Wanted, may_be_notified};
use super::{Action, Gap, Subscriber};
use crate::command::Topic;
use crate::session::link::{Health, Link};
use crate::session::{Alarm, Context};
use std::net::SocketAddr;
use stdx::MonoMs;

/// How long a change waits for a silent shard. That outlasts the failover after a crash.
const SILENCE_MS: u64 = 1000;
/// How long a barrier waits for a shard that has no slots left. Its machines are about to become spares.
const DRAINED_MS: u64 = 5000;
/// The most names in a command that restores subscriptions.
const RESTORED_NAMES_MAX: usize = 256;

/// How far the client's own commands have come. The fields with a `u64` are serial numbers of changes.
#[derive(Default)]
pub struct Own {
    pub sent: u64,
    /// Counts the rewinds. Answers from earlier rounds decide nothing.
    pub round: u32,
    /// Up to here, changes are sent late or again.
    repeated: u64,
    /// Up to here, changes were sent on a link that has been lost.
    pub may_have_run: u64,
    /// A confirmed name may be on no link.
    pub has_unplaced: bool,
    /// After a refusal, when changes are sent again, and when such names are.
    pub send_at: MonoMs,
    pub place_at: MonoMs,
}

impl Own {
    /// Has all unconfirmed changes sent again.
    pub fn rewind(&mut self, wanted: &Wanted, may_have_run: bool) {
        if may_have_run {
            self.may_have_run = self.may_have_run.max(self.sent);
        }
        (self.sent, self.repeated) = (wanted.confirmed, wanted.last());
        self.round = self.round.wrapping_add(1);
    }
}

/// The owner of a name's slot. The outer `None` says that the name has no slot, and lives on the home link.
fn owner(cx: &Context, topic: Option<Topic>, name: &[u8]) -> Option<Option<SocketAddr>> {
    let has_slot = topic == Some(Topic::Shard) && cx.settings.shape.is_cluster();
    has_slot.then(|| cx.topology.owner(stdx::key_hash_slot(name)))
}

/// The feed on this master. Without one, it asks for a link.
fn feed_on(feeds: &[Feed], actions: &mut Vec<Action>, node: Option<SocketAddr>) -> Option<usize> {
    let node = node?;
    let at = feeds.iter().position(|feed| feed.node == node && !feed.has_ended);
    if at.is_none() && !actions.iter().any(|it| matches!(it, Action::Open(other) if *other == node))
    {
        actions.push(Action::Open(node));
    }
    at
}

impl Subscriber {
    /// Whether [`Subscriber::advance`] needs a link for the client's own subscriptions.
    pub fn needs_home(&self) -> bool {
        self.home.is_none() && self.is_active()
    }

    /// Whether the oldest change waits for a master to become available.
    pub fn is_held(&self, cx: &Context, links: &[Link]) -> bool {
        let is_connecting = |link: &Link| Some(link.id) == self.home && !link.has_served;
        self.wanted.changes.front().is_some_and(|change| {
            (self.own.sent < change.serial && !self.awaits_mirrors(cx, change))
                || links.iter().any(is_connecting)
                || (!self.follows_shards(cx) && self.lacks_events(cx, change))
        })
    }

    /// Does all that is possible now. While the session is not reading its links, their silence means nothing.
    pub fn advance(
        &mut self,
        cx: &Context,
        links: &[Link],
        home: Option<u32>,
        is_reading: bool,
        alarm: &mut Alarm,
    ) {
        if !self.is_active() {
            self.rest();
            if self.ended.is_empty() {
                return;
            }
        }
        self.claim_precedence(cx);
        self.follow_masters(cx, links);
        self.home = self.home.or(home.filter(|link| self.feed(*link).is_some()));
        if self.own.has_unplaced && alarm.is_due(cx, self.own.place_at) {
            self.place_names(cx);
        }
        if self.is_changing() && !cx.topology.is_paused() {
            self.mirror_changes();
            self.give_up_on_silence(cx, links, alarm);
            if alarm.is_due(cx, self.own.send_at) {
                while self.send_own(cx).is_some() {}
            }
        }
        self.stuck_since.take_if(|_| !is_reading);
        self.await_barrier(cx, links, alarm);
        self.flush();
    }

    pub(super) fn flush(&mut self) {
        self.actions.extend(self.feeds.iter_mut().filter_map(Feed::flush));
    }

    /// Without subscriptions, only the feeds that listen are worth keeping. The next SUBSCRIBE asks the other nodes for positions again.
    fn rest(&mut self) {
        self.feeds.retain(|feed| feed.has_positions() || !feed.questions.is_empty());
        self.inboxes.retain_mut(|inbox| {
            while inbox.pop().is_some() {}
            self.feeds.iter().any(|feed| !feed.has_ended && inbox.is_of(&feed.shard))
        });
        (self.home, self.stuck_since) = (None, None);
    }

    fn lacks_feed(&self, link: &Link) -> bool {
        matches!(link.health, Health::Serving | Health::Suspect { .. })
            && !link.lacks_state
            && self.feeds.iter().all(|feed| feed.link != link.id)
    }

    fn follow_masters(&mut self, cx: &Context, links: &[Link]) {
        for link in links {
            // A former master must not take its shard's feed from the successor.
            let is_current = || cx.topology.live_masters().any(|node| node == link.node);
            if self.lacks_feed(link) && (!self.follows_shards(cx) || is_current()) {
                self.start_feed(cx, link);
            }
        }
        if self.follows_shards(cx) || (cx.settings.shape.is_cluster() && self.hears_events()) {
            for node in cx.topology.live_masters() {
                feed_on(&self.feeds, &mut self.actions, Some(node));
            }
        }
        // No count asks a drained shard, so the client's own subscriptions leave it as soon as it owes no message.
        if self.follows_shards(cx) && self.hears_every_shard(cx) {
            for feed in self.feeds.iter_mut().filter(|it| it.has_own && it.follows_shard()) {
                if !(feed.has_ended || cx.topology.is_master(feed.node))
                    && feed.questions.is_empty()
                {
                    feed.ask_ring(Purpose::Last, 0, Verb::Ping, &[]);
                }
            }
        }
    }

    fn index_of(&self, link: Option<u32>) -> Option<usize> {
        self.feeds.iter().position(|feed| Some(feed.link) == link)
    }

    /// Subscribes again to the confirmed names that are on no link.
    pub(super) fn place_names(&mut self, cx: &Context) {
        let (home, sent) = (self.index_of(self.home), self.wanted.confirmed + 1..=self.own.sent);
        self.own.has_unplaced = false;
        for topic in TOPICS {
            let (verb, mut at_home) = (Verb::Subscribe(topic), Vec::new());
            for (name, entry) in self.wanted.entries_mut(topic) {
                if entry.link.is_some()
                    || entry.began.is_none()
                    || sent.contains(&entry.unsubscribed_by)
                {
                    continue;
                }
                let owner = owner(cx, Some(topic), name);
                let at = owner.map_or(home, |node| feed_on(&self.feeds, &mut self.actions, node));
                entry.link = at.map(|at| self.feeds[at].link);
                match (at, owner) {
                    (None, _) => self.own.has_unplaced = true,
                    (Some(at), Some(_)) => self.feeds[at].ask_own(Purpose::Restore, verb, &[name]),
                    (Some(_), None) => at_home.push(&name[..]),
                }
            }
            for (names, at) in at_home.chunks(RESTORED_NAMES_MAX).zip(home.into_iter().cycle()) {
                self.feeds[at].ask_own(Purpose::Restore, verb, names);
            }
        }
    }

    fn mirror_changes(&mut self) {
        for feed in self.feeds.iter_mut().filter(|it| it.mirror != Mirror::Nothing && !it.has_ended)
        {
            for change in self.wanted.after(feed.mirrored) {
                let (serial, verb) = (change.serial, change.verb);
                let purpose =
                    |is_required, is_last| Purpose::Mirror { serial, is_required, is_last };
                let mut names = Vec::from_iter(self.wanted.lasting_names(change));
                match (feed.mirror, verb) {
                    (Mirror::Ring, _) => feed.ask_ring(purpose(true, true), 0, verb, &names),
                    (_, Verb::Subscribe(topic)) => {
                        names.retain(|name| may_be_notified(topic, name));
                        while let Some(name) = names.pop() {
                            feed.ask_events(verb, name, |it| purpose(it, names.is_empty()));
                        }
                    }
                    // Notifications end once the client's own command has succeeded.
                    _ => {}
                }
            }
            feed.mirrored = self.wanted.last();
        }
    }

    /// Whether a SUBSCRIBE or PSUBSCRIBE may still miss the messages of a shard other than its home, whose mirror it follows on one link.
    fn awaits_mirrors(&self, cx: &Context, change: &Change) -> bool {
        let home = self.index_of(self.home).map(|at| self.feeds[at].node);
        matches!(change.verb, Verb::Subscribe(Topic::Channel | Topic::Pattern))
            && self.follows_shards(cx)
            && home.is_some()
            && self.awaited_shards(cx, change.serial).any(|node| Some(node) != home)
    }

    /// Sends the next change as the client's own command. `None` if there is none, or it has to wait for a link or a mirror.
    fn send_own(&mut self, cx: &Context) -> Option<()> {
        let change =
            self.wanted.after(self.own.sent).next().filter(|it| !self.awaits_mirrors(cx, it))?;
        let (serial, verb, mut unused) = (change.serial, change.verb, vec![0xff]);
        let mut names = Vec::from_iter(change.names());
        if let (Verb::Unsubscribe(topic), true) = (verb, serial <= self.own.repeated) {
            names = self.wanted.lasting_names(change).collect();
            // The node still has to allow the command, which without a name would end the subscriptions of later changes.
            while self.wanted.get(topic, &unused).is_some() {
                unused.push(0xff);
            }
            names.extend(names.is_empty().then_some(&unused[..]));
        }
        let mut targets = Vec::new();
        for name in &names {
            let Some(owner) = owner(cx, verb.topic(), name) else { break };
            let placed = self.index_of(self.wanted.get(Topic::Shard, name).and_then(|it| it.link));
            targets.push(placed.or_else(|| feed_on(&self.feeds, &mut self.actions, owner))?);
        }
        let purpose = Purpose::Own { serial, round: self.own.round };
        for (at, name) in targets.iter().zip(&names) {
            self.feeds[*at].ask_own(purpose, verb, &[name]);
        }
        if targets.is_empty() {
            match self.index_of(self.home) {
                Some(at) => {
                    self.feeds[at].ask_own(purpose, verb, &names);
                    targets.push(at);
                }
                // A health check does not wait for one node of a cluster.
                None if verb == Verb::Ping && cx.settings.shape.is_cluster() => {}
                None => return None,
            }
        }
        self.wanted.note_sent(serial, targets.iter().map(|at| self.feeds[*at].link));
        self.own.sent = serial;
        Some(())
    }

    /// Whether a master of a plain cluster has yet to mirror this change.
    pub(super) fn lacks_events(&self, cx: &Context, change: &Change) -> bool {
        let lacks = |node| self.feed_at(node).is_none_or(|feed| feed.answered < change.serial);
        cx.settings.shape.is_cluster()
            && change.adds_events()
            && cx.topology.live_masters().any(lacks)
    }

    /// The shards' masters that this change waits for.
    pub(super) fn awaited_shards(
        &self,
        cx: &Context,
        serial: u64,
    ) -> impl Iterator<Item = SocketAddr> {
        let is_expected = |node: &SocketAddr| {
            self.feed_at(*node).is_none()
                && !self.late.contains(node)
                && cx.silence_ms(*node) < SILENCE_MS
        };
        let owes = move |feed: &&Feed| {
            feed.answered < serial || matches!(feed.listening, Listening::Asked(_))
        };
        let masters = cx.topology.masters().iter().map(|master| master.1);
        self.live_feeds().filter(owes).map(|feed| feed.node).chain(masters.filter(is_expected))
    }

    fn give_up_on_silence(&mut self, cx: &Context, links: &[Link], alarm: &mut Alarm) {
        let Some(change) = self.wanted.changes.front() else { return };
        let is_silent = |node: &SocketAddr| {
            let link = links.iter().find(|it| it.node == *node && self.feed(it.id).is_some());
            let heard_at = link.map_or(change.arrived, |it| it.heard_at.max(change.arrived));
            alarm.is_due(cx, heard_at + SILENCE_MS)
        };
        if self.follows_shards(cx) {
            let silent = Vec::from_iter(self.awaited_shards(cx, change.serial).filter(is_silent));
            self.stop_where(cx, |feed| silent.contains(&feed.node));
            self.late.retain(|node| !silent.contains(node));
            self.late.extend(silent);
        } else if change.verb == Verb::Ping && cx.settings.shape.is_cluster() {
            let home = self.index_of(self.home).map(|at| self.feeds[at].node);
            if home.filter(is_silent).is_some() {
                self.end_ping(None);
            }
        }
    }

    /// If the oldest change is a PING, answers it without its node, perhaps with an error.
    pub fn end_ping(&mut self, error: Option<&[u8]>) -> bool {
        let ping = self.wanted.changes.front_mut().filter(|change| change.verb == Verb::Ping);
        let Some(ping) = ping else { return false };
        (ping.unanswered, ping.error) = (0, error.map(Box::from));
        self.own.sent = self.own.sent.max(ping.serial);
        true
    }

    /// Looks for the shard that a barrier names, and reports a gap if its messages do not come.
    fn await_barrier(&mut self, cx: &Context, links: &[Link], alarm: &mut Alarm) {
        let Some(id) = super::order::open_barrier(&self.inboxes) else {
            self.stuck_since = None;
            return;
        };
        let source = self.inboxes.iter().filter_map(|it| it.ring.as_ref()).find(|it| it.id == id);
        let is_drained = self.hears_every_shard(cx)
            && source.is_none_or(|source| {
                !self.live_feeds().any(|feed| feed.follows_shard() && feed.shard == source.shard)
            });
        if let Some(source) = source.filter(|_| is_drained) {
            let is_source =
                |link: &Link| link.offer.as_ref().is_some_and(|it| it.shard == source.shard);
            match links.iter().find(|link| link.node == source.node) {
                Some(link) if self.lacks_feed(link) && is_source(link) => self.start_feed(cx, link),
                Some(_) => {}
                None => self.actions.push(Action::Open(source.node)),
            }
        }
        let wait_ms = if is_drained { DRAINED_MS } else { cx.settings.hold_timeout_ms };
        if alarm.is_due(cx, *self.stuck_since.get_or_insert(cx.now) + wait_ms) {
            self.report_gap(cx, Gap::Uncovered);
        }
    }
}
