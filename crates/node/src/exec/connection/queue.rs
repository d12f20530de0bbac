//! A connection's unsent output, in order: bytes that wait for the socket, then bytes that wait at the commit gate.
//!
//! Gated output leaves in order, each segment when its own position is reached. Replies stop their connection's requests once they
//! are many or large, or when the caller says so. Pushes stop no request.

use replication::commit::Dependency;
use std::collections::VecDeque;

/// Gated segments for which an idle connection keeps capacity.
const SEGMENTS_KEPT: usize = 4;

/// A buffer of this size grows no further: moving a huge one would stall the event loop.
const CHUNK_BYTES: usize = 4 << 20;

/// So many gated segments with replies, or so many gated bytes, stop the connection. A segment answers about one read.
const REPLY_SEGMENTS_MAX: usize = 64;
const GATED_BYTES_MAX: usize = 256 << 10;

/// Output that leaves the gate together.
struct Segment {
    needs: Dependency,
    bytes: Vec<u8>,
    has_replies: bool,
}

/// Unsent replies and pushes. It holds no byte buffer while it is empty.
#[derive(Default)]
pub struct ReplyQueue {
    ready: Vec<u8>,
    /// Bytes of `ready` that the socket has taken.
    sent: usize,
    /// Chunks that follow `ready`, which is not empty while there are any.
    overflow: VecDeque<Vec<u8>>,
    overflow_bytes: usize,
    gated: VecDeque<Segment>,
    gated_bytes: usize,
    reply_segments: usize,
    /// No request runs until all gated replies have left.
    is_paused: bool,
}

impl ReplyQueue {
    /// Unsent bytes, gated or not.
    #[inline]
    pub fn len(&self) -> usize {
        self.ready.len() - self.sent + self.overflow_bytes + self.gated_bytes
    }

