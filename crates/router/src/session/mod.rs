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
//! 1. Requests are sent and delivered in order. A link gets them after its setup; see [`setup`] for the exception.
//! 2. [`State`] describes the connection as of the last delivered reply. A command that changes it, or may block, ends the queue
//!    until it is delivered, unless a replay session keeps what follows from overtaking it. A link on which such a command has run
//!    out of turn is dropped. So a link that has `State` is ready for the first request in the queue.
//!    Changes of subscriptions follow the rules of [`subscriber`] instead.
//! 3. After a refusal, a lost link or a new master, nothing is sent until nothing is in flight. Then [`crate::replay`] decides, and
//!    the queue proceeds one request at a time.
//! 4. The numbered requests of a lost link stay in flight until [`resume`] knows what became of them.
//!
//! The driver passes in what it has read, calls [`Session::step`], opens and closes sockets to match [`Session::links`], and writes
//! the outputs.

mod barrier;
mod blocking;
mod deliver;
mod drain;
mod ending;
mod identity;
mod intake;
mod invariants;
mod lease;
mod link;
mod outage;
mod queue;
mod replies;
mod resume;
mod scripts;
mod send;
mod setup;
mod shape;
mod source;
mod stage;
mod state;
mod subscriber;
mod subscribing;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tunnel;
mod wait;
mod watch;

pub use drain::Drain;
pub use ending::End;
pub use lease::Replay;
pub use link::Link;
pub use shape::Shape;

use crate::buffer::Buffer;
use crate::cluster::{Layout, Scope};
use crate::frame;
use crate::stats::Stats;
use ending::Halt;
use keyspace::Database;
use queue::Queue;
use state::State;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;
use topology::Topology;

/// A buffer of this size applies back-pressure to whatever fills it.
const HIGH_WATER: usize = 256 << 10;
/// The most input that a client may accumulate before it has logged in.
const ANONYMOUS_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug)]
pub struct Settings {
    pub shape: Shape,
    pub splits_transactions: bool,
    pub pins_database_0: bool,
    pub allows_unconfined_scripts: bool,
    pub databases: u16,
    pub hold_timeout_ms: u64,
    pub held_bytes_max: usize,
    pub reply_bytes_max: usize,
    pub replay: Replay,
    pub refuses_sentinels: bool,
    pub logs_in_by_certificate: bool,
    /// The client and Sentinel ports of the machine that this router is part of.
    pub machine_ports: Option<[u16; 2]>,
    pub is_moving_in: Arc<AtomicBool>,
}

/// What the sessions of all event loops share.
#[derive(Default)]
pub struct Common {
    pool: Mutex<lease::Pool>,
    scripts: Mutex<scripts::Store>,
    precedence: Arc<subscriber::Precedence>,
}

/// What the sessions of one event loop share.
pub struct Context {
    pub now: MonoMs,
    pub settings: Settings,
    pub topology: Topology,
    pub layout: Layout,
    /// When a node last stopped being a master.
    pub failover_at: Option<MonoMs>,
    /// How often the owners of slots have changed. All event loops count alike.
    pub owner_changes: u64,
    pub outages: outage::Outages,
    pub stats: Arc<Stats>,
    pub common: Arc<Common>,
    /// Memory that large requests and replies may take for the sake of speed.
    pub spare_bytes: usize,
}

impl Context {
    /// How many bytes of one client's requests may wait for their replies.
    fn window_bytes(&self) -> usize {
        let is_short = self.stats.buffered_bytes.get() > 2 * self.spare_bytes as u64;
        let spare = if is_short { 0 } else { self.spare_bytes / 2 };
        spare.min(self.settings.held_bytes_max / 4).max(HIGH_WATER)
    }
}

/// The earliest time that a part of the session waits for. Each step sets it anew.
#[derive(Default)]
struct Alarm(Option<MonoMs>);

impl Alarm {
    /// Whether `time` has come. If not, the session wakes up then.
    fn is_due(&mut self, cx: &Context, time: MonoMs) -> bool {
        if cx.now < time {
            self.0 = Some(self.0.map_or(time, |other| other.min(time)));
        }
        cx.now >= time
    }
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
    /// The end of the pipelined requests that change the state.
    state_settled_at: usize,
    pace: Pace,
    /// Protected mode applies to this client.
    is_guarded: bool,
    connected_at: Option<MonoMs>,
    /// Whether nodes ask for a login; `None` before the first has answered.
    nodes_need_login: Option<bool>,
    /// The input holds no whole request.
    is_starved: bool,
    /// Requests and replies pass through unmatched, and the session ends with its link.
    is_tunnel: bool,
    /// The node has yet to answer the command that began the tunnel.
    is_tunnel_pending: bool,
    is_closed: bool,
    /// When the client stopped sending.
    input_ended_at: Option<MonoMs>,
    /// The router is shutting down, and the client still waits for its replies.
    is_stopping: bool,
    halted: Option<Halt>,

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
    /// When the requests were sent that a failure or refusal has interrupted, until the first has its reply.
    interrupted_since: Option<MonoMs>,
    sent_at: MonoMs,
    alarm: Alarm,

