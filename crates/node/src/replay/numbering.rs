//! The numbered commands of a router's connection, from admission to their record.
//!
//! A reply without an effect is not logged, but *carried* until the router has it or a write logs it. So a read costs a copy, and a
//! replayed read never sees a later write of its connection.

use super::record::{self, Record, push_string};
use super::table::{Replies, Running};
use super::{Flaw, Replay, if_writable, part, ring_bytes};
use crate::command::pubsub::HELLO_CHANNEL;
use crate::registry::CommandEntry;
use crate::{Next, Node, Session, Worker};
use commands::{CommandError, Flags};
use replication::{AppendRecord, Part, Position};
use resp::{Args, Reply, ReplyMark};
use smallvec::SmallVec;
use std::sync::atomic::Ordering::Relaxed;

/// Routers compare these whole texts, to tell them from a script's own errors.
pub(super) const NO_SESSION: &str = "NOSESSION The session is unknown or has been resumed.";
const HALTED: &str = "NOTRUN An earlier command was refused.";
const UNANSWERED: &str = "NOTRUN Earlier replies are too large to keep.";

/// The most bytes of replies that a connection carries outside MULTI.
const CARRIED_BYTES_MAX: usize = 64 << 10;
/// What each session may store although `replay-max-bytes` is reached.
const ALLOWANCE_BYTES: usize = 1 << 10;
/// Stored replies of this size are freed as soon as they are answered, and not only with the next write.
const LARGE_BYTES: usize = 4 << 10;

/// The codes with which a router may send a command again.
const REFUSALS: [&[u8]; 11] = [
    b"MOVED ",
    b"ASK ",
    b"TRYAGAIN ",
    b"NOTMASTER ",
    b"READONLY ",
    b"MASTERDOWN ",
    b"LOADING ",
    b"CLUSTERDOWN ",
    b"NOREPLICAS ",
    b"NOSESSION ",
    b"NOTRUN ",
];

fn is_refusal(reply: &[u8]) -> bool {
    let Some(text) = reply.strip_prefix(b"-") else { return false };
    let text = text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text);
    REFUSALS.iter().any(|code| text.starts_with(code))
}

/// Whether running it twice may differ from running it once.
pub(crate) fn may_write(command: &CommandEntry, args: &Args<'_>) -> bool {
    let flags = command.spec.flags;
    flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE)
        && !flags.contains(Flags::READONLY)
        && !(command.spec.name == "publish" && args.at(1) == HELLO_CHANNEL)
}

/// The reply since `mark`, or nothing if an output limit has cut it off.
pub(crate) fn whole(reply: &Reply, mark: ReplyMark) -> &[u8] {
    if reply.is_over_limit() { &[] } else { reply.since(mark) }
}

/// The state of a connection that uses a session. Commands are numbered from 1.
#[derive(Debug)]
pub(crate) struct Numbering {
    session: u64,
    attempt: u64,
    /// The router has all replies up to this one.
    answered: u64,
    /// Their end is the number of the current command.
    carried: Replies,
    /// The last reply that is neither carried nor stored. No write runs until it is answered.
    dropped: u64,
    /// The last refusal. No command on data runs until it is answered, or it would overtake the refused one.
    refused: u64,
    /// The refusal that began this halt.
    first_refused: u64,
    /// The current command's reply is stored.
    is_stored: bool,
    /// The end and size of the stored replies that the router has not acknowledged.
    stored: (u64, usize),
}

/// Identifies a numbered write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slip {
    session: u64,
    attempt: u64,
    answered: u64,
    number: u64,
}

/// A numbered write that may run. It must be passed to [`Replay::conclude`] before its stripes are released.
#[must_use]
pub(crate) struct Permit {
    slip: Slip,
    /// Bytes of replies that it may store.
    room: usize,
    dirty: u64,
}

