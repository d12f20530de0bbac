//! Keeps JSON documents, Bloom filters and Redis 8's writes away from peers that cannot handle them.
//!
//! An *obstacle* is such a peer: a connected replica or follower without these types, such as Redis 7 or Valkey.
//! Invariants:
//!
//! 1. The gate is open while the keyspace has such a key. It closes only under all stripes.
//! 2. A client opens it only while there is no obstacle. A master's commands and files open it in any case.
//! 3. While it is open, no such peer is let in.
//! 4. A client's write that has no form in Redis 7.0 runs only while there is no obstacle, which would skip it.
//!    Every such write is noted, so that no such peer continues from a log that has one.

use crate::{Keyspace, StripeMask};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// See the module's documentation.
#[derive(Default)]
pub struct TypeGate {
    /// It becomes true under a stripe, or under the lock of the obstacles.
    is_open: AtomicBool,
    /// Whether a write without a form in Redis 7.0 has run since [`TypeGate::take_newer_write`]. It changes under stripes.
    has_newer_write: AtomicBool,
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
        self.without_obstacles(|| self.open())
    }

    fn without_obstacles(&self, then: impl FnOnce()) -> Result<(), String> {
        let obstacles = self.obstacles.lock();
        obstacles.values().next().map_or(Ok(()), |name| Err(name.clone())).map(|()| then())
    }

    /// Whether the log may have a write without a form in Redis 7.0 that nobody has dealt with.
    pub fn has_newer_write(&self) -> bool {
        self.has_newer_write.load(Relaxed)
    }

    /// Such a write has arrived, whoever objects.
    pub fn note_newer_write(&self) {
        if !self.has_newer_write() {
            self.has_newer_write.store(true, Relaxed);
        }
    }

    /// Lets a client run such a write, whose stripes are held. The error names an obstacle.
    pub fn admit_newer_write(&self) -> Result<(), String> {
        if self.has_newer_write() {
            return Ok(());
        }
        self.without_obstacles(|| self.note_newer_write())
    }

    /// Returns and clears [`TypeGate::has_newer_write`]. Call it under all stripes, before [`TypeGate::admit_obstacle`].
    pub fn take_newer_write(&self) -> bool {
        self.has_newer_write.swap(false, Relaxed)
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

    #[test]
    fn a_newer_write_needs_no_obstacle_and_is_noted_once() {
        let gate = TypeGate::default();
        assert!(gate.admit_obstacle(7, "the replica".into()));
        assert_eq!(gate.admit_newer_write(), Err("the replica".into()));
        assert!(!gate.take_newer_write());
        gate.remove(7);
        assert_eq!(gate.admit_newer_write(), Ok(()));
        assert!(gate.take_newer_write() && !gate.take_newer_write());
    }
}
