//! A thread that serves its share of the clients. The first one also accepts them, and logs what concerns all.

mod moves;
mod returns;

use super::client::{self, Client, Next, Shared};
use super::controls::{Admission, Controls};
use super::credentials::Credentials;
use super::listeners::{Arrival, LISTENER, Listeners};
use super::loops::{Inbox, Loops, Message, WAKER};
use super::socket::{self, Socket};
use super::upstream::Upstream;
use super::{log, now};
use crate::cluster::Layout;
use crate::options::Options;
use crate::session::{Common, Context, Session};
use os::mio::{Events, Token};
use os::mpsc;
use runtime::channel::Selector;
use runtime::descriptors::Descriptors;
use runtime::stream::Stream;
use slab::Slab;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::MonoMs;
use topology::{Health, Topology, Watcher};

const READ_BYTES: usize = 256 << 10;
const TICK_MS: u64 = 1000;
/// How long requests in flight may take after SIGTERM.
const SHUTDOWN_MS: u64 = 3000;
/// File descriptors that clients must leave to listeners, discovery and HTTP.
const RESERVED_FILES: u64 = 64;

/// What each loop starts from.
#[derive(Clone)]
pub struct Parts {
    pub options: Arc<Options>,
    pub credentials: Credentials,
    pub controls: Arc<Controls>,
    pub discovery: Arc<Watcher>,
    pub loops: Arc<Loops>,
    pub common: Arc<Common>,
    pub descriptors: Descriptors,
    /// By this the masters know the router, whichever of its loops speaks.
    pub id: u64,
}

struct Entry {
    client: Client,
    /// It is in [`EventLoop::ready`].
    is_ready: bool,
    /// It has had a turn since the last tick.
    is_active: bool,
    timer: Option<MonoMs>,
    buffered_bytes: usize,
}

pub struct EventLoop {
    index: usize,
    cx: Context,
    discovery: Arc<Watcher>,
    loops: Arc<Loops>,
    controls: Arc<Controls>,
    /// What the first loop has last made of them.
    admission: Admission,
    options: Arc<Options>,
    shared: Shared,
    messages: mpsc::Receiver<Message>,
    listeners: Listeners,
    clients: Slab<Entry>,
    ready: Vec<usize>,
    timers: BTreeSet<(MonoMs, usize)>,
    buffered_bytes: usize,
    memory: super::memory::MemoryGuard,
    open_files_max: u64,
    exit_at: Option<MonoMs>,
    moves: moves::Moves,
    returns: returns::Returns,
}

impl EventLoop {
    pub fn new(parts: Parts, inbox: Inbox, listeners: Listeners) -> EventLoop {
        let Parts { options, credentials, controls, discovery, loops, common, descriptors, id } =
            parts;
        let Inbox { index, poll, messages } = inbox;
        let waker = Arc::clone(&loops.all[index].waker);
        let selector = Selector::new(move || _ = waker.wake());
        EventLoop {
            index,
            cx: Context {
                now: now(),
                settings: options.settings(),
                topology: Topology::default(),
                layout: if options.shape() != crate::session::Shape::Cluster {
                    Layout::Agreed
                } else {
                    Layout::Unknown
                },
                failover_at: None,
                owner_changes: 0,
                outages: Default::default(),
                stats: Arc::clone(&loops.all[index].stats),
                common,
                spare_bytes: super::memory::spare_bytes(&options),
            },
            shared: Shared {
                poll,
                upstream: Upstream::new(
                    selector,
                    Arc::clone(&options),
                    credentials,
                    Arc::clone(&controls),
                    id,
                ),
                descriptors: options.is_embedded.then_some(descriptors),
                scratch: vec![0; READ_BYTES],
                log: log::Throttle::default(),
            },
            discovery,
            loops,
            controls,
            admission: Admission::Open,
            options,
            messages,
            listeners,
            clients: Slab::new(),
            ready: Vec::new(),
            timers: BTreeSet::new(),
            buffered_bytes: 0,
            memory: Default::default(),
            open_files_max: descriptors.0,
            exit_at: None,
            moves: Default::default(),
            returns: Default::default(),
        }
    }

