//! The subscriptions that a client has been told of, and its changes that are still unconfirmed.

use crate::command::{Command, Kind, Topic};
use crate::session::state::ENTRY_BYTES;
use hashbrown::HashMap;
use keyspace::{BytesHasher, KeyEvent};
use resp::{Args, Protocol, Reply};
use std::collections::VecDeque;
use stdx::MonoMs;

pub const TOPICS: [Topic; 3] = [Topic::Channel, Topic::Pattern, Topic::Shard];

/// Whether a subscription can match keyspace notifications.
pub fn may_be_notified(topic: Topic, name: &[u8]) -> bool {
    topic != Topic::Shard && KeyEvent::may_match(name, topic == Topic::Pattern)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Subscribe(Topic),
    Unsubscribe(Topic),
    /// Changes nothing. Like a confirmation, its reply follows all earlier messages.
    Ping,
}

impl Verb {
    /// `None` for any other command, and for one with the wrong number of arguments.
    #[inline]
    pub fn of(command: &Command, args: &Args<'_>) -> Option<Verb> {
        match command.kind {
            Kind::Subscribe(topic) if args.len() > 1 => Some(Verb::Subscribe(topic)),
            Kind::Unsubscribe(topic) => Some(Verb::Unsubscribe(topic)),
            _ => (args.len() <= 2 && command.spec.name == "ping").then_some(Verb::Ping),
        }
    }

    pub fn topic(self) -> Option<Topic> {
        match self {
            Verb::Subscribe(topic) | Verb::Unsubscribe(topic) => Some(topic),
            Verb::Ping => None,
        }
    }

    /// The command's name, which is also the first word of its confirmations.
    pub fn word(self) -> &'static str {
        self.topic().map_or("ping", |topic| topic.verb(self == Verb::Subscribe(topic)))
    }
}

/// One command of the client.
pub struct Change {
    pub(super) verb: Verb,
    /// Its arguments. For an UNSUBSCRIBE without any, every name that the client may have by then.
    pub(super) names: Vec<Vec<u8>>,
    is_for_all: bool,
    /// CLIENT REPLY suppresses its reply, unless that is a confirmation.
    is_silent: bool,
    /// The request that keeps its place in the session's queue.
    pub(super) request: usize,
    /// Counts the changes from 1.
    pub(super) serial: u64,
    pub(super) arrived: MonoMs,
    /// How many replies to the client's own command are still to come.
    pub(super) unanswered: usize,
    /// The error among them.
    pub(super) error: Option<Box<[u8]>>,
    /// The error of a master that was to mirror it.
    pub(super) mirror_error: Option<Box<[u8]>>,
    /// Some master has mirrored it.
    pub(super) is_mirrored: bool,
}

impl Change {
    pub fn new(verb: Verb, args: &Args<'_>, request: usize, is_silent: bool, now: MonoMs) -> Self {
        Change {
            verb,
            names: args.tail(1).iter().map(<[u8]>::to_vec).collect(),
            is_for_all: args.len() == 1,
            is_silent,
            request,
            serial: 0,
            arrived: now,
            unanswered: 0,
            error: None,
            mirror_error: None,
            is_mirrored: false,
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.names.iter().map(Vec::as_slice)
    }

    /// Whether it subscribes to something that can match keyspace notifications.
    pub fn adds_events(&self) -> bool {
        matches!(self.verb, Verb::Subscribe(topic) if self.names().any(|it| may_be_notified(topic, it)))
    }

    fn bytes(&self) -> usize {
        size_of::<Change>() + self.names().map(|it| it.len() + size_of::<Vec<u8>>()).sum::<usize>()
    }
}

/// A name that is confirmed, or that an unconfirmed change subscribes to.
#[derive(Default)]
pub struct Entry {
    /// If it is confirmed, the serial number and the arrival of its SUBSCRIBE.
    pub began: Option<(u64, MonoMs)>,
    /// The serial numbers of the last changes that name it.
    pub subscribed_by: u64,
    pub unsubscribed_by: u64,
    /// The link on which the client's own subscription was sent.
    pub link: Option<u32>,
    /// A node has accepted the client's own subscription.
    pub was_accepted: bool,
}

#[derive(Default)]
pub struct Wanted {
    names: [HashMap<Vec<u8>, Entry, BytesHasher>; 3],
    /// The confirmed names of each topic.
    counts: [usize; 3],
    /// The entries that can match keyspace notifications.
    event_names: usize,
    /// The serial number of the last change that has its reply.
    pub confirmed: u64,
    pub changes: VecDeque<Change>,
    pub name_bytes: usize,
    pub change_bytes: usize,
}

impl Wanted {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.counts == [0; 3]
    }

