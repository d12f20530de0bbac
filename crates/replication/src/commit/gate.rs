//! The watermarks, the release rule and the wake-up protocol.
//!
//! No wake-up is lost: a waiter registers, fences and checks again; whoever moves a watermark fences and then looks for
//! waiters. At least one of them sees the other.

use super::sync::atomic::Ordering::{AcqRel, Acquire, Release, SeqCst};
use super::sync::atomic::{AtomicBool, AtomicU64, fence};
use super::sync::{Mutex, MutexGuard};
use super::{Dependency, Local, Policy, Progress, Replicas, Watermarks};
use crate::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};

/// The commit state of one node, shared by its threads.
#[derive(Debug, Default)]
pub struct Commit {
    written: AtomicU64,
    fsynced: AtomicU64,
    committed: AtomicU64,
    aof_complete: AtomicBool,
    disk_failed: AtomicBool,
    replicas: Arc<Watermarks>,
    /// One bit for each worker with gated output. That output is too frequent to be registered piece by piece.
    workers: AtomicU64,
    /// Blocked clients by policy, in log order. No queue is empty.
    waiters: Mutex<BTreeMap<Policy, BTreeSet<(Position, u64)>>>,
    has_waiters: AtomicBool,
    /// Outstanding tickets, ascending. The first ticket is 1.
    tickets: Mutex<Vec<u64>>,
    last_ticket: AtomicU64,
    /// All tickets up to this one are returned.
    returned: AtomicU64,
    /// Some output waits for a ticket. Both sides swap it, which orders their accesses to `returned`.
    ticket_awaited: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Commit {
    /// The state of a node without an AOF or replicas.
    pub fn without_aof() -> Commit {
        Commit { committed: AtomicU64::new(u64::MAX), ..Commit::default() }
    }

    /// The release rule. Inlined, so that a constant policy costs only its own comparison.
    #[inline(always)]
    pub fn check(&self, policy: Policy, position: Position) -> Progress {
        let (aof, offset) = (position.file_position(), position.stream_offset());
        let local = match policy.local {
            None => true,
            Some(Local::Committed) => aof <= self.committed(),
            Some(Local::Readable) => aof <= self.committed() || self.disk_failed.load(Acquire),
            Some(Local::Fsynced) => {
                aof <= self.fsynced.load(Acquire) && self.aof_complete.load(Acquire)
            }
        };
        let (replicas, wanted) = match policy.replicas {
            None => (0, 0),
            Some(Replicas::Applied(wanted)) => (self.replicas.count_acked(offset), wanted),
            Some(Replicas::Fsynced(wanted)) => (self.replicas.count_fsynced(offset), wanted),
        };
        Progress { released: local && replicas >= wanted, replicas }
    }

    /// Whether a reply or push may leave. A returned ticket in `needs` is replaced by `log_end`, the log's AOF position.
    #[inline]
    pub fn releases(&self, needs: &mut Dependency, log_end: impl FnOnce() -> u64) -> bool {
        if needs.ticket != 0 {
            if !self.poll_ticket(needs.ticket) {
                return false;
            }
            (needs.read, needs.ticket) = (needs.read.max(log_end()), 0);
        }
        self.check(Policy::WRITE, Position::in_aof(needs.write)).released
            && self.check(Policy::READ, Position::in_aof(needs.read)).released
    }

    /// The replicas' watermarks, which [`MasterSide`](crate::MasterSide) moves.
    pub fn replicas(&self) -> &Arc<Watermarks> {
        &self.replicas
    }

    /// The position up to which the AOF is written, fsynced or not.
    #[inline]
    pub fn written(&self) -> u64 {
        self.written.load(SeqCst)
    }

    /// The position up to which writes may be acknowledged.
    #[inline]
    pub fn committed(&self) -> u64 {
        self.committed.load(SeqCst)
    }

    /// Moves the written watermark, and the committed one too if `commits`.
    pub fn set_written(&self, position: u64, commits: bool) {
        self.advance(&self.written, position, commits);
    }

    /// Moves the fsynced watermark, and the committed one too if `commits`.
    pub fn set_fsynced(&self, position: u64, commits: bool) {
        self.advance(&self.fsynced, position, commits);
    }

    fn advance(&self, watermark: &AtomicU64, position: u64, commits: bool) {
        watermark.store(position, SeqCst);
        if commits && self.aof_complete.load(Acquire) {
            self.committed.store(position, SeqCst);
        }
    }

    /// Records whether the AOF is on and has its base. Call [`Commit::align`] afterwards.
    pub fn set_aof_complete(&self, complete: bool) {
        self.aof_complete.store(complete, Release);
    }

    /// Records whether writing the AOF fails.
    pub fn set_disk_failed(&self, failed: bool) {
        self.disk_failed.store(failed, Release);
    }

    /// Recomputes the committed watermark after a change of settings; true if it moved. A call that races with an AOF
    /// write may leave it too low, so the AOF thread repeats the call under the writer lock.
    pub fn align(&self, fsync_always: bool) -> bool {
        let (old, fsynced) = (self.committed(), self.fsynced.load(Acquire));
        let new = match (self.aof_complete.load(Acquire), fsync_always) {
            (false, _) => u64::MAX,
            (true, false) => self.written(),
            (true, true) if old == u64::MAX => fsynced,
            (true, true) => old.max(fsynced),
        };
        if new != old {
            self.committed.store(new, SeqCst);
        }
        new != old
    }

    /// Registers a worker for one wake-up. It must check its gated output again before it sleeps.
    pub fn register_worker(&self, worker: usize) {
        self.workers.fetch_or(1 << worker.min(63), SeqCst);
        fence(SeqCst);
    }

    /// Unregisters and returns the workers to wake after a watermark has moved.
    pub fn take_workers(&self) -> impl Iterator<Item = usize> {
        fence(SeqCst);
        let bits = if self.workers.load(SeqCst) == 0 { 0 } else { self.workers.swap(0, SeqCst) };
        (0..(u64::BITS - bits.leading_zeros()) as usize)
            .filter(move |worker| bits >> worker & 1 == 1)
    }

    /// Registers a blocked client. The caller must then call [`Commit::take_released`].
    pub fn add_waiter(&self, id: u64, policy: Policy, position: Position) {
        let mut waiters = lock(&self.waiters);
        waiters.entry(policy).or_default().insert((position, id));
        self.has_waiters.store(true, Release);
    }

    /// Unregisters a blocked client if it is still registered.
    pub fn remove_waiter(&self, id: u64, policy: Policy, position: Position) {
        let mut waiters = lock(&self.waiters);
        if waiters
            .get_mut(&policy)
            .is_some_and(|queue| queue.remove(&(position, id)) && queue.is_empty())
        {
            waiters.remove(&policy);
        }
    }

    /// Unregisters and returns the clients whose policy is met. With `aof_off` it also returns, as not released, those
    /// that wait for the local AOF. Each queue is read only up to its first client that must wait on.
    pub fn take_released(&self, aof_off: impl FnOnce() -> bool) -> Vec<(u64, Progress)> {
        fence(SeqCst);
        let mut done = Vec::new();
        if !self.has_waiters.load(Acquire) {
            return done;
        }
        let mut waiters = lock(&self.waiters);
        let aof_off = aof_off();
        waiters.retain(|&policy, queue| {
            let hopeless = aof_off && policy.local == Some(Local::Fsynced);
            while let Some(&(position, id)) = queue.first() {
                let progress = self.check(policy, position);
                if !progress.released && !hopeless {
                    return true;
                }
                queue.pop_first();
                done.push((id, progress));
            }
            false
        });
        self.has_waiters.store(!waiters.is_empty(), Release);
        done
    }

    /// Issues a ticket to a command that is about to push before its record is on the log.
    pub fn issue_ticket(&self) -> u64 {
        let mut tickets = lock(&self.tickets);
        let ticket = self.last_ticket.fetch_add(1, SeqCst) + 1;
        tickets.push(ticket);
        ticket
    }

    /// Returns a ticket after the record was appended. True if the registered workers must be woken.
    pub fn return_ticket(&self, ticket: u64) -> bool {
        let mut tickets = lock(&self.tickets);
        tickets.retain(|other| *other != ticket);
        let returned =
            tickets.first().map_or_else(|| self.last_ticket.load(SeqCst), |oldest| oldest - 1);
        self.returned.store(returned, Release);
        self.ticket_awaited.swap(false, AcqRel)
    }

    /// What a push that has just arrived depends on. `log_end` is as in [`Commit::releases`].
    pub fn push_dependency(&self, log_end: impl FnOnce() -> u64) -> Dependency {
        let last = self.last_ticket.load(SeqCst);
        let ticket = if self.poll_ticket(last) { 0 } else { last };
        Dependency { read: log_end(), ticket, ..Dependency::default() }
    }

    /// True if all tickets up to this one are returned; otherwise the next return asks for a wake-up.
    fn poll_ticket(&self, ticket: u64) -> bool {
        ticket <= self.returned.load(Acquire) || {
            self.ticket_awaited.swap(true, AcqRel);
            ticket <= self.returned.load(Acquire)
        }
    }
}
