//! A worker's event loop.
//!
//! Sockets are edge-triggered and registered once for both directions, so that a request and its
//! reply cost one `epoll_wait`, one `read` and one `write` and nothing else. A connection that
//! might have more to read goes to the end of the line instead of being drained at once.

mod arrivals;
mod forward;
mod gate;
mod housekeeping;
mod messages;
mod moves;
mod parking;
pub(super) mod requests;
mod runner;
mod secure;
mod standby;
mod trunks;

use self::moves::Moves;
use self::parking::Parking;
use self::requests::{Ahead, Round};
use self::standby::Standby;
use self::trunks::{AllTrunks, Trunks};
use super::addr;
use super::conn::{Conn, Flush};
use super::gather::Gather;
use super::listen::{self, Listener};
use super::replica::{self, Pumped, ReplicaFeed, SnapshotQueues};
use super::routed::{Aliases, Routed};
use super::stream::Stream;
use node::connection::{BlockedOn, State};
use node::{ClientInfo, Mailbox, Message, Next, Node, ReplicaTask, Session, Worker};
use os::mio::event::Source;
use os::mio::{Events, Interest, Poll, Token};
use os::time::Duration;
use replication::commit::{Dependency, Rounds};
use replication::{ConnId, MasterInput, Position};
use resp::Reply;
use runtime::Instance;
use runtime::balance::{Counted, Policy};
use runtime::tls::Tls;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Token of the waker; connections have their slab index, listeners the numbers from
/// [`LISTENER_BASE`] on.
pub const WAKER: Token = Token(usize::MAX);
const LISTENER_BASE: usize = usize::MAX / 2;
const TRUNK_BASE: usize = usize::MAX / 4;
/// A worker that is close to a channel's source takes it unless it has this many more connections than another.
const NEAR_SURPLUS: usize = 4;

/// Bytes that one read takes.
const READ_BYTES: usize = 64 * 1024;
/// A reply buffer above this is given out before the batch goes on.
const REPLY_FLUSH_BYTES: usize = 256 * 1024;
/// A pipeline that has run for this long yields to the other connections, us.
const SLICE_US: u64 = 2000;
/// Messages to one connection that are put together before they are sent, bytes.
const QUEUE_BYTES: usize = 256 * 1024;
/// Time between two rounds of housekeeping, ms.
const HOUSEKEEPING_MS: u64 = 100;

/// A socket that was accepted for a worker.
pub struct NewConn {
    pub(super) stream: Stream,
    pub(super) peer: Option<SocketAddr>,
    pub(super) local: String,
    pub(super) routed: Option<Box<Routed>>,
}

impl NewConn {
    pub(super) fn new(stream: Stream, peer: Option<SocketAddr>, local: String) -> NewConn {
        NewConn { stream, peer, local, routed: None }
    }
}

/// Ways to give sockets to workers.
pub struct Handover {
    queues: Vec<Mutex<Vec<NewConn>>>,
    loads: Vec<AtomicUsize>,
    moves: Moves,
    trunks: AllTrunks,
    aliases: Arc<Aliases>,
}

impl Handover {
    /// For so many workers.
    pub fn new(workers: usize, policy: Policy) -> Handover {
        Handover {
            queues: (0..workers).map(|_| Mutex::default()).collect(),
            loads: (0..workers).map(|_| AtomicUsize::new(0)).collect(),
            moves: Moves::new(workers, policy),
            trunks: AllTrunks::default(),
            aliases: Arc::default(),
        }
    }

    /// The first so many workers serve from now on; 0 leaves the number to what is measured.
    pub fn set_active(&self, workers: usize) {
        self.moves.force(workers);
    }

    /// The worker for a channel. Each other one than `near` costs a wakeup for each batch of requests.
    pub(super) fn place_near(&self, near: usize) -> usize {
        let (least, load) =
            (self.least_loaded(), |at: usize| self.loads[at].load(Ordering::Relaxed));
        if near < self.moves.active() && load(near) < load(least) + NEAR_SURPLUS {
            near
        } else {
            least
        }
    }

