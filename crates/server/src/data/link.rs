//! The driver of replication: the connection to our own master, and the timers of both machines.
//!
//! One thread. It never blocks: names are resolved and connections made by helper threads, an RDB
//! is loaded by another; their results come back through a channel.

mod ahead;
mod beside;
mod fault_file;
mod lookout;
mod pipe;
mod sync;
mod validate;

use super::host::Tools;
use crate::io::stream::Stream;
use crate::io::worker::Shared;
use crate::log::WARNING;
use ahead::Ahead;
use beside::{Beside, Request};
use fault_file::FaultFile;
use lookout::Lookout;
use node::{Node, StreamApplier, Worker};
use os::mio::net::TcpStream;
use os::mio::{Events, Poll, Token, Waker};
use os::mpsc::{Receiver, Sender, channel};
use os::time::Duration;
use replication::{LinkId, LinkState, MasterInput, Place, ReplicaInput, ReplicaOutput};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use sync::{Incoming, LoadedData, Loads};

const WAKE: Token = Token(0);
const LINK: Token = Token(1);
const BESIDE: Token = Token(2);
/// Longest time that a connection attempt may take.
const CONNECT_PATIENCE: Duration = Duration::from_secs(10);
/// How often the end of CLIENT PAUSE is looked for, behind which the stream goes on.
const HELD_PERIOD_MS: u64 = 5;
/// Bytes of one read.
const READ_BYTES: usize = 256 * 1024;
/// Bytes read from the master before timers and outputs get their turn.
const READ_TURN: usize = 4 << 20;

/// What a helper thread brings back.
enum Helped {
    /// With a request: the connection beside the link's own.
    Connected(LinkId, Option<Request>, std::io::Result<Box<Connected>>),
    Loaded(LinkId, Result<LoadedData, String>),
    Validated(LinkId, Result<(), String>),
    /// With the link's address, if the master has left it.
    Checked(LinkId, Option<std::net::SocketAddr>),
}

/// A socket, and what encrypts its bytes if `tls-replication` says so.
struct Connected {
    tcp: os::net::TcpStream,
    channel: Option<Box<tls::Channel>>,
}

struct Connection {
    link: LinkId,
    stream: Stream,
    output: Vec<u8>,
    /// The socket may have more to read although no event will come.
    readable: bool,
    /// Reading will reach the end of the stream or an error, without another event.
    has_hung_up: bool,
    /// What was read before its turn: it comes first.
    ahead: Option<Ahead>,
}

impl Connection {
    fn flush(&mut self) {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(n) => {
                    self.output.drain(..n);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A broken connection shows when it is read.
                Err(_) => return,
            }
        }
        let _ = self.stream.flush();
    }

    /// What one read brings: nothing if the socket has no more. An error is why the connection has ended, if that is known.
    fn read<'a>(&mut self, buffer: &'a mut [u8], worker: &Worker) -> Result<&'a [u8], String> {
        while self.readable {
            match self.stream.read(buffer) {
                Ok(0) => return Err(String::new()),
                Ok(n) => {
                    let counter = &worker.stats.repl_input;
                    counter.store(counter.load(Ordering::Relaxed) + n as u64, Ordering::Relaxed);
                    self.readable = n == buffer.len() || self.stream.has_more() || self.has_hung_up;
                    return Ok(&buffer[..n]);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(tls::error_text(&error)),
            }
        }
        Ok(&[])
    }

    fn may_have_more(&self) -> bool {
        self.readable || self.ahead.is_some()
    }
}

/// The driver.
pub struct LinkDriver {
    shared: Arc<Shared>,
    tools: Arc<Tools>,
    poll: Poll,
    waker: Arc<Waker>,
    worker: Worker,
    connection: Option<Connection>,
    /// The stream, while the data come over `connection`.
    beside: Option<Beside>,
    applier: Option<StreamApplier>,
    /// Database that the stream had selected when it was cut.
    selected_db: usize,
    incoming: Option<Incoming>,
    loads: Loads,
    /// The group's settings in the RDB that was loaded last.
    loaded_settings: Option<Vec<u8>>,
    fault_file: FaultFile,
    lookout: Lookout,
    helped: Receiver<Helped>,
    helper: Sender<Helped>,
    /// What is read goes in here. Empty on a master.
    buffer: Vec<u8>,
    seen: Option<(LinkState, u64)>,
}

