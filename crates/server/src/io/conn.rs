//! One connection: its socket, its session, and the bytes that are on their way in or out.

use super::replica::ReplicaFeed;
use super::routed::Routed;
use super::stream::Stream;
use node::connection::{BlockedOn, ReplyQueue, State};
use node::{ClientKind, Node, Session};
use resp::Decoder;
use std::io::ErrorKind;
use std::num::NonZero;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Spliced;

/// Bytes that may wait for a client that has yet to log in: strangers cannot fill the memory.
/// Source: redis 7.2 `networking.c:checkClientOutputBufferLimits`.
const UNKNOWN_OUTPUT_MAX: u64 = 1024;

/// Replies up to so many bytes are copied if they have to wait.
const COPIED_MAX: usize = 4 << 20;

/// One connection of a worker.
pub struct Conn {
    /// The socket.
    pub stream: Stream,
    /// Present if `stream` is a channel.
    pub routed: Option<Box<Routed>>,
    /// When it closes, its socket becomes a trunk with this heartbeat timeout, ms.
    pub becomes_trunk: Option<NonZero<u32>>,
    /// It uses TLS, and has sent no request yet.
    pub awaits_certificate: bool,
    /// What the node knows of it.
    pub session: Session,
    /// Cuts requests.
    pub decoder: Decoder,
    /// How many of its requests are cut together.
    pub lookahead: usize,
    /// Bytes of requests that have not arrived whole; empty while idle.
    pub input: Vec<u8>,
    /// Where in `input` the next request begins.
    pub input_start: usize,
    /// Replies and pushes that are not sent yet.
    pub output: ReplyQueue,
    /// A replica: what it is being sent.
    pub feed: Option<Box<ReplicaFeed>>,
    /// Ends once `output` is sent.
    pub closing: bool,
    /// Bytes of it were read and wait for their turn in the worker's present round.
    pub in_round: bool,
    /// The socket may have more to read although no event will come.
    pub more_to_read: bool,
    /// The client has ended it while replies waited.
    pub was_ended: bool,
    /// It is in the worker's list of those with something to send.
    pub unsent: bool,
    /// Its command is with the new master; the connection ends when the reply is out.
    pub leaving: bool,
    /// An event has announced the end of the input, so it is read until that is reached.
    pub is_read_closed: bool,
    /// It is in the worker's list for the next housekeeping.
    pub is_watched: bool,
    /// Messages that came while a runner had the session. They must follow its replies.
    pub postponed: Option<Box<Postponed>>,
    /// Bytes of the pushes that it has caused since it was last read while all mailboxes had space.
    pub pushed_bytes: usize,
    /// Bytes of the arguments of the command that waits.
    pub argv_bytes: usize,
    /// The size class in which its memory was accounted last.
    pub class: u32,
    /// Since when the output is above the soft limit, monotonic ms.
    pub over_soft_since: Option<u64>,
    /// It was sent something, other than a reply that left at once, since the last [`Conn::idle_ms`].
    pub was_served: bool,
    /// When that was seen last, or that it waited for us; monotonic ms.
    served_at: u64,
    /// For [`super::gather::Gather::note_read`].
    pub last_read: u32,
    /// For [`Storage::arrive_at_gate`].
    pub visit: node::GateVisit,
}

/// See [`Conn::postponed`].
#[derive(Default)]
pub struct Postponed {
    /// In order.
    pub messages: Vec<node::Message>,
    /// Bytes of the pushes among them.
    pub bytes: usize,
}

/// What a write left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Everything went out.
    Done,
    /// The socket takes no more for now.
    Pending,
    /// The connection is broken.
    Broken,
}

impl Conn {
    /// A fresh connection.
    pub fn new(stream: Stream, session: Session) -> Conn {
        Conn {
            awaits_certificate: stream.is_tls(),
            stream,
            routed: None,
            becomes_trunk: None,
            session,
            decoder: Decoder::new(),
            lookahead: super::worker::requests::AHEAD,
            input: Vec::new(),
            input_start: 0,
            output: ReplyQueue::default(),
            feed: None,
            closing: false,
            in_round: false,
            more_to_read: false,
            was_ended: false,
            unsent: false,
            leaving: false,
            is_read_closed: false,
            is_watched: false,
            postponed: None,
            pushed_bytes: 0,
            argv_bytes: 0,
            class: 0,
            over_soft_since: None,
            was_served: false,
            served_at: 0,
            last_read: 0,
            visit: node::GateVisit::default(),
        }
    }