    /// The worker with the fewest connections, of those that serve.
    fn least_loaded(&self) -> usize {
        let load = |worker: &usize| self.loads[*worker].load(Ordering::Relaxed);
        (0..self.moves.active()).min_by_key(load).unwrap_or(0)
    }
}

/// What all workers of a server share.
pub struct Shared {
    /// Its directory, log and end.
    pub instance: Instance,
    /// The node.
    pub node: Arc<Node>,
    /// The process is a container's entry point.
    pub in_container: bool,
    /// Ways to give sockets to workers.
    pub handover: Handover,
    /// What channels in memory borrow from.
    pub pool: Arc<runtime::channel::Pool>,
    /// Snapshots on their way to replicas.
    pub queues: SnapshotQueues,
    /// New listening sockets for the first worker, which take the place of others of their kind
    /// (CONFIG SET port, tls-port, bind).
    pub new_listeners: Mutex<Vec<(listen::Kind, Vec<Listener>)>>,
    /// What it listens on, or is about to.
    pub listening: listen::Listening,
    /// Ways to other servers, for MIGRATE.
    pub migrate_clients: super::migrate::MigrateClients,
    /// Settings of new TLS connections.
    pub tls: Arc<Tls>,
    /// DEBUG SLEEP: no worker runs anything before this monotonic time in microseconds.
    pub sleep_until_us: std::sync::atomic::AtomicU64,
}

impl Shared {
    /// For a node of the caller's instance. It reads the certificates.
    pub fn new(node: Node, in_container: bool, policy: Policy) -> Result<Arc<Shared>, String> {
        let shared = Arc::new(Shared {
            instance: Instance::current(),
            in_container,
            handover: Handover::new(node.base.workers(), policy),
            pool: Arc::default(),
            queues: SnapshotQueues::default(),
            new_listeners: Mutex::default(),
            listening: listen::Listening::default(),
            migrate_clients: Default::default(),
            tls: Arc::new(super::tls::at_start(&node.base.shared_settings().config)?),
            sleep_until_us: Default::default(),
            node: Arc::new(node),
        });
        os::process::retain(shared.clone());
        Ok(shared)
    }

    /// Gives a new connection to a worker, from another thread.
    pub(super) fn hand_over(&self, worker: usize, new: NewConn) {
        self.handover.loads[worker].fetch_add(1, Ordering::Relaxed);
        self.handover.queues[worker].lock().unwrap_or_else(PoisonError::into_inner).push(new);
        // Any message wakes the worker, which then looks at its queue.
        self.node.base.tell_worker(worker, Message::OpenGate);
    }
}

/// A poll for a worker, and the mailbox that wakes it.
pub fn poll_and_mailbox() -> Result<(Poll, Mailbox), String> {
    let (poll, waker) = super::poll_and_waker(WAKER)?;
    // It fails only if the counter is full: then the worker is being woken already.
    Ok((poll, Mailbox::new(Box::new(move || _ = waker.wake()))))
}

