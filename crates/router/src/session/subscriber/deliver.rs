//! Writes messages and confirmations for the client, in an order that one server could have chosen.

use super::ended::{Seen, Unsubscribed};
use super::feed::{Mirror, Purpose};
use super::order::{self, Item};
use super::wanted::{Change, Entry, Verb, Wanted};
use super::{Gap, Subscriber};
use crate::buffer::Buffer;
use crate::command::Topic;
use crate::frame;
use crate::session::Context;
use crate::session::identity::INVALIDATIONS;
use resp::Protocol;

/// The subscription that a message is for.
fn subscription_of(message: &[u8]) -> (Topic, &[u8]) {
    let mut words = frame::elements(message).filter_map(frame::string);
    let topic = match words.next() {
        Some(b"pmessage") => Topic::Pattern,
        Some(b"smessage") => Topic::Shard,
        _ => Topic::Channel,
    };
    (topic, words.next().unwrap_or_default())
}

/// Whether a message belongs to a SUBSCRIBE that is still unconfirmed.
fn is_early(wanted: &Wanted, item: &Item) -> bool {
    let awaits = |entry: &Entry| {
        entry.subscribed_by > wanted.confirmed
            && (entry.began.is_none() || entry.subscribed_by <= item.serial)
    };
    // A message that waited for a later SUBSCRIBE would hold up those behind it, until their own subscriptions had ended.
    let may_have_caused = |topic: Topic, name: &[u8], entry: &Entry| {
        item.horizon.is_none_or(|horizon| {
            let mut earlier = wanted.after(0).take_while(|it| it.serial <= horizon);
            entry.subscribed_by <= horizon
                || earlier
                    .any(|it| it.verb == Verb::Subscribe(topic) && it.names().any(|it| it == name))
        })
    };
    let mut names = frame::frames(&item.frames).map(subscription_of);
    !wanted.changes.is_empty()
        && names.any(|(topic, name)| {
            wanted.get(topic, name).is_some_and(|it| awaits(it) && may_have_caused(topic, name, it))
        })
}

impl Subscriber {
    /// Writes what is due. `turn` is the request whose reply comes next. True if that has confirmed a change.
    pub fn deliver(
        &mut self,
        cx: &Context,
        turn: usize,
        protocol: Protocol,
        out: &mut Buffer,
    ) -> bool {
        let before = self.wanted.confirmed;
        while !self.has_halted {
            self.deliver_messages(protocol, out);
            match self.wanted.changes.front() {
                Some(change) if change.request == turn && self.is_decided(cx, change) => {
                    self.confirm(cx, protocol, out)
                }
                _ => break,
            }
        }
        while self.claims.pop_front_if(|claim| claim.0 <= self.wanted.confirmed).is_some() {}
        self.flush();
        before < self.wanted.confirmed
    }

    fn deliver_messages(&mut self, protocol: Protocol, out: &mut Buffer) {
        while let Some(item) = order::next(&mut self.inboxes, |it| !is_early(&self.wanted, it)) {
            for message in frame::frames(&item.frames) {
                let (topic, name) = subscription_of(message);
                // With REDIRECT, a node sends invalidations to a subscriber of any channel.
                if self.has(topic, name) || (name == INVALIDATIONS && !self.is_empty()) {
                    out.extend(if protocol == Protocol::Resp3 { b">" } else { b"*" });
                    out.extend(&message[1..]);
                }
            }
        }
    }

    fn is_decided(&self, cx: &Context, change: &Change) -> bool {
        if self.own.sent < change.serial || change.unanswered > 0 {
            return false;
        }
        if !self.follows_shards(cx) {
            return !self.lacks_events(cx, change);
        }
        // Messages that wait behind a barrier precede an UNSUBSCRIBE too.
        let is_held = matches!(change.verb, Verb::Unsubscribe(_))
            && order::open_barrier(&self.inboxes).is_some();
        !is_held && self.awaited_shards(cx, change.serial).next().is_none()
    }

    fn confirm(&mut self, cx: &Context, protocol: Protocol, out: &mut Buffer) {
        let lacks_shard = self.follows_shards(cx) && !self.hears_every_shard(cx);
        let change = &mut self.wanted.changes[0];
        match (change.verb, &change.error) {
            (Verb::Subscribe(_), None) => change.error = change.mirror_error.clone(),
            (Verb::Unsubscribe(topic), None) if lacks_shard => self.remember_ended(cx, topic),
            _ => {}
        }
        let Some(change) = self.wanted.confirm(protocol, out.tail()) else { return };
        let Some(topic) = change.verb.topic() else { return };
        let has_failed = change.error.is_some() || change.mirror_error.is_some();
        let mut has_lost_mirror = false;
        for name in change.names() {
            if let Some(entry) = self.wanted.forget(topic, name) {
                self.clean_up(topic, name, &entry, has_failed);
            } else if let Some(entry) = self.wanted.get(topic, name).filter(|it| it.began.is_some())
            {
                self.own.has_unplaced |= entry.link.is_none();
                has_lost_mirror |= change.verb == Verb::Unsubscribe(topic) && change.is_mirrored;
            }
        }
        // A shard has ended a subscription that the client keeps, because its own command has failed.
        if has_lost_mirror {
            self.report_gap(cx, Gap::Uncovered);
        }
    }

    /// Ends what nodes may still have of a name that the client does not have. After a failed change, some may have run it.
    fn clean_up(&mut self, topic: Topic, name: &[u8], entry: &Entry, has_failed: bool) {
        let verb = Verb::Unsubscribe(topic);
        for feed in self.feeds.iter_mut().filter(|feed| !feed.has_ended) {
            if has_failed && entry.was_accepted && entry.link == Some(feed.link) {
                feed.ask_own(Purpose::Attempt, verb, &[name]);
            }
            match feed.mirror {
                Mirror::Events => feed.ask_events(verb, name, |_| Purpose::Attempt),
                Mirror::Ring if has_failed => feed.ask_ring(Purpose::Attempt, 0, verb, &[name]),
                _ => {}
            }
        }
    }

    /// The oldest change is an UNSUBSCRIBE that some shard may not have answered.
    fn remember_ended(&mut self, cx: &Context, topic: Topic) {
        let change = &self.wanted.changes[0];
        let began = |name: &[u8]| Some(self.wanted.get(topic, name)?.began?.1);
        let Some(since) = change.names().filter_map(began).min() else { return };
        let names = change.names().filter(|it| began(it).is_some()).map(<[u8]>::to_vec).collect();
        let seen = self.inboxes.iter().filter_map(|inbox| {
            let ring = inbox.ring.as_ref()?;
            let is_whole = ring.answered >= change.serial;
            Some((
                ring.shard.clone(),
                if is_whole { Seen::All } else { Seen::UpTo(ring.id, inbox.position) },
            ))
        });
        self.ended.add(Unsubscribed { topic, names, since, until: cx.now, seen: seen.collect() });
    }
}
