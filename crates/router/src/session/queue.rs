//! The requests of one client, from intake until their replies are delivered.

use super::barrier::Barrier;
use crate::buffer::Buffer;
use crate::cluster::{Merge, Part};
use crate::command::{Command, Kind};
use crate::frame;
use crate::replay::Status;
use resp::OwnedArgs;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::{Index, IndexMut, Range};

/// No further command is taken while the queue has this many requests.
pub const WINDOW: usize = 1024;

/// What a request inherits from its command.
#[derive(Clone, Copy)]
pub struct Traits {
    pub kind: Kind,
    pub is_write: bool,
    /// False for a [`Barrier::Pop`] until it runs alone.
    pub may_block: bool,
    pub barrier: Option<Barrier>,
    /// It is a shard's whole transaction, which may follow a WATCH.
    pub ends_watch: bool,
    pub publishes: bool,
    pub runs_script: bool,
    /// See [`Command::is_unlogged`].
    pub is_unlogged: bool,
    /// See [`Command::may_set_unknown_state`].
    pub may_set_unknown_state: bool,
    /// See [`Command::uses_database`].
    pub uses_database: bool,
    /// See [`Command::kills`].
    pub kills: bool,
    /// See [`Command::names_clients`].
    pub names_clients: bool,
    /// See [`Command::counts_clients`].
    pub counts_clients: bool,
    /// CLIENT REPLY suppresses its reply.
    pub is_silent: bool,
}

impl Traits {
    pub const LOCAL: Traits = Traits {
        kind: Kind::Local,
        is_write: false,
        may_block: false,
        barrier: None,
        ends_watch: false,
        publishes: false,
        runs_script: false,
        is_unlogged: false,
        may_set_unknown_state: false,
        uses_database: false,
        kills: false,
        names_clients: false,
        counts_clients: false,
        is_silent: false,
    };
}

/// What happens when a request's turn for delivery comes.
pub enum Finish {
    Relay,
    /// The reply is kept for the `Complete` that follows.
    Part,
    Complete(Box<Completion>),
    /// A command of a pipelined transaction. It becomes `Complete` if it is delivered by itself.
    Step {
        command: &'static Command,
        /// For MULTI, how many requests may be delivered as one; otherwise 0.
        span: usize,
    },
    /// The reply is the connection's last.
    Close,
}

pub struct Completion {
    pub merge: Merge,
    /// The command, if it affects the connection's state.
    pub change: Option<(&'static Command, OwnedArgs)>,
}

pub struct Redirect {
    pub node: SocketAddr,
    pub is_ask: bool,
}

pub struct Request {
    pub traits: Traits,
    pub slot: Option<u16>,
    /// How many frames answer it. A request with none only waits for a link.
    pub replies: usize,
    pub finish: Finish,
    /// See [`Part::needs_help`].
    pub needs_help: bool,
    /// See [`Part::is_correction`].
    pub is_correction: bool,
    /// See [`Part::is_optional`].
    pub is_optional: bool,
    /// See [`Part::is_own`].
    pub is_own: bool,
    pub is_replay: bool,
    /// It is a [`Barrier`] that runs alone.
    pub is_alone: bool,
    /// It is a script whose link was lost once.
    pub was_lost: bool,
    pub redirect: Option<Box<Redirect>>,
    status: Status,
    /// Its position among all bytes that were ever queued.
    bytes: Range<usize>,
    reply: Vec<u8>,
}

impl Request {
    pub fn status(&self) -> Status {
        self.status
    }

    pub fn reply(&self) -> &[u8] {
        &self.reply
    }
}

/// Requests are indexed by numbers that count up for the life of the session.
#[derive(Default)]
pub struct Queue {
    requests: VecDeque<Request>,
    first: usize,
    /// No request before this one is unsent.
    unsent: usize,
    in_flight: usize,
    bytes: Buffer,
    bytes_start: usize,
    /// Replies to the parts that have left the queue.
    parts: Vec<Vec<u8>>,
    carried_bytes: usize,
    reply_bytes: usize,
    is_sealed: bool,
    pub losses: super::resume::Losses,
}

impl Index<usize> for Queue {
    type Output = Request;

