//! Storing what the reader of an RDB finds, on other cores while it reads on: most of the time of a
//! load goes into memory that nobody has touched before.
//!
//! Texts travel as they are, in batches, and become entries where they are stored. Where there is one
//! core, and while the others do not keep up, the reader stores by itself.

use keyspace::Keyspace;
use os::sync::{Condvar, Mutex, MutexGuard};
use os::thread::{Builder, available_parallelism, scope, yield_now};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::PoisonError;
use structures::Entry;

/// Threads beside the reader, at most: it has to keep up with them.
const HANDS_MAX: usize = 4;
/// Bytes of texts in a batch, about.
const BATCH_BYTES: usize = 256 * 1024;
/// Keys in a batch.
const BATCH_KEYS: usize = 1024;
/// Batches that may wait.
const WAITING_MAX: usize = 8;

/// A key that was read.
pub enum Found<'a> {
    /// A string that lies in the reader's buffer.
    Text {
        /// Its name.
        key: &'a [u8],
        /// Its value.
        value: &'a [u8],
        /// When it expires.
        expire_at: Option<i64>,
    },
    /// Anything else.
    Built(Entry),
}

enum Item {
    Text { key: Range<usize>, value: Range<usize>, expire_at: Option<i64> },
    Built(Entry),
}

#[derive(Default)]
struct Batch {
    db: usize,
    bytes: Vec<u8>,
    /// With their access fields, and where they begin in the file.
    items: Vec<(Item, u32, u64)>,
}

impl Batch {
    /// Empties it into the keyspace.
    fn store(&mut self, keyspace: &Keyspace) -> Result<(), String> {
        let Batch { db, bytes, items } = self;
        for (item, access, offset) in items.drain(..) {
            let entry = match item {
                Item::Text { key, value, expire_at } => {
                    Entry::new_str(&bytes[key], &bytes[value], expire_at)
                }
                Item::Built(entry) => entry,
            };
            add(keyspace, *db, entry, access, offset)?;
        }
        bytes.clear();
        // A load takes every core. Who serves clients on this machine would wait for the scheduler's next tick.
        yield_now();
        Ok(())
    }
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Batch>,
    /// Emptied ones, to be filled again.
    spare: Vec<Batch>,
    ended: bool,
    failed: Option<String>,
}

struct Pool<'a> {
    keyspace: &'a Keyspace,
    state: Mutex<State>,
    /// Something waits, or nothing more comes.
    work: Condvar,
}

/// Where the reader puts what it finds.
pub struct Store<'a> {
    keyspace: &'a Keyspace,
    pool: Option<&'a Pool<'a>>,
    batch: Batch,
}