impl LinkDriver {
    /// A driver with its own poll; `waker` is the poll's. `selected_db` is what the stream had
    /// selected where the loaded data ends.
    pub fn new(
        shared: Arc<Shared>,
        tools: Arc<Tools>,
        poll: Poll,
        waker: Arc<Waker>,
        worker: Worker,
        selected_db: usize,
    ) -> Result<LinkDriver, String> {
        let (helper, helped) = channel();
        Ok(LinkDriver {
            fault_file: FaultFile::restore(&shared.node),
            lookout: Lookout::default(),
            shared,
            tools,
            poll,
            waker,
            worker,
            connection: None,
            beside: None,
            applier: None,
            selected_db,
            incoming: None,
            loads: Loads::start()?,
            loaded_settings: None,
            helped,
            helper,
            buffer: Vec::new(),
            seen: None,
        })
    }

    /// The token that the waker of the poll must have.
    pub const WAKE: Token = WAKE;

    fn node(&self) -> Arc<Node> {
        Arc::clone(&self.shared.node)
    }

    /// Runs until the process ends.
    pub fn run(mut self) {
        let node = self.node();
        let mut events = Events::with_capacity(16);
        while !self.shared.instance.has_ended() {
            self.worker.now = node.base.now();
            let now = self.worker.now.mono();
            if node.ha.in_sync().is_on() {
                // A master's timers add to the log.
                node.note_awake(self.worker.now);
            }
            self.drain(&node);
            let next_master = node.ha().master_timeout(now);
            node.open_gate();
            let next_role = node.ha().role_timeout(now);
            node.ha.repl().link().handle_timeout(now);
            self.drain(&node);
            self.publish_state(&node);
            let next_link = node.ha.repl().link().poll_timeout();
            let next = [next_master, next_link, next_role].into_iter().flatten().min();
            let wants_read = self.wants_read(&node);
            let busy = (wants_read
                && self.connection.as_ref().is_some_and(Connection::may_have_more))
                || self.beside.as_ref().is_some_and(Beside::may_have_more);
            let longest = if self.is_held() { HELD_PERIOD_MS } else { 100 };
            let wait = if busy {
                Duration::ZERO
            } else {
                Duration::from_millis(next.map_or(longest, |at| at.since(now)).min(longest))
            };
            if let Err(error) = self.poll.poll(&mut events, Some(wait))
                && error.kind() != ErrorKind::Interrupted
            {
                panic!("epoll_wait failed: {error}");
            }
            self.worker.now = node.base.now();
            for event in &events {
                let connection = match event.token() {
                    LINK => self.connection.as_mut(),
                    BESIDE => self.beside.as_mut().map(Beside::connection),
                    _ => None,
                };
                if let Some(connection) = connection {
                    connection.has_hung_up |= event.is_read_closed() || event.is_error();
                    connection.readable |= event.is_readable() || connection.has_hung_up;
                    if event.is_writable() {
                        connection.flush();
                    }
                }
            }
            self.take_helped(&node);
            self.close_if_killed(&node);
            if self.is_held() {
                self.apply(&node, &[]);
            }
            self.read_beside(&node);
            self.read_ahead(&node);
            self.read(&node);
            self.look_for_master(&node);
            self.after_round(&node);
        }
    }

    /// Takes what the master has sent, for one turn.
    fn read(&mut self, node: &Node) {
        let mut total = 0;
        while total < READ_TURN && self.wants_read(node) {
            let Some(connection) = &mut self.connection else { return };
            let link = connection.link;
            let piece;
            let result = match connection.ahead.as_mut().map(Ahead::pop) {
                Some(Ok(bytes)) => {
                    piece = bytes;
                    Ok(piece.as_slice())
                }
                Some(Err(error)) => Err(format!("the replication spill file failed: {error}")),
                None => connection.read(&mut self.buffer, &self.worker),
            };
            match result {
                Ok([]) => return,
                Ok(bytes) => {
                    total += bytes.len();
                    // Read after the bytes: the lease of a master in sync mode counts on that.
                    let now = node.base.now().mono();
                    self.lookout.note_heard(now);
                    node.ha.repl().link().handle_input(now, ReplicaInput::Data { link, bytes });
                }
                Err(why) => self.lose_connection(node, link, &why),
            }
            self.drain(node);
        }
    }

