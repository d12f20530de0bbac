//! Whose a key is while slots move between the nodes of a cluster.
//!
//! A node can hold keys that are not its own: the copies of an import, and what is left of a slot that it has given away.
//!
//! Invariants:
//!
//! 1. Only a slot's owner raises an event or an invalidation for a key.
//! 2. A key neither expires nor is evicted from the moment at which its slot is held until the slot has an owner again. So each removal
//!    is either in the log that the target copies, or left to the target.
//! 3. A node that loses a slot flushes its clients' caches, because it will not hear of further changes.

use crate::Node;
use cluster::{Routes, SLOTS};
use keyspace::key_hash_slot;

impl Node {
    /// Whether this node announces what happens to a key.
    #[inline]
    pub(crate) fn speaks_for(&self, key: &[u8]) -> bool {
        !self.cluster.is_on() || !self.is_foreign(key_hash_slot(key))
    }

    fn is_foreign(&self, slot: u16) -> bool {
        // Only with shards do slots always move whole. Elsewhere a replica cannot tell that its master imports keys one by one.
        let is_informed = |routes: &Routes| !routes.replica || self.managed.is_on();
        self.cluster.routes().is_some_and(|routes| is_informed(&routes) && routes.is_foreign(slot))
    }

    /// Whether a key's slot is between two owners, so that the key must neither expire nor be evicted here.
    pub(crate) fn is_in_transit(&self, key: &[u8]) -> bool {
        let Some(routes) = self.cluster.routes() else { return false };
        let slot = key_hash_slot(key);
        !routes.serves(slot)
            && (self.moves.is_importing(slot) || self.cluster.lock().is_in_transit(slot))
    }

    /// Call it when new routes have been published.
    pub(crate) fn follow_ownership(&self, old: &Routes, new: &Routes) {
        // MIGRATE has invalidated the keys that moved one by one.
        let is_lost = |slot| old.is_of_shard(slot) && !old.moving(slot) && new.is_foreign(slot);
        // A replica may have applied the first writes to a slot before it heard of the new owner.
        let is_late = |slot| new.replica && old.is_foreign(slot) && new.is_of_shard(slot);
        if self.tracking.is_active() && (0..SLOTS).any(|slot| is_lost(slot) || is_late(slot)) {
            self.flush_caches();
        }
        if !new.replica && (0..SLOTS).any(|slot| old.is_mine(slot) != new.is_mine(slot)) {
            self.replay.routers.renew_wait(self.now().mono());
        }
    }
}
