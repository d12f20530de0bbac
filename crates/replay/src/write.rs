//! A numbered write, from its permit to its record. It usually takes the table's lock once, in [`Replay::append`].

use crate::grant::{Grant, Pass};
use crate::numbering::{NO_SESSION, Numbering, Slip};
use crate::quotes::{self, Insert, Quote};
use crate::record::{self, Record, Strings, push_string};
use crate::table::{Entry, Table};
use crate::{Flaw, Host, Replay, part};
use replication::{AppendRecord, Part, Position};
use resp::ReplyMark;
use smallvec::SmallVec;

/// What each session may store although `replay-max-bytes` is reached.
const ALLOWANCE_BYTES: usize = 1 << 10;
/// Capacity that a worker's buffers keep.
const KEPT_BYTES: usize = 1 << 20;

/// A numbered write that may run. It must be passed to [`Permit::store`] or [`Replay::cancel`] before its stripes are released.
#[must_use]
pub struct Permit(Slip);

/// A worker's record of replies, until it is appended.
#[derive(Default)]
pub struct PendingReplies {
    slip: Option<Slip>,
    /// `replay-max-bytes`
    limit: usize,
    /// The number of the first reply, and where it starts in the payload.
    first: u64,
    start: usize,
    payload: Vec<u8>,
    /// The command that carries the payload, or with quotes the two that stand for it.
    command: Vec<u8>,
    /// Where the reply of the running write begins, and what it quotes.
    reply_start: Option<ReplyMark>,
    quotes: Vec<Quote>,
    /// What the payload lacks of that reply.
    inserts: Vec<Insert>,
}

impl PendingReplies {
    /// A numbered write begins with its reply at this mark, or without a mark it has ended.
    #[inline]
    pub fn set_reply_start(&mut self, mark: Option<ReplyMark>) {
        self.reply_start = mark;
        self.quotes.clear();
    }

    /// `None` unless a numbered write is running.
    pub fn reply_start(&self) -> Option<ReplyMark> {
        self.reply_start
    }

    /// Takes a part of the running write's reply, after the earlier parts.
    pub fn quote(&mut self, quote: Quote) {
        self.quotes.push(quote);
    }

    /// Whether there is no record.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slip.is_none()
    }

    /// Forgets the record.
    #[inline]
    pub fn clear(&mut self) {
        if self.slip.take().is_some() && self.command.capacity() > KEPT_BYTES {
            *self = PendingReplies::default();
        }
        self.inserts.clear();
    }

    /// `kept` has the carried replies from a number on, and the write's own. Without them the record only says that it has run.
    fn encode(&mut self, slip: Slip, kept: Option<(u64, Strings<'_>, &[u8])>) {
        let Slip { session: id, answered, number, .. } = slip;
        let first = kept.map_or(number + 1, |(first, ..)| first);
        self.payload.clear();
        Record::Replies { id, answered, first, replies: Strings(&[]) }.encode(&mut self.payload);
        (self.slip, self.first, self.start) = (Some(slip), first, self.payload.len());
        self.command.clear();
        self.inserts.clear();
        let Some((_, carried, own)) = kept else {
            return record::carry(&mut self.command, &self.payload);
        };
        self.payload.extend_from_slice(carried.0);
        if self.quotes.is_empty() {
            push_string(&mut self.payload, own);
            return record::carry(&mut self.command, &self.payload);
        }
        let rest;
        (rest, self.inserts) = quotes::cut(own, &self.quotes);
        push_string(&mut self.payload, &rest);
        let template = quotes::template(&self.payload, &self.quotes, &self.inserts);
        record::carry(&mut self.command, &template);
        let has_run = Record::Replies { id, answered, first: number + 1, replies: Strings(&[]) };
        record::carry(&mut self.command, &has_run.to_vec());
    }

    fn replies(&self) -> Strings<'_> {
        Strings(&self.payload[self.start..])
    }
}

impl Permit {
    /// The write has had an effect. Puts its reply in `pending`, which must go to [`Replay::append`] next. An empty reply was cut off.
    /// `limit` is `replay-max-bytes`.
    pub fn store(
        self,
        numbering: Option<&mut Numbering>,
        reply: &[u8],
        limit: usize,
        has_memory_for: impl FnOnce(usize) -> bool,
        pending: &mut PendingReplies,
    ) {
        let (first, carried) = numbering.map_or((self.0.number, Strings(&[])), Numbering::store);
        let bytes = carried.0.len() + reply.len();
        let may_fit =
            !reply.is_empty() && bytes <= ALLOWANCE_BYTES.max(limit / 4) && has_memory_for(bytes);
        pending.limit = limit;
        pending.encode(self.0, may_fit.then_some((first, carried, reply)));
    }
}