    fn wants_read(&self, node: &Node) -> bool {
        // During a pause it would only move from its files into memory.
        let stays_ahead =
            self.is_held() && self.connection.as_ref().is_some_and(|c| c.ahead.is_some());
        !stays_ahead
            && !self.incoming.as_ref().is_some_and(Incoming::is_full)
            && node.ha.repl().link().wants_read()
    }

    /// Does what the link wants done.
    fn drain(&mut self, node: &Node) {
        loop {
            let output = node.ha.repl().link().poll_output();
            match output {
                None => break,
                Some(output) => self.act(node, output),
            }
        }
    }

    fn act(&mut self, node: &Node, output: ReplicaOutput) {
        match output {
            ReplicaOutput::Connect { link, host, port } => self.connect(link, None, host, port),
            ReplicaOutput::Beside { link, host, port, hello, replies, ask } => {
                self.connect(link, Some(Request { hello, replies, ask }), host, port);
            }
            ReplicaOutput::Send { link, bytes } => {
                if let Some(connection) = self.connection.as_mut().filter(|c| c.link == link) {
                    connection.output.extend_from_slice(&bytes);
                    connection.flush();
                }
            }
            ReplicaOutput::Close { link } => {
                if self.connection.as_ref().is_some_and(|c| c.link == link) {
                    self.close_connection(node);
                }
                self.drop_incoming(node, link);
            }
            ReplicaOutput::RdbBegin { link, length, replid, .. } => {
                let same_history = replid == Some(node.log.ids().replid);
                self.begin_rdb(node, link, length, same_history);
            }
            ReplicaOutput::RdbBytes { link, bytes } => self.rdb_bytes(node, link, bytes),
            ReplicaOutput::Inspect { .. } => self.inspect_rdb(node),
            ReplicaOutput::RdbEnd { .. } => self.load_rdb(node),
            ReplicaOutput::StreamBegin { link, full } => {
                let tenure = self.begin_stream(node, link);
                let loaded = self.loaded_settings.take().filter(|_| full);
                if let Some(Err(why)) =
                    tenure.map(|it| node.take_master_settings(loaded.as_deref(), it))
                {
                    self.refuse_settings(node, &why);
                }
                let master = node.ha.repl().link().introduction();
                node.ha().role_input(role::Input::Synced { master, is_full: full });
            }
            ReplicaOutput::Drained => node.base.tell_workers(|| node::Message::Resume),
            ReplicaOutput::Stream { bytes, .. } => self.apply(node, &bytes),
            ReplicaOutput::DropReplicas => {
                node.ha().master_input(self.worker.now.mono(), MasterInput::DropReplicas, None);
            }
            ReplicaOutput::FailoverDone => node.ha().failover_done(),
            ReplicaOutput::FailoverFailed { why } => {
                node.ha().failover_failed(why);
            }
            ReplicaOutput::Log(line) => node.ha().log_line(&line),
        }
    }

