//! Queues in a data node's own keyspace. Nothing here counts as a command, touches a key or removes an expired one.

use keyspace::{Database, DbStripe, Keyspace, StripeMask};
use structures::hash::hash_bytes;
use structures::{Entry, StreamId, ValueRef};

use crate::{Answer, Ask, Detector, Group, Key, Kind, Store};

/// Buckets and keys that are read in one hold of a stripe.
const HOLD_KEYS: usize = 256;
/// The groups of one stream that are read.
const GROUPS_MAX: usize = 1000;
/// A larger job is not copied, so its age stays unknown.
const JOB_BYTES_MAX: usize = 256 << 10;

/// A stripe stayed taken until the caller gave up.
#[derive(Debug, PartialEq, Eq)]
pub struct Busy;

/// A keyspace as a [`Store`]. The caller holds no stripe.
pub struct Local<'a> {
    /// The keys.
    pub space: &'a Keyspace,
    /// Unix milliseconds.
    pub now: i64,
    /// Asked while a stripe is taken.
    pub gives_up: &'a dyn Fn() -> bool,
}

impl Local<'_> {
    fn with<T>(
        &self,
        stripe: usize,
        db: usize,
        read: impl FnOnce(&DbStripe) -> T,
    ) -> Result<T, Busy> {
        let held = self.space.hold_unless(StripeMask::of(stripe), self.gives_up).ok_or(Busy)?;
        Ok(read(held.stripe_ref(stripe).db(db)))
    }

    /// The databases with keys, as [`Detector::see_well_known`] takes them.
    fn databases(&self) -> Result<Vec<Key>, Busy> {
        let mut found = std::collections::BTreeSet::new();
        for stripe in 0..self.space.stripes() {
            let held = self.space.hold_unless(StripeMask::of(stripe), self.gives_up).ok_or(Busy)?;
            for number in 0..self.space.databases() {
                let db = held.stripe_ref(stripe).db(number);
                let pinned = db.pinned().map(|(number, ..)| Database::Pinned(number));
                let all = pinned.chain((!db.is_empty()).then_some(Database::Spread));
                found.extend(
                    all.map(|database| Key { db: number as u32, name: database.stored(b"") }),
                );
            }
        }
        Ok(found.into_iter().collect())
    }
}

impl Store for Local<'_> {
    type Error = Busy;
    const ENTRIES_MAX: usize = 100_000;

    fn answer(&mut self, questions: &[(Key, Ask)]) -> Result<Vec<Answer>, Busy> {
        let one = |(key, ask): &(Key, Ask)| {
            self.with(self.space.stripe_of(&key.name), key.db as usize, |db| {
                let is_alive = |entry: &&Entry| entry.stamp().is_none_or(|at| at >= self.now);
                let entry = db.get(hash_bytes(&key.name), &key.name).filter(is_alive);
                answer(entry.map(Entry::value), *ask).unwrap_or(Answer::None)
            })
        };
        questions.iter().map(one).collect()
    }
}

fn answer(value: Option<ValueRef<'_>>, ask: Ask) -> Option<Answer> {
    let text =
        |it: structures::Elem<'_>| (it.len() <= JOB_BYTES_MAX).then(|| Answer::Text(it.to_vec()));
    Some(match (ask, value) {
        (Ask::ListLength | Ask::SortedSetLength, None) => Answer::Count(0),
        (Ask::ListLength, Some(ValueRef::List(list))) => Answer::Count(list.len() as u64),
        (Ask::SortedSetLength, Some(ValueRef::Zset(zset))) => Answer::Count(zset.len() as u64),
        (Ask::Members(count), Some(ValueRef::Set(set))) => {
            let short = set.iter().take(count).filter(|it| it.len() <= JOB_BYTES_MAX);
            Answer::Texts(short.map(|it| it.to_vec()).collect())
        }
        (Ask::Element(index), Some(ValueRef::List(list))) => text(list.get(index)?.elem())?,
        (Ask::Lowest(count), Some(ValueRef::Zset(zset))) => {
            let short = zset.iter().take(count).filter(|(it, _)| it.len() <= JOB_BYTES_MAX);
            Answer::Scored(short.map(|(it, score)| (it.to_vec(), score as i64)).collect())
        }
        (Ask::Field(field), Some(ValueRef::Hash(hash))) => text(hash.get(field.as_bytes())?)?,
        (Ask::Groups, Some(ValueRef::Stream(stream))) => {
            let groups = stream.groups().take(GROUPS_MAX).map(|(name, group)| Group {
                name: name.to_vec(),
                last_id: group.last_id,
                lag: stream.lag(group).map(|lag| lag.max(0) as u64),
            });
            Answer::Groups(groups.collect())
        }
        (Ask::After(id, count), Some(ValueRef::Stream(stream))) => {
            let after = id.next().into_iter().flat_map(|id| stream.range(id, StreamId::MAX, false));
            let mut ids = after.take(count).map(|entry| entry.id).peekable();
            let first = ids.peek().map(|id| id.ms);
            Answer::Entries(ids.count() as u64, first)
        }
        _ => return None,
    })
}

/// How far a pass over a keyspace has come.
#[derive(Default)]
pub struct Pass {
    has_begun: bool,
    stripe: usize,
    db: usize,
    cursor: u64,
}

impl Pass {
    /// Shows the detector about `keys` more keys. True when it has seen all.
    pub fn step(
        &mut self,
        detector: &mut Detector,
        store: &mut Local<'_>,
        keys: usize,
    ) -> Result<bool, Busy> {
        if !self.has_begun {
            let databases = store.databases()?;
            detector.see_well_known(store, &databases)?;
            self.has_begun = true;
        }
        let mut spent = 0;
        while self.stripe < store.space.stripes() {
            if spent >= keys {
                return Ok(false);
            }
            let (db, mut cursor, mut wanted) = (self.db as u32, self.cursor, Vec::new());
            let until = spent + HOLD_KEYS;
            store.with(self.stripe, self.db, |stripe| {
                loop {
                    spent += 1;
                    cursor = stripe.table().scan(cursor, &mut |entry| {
                        spent += 1;
                        let kind = match entry.value() {
                            ValueRef::Str(_) => return,
                            ValueRef::Stream(_) => Kind::Stream,
                            _ => Kind::Collection,
                        };
                        if detector.wants(db, entry.key(), kind) {
                            wanted.push((Key { db, name: entry.key().to_vec() }, kind));
                        }
                    });
                    if cursor == 0 || spent >= until {
                        break;
                    }
                }
            })?;
            detector.see(store, &wanted)?;
            spent += wanted.len();
            self.cursor = cursor;
            if cursor == 0 {
                self.db = (self.db + 1) % store.space.databases();
                self.stripe += usize::from(self.db == 0);
            }
        }
        Ok(true)
    }
}
