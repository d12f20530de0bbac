//! The sessions and their stored replies. Masters and replicas change them by the same records.

use crate::grant::Grant;
use crate::messages::{Listener, Ring};
use crate::quotes::{self, Insert};
use crate::record::{Record, Strings, push_string};
use crate::shares::Shares;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use stdx::MonoMs;

/// Capacity that an empty list of replies keeps.
const IDLE_BYTES: usize = 1 << 10;

/// How many sessions are compared to find one to close.
const CANDIDATES: usize = 64;

/// The replies to consecutive commands.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    /// The number of the first one.
    pub first: u64,
    count: u64,
    /// As [`Strings`], without the long strings that they quote.
    encoded: Vec<u8>,
    /// Those strings, each with the number of its reply.
    inserts: Vec<(u64, Insert)>,
}

impl Replies {
    /// The number after the last one.
    pub fn end(&self) -> u64 {
        self.first + self.count
    }

    pub fn bytes(&self) -> usize {
        self.encoded.len() + self.inserts.iter().map(|it| it.1.len).sum::<usize>()
    }

    /// The replies with the strings that they quote.
    pub fn whole(&self) -> impl Iterator<Item = Cow<'_, [u8]>> {
        self.iter().zip(self.first..).map(|(rest, number)| {
            let mut inserts =
                self.inserts.iter().filter(|it| it.0 == number).map(|it| &it.1).peekable();
            if inserts.peek().is_some() { quotes::join(rest, inserts).into() } else { rest.into() }
        })
    }

    /// Adds the strings that the last reply quotes.
    pub fn insert(&mut self, inserts: &[Insert]) {
        let number = self.end() - 1;
        self.inserts.extend(inserts.iter().map(|it| (number, it.clone())));
    }

    /// The replies without those strings.
    pub fn iter(&self) -> Strings<'_> {
        Strings(&self.encoded)
    }

    pub fn push(&mut self, reply: &[u8]) {
        push_string(&mut self.encoded, reply);
        self.count += 1;
    }

    /// Adds replies from the number `first` on. Earlier ones stay if they end there.
    pub fn extend(&mut self, first: u64, replies: Strings<'_>) {
        if self.end() != first {
            self.restart(first);
        }
        self.encoded.extend_from_slice(replies.0);
        self.count += replies.count() as u64;
    }

    /// Drops all replies. The next one has this number.
    pub fn restart(&mut self, first: u64) {
        (self.first, self.count) = (first, 0);
        self.encoded.clear();
        self.inserts.clear();
        if self.encoded.capacity() > 4 * IDLE_BYTES {
            self.encoded.shrink_to(IDLE_BYTES);
        }
    }

    /// Where the reply with this number starts. It lies within `first..end()`.
    fn offset_of(&self, number: u64) -> usize {
        let mut rest = self.iter();
        (self.first..number).for_each(|_| _ = rest.next());
        self.encoded.len() - rest.0.len()
    }

    pub fn drop_before(&mut self, number: u64) {
        if number >= self.end() {
            self.restart(number);
        } else if number > self.first {
            self.encoded.drain(..self.offset_of(number));
            self.inserts.retain(|it| it.0 >= number);
            (self.first, self.count) = (number, self.end() - number);
        }
    }

    /// Makes `number` the next one.
    pub fn end_at(&mut self, number: u64) {
        if number < self.first || number > self.end() {
            self.restart(number);
        } else if number < self.end() {
            self.encoded.truncate(self.offset_of(number));
            self.count = number - self.first;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub user: Box<[u8]>,
    pub keep_ms: u64,
    pub attempt: u64,
    /// No command from their end on has had an effect.
    pub replies: Replies,
    /// See [`Record::Busy`]; 0 for none.
    pub busy: u64,
    /// The connection that has used it last. This field and the later ones are not replicated.
    pub client: u64,
    /// Since when this master has seen it without a connection.
    pub idle_since: Option<MonoMs>,
    pub grant: Option<Grant>,
}

impl Entry {
    /// Keeps further writes from beginning while the table stays locked. Returns the number of the one that holds its stripes.
    pub fn halt(&self) -> Option<u64> {
        self.grant.as_ref()?.revoke()
    }
}

/// For INFO.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub resumes: u64,
    pub recovered_replies: u64,
    pub doubts: u64,
    pub refused_sessions: u64,
    pub subscriber_resumes: u64,
    pub subscriber_gaps: u64,
}

#[derive(Default)]
pub(crate) struct Table {
    pub sessions: BTreeMap<u64, Entry>,
    pub reply_bytes: usize,
    pub shares: Shares,
    pub ring: Ring,
    /// It has all sessions of this history. The remaining fields are not replicated.
    pub is_complete: bool,
    /// Replicas need a copy that could not be logged yet.
    pub owes_image: bool,
    /// The sessions that may have a grant.
    pub granted: BTreeSet<u64>,
    /// By client ID.
    pub listeners: BTreeMap<u64, Listener>,
    pub rounds: u64,
    pub counts: Counts,
}

