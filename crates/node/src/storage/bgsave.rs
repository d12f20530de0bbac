//! Holds the reply to BGSAVE until its snapshot has begun, so that the snapshot excludes writes made after that reply.
//!
//! That takes microseconds, unless the snapshot's thread is still at something else or a script holds a stripe.

use crate::base::mailbox::Message;
use crate::base::{Base, lock};
use std::sync::Mutex;

/// What came of asking for a background save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bgsave {
    /// It begins as soon as it can, and tells that by [`DueSave::note_begun`].
    Started,
    /// It follows the rewrite that runs.
    Scheduled,
}

/// A background save or rewrite whose snapshot has not begun yet, if there is one: the workers of those who wait for that, and their answers.
#[derive(Debug, Default)]
pub struct DueSave(Mutex<Option<Vec<(usize, Message)>>>);

impl DueSave {
    /// There is one from now on.
    pub fn set(&self) {
        lock(&self.0).get_or_insert_default();
    }

    /// Sends a worker this message when the snapshot has begun. False if none is due.
    pub(crate) fn defer(&self, worker: usize, message: impl FnOnce() -> Message) -> bool {
        lock(&self.0).as_mut().map(|answers| answers.push((worker, message()))).is_some()
    }

    /// The snapshot has its moment, or has failed before that.
    pub fn note_begun(&self, base: &Base) {
        let answers = lock(&self.0).take();
        for (worker, answer) in answers.into_iter().flatten() {
            base.tell_worker(worker, answer);
        }
    }
}