    pub fn run(mut self) -> io::Result<()> {
        let (mut events, mut turns, mut tick_at) = (Events::with_capacity(1024), Vec::new(), now());
        let selector = Arc::clone(&self.shared.upstream.selector);
        let (mut channel_events, mut has_more) = (Vec::new(), false);
        while self.exit_at.is_none_or(|exit_at| self.cx.now < exit_at && !self.clients.is_empty()) {
            let wake_at = self.timers.first().map_or(tick_at, |timer| timer.0.min(tick_at));
            let wake_at = self.balance_at().map_or(wake_at, |time| time.min(wake_at));
            let result = selector.sleep(|has_events| {
                let is_busy = has_events || has_more || !self.ready.is_empty();
                let timeout_ms = if is_busy { 0 } else { wake_at.since(self.cx.now) };
                self.shared.poll.poll(&mut events, Some(Duration::from_millis(timeout_ms)))
            });
            match result {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            }
            self.cx.now = now();
            for event in &events {
                self.note(event.token(), |socket| socket.note(event));
                self.shared.upstream.note(event);
            }
            has_more = self.shared.upstream.receive(self.cx.now, &mut self.shared.log);
            selector.take(&mut channel_events);
            // The node works on the new requests while the replies are written.
            let requests = self.ready.len();
            for &(token, ready) in &channel_events {
                self.note(Token(token), |socket| socket.note_channel(ready));
            }
            let has_event = |token| (&events).into_iter().any(|event| event.token() == token);
            if has_event(WAKER) {
                self.take_messages();
            }
            while let Some(&(time, index)) = self.timers.first()
                && time <= self.cx.now
            {
                self.set_timer(index, None);
                self.schedule(index);
            }
            std::mem::swap(&mut turns, &mut self.ready);
            turns.drain(..requests).for_each(|index| self.turn(index));
            selector.flush();
            turns.drain(..).for_each(|index| self.turn(index));
            self.advance_returns();
            self.cx.stats.buffered_bytes.set(self.buffered_bytes as u64);
            self.enforce_total();
            // The tick retries after an error.
            if has_event(LISTENER) || tick_at <= self.cx.now {
                self.accept();
            }
            if tick_at <= self.cx.now {
                tick_at = self.cx.now + TICK_MS;
                self.tick();
            }
            self.balance();
            selector.flush();
        }
        self.clients.clear();
        selector.flush();
        Ok(())
    }

    #[inline]
    fn note(&mut self, token: Token, note: impl FnOnce(&mut Socket)) {
        let index = client::client_of(token);
        if let Some(socket) = self.clients.get_mut(index).and_then(|it| it.client.socket(token)) {
            note(socket);
            self.schedule(index);
        }
    }

    fn schedule(&mut self, index: usize) {
        if !std::mem::replace(&mut self.clients[index].is_ready, true) {
            self.ready.push(index);
        }
    }

    fn set_timer(&mut self, index: usize, new: Option<MonoMs>) {
        let old = std::mem::replace(&mut self.clients[index].timer, new);
        if old != new {
            if let Some(time) = old {
                self.timers.remove(&(time, index));
            }
            self.timers.extend(new.map(|time| (time, index)));
        }
    }

    fn turn(&mut self, index: usize) {
        let entry = &mut self.clients[index];
        (entry.is_ready, entry.is_active) = (false, true);
        let next = entry.client.turn(&self.cx, &mut self.shared);
        if std::mem::take(&mut entry.client.session.wants_refresh) {
            self.discovery.refresh();
        }
        self.returns.note(index, || entry.client.session.is_away(&self.cx));
        self.buffered_bytes -= entry.buffered_bytes;
        entry.buffered_bytes = entry.client.buffered_bytes();
        self.buffered_bytes += entry.buffered_bytes;
        match next {
            Next::Now => self.schedule(index),
            Next::Later(time) => self.set_timer(index, time),
            Next::Never => _ = self.remove(index),
        }
    }

    fn insert(&mut self, client: Client) {
        self.clients.insert(Entry {
            client,
            is_ready: false,
            is_active: true,
            timer: None,
            buffered_bytes: 0,
        });
    }

    fn remove(&mut self, index: usize) -> Client {
        self.set_timer(index, None);
        self.returns.note(index, || false);
        self.loops.all[self.index].clients.fetch_sub(1, Relaxed);
        let entry = self.clients.remove(index);
        self.buffered_bytes -= entry.buffered_bytes;
        entry.client
    }

