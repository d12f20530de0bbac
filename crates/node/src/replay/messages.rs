//! The ring of recent Pub/Sub messages, from which a router's subscriber continues on another connection or master.
//!
//! Every member counts the messages in the log, so a *position* means the same on all of them. A subscriber gets its messages from
//! the ring, in log order and with their positions. Like any push they leave once they are committed, so a successor has every
//! position that a router has seen.

use super::record::{Record, Strings, push_string};
use super::table::Table;
use crate::command::pubsub::HELLO_CHANNEL;
use crate::pubsub::{Audience, Event};
use crate::{ClientInfo, Message, Node, Session, Worker};
use resp::{Decoded, Decoder, Limits, Protocol, Reply};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

/// Roughly what a stored message costs beyond its bytes.
const MESSAGE_BYTES: usize = 32;
/// How much of the ring a copy of the table takes along.
const IMAGE_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Ring {
    /// Tells it from earlier rings; 0 while there is none.
    pub id: u64,
    /// The number of the last message.
    pub position: u64,
    pub bytes: usize,
    /// Encoded PUBLISH and SPUBLISH commands, oldest first.
    messages: VecDeque<Box<[u8]>>,
    /// Bytes that were added since all subscribers were told the position.
    untold: usize,
    /// Seconds for which this master has had no subscriber.
    pub idle_secs: u64,
    decoder: Decoder,
}

pub(super) struct Listener {
    pub client: Arc<ClientInfo>,
    /// The last position that upkeep has told it.
    pub told: u64,
}

impl Ring {
    pub fn new(id: u64, position: u64) -> Ring {
        Ring { id, position, ..Ring::default() }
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

    /// Writes the messages after `position` that the connection subscribes to. False if some are no longer here.
    pub fn catch_up(&mut self, position: u64, session: &Session, out: &mut Vec<u8>) -> bool {
        let missed = self.position.checked_sub(position).and_then(|n| usize::try_from(n).ok());
        let Some(start) = missed.and_then(|missed| self.messages.len().checked_sub(missed)) else {
            return false;
        };
        for (command, number) in self.messages.range(start..).zip(position + 1..) {
            let Some(event) = parse(&mut self.decoder, command) else { continue };
            let mut frames = Reply::new(session.protocol);
            event.encode_for(session, &mut frames);
            if !frames.is_empty() {
                out.extend(wrap(number, frames.bytes()));
            }
        }
        true
    }
}

fn parse<'a>(decoder: &'a mut Decoder, command: &'a [u8]) -> Option<Event<'a>> {
    decoder.start_over();
    let limits = Limits { bulk_max: u64::MAX, authenticated: true };
    let Ok(Decoded::Request { .. }) = decoder.decode(command, &limits) else { return None };
    let args = decoder.args(command);
    Some(Event { shard: args.is(0, "spublish"), channel: args.get(1)?, message: args.get(2)? })
}

/// The push that gives a router a position, and the frames that its client gets of that message. It is a RESP3 push in any protocol.
pub(crate) fn wrap(position: u64, frames: &[u8]) -> Vec<u8> {
    let mut push = Reply::new(Protocol::Resp3);
    push.push(3);
    push.text("position");
    push.integer(position as i64);
    push.bulk(frames);
    push.into_bytes()
}

impl Table {
    /// Numbers a message that this master has just logged, and sends it to the routers' subscribers.
    pub fn deliver(&mut self, node: &Node, command: &[u8], ring_bytes: usize) {
        self.ring.push(command, ring_bytes);
        let audience = Audience::Numbered(self.ring.position);
        if let Some(event) = parse(&mut self.ring.decoder, command) {
            node.pubsub.publish_to(node, audience, &event, 0, &mut Vec::new());
        }
        if self.ring.untold > ring_bytes / 4 {
            self.tell_listeners(node);
        }
    }

    /// Keeps the positions of subscribers that hear little within the ring. The node must be serving.
    pub fn tell_listeners(&mut self, node: &Node) {
        let position = self.ring.position;
        self.ring.untold = 0;
        for Listener { client, told } in self.listeners.values_mut() {
            if client.is_subscribed() && std::mem::replace(told, position) != position {
                let push = Message::Push { client: client.id, bytes: wrap(position, &[]) };
                node.tell_worker(client.worker(), push);
            }
        }
    }

    /// The ring has changed without them. Their routers resume them elsewhere, or learn of the gap.
    pub fn interrupt_listeners(&mut self, node: &Node) {
        while let Some((id, Listener { client, .. })) = self.listeners.pop_first() {
            client.router.is_listening.store(false, Relaxed);
            client.router.interrupt();
            node.tell_worker(client.worker(), Message::Close { client: id, flush: true });
        }
    }
}

/// Whether a message that this node logs, or gets from its master, passes through the ring if there is one.
#[inline]
pub(crate) fn is_numbered_message(node: &Node, channel: &[u8]) -> bool {
    (node.in_sync().is_on() || node.replay.has_ring.load(Acquire))
        && !node.cluster.is_on()
        && channel != HELLO_CHANNEL
}

/// Gives a subscriber the position before a new subscription, so that a resume brings it no older message of that channel.
pub(crate) fn tell_position(node: &Node, worker: &mut Worker, session: &mut Session) {
    if !session.info.router.is_listening() {
        return;
    }
    let position = node.replay.lock().ring.position;
    // In this order, a position that is never committed never leaves.
    node.wait_as_push(worker);
    if node.in_sync().is_serving() && session.info.router.is_listening() {
        crate::command::pubsub::take_pushes(node, session);
        session.pushes.extend(wrap(position, &[]));
    }
}