    fn connect(&mut self, link: LinkId, request: Option<Request>, host: String, port: u16) {
        self.buffer.resize(READ_BYTES, 0);
        let (helper, waker) = (self.helper.clone(), Arc::clone(&self.waker));
        let shared = Arc::clone(&self.shared);
        let settings = shared.node.base.shared_settings();
        let masters = self.tools.supervisor.as_ref().map(|it| (it.masters)()).unwrap_or_default();
        let own_tls = settings.config.tls_replication.then(|| Arc::clone(&shared.tls));
        let (name, may_bind) = (masters.name_of(&host), masters.takes_any_address());
        let tls = masters.admit(&(host.clone(), port), own_tls);
        let source =
            settings.config.bind_source_addr.non_empty().filter(|_| may_bind).map(|text| {
                let text = String::from_utf8_lossy(text);
                text.parse::<std::net::IpAddr>()
                    .map_err(|_| format!("`bind-source-addr {text}` is not an address"))
            });
        let unsent = request.clone();
        let spawned = runtime::spawn("connect", move || {
            let connected = tls.and_then(|tls| {
                let source = source.transpose().map_err(std::io::Error::other)?;
                let mut last = std::io::Error::other("the host name does not resolve");
                for addr in os::net::resolve(host.as_str(), port)? {
                    match os::sys::connect(&addr, source, CONNECT_PATIENCE) {
                        Ok(stream) => return Ok((stream, tls)),
                        Err(error) => last = error,
                    }
                }
                Err(last)
            });
            let result = connected.and_then(|(mut tcp, tls)| {
                let channel =
                    tls.map(|tls| tls.connect_and_wait(&mut tcp, &name, CONNECT_PATIENCE));
                let mut stream =
                    net::Stream::from_parts(tcp, channel.transpose()?, CONNECT_PATIENCE)?;
                if let Some(login) = settings.config.login() {
                    stream = crate::io::peers::check(&shared.node, stream, &login)?;
                }
                let (tcp, channel) = stream.into_parts().expect("it has one handle, and TCP");
                Ok(Box::new(Connected { tcp, channel: channel.map(Box::new) }))
            });
            // The driver lives as long as the process.
            let _ = helper.send(Helped::Connected(link, request, result));
            let _ = waker.wake();
        });
        if let Err(why) = spawned {
            let _ =
                self.helper.send(Helped::Connected(link, unsent, Err(std::io::Error::other(why))));
        }
    }

    fn take_helped(&mut self, node: &Node) {
        while let Ok(helped) = self.helped.try_recv() {
            let now = self.worker.now.mono();
            match helped {
                Helped::Connected(link, request, result) => {
                    if node.ha.repl().link().link() != link {
                        continue;
                    }
                    if let Some(request) = request {
                        self.begin_beside(link, request, result);
                        continue;
                    }
                    match result.and_then(|connected| self.adopt(link, *connected)) {
                        Ok(ip) => {
                            let place = Place { ip, gateways: node.base.host.gateways() };
                            let connected = ReplicaInput::Connected { link, place };
                            let expected = node.expected_master();
                            let has_keys = node.keyspace.may_have_keys();
                            node.ha.repl().link().expect_master(expected);
                            node.ha.repl().link().set_has_keys(has_keys);
                            node.ha.repl().link().handle_input(now, connected);
                        }
                        Err(error) => {
                            let error = error.to_string();
                            node.ha.repl().link().handle_input(
                                now,
                                ReplicaInput::ConnectFailed { link, error: &error },
                            );
                        }
                    }
                }
                Helped::Loaded(link, result) => self.take_loaded(node, link, result),
                Helped::Validated(link, result) => self.take_validated(node, link, result),
                Helped::Checked(link, left) => self.take_checked(node, link, left),
            }
            self.drain(node);
        }
    }

    /// Takes a connection over; returns its own address.
    fn adopt(&mut self, link: LinkId, connected: Connected) -> std::io::Result<Option<IpAddr>> {
        let (connection, ip) = self.open(link, connected, LINK)?;
        self.connection = Some(connection);
        Ok(ip)
    }

    fn open(
        &self,
        link: LinkId,
        connected: Connected,
        token: Token,
    ) -> std::io::Result<(Connection, Option<IpAddr>)> {
        let Connected { tcp, channel } = connected;
        tcp.set_nonblocking(true)?;
        tcp.set_nodelay(true)?;
        let tcp = TcpStream::from_std(tcp);
        let ip = tcp.local_addr().ok().map(|own| own.ip());
        // The handshake may have brought bytes that the socket has no more.
        let readable = channel.is_some();
        let mut stream = match channel {
            Some(channel) => Stream::tls(tcp, *channel),
            None => Stream::Tcp(tcp),
        };
        stream.register(self.poll.registry(), token)?;
        Ok((
            Connection {
                link,
                stream,
                output: Vec::new(),
                readable,
                has_hung_up: false,
                ahead: None,
            },
            ip,
        ))
    }

    /// The connection ended, or has to, without a word from the link.
    fn lose_connection(&mut self, node: &Node, link: LinkId, error: &str) {
        self.close_connection(node);
        let now = self.worker.now.mono();
        node.ha.repl().link().handle_input(now, ReplicaInput::Closed { link, error });
    }