/// One worker's loop.
pub struct EventLoop {
    shared: Arc<Shared>,
    poll: Poll,
    worker: Box<Worker>,
    conns: Slab<Conn>,
    /// Slab index by client id.
    by_client: BTreeMap<u64, usize>,
    listeners: Vec<Listener>,
    /// Connections to be read without waiting for an event.
    again: Vec<usize>,
    /// Connections that are not read while a mailbox is full, since they cause pushes.
    yielding: BTreeSet<usize>,
    /// Listeners at which more connections may wait.
    accept_again: Vec<usize>,
    /// Connections whose output is sent at the end of the round.
    unsent: Vec<usize>,
    /// Replicas that have more to be sent.
    pump_again: bool,
    /// When a feed that lets the log collect is due.
    pump_at: Option<stdx::MonoMs>,
    reply_buffer: Vec<u8>,
    ahead: Ahead,
    round: Round,
    next_housekeeping: u64,
    /// `evicted_clients` when this worker has last closed those that are its own.
    evictions_seen: u64,
    parking: Parking,
    /// Connections that the next housekeeping looks at.
    watched: Vec<usize>,
    /// Connections that have a feed: replicas.
    feeds: BTreeSet<usize>,
    /// By listener, the `tcp-keepalive` that all connections in its queue have inherited.
    inherited: Vec<Option<u32>>,
    /// Connections whose replies wait for the append-only file.
    gated: Vec<usize>,
    /// Some of them need not wait any more.
    gate_open: bool,
    /// Some session may have [`Session::is_forwarded`] set.
    is_carrying: bool,
    /// When the present turn of the loop began, monotonic us.
    turn_began_us: u64,
    /// A clock that stands still while this worker is at work, us.
    idle_us: u64,
    /// Belongs to the thread that has the loop.
    counted: Counted,

    /// Number of serving workers that the connections were spread for.
    active_seen: usize,
    /// The busy time of all workers at the last housekeeping.
    busy_seen_us: u64,
    gather: Gather,
    rounds: Rounds,
    trunks: Trunks,
}

impl EventLoop {
    /// A loop for worker `index`, which accepts on `listeners`.
    pub fn new(
        shared: Arc<Shared>,
        poll: Poll,
        mut worker: Worker,
        listeners: Vec<Listener>,
    ) -> std::io::Result<EventLoop> {
        worker.mode = node::Mode::EventLoop;
        let active_seen = shared.handover.moves.active();
        let mut this = EventLoop {
            trunks: Trunks::new(&shared.node, worker.index),
            shared,
            poll,
            worker: Box::new(worker),
            conns: Slab::new(),
            by_client: BTreeMap::new(),
            listeners: Vec::new(),
            again: Vec::new(),
            yielding: BTreeSet::new(),
            accept_again: Vec::new(),
            unsent: Vec::new(),
            pump_again: false,
            pump_at: None,
            reply_buffer: Vec::with_capacity(READ_BYTES),
            ahead: Ahead::default(),
            round: Round::new(),
            next_housekeeping: 0,
            evictions_seen: 0,
            parking: Parking::default(),
            watched: Vec::new(),
            feeds: BTreeSet::new(),
            inherited: Vec::new(),
            gated: Vec::new(),
            gate_open: false,
            is_carrying: false,
            turn_began_us: 0,
            idle_us: 0,
            counted: Counted::default(),
            active_seen,
            busy_seen_us: 0,
            gather: Gather::new(),
            rounds: Rounds::default(),
        };
        this.set_listeners(listeners)?;
        Ok(this)
    }

    fn node(&self) -> Arc<Node> {
        Arc::clone(&self.shared.node)
    }

    /// Starts the events of a connection.
    fn register(&mut self, at: usize) -> std::io::Result<()> {
        if let Stream::Channel(channel) = &mut self.conns[at].stream {
            channel.register(&self.trunks.selector, at);
        }
        self.conns[at].stream.register(self.poll.registry(), Token(at))
    }

    fn set_listeners(&mut self, listeners: Vec<Listener>) -> std::io::Result<()> {
        self.inherited = vec![None; listeners.len()];
        self.listeners = listeners;
        for known in &mut self.listeners {
            let registry = self.poll.registry();
            // It fails for those that are new.
            let _ = match known {
                Listener::Tcp(listener) | Listener::Extra(listener) | Listener::Tls(listener) => {
                    listener.deregister(registry)
                }
                Listener::Unix(listener) => listener.deregister(registry),
            };
        }
        for (at, listener) in self.listeners.iter_mut().enumerate() {
            let token = Token(LISTENER_BASE + at);
            match listener {
                Listener::Tcp(l) | Listener::Extra(l) | Listener::Tls(l) => {
                    l.register(self.poll.registry(), token, Interest::READABLE)?
                }
                Listener::Unix(l) => l.register(self.poll.registry(), token, Interest::READABLE)?,
            }
        }
        Ok(())
    }

