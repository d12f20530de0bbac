//! Takes a change of subscriptions to every shard, before the client's own command goes to its home node.
//!
//! So PUBLISH counts a subscriber from its confirmation on, and UNSUBSCRIBE and PING follow the messages that were published before them.
//! A shard that does not answer in time loses its link, and catches up on the next.

use super::ended::{Seen, Unsubscribed};
use super::{Link, Listening};
use crate::command::{Command, Kind, Topic};
use crate::session::lease::{Replay, Step};
use crate::session::setup::Setup;
use crate::session::{Context, Session};
use resp::Args;
use stdx::MonoMs;

/// How long a change waits for a silent shard. That outlasts the failover after a crash.
const SILENCE_MS: u64 = 1000;

pub struct Change {
    /// `None` for PING. Otherwise also whether the command subscribes.
    topic: Option<(Topic, bool)>,
    names: Vec<Vec<u8>>,
    began: MonoMs,
    /// From when silence counts.
    pub active_at: MonoMs,
    /// The IDs of links.
    asked: Vec<u32>,
    answered: Vec<u32>,
    /// A shard has denied the permission.
    is_denied: bool,
}

impl Change {
    pub fn subscribes(&self, topic: Topic, name: &[u8]) -> bool {
        self.topic == Some((topic, true)) && self.names.iter().any(|it| it == name)
    }
}

impl Session {
    /// False if the command has to stay in the input for now.
    pub(in crate::session) fn prepare_feeds(
        &mut self,
        cx: &Context,
        command: &Command,
        args: &Args<'_>,
    ) -> bool {
        let topic = match command.kind {
            Kind::Subscribe(topic) if args.len() > 1 => Some((topic, true)),
            _ if self.feeds.names.is_empty() => return true,
            Kind::Unsubscribe(topic) => Some((topic, false)),
            _ if command.spec.name == "ping" => None,
            _ => return true,
        };
        if self.needs_login()
            || self.state.transaction.is_some()
            || cx.settings.replay == Replay::No
        {
            return true;
        }
        self.feeds.is_on |=
            self.state.subscriptions.is_empty() && !self.links.iter().any(Link::lacks_ring);
        if !self.feeds.is_on || !self.queue.is_empty() {
            return !self.feeds.is_on;
        }
        self.feeds.change.get_or_insert_with(|| {
            let mut names = match topic {
                Some((topic, _)) if args.len() == 1 => {
                    self.state.subscriptions.of(topic).keys().cloned().collect()
                }
                Some(_) => args.tail(1).iter().map(<[u8]>::to_vec).collect(),
                None => Vec::new(),
            };
            if let Some((topic, false)) = topic {
                names.retain(|name: &Vec<u8>| !self.feeds.waiting.has(topic, name));
            }
            let (asked, answered, is_denied) = Default::default();
            Box::new(Change {
                topic,
                names,
                began: self.feeds.waiting.arrival().unwrap_or(cx.now),
                active_at: cx.now,
                asked,
                answered,
                is_denied,
            })
        });
        self.tend_feeds(cx);
        let Some(mut change) = self.feeds.change.take() else { return true };
        let is_done = self.spread_change(cx, &mut change);
        if is_done {
            self.commit_change(cx, &change);
        }
        self.feeds.change = (!is_done || topic.is_some()).then_some(change);
        is_done
    }

    /// Asks the links that listen. True once no further answer is worth waiting for.
    fn spread_change(&mut self, cx: &Context, change: &mut Change) -> bool {
        let verb = change.topic.map_or("ping", |(topic, subscribes)| topic.verb(subscribes));
        for link in self
            .links
            .iter_mut()
            .filter(|it| it.is_listening() && !change.answered.contains(&it.id))
        {
            change.active_at = change.active_at.max(link.heard_at);
            if !change.asked.contains(&link.id) {
                change.asked.push(link.id);
                link.send_feed(Setup::Replay(Step::Feed), 0, verb, &change.names);
            }
        }
        let masters = cx.topology.masters().iter().map(|master| master.1);
        let wanted = masters
            .filter(|node| !self.feeds.late.contains(node) && cx.silence_ms(*node) < SILENCE_MS);
        let mut missing = Vec::from_iter(
            wanted.chain(self.links.iter().filter(|it| it.is_listening()).map(|it| it.node)),
        );
        missing.retain(|node| {
            !self.links.iter().any(|it| it.node == *node && change.answered.contains(&it.id))
        });
        // Messages that wait behind a barrier precede an UNSUBSCRIBE too.
        let is_held = matches!(change.topic, Some((_, false))) && self.feeds.stuck_since.is_some();
        let is_done =
            !is_held && (missing.is_empty() || self.is_due(cx, change.active_at + SILENCE_MS));
        self.feeds.late.extend(missing.into_iter().filter(|_| is_done));
        is_done
    }

