//! Channels, patterns, shard channels, and who listens.
//!
//! Publishing finds the listeners under one lock and leaves the encoded message in the mailbox of
//! each listener's worker. Shard channels have names of their own, and no pattern matches them. What is
//! published on another node of a cluster comes from the driver of its bus.

use crate::access::Access;
use crate::base::mailbox::{Mailbox, Message};
use crate::base::{Base, lock};
use crate::clients::info::ClientInfo;
use hashbrown::HashMap;
use resp::{Protocol, Reply};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use structures::hash::BytesHasher;

/// What confirms a subscription and its end, by topic.
pub(crate) const WORDS: [(&str, &str); 3] =
    [("subscribe", "unsubscribe"), ("psubscribe", "punsubscribe"), ("ssubscribe", "sunsubscribe")];

type Listeners = BTreeMap<u64, Arc<ClientInfo>>;
type Table = HashMap<Vec<u8>, Listeners, BytesHasher>;

/// What a subscription is to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// A channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
    /// A shard channel.
    Shard,
}

#[derive(Default)]
struct Tables {
    channels: Table,
    patterns: Table,
    shards: Table,
}

impl Tables {
    fn of(&mut self, topic: Topic) -> &mut Table {
        match topic {
            Topic::Channel => &mut self.channels,
            Topic::Pattern => &mut self.patterns,
            Topic::Shard => &mut self.shards,
        }
    }

    fn len(&self) -> usize {
        self.channels.len() + self.patterns.len() + self.shards.len()
    }
}

/// Which listeners a message is sent to. A router's subscriber gets a logged message later, with its number; see [`crate::exec::replay`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    All,
    Unnumbered,
    Numbered(u64),
    /// A keyspace event as this node sees it, which a router that names its database does not want.
    Unrouted,
    /// One as the router's client sees it. It is a push in any protocol.
    Routed,
}

impl Audience {
    fn includes(self, client: &ClientInfo) -> bool {
        match self {
            Audience::All | Audience::Routed => true,
            Audience::Unrouted => client.databases.database().is_none(),
            Audience::Unnumbered => !client.router.is_subscriber(),
            Audience::Numbered(_) => client.router.is_listening(),
        }
    }

    fn push_of(self, frames: Reply) -> Vec<u8> {
        match self {
            Audience::Numbered(number) => replay::wrap(number, frames.bytes()),
            Audience::Routed => {
                let mut push = Reply::new(Protocol::Resp3);
                push.push(2);
                push.text("event");
                push.bulk(frames.bytes());
                push.into_bytes()
            }
            _ => frames.into_bytes(),
        }
    }
}

/// Something published.
pub(crate) struct Event<'a> {
    pub shard: bool,
    pub channel: &'a [u8],
    pub message: &'a [u8],
}

impl Event<'_> {
    /// As a listener to the channel, or to a pattern, hears it.
    pub(crate) fn encode(&self, pattern: Option<&[u8]>, reply: &mut Reply) {
        match pattern {
            None => {
                reply.push(3);
                reply.text(if self.shard { "smessage" } else { "message" });
            }
            Some(pattern) => {
                reply.push(4);
                reply.bulk(b"pmessage");
                reply.bulk(pattern);
            }
        }
        reply.bulk(self.channel);
        reply.bulk(self.message);
    }

    /// Sends it to the listeners of its channel, encoded once for each protocol version; returns how
    /// many they are.
    fn to_all<'m>(
        &self,
        listeners: &Listeners,
        audience: Audience,
        mailbox: impl Fn(usize) -> Option<&'m Mailbox>,
        own: u64,
        own_out: &mut Vec<u8>,
    ) -> usize {
        let mut groups: BTreeMap<(usize, bool), Vec<u64>> = BTreeMap::new();
        for client in listeners.values().filter(|client| audience.includes(client)) {
            if client.id == own {
                let mut reply = Reply::new(client.protocol());
                self.encode(None, &mut reply);
                own_out.extend_from_slice(reply.bytes());
            } else {
                let third = client.protocol() == Protocol::Resp3;
                groups.entry((client.worker(), third)).or_default().push(client.id);
            }
        }
        let mut encoded: [Option<Arc<[u8]>>; 2] = [None, None];
        for ((worker, third), clients) in groups {
            let bytes = encoded[usize::from(third)].get_or_insert_with(|| {
                let protocol = if third { Protocol::Resp3 } else { Protocol::Resp2 };
                let mut reply = Reply::new(protocol);
                self.encode(None, &mut reply);
                audience.push_of(reply).into()
            });
            if let Some(mailbox) = mailbox(worker) {
                mailbox.send(Message::PushAll { clients, bytes: Arc::clone(bytes) });
            }
        }
        listeners.len()
    }
}