    /// Runs until the instance ends.
    pub fn run(mut self) {
        self.tick();
        self.turn_began_us = self.worker.now.mono_us;
        Arc::new(Standby::default()).run(Some(Box::new(self)))
    }

    /// Waits for events and serves them. Parked connections follow, and then [`EventLoop::end_turn`].
    fn begin_turn(&mut self, events: &mut Events) {
        let timeout = self.timeout();
        let wait = |has_messages| {
            self.trunks.selector.sleep(|has_events| {
                self.poll.poll(
                    events,
                    Some(if has_messages || has_events { Duration::ZERO } else { timeout }),
                )
            })
        };
        if let Err(error) = self.shared.node.base.mailbox(self.worker.index).sleep(wait)
            && error.kind() != ErrorKind::Interrupted
        {
            panic!("epoll_wait failed: {error}");
        }
        self.stand_still();
        self.tick();
        self.turn_began_us = self.worker.now.mono_us;
        self.idle_us =
            self.turn_began_us.wrapping_sub(self.worker.stats.cycle_usec.load(Ordering::Relaxed));
        if self.shared.node.base.mailbox(self.worker.index).is_signalled() {
            // Older than what clients have just sent: who learns of a write elsewhere and asks here gets the
            // messages about it first.
            self.take_messages();
        }
        self.run_events(events);
        self.take_messages();
        // After the mailbox is emptied: a message announces these, and no event may follow it.
        self.take_new_conns();
        self.take_moved();
        self.flush_unsent();
        self.housekeeping();
        self.carry_on();
    }

    fn end_turn(&mut self, events: &Events) {
        self.after_round();
        self.flush_unsent();
        self.trunks.selector.flush();
        self.shared.node.help_expiry(self.count_turn());
        os::memory::settle_thread();
        self.let_requests_gather(events);
    }

    /// Counts one turn of the loop; returns for how long it was at work, us.
    fn count_turn(&self) -> u64 {
        let (stats, now_us) = (&self.worker.stats, self.shared.node.base.host.mono_us());
        let took_us = now_us.saturating_sub(self.turn_began_us);
        bump(&stats.cycles, 1);
        bump(&stats.cycle_usec, took_us);
        took_us
    }

    /// See [`Gather`]. Nothing is at hand that could be done meanwhile.
    fn let_requests_gather(&mut self, events: &Events) {
        let served = events.into_iter().count().max(self.trunks.events.len());
        if let Some(pause) = self.gather.pause(self.worker.now.mono_us, served)
            && self.gated.is_empty()
            && !self.timeout().is_zero()
        {
            os::thread::sleep(pause);
        }
    }

    /// Serves what has happened to sockets, and reads on where more may have come.
    fn run_events(&mut self, events: &Events) {
        if !self.yielding.is_empty() && !self.shared.node.base.has_full_mailbox() {
            self.again.extend(std::mem::take(&mut self.yielding));
        }
        let again = std::mem::take(&mut self.again);
        let mut accept = std::mem::take(&mut self.accept_again);
        for event in events {
            match event.token() {
                WAKER => {}
                Token(at) if at >= LISTENER_BASE => {
                    let at = at - LISTENER_BASE;
                    if !accept.contains(&at) {
                        accept.push(at);
                    }
                }
                Token(at) if at >= TRUNK_BASE => self.trunks.note(at - TRUNK_BASE, event),
                Token(at) => {
                    if event.is_writable() {
                        self.on_writable(at);
                    }
                    if event.is_readable() || event.is_read_closed() || event.is_error() {
                        if event.is_read_closed()
                            && let Some(conn) = self.conns.get_mut(at)
                        {
                            conn.is_read_closed = true;
                        }
                        self.on_readable(at);
                    }
                }
            }
        }
        self.serve_channels();
        self.run_round();
        for at in again {
            self.on_readable(at);
        }
        self.run_round();
        // Before anything else that this turn of the loop has to do.
        if self.shared.node.storage.aof.is_written_by_workers() {
            self.settle_gate();
        }
        for at in accept {
            self.accept(at);
        }
    }