impl Numbering {
    /// `stored` is the end and size of the replies that earlier connections have left in the session.
    pub(super) fn new(session: u64, attempt: u64, stored: (u64, usize)) -> Numbering {
        let mut carried = Replies::default();
        carried.restart(1);
        Numbering {
            session,
            attempt,
            answered: 0,
            carried,
            dropped: 0,
            refused: 0,
            first_refused: 0,
            is_stored: false,
            stored,
        }
    }

    /// The next command has the number `first`. The router does not count its own commands, so this may go back.
    pub(super) fn begin_batch(&mut self, node: &Node, first: u64, answered: u64) {
        self.answered = answered;
        self.carried.drop_before(answered + 1);
        self.dropped =
            if first > self.carried.end() { first - 1 } else { self.dropped.min(first - 1) };
        self.refused = if self.first_refused < first { self.refused.min(first - 1) } else { 0 };
        self.carried.end_at(first);
        if self.stored.0 <= answered + 1 && std::mem::take(&mut self.stored.1) >= LARGE_BYTES {
            let (id, replies) = (self.session, Default::default());
            if_writable(node, |table| {
                let is_due = table.sessions.get(&id).is_some_and(|entry| {
                    entry.attempt == self.attempt
                        && entry.replies.end() <= answered + 1
                        && entry.replies.bytes() >= LARGE_BYTES
                });
                if is_due {
                    let record = Record::Replies { id, answered, first: answered + 1, replies };
                    node.replay.log(node, table, &record);
                }
            });
        }
    }

    /// The error for a command that must not overtake a refused one.
    #[inline]
    pub fn refusal(&self, flags: Flags) -> Option<CommandError> {
        let ordered = Flags::WRITE | Flags::READONLY | Flags::MAY_REPLICATE | Flags::ADMIN;
        (self.refused > self.answered && flags.intersects(ordered))
            .then(|| CommandError::new(HALTED))
    }

    pub fn slip(&self) -> Slip {
        let Numbering { session, attempt, answered, .. } = *self;
        Slip { session, attempt, answered, number: self.carried.end() }
    }

    /// Counts a command that has ended with `next` and this reply.
    pub fn count(&mut self, next: Next, reply: &[u8], in_multi: bool) {
        let number = self.carried.end();
        if matches!(next, Next::Long | Next::Park(_) | Next::Hold(_)) {
            return;
        }
        if std::mem::take(&mut self.is_stored) {
            self.stored = (number + 1, self.stored.1 + self.carried.bytes() + reply.len());
            return self.carried.restart(number + 1);
        }
        if is_refusal(reply) {
            self.first_refused =
                if self.refused > self.answered { self.first_refused } else { number };
            self.refused = number;
        }
        // A transaction is one request, which the router could not send in smaller parts.
        let fits = in_multi || self.carried.bytes() + reply.len() <= CARRIED_BYTES_MAX;
        if fits && next == Next::Continue {
            self.carried.push(reply);
        } else {
            // A blocked pop stores its reply when it is served, and only the table knows its size.
            self.stored.1 += if next == Next::Blocked { LARGE_BYTES } else { 0 };
            self.dropped = number;
            self.carried.restart(number + 1);
        }
    }
}

impl Replay {
    /// Lets a connection's command run. A numbered write gets a permit. Its stripes are held.
    #[inline]
    pub(crate) fn permit(
        &self,
        worker: &mut Worker,
        session: &Session,
        is_write: impl FnOnce() -> bool,
    ) -> Result<Option<Permit>, CommandError> {
        let Some(numbering) = session.numbering.as_ref().filter(|_| is_write()) else {
            return Ok(None);
        };
        if numbering.dropped > numbering.answered {
            return Err(CommandError::new(UNANSWERED));
        }
        self.permit_slip(worker, numbering.slip()).map(Some)
    }

