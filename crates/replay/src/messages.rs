//! The ring of recent Pub/Sub messages, from which a router's subscriber continues on another connection or master.
//!
//! Every member counts the messages in the log, so a *position* means the same on all of them. A subscriber gets its messages from
//! the ring, in log order and with their positions. Like any push they leave once they are committed, so a successor has every
//! position that a router has seen.
//!
//! A keyspace event is logged as an SPUBLISH on a reserved shard channel. Older releases count it like any message, so positions stay
//! equal. No pattern matches a shard channel, so a replica's subscribers get only the replica's own event.
//!
//! A shard logs every message in that way, because its replicas' own subscribers get theirs from the cluster bus. Its ring never ends.

use crate::record::{Record, Strings, push_string};
use crate::table::Table;
use crate::{Client, Flaw, Host, Replay};
use replication::AppendRecord;
use resp::{Decoded, Decoder, Limits, Protocol, Reply};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use stdx::MonoMs;

/// Roughly what a stored message costs beyond its bytes.
const MESSAGE_BYTES: usize = 32;
/// After this many bytes of messages, upkeep tells quiet subscribers the position.
const UNTOLD_BYTES_MAX: usize = 768 << 10;
/// How much of the ring a copy of the table takes along. That covers what a quiet subscriber may not have been told.
const IMAGE_BYTES: usize = UNTOLD_BYTES_MAX + (512 << 10);

/// The ring ends when it has had no subscriber for this long, and takes no more keyspace events when it has had none for those.
pub(crate) const IDLE_SECS: u64 = 600;
/// Precedes the channel of a keyspace event.
const EVENT_PREFIX: &[u8] = b"\xffe";
/// In a shard, these precede the channels of PUBLISH and SPUBLISH.
const SHARD_PREFIXES: [&[u8]; 2] = [b"\xffp", b"\xffs"];
const BARRIER_CHANNEL: &[u8] = b"\xffb";
/// The time of a message until [`Ring::stamp`] reads the clock.
const UNSTAMPED: MonoMs = MonoMs(u64::MAX);

/// Encodes the command that logs one message of a keyspace event.
pub fn encode_event(out: &mut Vec<u8>, channel: &[u8], message: &[u8]) {
    resp::encode_command(out, &[&b"SPUBLISH"[..], &[EVENT_PREFIX, channel].concat(), message]);
}

/// A logged PUBLISH, SPUBLISH or keyspace event.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// It is an SPUBLISH.
    pub shard: bool,
    /// The channel.
    pub channel: &'a [u8],
    /// The payload.
    pub message: &'a [u8],
}

impl Message<'_> {
    /// Encodes the command by which a shard logs it.
    pub fn encode_for_shard(&self, out: &mut Vec<u8>) {
        let channel = [SHARD_PREFIXES[usize::from(self.shard)], self.channel].concat();
        resp::encode_command(out, &[&b"SPUBLISH"[..], &channel, self.message]);
    }
}

/// A position in a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The ring's ID.
    pub ring: u64,
    /// The number of a message.
    pub position: u64,
}

/// Where a subscriber begins.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    /// With the next message.
    Now,
    /// After the last message that it has seen.
    After(Place),
    /// With the first message that reached this node at or after this time.
    Since(MonoMs),
}

enum Entry<'a> {
    Message(Message<'a>),
    /// Slots have come from another shard, whose messages up to this place precede all later messages here.
    Barrier(Place),
}

#[derive(Default)]
pub(crate) struct Ring {
    /// Tells it from earlier rings; 0 while there is none.
    pub id: u64,
    /// The number of the last message.
    pub position: u64,
    pub bytes: usize,
    /// Encoded PUBLISH and SPUBLISH commands, oldest first, each with the time of its arrival.
    messages: VecDeque<(Box<[u8]>, MonoMs)>,
    /// No message that it lacks is newer than this.
    dropped_at: Option<MonoMs>,
    /// Bytes that were added since all subscribers were told the position.
    untold: usize,
    /// The position that they were told.
    told: u64,
    /// Seconds for which this master has had no subscriber.
    pub idle_secs: u64,
    /// The same for subscribers to keyspace events. A successor starts at 0, because they may be on their way to it.
    pub events_idle_secs: u64,
    /// The position at which this master last stopped logging events.
    pub events_ended_at: Option<u64>,
    decoder: Decoder,
}

