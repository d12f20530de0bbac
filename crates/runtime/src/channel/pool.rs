//! Credit that busy channels borrow beyond their own windows.
//!
//! The receiver sets the size of the pool, and the sender lends it out. New credit first repays a loan, so an idle channel holds none.
//! A receiver releases its side of a loan before the sender hears of that, so an honest sender never overdraws the receiver's pool.

use super::WINDOW;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const BYTES_MAX: u64 = 8 << 20;
/// A pool takes at most this fraction of the memory.
const SHARE: u64 = 64;

/// What the channels of one direction of a trunk share, or all those in memory.
#[derive(Default)]
pub struct Pool {
    size: AtomicUsize,
    lent: AtomicUsize,
}

impl Pool {
    /// The size for a process with this memory limit; 0 means no limit. It also looks at the free memory.
    pub fn size_for(limit: u64) -> usize {
        let limits = os::memory::available().into_iter().chain((limit > 0).then_some(limit));
        limits.map(|bytes| bytes / SHARE).fold(BYTES_MAX, u64::min) as usize
    }

    /// Loans that exist stay valid.
    pub fn set_size(&self, bytes: usize) {
        self.size.store(bytes, Relaxed);
    }
}

/// One channel's part of a pool, which is at most half.
pub(super) struct Loan {
    pool: Arc<Pool>,
    bytes: usize,
}

impl Loan {
    pub fn new(pool: &Arc<Pool>) -> Loan {
        Loan { pool: Arc::clone(pool), bytes: 0 }
    }

    /// Borrows or repays so that `total` bytes may be on their way. Returns how many of them are covered.
    #[inline]
    pub fn cover(&mut self, total: usize) -> usize {
        let (Pool { size, lent }, wanted) = (&*self.pool, total.saturating_sub(WINDOW));
        if wanted < self.bytes {
            lent.fetch_sub(std::mem::replace(&mut self.bytes, wanted) - wanted, Relaxed);
        } else if wanted > self.bytes {
            let (size, mut added) = (size.load(Relaxed), 0);
            _ = lent.fetch_update(Relaxed, Relaxed, |lent| {
                added =
                    wanted.min(size / 2).saturating_sub(self.bytes).min(size.saturating_sub(lent));
                Some(lent + added)
            });
            self.bytes += added;
        }
        total.min(WINDOW + self.bytes)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.cover(0);
    }
}