    /// Ends the connection, and with it the session that applied its stream. What the stream had selected holds for the next
    /// one: a master that goes on from here does not select it again.
    fn close_connection(&mut self, node: &Node) {
        if let Some(mut connection) = self.connection.take() {
            connection.stream.send_close_notify();
            connection.stream.deregister(self.poll.registry());
        }
        if let Some(applier) = self.applier.take() {
            self.selected_db = applier.selected_db();
            applier.close(node, &mut self.worker);
        }
    }

    // ---- the stream ----------------------------------------------------------------------

    fn is_held(&self) -> bool {
        self.applier.as_ref().is_some_and(StreamApplier::is_held)
    }

    /// Nothing is applied of a link that REPLICAOF has ended meanwhile. For any other, returns the log's tenure.
    fn begin_stream(&mut self, node: &Node, link: LinkId) -> Option<u64> {
        // The applier notes the tenure, by which it learns of a later promotion.
        node.ha.repl().link().while_current(link, |master| {
            let now = self.worker.now.mono().0;
            self.applier =
                Some(StreamApplier::new(node, master, now, self.worker.index, self.selected_db));
            node.log.tenure()
        })
    }

    /// A replica that lacks the group's settings must acknowledge nothing. The next handshake brings them again.
    fn refuse_settings(&mut self, node: &Node, why: &str) {
        crate::log::write(WARNING, &format!("Closing the link to the master: {why}"));
        let link = node.ha.repl().link().link();
        self.lose_connection(node, link, why);
    }

    /// Applies what has come, as far as no pause holds it back. What waits is read all the same, as in Redis: so the master
    /// sees a live link, and nothing piles up there.
    fn apply(&mut self, node: &Node, bytes: &[u8]) {
        let Some(applier) = &mut self.applier else { return };
        let (activity, before) = (&node.ha.repl().activity, node.log.offset());
        activity.begin();
        let result = applier.feed(node, &mut self.worker, bytes);
        let is_partial = node.log.offset() == before && !applier.is_held();
        activity.end(if is_partial { bytes.len() } else { 0 });
        if let Err(error) = result {
            crate::log::write(
                WARNING,
                &format!("{error}, from the master. The link is closed, and a full sync follows."),
            );
            node.ha.repl().link().note_nonsense();
            let link = node.ha.repl().link().link();
            return self.lose_connection(node, link, "protocol error");
        }
        if let Some(why) = applier.settings_error.take() {
            return self.refuse_settings(node, &why);
        }
        if let Some(failure) = applier.failure() {
            let input = ReplicaInput::ApplyFailed {
                reason: &failure.reason,
                unsupported: failure.unsupported,
            };
            node.ha.repl().link().handle_input(self.worker.now.mono(), input);
            self.fault_file.update(node);
            if failure.is_partial {
                // The AOF keeps the last consistent state. A promotion rewrites it from memory.
                self.suspend_aof(node);
            }
            self.close_connection(node);
            // Before the sub-replicas are dropped, so that they can't attach again.
            return self.publish_state(node);
        }
        if std::mem::take(&mut applier.ack_wanted) {
            node.ha.repl().link().handle_input(self.worker.now.mono(), ReplicaInput::AckRequested);
        }
    }

    /// CLIENT KILL of the master's link closes it; it is then connected again.
    fn close_if_killed(&mut self, node: &Node) {
        if self.applier.as_ref().is_some_and(StreamApplier::is_killed) {
            let link = node.ha.repl().link().link();
            self.lose_connection(node, link, "killed by a client");
        }
    }

    /// What others see of the link.
    fn publish_state(&mut self, node: &Node) {
        // A change of the role overwrites what was published, whenever it comes.
        let era = node.ha.role().era();
        let (state, upstream) = node.ha.repl().link().states();
        if self.seen.replace((state, era)) == Some((state, era)) {
            return;
        }
        if state == LinkState::None {
            self.buffer = Vec::new();
        }
        node.ha.repl().set_upstream(self.worker.now.mono(), upstream);
    }

    fn after_round(&mut self, node: &Node) {
        self.fault_file.update(node);
        self.begin_aof_again(node, false);
        if self.worker.log_grew {
            self.worker.log_grew = false;
            node.storage.wake_streams(usize::MAX);
        }
    }
}
