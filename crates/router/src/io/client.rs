//! Moves bytes between one session and its sockets.

use super::credentials::Credentials;
use super::socket::Socket;
use crate::buffer::Buffer;
use crate::session::{Context, Drain, Link, Session};
use os::mio::event::Event;
use os::mio::net::TcpStream;
use os::mio::{Poll, Token};
use runtime::descriptors::Descriptors;
use runtime::log::Throttle;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use stdx::MonoMs;

/// Time for a client to finish its TLS handshake, or to read its last replies.
const STALL_MS: u64 = 30_000;
/// Input is discarded for this long before closing. Unread input would cause a reset, which can destroy the last reply.
const LINGER_MS: u64 = 1000;

/// What the event loop lends to its clients.
pub struct Shared {
    pub poll: Poll,
    pub credentials: Credentials,
    /// Machines that share a host differ by their loopback addresses. A machine's router connects from its own, as its
    /// data node and sentinel do.
    pub loopback_source: Option<IpAddr>,
    /// Present if other roles share the process, and need descriptors too.
    pub descriptors: Option<Descriptors>,
    pub scratch: Vec<u8>,
    pub log: Throttle,
}

impl Shared {
    /// Whether this socket has a descriptor that clients must leave to the machine.
    pub fn is_reserved(&self, stream: &TcpStream) -> bool {
        self.descriptors.is_some_and(|limit| !limit.allows_client(stream.as_raw_fd()))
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

#[derive(Clone, Copy)]
enum Phase {
    Open { since: MonoMs },
    Flushing { until: MonoMs },
    Lingering { until: MonoMs },
}

pub struct Client {
    pub session: Session,
    index: usize,
    peer: SocketAddr,
    socket: Socket,
    /// The sockets of the session's links, with their IDs and in their order.
    nodes: Vec<(u32, Socket)>,
    phase: Phase,
    has_input: bool,
    drain: Option<Drain>,
}

impl Client {
    pub fn new(
        now: MonoMs,
        index: usize,
        peer: SocketAddr,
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
            drain: None,
        }
    }

    pub fn note(&mut self, event: &Event) {
        let link = event.token().0 as u32;
        match self.nodes.iter_mut().find(|node| node.0 == link) {
            Some((_, socket)) => socket.note(event),
            None if link == 0 => self.socket.note(event),
            None => {}
        }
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
        let wake_at = self.session.step(cx);
        let has_failed = !self.match_links(cx, shared);
        let was_congested = self.session.is_congested();
        for ((_, socket), link) in self.nodes.iter_mut().zip(&mut self.session.links) {
            // Reading reports the failure, after the replies that came before it.
            _ = socket.write(&mut link.output);
        }
        if self.socket.write(&mut self.session.output).is_err() {
            self.session.output = Buffer::default();
        }
        if let Some(warning) = self.session.warning.take() {
            shared.log.warning(format!("Client {}: {warning}", self.peer));
        }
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
        match self.socket.read(&mut shared.scratch) {
            Ok(bytes) => self.session.input.extend(bytes),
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
                match self.nodes[at].1.read(&mut shared.scratch) {
                    Ok([]) => {}
                    Ok(bytes) => {
                        self.session.links[at].input.extend(bytes);
                        self.session.receive(cx, at);
                    }
                    Err(error) => {
                        self.nodes.remove(at);
                        self.link_failed(cx, shared, at, &error);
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
        if error.kind() != ErrorKind::UnexpectedEof {
            shared.log.warning(format!(
                "Node {}: {}",
                self.session.links[at].node,
                tls::error_text(error)
            ));
        }
        self.session.link_closed(cx, at);
    }

    /// Closes the sockets of dropped links and connects new ones. False if an attempt failed at once.
    fn match_links(&mut self, cx: &Context, shared: &mut Shared) -> bool {
        let mut links = self.session.links.iter().peekable();
        self.nodes.retain(|(id, socket)| {
            let is_kept = links.next_if(|link| link.id == *id).is_some();
            if !is_kept {
                socket.discard_unsent();
            }
            is_kept
        });
        let count = self.session.links.len();
        while let Some(link) = self.session.links.get(self.nodes.len()) {
            match self.connect(shared, link) {
                Ok(socket) => self.nodes.push((link.id, socket)),
                Err(error) => {
                    if error.kind() == ErrorKind::QuotaExceeded {
                        self.session.exceed(cx, "open file limit");
                    }
                    self.link_failed(cx, shared, self.nodes.len(), &error)
                }
            }
        }
        self.nodes.len() == count
    }

    fn connect(&self, shared: &Shared, link: &Link) -> io::Result<Socket> {
        let source = shared.loopback_source.filter(|_| link.node.ip().is_loopback());
        let stream = TcpStream::connect_from(link.node, source)?;
        if shared.is_reserved(&stream) {
            return Err(io::Error::new(ErrorKind::QuotaExceeded, "too many open files"));
        }
        Socket::new(
            stream,
            shared.credentials.channel_to(link.node)?,
            shared.poll.registry(),
            token(self.index, link.id),
        )
    }

    /// Returns when the client is dropped.
    fn advance_phase(&mut self, now: MonoMs) -> Option<MonoMs> {
        loop {
            self.phase = match self.phase {
                Phase::Open { .. } if self.session.is_closed() => {
                    Phase::Flushing { until: now + STALL_MS }
                }
                Phase::Open { since } => {
                    return self.socket.is_handshaking().then_some(since + STALL_MS);
                }
                Phase::Flushing { .. }
                    if self.session.output.is_empty() && self.socket.is_flushed() =>
                {
                    self.socket.end_output();
                    Phase::Lingering { until: now + LINGER_MS }
                }
                Phase::Lingering { .. } if !self.has_input => return Some(now),
                Phase::Flushing { until } | Phase::Lingering { until } => return Some(until),
            };
        }
    }
}