    /// How long the loop may sleep.
    fn timeout(&self) -> Duration {
        if !self.again.is_empty()
            || !self.accept_again.is_empty()
            || self.trunks.has_work()
            || self.pump_again
            || (self.gate_open && !self.gated.is_empty())
            || self.shared.node.base.mailbox(self.worker.index).is_signalled()
        {
            return Duration::ZERO;
        }
        // As of the last command: a sleep that is a little too long does no harm.
        let now = self.worker.now;
        let mut ms = self
            .housekeeping_deadline()
            .saturating_sub(now.mono().0)
            .min(self.parking.timeout_ms());
        if let Some(due_at) = self.pump_at {
            ms = ms.min(due_at.0.saturating_sub(now.mono().0));
        }
        if self.rounds.is_holding() {
            ms = ms.min(Rounds::SLEEP_MS_MAX);
        }
        // No wait times out during a busy script.
        if let Some(until) = self.worker.next_timeout()
            && !self.shared.node.scripts.is_busy()
        {
            ms = ms.min((until.0 - now.unix().0).max(0) as u64);
        }
        // Nobody tells when a mailbox has space again.
        Duration::from_millis(if self.yielding.is_empty() { ms } else { ms.min(1) })
    }

    /// DEBUG SLEEP stops every worker.
    fn stand_still(&self) {
        let until = self.shared.sleep_until_us.load(Ordering::Acquire);
        if until != 0 {
            let now = self.shared.node.base.now().mono_us;
            if now < until {
                os::thread::sleep(Duration::from_micros(until - now));
            }
        }
    }

    fn tick(&mut self) {
        self.worker.now = self.shared.node.base.now();
        self.worker.follow_settings(&self.shared.node);
        self.shared.node.note_awake(self.worker.now);
    }

    // ---- connections go ------------------------------------------------------------------

    fn close(&mut self, at: usize) {
        let Some(mut conn) = self.conns.try_remove(at) else { return };
        if conn.becomes_trunk.is_none() {
            conn.stream.send_close_notify();
        }
        if conn.closing {
            conn.session.info.router.dismiss();
        }
        let id = conn.session.id();
        // Closing the socket ends its registration.
        self.by_client.remove(&id);
        self.shared.handover.loads[self.worker.index].fetch_sub(1, Ordering::Relaxed);
        if let Some(feed) = &conn.feed {
            feed.close();
            self.feeds.remove(&at);
        }
        // While the node still knows whose they are: another thread would evict keys for them.
        (conn.input, conn.output) = Default::default();
        // A lent session ends when its runner returns it.
        if !matches!(conn.session.state(), State::Lent) {
            self.end_session(&mut conn.session);
        }
        if let Some(timeout_ms) = conn.becomes_trunk {
            self.accept_trunk(conn.stream, conn.session.info, timeout_ms.get());
        }
    }

    fn end_session(&self, session: &mut Session) {
        let (node, id, now) = (&self.shared.node, session.id(), self.worker.now.mono());
        node.session_ended(session);
        if session.is_replica {
            self.shared.queues.drop_conn(id);
            node.ha().master_input(now, MasterInput::Closed { conn: ConnId(id) }, None);
            self.publish_streaming();
        }
    }

    fn publish_streaming(&self) {
        let any = self
            .conns
            .iter()
            .any(|(_, conn)| conn.feed.as_ref().is_some_and(|feed| feed.is_streaming()));
        self.shared.node.ha.repl().set_streaming(self.worker.index, any);
    }

    // ---- writing -------------------------------------------------------------------------

