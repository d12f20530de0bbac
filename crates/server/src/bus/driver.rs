//! The driver's loop: brings the machine what has happened on the bus, and carries out what it wants.
//!
//! It never waits for anything but events: the disk and the data have threads of their own. What a step
//! brings about at once (a connection refused on the spot) is kept as an event of its own, so that the
//! machine is never called from within its own outputs.

use super::data::Order;
use super::login::{Logins, Received};
use super::watch::Watch;
use crate::io::addr::plain_ip;
use crate::io::worker::Shared;
use cluster::{ConnId, Facts, Input, LogLevel, Output, PersistToken};
use node::Node;
use os::mio::net::TcpListener;
use os::mio::{Events, Interest, Poll, Token};
use os::mpsc::{Receiver, Sender};
use os::time::Duration;
use runtime::links::{ConnectError, Links, Seen, conn_of};
use runtime::state_file::Writer;
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::Arc;

/// Token of the waker; connections have their numbers, which begin with 1.
pub const WAKE: Token = Token(0);
/// Listeners have the greatest tokens.
const LISTENERS: usize = usize::MAX / 2;
/// Bytes that one read takes.
const READ_BYTES: usize = 64 * 1024;
/// Reads of one connection before the others get their turn.
const READS_PER_TURN: usize = 16;

/// What has become of a state of the file.
pub struct News {
    pub token: PersistToken,
    pub result: std::io::Result<()>,
}

/// What an output has brought about at once, or has to be gone on with.
enum Happened {
    Failed(u64, ConnectError),
    Closed(u64),
    Look(u64),
}

/// The driver.
pub struct Driver {
    shared: Arc<Shared>,
    poll: Poll,
    listeners: Vec<TcpListener>,
    links: Links,
    disk: Arc<Writer<PersistToken>>,
    news: Receiver<News>,
    orders: Sender<Order>,
    happened: VecDeque<Happened>,
    /// Numbers of accepted connections are odd.
    next_accepted: u64,
    /// As last told to the machine.
    facts: Facts,
    watch: Watch,
    /// Present where the bus needs a login.
    logins: Option<Logins>,
    settings_version: u64,
    routes: u64,
    buffer: Vec<u8>,
}

impl Driver {
    /// A driver with its own poll, which has a waker already.
    pub fn new(
        shared: Arc<Shared>,
        poll: Poll,
        mut listeners: Vec<TcpListener>,
        managed: Option<super::Managed>,
        disk: Arc<Writer<PersistToken>>,
        news: Receiver<News>,
        orders: Sender<Order>,
    ) -> Result<Driver, String> {
        for (at, listener) in listeners.iter_mut().enumerate() {
            poll.registry()
                .register(listener, Token(LISTENERS + at), Interest::READABLE)
                .map_err(|error| format!("epoll: {error}"))?;
        }
        Ok(Driver {
            watch: Watch::spawn(&shared, managed.as_ref().map_or(0, |it| it.error_grace_ms))?,
            logins: managed.map(|it| Logins::new(it.members)),
            shared,
            poll,
            listeners,
            links: Links::default(),
            disk,
            news,
            orders,
            happened: VecDeque::new(),
            next_accepted: 1,
            facts: Facts::default(),
            settings_version: 0,
            routes: 0,
            buffer: vec![0; READ_BYTES],
        })
    }

    fn node(&self) -> Arc<Node> {
        Arc::clone(&self.shared.node)
    }