impl Table {
    pub fn clear(&mut self) {
        self.sessions.clear();
        self.shares = Shares::default();
        (self.reply_bytes, self.ring) = (0, Ring::default());
        (self.is_complete, self.owes_image) = (false, false);
    }

    /// If not, that stays so while the table is locked.
    pub fn is_running(&self, session: u64) -> bool {
        self.sessions.get(&session).and_then(Entry::halt).is_some()
    }

    /// The session to close so that `user` can have one, preferably a long unused one. The search begins at a `random` ID.
    pub fn session_to_yield(&self, user: &[u8], random: u64) -> Option<u64> {
        let surplus = self.shares.surplus_for(user)?;
        let ids = surplus.range(random..).chain(surplus.range(..random)).copied();
        let candidates = ids.filter(|id| !self.is_running(*id)).take(CANDIDATES);
        candidates.min_by_key(|id| self.sessions[id].idle_since.map_or(u64::MAX, |at| at.0))
    }

    /// A record that this version cannot read may have changed any session, so it drops them all.
    pub fn apply(&mut self, payload: &[u8], ring_bytes: usize) {
        match Record::decode(payload) {
            Some(Record::Image { records }) => {
                // A ring that has followed the log holds more than a copy does.
                let own = std::mem::take(&mut self.ring);
                self.clear();
                self.is_complete = records
                    .map(Record::decode)
                    .all(|record| record.is_some_and(|record| self.change(record, ring_bytes)));
                if !self.is_complete {
                    self.clear();
                } else if (own.id, own.position) == (self.ring.id, self.ring.position) {
                    self.ring = own;
                }
            }
            Some(record) => _ = self.change(record, ring_bytes),
            None => self.clear(),
        }
    }

    /// False for a record that cannot be part of an image.
    fn change(&mut self, record: Record<'_>, ring_bytes: usize) -> bool {
        match record {
            Record::Open { id, keep_ms, user } => {
                let entry = || Entry { user: user.into(), keep_ms, ..Entry::default() };
                self.shares.open(&self.sessions.entry(id).or_insert_with(entry).user, id);
            }
            Record::Replies { id, answered, first, replies } => {
                self.edit_replies(id, |stored| {
                    stored.drop_before(answered + 1);
                    stored.extend(first, replies);
                });
            }
            Record::Fence { id, attempt } => {
                self.sessions.entry(id).and_modify(|entry| {
                    entry.halt();
                    entry.attempt = attempt;
                });
            }
            Record::Busy { id, number } => {
                self.sessions.entry(id).and_modify(|entry| entry.busy = number);
            }
            Record::Close { id } => {
                if let Some(old) = self.sessions.remove(&id) {
                    self.reply_bytes -= old.replies.bytes();
                    self.shares.close(&old.user, id, old.replies.bytes());
                }
            }
            Record::Ring { id, position, messages } => {
                self.ring = Ring::new(id, position);
                messages.for_each(|message| self.ring.push(message, ring_bytes));
            }
            Record::Image { .. } => return false,
        }
        true
    }

    pub fn edit_replies(&mut self, id: u64, edit: impl FnOnce(&mut Replies)) {
        if let Some(entry) = self.sessions.get_mut(&id) {
            entry.halt();
            let Entry { replies, user, .. } = entry;
            let before = replies.bytes();
            edit(replies);
            self.reply_bytes = self.reply_bytes + replies.bytes() - before;
            self.shares.resize(user, before, replies.bytes());
        }
    }

    /// The encoded [`Record::Image`].
    pub fn image(&self) -> Vec<u8> {
        let (mut out, mut scratch) = (Record::Image { records: Strings(&[]) }.to_vec(), Vec::new());
        for (&id, entry) in &self.sessions {
            let mut whole = Vec::new();
            entry.replies.whole().for_each(|reply| push_string(&mut whole, &reply));
            let (first, replies) = (entry.replies.first, Strings(&whole));
            for record in [
                Some(Record::Open { id, keep_ms: entry.keep_ms, user: &entry.user }),
                Some(Record::Replies { id, answered: 0, first, replies }),
                (entry.attempt != 0).then_some(Record::Fence { id, attempt: entry.attempt }),
                (entry.busy != 0).then_some(Record::Busy { id, number: entry.busy }),
            ]
            .into_iter()
            .flatten()
            {
                scratch.clear();
                record.encode(&mut scratch);
                push_string(&mut out, &scratch);
            }
        }
        push_string(&mut out, &self.ring.image());
        out
    }
}