    /// Bytes that wait to be sent.
    pub fn pending_output(&self) -> usize {
        self.output.len() + self.stream.unsent()
    }

    /// Takes note of the connection's memory if it has moved to another size class. True if all
    /// connections together may be too large now.
    #[inline]
    pub fn account(&mut self, node: &Node) -> bool {
        let held = self.session.held_bytes + self.argv_bytes;
        let class = node::size_class(self.input.capacity() + self.output.memory() + held);
        class != self.class && self.account_anew(node, class)
    }

    /// [`Conn::account`], and ends connections if they are above `maxmemory-clients`. Behind a read it is called when what is left
    /// of that is in the connection's buffer.
    #[inline]
    pub fn hold_to_limit(&mut self, node: &Node) {
        if self.account(node) {
            node.memory.evict_clients(Some(self.session.info.worker()));
        }
    }

    #[cold]
    fn account_anew(&mut self, node: &Node, class: u32) -> bool {
        self.class = class;
        self.account_now(node)
    }

    /// Takes note of the connection's memory as it is. True as [`Conn::account`].
    pub fn account_now(&self, node: &Node) -> bool {
        let (unread, undelivered) =
            self.stream.channel().map_or((0, 0), |it| (it.unread(), it.undelivered()));
        let [input, output, argv] =
            [self.input.capacity() + unread, self.output.memory() + undelivered, self.argv_bytes]
                .map(|n| n as u64);
        node.memory.account_client(&self.session.info, input, output, argv)
    }

    /// True while no request may be run.
    pub fn is_stopped(&self) -> bool {
        self.closing
            || !matches!(self.session.state(), State::Ready)
            || self.output.holds_requests()
    }

    /// True while it is stopped, or a reply of it waits at the gate.
    pub fn is_waiting(&self) -> bool {
        self.is_stopped() || self.output.has_gated_replies()
    }

    /// True if it is stopped and has sent enough ahead. Who waits for elements is read on: its end must be seen, or
    /// an element would go to nobody.
    pub fn has_sent_enough(&self, ahead: usize, config: &config::Config) -> bool {
        let unread = self.input.len().saturating_sub(self.input_start);
        match self.session.blocked_on() {
            Some(BlockedOn::Keys(_)) => unread as u64 > config.client_query_buffer_limit,
            // Its requests run even if the client has closed its side since.
            _ if matches!(self.session.state(), State::Parked(_) | State::Lent) => true,
            _ => self.is_stopped() && unread > ahead,
        }
    }

    /// Whether it waits for an element that would not reach its client. Ask several times a second.
    pub fn is_wait_abandoned(&self, node: &Node, now: stdx::MonoMs) -> bool {
        let Some((routed, channel)) = self.routed.as_ref().zip(self.stream.channel()) else {
            return false;
        };
        let Some(BlockedOn::Keys(blocked)) = self.session.blocked_on() else { return false };
        self.was_ended
            || (blocked.is_pop() && channel.is_peer_silent(now, routed.heartbeat.timeout_ms(node)))
    }

    /// For how long it has been idle as `timeout` means it; ask several times a second.
    /// Source: redis 7.0 `timeout.c:clientsCronHandleTimeout`.
    pub fn idle_ms(&mut self, now_ms: u64) -> u64 {
        let session = &self.session;
        let listens = session.listens() || session.is_replica || session.is_monitor;
        if std::mem::take(&mut self.was_served) || listens || (self.is_waiting() && !self.closing) {
            self.served_at = now_ms;
        }
        now_ms.saturating_sub(self.served_at.max(session.info.last_active.load(Relaxed)))
    }

    /// Sends what waits and may leave.
    pub fn flush(&mut self) -> Flush {
        while !self.output.ready().is_empty() {
            match self.stream.write(self.output.ready()) {
                Ok(0) => return Flush::Broken,
                Ok(sent) => self.output.consume(sent),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.output.compact();
                    return Flush::Pending;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return Flush::Broken,
            }
        }
        // TLS may still hold bytes.
        match self.stream.flush() {
            Ok(true) if !self.output.is_gated() => Flush::Done,
            Ok(_) => Flush::Pending,
            Err(_) => Flush::Broken,
        }
    }

