//! What a node keeps so that a router can run each request exactly once, and resume a subscriber where it was.
//!
//! A router numbers the commands of a *session*. A command with an effect logs its reply, and all earlier replies that the router
//! may lack, in the record of that effect. So every node that holds the effect holds the replies, and a command after the last
//! stored reply has had no effect. `docs/internals/replay.md` describes the protocol.
//!
//! Invariants:
//!
//! 1. If the table has a session, it has applied every record of that session in this node's log. A node that cannot be sure drops
//!    the table, and only `ROUTER OPEN` or a copy of the master's table creates a session.
//! 2. A record is appended and applied under the table's lock. On a master a stripe is held too, so the role stays.
//! 3. A numbered write runs only in the session's latest attempt, and no resume is answered while one runs.
//!
//! Lock order: stripes, the table, then the log, the subscriptions or the gate.

mod command;
mod messages;
mod numbering;
mod record;
mod shares;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod upkeep;

pub(crate) use command::run as run_command;
pub(crate) use messages::{is_numbered_message, tell_position, wrap};
pub(crate) use numbering::{Numbering, Slip, may_write, whole};
pub(crate) use stream::{Arrivals, MULTI, is_record, plain_write};

use crate::{ClientInfo, Node, lock};
use keyspace::Held;
use record::Record;
use replication::{AppendRecord, Part, Position, Targets};
use resp::info::Fields;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Mutex, MutexGuard};
use table::Table;

/// The RDB field that carries the table in a full sync.
pub const AUX: &[u8] = b"redoubt-replay";
/// With this capability a replica asks for the table after a partial sync.
pub(crate) const TABLE_CAPA: &str = "replay-table";
/// How many deliberately closed router connections are remembered.
const DISMISSED_MAX: usize = 1 << 16;

/// A safeguard that the simulator removes, to show that its checker notices. Release builds ignore it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Earlier attempts may still write.
    NoFence = 1,
    /// Replies are stored on the master alone.
    NoRecord,
}

/// What other threads need to know about a router's connection.
#[derive(Debug, Default)]
pub struct RouterMarks {
    /// The session that it uses, or 0.
    session: AtomicU64,
    /// It gets logged messages only from the ring, with their numbers.
    is_subscriber: AtomicBool,
    /// It has caught up with the ring.
    is_listening: AtomicBool,
    is_dismissed: AtomicBool,
    is_interrupted: AtomicBool,
}

impl RouterMarks {
    /// The node closes the connection on purpose, so the router has to close its client.
    pub fn dismiss(&self) {
        self.is_dismissed.store(true, Relaxed);
    }

    /// The connection ends through no fault of its client, which the router keeps.
    pub(crate) fn interrupt(&self) {
        self.is_interrupted.store(true, Relaxed);
    }

    pub(crate) fn is_subscriber(&self) -> bool {
        self.is_subscriber.load(Relaxed)
    }

    pub(crate) fn is_listening(&self) -> bool {
        self.is_listening.load(Relaxed)
    }
}

fn is_dismissed(client: &ClientInfo) -> bool {
    (client.killed.load(Relaxed) || client.router.is_dismissed.load(Relaxed))
        && !client.router.is_interrupted.load(Relaxed)
}

/// See the module's documentation.
#[derive(Default)]
pub struct Replay {
    table: Mutex<Table>,
    /// These two mirror the table, so that a node without routers never takes its lock.
    is_in_use: AtomicBool,
    has_ring: AtomicBool,
    /// Monotonic milliseconds.
    next_upkeep: AtomicU64,
    /// Client IDs, oldest first.
    dismissed: Mutex<VecDeque<u64>>,
    flaw: AtomicU8,
}

impl Replay {
    fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    /// Whether a router has used this node's group.
    #[inline]
    pub(crate) fn is_in_use(&self) -> bool {
        self.is_in_use.load(Acquire)
    }

    /// Whether sessions may be missing, because the table is no copy of a master's.
    pub(crate) fn lacks_table(&self) -> bool {
        !self.lock().is_complete
    }

    /// See [`Flaw`].
    #[doc(hidden)]
    pub fn set_flaw(&self, flaw: Flaw) {
        self.flaw.store(flaw as u8, Relaxed);
    }

    fn has_flaw(&self, flaw: Flaw) -> bool {
        cfg!(debug_assertions) && self.flaw.load(Relaxed) == flaw as u8
    }

    /// Call it after a change that may have replaced the table or the ring.
    fn publish(&self, table: &Table) {
        self.is_in_use.store(table.is_complete || !table.sessions.is_empty(), Release);
        self.has_ring.store(table.ring.id != 0, Release);
    }

    /// Drops the table, because the data no longer matches it.
    pub fn forget(&self, node: &Node) {
        self.install(node, None);
    }

    /// Replaces the table with the one from a master's snapshot.
    pub fn install(&self, node: &Node, aux: Option<&[u8]>) {
        let mut table = self.lock();
        table.clear();
        if let Some(image) = aux.and_then(|aux| aux.strip_prefix(b"\0")) {
            table.apply(image, ring_bytes(node));
        }
        table.interrupt_listeners(node);
        self.publish(&table);
    }

