//! Moves bytes between one session and its sockets.

use super::socket::Socket;
use super::upstream::{REROUTE, Upstream};
use crate::buffer::Buffer;
use crate::session::{Context, Drain, End, Link, Session};
use os::mio::{Poll, Token};
use runtime::descriptors::Descriptors;
use runtime::log::Throttle;
use runtime::stream::Stream;
use std::io::{self, ErrorKind};
use stdx::MonoMs;

/// Time for a client to finish its TLS handshake, or to read some of its last replies.
const STALL_MS: u64 = 30_000;
/// Input is discarded until none has come for this long. Unread input would cause a reset, which can destroy the last reply.
const LINGER_MS: u64 = 1000;

/// What the event loop lends to its clients.
pub struct Shared {
    pub poll: Poll,
    pub upstream: Upstream,
    /// Present if other roles share the process, and need descriptors too.
    pub descriptors: Option<Descriptors>,
    pub scratch: Vec<u8>,
    pub log: Throttle,
}

impl Shared {
    /// Whether this socket has a descriptor that clients must leave to the machine.
    pub fn is_reserved(&self, stream: &Stream) -> bool {
        self.descriptors.is_some_and(|limit| !limit.allows_client(stream.fd()))
    }
}

/// The token of a client's link, or with link 0 of its own socket.
pub fn token(client: usize, link: u32) -> Token {
    Token(client << 32 | link as usize)
}

pub fn client_of(token: Token) -> usize {
    token.0 >> 32
}

/// When a client needs its next turn.
pub enum Next {
    Now,
    /// After an event, or at this time.
    Later(Option<MonoMs>),
    Never,
}

/// What connecting a session's new links has come to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Links {
    Matched,
    /// The session can send more at once.
    Confirmed,
    Failed,
}

/// How much one read may add to buffers with this limit.
fn read_limit(bytes_max: usize) -> usize {
    (bytes_max / 16).max(64 << 10)
}

#[derive(Clone, Copy)]
enum Phase {
    Open { since: MonoMs },
    Flushing { until: MonoMs, unsent: usize },
    Lingering { since: MonoMs },
}

pub struct Client {
    pub session: Session,
    index: usize,
    peer: String,
    socket: Socket,
    /// The sockets of the session's links, with their IDs and in their order.
    nodes: Vec<(u32, Socket)>,
    phase: Phase,
    has_input: bool,
    /// When it last sent something.
    heard_at: MonoMs,
    drain: Option<Drain>,
}

impl Client {
    pub fn new(
        now: MonoMs,
        index: usize,
        peer: String,
        socket: Socket,
        session: Session,
    ) -> Client {
        Client {
            session,
            index,
            peer,
            socket,
            nodes: Vec::new(),
            phase: Phase::Open { since: now },
            has_input: true,
            heard_at: now,
            drain: None,
        }
    }

    /// The socket that an event is meant for.
    pub fn socket(&mut self, token: Token) -> Option<&mut Socket> {
        match token.0 as u32 {
            0 => Some(&mut self.socket),
            link => self.nodes.iter_mut().find(|node| node.0 == link).map(|node| &mut node.1),
        }
    }

    /// Prepares a move to another loop. Its channels stay on their trunks.
    pub fn leave(&mut self, shared: &Shared) {
        self.sockets().for_each(|(_, socket)| socket.leave(shared.poll.registry()));
    }

    /// Completes that move.
    pub fn join(&mut self, shared: &Shared, index: usize) {
        self.index = index;
        for (link, socket) in self.sockets() {
            socket.join(shared.poll.registry(), &shared.upstream.selector, token(index, link));
        }
    }

    fn sockets(&mut self) -> impl Iterator<Item = (u32, &mut Socket)> {
        self.nodes.iter_mut().map(|(id, socket)| (*id, socket)).chain([(0, &mut self.socket)])
    }

    pub fn is_tcp(&self) -> bool {
        self.socket.stream().tcp().is_some()
    }

    /// See [`Session::attach`].
    pub fn attach(&mut self, cx: &Context) -> bool {
        !self.socket.is_handshaking() && self.session.attach(cx)
    }

