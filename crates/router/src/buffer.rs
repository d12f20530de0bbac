//! A byte queue whose contents are one slice.

/// Capacity that an idle buffer keeps.
const IDLE_BYTES: usize = 256;
/// Capacity that an empty buffer keeps while its client is active.
const ACTIVE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub struct Buffer {
    bytes: Vec<u8>,
    start: usize,
}

impl Buffer {
    #[inline]
    pub fn extend(&mut self, bytes: &[u8]) {
        self.tail().extend_from_slice(bytes);
    }

    /// The storage, for appending. It is empty if the buffer is.
    #[inline]
    pub fn tail(&mut self) -> &mut Vec<u8> {
        if self.start > self.len().max(16 << 10) {
            self.bytes.drain(..std::mem::take(&mut self.start));
        }
        &mut self.bytes
    }

    /// The storage, if nothing of it is consumed.
    #[inline]
    pub fn whole(&mut self) -> Option<&mut Vec<u8>> {
        (self.start == 0).then_some(&mut self.bytes)
    }

    /// Moves the first `count` bytes of `other` to the end. A large buffer changes hands without a copy.
    #[inline]
    pub fn move_from(&mut self, other: &mut Buffer, count: usize) {
        if count >= runtime::channel::LARGE_BYTES && count == other.len() && self.is_empty() {
            return std::mem::swap(self, other);
        }
        self.extend(&other[..count]);
        other.consume(count);
    }

    /// Lets `append` add bytes, and returns their number.
    #[inline]
    pub fn extend_with(&mut self, append: impl FnOnce(&mut Vec<u8>)) -> usize {
        let before = self.tail().len();
        append(&mut self.bytes);
        self.bytes.len() - before
    }

    /// Drops bytes from the front.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        self.start += count;
        if self.start == self.bytes.len() {
            self.start = 0;
            self.bytes.clear();
            self.release_above(ACTIVE_BYTES);
        }
    }

    /// Frees the memory of an empty buffer.
    pub fn trim(&mut self) {
        self.release_above(IDLE_BYTES);
    }

    fn release_above(&mut self, capacity: usize) {
        if self.bytes.is_empty() && self.bytes.capacity() > capacity {
            self.bytes = Vec::new();
        }
    }
}

impl std::ops::Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}