pub(crate) struct Listener {
    pub client: Arc<dyn Client>,
    /// The last position that upkeep has told it.
    pub told: u64,
}

impl Ring {
    pub fn new(id: u64, position: u64) -> Ring {
        Ring { id, position, dropped_at: (position > 0).then_some(UNSTAMPED), ..Ring::default() }
    }

    /// Gives the new messages their time.
    #[inline]
    pub fn stamp(&mut self, host: &impl Host) {
        let times = self.messages.iter_mut().rev().map(|it| &mut it.1).chain(&mut self.dropped_at);
        times.take_while(|time| **time == UNSTAMPED).for_each(|time| *time = host.now());
    }

    /// How many of the kept messages precede a start. `None` if a later one is missing.
    fn index_of(&self, start: Start) -> Option<usize> {
        match start {
            Start::Now => Some(self.messages.len()),
            Start::After(Place { ring, position }) => {
                let missed = self.position.checked_sub(position).filter(|_| ring == self.id)?;
                self.messages.len().checked_sub(missed.try_into().ok()?)
            }
            Start::Since(time) => (self.dropped_at < Some(time))
                .then(|| self.messages.partition_point(|it| it.1 < time)),
        }
    }

    /// Whether a quiet subscriber's position may soon be of no use: on a node with only a copy of the ring, or for keyspace events.
    pub fn are_positions_old(&self) -> bool {
        self.untold > UNTOLD_BYTES_MAX
            || (self.untold > 0 && Some(self.told) <= self.events_ended_at)
    }

    pub fn takes_events(&self) -> bool {
        self.id != 0 && self.events_idle_secs < IDLE_SECS
    }

    pub fn push(&mut self, command: &[u8], bytes_max: usize) {
        self.position += 1;
        self.messages.push_back((command.into(), UNSTAMPED));
        self.bytes += command.len() + MESSAGE_BYTES;
        self.untold += command.len() + MESSAGE_BYTES;
        while self.bytes > bytes_max
            && let Some((oldest, time)) = self.messages.pop_front()
        {
            self.dropped_at = Some(time);
            self.bytes -= oldest.len() + MESSAGE_BYTES;
        }
    }

    /// The encoded [`Record::Ring`] with the newest messages.
    pub fn image(&self) -> Vec<u8> {
        let mut bytes = 0;
        let fits = |len: usize| {
            bytes += len;
            bytes <= IMAGE_BYTES
        };
        let count = self.messages.iter().rev().map(|(message, _)| message.len()).map(fits);
        let count = count.take_while(|fits| *fits).count();
        let (position, messages) = (self.position - count as u64, Strings(&[]));
        let mut out = Record::Ring { id: self.id, position, messages }.to_vec();
        let newest = self.messages.range(self.messages.len() - count..);
        newest.for_each(|(message, _)| push_string(&mut out, message));
        out
    }

