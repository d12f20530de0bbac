//! Lets a connection begin further writes without the table's lock.
//!
//! The table checks a session's first write, and leaves a [`Grant`] in its entry and a [`Pass`] with the connection. They share one
//! word. Whoever changes the session or needs it at rest revokes the grant, and learns in the same atomic step whether a write runs.
//!
//! Invariant: no write begins under a revoked grant. Only beginning a write changes the word outside the table's lock.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};

/// The other bits are the number of the running write, or 0.
const REVOKED: u64 = 1 << 63;

/// The table's side. Dropping it revokes it.
#[derive(Debug)]
pub(crate) struct Grant {
    word: Arc<AtomicU64>,
    /// Rounds of upkeep that have seen its write. A clock would also count the time for which the process was stopped.
    pub rounds: u32,
}

/// The connection's side.
#[derive(Debug)]
pub(crate) struct Pass {
    word: Arc<AtomicU64>,
    last: u64,
}

impl Grant {
    /// A grant under which the write with this number runs.
    pub fn begin(number: u64) -> (Grant, Pass) {
        let word = Arc::new(AtomicU64::new(number));
        (Grant { word: Arc::clone(&word), rounds: 0 }, Pass { word, last: number })
    }

    /// Returns the number of the write that is still running, if any.
    pub fn revoke(&self) -> Option<u64> {
        Some(self.word.fetch_or(REVOKED, AcqRel) & !REVOKED).filter(|number| *number != 0)
    }

    #[inline]
    pub fn end_write(&self) {
        self.word.store(self.word.load(Acquire) & REVOKED, Release);
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.revoke();
    }
}

impl Pass {
    /// False if the table has to decide. It also does for a number that may have run.
    #[inline]
    pub fn begin(&mut self, number: u64) -> bool {
        let begins =
            number > self.last && self.word.compare_exchange(0, number, AcqRel, Acquire).is_ok();
        self.last = self.last.max(number);
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::Grant;

    #[test]
    fn a_pass_begins_one_new_write_at_a_time_until_its_grant_ends() {
        let (grant, mut pass) = Grant::begin(1);
        assert!(!pass.begin(2));
        grant.end_write();
        assert!(!pass.begin(1) && pass.begin(3));
        assert_eq!(grant.revoke(), Some(3));
        grant.end_write();
        assert!(!pass.begin(4) && grant.revoke().is_none());

        let (grant, mut pass) = Grant::begin(1);
        grant.end_write();
        drop(grant);
        assert!(!pass.begin(2));
    }
}
