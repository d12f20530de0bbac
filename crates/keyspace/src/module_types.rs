//! Keeps JSON documents and Bloom filters away from peers that cannot handle them.
//!
//! An *obstacle* is such a peer: a connected replica or follower without these types, such as Redis 7 or Valkey.
//! Invariants:
//!
//! 1. The gate is open while the keyspace has such a key. It closes only under all stripes.
//! 2. A client opens it only while there is no obstacle. A master's commands and files open it in any case.
//! 3. While it is open, no such peer is let in.

use crate::{Keyspace, StripeMask};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// See the module's documentation.
#[derive(Default)]
pub struct TypeGate {
    /// It becomes true under a stripe, or under the lock of the obstacles.
    is_open: AtomicBool,
    /// By client ID, each with a name for people.
    obstacles: Mutex<BTreeMap<u64, String>>,
}

impl TypeGate {
    /// False if there is no such key.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open.load(Relaxed)
    }

    /// Such a key has arrived, whoever objects.
    pub fn open(&self) {
        if !self.is_open() {
            self.is_open.store(true, Relaxed);
        }
    }

    /// Lets a client make such a key, whose stripe is held. The error names an obstacle.
    pub fn admit_key(&self) -> Result<(), String> {
        if self.is_open() {
            return Ok(());
        }
        let obstacles = self.obstacles.lock();
        obstacles.values().next().map_or(Ok(()), |name| Err(name.clone())).map(|()| self.open())
    }

    /// Lets such a peer in, which is an obstacle until [`TypeGate::remove`]. False if it must be refused.
    pub fn admit_obstacle(&self, client: u64, name: String) -> bool {
        let mut obstacles = self.obstacles.lock();
        if !self.is_open() {
            obstacles.insert(client, name);
        }
        !self.is_open()
    }

    /// The client is gone.
    pub fn remove(&self, client: u64) {
        self.obstacles.lock().remove(&client);
    }

    /// The client IDs of all obstacles.
    pub fn obstacles(&self) -> Vec<u64> {
        self.obstacles.lock().keys().copied().collect()
    }
}

impl Keyspace {
    /// Closes the gate if the last such key has gone, and calls `at_close` under all stripes. It waits for no stripe.
    pub fn close_unused_gate(&self, at_close: impl FnOnce()) {
        let has_none = |mask: StripeMask| {
            let mut held = self.try_hold(mask).ok()?;
            let is_unused =
                held.each().all(|stripe| stripe.dbs.iter().all(|db| db.module_keys() == 0));
            is_unused.then_some(held)
        };
        if self.type_gate().is_open()
            && (0..self.stripes()).all(|stripe| has_none(StripeMask::of(stripe)).is_some())
            && let Some(_all) = has_none(self.all())
        {
            at_close();
            self.type_gate().is_open.store(false, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_comes_first_keeps_the_other_out() {
        let gate = TypeGate::default();
        assert!(gate.admit_obstacle(7, "the replica".into()));
        assert_eq!(gate.admit_key(), Err("the replica".into()));
        gate.remove(7);
        assert_eq!(gate.admit_key(), Ok(()));
        assert!(!gate.admit_obstacle(8, "the follower".into()) && gate.obstacles().is_empty());
    }
}