    /// Runs until the instance ends.
    pub fn run(mut self) {
        let node = self.node();
        let mut events = Events::with_capacity(256);
        while !self.shared.instance.has_ended() {
            self.take_settings(&node);
            self.carry_out(&node);
            self.publish(&node);
            // Turns that were cut short go on without waiting.
            let wait = if self.happened.is_empty() { time_left(&node) } else { Duration::ZERO };
            if let Err(error) = self.poll.poll(&mut events, Some(wait))
                && error.kind() != ErrorKind::Interrupted
            {
                panic!("epoll_wait failed: {error}");
            }
            for _ in 0..self.happened.len() {
                self.take_happened(&node);
            }
            for event in &events {
                match event.token() {
                    WAKE => {}
                    Token(token) if token >= LISTENERS => self.accept(&node, token - LISTENERS),
                    token => {
                        let conn = conn_of(token);
                        if event.is_writable() {
                            self.links.flush(conn);
                        }
                        self.look(&node, conn);
                    }
                }
            }
            while let Ok(News { token, result }) = self.news.try_recv() {
                if let Err(error) = &result {
                    let line = format!("Writing the cluster's nodes file failed: {error}");
                    crate::log::write(crate::log::WARNING, &line);
                }
                self.input(
                    &node,
                    match result {
                        Ok(()) => Input::Persisted { token },
                        Err(_) => Input::PersistFailed { token },
                    },
                );
                let error = result.err().map(|error| error.to_string());
                node.slots.cluster_saved(token, error.as_deref());
            }
            for conn in self
                .logins
                .as_mut()
                .map(|it| it.expired(node.base.now().mono()))
                .unwrap_or_default()
            {
                self.turn_away(&node, conn);
            }
            self.let_time_pass(&node);
            node.slots.tend_exports(node.base.now().mono());
        }
    }

    /// Closes a connection that has no valid login.
    fn turn_away(&mut self, node: &Node, conn: u64) {
        crate::log::write(
            crate::log::VERBOSE,
            "Closing a cluster bus link without a member's login",
        );
        self.close(conn);
        self.input(node, Input::Closed { conn: ConnId(conn) });
    }