    /// True if new output may go straight to the socket.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ready.is_empty() && !self.is_gated()
    }

    /// Whether output waits at the gate.
    #[inline]
    pub fn is_gated(&self) -> bool {
        !self.gated.is_empty()
    }

    /// Whether replies wait at the gate, and not only pushes.
    #[inline]
    pub fn has_gated_replies(&self) -> bool {
        self.reply_segments > 0
    }

    /// Whether the connection's next request has to wait for the gate.
    #[inline]
    pub fn holds_requests(&self) -> bool {
        self.has_gated_replies()
            && (self.is_paused
                || self.reply_segments >= REPLY_SEGMENTS_MAX
                || self.gated_bytes >= GATED_BYTES_MAX)
    }

    /// Bytes to account to the client. The first gated replies are left out, since they would have gone straight to the socket.
    #[inline]
    pub fn memory(&self) -> usize {
        let replies = self.gated.front().filter(|it| it.has_replies).map_or(0, |it| it.bytes.len());
        self.ready.capacity() + self.overflow_bytes + self.gated_bytes - replies
    }

    /// Makes the next replies wait for `needs`. Without `may_run_ahead`, so do the requests after them.
    #[inline]
    pub fn gate_replies(&mut self, needs: Dependency, may_run_ahead: bool) {
        self.extend_gate(needs);
        self.append(&[]);
        self.is_paused |= !may_run_ahead;
    }

    /// Makes the last segment one that waits for `needs`.
    #[inline]
    fn extend_gate(&mut self, needs: Dependency) -> &mut Segment {
        if self.gated.back().is_none_or(|last| last.needs.max(needs) != last.needs) {
            self.gated.push_back(Segment { needs, bytes: Vec::new(), has_replies: false });
        }
        let last = self.gated.len() - 1;
        &mut self.gated[last]
    }

    /// Appends output that waits only for what precedes it.
    #[inline]
    pub fn append(&mut self, bytes: &[u8]) {
        let Some(last) = self.gated.back_mut() else { return self.push_ready(bytes) };
        self.reply_segments += usize::from(!std::mem::replace(&mut last.has_replies, true));
        last.bytes.extend_from_slice(bytes);
        self.gated_bytes += bytes.len();
    }

    #[inline]
    fn push_ready(&mut self, bytes: &[u8]) {
        if bytes.is_empty() || (self.overflow.is_empty() && self.ready.len() < CHUNK_BYTES) {
            return self.ready.extend_from_slice(bytes);
        }
        self.overflow_bytes += bytes.len();
        match self.overflow.back_mut().filter(|last| last.len() + bytes.len() <= CHUNK_BYTES / 16) {
            Some(last) => last.extend_from_slice(bytes),
            None => self.overflow.push_back(bytes.to_vec()),
        }
    }

    /// Whether [`ReplyQueue::append_owned`] needs no copy: the queue is empty, or nothing waits at its last gate yet.
    pub fn takes_owned(&self) -> bool {
        self.gated.back().map_or(self.is_empty(), |last| last.bytes.is_empty())
    }

    /// As [`ReplyQueue::append`], without a copy if it [`ReplyQueue::takes_owned`].
    pub fn append_owned(&mut self, bytes: Vec<u8>) {
        if !self.takes_owned() {
            return self.append(&bytes);
        }
        let Some(last) = self.gated.back_mut() else { return self.ready = bytes };
        self.reply_segments += usize::from(!std::mem::replace(&mut last.has_replies, true));
        self.gated_bytes += bytes.len();
        last.bytes = bytes;
    }

    /// Appends a push that waits for `needs`.
    pub fn gate_push(&mut self, needs: Dependency, bytes: &[u8]) {
        self.extend_gate(needs).bytes.extend_from_slice(bytes);
        self.gated_bytes += bytes.len();
    }

    /// What the first gated output waits for.
    #[inline]
    pub fn first_dependency(&mut self) -> Option<&mut Dependency> {
        self.gated.front_mut().map(|segment| &mut segment.needs)
    }

    /// Makes gated output ready, in order, as far as `may_leave` allows. False if it allows none.
    #[inline]
    pub fn release(&mut self, may_leave: impl Fn(&mut Dependency) -> bool) -> bool {
        let before = self.gated.len();
        while let Some(Segment { bytes, has_replies, .. }) =
            self.gated.pop_front_if(|it| may_leave(&mut it.needs))
        {
            self.gated_bytes -= bytes.len();
            self.reply_segments -= usize::from(has_replies);
            self.is_paused &= self.reply_segments > 0;
            if self.ready.is_empty() { self.ready = bytes } else { self.push_ready(&bytes) }
        }
        // Resolves their tickets now: later they would resolve to later positions.
        self.gated.iter_mut().for_each(|it| _ = may_leave(&mut it.needs));
        if self.gated.is_empty() && self.gated.capacity() > SEGMENTS_KEPT {
            self.gated = VecDeque::new();
        }
        self.gated.len() < before
    }

    /// The bytes that may be sent now.
    #[inline]
    pub fn ready(&self) -> &[u8] {
        &self.ready[self.sent..]
    }

    /// Removes bytes that the socket has taken.
    #[inline]
    pub fn consume(&mut self, bytes: usize) {
        self.sent += bytes;
        if self.sent == self.ready.len() {
            (self.ready, self.sent) = (self.overflow.pop_front().unwrap_or_default(), 0);
            self.overflow_bytes -= self.ready.len();
            if self.ready.is_empty() {
                self.overflow = VecDeque::new();
            }
        }
    }

    /// Reclaims the sent bytes once they are enough to pay for moving the rest. Call it when the socket is full.
    pub fn compact(&mut self) {
        if self.sent > (self.ready.len() / 4).max(1 << 20) {
            self.ready.drain(..std::mem::take(&mut self.sent));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(read: u64) -> Dependency {
        Dependency { read, ..Dependency::default() }
    }

    #[test]
    fn a_large_backlog_stays_in_order_and_in_small_buffers() {
        let (mut queue, mut expected, mut sent) = (ReplyQueue::default(), Vec::new(), Vec::new());
        for step in 0..200 {
            let bytes = vec![step as u8; step % 3 * 100_000];
            queue.append(&bytes);
            expected.extend_from_slice(&bytes);
        }
        while !queue.is_empty() {
            assert_eq!(queue.len(), expected.len() - sent.len());
            assert!(queue.ready().len() < 2 * CHUNK_BYTES);
            let taken = queue.ready().len().min(70_000);
            sent.extend_from_slice(&queue.ready()[..taken]);
            queue.consume(taken);
            queue.compact();
        }
        assert!(sent == expected && queue.memory() == 0);
    }

    #[test]
    fn replies_leave_at_their_own_positions_and_hold_requests_at_a_limit() {
        for (may_run_ahead, size, expected) in
            [(false, 1, 1), (true, 1, REPLY_SEGMENTS_MAX), (true, GATED_BYTES_MAX / 4, 4)]
        {
            let (mut queue, mut count) = (ReplyQueue::default(), 0);
            while !queue.holds_requests() {
                count += 1;
                queue.gate_replies(at(count), may_run_ahead);
                queue.append(&vec![0; size]);
            }
            assert_eq!(count as usize, expected);
            assert!(queue.release(|needs| needs.read <= 1) && !queue.holds_requests());
            assert_eq!(queue.ready().len(), size);
        }
    }

    #[test]
    fn pushes_leave_up_to_the_watermark() {
        let mut queue = ReplyQueue::default();
        for (position, push) in [(1, b"a"), (1, b"b"), (2, b"c"), (3, b"d"), (1, b"e"), (4, b"f")] {
            queue.gate_push(at(position), push);
        }
        assert!(!queue.has_gated_replies() && queue.memory() == 6);
        assert!(queue.release(|needs| needs.read <= 2) && queue.ready() == b"abc");
        queue.consume(2);
        assert!(queue.release(|_| true) && queue.ready() == b"cdef");
        queue.consume(4);
        assert!(queue.is_empty() && queue.memory() == 0);
    }

    #[test]
    fn a_reply_overtakes_no_push_and_waits_for_no_later_one() {
        let mut queue = ReplyQueue::default();
        queue.gate_push(at(1), b"a");
        queue.gate_push(at(2), b"b");
        queue.append(b"R");
        queue.gate_push(at(3), b"c");
        assert!(
            queue.release(|needs| needs.read <= 1)
                && queue.ready() == b"a"
                && queue.has_gated_replies()
        );
        assert!(queue.release(|needs| needs.read <= 2) && !queue.has_gated_replies());
        assert_eq!((queue.ready(), queue.len()), (&b"abR"[..], 4));
    }
}
