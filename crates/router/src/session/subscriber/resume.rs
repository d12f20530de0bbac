//! Starts a feed, so that it continues where the client's messages have stopped.
//!
//! Invariant: the feed has every wanted name before it listens, so its positions skip nothing. A subscription that the last position
//! does not cover gets the messages since its command reached the router. Clients rely on that without reading the confirmation.

use super::feed::{Feed, Listening, Mirror, Purpose};
use super::order::{Inbox, Ring};
use super::wanted::{Change, Verb};
use super::{Subscriber, precedence};
use crate::command::Topic;
use crate::session::Context;
use crate::session::link::Link;
use std::collections::{BTreeMap, BTreeSet};
use stdx::MonoMs;

/// For each name, the time by the node's clock from which it is owed messages; 0 if that is the ring's position.
type Owed<'a> = BTreeMap<(Topic, &'a [u8]), u64>;

impl Subscriber {
    /// Starts a feed on a link whose node has answered `ROUTER HELLO`.
    pub fn start_feed(&mut self, cx: &Context, link: &Link) {
        let offer = link.offer.as_deref();
        let mirror = match cx.settings.shape.is_cluster() {
            false => Mirror::Nothing,
            true if self.follows_shards(cx) => Mirror::Ring,
            true => Mirror::Events,
        };
        let mut feed = Feed::new(link, mirror, self.wanted.confirmed);
        if mirror == Mirror::Events {
            let purpose =
                |is_required| if is_required { Purpose::Restore } else { Purpose::Attempt };
            for (topic, name, _) in self.wanted.subscriptions() {
                feed.ask_events(Verb::Subscribe(topic), name, purpose);
            }
            return self.feeds.push(feed);
        }
        self.stop_where(cx, |former| former.shard == feed.shard);
        let has_ring = mirror == Mirror::Ring || offer.is_some_and(|it| it.is_sync);
        if has_ring {
            // From here on, logged messages come only with their positions.
            feed.ask(Purpose::Attempt, &["ROUTER", "SUBSCRIBER"], &[]);
        }
        self.feeds.reserve_exact(1);
        self.feeds.push(feed);
        if mirror == Mirror::Nothing {
            self.home = Some(link.id);
            self.place_names(cx);
        }
        if let Some(mut feed) = self.feeds.pop_if(|_| has_ring) {
            self.listen(cx, &mut feed);
            self.feeds.push(feed);
        }
        self.flush();
    }

    /// Whether an unconfirmed change is owed the messages since its arrival. Times are estimates, so that takes a failure.
    fn reaches_back(&self, cx: &Context, feed: &Feed, change: &Change, resumes: bool) -> bool {
        match feed.mirror {
            Mirror::Ring => {
                resumes
                    || change.serial <= self.lost_mirror
                    || cx.failover_at >= Some(change.arrived)
                    || cx.now.since(change.arrived) >= precedence::PUBLISH_MS
            }
            // A change that no master of a group has seen goes before other requests instead.
            _ => feed.has_clock() && change.serial <= self.own.may_have_run,
        }
    }

    /// The names that a shard's former feed has already dropped for an unconfirmed UNSUBSCRIBE.
    fn dropped_names(&self, answered: u64) -> BTreeSet<(Topic, &[u8])> {
        let mut names = BTreeSet::new();
        for change in self.wanted.after(0).take_while(|it| it.serial <= answered) {
            if let (Verb::Unsubscribe(topic), None) = (change.verb, &change.mirror_error) {
                names.extend(self.wanted.lasting_names(change).map(|name| (topic, name)));
            }
        }
        names
    }

    fn listen(&self, cx: &Context, feed: &mut Feed) {
        let inbox = self.inboxes.iter().find(|inbox| inbox.is_of(&feed.shard));
        let (ring, is_shard) = (inbox.and_then(|it| it.ring.as_ref()), feed.mirror == Mirror::Ring);
        for question in self.ended.questions(&feed.shard, |time| feed.node_time(time)) {
            feed.ask_encoded(Purpose::Missed, &question);
        }
        let covered = ring.map_or(0, |ring| ring.serial);
        let since = |feed: &Feed, (serial, arrived): (u64, MonoMs)| match serial <= covered {
            false if feed.has_clock() => feed.node_time(arrived).max(1),
            _ => 0,
        };
        let dropped = self.dropped_names(ring.filter(|_| is_shard).map_or(0, |it| it.answered));
        let (mut owed, mut serial) = (Owed::new(), self.wanted.confirmed);
        // Newest first, because the last time that is given for a name counts.
        for change in self.wanted.after(0).rev() {
            let Verb::Subscribe(topic) = change.verb else { continue };
            let names = Vec::from_iter(change.names().filter(|it| !dropped.contains(&(topic, it))));
            if !names.is_empty() && self.reaches_back(cx, feed, change, ring.is_some()) {
                let since = since(feed, (change.serial, change.arrived));
                match is_shard {
                    true => feed.ask_ring(Purpose::Attempt, since, change.verb, &names),
                    false => feed.ask_own(Purpose::Attempt, change.verb, &names),
                }
                owed.extend(names.into_iter().map(|name| ((topic, name), since)));
                serial = serial.max(change.serial);
            }
        }
        // A group's subscriber lacks a position only between the stages of a move, where it has missed nothing.
        for (topic, name, began) in self.wanted.subscriptions() {
            if (is_shard || ring.is_some()) && !dropped.contains(&(topic, name)) {
                let since = since(feed, began);
                if is_shard {
                    feed.ask_ring(Purpose::Restore, since, Verb::Subscribe(topic), &[name]);
                }
                owed.insert((topic, name), since);
            } else if !is_shard {
                owed.clear();
            }
        }
        if let Some(ring) = ring.filter(|_| is_shard) {
            feed.mirrored = feed.mirrored.max(ring.answered);
            feed.answered = feed.mirrored;
        }
        let words = start(ring.zip(inbox.map(|it| it.position)), &owed, is_shard);
        let words = Vec::from_iter(words.iter().map(Vec::as_slice));
        feed.ask(Purpose::Listen { serial }, &["ROUTER", "LISTEN"], &words);
        feed.listening = Listening::Asked(Inbox::default());
    }
}

/// The arguments of LISTEN. A node tells no positions to a link without subscriptions, so a position that covers none may be stale.
fn start(place: Option<(&Ring, u64)>, owed: &Owed<'_>, is_shard: bool) -> Vec<Vec<u8>> {
    let numbers = match (owed.values().min(), place) {
        (None, _) => vec![],
        (Some(0), Some((ring, position))) => vec![ring.id, position],
        (Some(&earliest), _) if is_shard => vec![earliest],
        (Some(_), _) => vec![0, 0],
    };
    let word = |number: &u64| number.to_string().into_bytes();
    let times = owed.iter().filter(|(_, since)| !is_shard && **since > 0);
    let times = times
        .flat_map(|((topic, name), since)| [word(since), topic.verb(true).into(), name.to_vec()]);
    numbers.iter().map(word).chain(times).collect()
}