    /// The subscriptions as a confirmation counts them: channels and patterns together, and shard channels apart.
    pub fn count(&self, topic: Topic) -> usize {
        let [channels, patterns, shard_channels] = self.counts;
        if topic == Topic::Shard { shard_channels } else { channels + patterns }
    }

    pub fn hears_events(&self) -> bool {
        self.event_names > 0
    }

    pub fn has_confirmed_events(&self) -> bool {
        self.hears_events() && self.subscriptions().any(|it| may_be_notified(it.0, it.1))
    }

    /// The serial number of the newest change.
    pub fn last(&self) -> u64 {
        self.confirmed + self.changes.len() as u64
    }

    /// The unconfirmed changes after this serial number.
    pub fn after(&self, serial: u64) -> impl DoubleEndedIterator<Item = &Change> {
        self.changes.range(serial.saturating_sub(self.confirmed) as usize..)
    }

    pub fn change_mut(&mut self, serial: u64) -> Option<&mut Change> {
        self.changes.get_mut(serial.checked_sub(self.confirmed + 1)? as usize)
    }

    pub fn get(&self, topic: Topic, name: &[u8]) -> Option<&Entry> {
        self.names[topic as usize].get(name)
    }

    pub fn get_mut(&mut self, topic: Topic, name: &[u8]) -> Option<&mut Entry> {
        self.names[topic as usize].get_mut(name)
    }

    pub fn entries_mut(&mut self, topic: Topic) -> impl Iterator<Item = (&Vec<u8>, &mut Entry)> {
        self.names[topic as usize].iter_mut()
    }

    /// The confirmed names, each with [`Entry::began`].
    pub fn subscriptions(&self) -> impl Iterator<Item = (Topic, &[u8], (u64, MonoMs))> {
        TOPICS.into_iter().zip(&self.names).flat_map(|(topic, names)| {
            names.iter().filter_map(move |(name, it)| Some((topic, &name[..], it.began?)))
        })
    }

    /// The names to send for a change that is sent late or again. An UNSUBSCRIBE then leaves out what a later change wants, whose
    /// messages must not pause now.
    pub fn lasting_names<'a>(&'a self, change: &'a Change) -> impl Iterator<Item = &'a [u8]> {
        change.names().filter(|name| match change.verb {
            Verb::Unsubscribe(topic) => {
                self.get(topic, name).is_none_or(|it| it.subscribed_by < change.serial)
            }
            _ => true,
        })
    }

    /// A change has been sent as the client's own command: on one link, or on one for each name.
    pub fn note_sent(&mut self, serial: u64, links: impl ExactSizeIterator<Item = u32> + Clone) {
        let change = &mut self.changes[(serial - self.confirmed - 1) as usize];
        (change.unanswered, change.error) = (links.len(), None);
        let Verb::Subscribe(topic) = change.verb else { return };
        for (name, link) in change.names.iter().zip(links.cycle()) {
            if let Some(entry) = self.names[topic as usize].get_mut(name) {
                entry.link = Some(link);
            }
        }
    }

    /// The confirmed names that no change is about to end, each with the link that has it.
    pub fn placements(&self) -> impl Iterator<Item = (Topic, &[u8], Option<u32>)> {
        TOPICS.into_iter().zip(&self.names).flat_map(|(topic, names)| {
            let lasts = |it: &Entry| it.began.is_some() && it.unsubscribed_by <= self.confirmed;
            names
                .iter()
                .filter(move |it| lasts(it.1))
                .map(move |(name, it)| (topic, &name[..], it.link))
        })
    }

