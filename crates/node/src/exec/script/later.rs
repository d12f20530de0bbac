//! What has to be taken out of a stripe, but can wait: a connection that ends while a long command
//! holds the stripe must not hold up its event loop.

use crate::{Node, lock};
use keyspace::{Held, StripeMask, WatchFlag};
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed, Release};

/// Something to be taken out of a stripe.
#[derive(Debug)]
pub(crate) enum Later {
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

impl Node {
    /// Takes a stripe, unless that would mean waiting for a script that runs too long.
    pub(crate) fn hold_unless_busy(&self, stripe: usize) -> Option<Held<'_>> {
        self.keyspace.hold_unless(StripeMask::of(stripe), &|| self.scripts.is_busy())
    }

    /// Takes it out, now or once the stripe is free. Call it without stripes held.
    pub(crate) fn forget(&self, what: Later) {
        let (Later::Unwatch { key, .. } | Later::StopWaiting { key, .. }) = &what;
        let stripe = self.keyspace.stripe_of(key);
        match self.keyspace.try_hold(StripeMask::of(stripe)) {
            Err(_) => {
                lock(&self.scripts.later).push(what);
                self.scripts.has_later.store(true, Release);
            }
            Ok(mut held) => match what {
                Later::Unwatch { db, key, flag } => held.stripe(stripe).unwatch(db, &key, &flag),
                Later::StopWaiting { db, key, ticket } => {
                    held.stripe(stripe).stop_waiting(db, &key, ticket);
                }
            },
        }
    }

    /// Does what had to wait. Call it without stripes held.
    #[inline]
    pub fn do_later(&self) {
        if self.scripts.has_later.load(Relaxed) && self.scripts.has_later.swap(false, AcqRel) {
            let waiting = std::mem::take(&mut *lock(&self.scripts.later));
            waiting.into_iter().for_each(|what| self.forget(what));
        }
    }
}
