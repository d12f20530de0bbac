//! One socket that carries many channels. One event loop reads it, and each loop that owns one of its channels writes to it.

use super::frame::{Frame, PAYLOAD_MAX, RouterId, Violation, data_header};
use super::handshake::Welcome;
use super::{
    Channel, Endpoint, LARGE_BYTES, Peer, Pool, Ready, Selector, SharedEndpoint, Side, lock,
};
use crate::stream::Stream;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

/// The size of the buffer that [`Trunk::receive`] needs.
pub const SCRATCH_BYTES: usize = 128 << 10;
/// With this much output a trunk is flushed before the turn ends. If its socket is full, large writes wait.
const OUTPUT_BYTES: usize = 128 << 10;
/// A write up to this size passes those that wait, until the output is twice as long.
const SMALL_BYTES: usize = 4 << 10;
/// More than the frames without data that one channel can have in the output.
const CONTROL_BYTES: usize = 256;

/// What a router has sent that concerns no existing channel.
pub enum Arrival {
    /// A new channel, and the address that the router gives for its client.
    Channel(Channel, String),
    /// The router's user and password.
    Login(Vec<u8>, Vec<u8>),
    /// The router's ID.
    Router(RouterId),
    /// See [`Trunk::report_return`].
    Returned,
}

#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    /// The handshake is complete, so data may be written.
    is_open: bool,
    /// Channels whose writes were refused, each with its place in the line.
    waiting: BTreeMap<u32, usize>,
}

#[derive(Default)]
struct Socket {
    /// Absent before the handshake and after the end.
    stream: Option<Stream>,
    /// Taken from the output, so that other loops can add to that during the system call.
    bytes: Vec<u8>,
    sent: usize,
}

#[derive(Default)]
struct Heartbeat {
    heard_at: MonoMs,
    /// When a PING was sent after that.
    asked_at: Option<MonoMs>,
}

/// What a trunk shares with its channels.
#[derive(Default)]
pub(super) struct Core {
    socket: Mutex<Socket>,
    channels: Mutex<BTreeMap<u32, SharedEndpoint>>,
    output: Mutex<Output>,
    heartbeat: Mutex<Heartbeat>,
    input_pool: Arc<Pool>,
    output_pool: Arc<Pool>,
}

impl Core {
    pub fn send(self: &Arc<Self>, id: u32, frame: Frame<'_>, caller: &Selector) {
        frame.encode(id, &mut lock(&self.output).bytes);
        caller.flush_later(self);
    }

    /// Writes the output and then `data` from the caller's buffer, and copies only what the socket does not take.
    /// False if the socket is busy or encrypts.
    fn send_directly(&self, id: u32, data: &[u8]) -> bool {
        let mut socket = lock(&self.socket);
        let Socket { stream: Some(stream @ Stream::Tcp(_)), bytes, sent } = &mut *socket else {
            return false;
        };
        let mut output = lock(&self.output);
        if *sent < bytes.len() || !output.is_open || !output.waiting.is_empty() {
            return false;
        }
        let earlier = std::mem::take(&mut output.bytes);
        drop(output);
        let frames: Vec<_> =
            data.chunks(PAYLOAD_MAX).map(|part| (data_header(id, part), part)).collect();
        let framed = frames.iter().flat_map(|(header, part)| [&header[..], part]);
        let mut parts: Vec<_> = Some(&earlier[..])
            .filter(|it| !it.is_empty())
            .into_iter()
            .chain(framed)
            .map(IoSlice::new)
            .collect();
        let (written, mut left) = (stream.write_parts(&parts).unwrap_or(0), &mut parts[..]);
        IoSlice::advance_slices(&mut left, written);
        bytes.clear();
        *sent = 0;
        left.iter().for_each(|part| bytes.extend_from_slice(part));
        true
    }

    /// False if the channel has to wait for an event.
    pub fn send_data(self: &Arc<Self>, id: u32, bytes: &[u8], caller: &Selector) -> bool {
        if bytes.len() >= LARGE_BYTES && self.send_directly(id, bytes) {
            caller.flush_later(self);
            return true;
        }
        let mut output = lock(&self.output);
        if output.bytes.len() >= OUTPUT_BYTES && output.waiting.is_empty() {
            drop(output);
            self.flush(caller);
            output = lock(&self.output);
        }
        let limit = if bytes.len() <= SMALL_BYTES { 2 * OUTPUT_BYTES } else { OUTPUT_BYTES };
        let fits = output.is_open && output.bytes.len() < limit;
        if fits {
            bytes
                .chunks(PAYLOAD_MAX)
                .for_each(|part| Frame::Data(part).encode(id, &mut output.bytes));
        } else {
            let place = output.waiting.len();
            output.waiting.entry(id).or_insert(place);
        }
        drop(output);
        caller.flush_later(self);
        fits
    }