    /// Appends the pushes for the messages from this index on. `encode` gives a client's frames of one message.
    fn catch_up(
        &mut self,
        index: usize,
        is_shard: bool,
        encode: impl Fn(Message<'_>, MonoMs) -> Vec<u8>,
        out: &mut Vec<u8>,
    ) {
        let first = self.position + 1 - (self.messages.len() - index) as u64;
        for ((command, time), number) in self.messages.range(index..).zip(first..) {
            match parse(&mut self.decoder, command, is_shard) {
                Some(Entry::Message(message)) => {
                    let frames = encode(message, *time);
                    if !frames.is_empty() {
                        out.extend(wrap_missed(number, &frames, *time));
                    }
                }
                Some(Entry::Barrier(place)) => out.extend(wrap_barrier(number, place)),
                None => {}
            }
        }
    }
}

fn parse<'a>(decoder: &'a mut Decoder, command: &'a [u8], is_shard: bool) -> Option<Entry<'a>> {
    decoder.start_over();
    let limits = Limits { bulk_max: u64::MAX, authenticated: true };
    let Ok(Decoded::Request { .. }) = decoder.decode(command, &limits) else { return None };
    let args = decoder.args(command);
    let (shard, channel, message) = (args.is(0, "spublish"), args.get(1)?, args.get(2)?);
    let (shard, channel) = match channel.split_at_checked(EVENT_PREFIX.len()).filter(|_| shard) {
        Some((EVENT_PREFIX, rest)) if rest.starts_with(b"__") => (false, rest),
        Some((BARRIER_CHANNEL, ring)) if is_shard => {
            return Some(Entry::Barrier(Place {
                ring: stdx::parse_u64(ring)?,
                position: stdx::parse_u64(message)?,
            }));
        }
        Some((prefix, rest)) if is_shard => (prefix == SHARD_PREFIXES[1], rest),
        _ => (shard, channel),
    };
    Some(Entry::Message(Message { shard, channel, message }))
}

fn wrap_barrier(position: u64, after: Place) -> Vec<u8> {
    let mut push = Reply::new(Protocol::Resp3);
    push.push(4);
    push.text("position");
    [position, after.ring, after.position].into_iter().for_each(|it| push.integer(it as i64));
    push.into_bytes()
}

/// The push that gives a router a position, and the frames that its client gets of that message. It is a RESP3 push in any protocol.
pub fn wrap(position: u64, frames: &[u8]) -> Vec<u8> {
    let mut push = Reply::new(Protocol::Resp3);
    push.push(3);
    push.text("position");
    push.integer(position as i64);
    push.bulk(frames);
    push.into_bytes()
}

/// The same for a message that a subscriber has missed. Its time tells the router which subscription it belongs to. Routers before
/// 0.5.0 ignore that element.
pub(crate) fn wrap_missed(position: u64, frames: &[u8], time: MonoMs) -> Vec<u8> {
    let mut push = Reply::new(Protocol::Resp3);
    push.push(4);
    push.text("position");
    push.integer(position as i64);
    push.bulk(frames);
    push.integer(time.0 as i64);
    push.into_bytes()
}

impl Table {
    /// Numbers a message that this master has just logged, and sends it to the routers' subscribers.
    pub fn deliver(&mut self, host: &impl Host, command: &[u8], ring_bytes: usize) {
        self.ring.push(command, ring_bytes);
        self.ring.stamp(host);
        match parse(&mut self.ring.decoder, command, host.is_shard()) {
            Some(Entry::Message(message)) => host.deliver(self.ring.position, message),
            Some(Entry::Barrier(place)) => {
                for Listener { client, .. } in
                    self.listeners.values().filter(|it| it.client.is_subscribed())
                {
                    host.push(&**client, wrap_barrier(self.ring.position, place));
                }
            }
            None => {}
        }
        // Only when messages come too fast for upkeep.
        if self.ring.untold > ring_bytes / 4 {
            self.tell_listeners(host);
        }
    }

    /// Keeps the positions of subscribers that hear little within the ring. The node must be serving.
    pub fn tell_listeners(&mut self, host: &impl Host) {
        let position = self.ring.position;
        (self.ring.untold, self.ring.told) = (0, position);
        for Listener { client, told } in self.listeners.values_mut() {
            if client.is_subscribed() && std::mem::replace(told, position) != position {
                host.push(&**client, wrap(position, &[]));
            }
        }
    }

    /// The ring has changed without them. Their routers resume them elsewhere, or learn of the gap.
    pub fn interrupt_listeners(&mut self, host: &impl Host) {
        while let Some((_, Listener { client, .. })) = self.listeners.pop_first() {
            client.marks().is_listening.store(false, Relaxed);
            client.marks().interrupt();
            host.close(&*client);
        }
    }
}

impl Replay {
    /// Whether a master has to log keyspace events.
    #[inline]
    pub fn logs_events(&self) -> bool {
        self.logs_events.load(Acquire) && !self.has_flaw(Flaw::NoEvents)
    }

    /// A router's subscriber is about to subscribe to something that can match keyspace events.
    pub fn expect_events(&self, client: &dyn Client) {
        let mut table = self.lock();
        client.marks().hears_events.store(true, Relaxed);
        table.ring.events_idle_secs = 0;
        self.publish(&table);
    }

    /// The position of the last message.
    pub fn ring_position(&self) -> u64 {
        self.lock().ring.position
    }