    fn enforce_total(&mut self) {
        let unparsed = self.clients.iter().map(|(_, entry)| entry.client.session.unparsed_bytes());
        let by_memory = self.memory.limit(self.buffered_bytes, || unparsed.max().unwrap_or(0));
        if let Some(limit) = by_memory {
            self.shed(limit, "free memory");
        }
        if self.buffered_bytes > 0
            && self.loops.total(|it| &it.buffered_bytes) > self.options.max_total_bytes as u64
        {
            match self.loops.fullest() {
                index if index == self.index => {
                    self.shed(self.buffered_bytes - 1, "--max-total-bytes")
                }
                // It checks in its next turn.
                index => _ = self.loops.all[index].waker.wake(),
            }
        }
    }

    /// Disconnects the largest clients until this loop's buffers are within `limit`.
    fn shed(&mut self, limit: usize, name: &str) {
        while self.buffered_bytes > limit
            && let Some((index, entry)) =
                self.clients.iter_mut().max_by_key(|(_, entry)| entry.buffered_bytes)
        {
            entry.client.session.exceed(&self.cx, name);
            self.buffered_bytes -= std::mem::take(&mut entry.buffered_bytes);
            self.schedule(index);
        }
    }

    fn tick(&mut self) {
        self.shared.log.tick();
        self.shared.upstream.tick(&self.cx, self.shared.poll.registry());
        let unreachable = self.shared.upstream.unreachable.clone();
        let longest_ms = unreachable.values().map(|since| self.cx.now.since(*since)).max();
        self.cx.stats.unreachable_ms.set(longest_ms.unwrap_or(0));
        *crate::lock(&self.loops.all[self.index].unreachable) = unreachable;
        let unreachable = self.loops.unreachable();
        for (&node, &since) in &unreachable {
            if self.cx.now.since(since) >= self.cx.settings.hold_timeout_ms {
                self.for_each_client(|client, cx| client.session.give_up_on(cx, node, since));
            }
        }
        if self.index == 0 {
            self.follow_controls();
        }
        let (mut due, is_cut_off) = (Vec::new(), self.controls.is_cut_off.load(Relaxed));
        if self.clients.iter().any(|(_, entry)| entry.is_active) {
            self.cx.spare_bytes = super::memory::spare_bytes(&self.options);
        }
        let is_silent = |node| unreachable.contains_key(&node);
        for (index, entry) in &mut self.clients {
            if entry.client.session.check_contact(&self.cx, is_cut_off, is_silent) {
                due.push(index);
            }
            if !std::mem::take(&mut entry.is_active) {
                entry.client.session.trim();
                if self.options.is_embedded && entry.client.attach(&self.cx) {
                    due.push(index);
                }
            }
        }
        due.into_iter().for_each(|index| self.schedule(index));
    }

    fn take_messages(&mut self) {
        while let Ok(message) = self.messages.try_recv() {
            self.moves.note(&message);
            match message {
                Message::Topology(topology) => self.set_topology(topology),
                Message::Layout(layout) => {
                    self.cx.layout = layout;
                    self.for_each_client(|_, _| {});
                }
                Message::Controls => self.follow_controls(),
                Message::Admission(Admission::Open) => {}
                // A client of the Unix socket has no other address to try.
                Message::Admission(Admission::Isolated) => self.for_each_client(|client, cx| {
                    if client.is_tcp() {
                        client.session.abort(cx);
                    }
                }),
                Message::Admission(Admission::Stopping) => {
                    self.exit_at = Some(self.cx.now + SHUTDOWN_MS);
                    self.for_each_client(|client, cx| client.shut_down(cx.now));
                }
                Message::Client(arrival) => self.add_client(arrival),
                Message::Moved(clients) => {
                    clients.into_iter().for_each(|client| self.adopt(client))
                }
            }
        }
    }

    /// The tick tries again if a port cannot be reopened.
    fn follow_controls(&mut self) {
        let wanted = self.controls.admission();
        match wanted {
            _ if wanted == self.admission => return,
            Admission::Open => {
                if let Err(error) =
                    self.listeners.open_ports(&self.options, self.shared.poll.registry())
                {
                    return self.shared.log.warning(format!("The router {error}"));
                }
            }
            Admission::Isolated => self.listeners.close_ports(),
            Admission::Stopping => {
                log::notice("Shutting down after the requests in flight");
                runtime::process::notify_supervisor("STOPPING=1\n");
                // Closing a listener resets the connections in its queue.
                self.accept();
                self.listeners = Listeners::default();
            }
        }
        self.admission = wanted;
        self.loops.broadcast(|| Message::Admission(wanted));
    }