    fn on_writable(&mut self, at: usize) {
        let Some(conn) = self.conns.get_mut(at) else { return };
        if conn.pending_output() > 0 {
            conn.was_served = true;
            let flushed = conn.flush();
            conn.session.info.omem.store(conn.pending_output() as u64, Ordering::Relaxed);
            conn.account(&self.shared.node);
            match flushed {
                Flush::Broken => return self.close(at),
                Flush::Done if conn.closing => return self.close(at),
                _ => {}
            }
        }
        if self.conns.get(at).is_some_and(|conn| conn.feed.is_some()) {
            self.pump(at);
        }
    }

    /// Puts bytes behind what a connection is being sent. All of a round go out together, since a
    /// message to many is seldom the only one.
    fn queue(&mut self, at: usize, bytes: &[u8]) {
        let EventLoop { worker, conns, unsent, .. } = self;
        let Some(conn) = conns.get_mut(at) else { return };
        bump(&worker.stats.net_output, bytes.len() as u64);
        bump(&conn.session.info.net_out, bytes.len() as u64);
        conn.output.append(bytes);
        if conn.output.is_gated() {
            return;
        }
        conn.was_served = true;
        if !conn.unsent {
            conn.unsent = true;
            unsent.push(at);
        }
        if conn.pending_output() > QUEUE_BYTES {
            self.flush_and_judge(at);
        }
    }

    /// Sends what was queued in this round.
    fn flush_unsent(&mut self) {
        let mut unsent = std::mem::take(&mut self.unsent);
        for at in unsent.drain(..) {
            if let Some(conn) = self.conns.get_mut(at)
                && std::mem::take(&mut conn.unsent)
            {
                self.flush_and_judge(at);
            }
        }
        self.unsent = unsent;
    }

    fn flush_and_judge(&mut self, at: usize) {
        let EventLoop { shared, worker, conns, .. } = self;
        let Some(conn) = conns.get_mut(at) else { return };
        if conn.over_hard_limit(&worker.settings.config, 0) {
            shared.node.clients.note_over_output_limit(&conn.session.info);
            return self.close(at);
        }
        let flushed = if conn.pending_output() > 0 {
            bump(&worker.stats.writes, 1);
            conn.flush()
        } else {
            Flush::Done
        };
        conn.session.info.omem.store(conn.pending_output() as u64, Ordering::Relaxed);
        let over = conn.over_limit(&shared.node, &worker.settings.config, worker.now.mono().0);
        if over {
            shared.node.clients.note_over_output_limit(&conn.session.info);
        }
        if flushed == Flush::Broken || over || (flushed == Flush::Done && conn.closing) {
            self.close(at);
        }
    }

    fn pump(&mut self, at: usize) {
        let node = self.node();
        let now = self.worker.now.mono();
        let Some(conn) = self.conns.get_mut(at) else { return };
        let mut sent = 0;
        let pumped = replica::pump(&node, conn, now, &mut sent);
        bump(&self.worker.stats.repl_output, sent);
        match pumped {
            Pumped::Waits if conn.closing && conn.pending_output() == 0 => self.close(at),
            Pumped::Waits => {}
            Pumped::More => self.pump_again = true,
            Pumped::Later(at) => {
                self.pump_at = Some(self.pump_at.map_or(at, |other| other.min(at)))
            }
            Pumped::Broken => self.close(at),
        }
    }

    fn pump_all(&mut self) {
        (self.pump_again, self.pump_at) = (false, None);
        for at in Vec::from_iter(self.feeds.iter().copied()) {
            self.pump(at);
        }
    }

    /// At the end of a round: what grew is sent.
    fn after_round(&mut self) {
        if !self.gated.is_empty() {
            self.settle_gate();
        }
        self.tell_growth();
        if !self.gated.is_empty() {
            self.wait_at_gate();
        }
        if self.pump_again || self.pump_at.is_some_and(|at| at <= self.worker.now.mono()) {
            self.pump_all();
        }
    }
}

fn bump(counter: &std::sync::atomic::AtomicU64, by: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(by), Ordering::Relaxed);
}
