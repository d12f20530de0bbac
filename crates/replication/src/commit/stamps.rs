//! Where in the log each key was last changed, so that a read waits only for changes that it can reveal.
//!
//! Invariant: while a master serves, a key's stamp is at or after its last change by the time that the change's stripes are
//! released. Keys share entries, in all databases, which only makes a read wait longer.

use crate::Log;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

/// With 100 uncommitted keys, about one read in 80 waits for another key's change.
const ENTRY_BITS: u32 = 13;

/// See the module's documentation. Keys are given by their hashes.
#[derive(Debug, Default)]
pub struct Stamps {
    /// Allocated by the first tenure.
    entries: OnceLock<Box<[AtomicU64]>>,
    /// The last change that may have touched any key.
    all: AtomicU64,
    /// The end of the log when the tenure began.
    inherited: AtomicU64,
    skips_removals: AtomicBool,
}

impl Stamps {
    #[inline]
    fn entry(&self, hash: u64) -> Option<&AtomicU64> {
        // Some bits of the hash choose the stripe, and others the bucket.
        let index = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - ENTRY_BITS);
        self.entries.get().map(|entries| &entries[index as usize])
    }

    /// A tenure begins. Earlier stamps may belong to another history, and nothing in the log is known to be committed.
    pub(super) fn restart(&self, log: &Log) {
        self.inherited.store(u64::MAX, SeqCst);
        let entries =
            self.entries.get_or_init(|| (0..1 << ENTRY_BITS).map(|_| AtomicU64::new(0)).collect());
        entries.iter().chain([&self.all]).for_each(|stamp| _ = stamp.swap(0, SeqCst));
        // Read last, so that it covers every stamp that was just erased.
        self.inherited.store(log.offset(), SeqCst);
    }

    /// A change of this key ends at `offset`.
    #[inline]
    pub fn raise(&self, hash: u64, offset: u64) {
        self.entry(hash).unwrap_or(&self.all).fetch_max(offset, SeqCst);
    }

    /// A change of any keys ends at `offset`.
    pub fn raise_all(&self, offset: u64) {
        self.all.fetch_max(offset, SeqCst);
    }

    /// The offset that must be committed before the key's state is revealed.
    #[inline]
    pub fn of(&self, hash: u64) -> u64 {
        let own = self.entry(hash).map_or(u64::MAX, |stamp| stamp.load(SeqCst));
        own.max(self.all.load(SeqCst)).max(self.inherited.load(SeqCst))
    }

    /// A flaw that the simulator adds, to show that its checker notices. Release builds ignore it.
    #[doc(hidden)]
    pub fn skip_removals(&self) {
        self.skips_removals.store(true, Relaxed);
    }

    #[doc(hidden)]
    #[inline]
    pub fn skips_removals(&self) -> bool {
        cfg!(debug_assertions) && self.skips_removals.load(Relaxed)
    }
}
