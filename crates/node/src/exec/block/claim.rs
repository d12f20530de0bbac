//! The exclusive right to answer a blocked client.

use super::atomic::{AtomicU8, Ordering::AcqRel};

const TAKEN: u8 = 1;
const CLOSED: u8 = 2;

/// At most one thread holds it, and none acquires it after [`Claim::close`].
#[derive(Debug, Default)]
pub(crate) struct Claim(AtomicU8);

impl Claim {
    /// Tries to acquire it. A thread that answers keeps it for good.
    pub(crate) fn acquire(&self) -> bool {
        self.0.fetch_or(TAKEN, AcqRel) == 0
    }

    /// Gives it back: the holder had nothing to answer with.
    pub(crate) fn release(&self) {
        self.0.fetch_and(!TAKEN, AcqRel);
    }

    /// The client has disconnected.
    pub(crate) fn close(&self) {
        self.0.fetch_or(CLOSED, AcqRel);
    }
}