/// Runs `read`, which puts every key into the [`Store`]; when this returns all of them are in the
/// keyspace.
pub fn store_beside<R>(
    keyspace: &Keyspace,
    read: impl FnOnce(&mut Store<'_>) -> Result<R, String>,
) -> Result<R, String> {
    let cores = available_parallelism().map_or(1, usize::from);
    let hands = (cores - 1).min(HANDS_MAX);
    if hands == 0 {
        return read(&mut Store { keyspace, pool: None, batch: Batch::default() });
    }
    let pool = Pool { keyspace, state: Mutex::default(), work: Condvar::new() };
    let result = scope(|scope| {
        let (pool, mut started) = (&pool, 0);
        for _ in 0..hands {
            let hand = Builder::new().name("load".into());
            started += usize::from(hand.spawn_scoped(scope, move || pool.store_all()).is_ok());
        }
        let pool = (started > 0).then_some(pool);
        let mut store = Store { keyspace, pool, batch: Batch::default() };
        let result = read(&mut store)?;
        store.pass_on()?;
        Ok(result)
    });
    match pool.lock().failed.take() {
        Some(why) => Err(why),
        None => result,
    }
}

impl Store<'_> {
    /// Adds a key, whose record begins at this offset of the file.
    pub fn add(
        &mut self,
        db: usize,
        found: Found<'_>,
        access: u32,
        offset: u64,
    ) -> Result<(), String> {
        if self.pool.is_none() {
            let entry = match found {
                Found::Text { key, value, expire_at } => Entry::new_str(key, value, expire_at),
                Found::Built(entry) => entry,
            };
            return add(self.keyspace, db, entry, access, offset);
        }
        if self.batch.db != db {
            self.pass_on()?;
            self.batch.db = db;
        }
        let bytes = &mut self.batch.bytes;
        let item = match found {
            Found::Text { key, value, expire_at } => {
                let (start, middle) = (bytes.len(), bytes.len() + key.len());
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value);
                Item::Text { key: start..middle, value: middle..bytes.len(), expire_at }
            }
            Found::Built(entry) => Item::Built(entry),
        };
        self.batch.items.push((item, access, offset));
        if self.batch.bytes.len() >= BATCH_BYTES || self.batch.items.len() >= BATCH_KEYS {
            return self.pass_on();
        }
        Ok(())
    }

    /// Gives the batch to who stores it, unless too many are on their way.
    fn pass_on(&mut self) -> Result<(), String> {
        let Some(pool) = self.pool else { return Ok(()) };
        if self.batch.items.is_empty() {
            return Ok(());
        }
        let mut state = pool.lock();
        if let Some(why) = &state.failed {
            return Err(why.clone());
        }
        if state.waiting.len() >= WAITING_MAX {
            drop(state);
            return self.batch.store(self.keyspace);
        }
        let next = Batch { db: self.batch.db, ..state.spare.pop().unwrap_or_default() };
        state.waiting.push_back(std::mem::replace(&mut self.batch, next));
        pool.work.notify_one();
        Ok(())
    }
}

impl Drop for Store<'_> {
    fn drop(&mut self) {
        if let Some(pool) = self.pool {
            pool.lock().ended = true;
            pool.work.notify_all();
        }
    }
}

impl Pool<'_> {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores batches until no more come, or one fails.
    fn store_all(&self) {
        loop {
            let mut state = self
                .work
                .wait_while(self.lock(), |state| state.waiting.is_empty() && !state.ended)
                .unwrap_or_else(PoisonError::into_inner);
            let Some(mut batch) = state.waiting.pop_front() else { return };
            drop(state);
            if let Err(why) = batch.store(self.keyspace) {
                self.lock().failed.get_or_insert(why);
                return;
            }
            self.lock().spare.push(batch);
        }
    }
}

fn add(
    keyspace: &Keyspace,
    db: usize,
    entry: Entry,
    access: u32,
    offset: u64,
) -> Result<(), String> {
    keyspace.add_loaded(db, entry, access).map_err(|entry| {
        let key = String::from_utf8_lossy(entry.key());
        format!("RDB has duplicated key '{key}' in DB {db} (at offset {offset})")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::StripeBy;

    fn load(keyspace: &Keyspace, keys: &[String]) -> Result<(), String> {
        store_beside(keyspace, |store| {
            for (at, key) in keys.iter().enumerate() {
                let (key, value) = (key.as_bytes(), b"value");
                let found = match at % 3 {
                    0 => Found::Built(Entry::new_str(key, value, None)),
                    _ => Found::Text { key, value, expire_at: Some(1 << 50) },
                };
                store.add(at % 2, found, 7, at as u64)?;
            }
            Ok(())
        })
    }

    #[test]
    fn everything_is_there_when_it_returns() {
        let keyspace = Keyspace::new(2, 64, StripeBy::Hash);
        let keys: Vec<String> = (0..20_000).map(|at| format!("key:{at}")).collect();
        load(&keyspace, &keys).unwrap();
        assert_eq!((keyspace.db_size(0).0, keyspace.db_size(1).0), (10_000, 10_000));
    }

    #[test]
    fn a_key_that_comes_twice_is_an_error() {
        let keyspace = Keyspace::new(2, 64, StripeBy::Hash);
        let mut keys: Vec<String> = (0..5_000).map(|at| format!("key:{at}")).collect();
        keys.push("key:1000".into());
        let why = load(&keyspace, &keys).unwrap_err();
        assert_eq!(why, "RDB has duplicated key 'key:1000' in DB 0 (at offset 5000)");
    }
}
