//! One client and its links to nodes, as a state machine over bytes and time.
//!
//! ```text
//! input --intake--> queue --send--> links --replies--> queue --deliver--> output
//!                     ^                                  |
//!                     +------------- recover ------------+
//! ```
//!
//! Invariants:
//!
//! 1. Requests are sent and delivered in order. Only links that have finished their setup get any.
//! 2. [`State`] describes the connection as of the last delivered reply. A command that changes it, or may block, ends the queue
//!    until it is delivered. So a new link that restores `State` is ready for the first request in the queue.
//! 3. After a refusal, a lost link or a new master, nothing is sent until nothing is in flight. Then [`crate::replay`] decides, and
//!    the queue proceeds one request at a time.
//! 4. The numbered requests of a lost link stay in flight until [`resume`] knows what became of them.
//!
//! The driver passes in what it has read, calls [`Session::step`], opens and closes sockets to match [`Session::links`], and writes
//! the outputs.

mod blocking;
mod deliver;
mod drain;
mod events;
mod intake;
mod lease;
mod link;
mod outage;
mod queue;
mod replies;
mod resume;
mod scripts;
mod send;
mod setup;
mod state;
mod subscriber;
#[cfg(test)]
mod tests;
mod wait;

pub use drain::Drain;
pub use lease::Replay;
pub use link::Link;

use crate::buffer::Buffer;
use crate::cluster::{Layout, Scope};
use crate::frame;
use crate::stats::Stats;
use keyspace::Database;
use queue::Queue;
use state::State;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use stdx::MonoMs;
use topology::Topology;

/// A buffer of this size applies back-pressure to whatever fills it.
const HIGH_WATER: usize = 256 << 10;
/// The most input that a client may accumulate before it has logged in.
const ANONYMOUS_BYTES_MAX: usize = 1 << 20;
/// A client that leaves after its request has been held for this long has given up on it.
const GIVEN_UP_MS: u64 = 1000;

#[derive(Clone, Debug)]
pub struct Settings {
    pub is_cluster: bool,
    pub splits_transactions: bool,
    pub pins_database_0: bool,
    pub allows_unconfined_scripts: bool,
    pub databases: u16,
    pub hold_timeout_ms: u64,
    pub held_bytes_max: usize,
    pub reply_bytes_max: usize,
    pub replay: Replay,
    pub closes_on_gap: bool,
    pub refuses_sentinels: bool,
    pub is_moving_in: Arc<AtomicBool>,
}

/// What all sessions share.
pub struct Context {
    pub now: MonoMs,
    pub settings: Settings,
    pub topology: Topology,
    pub layout: Layout,
    /// When a node last stopped being a master.
    pub failover_at: Option<MonoMs>,
    pub outages: outage::Outages,
    pub stats: Arc<Stats>,
    pub pool: RefCell<lease::Pool>,
    pub scripts: RefCell<scripts::Scripts>,
}

/// How requests in the queue are sent.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Pace {
    #[default]
    Pipelined,
    /// Not at all, until nothing is in flight.
    Draining,
    /// One at a time, until the queue is empty.
    Serial,
}

#[derive(Default)]
pub struct Session {
    pub input: Buffer,
    pub output: Buffer,
    /// At most one for each node.
    pub links: Vec<Link>,
    /// A line for the log, which the driver takes.
    pub warning: Option<String>,
    /// A node has contradicted the topology. The driver takes this too.
    pub wants_refresh: bool,

    decoder: resp::Decoder,
    queue: Queue,
    state: State,
    pace: Pace,
    /// Protected mode applies to this client.
    is_guarded: bool,
    /// Whether nodes ask for a login; `None` before the first has answered.
    nodes_need_login: Option<bool>,
    /// The input holds no whole request.
    is_starved: bool,
    /// Requests and replies pass through unmatched, and the session ends with its link.
    is_tunnel: bool,
    is_closed: bool,
    /// When the client stopped sending.
    input_ended_at: Option<MonoMs>,
    /// The router is shutting down, and the client still waits for its replies.
    is_stopping: bool,

    last_link_id: u32,
    /// The cluster node for commands without keys.
    home: Option<SocketAddr>,
    /// A master that has closed its link. If it still serves, it meant to disconnect the client.
    closed_by: Option<SocketAddr>,
    /// Links may be needed although no request is waiting.
    needs_restore: bool,
    backoff: send::Backoff,
    /// Since when requests have been held.
    held_since: Option<MonoMs>,
    sent_at: MonoMs,
    wake_at: Option<MonoMs>,

    orphans: Vec<resume::Orphan>,
    broken: Option<Box<resume::Broken>>,
    /// Until then a write waits for the reads before it, whose replies have been too large for the node to keep.
    holds_writes_until: MonoMs,
    /// Present while its subscriptions can be resumed.
    place: Option<subscriber::Place>,
    events: events::Events,
    blocking: blocking::Blocking,
    scripts: scripts::Scripts,
    has_lost_link: bool,
}

impl Session {
    pub fn new(is_guarded: bool) -> Session {
        Session { is_guarded, ..Session::default() }
    }

