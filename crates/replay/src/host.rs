//! What replay asks of the node.

use crate::{Message, RouterMarks};
use replication::Log;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// All methods but [`Host::if_writable`] may be called under the table's lock.
pub trait Host {
    /// The log that carries the records.
    fn log(&self) -> &Log;
    /// Wakes the log's readers.
    fn log_grew(&self);
    /// `replay-pubsub-backlog`
    fn ring_bytes(&self) -> usize;
    /// Whether the node follows a master.
    fn is_replica(&self) -> bool;
    /// Whether it is in sync mode.
    fn is_sync(&self) -> bool;
    /// Whether it belongs to a group with shards.
    fn is_shard(&self) -> bool;
    /// Whether it serves a slot of that group.
    fn has_slots(&self) -> bool;
    /// The time.
    fn now(&self) -> stdx::MonoMs;
    /// A random number from 1 to 2^60.
    fn new_id(&self) -> u64;
    /// Whether it is a master that routers can resume on.
    fn is_serving(&self) -> bool;
    /// Whether a pause keeps the log from growing.
    fn is_paused(&self) -> bool;
    /// Runs `work` under a free stripe, if there is one and the node takes writes now.
    fn if_writable(&self, work: impl FnOnce());
    /// Whether this user exists.
    fn has_user(&self, name: &[u8]) -> bool;
    /// An open connection.
    fn client(&self, id: u64) -> Option<Arc<dyn Client>>;
    /// Sends a message, with its position, to the listening connections that subscribe to it.
    fn deliver(&self, position: u64, message: Message<'_>);
    /// Sends an encoded push.
    fn push(&self, client: &dyn Client, bytes: Vec<u8>);
    /// Closes a connection after its output.
    fn close(&self, client: &dyn Client);
}

/// A router's connection, as any thread sees it.
pub trait Client: Send + Sync {
    /// The client ID.
    fn id(&self) -> u64;
    /// The worker that owns it.
    fn worker(&self) -> usize;
    /// Its part in replay.
    fn marks(&self) -> &RouterMarks;
    /// Whether it has a subscription.
    fn is_subscribed(&self) -> bool;
    /// Whether it was killed.
    fn is_killed(&self) -> bool;
}

/// Why a node has closed a router's connection on purpose.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dismissal {
    /// As by CLIENT KILL, which is meant for the client on all its shards.
    Killed,
    /// As by the idle timeout, which says nothing about the client's other connections.
    Closed,
}

impl dyn Client + '_ {
    pub(crate) fn dismissal(&self) -> Option<Dismissal> {
        if self.marks().is_interrupted.load(Relaxed) {
            None
        } else if self.is_killed() {
            Some(Dismissal::Killed)
        } else {
            self.marks().is_dismissed.load(Relaxed).then_some(Dismissal::Closed)
        }
    }
}
