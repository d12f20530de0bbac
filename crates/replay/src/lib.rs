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

mod grant;
mod host;
mod messages;
mod numbering;
mod quotes;
mod record;
mod routers;
mod scripts;
mod sessions;
mod shares;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod upkeep;
mod watch;
mod write;

pub use host::{Client, Dismissal, Host};
pub use messages::{Message, Place, Start, encode_event, wrap};
pub use numbering::{Ending, Numbering, Slip, WOULD_BLOCK, escape_script_error, is_refusal};
pub use quotes::{QUOTED_BYTES_MIN, Quote, Text, copied, template_in};
pub use routers::{Predecessor, Roster, Routers, UNNAMED, WAIT_MS};
pub use scripts::{SCRIPTS_AUX, ScriptChange};
pub use sessions::Resumed;
pub use stream::{Arrivals, EXEC, MULTI, is_record, plain_write, record_ahead};
pub use watch::{ChangeIndex, WatchMark, has_changed};
pub use write::{PendingReplies, Permit};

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
pub const TABLE_CAPA: &str = "replay-table";
/// Sentinels publish here on any node, so its messages have no position.
pub const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";
/// How many deliberately closed router connections are remembered.
const DISMISSED_MAX: usize = 1 << 16;

/// A safeguard that a test removes, to show that its checker notices. Release builds ignore it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Earlier attempts may still write.
    NoFence = 1,
    /// Replies are stored on the master alone.
    NoRecord,
    /// No watch is restored.
    NoWatch,
    /// A watch is restored without a search of the log.
    NoWatchSearch,
    /// Scripts are not logged.
    NoScripts,
    /// Keyspace events are not logged.
    NoEvents,
    /// Clients get new IDs.
    NoClientId,
    /// A restored connection does not flush the cache that it redirects to.
    NoInvalidation,
}

impl std::str::FromStr for Flaw {
    type Err = &'static str;

    /// Takes the name of the safeguard.
    fn from_str(name: &str) -> Result<Flaw, Self::Err> {
        Ok(match name {
            "fence" => Flaw::NoFence,
            "record" => Flaw::NoRecord,
            "watch" => Flaw::NoWatch,
            "watch-search" => Flaw::NoWatchSearch,
            "scripts" => Flaw::NoScripts,
            "events" => Flaw::NoEvents,
            "client-id" => Flaw::NoClientId,
            "invalidation" => Flaw::NoInvalidation,
            _ => return Err("no such safeguard"),
        })
    }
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
    /// One of its subscriptions has been able to match keyspace events.
    hears_events: AtomicBool,
    is_dismissed: AtomicBool,
    is_interrupted: AtomicBool,
}

impl RouterMarks {
    /// The node closes the connection on purpose, so the router has to close its client.
    pub fn dismiss(&self) {
        self.is_dismissed.store(true, Relaxed);
    }

    /// The connection ends through no fault of its client, which the router keeps.
    pub fn interrupt(&self) {
        self.is_interrupted.store(true, Relaxed);
    }

    /// Begins or ends to withhold the messages that pass through the ring.
    pub fn set_subscriber(&self, is_subscriber: bool) {
        self.is_subscriber.store(is_subscriber, Relaxed);
    }

    /// Whether it gets logged messages only from the ring.
    #[inline]
    pub fn is_subscriber(&self) -> bool {
        self.is_subscriber.load(Relaxed)
    }

