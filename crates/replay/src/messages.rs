//! The ring of recent Pub/Sub messages, from which a router's subscriber continues on another connection or master.
//!
//! Every member counts the messages in the log, so a *position* means the same on all of them. A subscriber gets its messages from
//! the ring, in log order and with their positions. Like any push they leave once they are committed, so a successor has every
//! position that a router has seen.
//!
//! A keyspace event is logged as an SPUBLISH on a reserved shard channel. Older releases count it like any message, so positions stay
//! equal. No pattern matches a shard channel, so a replica's subscribers get only the replica's own event.

use crate::record::{Record, Strings, push_string};
use crate::table::Table;
use crate::{Client, Flaw, Host, Replay};
use resp::{Decoded, Decoder, Limits, Protocol, Reply};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

/// Roughly what a stored message costs beyond its bytes.
const MESSAGE_BYTES: usize = 32;
/// How much of the ring a copy of the table takes along.
const IMAGE_BYTES: usize = 256 << 10;

/// The ring ends when it has had no subscriber for this long, and takes no more keyspace events when it has had none for those.
pub(crate) const IDLE_SECS: u64 = 600;
/// Precedes the channel of a keyspace event.
const EVENT_PREFIX: &[u8] = b"\xffe";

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

#[derive(Default)]
pub(crate) struct Ring {
    /// Tells it from earlier rings; 0 while there is none.
    pub id: u64,
    /// The number of the last message.
    pub position: u64,
    pub bytes: usize,
    /// Encoded PUBLISH and SPUBLISH commands, oldest first.
    messages: VecDeque<Box<[u8]>>,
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
        Ring { id, position, ..Ring::default() }
    }

    /// Whether a quiet subscriber's position may soon be of no use: on a node with only a copy of the ring, or for keyspace events.
    pub fn are_positions_old(&self) -> bool {
        self.untold > IMAGE_BYTES / 8
            || (self.untold > 0 && Some(self.told) <= self.events_ended_at)
    }

    pub fn takes_events(&self) -> bool {
        self.id != 0 && self.events_idle_secs < IDLE_SECS
    }

    pub fn push(&mut self, command: &[u8], bytes_max: usize) {
        self.position += 1;
        self.messages.push_back(command.into());
        self.bytes += command.len() + MESSAGE_BYTES;
        self.untold += command.len() + MESSAGE_BYTES;
        while self.bytes > bytes_max
            && let Some(oldest) = self.messages.pop_front()
        {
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
        let count = self.messages.iter().rev().map(|message| message.len()).map(fits);
        let count = count.take_while(|fits| *fits).count();
        let (position, messages) = (self.position - count as u64, Strings(&[]));
        let mut out = Record::Ring { id: self.id, position, messages }.to_vec();
        let newest = self.messages.range(self.messages.len() - count..);
        newest.for_each(|message| push_string(&mut out, message));
        out
    }

    /// Visits the messages after `position`. False if some are no longer here.
    pub fn catch_up(&mut self, position: u64, mut visit: impl FnMut(u64, Message<'_>)) -> bool {
        let missed = self.position.checked_sub(position).and_then(|n| usize::try_from(n).ok());
        let Some(start) = missed.and_then(|missed| self.messages.len().checked_sub(missed)) else {
            return false;
        };
        for (command, number) in self.messages.range(start..).zip(position + 1..) {
            if let Some(message) = parse(&mut self.decoder, command) {
                visit(number, message);
            }
        }
        true
    }
}

fn parse<'a>(decoder: &'a mut Decoder, command: &'a [u8]) -> Option<Message<'a>> {
    decoder.start_over();
    let limits = Limits { bulk_max: u64::MAX, authenticated: true };
    let Ok(Decoded::Request { .. }) = decoder.decode(command, &limits) else { return None };
    let args = decoder.args(command);
    let (shard, channel, message) = (args.is(0, "spublish"), args.get(1)?, args.get(2)?);
    Some(match channel.strip_prefix(EVENT_PREFIX).filter(|it| shard && it.starts_with(b"__")) {
        Some(channel) => Message { shard: false, channel, message },
        None => Message { shard, channel, message },
    })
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

impl Table {
    /// Numbers a message that this master has just logged, and sends it to the routers' subscribers.
    pub fn deliver(&mut self, host: &impl Host, command: &[u8], ring_bytes: usize) {
        self.ring.push(command, ring_bytes);
        if let Some(message) = parse(&mut self.ring.decoder, command) {
            host.deliver(self.ring.position, message);
        }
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

    /// Passes the messages after `from`, a ring and a position, to `missed`, and delivers all later ones to the client. Returns the ring
    /// and its position; `None` if some messages are no longer kept. The caller has a stripe of a serving master.
    pub fn listen(
        &self,
        host: &impl Host,
        client: Arc<dyn Client>,
        from: Option<(u64, u64)>,
        new_id: impl FnOnce() -> u64,
        missed: impl FnMut(u64, Message<'_>),
    ) -> Option<(u64, u64)> {
        let table = &mut *self.lock();
        let hears_events = client.marks().hears_events.load(Relaxed);
        if let Some((id, position)) = from {
            let lacks_events = hears_events && Some(position) <= table.ring.events_ended_at;
            if id != table.ring.id || lacks_events || !table.ring.catch_up(position, missed) {
                table.counts.subscriber_gaps += 1;
                return None;
            }
            table.counts.subscriber_resumes += 1;
        } else if table.ring.id == 0 {
            let record = Record::Ring { id: new_id(), position: 0, messages: Strings(&[]) };
            self.log(host, table, &record);
            table.ring.events_idle_secs = if hears_events { 0 } else { IDLE_SECS };
            self.publish(table);
        }
        client.marks().is_listening.store(true, Relaxed);
        table.listeners.insert(client.id(), Listener { client, told: table.ring.position });
        Some((table.ring.id, table.ring.position))
    }

    /// From now on the client gets messages like any other.
    pub fn stop_listening(&self, client: &dyn Client) {
        let mut table = self.lock();
        table.listeners.remove(&client.id());
        client.marks().is_listening.store(false, Relaxed);
        client.marks().set_subscriber(false);
    }
}
