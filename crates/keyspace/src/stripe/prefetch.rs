//! Starts loading what several lookups will read, stage by stage, so that their cache misses overlap.

use super::{Held, Keyspace, Place, StripeData};
use parking_lot::MutexGuard;
use structures::{Entry, Prefetch, Table};

const STAGES: [Prefetch; 2] = [Prefetch::Bucket, Prefetch::Entry];

impl Keyspace {
    /// Prefetches keys, given by database and place. A taken stripe is skipped.
    pub fn prefetch(&self, keys: impl Iterator<Item = (usize, Place)> + Clone) {
        for stage in STAGES {
            let mut last = None;
            let distinct =
                keys.clone().filter(|(_, place)| last.replace(place.hash) != Some(place.hash));
            self.visit(distinct.map(|(db, place)| (db, place, 0)), |table, key, _| {
                table.prefetch(key, stage)
            });
        }
    }

    /// After [`Keyspace::prefetch`], prefetches a field or member of each key, given by its hash.
    pub fn prefetch_members(&self, members: impl Iterator<Item = (usize, Place, u64)> + Clone) {
        for stage in STAGES {
            let mut has_tables = false;
            self.visit(members.clone(), |table, key, member| {
                has_tables |= table
                    .prefetch_entry(key)
                    .is_some_and(|entry| entry.value().prefetch_member(member, stage));
            });
            if !has_tables {
                return;
            }
        }
    }

    /// Holds one stripe at a time, and keeps it for consecutive lookups.
    #[inline]
    fn visit(
        &self,
        lookups: impl Iterator<Item = (usize, Place, u64)>,
        mut each: impl FnMut(&Table<Entry>, u64, u64),
    ) {
        let (mut stripe, mut guard) = (usize::MAX, None::<MutexGuard<'_, StripeData>>);
        lookups.for_each(|(db, place, member)| {
            if std::mem::replace(&mut stripe, place.stripe) != place.stripe {
                guard = self.stripes[stripe].try_lock();
            }
            if let Some(data) = &guard {
                each(&data.dbs[db].table, place.hash, member);
            }
        });
    }
}

impl Held<'_> {
    /// Prefetches keys of held stripes.
    pub fn prefetch(&self, db: usize, places: &[Place]) {
        for stage in STAGES {
            for place in places {
                self.stripe_ref(place.stripe).dbs[db].table.prefetch(place.hash, stage);
            }
        }
    }
}
