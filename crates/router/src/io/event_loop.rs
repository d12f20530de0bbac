//! The thread that serves all clients, and enforces the limits that they share.

use super::client::{self, Client, Next, Shared};
use super::controls::{Admission, Controls};
use super::credentials::Credentials;
use super::socket::Socket;
use super::{discovery, log, now};
use crate::cluster::Layout;
use crate::options::{Options, bind_words};
use crate::session::{Context, Session};
use os::mio::net::{TcpListener, TcpStream};
use os::mio::{Events, Interest, Poll, Token, Waker};
use os::mpsc;
use runtime::descriptors::Descriptors;
use runtime::listen;
use slab::Slab;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::MonoMs;
use topology::{Health, Topology, Watcher};

const WAKER: Token = Token(usize::MAX);
const LISTENER: Token = Token(usize::MAX - 1);
const READ_BYTES: usize = 64 << 10;
const TICK_MS: u64 = 1000;
/// How long requests in flight may take after SIGTERM.
const SHUTDOWN_MS: u64 = 3000;
/// File descriptors that clients must leave to listeners, discovery and HTTP.
const RESERVED_FILES: u64 = 64;

pub enum Message {
    Topology(Topology),
    Layout(Layout),
    /// The [`Controls`] have changed.
    Controls,
}

/// How other threads reach the event loop.
#[derive(Clone)]
pub struct Mailbox(mpsc::Sender<Message>, Arc<Waker>);

impl Mailbox {
    pub fn send(&self, message: Message) {
        // Both fail only after the loop has ended.
        _ = (self.0.send(message), self.1.wake());
    }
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
    pub cx: Context,
    pub discovery: Arc<Watcher>,
    pub controls: Arc<Controls>,
    /// What this loop has last made of them.
    admission: Admission,
    options: Arc<Options>,
    shared: Shared,
    messages: mpsc::Receiver<Message>,
    listeners: Vec<(TcpListener, bool)>,
    clients: Slab<Entry>,
    ready: Vec<usize>,
    timers: BTreeSet<(MonoMs, usize)>,
    buffered_bytes: usize,
    memory: super::memory::MemoryGuard,
    open_files_max: u64,
    exit_at: Option<MonoMs>,
}

/// The listeners, each with whether it takes TLS clients.
fn listen(options: &Options, poll: &Poll) -> io::Result<Vec<(TcpListener, bool)>> {
    let (bind, mut listeners) = (bind_words(&options.bind), Vec::new());
    let ports = [(options.port, false), (options.tls_port, true)];
    for (port, is_tls) in ports.into_iter().filter(|(port, _)| *port != 0) {
        let opened = listen::open(&bind, port, listen::Options { backlog: 4096, mark: 0 });
        let opened = opened.map_err(|listen::Error { host, cause }| {
            let addr = stdx::show_host_port(&host, port);
            io::Error::other(format!("cannot listen on {addr}: {cause}"))
        })?;
        for (mut listener, addr) in opened {
            poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
            log::notice(&format!("Listening on {addr}"));
            listeners.push((listener, is_tls));
        }
    }
    Ok(listeners)
}

impl EventLoop {
    pub fn new(options: Arc<Options>, credentials: Credentials) -> io::Result<(Self, Mailbox)> {
        let poll = Poll::new()?;
        let listeners = listen(&options, &poll)?;
        let (sender, messages) = mpsc::channel();
        let mailbox = Mailbox(sender, Arc::new(Waker::new(poll.registry(), WAKER)?));
        let for_discovery = mailbox.clone();
        let descriptors = Descriptors::raise();
        let event_loop = EventLoop {
            cx: Context {
                now: now(),
                settings: options.settings(),
                topology: Topology::default(),
                layout: if options.cluster.is_empty() { Layout::Agreed } else { Layout::Unknown },
                failover_at: None,
                outages: Default::default(),
                stats: Arc::default(),
                pool: Default::default(),
                scripts: Default::default(),
            },
            shared: Shared {
                poll,
                credentials: credentials.clone(),
                loopback_source: match options.bind[..] {
                    [ip] if options.is_embedded && ip.is_loopback() => Some(ip),
                    _ => None,
                },
                descriptors: options.is_embedded.then_some(descriptors),
                scratch: vec![0; READ_BYTES],
                log: log::Throttle::default(),
            },
            discovery: discovery::start(&options, credentials, move |new| {
                for_discovery.send(Message::Topology(new))
            })?,
            controls: Arc::default(),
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
        };
        Ok((event_loop, mailbox))
    }

    pub fn run(&mut self) -> io::Result<()> {
        let (mut events, mut turns, mut tick_at) = (Events::with_capacity(1024), Vec::new(), now());
        while self.exit_at.is_none_or(|exit_at| self.cx.now < exit_at && !self.clients.is_empty()) {
            let wake_at = self.timers.first().map_or(tick_at, |timer| timer.0.min(tick_at));
            let timeout_ms = if self.ready.is_empty() { wake_at.since(self.cx.now) } else { 0 };
            match self.shared.poll.poll(&mut events, Some(Duration::from_millis(timeout_ms))) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            }
            self.cx.now = now();
            for event in &events {
                let index = client::client_of(event.token());
                if let Some(entry) = self.clients.get_mut(index) {
                    entry.client.note(event);
                    self.schedule(index);
                }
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
            turns.drain(..).for_each(|index| self.turn(index));
            self.enforce_total();
            // Last, so that a new client gets no event of one whose index it reuses. The tick retries after an error.
            if has_event(LISTENER) || tick_at <= self.cx.now {
                self.accept();
            }
            if tick_at <= self.cx.now {
                tick_at = self.cx.now + TICK_MS;
                self.tick();
            }
            self.cx.stats.clients.set(self.clients.len() as u64);
            self.cx.stats.buffered_bytes.set(self.buffered_bytes as u64);
        }
        Ok(())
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
        self.buffered_bytes -= entry.buffered_bytes;
        entry.buffered_bytes = entry.client.session.buffered_bytes();
        self.buffered_bytes += entry.buffered_bytes;
        match next {
            Next::Now => self.schedule(index),
            Next::Later(time) => self.set_timer(index, time),
            Next::Never => {
                self.set_timer(index, None);
                self.buffered_bytes -= self.clients.remove(index).buffered_bytes;
            }
        }
    }

