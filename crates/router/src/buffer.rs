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
        self.bytes.extend_from_slice(bytes);
    }

    /// Lets `append` add bytes, and returns their number.
    #[inline]
    pub fn extend_with(&mut self, append: impl FnOnce(&mut Vec<u8>)) -> usize {
        let before = self.bytes.len();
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
        } else if self.start > self.len().max(16 << 10) {
            self.bytes.drain(..self.start);
            self.start = 0;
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
