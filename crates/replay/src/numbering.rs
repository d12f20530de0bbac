//! The numbered commands of a router's connection, from admission to their record.
//!
//! A reply without an effect is not logged, but *carried* until the router has it or a write logs it. So a read costs a copy, and a
//! replayed read never sees a later write of its connection.

use crate::record::{self, Record, push_string};
use crate::table::{Replies, Running};
use crate::{Flaw, Host, Replay, part};
use replication::{AppendRecord, Part, Position};
use smallvec::SmallVec;

/// Routers compare these whole texts, to tell them from a script's own errors.
pub(crate) const NO_SESSION: &str = "NOSESSION The session is unknown or has been resumed.";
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

/// Whether a router may send the command again after this reply.
pub fn is_refusal(reply: &[u8]) -> bool {
    let Some(text) = reply.strip_prefix(b"-") else { return false };
    let text = text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text);
    REFUSALS.iter().any(|code| text.starts_with(code))
}

/// The state of a connection that uses a session. Commands are numbered from 1.
#[derive(Debug)]
pub struct Numbering {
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

/// How a command has left its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// With its whole reply.
    Replied,
    /// It is answered later.
    Blocked,
    /// In another way, which leaves no reply to keep.
    Other,
}

/// Identifies a numbered write.
#[derive(Clone, Copy, Debug)]
pub struct Slip {
    session: u64,
    attempt: u64,
    answered: u64,
    number: u64,
}

/// A numbered write that may run. It must be passed to [`Permit::store`] or [`Replay::cancel`] before its stripes are released.
#[must_use]
pub struct Permit {
    slip: Slip,
    /// Bytes of replies that it may store.
    free_bytes: usize,
}

impl Numbering {
    /// `stored` is the end and size of the replies that earlier connections have left in the session.
    pub(crate) fn new(session: u64, attempt: u64, stored: (u64, usize)) -> Numbering {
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
    pub fn begin_batch(&mut self, replay: &Replay, host: &impl Host, first: u64, answered: u64) {
        self.answered = answered;
        self.carried.drop_before(answered + 1);
        self.dropped =
            if first > self.carried.end() { first - 1 } else { self.dropped.min(first - 1) };
        self.refused = if self.first_refused < first { self.refused.min(first - 1) } else { 0 };
        self.carried.end_at(first);
        if self.stored.0 <= answered + 1 && std::mem::take(&mut self.stored.1) >= LARGE_BYTES {
            let (id, replies) = (self.session, Default::default());
            replay.if_writable(host, |table| {
                let is_due = table.sessions.get(&id).is_some_and(|entry| {
                    entry.attempt == self.attempt
                        && entry.replies.end() <= answered + 1
                        && entry.replies.bytes() >= LARGE_BYTES
                });
                if is_due {
                    let record = Record::Replies { id, answered, first: answered + 1, replies };
                    replay.log(host, table, &record);
                }
            });
        }
    }

    /// The error for a command on data, while it would overtake a refused one.
    #[inline]
    pub fn refusal(&self) -> Option<&'static str> {
        (self.refused > self.answered).then_some(HALTED)
    }

    /// The current command's slip, unless a write has to wait until the router has the earlier replies.
    #[inline]
    pub fn slip_for_write(&self) -> Result<Slip, &'static str> {
        if self.dropped > self.answered { Err(UNANSWERED) } else { Ok(self.slip()) }
    }

    /// Identifies the current command.
    #[inline]
    pub fn slip(&self) -> Slip {
        let Numbering { session, attempt, answered, .. } = *self;
        Slip { session, attempt, answered, number: self.carried.end() }
    }

    /// Counts a command that has ended with this reply.
    pub fn count(&mut self, ending: Ending, reply: &[u8], in_multi: bool) {
        let number = self.carried.end();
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
        if fits && ending == Ending::Replied {
            self.carried.push(reply);
        } else {
            // A blocked pop stores its reply when it is served, and only the table knows its size.
            self.stored.1 += if ending == Ending::Blocked { LARGE_BYTES } else { 0 };
            self.dropped = number;
            self.carried.restart(number + 1);
        }
    }
}