    /// Does all that is possible now. Returns when to call it again if nothing else happens.
    pub fn step(&mut self, cx: &Context) -> Option<MonoMs> {
        self.wake_at = None;
        self.recall_blocked_write(cx);
        self.is_closed |= self.input_ended_at.is_some()
            && !self.owes_outcome()
            && self.held_since.is_some_and(|since| cx.now.since(since) >= GIVEN_UP_MS)
            && self.queue.next_unsent().is_some();
        while !self.is_closed {
            self.drop_due_links(cx);
            self.resume(cx);
            self.recover(cx);
            self.deliver(cx);
            self.refuse_suspects(cx);
            self.take_requests(cx);
            self.restore(cx);
            self.send(cx);
            if !self.queue.can_deliver() {
                break;
            }
        }
        if self.queue.is_empty() {
            self.held_since = None;
        }
        self.links.iter_mut().for_each(Link::acknowledge);
        self.check_limits(cx);
        if let Some(ended_at) = self.input_ended_at {
            let is_done = self.queue.is_empty() && (self.is_starved || self.input.is_empty());
            // A client that gave up may repeat its requests elsewhere, so held ones must not run later.
            let is_held = self.backoff.is_active(cx.now) || cx.topology.masters().is_empty();
            let is_late = self.is_due(cx, ended_at + cx.settings.hold_timeout_ms);
            let is_waiting = (is_held || self.queue.may_block()) && !self.owes_outcome();
            self.is_closed |= is_done || is_late || is_waiting;
        }
        if self.is_closed {
            self.return_leases(cx);
            let (output, warning) = (std::mem::take(&mut self.output), self.warning.take());
            *self = Session { output, warning, is_closed: true, ..Session::default() };
        }
        self.links.iter().filter_map(Link::deadline).chain(self.wake_at).min()
    }

    /// No more input will come. Like a server, the session still runs what it has received.
    pub fn end_input(&mut self, now: MonoMs) {
        self.input_ended_at.get_or_insert(now);
    }

    /// Only the output remains to be written.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub fn wants_input(&self) -> bool {
        // Many clients write a whole pipeline before they read, so back-pressure in both directions would deadlock.
        self.input.len() < HIGH_WATER || self.is_starved || self.output.len() >= HIGH_WATER
    }

    /// Whether a full output keeps the session from taking requests. It needs a step once that ends.
    pub fn is_congested(&self) -> bool {
        self.output.len() >= HIGH_WATER
            || (self.is_tunnel && self.links.iter().any(|link| link.output.len() >= HIGH_WATER))
    }

    fn held_bytes(&self) -> usize {
        self.input.len() + self.queue.request_bytes() + self.state.bytes()
    }

    fn reply_bytes(&self) -> usize {
        let unparsed: usize = self.links.iter().map(|link| link.input.len()).sum();
        self.output.len() + self.queue.reply_bytes() + unparsed
    }

    /// Bytes of requests and replies that may not have arrived whole.
    pub fn unparsed_bytes(&self) -> usize {
        self.input.len() + self.links.iter().map(|link| link.input.len()).sum::<usize>()
    }

    pub fn buffered_bytes(&self) -> usize {
        let unsent: usize = self.links.iter().map(|link| link.output.len()).sum();
        self.held_bytes() + self.reply_bytes() + unsent
    }

    fn check_limits(&mut self, cx: &Context) {
        if self.is_closed {
            return;
        }
        // Until a node has answered, only a client that reads no replies can pile up input.
        let is_unchecked = self.nodes_need_login.is_none() && self.is_congested();
        if (self.needs_login() || is_unchecked) && self.held_bytes() > ANONYMOUS_BYTES_MAX {
            self.exceed(cx, "limit for clients that have not logged in");
        } else if self.held_bytes() > cx.settings.held_bytes_max {
            self.exceed(cx, "--max-held-bytes");
        } else if self.reply_bytes() > cx.settings.reply_bytes_max {
            self.exceed(cx, "--max-reply-bytes");
        }
    }

    /// Disconnects the client because of a limit. A second call drops the output that it has not read.
    pub fn exceed(&mut self, cx: &Context, limit: &str) {
        if self.is_closed {
            self.output = Buffer::default();
        } else {
            cx.stats.limit_closes.increment();
            self.fail(format!("ERR This connection has exceeded the router's {limit}"));
        }
    }

    /// Disconnects the client. It gets the error unless it would take it to mean that a write which may have run did not.
    fn fail(&mut self, error: String) {
        if !self.is_closed
            && !self.queue.may_have_written()
            && !self.is_streaming()
            && !self.is_tunnel
        {
            self.output.extend(&frame::error_reply(&error));
        }
        self.disconnect(&error);
    }

    fn disconnect(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.is_closed, true) {
            self.warning = Some(format!("disconnected: {reason}"));
        }
    }

    /// Frees the spare memory of an idle session.
    pub fn trim(&mut self) {
        if self.input.is_empty() {
            self.decoder = resp::Decoder::new();
        }
        self.input.trim();
        self.output.trim();
        self.queue.trim();
        self.links.iter_mut().for_each(Link::trim);
    }

    /// Whether `time` has come. If not, the session wakes up then.
    fn is_due(&mut self, cx: &Context, time: MonoMs) -> bool {
        if cx.now < time {
            self.wake_at = Some(self.wake_at.map_or(time, |other| other.min(time)));
        }
        cx.now >= time
    }

    fn needs_login(&self) -> bool {
        self.nodes_need_login == Some(true) && self.state.login.is_none()
    }

    fn is_streaming(&self) -> bool {
        self.links.iter().any(|link| link.is_streaming)
    }

    /// The selected database of a cluster.
    fn database(&self, cx: &Context) -> Database {
        match self.state.database {
            0 if !cx.settings.pins_database_0 => Database::Spread,
            number => Database::Pinned(number),
        }
    }

    fn scope<'a>(&self, cx: &'a Context) -> Scope<'a> {
        Scope {
            topology: &cx.topology,
            database: self.database(cx),
            databases: cx.settings.databases,
            protocol: self.state.protocol,
            allows_unconfined_scripts: cx.settings.allows_unconfined_scripts,
        }
    }
}