    /// Lets the logins follow an input. Returns what the machine may see of it.
    fn check_login<'a>(&mut self, node: &Node, input: Input<'a>) -> Option<Input<'a>> {
        let Some(logins) = &mut self.logins else { return Some(input) };
        match input {
            Input::Accepted { conn, .. } => logins.opened(node.base.now().mono(), conn.0),
            Input::Connected { conn } => {
                logins.opened(node.base.now().mono(), conn.0);
                self.links.send(conn.0, &logins.opening(conn.0));
            }
            Input::Closed { conn } | Input::ConnectFailed { conn, .. } => logins.closed(conn.0),
            Input::Received { conn, bytes } => {
                let bytes = match logins.receive(conn.0, bytes) {
                    Received::Admitted(bytes) if conn.0 % 2 == 1 => {
                        self.links.send(conn.0, &logins.greeting());
                        bytes
                    }
                    Received::Admitted(bytes) | Received::Messages(bytes) => bytes,
                    Received::Challenged(words) => {
                        match logins.answer(node, &words) {
                            Some(answer) => self.send(node, conn.0, &answer),
                            None => self.turn_away(node, conn.0),
                        }
                        return None;
                    }
                    Received::Proven(bytes) => {
                        self.send(node, conn.0, &bytes);
                        return None;
                    }
                    Received::Incomplete => return None,
                    Received::Refused => {
                        self.turn_away(node, conn.0);
                        return None;
                    }
                };
                return Some(Input::Received { conn, bytes });
            }
            _ => {}
        }
        Some(input)
    }

    fn input(&mut self, node: &Node, input: Input<'_>) {
        let Some(input) = self.check_login(node, input) else { return };
        let is_handing_over = node.slots.drive_cluster(|machine, now| {
            machine.handle_input(now, input);
            machine.wants_offset()
        });
        if is_handing_over {
            node.ha().wake_sync();
        }
        self.carry_out(node);
    }

    /// Calls the machine when it wants to be called, and when it waits for the data to get somewhere.
    fn let_time_pass(&mut self, node: &Node) {
        let facts = node.slots.cluster_facts();
        let moved =
            (facts.repl_offset, facts.paused) != (self.facts.repl_offset, self.facts.paused);
        let due = node.slots.drive_cluster(|machine, now| {
            now.mono >= machine.poll_timeout() || (moved && machine.wants_offset())
        });
        if due {
            let trouble = self.watch.trouble(&self.shared);
            let has_disk_error = node.storage.aof.error().is_some();
            node.slots.drive_cluster(|machine, now| {
                machine.set_facts(facts);
                machine.set_disk_error(has_disk_error);
                machine.set_trouble(now, trouble);
                machine.handle_timeout(now);
            });
            self.facts = facts;
            if node.slots.drive_cluster(|machine, _| machine.wants_offset()) {
                node.ha().wake_sync();
            }
            node.slots.trust_routes();
        }
    }

    fn take_settings(&mut self, node: &Node) {
        let version = node.base.settings_version();
        if self.settings_version != version {
            self.settings_version = version;
            node.slots.cluster_settings_changed();
            let encrypted = node.base.settings().config.tls_cluster;
            self.links.encrypt(encrypted.then(|| Arc::clone(&self.shared.tls)));
        }
    }

    /// Shows what waits for connections, and has the blocked clients looked at when routes changed.
    fn publish(&mut self, node: &Node) {
        let waiting = self.links.waiting().map(|(conn, bytes)| (ConnId(conn), bytes)).collect();
        node.slots.cluster.show_waiting(waiting);
        let routes = node.slots.cluster.published();
        if self.routes != routes {
            self.routes = routes;
            node.slots.shard_group.note_routes();
            node.ha().wake_sync();
            // The thread lives as long as the process.
            let _ = self.orders.send(Order::Routes);
        }
    }

    // ---- what happens --------------------------------------------------------------------

    fn accept(&mut self, node: &Node, at: usize) {
        loop {
            let Some(listener) = self.listeners.get(at) else { return };
            let (tcp, peer) = match listener.accept() {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => continue,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    let line = format!("Error accepting cluster node: {error}");
                    crate::log::write(crate::log::VERBOSE, &line);
                    return;
                }
            };
            let Ok(local) = tcp.local_addr() else { continue };
            let conn = self.next_accepted;
            self.next_accepted += 2;
            if self.links.accept(self.poll.registry(), conn, tcp, peer).is_ok() {
                let (peer, local) = (plain_ip(peer.ip()), plain_ip(local.ip()));
                self.input(node, Input::Accepted { conn: ConnId(conn), peer, local });
                self.look(node, conn);
            }
        }
    }

    fn take_happened(&mut self, node: &Node) {
        match self.happened.pop_front() {
            None => {}
            Some(Happened::Failed(conn, error)) => self.input(node, failed(ConnId(conn), error)),
            Some(Happened::Closed(conn)) => self.input(node, Input::Closed { conn: ConnId(conn) }),
            Some(Happened::Look(conn)) => self.look(node, conn),
        }
    }

    fn look(&mut self, node: &Node, conn: u64) {
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut turns = READS_PER_TURN;
        let id = ConnId(conn);
        while self.links.has(conn) {
            if turns == 0 {
                self.happened.push_back(Happened::Look(conn));
                break;
            }
            turns -= 1;
            match self.links.look(self.poll.registry(), conn, &mut buffer) {
                Seen::Nothing => break,
                Seen::Connected(_) => self.input(node, Input::Connected { conn: id }),
                Seen::Failed(error) => self.input(node, failed(id, error)),
                Seen::Bytes(n) => {
                    self.input(node, Input::Received { conn: id, bytes: &buffer[..n] })
                }
                Seen::Closed(_) => self.input(node, Input::Closed { conn: id }),
            }
        }
        self.buffer = buffer;
    }

    // ---- what is to be done --------------------------------------------------------------

    /// A run of published messages leaves in one write for each connection. They have the same epochs, so no older epoch follows a newer one.
    fn carry_out(&mut self, node: &Node) {
        let (mut gathered, mut epochs) = (BTreeMap::<u64, Vec<u8>>::new(), None);
        while let Some(output) = node.slots.next_cluster_output() {
            if let Output::Send { conn, bytes } = &output
                && let Some(own) = cluster::bus::epochs_of_publish(bytes)
                && *epochs.get_or_insert(own) == own
                && let batch = gathered.entry(conn.0).or_default()
                && batch.len() + bytes.len() <= READ_BYTES
            {
                batch.extend_from_slice(bytes);
                continue;
            }
            self.send_each(node, std::mem::take(&mut gathered));
            epochs = None;
            self.act(node, output);
        }
        self.send_each(node, gathered);
    }

    fn send_each(&mut self, node: &Node, batches: BTreeMap<u64, Vec<u8>>) {
        for (conn, bytes) in batches.iter().filter(|(_, bytes)| !bytes.is_empty()) {
            self.send(node, *conn, bytes);
        }
    }

    fn act(&mut self, node: &Node, output: Output) {
        match output {
            Output::Connect { conn, addr } => {
                self.logins.iter_mut().for_each(|logins| logins.dialling(conn.0, addr));
                let source = crate::io::migrate::source_address(&self.shared);
                let opened = source.map_err(|_| ConnectError::Unreachable).and_then(|source| {
                    self.links.connect(self.poll.registry(), conn.0, addr, source)
                });
                if let Err(error) = opened {
                    self.happened.push_back(Happened::Failed(conn.0, error));
                }
            }
            Output::Send { conn, bytes } => self.send(node, conn.0, &bytes),
            Output::Close { conn } => self.close(conn.0),
            Output::Persist { token, text, .. } => self.disk.write(token, text.into_bytes()),
            Output::Log { level, line } => crate::log::write(log_level(level), &line),
            Output::Deliver { sharded, is_logged, channel, message } => {
                node.messages.pubsub.relay(sharded, is_logged, &channel, &message)
            }
            Output::Sync { from, bytes } => node.ha().take_sync_message(from.to_string(), bytes),
            Output::SettingsNotice => node.access.group_settings.shards().wake(),
            Output::MoveDeclined { id, why } => {
                let node = self.node();
                node.slots.moves.decline(&id, node.base.now().unix(), &why);
            }
            Output::Follow { .. }
            | Output::Lead
            | Output::PauseWrites { .. }
            | Output::ResumeWrites
            | Output::SlotsLost { .. }
            | Output::Import { .. }
            | Output::DropCopy { .. }
            | Output::EmptyData => {
                // The thread lives as long as the process.
                let _ = self.orders.send(Order::Do(output));
            }
        }
    }

    fn send(&mut self, node: &Node, conn: u64, bytes: &[u8]) {
        let is_held = self.logins.as_mut().is_some_and(|logins| logins.holds(conn, bytes));
        if !is_held && self.links.send(conn, bytes) {
            self.happened.push_back(Happened::Look(conn));
        }
        let held = self.logins.as_ref().map_or(0, |logins| logins.held_bytes(conn));
        let waiting = self.links.waiting_on(conn) + held;
        let allowed = node.memory.allowance(node::Buffer::Replica, waiting as u64);
        let limit = match node.base.settings().config.cluster_link_sendbuf_limit {
            0 => allowed,
            configured => configured.min(allowed),
        };
        if waiting as u64 > limit {
            let line = format!(
                "Closing a cluster bus link: {waiting} bytes are queued, and cluster-link-sendbuf-limit or the free memory allows {limit}"
            );
            crate::log::write(crate::log::WARNING, &line);
            node.slots.cluster.count_overflowed_link();
            self.close(conn);
            self.happened.push_back(Happened::Closed(conn));
        }
    }

    fn close(&mut self, conn: u64) {
        self.logins.iter_mut().for_each(|logins| logins.closed(conn));
        self.links.close(self.poll.registry(), conn);
        self.happened.retain(
            |h| !matches!(h, Happened::Failed(of, _) | Happened::Closed(of) if *of == conn),
        );
    }
}

fn failed(conn: ConnId, error: ConnectError) -> Input<'static> {
    let cause = match error {
        ConnectError::Refused => return Input::ConnectFailed { conn },
        ConnectError::TimedOut => "connection timed out",
        ConnectError::Unreachable => "no route to it, or bind-source-addr cannot be used",
    };
    Input::Unreachable { conn, cause }
}

fn time_left(node: &Node) -> Duration {
    node.slots.drive_cluster(|machine, now| {
        let left = machine.poll_timeout().since(now.mono);
        // A handover goes on as soon as the data are there.
        Duration::from_millis(if machine.wants_offset() { left.min(1) } else { left })
    })
}

fn log_level(level: LogLevel) -> u8 {
    match level {
        LogLevel::Debug => crate::log::DEBUG,
        LogLevel::Verbose => crate::log::VERBOSE,
        LogLevel::Notice => crate::log::NOTICE,
        LogLevel::Warning => crate::log::WARNING,
    }
}