    /// The same for a write that was blocked.
    pub(crate) fn permit_slip(
        &self,
        worker: &mut Worker,
        slip: Slip,
    ) -> Result<Permit, CommandError> {
        worker.has_published = false;
        let mut table = self.lock();
        let is_current = table.sessions.get(&slip.session).is_some_and(|entry| {
            (entry.attempt == slip.attempt && entry.replies.end() <= slip.number)
                || self.has_flaw(Flaw::NoFence)
        });
        if !is_current || table.is_running(slip.session) {
            return Err(CommandError::new(NO_SESSION));
        }
        let mut own = 0;
        table.edit_replies(slip.session, |replies| {
            replies.drop_before(slip.answered + 1);
            own = replies.bytes();
        });
        table.running.push(Running { session: slip.session, number: slip.number, rounds: 0 });
        let limit = worker.settings.config.replay_max_bytes as usize;
        let mut shared = (limit / 4).saturating_sub(own);
        if table.reply_bytes + shared > limit {
            let user = &table.sessions[&slip.session].user;
            shared = shared.min(table.shares.free_bytes(user, table.reply_bytes, limit));
        }
        let room = shared.max(ALLOWANCE_BYTES.saturating_sub(own));
        Ok(Permit { slip, room, dirty: worker.stats.dirty.load(Relaxed) })
    }

    /// The write has run. If it has had an effect, its reply goes into the worker's record, which must be appended next.
    /// `reply` is `None` if the command has not ended; an empty one was cut off.
    pub(crate) fn conclude(
        &self,
        node: &Node,
        worker: &mut Worker,
        numbering: Option<&mut Numbering>,
        permit: Permit,
        reply: Option<&[u8]>,
    ) {
        let Slip { session: id, answered, number, .. } = permit.slip;
        // Without a log, a change that counts as no key's, such as a new function, leaves no trace.
        let has_effect = worker.has_published
            || !worker.record.is_empty()
            || worker.stats.dirty.load(Relaxed) != permit.dirty
            || (!node.records(false) && reply.is_some_and(|reply| !is_refusal(reply)));
        let Some(reply) = reply.filter(|_| has_effect) else {
            return self.lock().running.retain(|running| running.session != id);
        };
        let (first, replies) = match &numbering {
            Some(numbering) => (numbering.carried.first, numbering.carried.iter()),
            None => (number, Default::default()),
        };
        let payload = &mut worker.record.replies;
        let bytes = replies.0.len() + reply.len();
        if reply.is_empty() || bytes > permit.room || !node.has_memory_for(bytes) {
            let (first, replies) = (number + 1, Default::default());
            Record::Replies { id, answered, first, replies }.encode(payload);
        } else {
            Record::Replies { id, answered, first, replies }.encode(payload);
            push_string(payload, reply);
        }
        worker.record.session = id;
        if let Some(numbering) = numbering {
            numbering.is_stored = true;
        }
    }

    /// Appends a command's effects together with the encoded `replies` of a `session`, if any, and numbers its messages.
    pub(crate) fn append<'a>(
        &self,
        node: &Node,
        effects: &[Part<'_>],
        (session, replies): (u64, &[u8]),
        messages: impl Iterator<Item = &'a [u8]>,
        scratch: &mut Vec<u8>,
    ) -> Position {
        let mut parts = SmallVec::<[Part<'_>; 4]>::new();
        if !replies.is_empty() && node.log.wants_stream() && !self.has_flaw(Flaw::NoRecord) {
            scratch.clear();
            record::carry(scratch, replies);
            parts.push(part(scratch));
        }
        parts.extend(effects.iter().copied());
        let mut table = self.lock();
        let position = match parts.is_empty() {
            true => node.log.position(),
            false => node.log.append(&AppendRecord::new(&parts)),
        };
        if !replies.is_empty() {
            table.running.retain(|running| running.session != session);
        }
        // After a REPLICAOF in this transaction the record is in no stream.
        if node.is_replica() {
            return position;
        }
        if !replies.is_empty() {
            table.apply(replies, 0);
        }
        if table.ring.id != 0 {
            messages.for_each(|message| table.deliver(node, message, ring_bytes(node)));
        }
        position
    }
}