    /// Whether it has caught up with the ring.
    #[inline]
    pub fn is_listening(&self) -> bool {
        self.is_listening.load(Relaxed)
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct Replay {
    /// The routers that have clients here, or had them on the former master.
    pub routers: Routers,
    /// What the log says of the keys whose watches are being restored.
    pub changes: ChangeIndex,
    table: Mutex<Table>,
    /// These three mirror the table, so that a node without routers never takes its lock.
    is_in_use: AtomicBool,
    has_ring: AtomicBool,
    logs_events: AtomicBool,
    /// Monotonic milliseconds.
    next_upkeep: AtomicU64,
    /// By client ID, oldest first.
    dismissed: Mutex<VecDeque<(u64, Dismissal)>>,
    flaw: AtomicU8,
}

impl Replay {
    fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    /// Whether a router has used this node's group.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Acquire)
    }

    /// Whether sessions may be missing, because the table is no copy of a master's.
    pub fn lacks_table(&self) -> bool {
        !self.lock().is_complete
    }

    /// See [`Flaw`].
    #[doc(hidden)]
    pub fn set_flaw(&self, flaw: Flaw) {
        self.flaw.store(flaw as u8, Relaxed);
    }

    /// See [`Flaw`].
    #[doc(hidden)]
    pub fn has_flaw(&self, flaw: Flaw) -> bool {
        cfg!(debug_assertions) && self.flaw.load(Relaxed) == flaw as u8
    }

    /// Call it after a change that may have replaced the table or the ring.
    fn publish(&self, table: &Table) {
        self.is_in_use.store(table.is_complete || !table.sessions.is_empty(), Release);
        self.has_ring.store(table.ring.id != 0, Release);
        self.logs_events.store(table.ring.takes_events(), Release);
    }

    /// Drops the table, because the data no longer matches it.
    pub fn forget(&self, host: &impl Host) {
        self.install(host, None);
    }

    /// Replaces the table with the one from a master's snapshot.
    pub fn install(&self, host: &impl Host, aux: Option<&[u8]>) {
        self.routers.apply(None);
        let mut table = self.lock();
        table.clear();
        if let Some(image) = aux.and_then(|aux| aux.strip_prefix(b"\0")) {
            table.apply(image, host.ring_bytes());
            table.ring.stamp(host);
        }
        table.interrupt_listeners(host);
        self.publish(&table);
    }

    /// Calls `mark`, and returns the value for [`AUX`] that matches the log at that moment. All stripes are held.
    pub fn copy_at<T>(&self, mark: impl FnOnce() -> T) -> (T, Option<Vec<u8>>) {
        self.routers.owe_record();
        let table = self.lock();
        // The zero byte keeps file checkers from printing the value.
        (mark(), table.is_complete.then(|| [&[0], &table.image()[..]].concat()))
    }

    /// A replica without the table has continued from the backlog. It gets a copy before it can catch up. All stripes are held.
    pub fn send_table(&self, host: &impl Host) {
        self.routers.owe_record();
        let mut table = self.lock();
        table.owes_image |= table.is_complete;
        if table.owes_image && !host.is_replica() && !host.is_paused() {
            self.log_image(host, &mut table);
        }
    }

    fn log_image(&self, host: &impl Host, table: &mut Table) {
        let before = host.log().offset();
        append(host, &table.image());
        // A restarted master logs no messages until it has a write or a replica.
        table.owes_image = host.log().wants_stream() && host.log().offset() == before;
        table.is_complete = true;
        self.publish(table);
    }

    /// Logs and applies a record that belongs to no command. The caller has a stripe of a serving master.
    fn log(&self, host: &impl Host, table: &mut Table, record: &Record<'_>) -> Position {
        if !table.is_complete || table.owes_image {
            // Replicas may hold sessions that this master does not know, and would never expire.
            self.log_image(host, table);
        }
        let payload = record.to_vec();
        let position = append(host, &payload);
        table.apply(&payload, host.ring_bytes());
        self.publish(table);
        position
    }

    /// Runs `work` if a record that no router waits for may be logged now.
    fn if_writable(&self, host: &impl Host, work: impl FnOnce(&mut Table)) {
        host.if_writable(|| work(&mut self.lock()));
    }

    /// Logs the roster of routers, if it has changed and the log may grow. `home` is the ID of the router in this process.
    pub fn log_routers(&self, host: &impl Host, home: u64) {
        let (now, is_in_use) = (host.now(), self.is_in_use());
        if self.routers.is_due(home, now, is_in_use) && host.is_sync() && host.log().wants_stream()
        {
            host.if_writable(|| self.routers.log(home, now, is_in_use, |it| _ = append(host, it)));
        }
    }

    /// Whether the group keeps recent messages.
    #[inline]
    pub fn has_ring(&self) -> bool {
        self.has_ring.load(Acquire)
    }

    /// A router's connection has ended.
    pub fn note_closed(&self, client: &dyn Client) {
        if client.marks().is_listening() {
            self.lock().listeners.remove(&client.id());
        }
        if let Some(dismissal) = client.dismissal() {
            let mut dismissed = lock(&self.dismissed);
            if dismissed.len() == DISMISSED_MAX {
                dismissed.pop_front();
            }
            dismissed.push_back((client.id(), dismissal));
        }
    }

    /// `None` unless this connection was closed on purpose.
    pub fn dismissal(&self, host: &impl Host, id: u64) -> Option<Dismissal> {
        let remembered = || Some(lock(&self.dismissed).iter().rfind(|it| it.0 == id)?.1);
        host.client(id).and_then(|client| client.dismissal()).or_else(remembered)
    }

    /// Adds the fields of INFO replication, once a router has used the group.
    pub fn info(&self, out: &mut Fields) {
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

/// A record as a part of the log: a PING, which every server accepts, for replicas alone.
fn part(command: &[u8]) -> Part<'_> {
    Part { db: None, commands: command, count: 1, targets: Targets::REPLICAS }
}

fn append(host: &impl Host, payload: &[u8]) -> Position {
    if !host.log().wants_stream() {
        return host.log().position();
    }
    let mut command = Vec::new();
    record::carry(&mut command, payload);
    let position = host.log().append(&AppendRecord::new(&[part(&command)]));
    host.log_grew();
    position
}

/// A thread that panicked while it held a lock has aborted the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Applies arbitrary bytes as each kind of record, as a copy of the table and as a watch, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(data: &[u8]) {
    routers::fuzz(data);
    scripts::fuzz(data);
    stream::fuzz(data);
    quotes::fuzz(data);
    watch::fuzz(data);
    let mut table = Table::default();
    for payload in data.split(|byte| *byte == b';') {
        table.apply(&[record::MAGIC, payload].concat(), 1 << 10);
    }
    let (image, mut copy) = (table.image(), Table::default());
    copy.apply(&image, 1 << 10);
    assert_eq!((copy.image(), copy.reply_bytes), (image, table.reply_bytes));
}