    /// Calls `mark`, and returns the value for [`AUX`] that matches the log at that moment. All stripes are held.
    pub fn copy_at<T>(&self, mark: impl FnOnce() -> T) -> (T, Option<Vec<u8>>) {
        let table = self.lock();
        // The zero byte keeps file checkers from printing the value.
        (mark(), table.is_complete.then(|| [&[0], &table.image()[..]].concat()))
    }

    /// A replica without the table has continued from the backlog. It gets a copy before it can catch up. All stripes are held.
    pub(crate) fn send_table(&self, node: &Node) {
        let mut table = self.lock();
        table.owes_image |= table.is_complete;
        if table.owes_image && !node.is_replica() && !node.paused(node.now().unix(), true) {
            self.log_image(node, &mut table);
        }
    }

    fn log_image(&self, node: &Node, table: &mut Table) {
        let before = node.log.offset();
        append(node, &table.image());
        // A restarted master logs no messages until it has a write or a replica.
        table.owes_image = node.log.wants_stream() && node.log.offset() == before;
        table.is_complete = true;
        self.publish(table);
    }

    /// Logs and applies a record that belongs to no command. The caller has a stripe of a serving master.
    fn log(&self, node: &Node, table: &mut Table, record: &Record<'_>) -> Position {
        if !table.is_complete || table.owes_image {
            // Replicas may hold sessions that this master does not know, and would never expire.
            self.log_image(node, table);
        }
        let payload = record.to_vec();
        let position = append(node, &payload);
        table.apply(&payload, ring_bytes(node));
        self.publish(table);
        position
    }

    /// A connection has ended.
    pub(crate) fn note_closed(&self, client: &ClientInfo) {
        if client.is_router.load(Relaxed) && is_dismissed(client) {
            let mut dismissed = lock(&self.dismissed);
            if dismissed.len() == DISMISSED_MAX {
                dismissed.pop_front();
            }
            dismissed.push_back(client.id);
        }
    }

    fn has_dismissed(&self, node: &Node, id: u64) -> bool {
        node.clients.get(id).is_some_and(|client| is_dismissed(&client))
            || lock(&self.dismissed).iter().rev().any(|other| *other == id)
    }

    /// Adds the fields of INFO replication, once a router has used the group.
    pub(crate) fn info(&self, out: &mut Fields) {
        if !self.is_in_use() {
            return;
        }
        let table = self.lock();
        out.add("replay_sessions", table.sessions.len() as u64);
        out.add("replay_reply_bytes", table.reply_bytes as u64);
        out.add("replay_pubsub_bytes", table.ring.bytes as u64);
        out.add("replay_resumes", table.counts.resumes);
        out.add("replay_recovered_replies", table.counts.recovered_replies);
        out.add("replay_doubts", table.counts.doubts);
        out.add("replay_refused_sessions", table.counts.refused_sessions);
        out.add("replay_subscriber_resumes", table.counts.subscriber_resumes);
        out.add("replay_subscriber_gaps", table.counts.subscriber_gaps);
    }
}

fn ring_bytes(node: &Node) -> usize {
    node.settings().config.replay_pubsub_backlog as usize
}

/// A record as a part of the log: a PING, which every server accepts, for replicas alone.
fn part(command: &[u8]) -> Part<'_> {
    Part { db: None, commands: command, count: 1, targets: Targets::REPLICAS }
}

fn append(node: &Node, payload: &[u8]) -> Position {
    if !node.log.wants_stream() {
        return node.log.position();
    }
    let mut command = Vec::new();
    record::carry(&mut command, payload);
    let position = node.log.append(&AppendRecord::new(&[part(&command)]));
    node.wake_streams(usize::MAX);
    position
}

/// Any free stripe. Role changes and snapshots take all of them.
fn any_stripe(node: &Node) -> Option<Held<'_>> {
    (0..node.keyspace.stripes()).find_map(|stripe| node.keyspace.try_hold_one(stripe))
}

/// Runs `work` if a record that no router waits for may be logged now.
fn if_writable(node: &Node, work: impl FnOnce(&mut Table)) {
    if let Some(_held) = any_stripe(node)
        && !node.turns_routers_away()
        && node.sync_allows_writes()
        && !node.paused(node.now().unix(), true)
        && !node.persistence.is_loading()
    {
        work(&mut node.replay.lock());
    }
}

/// Applies arbitrary bytes as a record and as a copy of the table, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(data: &[u8]) {
    let mut table = Table::default();
    for payload in data.split(|byte| *byte == b';') {
        table.apply(&[record::MAGIC, payload].concat(), 1 << 10);
    }
    let (image, mut copy) = (table.image(), Table::default());
    copy.apply(&image, 1 << 10);
    assert_eq!((copy.image(), copy.reply_bytes), (image, table.reply_bytes));
}
