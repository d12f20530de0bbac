//! Records which JSON documents and Bloom filters commands have tried to change, for a move that compares them with its source.
//!
//! An attempt counts even if it changes nothing here, because the same command may have changed the source's value.
//! While the record is on, it has every such key since the last [`ModuleWrites::take`]. When it cannot, it goes off.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A database and a key.
pub type KeyName = (usize, Vec<u8>);

/// The most memory that the record takes, counting `NAME_BYTES` for each name besides its key.
const BYTES_MAX: usize = 64 << 20;
const NAME_BYTES: usize = 64;

/// See the module's documentation.
#[derive(Default)]
pub struct ModuleWrites {
    /// It changes under the lock. A writer reads it under the key's stripe, so a later walk of that stripe sees what it missed.
    is_on: AtomicBool,
    /// The names, and their bytes.
    names: Mutex<(BTreeSet<KeyName>, usize)>,
}

impl ModuleWrites {
    #[inline]
    pub(crate) fn note(&self, db: usize, key: &[u8]) {
        if self.is_on.load(Relaxed) {
            self.add(db, key);
        }
    }

    #[cold]
    fn add(&self, db: usize, key: &[u8]) {
        let mut names = self.names.lock();
        if names.0.insert((db, key.to_vec())) {
            names.1 += NAME_BYTES + key.len();
        }
        let is_full = names.1 > BYTES_MAX;
        drop(names);
        if is_full {
            self.stop();
        }
    }

    /// Turns the record off.
    pub fn stop(&self) {
        let mut names = self.names.lock();
        self.is_on.store(false, Relaxed);
        *names = Default::default();
    }

    /// The keys since the last call, or `None` if the record has been off. It is on afterwards.
    pub fn take(&self) -> Option<BTreeSet<KeyName>> {
        let mut names = self.names.lock();
        let (taken, _) = std::mem::take(&mut *names);
        self.is_on.swap(true, Relaxed).then_some(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_every_key_or_says_that_it_has_not() {
        let writes = ModuleWrites::default();
        writes.note(0, b"unseen");
        assert_eq!(writes.take(), None);
        [(3, b"a"), (3, b"a"), (0, b"b")].into_iter().for_each(|(db, key)| writes.note(db, key));
        assert_eq!(writes.take(), Some([(0, b"b".to_vec()), (3, b"a".to_vec())].into()));
        writes.note(0, &vec![0; BYTES_MAX]);
        writes.note(0, b"after the overflow");
        assert_eq!(writes.take(), None);
        assert_eq!(writes.take(), Some(BTreeSet::new()));
    }
}