impl Permit {
    /// The write has had an effect. Encodes its reply into `payload`, and returns the session; both must go to [`Replay::append`] next.
    /// An empty reply was cut off.
    pub fn store(
        self,
        numbering: Option<&mut Numbering>,
        reply: &[u8],
        has_memory_for: impl FnOnce(usize) -> bool,
        payload: &mut Vec<u8>,
    ) -> u64 {
        let Slip { session: id, answered, number, .. } = self.slip;
        let (first, replies) = match &numbering {
            Some(numbering) => (numbering.carried.first, numbering.carried.iter()),
            None => (number, Default::default()),
        };
        let bytes = replies.0.len() + reply.len();
        if reply.is_empty() || bytes > self.free_bytes || !has_memory_for(bytes) {
            let (first, replies) = (number + 1, Default::default());
            Record::Replies { id, answered, first, replies }.encode(payload);
        } else {
            Record::Replies { id, answered, first, replies }.encode(payload);
            push_string(payload, reply);
        }
        if let Some(numbering) = numbering {
            numbering.is_stored = true;
        }
        id
    }
}

impl Replay {
    /// Lets a numbered write run. `limit` is `replay-max-bytes`. Its stripes are held.
    pub fn permit(&self, slip: Slip, limit: usize) -> Result<Permit, &'static str> {
        let mut table = self.lock();
        let is_current = table.sessions.get(&slip.session).is_some_and(|entry| {
            (entry.attempt == slip.attempt && entry.replies.end() <= slip.number)
                || self.has_flaw(Flaw::NoFence)
        });
        if !is_current || table.is_running(slip.session) {
            return Err(NO_SESSION);
        }
        let mut own = 0;
        table.edit_replies(slip.session, |replies| {
            replies.drop_before(slip.answered + 1);
            own = replies.bytes();
        });
        table.running.push(Running { session: slip.session, number: slip.number, rounds: 0 });
        let mut shared = (limit / 4).saturating_sub(own);
        if table.reply_bytes + shared > limit {
            let user = &table.sessions[&slip.session].user;
            shared = shared.min(table.shares.free_bytes(user, table.reply_bytes, limit));
        }
        let free_bytes = shared.max(ALLOWANCE_BYTES.saturating_sub(own));
        Ok(Permit { slip, free_bytes })
    }

    /// The write has had no effect, or has not ended.
    pub fn cancel(&self, permit: Permit) {
        self.lock().running.retain(|running| running.session != permit.slip.session);
    }

    /// Appends a command's effects together with the encoded `replies` of a `session`, if any, and numbers its messages.
    pub fn append<'a>(
        &self,
        host: &impl Host,
        effects: &[Part<'_>],
        (session, replies): (u64, &[u8]),
        messages: impl Iterator<Item = &'a [u8]>,
        scratch: &mut Vec<u8>,
    ) -> Position {
        let mut parts = SmallVec::<[Part<'_>; 4]>::new();
        if !replies.is_empty() && host.log().wants_stream() && !self.has_flaw(Flaw::NoRecord) {
            scratch.clear();
            record::carry(scratch, replies);
            parts.push(part(scratch));
        }
        parts.extend(effects.iter().copied());
        let mut table = self.lock();
        let position = match parts.is_empty() {
            true => host.log().position(),
            false => host.log().append(&AppendRecord::new(&parts)),
        };
        if !replies.is_empty() {
            table.running.retain(|running| running.session != session);
        }
        // After a REPLICAOF in this transaction the record is in no stream.
        if host.is_replica() {
            return position;
        }
        if !replies.is_empty() {
            table.apply(replies, 0);
        }
        if table.ring.id != 0 {
            messages.for_each(|message| table.deliver(host, message, host.ring_bytes()));
        }
        position
    }
}
