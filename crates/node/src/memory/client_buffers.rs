//! The memory of connections, and client eviction when their sum exceeds `maxmemory-clients` or nears the hard limit.
//!
//! The worker that owns a connection tells its bytes at the end of a batch, but only when they have
//! moved to another size class, and again from time to time: so a request that leaves a connection
//! as it was costs one comparison. The sum is kept in one place. Who notices that it is above the
//! limit ends the largest connections until it is not. Their workers close them behind the next read;
//! until then no key is evicted for their bytes ([`Memory::clients_that_go`]).
//!
//! Source: redis 7.0 `server.c:updateClientMemUsageAndBucket`, `networking.c:evictClients`.

use crate::base::lock;
use crate::clients::info::{ClientInfo, ClientKind};
use crate::memory::{Buffer, Memory};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// Smaller connections are not ended for the sake of the hard limit: that would gain nothing.
const WORTH_ENDING: u64 = 128 * 1024;

/// The sum of all connections' memory.
#[derive(Debug, Default)]
pub(crate) struct ClientMemory {
    /// Of ordinary and subscribed clients.
    total: AtomicU64,
    /// One round of eviction at a time.
    evicting: Mutex<()>,
    /// Id and bytes of evicted connections, until it is seen that their workers have closed them.
    going: Mutex<Vec<(u64, u64)>>,
    /// Connections that were ended.
    evicted: AtomicU64,
}

/// The size class of a connection: eight of them double the bytes, all below 4 KiB are one.
#[inline]
pub fn size_class(bytes: usize) -> u32 {
    if bytes < 4096 {
        return 0;
    }
    let log = bytes.ilog2();
    log << 3 | (bytes >> (log - 3)) as u32 & 7
}

/// The most that closing a connection frees. The allocator rounds each of its buffers up by as much as a quarter.
fn footprint(client: &ClientInfo) -> u64 {
    client.memory() / 4 * 5
}

impl Memory {
    /// Takes note of what a connection holds: bytes of its read and write buffers, and of the
    /// arguments that wait. True if that may have made it too much for all of them.
    pub fn account_client(&self, info: &ClientInfo, input: u64, output: u64, argv: u64) -> bool {
        info.input_bytes.store(input, Relaxed);
        info.output_bytes.store(output, Relaxed);
        info.argv_mem.store(argv, Relaxed);
        info.output_peak.fetch_max(info.omem.load(Relaxed), Relaxed);
        let counts = matches!(info.kind(), ClientKind::Normal | ClientKind::Pubsub);
        let new = if counts && !info.killed.load(Relaxed) { info.memory() } else { 0 };
        if info.accounted.load(Relaxed) == new {
            return false;
        }
        self.count_client(info, new);
        if new >= WORTH_ENDING {
            self.free_memory();
        }
        self.clients_are_too_much()
    }

    /// Sets the bytes that count for a connection; 0 once it is gone.
    pub(crate) fn count_client(&self, info: &ClientInfo, new: u64) {
        let old = info.accounted.swap(new, Relaxed);
        // Both numbers were or will be part of the sum, which cannot fall below zero in the end.
        self.client_memory.total.fetch_add(new.wrapping_sub(old), Relaxed);
    }

    /// Bytes of ordinary and subscribed clients.
    pub fn client_memory_total(&self) -> u64 {
        self.client_memory.total.load(Relaxed)
    }

    /// True if there is a limit and it is passed.
    pub fn clients_are_too_much(&self) -> bool {
        self.client_memory_total() > self.client_limit().0
    }

    /// The limit for all connections, and whether it is `maxmemory-clients`.
    fn client_limit(&self) -> (u64, bool) {
        let allowed = self.allowance(Buffer::Clients, self.client_memory_total());
        match self.base.settings.load().client_memory_max {
            configured if (1..=allowed).contains(&configured) => (configured, true),
            _ => (allowed, false),
        }
    }

    /// `evicted_clients` of INFO.
    #[inline]
    pub fn evicted_clients(&self) -> u64 {
        self.client_memory.evicted.load(Relaxed)
    }

    /// Id and bytes of the connections that are evicted and not closed yet.
    pub fn clients_that_go(&self) -> Vec<(u64, u64)> {
        let mut going = lock(&self.client_memory.going);
        going.retain(|(id, _)| self.clients.get(*id).is_some());
        going.clone()
    }

    /// Ends the largest connections until all of them together are within their limit.
    ///
    /// The calling `worker` frees its own connections before it takes more memory, whereas another may be off the CPU. So among
    /// equals its own go first, and it waits for another's round instead of relying on that.
    pub fn evict_clients(&self, worker: Option<usize>) {
        let _round = lock(&self.client_memory.evicting);
        let (mut limit, is_configured) = self.client_limit();
        if !is_configured {
            // The memory of connections that were evicted before is about to be free.
            limit += self.clients_that_go().iter().map(|(_, bytes)| bytes).sum::<u64>();
        }
        if self.client_memory_total() <= limit {
            return;
        }
        let least = if is_configured { 1 } else { WORTH_ENDING };
        let mut largest: Vec<(u64, Arc<ClientInfo>)> = self
            .clients
            .all()
            .into_iter()
            .filter(|client| !client.no_evict.load(Relaxed) && !client.killed.load(Relaxed))
            .map(|client| (client.accounted.load(Relaxed), client))
            .filter(|(bytes, _)| *bytes >= least)
            .collect();
        // Otherwise the one that came last goes first. A connection can change its worker meanwhile, so each key is read once.
        largest.sort_by_cached_key(|(bytes, client)| {
            std::cmp::Reverse((*bytes, Some(client.worker()) == worker, client.id))
        });
        let now = self.base.host.now().mono();
        for (_, client) in largest {
            if self.client_memory_total() <= limit {
                return;
            }

            self.base
                .host
                .log(2, &format!("Evicting client: {}", self.clients.describe(&client, now)));
            lock(&self.client_memory.going).push((client.id, footprint(&client)));
            self.client_memory.evicted.fetch_add(1, Relaxed);
            self.clients.kill(&client);
            // Its memory is as good as free.
            self.count_client(&client, 0);
        }
        if is_configured && self.client_memory_total() > limit {
            self.base.host.log(3, "Over client maxmemory after evicting all evictable clients");
        }
    }

    /// CONFIG RESETSTAT
    pub(crate) fn reset_evicted_clients(&self) {
        self.client_memory.evicted.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_grow_with_bytes() {
        assert_eq!(size_class(0), size_class(4095));
        let mut last = 0;
        for bytes in (4096..1 << 20).step_by(512) {
            let class = size_class(bytes);
            assert!(class >= last, "{bytes}");
            last = class;
        }
        assert_eq!(size_class(8192) + 8, size_class(16384));
        assert!(size_class(usize::MAX) > size_class(1 << 62));
    }
}
