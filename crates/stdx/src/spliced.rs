//! A reply that shares a long string with the data, instead of holding a copy.

/// Bytes in several slices, which stay as they are while this value lives.
pub trait Pieces: Send {
    /// In order. None is empty.
    fn slices(&self) -> Vec<&[u8]>;
}

/// `bytes` with `body` inserted before the index `at`.
pub struct Spliced {
    /// What comes before and after the body.
    pub bytes: Vec<u8>,
    /// Neither 0 nor the length of `bytes`.
    pub at: usize,
    /// What is shared.
    pub body: Box<dyn Pieces>,
    /// Its length.
    pub body_len: usize,
}

impl Spliced {
    /// The length with the body.
    pub fn total(&self) -> usize {
        self.bytes.len() + self.body_len
    }

    /// Everything, in order.
    pub fn slices(&self) -> Vec<&[u8]> {
        let (head, tail) = self.bytes.split_at(self.at);
        [&[head][..], &self.body.slices(), &[tail]].concat()
    }
}

/// Appends what follows the first `skipped` bytes of `slices`.
pub fn extend_after(out: &mut Vec<u8>, slices: &[&[u8]], mut skipped: usize) {
    out.reserve(slices.iter().map(|slice| slice.len()).sum::<usize>() - skipped);
    for slice in slices {
        let count = skipped.min(slice.len());
        out.extend_from_slice(&slice[count..]);
        skipped -= count;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_rest_is_the_same_at_every_cut() {
        for cut in 0..=6 {
            let mut out = b"!".to_vec();
            super::extend_after(&mut out, &[b"a", b"bcd", b"ef"], cut);
            assert_eq!(out, [b"!", &b"abcdef"[cut..]].concat());
        }
    }
}
