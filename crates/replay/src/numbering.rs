//! The numbered commands of a router's connection.
//!
//! A reply without an effect is not logged, but *carried* until the router has it or a write logs it. So a read costs a copy, and a
//! replayed read never sees a later write of its connection.

use crate::grant::Pass;
use crate::record::{Record, Strings};
use crate::table::Replies;
use crate::{Host, Replay};

/// Routers compare these whole texts, to tell them from a script's own errors.
pub(crate) const NO_SESSION: &str = "NOSESSION The session is unknown or has been resumed.";
const HALTED: &str = "NOTRUN An earlier command was refused.";
/// The reply to a command that a router has only tried.
pub const WOULD_BLOCK: &str = "NOTRUN The command would block.";
const UNANSWERED: &str = "NOTRUN Earlier replies are too large to keep.";

/// The most bytes of replies that a connection carries outside MULTI.
const CARRIED_BYTES_MAX: usize = 64 << 10;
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
    reply.strip_prefix(b"-").is_some_and(is_refusal_text)
}

fn is_refusal_text(text: &[u8]) -> bool {
    let text = text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text);
    REFUSALS.iter().any(|code| text.starts_with(code))
}

/// Precedes a script's own error that a router would take for a refusal. The router removes it again.
const FROM_SCRIPT: &[u8] = b"ERR The script's own error: ";

/// The text that a router gets in place of a script's own error, if it would mistake this one.
pub fn escape_script_error(text: &[u8]) -> Option<Vec<u8>> {
    (is_refusal_text(text) || text.starts_with(FROM_SCRIPT)).then(|| [FROM_SCRIPT, text].concat())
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
    /// That refusal was [`WOULD_BLOCK`]. A blocked client would run nothing, so the halt covers every command.
    halts_all: bool,
    /// The current command's reply is stored.
    is_stored: bool,
    /// The end and size of the stored replies that the router has not acknowledged.
    stored: (u64, usize),
    pub(crate) pass: Option<Pass>,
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
    pub(crate) session: u64,
    pub(crate) attempt: u64,
    pub(crate) answered: u64,
    pub(crate) number: u64,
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
            halts_all: false,
            is_stored: false,
            stored,
            pass: None,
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

    /// The error for any command, while it would overtake one that has to block.
    #[inline]
    pub fn refusal_of_all(&self) -> Option<&'static str> {
        self.refusal().filter(|_| self.halts_all)
    }

    /// The current command's slip, unless a write has to wait until the router has the earlier replies.
    #[inline]
    pub(crate) fn slip_for_write(&self) -> Result<Slip, &'static str> {
        if self.dropped > self.answered { Err(UNANSWERED) } else { Ok(self.slip()) }
    }

    /// Identifies the current command.
    #[inline]
    pub fn slip(&self) -> Slip {
        let Numbering { session, attempt, answered, .. } = *self;
        Slip { session, attempt, answered, number: self.carried.end() }
    }

    /// The current command's reply is stored. Returns the replies that go with it, and the number of the first.
    #[inline]
    pub(crate) fn store(&mut self) -> (u64, Strings<'_>) {
        self.is_stored = true;
        (self.carried.first, self.carried.iter())
    }

    /// Counts a command that has ended with this reply.
    pub fn count(&mut self, ending: Ending, reply: &[u8], in_multi: bool) {
        let number = self.carried.end();
        if std::mem::take(&mut self.is_stored) {
            self.stored = (number + 1, self.stored.1 + self.carried.bytes() + reply.len());
            return self.carried.restart(number + 1);
        }
        if is_refusal(reply) {
            if self.refused <= self.answered {
                self.first_refused = number;
                self.halts_all = reply[1..].starts_with(WOULD_BLOCK.as_bytes());
            }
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