    fn commit_change(&mut self, cx: &Context, change: &Change) {
        let feeds = &mut self.feeds;
        feeds.serial += 1;
        let serial = feeds.serial;
        for link in &mut self.links {
            match (&link.listening, feeds.of(link)) {
                (Listening::No, _) => {}
                (_, Some(feed)) if change.answered.contains(&link.id) => feed.serial = serial,
                (Listening::Asked(_), _) if change.topic.is_none() => {}
                _ => {
                    // The next change waits for a shard that has come this far, or frequent changes would keep it from catching up.
                    feeds.late.retain(|node| *node != link.node || link.is_listening());
                    link.stop_listening(cx);
                }
            }
        }
        let Some((topic, subscribes)) = change.topic else { return };
        if !subscribes && !self.hears_every_shard(cx) {
            self.remember_ended(cx, topic, change.names.clone());
        }
        let feeds = &mut self.feeds;
        for name in change.names.iter().map(|name| (topic, name.clone())) {
            match subscribes {
                true if change.is_denied => {}
                true => _ = feeds.names.entry(name).or_insert((serial, change.began)),
                false => _ = feeds.names.remove(&name),
            }
        }
    }

    fn remember_ended(&mut self, cx: &Context, topic: Topic, mut names: Vec<Vec<u8>>) {
        let feeds = &mut self.feeds;
        let began = |name: &Vec<u8>| Some(feeds.names.get(&(topic, name.clone()))?.1);
        names.retain(|name| began(name).is_some());
        let Some(since) = names.iter().filter_map(began).min() else { return };
        let seen = feeds.shards.iter().map(|it| match it.serial == feeds.serial {
            true => (it.shard.clone(), Seen::All),
            false => (it.shard.clone(), Seen::UpTo(it.ring, it.position)),
        });
        feeds.ended.add(Unsubscribed { topic, names, since, until: cx.now, seen: seen.collect() });
    }

    /// Takes a shard's reply. False if the link is unusable.
    pub(in crate::session) fn on_feed_changed(&mut self, at: usize, reply: &[u8]) -> bool {
        let is_denied = reply.starts_with(b"-NOPERM");
        let is_answer = is_denied || !crate::frame::is_error(reply);
        if let Some(change) =
            self.feeds.change.as_mut().filter(|_| is_answer && self.links[at].is_listening())
        {
            change.answered.push(self.links[at].id);
            change.is_denied |= is_denied;
        }
        is_answer
    }

    /// The client's command has its reply. The feeds follow, if the home node has decided otherwise than the shards.
    pub(in crate::session) fn settle_feeds(&mut self, cx: &Context, kind: Kind) {
        if kind == Kind::Reset && self.feeds.is_on && self.state.subscriptions.is_empty() {
            self.feeds.names.clear();
            return self.end_feeds(cx);
        }
        let Some(Change { topic: Some((topic, _)), names, .. }) =
            self.feeds.change.take().map(|it| *it)
        else {
            return;
        };
        for name in names.into_iter().map(|name| (topic, name)) {
            match (
                self.state.subscriptions.of(topic).contains_key(&name.1),
                self.feeds.names.contains_key(&name),
            ) {
                (false, true) => _ = self.feeds.names.remove(&name),
                (true, false) => {
                    self.feeds.names.insert(name, (self.feeds.serial, cx.now));
                    self.note_gap(cx);
                }
                _ => continue,
            }
            self.links
                .iter_mut()
                .filter(|link| link.is_subscriber)
                .for_each(|link| link.stop_listening(cx));
        }
    }
}