    /// The place of the last message, which all subscribers are told too. The node must be serving.
    pub fn announce_place(&self, host: &impl Host) -> Place {
        let mut table = self.lock();
        table.tell_listeners(host);
        Place { ring: table.ring.id, position: table.ring.position }
    }

    /// Makes subscribers reach this place in another shard's ring before they take a later message of this one. False if the node
    /// takes no writes now.
    pub fn log_barrier(&self, host: &impl Host, after: Place) -> bool {
        let (mut command, mut is_logged) = (Vec::new(), false);
        let channel = [BARRIER_CHANNEL, after.ring.to_string().as_bytes()].concat();
        resp::encode_command(
            &mut command,
            &[&b"SPUBLISH"[..], &channel, after.position.to_string().as_bytes()],
        );
        self.if_writable(host, |table| {
            self.begin_ring(host, table, true);
            host.log().append(&AppendRecord::new(&[crate::part(&command)]));
            table.deliver(host, &command, host.ring_bytes());
            host.log_grew();
            is_logged = true;
        });
        is_logged
    }

    /// Call it before a shard takes its first slots, so that its ring is known to have every message.
    pub fn prepare_ring(&self, host: &impl Host) {
        if host.log().wants_stream() {
            self.if_writable(host, |table| self.begin_ring(host, table, true));
        }
    }

    /// Logs a new ring unless there is one.
    pub(crate) fn begin_ring(&self, host: &impl Host, table: &mut Table, takes_events: bool) {
        if table.ring.id == 0 {
            // A shard that has slots may have published before, which position 0 would deny.
            let position = u64::from(host.is_shard() && host.has_slots());
            self.log(
                host,
                table,
                &Record::Ring { id: host.new_id(), position, messages: Strings(&[]) },
            );
            table.ring.stamp(host);
            table.ring.events_idle_secs = if takes_events { 0 } else { IDLE_SECS };
            self.publish(table);
        }
    }

    /// Appends the pushes for the missed messages to `out`, and delivers all later ones to the client. `encode` gives the client's
    /// frames of a message. Returns the present place; `None` if some messages are no longer kept. The caller has a stripe of a serving master.
    pub fn listen(
        &self,
        host: &impl Host,
        client: Arc<dyn Client>,
        start: Start,
        encode: impl Fn(Message<'_>, MonoMs) -> Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Option<Place> {
        let table = &mut *self.lock();
        let hears_events = client.marks().hears_events.load(Relaxed);
        let mut lacks_events = false;
        match start {
            Start::After(place) => {
                lacks_events = hears_events && Some(place.position) <= table.ring.events_ended_at
            }
            _ => self.begin_ring(host, table, hears_events || host.is_shard()),
        }
        let Some(index) = table.ring.index_of(start).filter(|_| !lacks_events) else {
            table.counts.subscriber_gaps += 1;
            return None;
        };
        table.ring.catch_up(index, host.is_shard(), encode, out);
        table.counts.subscriber_resumes += u64::from(matches!(start, Start::After(_)));
        client.marks().is_listening.store(true, Relaxed);
        table.listeners.insert(client.id(), Listener { client, told: table.ring.position });
        Some(Place { ring: table.ring.id, position: table.ring.position })
    }

    /// Whether a wanted message follows this place and reached this node during these times. Also true if the ring can no longer tell.
    pub fn may_have_logged(
        &self,
        after: Place,
        times: RangeInclusive<MonoMs>,
        is_wanted: impl Fn(Message<'_>) -> bool,
    ) -> bool {
        let ring = &mut self.lock().ring;
        let starts = [Start::After(after), Start::Since(*times.start())];
        let Some(index) = starts.into_iter().filter_map(|it| ring.index_of(it)).max() else {
            return true;
        };
        let early = ring.messages.range(index..).take_while(|it| it.1 <= *times.end());
        early.filter(|it| times.contains(&it.1)).any(|(command, _)| {
            matches!(parse(&mut ring.decoder, command, true), Some(Entry::Message(it)) if is_wanted(it))
        })
    }

    /// From now on the client gets messages like any other.
    pub fn stop_listening(&self, client: &dyn Client) {
        let mut table = self.lock();
        table.listeners.remove(&client.id());
        client.marks().is_listening.store(false, Relaxed);
        client.marks().set_subscriber(false);
    }
}
