//! Keys that clients of a writable replica have given a time: no master will remove them.
//!
//! Source: redis 7.2 `expire.c:expireSlaveKeys` (one note for each key).

use crate::stripe::DbKey;
use std::collections::{BTreeMap, BTreeSet};

/// Those of one stripe, with their last times in Unix ms, both ways round. A key that is deleted stays here until its time.
#[derive(Default)]
pub(crate) struct OwnTimes {
    by_key: BTreeMap<DbKey, i64>,
    by_time: BTreeSet<(i64, DbKey)>,
}

impl OwnTimes {
    /// The key has this time now.
    pub(crate) fn note(&mut self, key: DbKey, at: i64) {
        let mut note = (at, key.clone());
        if let Some(before) = self.by_key.insert(key, at) {
            note.0 = before;
            self.by_time.remove(&note);
        }
        self.by_time.insert((at, note.1));
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.by_time.len()
    }

    /// Takes out a key whose time has come by `now`.
    pub(crate) fn pop_due(&mut self, now: i64) -> Option<DbKey> {
        self.by_time.first().filter(|(at, _)| *at <= now)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_one_note_with_its_last_time() {
        let key = |name: i64| (0, Box::from([name as u8]));
        let mut own = OwnTimes::default();
        (0..1000).for_each(|at| own.note(key(99 - at % 100), at));
        assert_eq!((own.len(), own.pop_due(899)), (100, None));
        assert_eq!([(); 3].map(|()| own.pop_due(901)), [Some(key(99)), Some(key(98)), None]);
        assert_eq!((own.len(), own.by_key.len()), (98, 98));
    }
}
