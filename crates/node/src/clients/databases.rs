//! What a router has said on a connection about its client's database.

use keyspace::Database;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32};

/// What a router has said on a connection.
#[derive(Debug, Default)]
pub struct DatabaseMarks {
    /// 0 for none, 1 for the spread database, or 2 plus the number of a pinned one.
    database: AtomicU32,
    /// The layout of `ROUTER LAYOUT`, or 0.
    pub(crate) layout: AtomicU8,
    pub(crate) has_events: AtomicBool,
    /// The node belongs to a group with shards, where messages move with their slots.
    pub(crate) has_shards: AtomicBool,
    /// It is no router, but a reader of the log that cannot apply `FLUSHDB PREFIX`.
    pub(crate) needs_flushed_names: AtomicBool,
}

impl DatabaseMarks {
    /// The database of the router's client.
    #[inline]
    pub(crate) fn database(&self) -> Option<Database> {
        match self.database.load(Relaxed) {
            0 => None,
            1 => Some(Database::Spread),
            code => Some(Database::Pinned((code - 2) as u16)),
        }
    }

    /// The same, if it is pinned.
    #[inline]
    pub(crate) fn pinned(&self) -> Option<Database> {
        self.database().filter(|database| *database != Database::Spread)
    }

    pub(crate) fn set_database(&self, database: Database) {
        let code = if database == Database::Spread { 1 } else { 2 + u32::from(database.number()) };
        self.database.store(code, Relaxed);
    }

    /// Whether it is the router's own, which holds its claim of `ROUTER LAYOUT`.
    pub(crate) fn has_layout(&self) -> bool {
        self.layout.load(Relaxed) != 0
    }

    pub(crate) fn has_shards(&self) -> bool {
        self.has_shards.load(Relaxed)
    }

    pub(crate) fn set_listening(&self, listens: bool) {
        self.has_events.store(listens, Relaxed);
    }

    /// Whether it has subscribed with `ROUTER EVENTS` or `ROUTER FEED`.
    pub(crate) fn has_events(&self) -> bool {
        self.has_events.load(Relaxed)
    }
}
