//! Emptying a pinned database, which shares its table with the other keys of its stripe.
//!
//! The work under the lock is that of the smaller part. If most keys of the table belong to the database, the others move to a new
//! table, and the old one is freed elsewhere like that of any flushed database. The default 16 databases have a stripe each, so their
//! other part is a 64th of the plain keys.

use crate::changes::Changes;
use crate::keys::Keys;
use crate::numbered::Database;
use crate::snapshot::Fate;
use crate::stripe::StripeData;
use structures::hash::hash_bytes;

impl Keys<'_> {
    /// Removes all keys of a pinned database, and counts them as changes. Emits no event. All stripes are held.
    pub fn flush_pinned(&mut self, number: u16) {
        let (db, mut changes) = (self.db, std::mem::take(&mut self.changes));
        for (index, stripe) in self.held().each().enumerate() {
            stripe.flush_pinned(index, db, number, &mut changes);
        }
        self.changes = Changes { flushed: true, flushed_one_slot: true, ..changes };
    }
}

impl StripeData {
    fn flush_pinned(&mut self, index: usize, db: usize, number: u16, changes: &mut Changes) {
        let (flushed, before) = (Database::Pinned(number), self.dbs[db].len());
        let is_flushed = |(of, key): &&(usize, Box<[u8]>)| {
            *of == db
                && flushed.visible(key).is_some()
                && self.dbs[db].get(hash_bytes(key), key).is_some()
        };
        let watched = Vec::from_iter(self.watched.keys().filter(is_flushed).cloned());
        changes.ready.extend(self.waiters.keys().filter(is_flushed).cloned());
        if self.dbs[db].pinned().any(|(of, keys, _)| of == number && keys > before / 2) {
            let names = self.dbs[db].names_in(index, |database| database != flushed);
            let mut kept = Vec::with_capacity(names.len());
            for name in names {
                let hash = hash_bytes(&name);
                let entry = self.dbs[db].take_out(hash, &name, &mut self.pass, Fate::Moved);
                kept.extend(entry.map(|entry| (hash, entry)));
            }
            changes.tables.extend(Some(self.flush_db(db)).filter(|table| !table.is_empty()));
            let table = self.dbs[db].pass;
            for (hash, entry) in kept {
                let entry = self.dbs[db].insert(hash, entry);
                if let (Some(pass), Some(table)) = (&mut self.pass, table) {
                    pass.adopt(table.db_at_start, hash, entry);
                }
            }
        } else {
            for name in self.dbs[db].names_in(index, |database| database == flushed) {
                changes.trash.extend(self.dbs[db].remove(hash_bytes(&name), &name, &mut self.pass));
            }
        }
        watched.iter().for_each(|(_, key)| self.touch(db, key));
        changes.dirty += (before - self.dbs[db].len()) as u64;
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Database, ExpireRule, KeyOptions, Keys, Keyspace, MemoryPolicy, SetTtl, StripeBy, WatchFlag,
    };
    use std::collections::BTreeSet;
    use std::sync::Arc;

    fn keys(space: &Keyspace) -> Keys<'_> {
        let (now, expire, policy) = (stdx::UnixMs(0), ExpireRule::Remove, MemoryPolicy::Lru);
        Keys::new(
            space.hold(space.all()),
            0,
            KeyOptions { now, expire, notify: 0, touch: true, policy },
        )
    }

    #[test]
    fn the_default_databases_have_a_stripe_each() {
        let stripes = (0..16).map(|number| Database::Pinned(number).slot().unwrap() % 64);
        assert_eq!(BTreeSet::from_iter(stripes).len(), 16);
    }

    #[test]
    fn only_the_smaller_part_of_the_table_is_handled_key_by_key() {
        // The last prefix makes plain keys in the flushed database's slot.
        let others = ["{redoubt-db2}", "{redoubt-db10}", "plain", "x{redoubt-db1}"];
        for (by, stripes) in [(StripeBy::Slot, 1), (StripeBy::Slot, 4), (StripeBy::Hash, 4)] {
            for (flushed, each_other) in [(2000, 10), (10, 500)] {
                let space = Keyspace::new(1, stripes, by);
                let mut keys = keys(&space);
                let names = |prefix: &str, count| {
                    Vec::from_iter((0..count).map(|n| format!("{prefix}{n}")))
                };
                let (gone, kept) = (
                    names("{redoubt-db1}", flushed),
                    others.map(|it| names(it, each_other)).concat(),
                );
                gone.iter()
                    .chain(&kept)
                    .for_each(|it| keys.set_string(it.as_bytes(), b"v", SetTtl::At(9)));
                let watches = [&*gone[0], &kept[0], &kept[kept.len() - 1], "{redoubt-db1}absent"]
                    .map(|key| {
                        let (flag, key) = (Arc::<WatchFlag>::default(), key.as_bytes());
                        let stripe = keys.held().stripe(space.stripe_of(key));
                        stripe.watch(0, key, &flag, 0);
                        stripe.wait_on(0, key, 1);
                        flag
                    });

                keys.flush_pinned(1);
                assert_eq!(watches.map(|flag| flag.is_set()), [true, false, false, false]);
                assert!(gone.iter().all(|it| !keys.exists(it.as_bytes())));
                assert!(kept.iter().all(|it| keys.expire_time(it.as_bytes()) == Some(Some(9))));
                let mut expired = Vec::new();
                keys.each_stripe(|it| {
                    _ = it.expire_step(10_000, &|_| false, usize::MAX, &mut expired)
                });
                assert_eq!(expired.len(), kept.len());
                let changes = keys.finish();
                assert_eq!(
                    (changes.dirty, &changes.ready[..]),
                    (flushed, &[(0, gone[0].as_bytes().into())][..])
                );
                let in_tables: usize = changes.tables.iter().map(|it| it.len()).sum();
                let is_swapped = by == StripeBy::Slot && flushed == 2000;
                let expected = if is_swapped { (gone.len(), 0) } else { (0, gone.len()) };
                assert_eq!((in_tables, changes.trash.len()), expected);
            }
        }
    }
}
