//! Encoded bytes of which some may still be compressed.

use std::io;
use std::ops::Range;

/// What is encoded in a hurry, under a lock. The bytes are right as they are; whoever has time makes
/// them shorter.
#[derive(Clone, Debug, Default)]
pub struct Draft {
    /// Nothing in them is compressed that `texts` names.
    pub bytes: Vec<u8>,
    /// Where in them texts stand that are worth a try, in ascending order.
    pub texts: Vec<Range<usize>>,
}

/// Called between the elements of a long value: it may take the draft's contents away, so that the
/// value is never in memory twice. Its error ends the encoding.
pub type Relieve<'a> = &'a mut dyn FnMut(&mut Draft) -> io::Result<()>;

impl Draft {
    /// From so many bytes on an encoder asks to be relieved.
    pub const FULL: usize = 64 * 1024;

    /// Calls `relieve` if it is time.
    #[inline]
    pub fn relieve_if_full(&mut self, relieve: Relieve<'_>) -> io::Result<()> {
        if self.bytes.len() >= Draft::FULL { relieve(self) } else { Ok(()) }
    }

    /// Runs an encoder that nobody relieves: all that it makes stays here.
    #[inline]
    pub fn add_whole(&mut self, encode: impl FnOnce(&mut Draft, Relieve<'_>) -> io::Result<()>) {
        encode(self, &mut |_| Ok(())).expect("encoders fail only by who relieves them");
    }

    /// Bytes of memory in use.
    pub fn memory(&self) -> usize {
        self.bytes.len() + self.texts.len() * size_of::<Range<usize>>()
    }
}

impl From<Vec<u8>> for Draft {
    fn from(bytes: Vec<u8>) -> Draft {
        Draft { bytes, texts: Vec::new() }
    }
}
