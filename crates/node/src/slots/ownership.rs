//! Decides which node owns a key while slots move between the nodes of a cluster.
//!
//! A node can hold keys that are not its own: the copies of an import, and what is left of a slot that it has given away.
//!
//! Invariants:
//!
//! 1. Only a slot's owner and its replicas raise an event or an invalidation for a key.
//! 2. A key neither expires nor is evicted from the moment at which its slot is held until the slot has an owner again. So each removal
//!    is either in the log that the target copies, or left to the target.
//! 3. A node that loses a slot flushes its clients' caches, because it will not hear of further changes.

mod copies;

pub use copies::fuzz_copies;
pub(crate) use copies::{Copies, Markers};

use crate::slots::Slots;
use cluster::{Routes, SLOTS, SlotSet};
use keyspace::{StripeMask, key_hash_slot};
use replication::{AppendRecord, Part, Targets};

impl Slots {
    /// Whether this is a master, and the key is another master's. A replica goes by its [`Copies`] instead.
    #[inline]
    pub(crate) fn is_foreign(&self, key: &[u8]) -> bool {
        let is_foreign = |routes: &Routes| !routes.replica && routes.is_foreign(key_hash_slot(key));
        self.cluster.is_on() && self.cluster.routes().is_some_and(|routes| is_foreign(&routes))
    }

    /// Logs one of the [`Markers`]. A stripe is held.
    pub(crate) fn log_copies_marker(&self, commands: &[u8]) {
        if self.base.log.wants_stream() && !self.base.ha.is_replica() {
            let part = Part { db: None, commands, count: 1, targets: Targets::REPLICAS };
            self.base.log.append(&AppendRecord::new(&[part]));
        }
    }

    /// Runs `write`, which logs writes to copies and takes its own stripes.
    pub(crate) fn write_copies<T>(&self, markers: &Markers, write: impl FnOnce() -> T) -> T {
        let log = |marker| {
            let _held = self.base.keyspace.hold(StripeMask::of(0));
            self.log_copies_marker(marker);
        };
        log(&markers.begin);
        let result = write();
        log(&markers.end);
        result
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
        if self.messages.tracking.is_active() && (0..SLOTS).any(is_lost) {
            self.messages.tracking.flush_caches();
        }
        if !new.replica && (0..SLOTS).any(|slot| old.is_mine(slot) != new.is_mine(slot)) {
            self.routed.replay.routers.renew_wait(self.base.now().mono());
            let gained = (0..SLOTS).filter(|&it| old.is_in_other_shard(it) && new.is_mine(it));
            self.base.log.mark_gained(&SlotSet::from_iter(gained).ranges());
        }
    }

    pub(crate) fn log_as_copies(&self, slot: u16, log: impl FnOnce()) {
        let markers = Markers::new([(slot, slot)]);
        self.log_copies_marker(&markers.begin);
        log();
        self.log_copies_marker(&markers.end);
    }
}