    fn index(&self, number: usize) -> &Request {
        &self.requests[number - self.first]
    }
}

impl IndexMut<usize> for Queue {
    fn index_mut(&mut self, number: usize) -> &mut Request {
        &mut self.requests[number - self.first]
    }
}

impl Queue {
    pub fn numbers(&self) -> Range<usize> {
        self.first..self.first + self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub fn request_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    pub fn has_room(&self, bytes_max: usize) -> bool {
        !self.is_sealed && self.requests.len() < WINDOW && self.bytes.len() < bytes_max
    }

    /// Leaves no room until the queue is empty.
    pub fn seal(&mut self) {
        self.is_sealed = !self.is_empty();
    }

    pub fn may_block(&self) -> bool {
        self.requests.front().is_some_and(|request| request.traits.may_block)
    }

    pub fn kills(&self) -> bool {
        self.requests.front().is_some_and(|request| request.traits.kills)
    }

    pub fn may_have_written(&self) -> bool {
        let has_begun =
            |request: &Request| request.status != Status::Unsent || !self.parts.is_empty();
        self.requests.iter().any(|request| request.traits.is_write && has_begun(request))
    }

    #[inline]
    pub fn push(
        &mut self,
        traits: Traits,
        slot: Option<u16>,
        bytes: &[u8],
        replies: usize,
        finish: Finish,
    ) {
        let start = self.bytes_start + self.bytes.len();
        self.bytes.extend(bytes);
        self.requests.push_back(Request {
            traits,
            slot,
            replies,
            finish,
            needs_help: false,
            is_correction: false,
            is_optional: false,
            is_own: false,
            is_replay: false,
            is_alone: false,
            was_lost: false,
            redirect: None,
            status: Status::Unsent,
            bytes: start..start + bytes.len(),
            reply: Vec::new(),
        });
    }

    pub fn push_part(&mut self, traits: Traits, part: &Part, finish: Finish) {
        self.push(traits, part.slot, &part.bytes, part.replies, finish);
        let last = self.numbers().end - 1;
        (self[last].needs_help, self[last].is_correction) = (part.needs_help, part.is_correction);
        (self[last].is_optional, self[last].is_own) = (part.is_optional, part.is_own);
    }

    /// Queues a reply that needs no node.
    pub fn push_reply(&mut self, traits: Traits, reply: &[u8], finish: Finish) {
        let traits = Traits { is_write: false, may_block: false, barrier: None, ..traits };
        self.push(traits, None, &[], 0, finish);
        self.settle(self.numbers().end - 1, reply);
    }

    pub fn bytes(&self, number: usize) -> &[u8] {
        let range = &self[number].bytes;
        &self.bytes[range.start - self.bytes_start..range.end - self.bytes_start]
    }

    pub fn next_unsent(&mut self) -> Option<usize> {
        let Range { start, end } = self.numbers();
        let next =
            (self.unsent.max(start)..end).find(|&number| self[number].status == Status::Unsent);
        self.unsent = next.unwrap_or(end);
        next
    }

    pub fn set_status(&mut self, number: usize, status: Status) {
        let old = std::mem::replace(&mut self[number].status, status);
        self.in_flight += usize::from(status == Status::InFlight);
        self.in_flight -= usize::from(old == Status::InFlight);
        if status == Status::Unsent {
            self.unsent = self.unsent.min(number);
        }
    }

    pub fn extend_reply(&mut self, number: usize, bytes: &[u8]) {
        self[number].reply.extend_from_slice(bytes);
        self.reply_bytes += bytes.len();
    }

    pub fn take_reply(&mut self, number: usize) -> Vec<u8> {
        let reply = std::mem::take(&mut self[number].reply);
        self.reply_bytes -= reply.len();
        reply
    }

    /// Gives a request its final reply.
    pub fn settle(&mut self, number: usize, reply: &[u8]) {
        self.take_reply(number);
        self.extend_reply(number, reply);
        self.set_status(number, Status::Settled);
    }

    /// Whether a reply waits for its turn. A refusal does not count.
    pub fn has_undelivered_reply(&self) -> bool {
        let is_final =
            |request: &Request| matches!(request.status, Status::Answered | Status::Settled);
        self.reply_bytes > 0 && (!self.parts.is_empty() || self.requests.iter().rev().any(is_final))
    }

    pub fn can_deliver(&self) -> bool {
        matches!(
            self.requests.front().map(Request::status),
            Some(Status::Answered | Status::Settled)
        )
    }

    /// Removes the first request if it has its reply.
    #[inline]
    pub fn pop(&mut self) -> Option<(Traits, Finish, Vec<u8>)> {
        let mut request =
            if self.can_deliver() { self.requests.pop_front()? } else { return None };
        if let Finish::Step { command, .. } = request.finish {
            let words =
                frame::elements(&self.bytes[..request.bytes.len()]).filter_map(frame::string);
            let change = Some((command, OwnedArgs::from_parts(&Vec::from_iter(words))));
            request.finish = Finish::Complete(Box::new(Completion { merge: Merge::First, change }));
        }
        self.first += 1;
        self.bytes.consume(request.bytes.len());
        self.bytes_start = request.bytes.end;
        self.reply_bytes -= request.reply.len();
        self.is_sealed &= !self.is_empty();
        Some((request.traits, request.finish, request.reply))
    }

    pub fn keep_part(&mut self, reply: Vec<u8>) {
        self.reply_bytes += reply.len();
        self.parts.push(reply);
    }

    /// Counts what the next merge holds as reply bytes, until its parts are taken.
    pub fn carry(&mut self, bytes: usize) {
        self.carried_bytes += bytes;
        self.reply_bytes += bytes;
    }

    pub fn take_parts(&mut self) -> Vec<Vec<u8>> {
        self.reply_bytes -= std::mem::take(&mut self.carried_bytes);
        self.reply_bytes -= self.parts.iter().map(Vec::len).sum::<usize>();
        std::mem::take(&mut self.parts)
    }

    pub fn trim(&mut self) {
        self.bytes.trim();
        self.requests.shrink_to(4);
    }
}