impl Replay {
    /// Lets a connection's current command write. Its stripes are held.
    #[inline]
    pub fn permit(&self, numbering: &mut Numbering) -> Result<Permit, &'static str> {
        let slip = numbering.slip_for_write()?;
        if !numbering.pass.as_mut().is_some_and(|pass| pass.begin(slip.number)) {
            numbering.pass = Some(self.grant(slip)?);
        }
        Ok(Permit(slip))
    }

    /// The same for a write that was blocked.
    pub fn permit_slip(&self, slip: Slip) -> Result<Permit, &'static str> {
        self.grant(slip).map(|_| Permit(slip))
    }

    fn grant(&self, slip: Slip) -> Result<Pass, &'static str> {
        let table = &mut *self.lock();
        let entry = table.sessions.get_mut(&slip.session).ok_or(NO_SESSION)?;
        let is_current = entry.attempt == slip.attempt && entry.replies.end() <= slip.number;
        if !(is_current || self.has_flaw(Flaw::NoFence)) || entry.halt().is_some() {
            return Err(NO_SESSION);
        }
        let (grant, pass) = Grant::begin(slip.number);
        entry.grant = Some(grant);
        table.granted.insert(slip.session);
        Ok(pass)
    }

    /// The write has had no effect, or has not ended.
    pub fn cancel(&self, Permit(slip): Permit) {
        self.lock().end_write(slip, None);
    }

    /// Appends a command's effects together with its `replies`, if any, and numbers its messages.
    pub fn append<'a>(
        &self,
        host: &impl Host,
        effects: &[Part<'_>],
        replies: &mut PendingReplies,
        messages: impl Iterator<Item = &'a [u8]>,
    ) -> Position {
        let mut table = self.lock();
        // After a REPLICAOF in this transaction the record is in no stream.
        let is_master = !host.is_replica();
        if let Some(slip) = replies.slip {
            table.end_write(slip, is_master.then_some(&mut *replies));
        }
        let mut parts = SmallVec::<[Part<'_>; 4]>::new();
        if !replies.is_empty() && host.log().wants_stream() && !self.has_flaw(Flaw::NoRecord) {
            let count = 1 + u32::from(!replies.inserts.is_empty());
            parts.push(Part { count, ..part(&replies.command) });
        }
        parts.extend_from_slice(effects);
        let position = match parts.is_empty() {
            true => host.log().position(),
            false => host.log().append(&AppendRecord::new(&parts)),
        };
        if is_master && table.ring.id != 0 {
            messages.for_each(|message| table.deliver(host, message, host.ring_bytes()));
        }
        position
    }
}

impl Table {
    /// Does what the pending record will do on a replica. Replies beyond the limits are first taken out of it.
    fn end_write(&mut self, slip: Slip, pending: Option<&mut PendingReplies>) {
        let Table { sessions, shares, reply_bytes, .. } = self;
        let Some(Entry { replies, user, grant, .. }) = sessions.get_mut(&slip.session) else {
            return;
        };
        let mut counted = replies.bytes();
        replies.drop_before(slip.answered + 1);
        let others = *reply_bytes - counted;
        if let Some(pending) = pending {
            let quoted: usize = pending.inserts.iter().map(|it| it.len).sum();
            let (own, added, limit) =
                (replies.bytes(), pending.replies().0.len() + quoted, pending.limit);
            if own + added > ALLOWANCE_BYTES {
                shares.resize(user, std::mem::replace(&mut counted, own), own);
                if own + added > limit / 4 || added > shares.free_bytes(user, others + own, limit) {
                    pending.encode(slip, None);
                }
            }
            replies.extend(pending.first, pending.replies());
            if !pending.inserts.is_empty() {
                replies.insert(&pending.inserts);
            }
        }
        shares.resize(user, counted, replies.bytes());
        *reply_bytes = others + replies.bytes();
        grant.iter().for_each(Grant::end_write);
    }
}