    /// Forgets what was sent on this link. True if that includes a confirmed name.
    pub fn unplace(&mut self, link: u32) -> bool {
        let mut had_names = false;
        for entry in self.names.iter_mut().flat_map(HashMap::values_mut) {
            had_names |= entry.link.take_if(|it| *it == link).is_some() && entry.began.is_some();
        }
        had_names
    }

    pub fn clear(&mut self) {
        *self = Wanted { confirmed: self.last(), ..Wanted::default() };
    }

    pub fn add(&mut self, mut change: Change) {
        change.serial = self.last() + 1;
        match change.verb {
            Verb::Subscribe(topic) => {
                for name in &change.names {
                    let entry = self.names[topic as usize].entry(name.clone());
                    let entry = entry.or_insert_with(|| {
                        self.name_bytes += name.len() + ENTRY_BYTES;
                        self.event_names += usize::from(may_be_notified(topic, name));
                        Entry::default()
                    });
                    entry.subscribed_by = change.serial;
                }
            }
            Verb::Unsubscribe(topic) => {
                if change.is_for_all {
                    change.names = self.names[topic as usize].keys().cloned().collect();
                    // The order in which a node confirms them.
                    change.names.sort_unstable();
                }
                for name in &change.names {
                    if let Some(entry) = self.get_mut(topic, name) {
                        entry.unsubscribed_by = change.serial;
                    }
                }
            }
            Verb::Ping => {}
        }
        self.change_bytes += change.bytes();
        self.changes.push_back(change);
    }

    /// Applies the oldest change unless it has an error, and writes its reply. [`Wanted::forget`] must follow for each of its names.
    pub fn confirm(&mut self, protocol: Protocol, out: &mut Vec<u8>) -> Option<Change> {
        let change = self.changes.pop_front()?;
        (self.confirmed, self.change_bytes) = (change.serial, self.change_bytes - change.bytes());
        let mut reply = Reply::new(protocol);
        match (&change.error, change.verb.topic()) {
            (None, Some(topic)) => self.apply(&change, topic, &mut reply),
            _ if change.is_silent => {}
            (Some(error), _) => out.extend_from_slice(error),
            (None, None) => match change.names().next() {
                text if protocol == Protocol::Resp2 && !self.is_empty() => {
                    reply.array(2);
                    reply.bulk(b"pong");
                    reply.bulk(text.unwrap_or_default());
                }
                Some(text) => reply.bulk(text),
                None => out.extend_from_slice(b"+PONG\r\n"),
            },
        }
        out.extend_from_slice(reply.bytes());
        Some(change)
    }

    fn apply(&mut self, change: &Change, topic: Topic, reply: &mut Reply) {
        let subscribes = change.verb == Verb::Subscribe(topic);
        for name in change.names() {
            match self.get_mut(topic, name).filter(|it| it.began.is_some() != subscribes) {
                Some(entry) => {
                    entry.began = subscribes.then_some((change.serial, change.arrived));
                    let count = &mut self.counts[topic as usize];
                    *count = if subscribes { *count + 1 } else { *count - 1 };
                }
                None if change.is_for_all => continue,
                None => {}
            }
            write_confirmation(reply, change.verb, Some(name), self.count(topic));
        }
        if reply.is_empty() {
            write_confirmation(reply, change.verb, None, self.count(topic));
        }
    }

    /// Removes a name's entry if it is neither confirmed nor wanted by a later change.
    pub fn forget(&mut self, topic: Topic, name: &[u8]) -> Option<Entry> {
        self.get(topic, name)
            .filter(|it| it.began.is_none() && it.subscribed_by <= self.confirmed)?;
        self.name_bytes -= name.len() + ENTRY_BYTES;
        self.event_names -= usize::from(may_be_notified(topic, name));
        let names = &mut self.names[topic as usize];
        if names.len() * 8 < names.capacity() {
            names.shrink_to(names.len() * 2);
        }
        names.remove(name)
    }
}

fn write_confirmation(reply: &mut Reply, verb: Verb, name: Option<&[u8]>, count: usize) {
    reply.push(3);
    reply.bulk(verb.word().as_bytes());
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.count(count);
}