/// Behind a router, a group of machines is one server. So only a pattern that names the sentinels' channels matches them there.
fn is_hidden(access: &Access, client: &ClientInfo, pattern: &[u8], channel: &[u8]) -> bool {
    channel.starts_with(b"__sentinel__:")
        && !pattern.starts_with(b"__sentinel")
        && client.is_router.load(Ordering::Relaxed)
        && access.is_machine()
}

/// All subscriptions of this node.
pub struct PubSub {
    base: Arc<Base>,
    access: Arc<Access>,
    tables: Mutex<Tables>,
    /// Channels and patterns that somebody listens to: publishing to nobody costs one load.
    count: AtomicUsize,
}

impl PubSub {
    pub(crate) fn new(base: &Arc<Base>, access: &Arc<Access>) -> PubSub {
        let (tables, count) = Default::default();
        PubSub { base: Arc::clone(base), access: Arc::clone(access), tables, count }
    }

    /// Subscribes; false if it was before.
    pub fn subscribe(&self, topic: Topic, name: &[u8], client: &Arc<ClientInfo>) -> bool {
        let mut tables = lock(&self.tables);
        let listeners = tables.of(topic).entry(name.to_vec()).or_default();
        let fresh = listeners.insert(client.id, Arc::clone(client)).is_none();
        self.count.store(tables.len(), Ordering::Release);
        fresh
    }

    /// Ends a subscription; false if there was none.
    pub fn unsubscribe(&self, topic: Topic, name: &[u8], client: u64) -> bool {
        let mut tables = lock(&self.tables);
        let table = tables.of(topic);
        let Some(listeners) = table.get_mut(name) else { return false };
        let was = listeners.remove(&client).is_some();
        if listeners.is_empty() {
            table.remove(name);
            if table.len() * 8 < table.capacity() {
                table.shrink_to(table.len() * 2);
            }
        }
        self.count.store(tables.len(), Ordering::Release);
        was
    }

    /// Ends all subscriptions to a shard channel; returns whose they were.
    pub fn close_shard_channel(&self, name: &[u8]) -> Vec<Arc<ClientInfo>> {
        let mut tables = lock(&self.tables);
        let listeners = tables.shards.remove(name).unwrap_or_default();
        self.count.store(tables.len(), Ordering::Release);
        listeners.into_values().collect()
    }

