//! The two bounds on a reply: the client's output limit, and the request's [`Quota`].
//!
//! A reply that outgrows its quota is *cut*, and the command's caller replaces it with an error. That is safe only for a command
//! without an effect. Any other calls [`Reply::make_room`] before its effect, and is never cut.

use super::Reply;
use crate::{NoMemory, Protocol, Quota};

/// A reply is copied once: when its buffer grows, or when it has to wait for its socket or its commit.
const COPIES: usize = 2;
/// A script's command has its reply copied to the interpreter, which may use half of the memory, and from there to the client.
const SCRIPT_COPIES: usize = 6;
/// Space for the heads and numbers between two strings, which are written without a check.
const SLACK_BYTES: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cut {
    Never,
    Allowed,
    At(usize),
}

pub(super) struct Bounds {
    /// The lower of `limit` and `granted`, so that a string costs one comparison.
    checkpoint: usize,
    /// See [`Reply::set_limit`].
    limit: usize,
    /// The length for which there is memory.
    granted: usize,
    /// The length that is granted without asking.
    floor: usize,
    cut: Cut,
    /// How many copies of a write's reply have to fit.
    copies: usize,
    quota: Quota,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            checkpoint: usize::MAX,
            limit: usize::MAX,
            granted: usize::MAX,
            floor: usize::MAX,
            cut: Cut::Never,
            copies: COPIES,
            quota: Quota::default(),
        }
    }
}

impl Bounds {
    #[inline]
    fn grant(&mut self, len: usize) {
        (self.granted, self.checkpoint) = (len, len.min(self.limit));
    }
}

impl Reply {
    /// Beyond this length strings are left out: a short request can ask for the same long one many times. Who sets it
    /// must not send what [`Reply::is_over_limit`].
    pub fn set_limit(&mut self, limit: Option<usize>) {
        self.bounds.limit = limit.unwrap_or(usize::MAX);
        self.bounds.grant(self.bounds.granted);
    }

    /// True if strings are left out from here on.
    #[inline]
    pub fn is_over_limit(&self) -> bool {
        self.buffer.len() > self.bounds.limit
    }

    /// Begins a request, whose reply may have `unasked` bytes in any case.
    #[inline]
    pub fn set_quota(&mut self, quota: Quota, unasked: usize) {
        self.bounds.quota = quota;
        self.bounds.floor = self.buffer.len().saturating_add(unasked);
        self.bounds.grant(self.bounds.floor);
    }

    /// The request's quota, for its intermediate results.
    #[inline]
    pub fn quota(&mut self) -> &mut Quota {
        &mut self.bounds.quota
    }

    /// A buffer for the replies to a script's commands, with a [fork](Quota::fork) of this quota.
    pub fn for_script(&self, mut buffer: Vec<u8>) -> Reply {
        const UNASKED_BYTES: usize = 256 << 10;
        buffer.clear();
        let mut inner = Reply::with_buffer(buffer, Protocol::Resp2);
        if self.bounds.quota.is_limited() {
            inner.set_quota(self.bounds.quota.fork(), UNASKED_BYTES);
            inner.bounds.copies = SCRIPT_COPIES;
        }
        inner
    }

    /// Lets the current command's reply be cut, until [`Reply::end_command`].
    #[inline]
    pub fn allow_cut(&mut self) {
        self.bounds.cut = Cut::Allowed;
    }

    #[inline]
    pub(super) fn is_cut(&self) -> bool {
        matches!(self.bounds.cut, Cut::At(_))
    }

    /// Ends a command whose reply began at `start`. If that was cut, it is dropped.
    #[inline]
    pub fn end_command(&mut self, start: super::ReplyMark) -> Result<(), NoMemory> {
        if let Cut::At(_) = std::mem::replace(&mut self.bounds.cut, Cut::Never) {
            self.rewind(start);
            self.shrink();
            return Err(NoMemory);
        }
        Ok(())
    }

    /// Frees the spare capacity. Growing into it again takes a new claim.
    pub fn shrink(&mut self) {
        self.buffer.shrink_to(self.buffer.len() + SLACK_BYTES);
        self.bounds.quota.for_reply = self.buffer.len();
        self.bounds.grant(self.bounds.floor);
    }

    /// Preallocates for a string of `len` bytes. False if it has to be left out; the reply is cut or over its limit then.
    #[inline]
    pub fn reserve_string(&mut self, len: usize) -> bool {
        if self.buffer.len() + len > self.bounds.checkpoint && !self.pass_checkpoint(len) {
            return false;
        }
        self.buffer.reserve(len + 16);
        true
    }

    /// Holds the reply to its quota. It is for loops that write no strings, or that should end early.
    #[inline]
    pub fn check(&mut self) -> Result<(), NoMemory> {
        if self.buffer.len() >= self.bounds.granted && !self.fits_quota(0) {
            return Err(NoMemory);
        }
        Ok(())
    }

    /// Secures the memory for so many more bytes. A write calls it before its effect, if its reply holds stored data.
    #[inline]
    pub fn make_room(&mut self, bytes: impl FnOnce() -> usize) -> Result<(), NoMemory> {
        if !self.bounds.quota.is_limited() {
            return Ok(());
        }
        self.bounds.quota.uses_reserve = true;
        self.grow(bytes(), self.bounds.copies)
    }

    /// Preallocates for an intermediate result that becomes the reply. The command frees that result before the reply is copied,
    /// so the copy needs no claim of its own.
    #[inline]
    pub fn expect_result(&mut self, bytes: impl FnOnce() -> usize) {
        if self.bounds.quota.is_limited()
            && !self.is_cut()
            && self.buffer.len() <= self.bounds.floor
        {
            let bytes = bytes();
            if self.buffer.len() + bytes <= self.bounds.limit && self.grow(bytes, 1).is_ok() {
                self.bounds.quota.for_reply = self.buffer.len() + bytes;
            }
        }
    }

    #[cold]
    fn pass_checkpoint(&mut self, len: usize) -> bool {
        if self.is_cut() || self.buffer.len() + len <= self.bounds.limit {
            return self.fits_quota(len);
        }
        if !self.is_over_limit() {
            self.set_limit(Some(self.buffer.len()));
            self.buffer.push(b'$');
        }
        false
    }

    #[cold]
    fn fits_quota(&mut self, len: usize) -> bool {
        match self.bounds.cut {
            Cut::Never => return true,
            Cut::Allowed => {
                if self.grow(len, COPIES).is_ok() {
                    return true;
                }
                self.bounds.cut = Cut::At(self.buffer.len());
                self.bounds.grant(0);
            }
            // Otherwise the heads and numbers between the omitted strings would add up.
            Cut::At(end) => self.buffer.truncate(end),
        }
        false
    }

    /// Grows by half, or near the end of the memory by a sixteenth.
    fn grow(&mut self, more: usize, copies: usize) -> Result<(), NoMemory> {
        let (len, bounds) = (self.buffer.len(), &mut self.bounds);
        if len.saturating_add(more) <= bounds.granted {
            return Ok(());
        }
        for step in [len / 2, len / 16] {
            let target = (len + SLACK_BYTES).saturating_add(more.max(step));
            if bounds.quota.claim(target.saturating_mul(copies) - len).is_ok() {
                bounds.quota.for_reply = target * (copies - 1);
                bounds.grant(target);
                self.buffer.reserve_exact(target + SLACK_BYTES - len);
                return Ok(());
            }
        }
        Err(NoMemory)
    }
}
