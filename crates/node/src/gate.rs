//! Replies that wait until the log is durable enough.
//!
//! One place for all policies: a waiter names the log position that its reply depends on and what
//! must have happened to it. WAIT and WAITAOF are such policies. Replies that wait for the disk
//! under `appendfsync always` are too many to be looked at one by one; they wait with their
//! connections, see [`crate::Aof`].

use crate::lock;
use replication::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What must have happened to a position.
#[derive(Clone, Copy, Debug)]
pub struct Durability {
    /// The position.
    pub position: Position,
    /// So many replicas have acknowledged it.
    pub replicas: usize,
    /// On disk: here too if it is true, and on those replicas (WAITAOF). `None`: in memory (WAIT).
    pub on_disk: Option<bool>,
}

/// How far it has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Replicas that have acknowledged, in the sense of the wait.
    pub replicas: usize,
    /// It is on the disk of this node.
    pub local: bool,
}

impl Durability {
    /// Whether that is enough.
    pub fn is_met(&self, progress: Progress) -> bool {
        progress.replicas >= self.replicas && (progress.local || self.on_disk != Some(true))
    }
}

/// The fields of a [`Durability`] but its position.
type Policy = (usize, Option<bool>);

/// Everything that waits: positions and tickets, by policy. Where a position has not come far enough no later one has, so
/// that a look costs no more for thousands who wait.
#[derive(Default)]
pub struct Gate {
    queues: Mutex<BTreeMap<Policy, BTreeSet<(Position, u64)>>>,
    /// Number of queues; none is empty.
    count: AtomicUsize,
}

impl Gate {
    /// Adds the connection that is blocked under this ticket.
    pub fn add(&self, ticket: u64, wants: &Durability) {
        let mut queues = lock(&self.queues);
        queues.entry((wants.replicas, wants.on_disk)).or_default().insert((wants.position, ticket));
        self.count.store(queues.len(), Ordering::Release);
    }

    /// Takes it out again, if it is still there.
    pub fn remove(&self, ticket: u64, wants: &Durability) {
        let (mut queues, policy) = (lock(&self.queues), (wants.replicas, wants.on_disk));
        let Some(queue) = queues.get_mut(&policy) else { return };
        queue.remove(&(wants.position, ticket));
        if queue.is_empty() {
            queues.remove(&policy);
        }
        self.count.store(queues.len(), Ordering::Release);
    }

    /// Takes out those who have waited enough; returns their tickets, with how far things have come.
    pub fn open(
        &self,
        progress: impl Fn(&Durability) -> Progress,
    ) -> Vec<(u64, Durability, Progress)> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut queues = lock(&self.queues);
        let mut done = Vec::new();
        queues.retain(|&(replicas, on_disk), queue| {
            while let Some(&(position, ticket)) = queue.first() {
                let wants = Durability { position, replicas, on_disk };
                let now = progress(&wants);
                if !wants.is_met(now) {
                    return true;
                }
                queue.pop_first();
                done.push((ticket, wants, now));
            }
            false
        });
        self.count.store(queues.len(), Ordering::Release);
        done
    }

    /// Tickets of those who want it on the disk of this node.
    pub fn waiting_for_local_file(&self) -> Vec<u64> {
        if self.is_empty() {
            return Vec::new();
        }
        let queues = lock(&self.queues);
        let local = queues.iter().filter(|((_, on_disk), _)| *on_disk == Some(true));
        local.flat_map(|(_, queue)| queue).map(|(_, ticket)| *ticket).collect()
    }

    /// True if nothing waits.
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::Kit;
    use std::cell::Cell;

    #[test]
    fn a_look_ends_at_the_first_of_each_policy_who_has_to_wait() {
        let mut kit = Kit::default();
        kit.node.log.open_file();
        let positions = [(); 100].map(|()| {
            kit.line("incr n");
            kit.node.log.position()
        });
        // Who came later waits for less.
        let wants = |ticket: usize| Durability {
            position: positions[99 - ticket],
            replicas: 1 + ticket % 2,
            on_disk: None,
        };
        let (gate, looks) = (Gate::default(), Cell::new(0));
        (0..100).for_each(|ticket| gate.add(ticket as u64, &wants(ticket)));
        let open = |acked: usize, replicas| {
            let progress = |wants: &Durability| {
                looks.set(looks.get() + 1);
                let has_it = wants.position <= positions[acked];
                Progress { replicas: if has_it { replicas } else { 0 }, local: false }
            };
            gate.open(progress).into_iter().map(|(ticket, ..)| ticket).collect::<Vec<_>>()
        };
        assert_eq!((open(99, 0), looks.get()), (vec![], 2));
        gate.remove(96, &wants(96));
        assert_eq!((open(5, 1), open(2, 2)), (vec![98, 94], vec![99, 97]));
        assert_eq!(open(99, 2).len(), 95);
        assert!(gate.is_empty());
    }
}
