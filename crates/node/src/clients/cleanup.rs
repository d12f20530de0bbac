//! Removes a connection's watches and waits from the stripes. If a long command holds a stripe, that is deferred, so that it cannot
//! hold up the event loop.

use crate::base::lock;
use crate::clients::Clients;
use keyspace::{StripeMask, WatchFlag};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Relaxed, Release};
use std::sync::{Arc, Mutex};

/// Something to be taken out of a stripe.
#[derive(Debug)]
pub(crate) enum Cleanup {
    /// A watch.
    Unwatch {
        /// Database.
        db: usize,
        /// Key.
        key: Box<[u8]>,
        /// Whose watch.
        flag: Arc<WatchFlag>,
    },
    /// A place in a key's queue.
    StopWaiting {
        /// Database.
        db: usize,
        /// Key.
        key: Box<[u8]>,
        /// Whose place.
        ticket: u64,
    },
}

impl Clients {
    /// Takes it out, now or once the stripe is free. Call it without stripes held.
    pub(crate) fn clean_up(&self, what: Cleanup) {
        let (Cleanup::Unwatch { key, .. } | Cleanup::StopWaiting { key, .. }) = &what;
        let stripe = self.base.keyspace.stripe_of(key);
        match self.base.keyspace.try_hold(StripeMask::of(stripe)) {
            Err(_) => {
                lock(&self.deferred.queue).push(what);
                self.deferred.any.store(true, Release);
            }
            Ok(mut held) => match what {
                Cleanup::Unwatch { db, key, flag } => held.stripe(stripe).unwatch(db, &key, &flag),
                Cleanup::StopWaiting { db, key, ticket } => {
                    held.stripe(stripe).stop_waiting(db, &key, ticket);
                }
            },
        }
    }

    /// Does what had to wait. Call it without stripes held.
    #[inline]
    pub fn finish_cleanup(&self) {
        if self.deferred.any.load(Relaxed) && self.deferred.any.swap(false, AcqRel) {
            let waiting = std::mem::take(&mut *lock(&self.deferred.queue));
            waiting.into_iter().for_each(|what| self.clean_up(what));
        }
    }
}

/// The removals that wait for their stripes.
#[derive(Default)]
pub(super) struct Deferred {
    queue: Mutex<Vec<Cleanup>>,
    any: AtomicBool,
}