    /// Sends `bytes` behind what waits already; what does not go out at once is kept.
    pub fn send(&mut self, bytes: &[u8]) -> Flush {
        if !self.output.is_empty() {
            self.output.append(bytes);
            return if self.output.is_gated() { Flush::Pending } else { self.flush() };
        }
        let mut sent = 0;
        while sent < bytes.len() {
            match self.stream.write(&bytes[sent..]) {
                Ok(0) => return Flush::Broken,
                Ok(n) => sent += n,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.output.append(&bytes[sent..]);
                    return Flush::Pending;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return Flush::Broken,
            }
        }
        if self.stream.unsent() > 0 { Flush::Pending } else { Flush::Done }
    }

    /// The same for the bytes of a buffer, which is left empty. Of many no socket takes much at once: the buffer itself is kept.
    pub fn send_from(&mut self, buffer: &mut Vec<u8>) -> Flush {
        if self.output.is_empty() && self.stream.hand_over(buffer) {
            return Flush::Done;
        }
        let copied_max = if self.routed.is_some() { runtime::channel::WINDOW } else { COPIED_MAX };
        if buffer.len() > copied_max && self.output.takes_owned() {
            buffer.shrink_to_fit();
            self.output.append_owned(std::mem::take(buffer));
            return if self.output.is_gated() { Flush::Pending } else { self.flush() };
        }
        let sent = self.send(buffer);
        if buffer.len() > COPIED_MAX {
            // It is booked to no client, and would count as data.
            *buffer = Vec::new();
        }
        buffer.clear();
        sent
    }

    /// Whether [`Conn::send_shared`] can save a copy.
    #[inline]
    pub fn takes_shared(&self) -> bool {
        let is_plain = matches!(self.stream, Stream::Tcp(_))
            || self.stream.channel().is_some_and(|it| it.is_in_memory());
        is_plain && !self.session.info.replica.load(Relaxed)
    }

    /// Sends a reply that shares a string with the data. What cannot leave at once is copied by way of `spare`, so no output keeps a
    /// deleted string alive.
    pub fn send_shared(&mut self, mut reply: Spliced, spare: &mut Vec<u8>) -> Flush {
        let mut sent = 0;
        if self.output.is_empty() {
            match &mut self.stream {
                Stream::Channel(channel) => match channel.share(reply) {
                    Ok(()) => return Flush::Done,
                    Err(refused) => reply = refused,
                },
                stream => sent = stream.write_slices(&reply.slices()),
            }
        }
        stdx::extend_after(spare, &reply.slices(), sent);
        self.send_from(spare)
    }

    /// True if the output and `more` bytes, which are about to be sent, are beyond the hard limit of this kind of client.
    /// Whether the socket would take them at once does not count: the limit would mean something else each time.
    pub fn over_hard_limit(&self, config: &config::Config, more: usize) -> bool {
        let limit = self.limit(config).map_or(0, |limit| limit.hard_bytes);
        limit > 0 && (self.pending_output() + more) as u64 > limit
    }

    fn limit(&self, config: &config::Config) -> Option<config::OutputBufferLimit> {
        let limits = &config.client_output_buffer_limit;
        match self.session.info.kind() {
            ClientKind::Normal => Some(limits.normal),
            ClientKind::Pubsub => Some(limits.pubsub),
            // A replica's backlog of work is measured on the log, by the replication machine.
            ClientKind::Replica | ClientKind::Master => None,
        }
    }

    /// True if the output is beyond what this kind of client may have waiting.
    /// Source: redis 7.0 `networking.c:checkClientOutputBufferLimits`.
    pub fn over_limit(&mut self, node: &Node, config: &config::Config, now_ms: u64) -> bool {
        let waiting = self.pending_output() as u64;
        if waiting > UNKNOWN_OUTPUT_MAX && self.session.must_authenticate(&node.access) {
            return true;
        }
        let Some(limit) = self.limit(config) else { return false };
        // A waiting connection cannot hear that the router's share has shrunk.
        let waiting = waiting
            + if self.session.blocked_on().is_none() {
                self.session.routed.unread_bytes
            } else {
                0
            };
        if limit.hard_bytes > 0 && waiting > limit.hard_bytes {
            return true;
        }
        if limit.soft_bytes == 0 || waiting <= limit.soft_bytes {
            self.over_soft_since = None;
            return false;
        }
        let since = *self.over_soft_since.get_or_insert(now_ms);
        now_ms.saturating_sub(since) > limit.soft_secs * 1000
    }
}
