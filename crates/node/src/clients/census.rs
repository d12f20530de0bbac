//! The figures of INFO about all connections, without a walk over them for each request.

use super::Clients;
use super::info::{ClientInfo, ClientKind};
use crate::base::lock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU8};
use std::sync::{Arc, Mutex, OnceLock};
use stdx::MonoMs;

/// A walk over so many connections is reused for a millisecond, up to the longest time.
const CLIENTS_PER_MS: u64 = 20;
const REUSE_MS_MAX: u64 = 100;
/// In place of a connection's categories, once it has left the table.
const REMOVED: u8 = 0x80;

/// What a connection can count as. Each is one bit.
#[derive(Clone, Copy)]
pub(crate) enum Category {
    Replica,
    Pubsub,
    Watching,
    Held,
}

/// Exact counts, and the sizes of buffers as of the last walk.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// A count may be negative for a moment, while two threads update it for one connection.
    counts: [AtomicI64; 4],
    /// With the time until which they may be reused.
    buffers: Mutex<(MonoMs, Buffers)>,
}

/// A connection's part in the census.
#[derive(Debug, Default)]
pub(super) struct Counted {
    census: OnceLock<Arc<Census>>,
    categories: AtomicU8,
}

/// Sizes in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Buffers {
    pub largest_input: u64,
    pub largest_output: u64,
    /// The memory of all replicas' connections, and of all others.
    pub replicas: u64,
    pub others: u64,
}

impl Counted {
    fn set(&self, new: u8) {
        let Some(census) = self.census.get() else { return };
        let change = |old| (old != new && old != REMOVED).then_some(new);
        let Ok(old) = self.categories.fetch_update(Relaxed, Relaxed, change) else { return };
        for (bit, count) in census.counts.iter().enumerate() {
            count.fetch_add(i64::from(new >> bit & 1) - i64::from(old >> bit & 1), Relaxed);
        }
    }
}

impl ClientInfo {
    /// Call it after a change of its kind, of the keys that it watches, or of `held`.
    #[inline]
    pub(crate) fn recount(&self) {
        let kind = self.kind();
        let bit = |category: Category, applies: bool| u8::from(applies) << category as u8;
        self.counted.set(
            bit(Category::Replica, kind == ClientKind::Replica)
                | bit(Category::Pubsub, kind == ClientKind::Pubsub)
                | bit(Category::Watching, self.watching.load(Relaxed) > 0)
                | bit(Category::Held, self.held.load(Relaxed)),
        );
    }

    /// Says whether CLIENT PAUSE, or something like it, holds its command back.
    #[inline]
    pub(crate) fn set_held(&self, is_held: bool) {
        if self.held.load(Relaxed) != is_held {
            self.held.store(is_held, Relaxed);
            self.recount();
        }
    }
}

impl Clients {
    pub(super) fn begin_counting(&self, client: &ClientInfo) {
        _ = client.counted.census.set(Arc::clone(&self.census));
        client.recount();
    }

    pub(super) fn end_counting(&self, client: &ClientInfo) {
        client.counted.set(REMOVED);
    }

    /// The connections in this category.
    pub(crate) fn count(&self, category: Category) -> u64 {
        self.census.counts[category as usize].load(Relaxed).max(0) as u64
    }

    /// With many connections, these may be as old as [`REUSE_MS_MAX`].
    pub(crate) fn buffers(&self, now: MonoMs) -> Buffers {
        let (until, known) = *lock(&self.census.buffers);
        if now < until {
            return known;
        }
        let (all, mut found) = (lock(&self.by_id), Buffers::default());
        for client in all.values() {
            found.largest_input = found.largest_input.max(client.qbuf.load(Relaxed));
            found.largest_output = found.largest_output.max(client.omem.load(Relaxed));
            match client.counted.categories.load(Relaxed) >> Category::Replica as u8 & 1 {
                0 => found.others += client.memory(),
                _ => found.replicas += client.memory(),
            }
        }
        let until = now + (all.len() as u64 / CLIENTS_PER_MS).min(REUSE_MS_MAX);
        *lock(&self.census.buffers) = (until, found);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::testkit::base;

    fn connect(clients: &Clients) -> Arc<ClientInfo> {
        let client = Arc::new(ClientInfo::new(
            clients.next_id(),
            0,
            String::new(),
            String::new(),
            0,
            false,
            0,
        ));
        clients.add(&client);
        client
    }

    #[test]
    fn a_connection_counts_until_it_is_removed() {
        let clients = Clients::new(&base(|_| {}).0);
        let (client, counts) =
            (connect(&clients), || [Category::Pubsub, Category::Held].map(|it| clients.count(it)));
        client.subs.store(1, Relaxed);
        client.set_held(true);
        client.recount();
        assert_eq!(counts(), [1, 1]);
        clients.remove(client.id);
        client.set_held(false);
        assert_eq!(counts(), [0, 0]);
    }

    #[test]
    fn only_a_walk_over_many_connections_is_reused() {
        let clients = Clients::new(&base(|_| {}).0);
        let (first, largest) = (connect(&clients), |ms| clients.buffers(MonoMs(ms)).largest_input);
        assert_eq!(largest(1), 0);
        first.qbuf.store(5, Relaxed);
        (0..CLIENTS_PER_MS).for_each(|_| _ = connect(&clients));
        assert_eq!(largest(1), 5);
        first.qbuf.store(6, Relaxed);
        assert_eq!([largest(1), largest(2)], [5, 6]);
    }
}