    pub fn buffered_bytes(&self) -> usize {
        self.session.buffered_bytes() + self.nodes.iter().map(|node| node.1.unread()).sum::<usize>()
    }

    /// Closes between two requests, or else after the replies to those in flight.
    pub fn shut_down(&mut self, now: MonoMs) {
        self.drain = Some(Drain::new(now));
    }

    /// Reads each socket at most once, so that a busy client cannot starve the others.
    pub fn turn(&mut self, cx: &Context, shared: &mut Shared) -> Next {
        // Nodes first: a request must not be sent on a link that is known to be closed.
        self.read_nodes(cx, shared);
        self.read_client(cx, shared);
        let mut stop_at = self.drain.as_mut().map(|drain| drain.stop_at(cx.now, &self.session));
        if stop_at.take_if(|time| *time <= cx.now).is_some() {
            self.session.stop(cx.now);
            (self.drain, self.has_input) = (None, false);
        }
        let (wake_at, has_failed) = loop {
            let wake_at = self.session.step(cx);
            match self.match_links(cx, shared) {
                Links::Confirmed => {}
                links => break (wake_at, links == Links::Failed),
            }
        };
        let was_congested = self.session.is_congested();
        for ((_, socket), link) in self.nodes.iter_mut().zip(&mut self.session.links) {
            // Reading reports the failure, after the replies that came before it.
            _ = socket.write(&mut link.output);
            if let Some(end) = link.end.filter(|_| link.output.is_empty() && socket.is_flushed()) {
                socket.end_output(end);
            }
        }
        if self.socket.write(&mut self.session.output).is_err() {
            self.session.output = Buffer::default();
        }
        if let Some(warning) = self.session.warning.take() {
            shared.log.warning(format!("Client {}: {warning}", self.peer));
        }
        // What came after a shutdown stopped the session must be discarded too.
        self.has_input |=
            self.session.is_closed() && self.socket.is_readable && !self.socket.has_hung_up;
        let deadline = self.advance_phase(cx.now);
        if deadline.is_some_and(|deadline| deadline <= cx.now) {
            return Next::Never;
        }
        let can_read =
            self.can_read_client() || (0..self.nodes.len()).any(|at| self.can_read_node(at));
        if can_read || has_failed || (was_congested && !self.session.is_congested()) {
            return Next::Now;
        }
        Next::Later(deadline.or(wake_at).into_iter().chain(stop_at).min())
    }

    fn can_read_client(&self) -> bool {
        self.has_input
            && self.socket.is_readable
            && (self.socket.has_hung_up || self.session.wants_input())
    }

    fn can_read_node(&self, at: usize) -> bool {
        let socket = &self.nodes[at].1;
        socket.is_readable && (socket.has_hung_up || self.session.wants_replies(at))
    }

    fn read_client(&mut self, cx: &Context, shared: &mut Shared) {
        if !self.can_read_client() {
            return;
        }
        let most = read_limit(cx.settings.held_bytes_max);
        let is_first = cx.settings.logs_in_by_certificate && self.socket.is_handshaking();
        let read = self.socket.read(&mut self.session.input, &mut shared.scratch, most);
        if let Some(name) = is_first.then(|| self.socket.stream().peer_name()).flatten() {
            self.session.take_certificate(name);
        }
        match read {
            Ok(0) => {}
            Ok(_) => self.heard_at = cx.now,
            Err(error) => {
                if error.kind() == ErrorKind::InvalidData {
                    shared.log.warning(format!(
                        "Client {}: {}",
                        self.peer,
                        tls::error_text(&error)
                    ));
                }
                self.has_input = false;
                self.session.end_input(cx.now);
            }
        }
    }