    /// Writes what the socket takes. If that is not all, the reading loop gets an event for the rest.
    pub fn flush(&self, caller: &Selector) {
        let (mut socket, mut waiting) = (lock(&self.socket), Vec::new());
        let Socket { stream: Some(stream), bytes, sent } = &mut *socket else { return };
        // Later output is flushed by the loop that adds it.
        let mut has_taken = false;
        loop {
            if *sent < bytes.len() {
                match stream.write(&bytes[*sent..]) {
                    Ok(count) if count > 0 => *sent += count,
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    // Reading reports a failure, after the frames that came before it.
                    _ => break,
                }
            } else if std::mem::replace(&mut has_taken, true) {
                _ = stream.flush();
                break;
            } else {
                let mut output = lock(&self.output);
                bytes.clear();
                *sent = 0;
                std::mem::swap(bytes, &mut output.bytes);
                waiting.extend(std::mem::take(&mut output.waiting));
            }
        }
        drop(socket);
        waiting.sort_unstable_by_key(|(_, place)| *place);
        for (id, _) in waiting {
            if let Some(endpoint) = lock(&self.channels).get(&id) {
                lock(endpoint).notify(Ready::Write, caller);
            }
        }
    }

    pub fn is_open(&self) -> bool {
        lock(&self.output).is_open
    }

    pub fn forget(&self, id: u32) {
        lock(&self.channels).remove(&id);
    }

    /// Asks for a sign of life if there has been none for `quiet_ms`.
    pub fn probe(self: &Arc<Self>, now: MonoMs, quiet_ms: u64, caller: &Selector) {
        let mut heartbeat = lock(&self.heartbeat);
        if heartbeat.asked_at.is_none() && now.since(heartbeat.heard_at) >= quiet_ms {
            heartbeat.asked_at = Some(now);
            drop(heartbeat);
            self.send(0, Frame::Ping, caller);
        }
    }

    pub fn heard_at(&self) -> MonoMs {
        lock(&self.heartbeat).heard_at
    }

    pub fn unanswered_since(&self) -> Option<MonoMs> {
        lock(&self.heartbeat).asked_at
    }
}

/// A trunk, as the loop that reads it has it. Dropping it closes the socket and ends all its channels.
pub struct Trunk {
    core: Arc<Core>,
    side: Side,
    selector: Arc<Selector>,
    /// The start of a frame.
    partial: Vec<u8>,
    last_id: u32,
    most_channels: usize,
}

impl Trunk {
    fn new(side: Side, selector: &Arc<Selector>) -> Trunk {
        let (core, selector) = (Arc::default(), Arc::clone(selector));
        Trunk { core, side, selector, partial: Vec::new(), last_id: 0, most_channels: 0 }
    }

    /// A router's end. Its channels take no data before [`Trunk::start`].
    pub fn for_router(selector: &Arc<Selector>) -> Trunk {
        Trunk::new(Side::Router, selector)
    }

    /// A node's end, which completes the handshake.
    pub fn accept(
        selector: &Arc<Selector>,
        now: MonoMs,
        stream: Stream,
        welcome: Welcome<'_>,
    ) -> Trunk {
        let trunk = Trunk::new(Side::Node, selector);
        trunk.core.input_pool.set_size(welcome.pool_bytes);
        trunk.begin(now, stream, welcome.encode().into_bytes());
        trunk
    }

    /// Takes the size of the pool in the node's welcome, and tells it the router's.
    pub fn agree_on_pools(&self, node_bytes: usize, own_bytes: usize) {
        self.core.output_pool.set_size(node_bytes);
        self.core.input_pool.set_size(own_bytes);
        self.core.send(0, Frame::Pool(own_bytes as u32), &self.selector);
    }

    /// The node has sent its welcome. The router's ID, user and password also apply to the channels that wait.
    pub fn start(
        &self,
        now: MonoMs,
        stream: Stream,
        id: Option<RouterId>,
        login: Option<(&[u8], &[u8])>,
    ) {
        let mut first = Vec::new();
        let frames = id.map(Frame::Router).into_iter().chain(login.and_then(login_frame));
        frames.for_each(|frame| frame.encode(0, &mut first));
        self.begin(now, stream, first);
    }

