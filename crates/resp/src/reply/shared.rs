//! One long string of a reply may stay where it is stored, and go to the socket from there.
//!
//! The buffer then lacks that string. Whoever has called [`Reply::allow_sharing`] must call [`Reply::take_shared`] after each request.

use super::{Reply, ReplyMark};
use crate::encode::push_head;
use std::ops::RangeInclusive;
use stdx::{Pieces, Spliced};

/// A shorter string is copied quickly. Of a longer one a socket takes too little at once.
const BYTES: RangeInclusive<usize> = 256 << 10..=4 << 20;

/// The string, its length, and its place in the buffer.
pub(super) struct Shared {
    body: Box<dyn Pieces>,
    len: usize,
    pub(super) at: usize,
}

impl Reply {
    /// Lets [`Reply::share_bulk`] succeed.
    #[inline]
    pub fn allow_sharing(&mut self, allows: bool) {
        self.may_share = allows;
    }

    /// Writes a bulk string of `len` bytes without copying it. False if the caller has to copy it.
    #[inline]
    pub fn share_bulk(&mut self, len: usize, body: impl FnOnce() -> Box<dyn Pieces>) -> bool {
        if !self.may_share || self.shared.is_some() || !BYTES.contains(&len) {
            return false;
        }
        // It may yet be copied, so it is held to the same bounds.
        if self.reserve_string(len) {
            push_head(&mut self.buffer, b'$', len);
            self.shared = Some(Shared { body: body(), len, at: self.buffer.len() });
            self.buffer.extend_from_slice(b"\r\n");
        }
        true
    }

    /// Whether the buffer lacks a string.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.shared.is_some()
    }

    /// The bytes that were written after `mark`, with those that are shared.
    #[inline]
    pub fn len_since(&self, mark: ReplyMark) -> usize {
        let shared = self.shared.as_ref().filter(|it| it.at > mark.0);
        self.buffer.len().saturating_sub(mark.0) + shared.map_or(0, |it| it.len)
    }

    /// Takes everything, if a string is shared.
    #[inline]
    pub fn take_shared(&mut self) -> Option<Spliced> {
        let Shared { body, len, at } = self.shared.take()?;
        let bytes = self.buffer.drain(..).collect();
        Some(Spliced { bytes, at, body, body_len: len })
    }

    /// Copies the shared string into the buffer, if there is one.
    pub fn unshare(&mut self) {
        if let Some(spliced) = self.take_shared() {
            stdx::extend_after(&mut self.buffer, &spliced.slices(), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Halves(Vec<u8>);

    impl Pieces for Halves {
        fn slices(&self) -> Vec<&[u8]> {
            self.0.chunks(self.0.len() / 2).collect()
        }
    }

    #[test]
    fn a_shared_string_counts_and_reads_like_a_copied_one() {
        let text = Vec::from_iter((0..300_000).map(|number| number as u8));
        let share =
            |reply: &mut Reply| reply.share_bulk(text.len(), || Box::new(Halves(text.clone())));
        let (mut reply, mut plain) = (Reply::default(), Reply::default());
        assert!(!share(&mut plain));
        plain.ok();
        plain.bulk(&text);
        plain.ok();

        reply.allow_sharing(true);
        let start = reply.mark();
        reply.ok();
        let mark = reply.mark();
        assert!(share(&mut reply) && !share(&mut reply));
        reply.rewind(mark);
        assert!(!reply.is_shared() && share(&mut reply));
        let after = reply.mark();
        reply.ok();
        assert_eq!([start, after].map(|mark| reply.len_since(mark)), [plain.len(), 5]);
        reply.unshare();
        assert!(reply.bytes() == plain.bytes() && !reply.is_shared());
    }
}