    fn for_each_client(&mut self, action: impl Fn(&mut Client, &Context)) {
        for index in self.clients.iter().map(|(index, _)| index).collect::<Vec<_>>() {
            action(&mut self.clients[index].client, &self.cx);
            self.schedule(index);
        }
    }

    fn set_topology(&mut self, topology: Arc<Topology>) {
        let old = std::mem::replace(&mut self.cx.topology, Topology::clone(&topology));
        let new = &self.cx.topology;
        if old.masters().iter().any(|master| !new.is_master(master.1)) {
            self.cx.failover_at = Some(self.cx.now);
        }
        if self.index == 0 {
            self.report_change(&old, new);
        }
        let has_new_owners = !new.has_same_owners(&old);
        if has_new_owners {
            self.cx.owner_changes += 1;
            self.begin_returns(topology);
        }
        self.for_each_client(|client, cx| client.session.topology_changed(cx, has_new_owners));
    }

    fn report_change(&self, old: &Topology, new: &Topology) {
        for (_, node) in old.masters().iter().filter(|master| !new.is_master(master.1)) {
            log::notice(&format!("{node} is no longer a master"));
            self.cx.stats.master_changes.increment();
        }
        for &(_, node) in new.masters() {
            if !old.is_master(node) {
                log::routine(
                    log::NOTICE,
                    stdx::Routine::AtStart,
                    &format!("Routing to the master {node}"),
                );
            } else if new.is_down(node) && !old.is_down(node) {
                log::warning(&format!("The master {node} is reported down"));
            }
        }
        if new.health() == Health::NoSource && old.health() != Health::NoSource {
            log::warning("No sentinel or cluster node answers, so a failover would go unnoticed");
        }
    }

    fn accept(&mut self) {
        for at in 0..self.listeners.count() {
            loop {
                match self.listeners.accept(at) {
                    Ok(arrival) => {
                        if let Err(error) = self.admit(arrival) {
                            self.shared.log.warning(format!("Refused a client: {error}"));
                        }
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        self.shared.log.warning(format!("Cannot accept clients: {error}"));
                        break;
                    }
                }
            }
        }
    }

    fn admit(&mut self, mut arrival: Arrival) -> io::Result<()> {
        let (options, clients) = (&self.options, self.loops.clients());
        let maxclients =
            options.local_node.as_ref().map_or(options.maxclients, |it| it.maxclients());
        let files_per_client = 1 + self.shared.upstream.sockets_per_client(&self.cx);
        let by_files = match self.shared.is_reserved(&arrival.stream) {
            true => clients,
            false => self.open_files_max.saturating_sub(RESERVED_FILES) / files_per_client,
        };
        let (limit, name) =
            (by_files, "the open file limit").min((maxclients.into(), "--maxclients"));
        if clients >= limit {
            self.cx.stats.limit_closes.increment();
            if !arrival.is_tls {
                arrival.stream.write(b"-ERR max number of clients reached\r\n")?;
            }
            return Err(io::Error::other(format!("{name} allows {limit} clients")));
        }
        match self.loops.assign() {
            index if index == self.index => self.add_client(arrival),
            index => self.loops.all[index].send(Message::Client(arrival)),
        }
        Ok(())
    }

    fn add_client(&mut self, arrival: Arrival) {
        if let Err(error) = self.try_add_client(arrival) {
            self.loops.all[self.index].clients.fetch_sub(1, Relaxed);
            self.shared.log.warning(format!("Refused a client: {error}"));
        }
    }

    fn try_add_client(&mut self, arrival: Arrival) -> io::Result<()> {
        let index = self.clients.vacant_key();
        let tls =
            arrival.is_tls.then(|| self.shared.upstream.credentials.tls.accept()).transpose()?;
        let stream = match arrival.stream {
            Stream::Tcp(tcp) => socket::secure(tcp, tls),
            unix => unix,
        };
        let socket = Socket::new(stream, self.shared.poll.registry(), client::token(index, 0))?;
        let session =
            Session::new(self.options.protected_mode && !arrival.is_local).connected(self.cx.now);
        let client = Client::new(self.cx.now, index, arrival.address, socket, session);
        self.insert(client);
        Ok(())
    }
}