    fn begin(&self, now: MonoMs, stream: Stream, first: Vec<u8>) {
        *lock(&self.core.socket) = Socket { stream: Some(stream), bytes: first, sent: 0 };
        *lock(&self.core.heartbeat) = Heartbeat { heard_at: now, asked_at: None };
        lock(&self.core.output).is_open = true;
        self.flush_later();
    }

    /// Replaces the user and password for later channels.
    pub fn log_in(&self, login: (&[u8], &[u8])) {
        login_frame(login).into_iter().for_each(|frame| self.core.send(0, frame, &self.selector));
    }

    /// Tells a node that has the router's ID that all clients have arrived after a change of masters.
    pub fn report_return(&self) {
        self.core.send(0, Frame::Returned, &self.selector);
    }

    /// Opens a channel for a client with this [printable](super::printable) address, and asks for a sign of life.
    pub fn open(&mut self, now: MonoMs, client: &str) -> Channel {
        let (endpoint, mut channels) = (self.endpoint(), lock(&self.core.channels));
        self.last_id = self.last_id.wrapping_add(1);
        while channels.contains_key(&self.last_id) {
            self.last_id = self.last_id.wrapping_add(1);
        }
        channels.insert(self.last_id, Arc::clone(&endpoint));
        drop(channels);
        self.core.send(self.last_id, Frame::Open(client), &self.selector);
        self.core.probe(now, 0, &self.selector);
        self.channel(self.last_id, endpoint)
    }

    fn endpoint(&self) -> SharedEndpoint {
        Endpoint::shared(self.side, Some(&self.core.input_pool), &self.core.output_pool)
    }

    fn channel(&self, id: u32, endpoint: SharedEndpoint) -> Channel {
        Channel::new(endpoint, Peer::Remote(Arc::clone(&self.core), id), &self.selector)
    }

    /// Reads once, and hands the frames to their channels. True if more may be there. After an error, drop the trunk.
    pub fn receive(
        &mut self,
        now: MonoMs,
        scratch: &mut [u8],
        arrivals: &mut Vec<Arrival>,
    ) -> io::Result<bool> {
        let start = self.partial.len();
        let read =
            self.with_stream(|stream| (stream.read(&mut scratch[start..]), stream.has_more()));
        let (end, has_more) = match read {
            None | Some((Ok(0), _)) => return Err(ErrorKind::UnexpectedEof.into()),
            Some((Ok(count), has_more)) => (start + count, has_more),
            Some((Err(error), _)) => {
                return match error.kind() {
                    ErrorKind::WouldBlock => Ok(false),
                    ErrorKind::Interrupted => Ok(true),
                    _ => Err(error),
                };
            }
        };
        *lock(&self.core.heartbeat) = Heartbeat { heard_at: now, asked_at: None };
        scratch[..start].copy_from_slice(&self.partial);
        self.dispatch(&scratch[..end], arrivals)
            .map_err(|why| io::Error::new(ErrorKind::InvalidData, why))?;
        Ok(has_more || end == scratch.len())
    }

    fn dispatch(&mut self, mut input: &[u8], arrivals: &mut Vec<Arrival>) -> Result<(), Violation> {
        let (mut channels, mut is_asked) = (lock(&self.core.channels), false);
        while let Some((id, frame)) = Frame::parse(&mut input)? {
            match (frame, channels.get(&id)) {
                (Frame::Ping, _) => is_asked = true,
                (Frame::Pong, _) => {}
                (Frame::Pool(bytes), _) => self.core.output_pool.set_size(bytes as usize),
                (Frame::Login { user, password }, _) if self.side == Side::Node => {
                    arrivals.push(Arrival::Login(user.into(), password.into()));
                }
                (Frame::Router(id), _) if self.side == Side::Node => {
                    arrivals.push(Arrival::Router(id))
                }
                (Frame::Returned, _) if self.side == Side::Node => arrivals.push(Arrival::Returned),
                (Frame::Open(client), None) if self.side == Side::Node => {
                    let endpoint = self.endpoint();
                    channels.insert(id, Arc::clone(&endpoint));
                    arrivals.push(Arrival::Channel(self.channel(id, endpoint), client.into()));
                }
                (_, Some(endpoint)) => {
                    let mut endpoint = lock(endpoint);
                    if matches!(frame, Frame::Data(part) if part.len() == PAYLOAD_MAX)
                        && endpoint.inbox.is_empty()
                    {
                        endpoint.inbox.reserve(PAYLOAD_MAX + data_ahead(id, input));
                    }
                    endpoint.apply(frame, &self.selector)?;
                }
                // This end has closed the channel.
                (_, None) => {}
            }
        }
        self.most_channels = self.most_channels.max(channels.len());
        drop(channels);
        self.partial = input.to_vec();
        if is_asked {
            self.core.send(0, Frame::Pong, &self.selector);
        }
        let output = lock(&self.core.output);
        let backlog = output.bytes.len() + output.waiting.len();
        match backlog > 4 * OUTPUT_BYTES + self.most_channels * CONTROL_BYTES {
            true => Err("the peer sends frames and reads none"),
            false => Ok(()),
        }
    }