    fn enforce_total(&mut self) {
        let unparsed = self.clients.iter().map(|(_, entry)| entry.client.session.unparsed_bytes());
        let by_memory = self.memory.limit(self.buffered_bytes, || unparsed.max().unwrap_or(0));
        let (limit, name) = match by_memory {
            Some(limit) if limit < self.options.max_total_bytes => (limit, "free memory"),
            _ => (self.options.max_total_bytes, "--max-total-bytes"),
        };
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
        self.follow_controls();
        for (_, entry) in &mut self.clients {
            if !std::mem::take(&mut entry.is_active) {
                entry.client.session.trim();
            }
        }
    }

    fn take_messages(&mut self) {
        while let Ok(message) = self.messages.try_recv() {
            match message {
                Message::Topology(topology) => self.set_topology(topology),
                Message::Layout(layout) => {
                    self.cx.layout = layout;
                    self.for_each_client(|_, _| {});
                }
                Message::Controls => self.follow_controls(),
            }
        }
    }

    /// The tick tries again if a port cannot be reopened.
    fn follow_controls(&mut self) {
        let wanted = self.controls.admission();
        match wanted {
            _ if wanted == self.admission => {}
            Admission::Open => match listen(&self.options, &self.shared.poll) {
                Ok(listeners) => self.listeners = listeners,
                Err(error) => return self.shared.log.warning(format!("The router {error}")),
            },
            Admission::Isolated => {
                self.listeners.clear();
                self.for_each_client(|client, cx| client.session.abort(cx));
            }
            Admission::Stopping => {
                log::notice("Shutting down after the requests in flight");
                runtime::process::notify_supervisor("STOPPING=1\n");
                self.exit_at = Some(self.cx.now + SHUTDOWN_MS);
                // Closing a listener resets the connections in its queue.
                self.accept();
                self.listeners.clear();
                self.for_each_client(|client, cx| client.shut_down(cx.now));
            }
        }
        self.admission = wanted;
    }

    fn for_each_client(&mut self, action: impl Fn(&mut Client, &Context)) {
        for index in self.clients.iter().map(|(index, _)| index).collect::<Vec<_>>() {
            action(&mut self.clients[index].client, &self.cx);
            self.schedule(index);
        }
    }

    fn set_topology(&mut self, topology: Topology) {
        let old = std::mem::replace(&mut self.cx.topology, topology);
        let new = &self.cx.topology;
        for (_, node) in old.masters().iter().filter(|master| !new.is_master(master.1)) {
            log::notice(&format!("{node} is no longer a master"));
            self.cx.failover_at = Some(self.cx.now);
            self.cx.stats.master_changes.increment();
        }
        for &(_, node) in new.masters() {
            if !old.is_master(node) {
                log::notice(&format!("Routing to the master {node}"));
            } else if new.is_down(node) && !old.is_down(node) {
                log::warning(&format!("The master {node} is reported down"));
            }
        }
        if new.health() == Health::NoSource && old.health() != Health::NoSource {
            log::warning("No sentinel or cluster node answers, so a failover would go unnoticed");
        }
        let has_new_owners = !new.has_same_owners(&old);
        self.for_each_client(|client, cx| client.session.topology_changed(cx, has_new_owners));
    }

    fn accept(&mut self) {
        for at in 0..self.listeners.len() {
            loop {
                match self.listeners[at].0.accept() {
                    Ok((stream, peer)) => {
                        if let Err(error) = self.admit(stream, peer, self.listeners[at].1) {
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

    fn admit(&mut self, mut stream: TcpStream, peer: SocketAddr, is_tls: bool) -> io::Result<()> {
        let files_per_client = 1 + self.cx.topology.masters().len().max(1) as u64;
        let by_files = match self.shared.is_reserved(&stream) {
            true => self.clients.len() as u64,
            false => self.open_files_max.saturating_sub(RESERVED_FILES) / files_per_client,
        };
        let (limit, name) =
            (by_files, "the open file limit").min((self.options.maxclients.into(), "--maxclients"));
        if self.clients.len() as u64 >= limit {
            self.cx.stats.limit_closes.increment();
            if !is_tls {
                stream.write_all(b"-ERR max number of clients reached\r\n")?;
            }
            return Err(io::Error::other(format!("{name} allows {limit} clients")));
        }
        let index = self.clients.vacant_key();
        let tls = is_tls.then(|| self.shared.credentials.tls.accept()).transpose()?;
        let socket =
            Socket::new(stream, tls, self.shared.poll.registry(), client::token(index, 0))?;
        let session =
            Session::new(self.options.protected_mode && !peer.ip().to_canonical().is_loopback());
        let client = Client::new(self.cx.now, index, peer, socket, session);
        self.clients.insert(Entry {
            client,
            is_ready: false,
            is_active: true,
            timer: None,
            buffered_bytes: 0,
        });
        Ok(())
    }
}