    /// True if a message could reach anybody.
    pub fn has_listeners(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// How many copies of a message are made at once. Only without a matching pattern do its receivers share one.
    pub(crate) fn copies(&self, channel: &[u8]) -> usize {
        let tables = lock(&self.tables);
        let matching =
            tables.patterns.iter().filter(|(pattern, _)| stdx::glob_match(pattern, channel, false));
        match matching.map(|(_, listeners)| listeners.len()).sum() {
            0 => 0,
            by_pattern => by_pattern + tables.channels.get(channel).map_or(0, Listeners::len),
        }
    }

    /// Sends a message to all listeners of a channel, or of a shard channel; returns how many there
    /// were. The message for `own`, the connection that publishes, is returned through `own_out` so
    /// that it precedes its reply.
    pub fn publish(
        &self,
        shard: bool,
        channel: &[u8],
        message: &[u8],
        own: u64,
        own_out: &mut Vec<u8>,
    ) -> usize {
        self.publish_to(Audience::All, &Event { shard, channel, message }, own, own_out)
    }

    /// The same for a message from the cluster bus.
    pub fn relay(&self, shard: bool, is_logged: bool, channel: &[u8], message: &[u8]) {
        let audience = if is_logged { Audience::Unnumbered } else { Audience::All };
        self.publish_to(audience, &Event { shard, channel, message }, 0, &mut Vec::new());
    }

    /// The number of subscriptions of an audience that a message matches.
    pub(crate) fn receivers(&self, audience: Audience, event: &Event<'_>) -> usize {
        if !self.has_listeners() {
            return 0;
        }
        let tables = lock(&self.tables);
        let named = if event.shard { &tables.shards } else { &tables.channels };
        let patterns = tables
            .patterns
            .iter()
            .filter(|it| !event.shard && stdx::glob_match(it.0, event.channel, false));
        let all = patterns.map(|it| it.1).chain(named.get(event.channel));
        all.flat_map(Listeners::values).filter(|client| audience.includes(client)).count()
    }

    /// Sends a message to some of the listeners. It still counts them all.
    pub(crate) fn publish_to(
        &self,
        audience: Audience,
        event: &Event<'_>,
        own: u64,
        own_out: &mut Vec<u8>,
    ) -> usize {
        if !self.has_listeners() {
            return 0;
        }
        let Event { shard, channel, .. } = *event;
        let tables = lock(&self.tables);
        let named = if shard { &tables.shards } else { &tables.channels };
        let direct = named.get(channel);
        let mut matching: Vec<_> = if shard {
            Vec::new()
        } else {
            let fits = |pattern: &&Vec<u8>| stdx::glob_match(pattern, channel, false);
            tables.patterns.iter().filter(|(pattern, _)| fits(pattern)).collect()
        };
        // The order in which a router's subscriber gets them again after a failover.
        matching.sort_unstable_by_key(|(pattern, _)| *pattern);
        let mailbox = |worker: usize| self.base.mailboxes.get(worker);
        if matching.is_empty() {
            return direct
                .map_or(0, |listeners| event.to_all(listeners, audience, mailbox, own, own_out));
        }
        // A client that gets the message several times gets all of them in one piece, as from a
        // server with one thread: what it sends upon the first comes too late to part them.
        let mut receivers = 0;
        let limit = self.base.settings.load().config.client_output_buffer_limit.pubsub.hard_bytes;
        let mut deliveries: BTreeMap<u64, (usize, Reply)> = BTreeMap::new();
        let mut deliver = |client: &ClientInfo, pattern: Option<&[u8]>| {
            receivers += 1;
            if !audience.includes(client) {
                return;
            }
            let (_, reply) = deliveries
                .entry(client.id)
                .or_insert_with(|| (client.worker(), Reply::new(client.protocol())));
            // Beyond its limit the connection is going to end.
            if limit == 0 || reply.len() as u64 <= limit {
                event.encode(pattern, reply);
            }
        };
        for client in direct.into_iter().flat_map(Listeners::values) {
            deliver(client, None);
        }
        for (pattern, listeners) in matching {
            let shown =
                listeners.values().filter(|it| !is_hidden(&self.access, it, pattern, channel));
            shown.for_each(|client| deliver(client, Some(pattern)));
        }
        for (client, (worker, reply)) in deliveries {
            if client == own {
                own_out.extend_from_slice(reply.bytes());
            } else if let Some(mailbox) = mailbox(worker) {
                mailbox.send(Message::Push { client, bytes: audience.push_of(reply) });
            }
        }
        receivers
    }

    /// Sends a message to all listeners of a channel, to each as `message` says it for them. From
    /// here nobody publishes that listens.
    pub fn publish_each<'m>(&self, channel: &[u8], message: &dyn Fn(&ClientInfo) -> &'m [u8]) {
        let tables = lock(&self.tables);
        let mut deliveries: BTreeMap<u64, (usize, Reply)> = BTreeMap::new();
        let mut deliver = |client: &ClientInfo, pattern: Option<&[u8]>| {
            let (_, reply) = deliveries
                .entry(client.id)
                .or_insert_with(|| (client.worker(), Reply::new(client.protocol())));
            Event { shard: false, channel, message: message(client) }.encode(pattern, reply);
        };
        tables.channels.get(channel).into_iter().flat_map(Listeners::values).for_each(|client| {
            deliver(client, None);
        });
        for (pattern, listeners) in &tables.patterns {
            if stdx::glob_match(pattern, channel, false) {
                let shown =
                    listeners.values().filter(|it| !is_hidden(&self.access, it, pattern, channel));
                shown.for_each(|client| deliver(client, Some(pattern)));
            }
        }
        for (client, (worker, reply)) in deliveries {
            self.base.tell_worker(worker, Message::Push { client, bytes: reply.into_bytes() });
        }
    }

    /// Channels of a kind with listeners that match `pattern`.
    pub fn channels(&self, topic: Topic, pattern: Option<&[u8]>) -> Vec<Vec<u8>> {
        let fits = |name: &&Vec<u8>| pattern.is_none_or(|it| stdx::glob_match(it, name, false));
        let mut names = Vec::from_iter(lock(&self.tables).of(topic).keys().filter(fits).cloned());
        names.sort_unstable();
        names
    }

    /// Listeners of one channel, patterns not counted.
    pub fn listeners(&self, topic: Topic, channel: &[u8]) -> usize {
        lock(&self.tables).of(topic).get(channel).map_or(0, BTreeMap::len)
    }

    /// How many names of a kind have listeners.
    pub fn count(&self, topic: Topic) -> usize {
        lock(&self.tables).of(topic).len()
    }
}

impl<'a> From<replay::Message<'a>> for Event<'a> {
    fn from(replay::Message { shard, channel, message }: replay::Message<'a>) -> Self {
        Event { shard, channel, message }
    }
}