    /// Call it when the socket has become writable.
    pub fn flush_later(&self) {
        self.selector.flush_later(&self.core);
    }

    /// Gives access to the socket, if it has one.
    pub fn with_stream<T>(&self, action: impl FnOnce(&mut Stream) -> T) -> Option<T> {
        lock(&self.core.socket).stream.as_mut().map(action)
    }

    /// The calling loop reads it from now on.
    pub fn move_to(&mut self, selector: &Arc<Selector>) {
        self.selector = Arc::clone(selector);
    }

    /// Whether this end has any channel.
    pub fn is_used(&self) -> bool {
        !lock(&self.core.channels).is_empty()
    }

    /// When the peer last sent something.
    pub fn heard_at(&self) -> MonoMs {
        self.core.heard_at()
    }

    /// Asks for a sign of life if there has been none for `quiet_ms`.
    pub fn probe(&self, now: MonoMs, quiet_ms: u64) {
        self.core.probe(now, quiet_ms, &self.selector);
    }

    /// Since when the peer has owed a sign of life.
    pub fn unanswered_since(&self) -> Option<MonoMs> {
        self.core.unanswered_since()
    }

    /// Ends the channels that have never received data. Their reads return `error`.
    pub fn fail_new_channels(&self, error: ErrorKind) {
        for mut endpoint in lock(&self.core.channels).values().map(|it| lock(it)) {
            if !endpoint.has_received {
                endpoint.lose(Some(error), &self.selector);
            }
        }
    }

    /// Frees the spare memory of a quiet trunk.
    pub fn trim(&self) {
        let mut socket = lock(&self.core.socket);
        if socket.sent == socket.bytes.len() {
            (socket.bytes, socket.sent) = (Vec::new(), 0);
            lock(&self.core.output).bytes.shrink_to_fit();
        }
    }
}

impl Drop for Trunk {
    fn drop(&mut self) {
        *lock(&self.core.socket) = Socket::default();
        lock(&self.core.channels).values().for_each(|it| lock(it).lose(None, &self.selector));
    }
}

/// The bytes of data for one channel with which `input` begins.
fn data_ahead(channel: u32, mut input: &[u8]) -> usize {
    let mut bytes = 0;
    while let Ok(Some((id, Frame::Data(part)))) = Frame::parse(&mut input)
        && id == channel
    {
        bytes += part.len();
    }
    bytes
}

/// `None` for a login that no frame can hold.
fn login_frame<'a>((user, password): (&'a [u8], &'a [u8])) -> Option<Frame<'a>> {
    (user.len() + password.len() < PAYLOAD_MAX).then_some(Frame::Login { user, password })
}

/// Gives arbitrary bytes to the parsers and to both ends of a trunk, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(data: &[u8]) {
    if let Some(welcome) = Welcome::parse(data) {
        assert_eq!(Welcome::parse(welcome.encode().as_bytes()), Some(welcome));
    }
    let (mut rest, mut encoded) = (data, Vec::new());
    while let Ok(Some((id, frame))) = Frame::parse(&mut rest) {
        frame.encode(id, &mut encoded);
    }
    assert_eq!([&encoded, rest].concat(), data);
    for side in [Side::Router, Side::Node] {
        let mut trunk = Trunk::new(side, &Selector::new(|| {}));
        let mut arrivals = vec![Arrival::Channel(trunk.open(MonoMs(0), "a:1"), String::new())];
        _ = trunk.dispatch(data, &mut arrivals);
        for arrival in &mut arrivals {
            if let Arrival::Channel(channel, _) = arrival {
                assert!(channel.unread() <= super::WINDOW);
                _ = (channel.read(&mut [0; 64]), channel.write(b"x"));
            }
        }
    }
}