    orphans: Vec<resume::Orphan>,
    /// At most one for each node.
    broken: Vec<resume::Broken>,
    /// Until then a write waits for the reads before it, whose replies have been too large for the node to keep.
    holds_writes_until: MonoMs,
    /// The input has a change of subscriptions, which waits for earlier replies.
    has_waiting_change: bool,
    scout: Option<Box<intake::scout::Scout>>,
    blocking: blocking::Blocking,
    sharing: barrier::Sharing,
    scripts: scripts::Scripts,
    identity: identity::Identity,
    has_lost_link: bool,
    /// See [`Session::begin_return`].
    must_return: bool,
    /// The last one that it has complied with.
    stage: Option<Arc<topology::Stage>>,
}

impl Session {
    pub fn new(is_guarded: bool) -> Session {
        Session { is_guarded, ..Session::default() }
    }

    /// The same for a client that has just connected. Nodes are told its age.
    pub fn connected(self, now: MonoMs) -> Session {
        Session { connected_at: Some(now), ..self }
    }

    /// Does all that is possible now. Returns when to call it again if nothing else happens.
    pub fn step(&mut self, cx: &Context) -> Option<MonoMs> {
        self.alarm = Alarm::default();
        if self.input_ended_at.is_some() {
            self.give_up_held_requests(cx);
        }
        while !self.is_closed {
            self.drop_due_links(cx);
            self.resume(cx);
            if self.halted.is_some() {
                self.deliver(cx);
                break;
            }
            self.recover(cx);
            self.deliver(cx);
            self.refuse_suspects(cx);
            self.take_requests(cx);
            self.restore(cx);
            self.advance_subscriber(cx);
            self.restore_watch(cx);
            self.send(cx);
            if !self.queue.can_deliver() {
                break;
            }
        }
        if self.queue.is_empty() {
            (self.held_since, self.interrupted_since) = (None, None);
        }
        let reads_ahead = self.reads_ahead();
        for link in self.links.iter_mut().filter(|_| !self.is_tunnel) {
            link.acknowledge();
            link.report_unread(self.output.len(), reads_ahead);
        }
        self.check_limits(cx);
        self.follow_stage(cx);
        if let Some(ended_at) = self.input_ended_at {
            self.wind_down(cx, ended_at);
        }
        if self.is_closed {
            self.links.iter_mut().for_each(|link| link.return_lease(cx, &self.queue));
            self.orphans.drain(..).for_each(|orphan| lease::Pool::put(cx, orphan.lease));
            let (output, warning) = (std::mem::take(&mut self.output), self.warning.take());
            *self = Session { output, warning, is_closed: true, ..Session::default() };
        }
        if cfg!(debug_assertions) {
            self.invariants();
        }
        self.links.iter().filter_map(Link::deadline).chain(self.alarm.0).min()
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
        self.output.len()
            + self.queue.reply_bytes()
            + unparsed
            + self.state.subscriber.message_bytes()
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

    /// Disconnects the client because of a limit: after the requests in flight, unless replies are what takes the memory. Further
    /// calls close it at once, and then drop the output that it has not read.
    pub fn exceed(&mut self, cx: &Context, limit: &str) {
        if self.is_closed {
            self.output = Buffer::default();
            return;
        }
        if !matches!(self.halted, Some(Halt::Fail(_))) {
            cx.stats.limit_closes.increment();
        }
        let error = format!("ERR This connection has exceeded the router's {limit}");
        match self.halted.is_none() && self.held_bytes() > self.reply_bytes() {
            true => self.halt(cx, Halt::Fail(error)),
            false => self.fail(error),
        }
    }

    /// Gives an idle client a link, so that its master lists it and applies `timeout`. True if the session needs a step.
    pub fn attach(&mut self, cx: &Context) -> bool {
        // A health check that only the router answers must not depend on a node.
        let is_local = self.nodes_need_login.is_none() && self.queue.numbers().end > 0;
        self.links.is_empty()
            && !(is_local || self.is_closed || self.input_ended_at.is_some())
            && cx.topology.live_masters().next().is_some()
            && self.link_for(cx, None).is_some()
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
            (self.decoder, self.scout) = (resp::Decoder::new(), None);
        }
        self.input.trim();
        self.output.trim();
        self.queue.trim();
        self.state.subscriber.trim();
        self.links.iter_mut().for_each(Link::trim);
    }

    /// Whether `time` has come. If not, the session wakes up then.
    fn is_due(&mut self, cx: &Context, time: MonoMs) -> bool {
        self.alarm.is_due(cx, time)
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
            number if cx.settings.shape.spreads(number) => Database::Spread,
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
            splits_writes: cx.settings.splits_transactions,
            has_shards: cx.settings.shape.has_shards(),
            owner_changes: cx.owner_changes,
        }
    }
}
