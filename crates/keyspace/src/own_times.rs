//! Keys that clients of a writable replica have given a time: no master will remove them.
//!
//! Source: redis 7.2 `expire.c:expireSlaveKeys` (one note for each key; a walk that goes on while it finds work).

use crate::stripe::DbKey;
use std::collections::BTreeMap;
use std::ops::Bound;

/// A walk ends when so many notes in a row stay, or after so many in all.
const STAYING_MAX: usize = 8;
const STEPS_MAX: usize = 1024;

/// Those of one stripe.
#[derive(Default)]
pub(crate) struct OwnTimes {
    /// Unix ms.
    times: BTreeMap<DbKey, i64>,
    /// The next walk begins here.
    next: Option<DbKey>,
}

impl OwnTimes {
    /// The key has this time now.
    pub(crate) fn note(&mut self, key: DbKey, at: i64) {
        self.times.insert(key, at);
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.times.len()
    }

    /// Goes on over the notes, and forgets those that `is_over` says so of.
    pub(crate) fn walk(&mut self, mut is_over: impl FnMut(&DbKey, i64) -> bool) {
        let from = self.next.take().map_or(Bound::Unbounded, Bound::Included);
        let (mut over, mut staying) = (Vec::new(), 0);
        for (step, (key, &at)) in self.times.range((from, Bound::Unbounded)).enumerate() {
            if staying == STAYING_MAX || step == STEPS_MAX {
                self.next = Some(key.clone());
                break;
            }
            staying += 1;
            if is_over(key, at) {
                over.push(key.clone());
                staying = 0;
            }
        }
        for key in over {
            self.times.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_one_note_and_walks_reach_all() {
        let mut own = OwnTimes::default();
        for at in 0..1000 {
            own.note((0, Box::from([(at % 100) as u8])), at);
        }
        assert_eq!(own.len(), 100);
        (0..100 / STAYING_MAX + 1).for_each(|_| own.walk(|_, at| at == 950 || at == 999));
        assert_eq!(own.len(), 98);
        own.next = None;
        own.walk(|_, _| true);
        assert_eq!(own.len(), 0);
    }
}
