//! Expired keys in a walk over a database, such as KEYS or SCAN.
//!
//! A walk cannot remove a key from the table that it iterates, and SCAN does not hold the stripe afterwards. So a walk only notes the
//! expired keys that it leaves out, and the node removes them after the command.

use crate::{ExpireRule, Keys, StripeData};
use structures::Entry;
use structures::hash::hash_bytes;

/// Decides which keys a walk shows. Hand it to [`Keys::end_walk`] afterwards.
pub struct WalkFilter {
    now: i64,
    rule: ExpireRule,
    db: usize,
    skipped: Vec<(usize, Box<[u8]>)>,
}

impl WalkFilter {
    /// False for an expired key. Ask only about keys that the reply would otherwise have.
    #[inline]
    pub fn shows(&mut self, entry: &Entry) -> bool {
        let is_live =
            self.rule == ExpireRule::Ignore || entry.stamp().is_none_or(|at| at > self.now);
        if !is_live && self.rule == ExpireRule::Remove {
            self.skipped.push((self.db, entry.key().into()));
        }
        is_live
    }
}

impl Keys<'_> {
    /// The filter for a walk over the present database.
    pub fn begin_walk(&self) -> WalkFilter {
        let (now, rule) = (self.options.now.0, self.options.expire);
        WalkFilter { now, rule, db: self.db, skipped: Vec::new() }
    }

    /// Adds the keys that the walk has left out to [`crate::Changes::skipped`].
    pub fn end_walk(&mut self, mut filter: WalkFilter) {
        self.changes.skipped.append(&mut filter.skipped);
    }
}

impl StripeData {
    /// Removes a key of this stripe, if it has expired by `now`.
    pub fn expire_key(&mut self, db: usize, key: &[u8], now: i64) -> Option<Entry> {
        let hash = hash_bytes(key);
        self.dbs[db].get(hash, key)?.stamp().filter(|at| *at <= now)?;
        let entry = self.dbs[db].remove(hash, key, &mut self.pass)?;
        self.stats.expired += 1;
        self.touch(db, key);
        Some(entry)
    }
}