    fn read_nodes(&mut self, cx: &Context, shared: &mut Shared) {
        for at in (0..self.nodes.len()).rev() {
            while self.can_read_node(at) {
                let Client { nodes, session, socket, .. } = self;
                let (node, most) = (&mut nodes[at].1, read_limit(cx.settings.reply_bytes_max));
                let pass_on = |reply: &stdx::Spliced| {
                    session.receive_shared(cx, at, reply, |output, more| {
                        socket.write_with(output, more)
                    });
                };
                let read = match node.read_shared(most, pass_on) {
                    true => Ok(0),
                    false => node.read(&mut session.links[at].input, &mut shared.scratch, most),
                };
                match read {
                    Ok(0) => {}
                    Ok(_) => self.session.receive(cx, at),
                    Err(error) => {
                        let other = match error.kind() {
                            REROUTE => self.connect(cx, shared, at),
                            _ => Err(error),
                        };
                        match other {
                            Ok(socket) => self.nodes[at].1 = socket,
                            Err(error) => {
                                self.nodes.remove(at);
                                self.link_failed(cx, shared, at, &error);
                            }
                        }
                        break;
                    }
                }
                if !self.nodes[at].1.has_hung_up {
                    break;
                }
            }
        }
    }

    fn link_failed(&mut self, cx: &Context, shared: &mut Shared, at: usize, error: &io::Error) {
        if error.kind() == ErrorKind::QuotaExceeded {
            self.session.exceed(cx, "open file limit");
        }
        if error.kind() != ErrorKind::UnexpectedEof {
            shared.log.warning(format!(
                "Node {}: {}",
                self.session.links[at].node,
                tls::error_text(error)
            ));
        }
        self.session.link_closed(cx, at);
    }

    /// Closes the sockets of dropped links and connects new ones.
    fn match_links(&mut self, cx: &Context, shared: &mut Shared) -> Links {
        let mut links = self.session.links.iter().peekable();
        self.nodes.retain(|(id, socket)| {
            let is_kept = links.next_if(|link| link.id == *id).is_some();
            if !is_kept {
                socket.discard_unsent();
            }
            is_kept
        });
        let mut outcome = Links::Matched;
        while let Some(&Link { id, .. }) = self.session.links.get(self.nodes.len()) {
            match self.connect(cx, shared, self.nodes.len()) {
                Ok(socket) => {
                    let is_open = socket.stream().channel().is_some_and(|it| it.is_established());
                    self.nodes.push((id, socket));
                    if is_open && self.session.confirm_link(cx, self.nodes.len() - 1) {
                        outcome = outcome.max(Links::Confirmed);
                    }
                }
                Err(error) => {
                    self.link_failed(cx, shared, self.nodes.len(), &error);
                    outcome = Links::Failed;
                }
            }
        }
        outcome
    }

    fn connect(&mut self, cx: &Context, shared: &mut Shared, at: usize) -> io::Result<Socket> {
        let link = &mut self.session.links[at];
        let (registry, token) = (shared.poll.registry(), token(self.index, link.id));
        let socket = shared.upstream.connect(cx, registry, link.node, &self.peer, token)?;
        if shared.is_reserved(socket.stream()) {
            return Err(io::Error::new(ErrorKind::QuotaExceeded, "too many open files"));
        }
        link.is_channel = socket.stream().channel().is_some();
        Ok(socket)
    }

    /// Returns when the client is dropped.
    fn advance_phase(&mut self, now: MonoMs) -> Option<MonoMs> {
        let left = self.session.output.len();
        loop {
            self.phase = match self.phase {
                Phase::Open { .. } if self.session.is_closed() => {
                    Phase::Flushing { until: now + STALL_MS, unsent: left }
                }
                Phase::Open { since } => {
                    return self.socket.is_handshaking().then_some(since + STALL_MS);
                }
                Phase::Flushing { .. }
                    if self.session.output.is_empty() && self.socket.is_flushed() =>
                {
                    // A plain socket whose input has ended is closed at once.
                    if self.has_input || self.socket.is_tls() {
                        self.socket.end_output(End::AfterRequests);
                    }
                    Phase::Lingering { since: now }
                }
                Phase::Lingering { .. } if !self.has_input => return Some(now),
                Phase::Lingering { since } => {
                    return Some((since.max(self.heard_at) + LINGER_MS).min(since + STALL_MS));
                }
                Phase::Flushing { unsent, .. } if left < unsent => {
                    Phase::Flushing { until: now + STALL_MS, unsent: left }
                }
                Phase::Flushing { until, .. } => return Some(until),
            };
        }
    }
}
