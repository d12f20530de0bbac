//! Connections between a router and a node that need no socket of their own.
//!
//! A [`Channel`] reads and writes like a non-blocking socket. Its peer is in this process, or at the other end of a [`Trunk`], which
//! carries many channels over one socket. Any event loop may own a channel, whichever loop reads its trunk.
//!
//! Invariants:
//!
//! 1. A sender is at most [`WINDOW`] bytes ahead of its reader, plus its loan from a [`Pool`].
//!    So a trunk is always read, and no channel can stop another.
//! 2. Only data needs credit. A channel can always be closed.
//! 3. The router reads all that the node wrote before closing. The node reads nothing more once the router has closed, because the
//!    router has given up on those requests.
//!
//! Lock order: a trunk's socket or its table of channels, then its output or an endpoint, then a selector's events.

mod frame;
pub mod handshake;
mod pool;
mod selector;
#[cfg(test)]
mod tests;
mod trunk;

pub use frame::{RouterId, printable};
pub use pool::Pool;
pub use selector::{Ready, Selector};
pub use trunk::{Arrival, SCRATCH_BYTES, Trunk, fuzz};

use frame::{Frame, Violation};
use os::memory::Counting;
use pool::Loan;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stdx::{MonoMs, Spliced};
use trunk::Core;

/// The credit with which each direction of a channel starts, in bytes.
pub const WINDOW: usize = 256 << 10;
/// A buffer of this size changes hands where it can, instead of being copied.
pub const LARGE_BYTES: usize = 32 << 10;
/// Capacity that an empty inbox keeps.
const IDLE_BYTES: usize = 2 << 10;

/// While a trunk has blocked pops, its router is asked for a sign of life unless it gave one this recently.
const PROBE_MS: u64 = 10;

/// The data node in a router's own process.
pub trait LocalNode: Send + Sync {
    /// What it answers in the [`handshake`].
    fn run_id(&self) -> &str;
    /// Its present `maxclients`.
    fn maxclients(&self) -> u32;

    /// What its channels in memory borrow from.
    fn pool(&self) -> &Arc<Pool>;
    /// The ID by which the router in its process introduces itself to other nodes.
    fn router_id(&self) -> u64;
    /// Takes what [`Trunk::report_return`] would send.
    fn note_return(&self);
    /// The router has ended.
    fn note_end(&self);
    /// Takes the node's end of a channel for `client`. It counts as a connection from `router` to `node`.
    fn accept(&self, channel: Channel, client: &str, router: SocketAddr, node: SocketAddr);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Router,
    Node,
}

/// The state of one end of a channel, which its peer's frames change.
struct Endpoint {
    side: Side,
    /// A reply from a node in this process. It comes before the inbox.
    shared: Option<Spliced>,
    inbox: VecDeque<u8>,
    /// Bytes that were read, and that the peer has no new credit for yet.
    uncredited: usize,
    /// Covers those and the inbox. A peer in this process needs no such check.
    input_loan: Option<Loan>,
    /// Bytes that were written, and that the peer has given no new credit for yet.
    outstanding: usize,
    output_loan: Loan,
    /// A write was refused, so the owner needs an event.
    awaits_credit: bool,
    has_received: bool,
    has_input_ended: bool,
    is_closed: bool,
    /// What a read returns in place of the end of the input.
    error: Option<ErrorKind>,
    owner: Option<(Arc<Selector>, usize)>,
}

type SharedEndpoint = Arc<Mutex<Endpoint>>;

impl Endpoint {
    fn shared(side: Side, input: Option<&Arc<Pool>>, output: &Arc<Pool>) -> SharedEndpoint {
        Arc::new(Mutex::new(Endpoint {
            side,
            shared: None,
            inbox: VecDeque::new(),
            uncredited: 0,
            input_loan: input.map(Loan::new),
            outstanding: 0,
            output_loan: Loan::new(output),
            awaits_credit: false,
            has_received: false,
            has_input_ended: false,
            is_closed: false,
            error: None,
            owner: None,
        }))
    }

    fn unread(&self) -> usize {
        self.inbox.len() + self.shared.as_ref().map_or(0, Spliced::total)
    }

    /// Copies the shared reply to the front of the inbox.
    #[cold]
    fn unshare(&mut self) {
        let _counting = Counting::begin();
        if let Some(shared) = self.shared.take() {
            let (first, second) = self.inbox.as_slices();
            self.inbox = [shared.slices(), vec![first, second]].concat().concat().into();
        }
    }

    /// False if the peer may not have so many bytes on their way.
    fn cover_input(&mut self, total: usize) -> bool {
        self.input_loan.as_mut().is_none_or(|loan| loan.cover(total) == total)
    }

    /// Takes credit for up to `wanted` bytes.
    #[inline]
    fn take_credit(&mut self, wanted: usize) -> usize {
        let taken = self.output_loan.cover(self.outstanding + wanted) - self.outstanding;
        self.outstanding += taken;
        taken
    }

    fn return_credit(&mut self, bytes: usize) {
        self.outstanding = self.output_loan.cover(self.outstanding.saturating_sub(bytes));
    }

    fn apply(&mut self, frame: Frame<'_>, caller: &Selector) -> Result<(), Violation> {
        match frame {
            _ if self.is_closed => {}
            Frame::Data(bytes) => {
                if self.has_input_ended
                    || !self.cover_input(self.inbox.len() + self.uncredited + bytes.len())
                {
                    return Err("a channel has data beyond its credit");
                }
                self.inbox.extend(bytes);
                self.has_received = true;
                self.notify(Ready::Read, caller);
            }
            Frame::Credit(bytes) => {
                if bytes as usize > self.outstanding {
                    return Err("a channel has credit beyond its window");
                }
                self.return_credit(bytes as usize);
                if std::mem::take(&mut self.awaits_credit) {
                    self.notify(Ready::Write, caller);
                }
            }
            Frame::End | Frame::Recall | Frame::Close => {
                self.input_loan.take_if(|_| frame == Frame::Close);
                if self.side == Side::Node && frame != Frame::End {
                    self.inbox.clear();
                }
                (self.has_input_ended, self.is_closed) = (true, frame == Frame::Close);
                self.notify(if self.is_closed { Ready::Closed } else { Ready::Read }, caller);
            }
            Frame::Open(_)
            | Frame::Login { .. }
            | Frame::Ping
            | Frame::Pong
            | Frame::Pool(_)
            | Frame::Router(_)
            | Frame::Returned => {
                return Err("a frame is not meant for a channel");
            }
        }
        Ok(())
    }

    fn lose(&mut self, error: Option<ErrorKind>, caller: &Selector) {
        if !self.is_closed {
            (self.has_input_ended, self.is_closed, self.error) = (true, true, error);
            self.notify(Ready::Closed, caller);
        }
    }

    fn notify(&self, ready: Ready, caller: &Selector) {
        if let Some((selector, token)) = &self.owner {
            selector.post((*token, ready), caller);
        }
    }
}

enum Peer {
    Local(SharedEndpoint),
    Remote(Arc<Core>, u32),
}

/// One end of a channel. Dropping it closes the channel. Its output may wait for the next [`Selector::flush`].
pub struct Channel {
    own: SharedEndpoint,
    peer: Peer,
    /// That of the loop which has it.
    selector: Arc<Selector>,
    has_more: bool,
    /// Set while it is dropped. As the last field, it covers the release of the others.
    counting: Option<Counting>,
}

impl Channel {
    fn new(own: SharedEndpoint, peer: Peer, selector: &Arc<Selector>) -> Channel {
        Channel { own, peer, selector: Arc::clone(selector), has_more: false, counting: None }
    }

    /// Opens a channel in memory. `accept` gets the node's end.
    pub fn in_memory(
        selector: &Arc<Selector>,
        pool: &Arc<Pool>,
        accept: impl FnOnce(Channel),
    ) -> Channel {
        let _counting = Counting::begin();
        let [router, node] =
            [Side::Router, Side::Node].map(|side| Endpoint::shared(side, None, pool));
        accept(Channel::new(Arc::clone(&node), Peer::Local(Arc::clone(&router)), selector));
        Channel::new(router, Peer::Local(node), selector)
    }

    /// In memory, either end frees what the other has allocated. Both must count it, or `used_memory` would drift.
    #[inline]
    fn count_memory(&self) -> Option<Counting> {
        self.is_in_memory().then(Counting::begin)
    }

    /// Makes the calling loop its owner. A loop must do that before it uses or drops a channel from another loop.
    pub fn register(&mut self, selector: &Arc<Selector>, token: usize) {
        self.selector = Arc::clone(selector);
        let mut own = lock(&self.own);
        own.owner = Some((Arc::clone(selector), token));
        if own.has_input_ended || own.unread() > 0 {
            own.notify(if own.is_closed { Ready::Closed } else { Ready::Read }, selector);
        }
    }

    /// As a socket's `read`.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_with(|inbox| {
            let count = inbox.len().min(buffer.len());
            inbox.read_exact(&mut buffer[..count]).map(|()| count)
        })
    }

    /// The same, but appends up to `most` bytes. An empty buffer may be replaced.
    pub fn read_to(&mut self, buffer: &mut Vec<u8>, most: usize) -> io::Result<usize> {
        let is_local = self.is_in_memory();
        self.read_with(|inbox| {
            let count = inbox.len().min(most);
            if buffer.is_empty() && count == inbox.len() && count >= LARGE_BYTES {
                *buffer = std::mem::take(inbox).into();
                if is_local {
                    Counting::begin().withdraw(buffer.capacity());
                }
            } else {
                let (first, second) = inbox.as_slices();
                buffer.extend_from_slice(&first[..count.min(first.len())]);
                buffer.extend_from_slice(&second[..count.saturating_sub(first.len())]);
                inbox.drain(..count);
            }
            Ok(count)
        })
    }

    #[inline]
    fn read_with(
        &mut self,
        take: impl FnOnce(&mut VecDeque<u8>) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut own = lock(&self.own);
        if own.shared.is_some() {
            own.unshare();
        }
        if own.inbox.is_empty() {
            self.has_more = false;
            let error = if own.has_input_ended { own.error } else { Some(ErrorKind::WouldBlock) };
            return error.map_or(Ok(0), |kind| Err(kind.into()));
        }
        let count = take(&mut own.inbox)?;
        if own.inbox.is_empty() && own.inbox.capacity() > IDLE_BYTES {
            let _counting = self.count_memory();
            own.inbox = VecDeque::new();
        }
        self.has_more = own.has_input_ended || !own.inbox.is_empty();
        own.uncredited += count;
        if own.uncredited >= WINDOW / 4 {
            let credit = std::mem::take(&mut own.uncredited) as u32;
            let unread = own.inbox.len();
            own.cover_input(unread);
            drop(own);
            self.send(Frame::Credit(credit));
        }
        Ok(count)
    }

    /// As a socket's `write`.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut own = lock(&self.own);
        if own.is_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let count = own.take_credit(bytes.len().min(WINDOW / 2));
        if count == 0 && !bytes.is_empty() {
            own.awaits_credit = true;
            return Err(ErrorKind::WouldBlock.into());
        }
        let bytes = &bytes[..count];
        drop(own);
        match &self.peer {
            Peer::Local(_) => self.send(Frame::Data(bytes)),
            Peer::Remote(trunk, id) => {
                if !trunk.send_data(*id, bytes, &self.selector) {
                    lock(&self.own).return_credit(count);
                    return Err(ErrorKind::WouldBlock.into());
                }
            }
        }
        Ok(bytes.len())
    }

    /// Writes a whole large buffer by giving it to a peer in this process. False if it has to be copied.
    pub fn hand_over(&mut self, buffer: &mut Vec<u8>) -> bool {
        let Peer::Local(other) = &self.peer else { return false };
        let (credit, counting) = (lock(&self.own).take_credit(buffer.len()), Counting::begin());
        let mut other = lock(other);
        if credit < buffer.len()
            || other.has_input_ended
            || other.is_closed
            || !other.inbox.is_empty()
        {
            drop(other);
            lock(&self.own).return_credit(credit);
            return false;
        }
        counting.deposit(buffer.capacity());
        (other.inbox, other.has_received) = (std::mem::take(buffer).into(), true);
        other.notify(Ready::Read, &self.selector);
        true
    }

    /// Whether its peer is in this process.
    #[inline]
    pub fn is_in_memory(&self) -> bool {
        matches!(self.peer, Peer::Local(_))
    }

    /// Writes a reply without copying its string, or returns it. It needs credit, and counts as [undelivered](Channel::undelivered).
    pub fn share(&mut self, reply: Spliced) -> Result<(), Spliced> {
        let Peer::Local(other) = &self.peer else { return Err(reply) };
        let credit = lock(&self.own).take_credit(reply.total());
        let mut other = lock(other);
        if credit < reply.total() || other.has_input_ended || other.is_closed || other.unread() > 0
        {
            drop(other);
            lock(&self.own).return_credit(credit);
            return Err(reply);
        }
        (other.shared, other.has_received) = (Some(reply), true);
        other.notify(Ready::Read, &self.selector);
        Ok(())
    }

    /// Lends such a reply to `take`, if one comes next and has at most `most` bytes. Otherwise a read copies it.
    #[inline]
    pub fn read_shared(&mut self, most: usize, take: impl FnOnce(&Spliced)) -> bool {
        if !self.is_in_memory() {
            return false;
        }
        let mut own = lock(&self.own);
        let Some(reply) = own.shared.take_if(|it| it.total() <= most) else { return false };
        self.has_more = own.has_input_ended || !own.inbox.is_empty();
        let credit = std::mem::take(&mut own.uncredited) + reply.total();
        drop(own);
        self.send(Frame::Credit(credit as u32));
        take(&reply);
        let _counting = Counting::begin();
        drop(reply);
        true
    }

    /// Whether a handshake has shown who its peer is.
    pub fn is_established(&self) -> bool {
        match &self.peer {
            Peer::Local(_) => true,
            Peer::Remote(trunk, _) => trunk.is_open(),
        }
    }

    fn send(&self, frame: Frame<'_>) {
        let _counting = self.count_memory();
        match &self.peer {
            Peer::Local(other) => {
                let result = lock(other).apply(frame, &self.selector);
                debug_assert_eq!(result, Ok(()));
            }
            Peer::Remote(trunk, id) => trunk.send(*id, frame, &self.selector),
        }
    }

    /// Ends the output, and leaves the input open. With `recalls`, the node drops what it has not read yet. No write may follow.
    pub fn end_output(&self, recalls: bool) {
        self.send(if recalls { Frame::Recall } else { Frame::End });
    }

    /// Whether the last read has left input, or its end, for which no event will come.
    #[inline]
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Whether its peer is gone. Input may remain.
    pub fn is_closed(&self) -> bool {
        lock(&self.own).is_closed
    }

    /// Bytes that have arrived and were not read.
    pub fn unread(&self) -> usize {
        lock(&self.own).unread()
    }

    /// The memory of what was written, and what a peer in this process has not read.
    pub fn undelivered(&self) -> usize {
        if let Peer::Local(other) = &self.peer {
            let other = lock(other);
            other.unread()
                + if other.inbox.is_empty() {
                    0
                } else {
                    other.inbox.capacity() - other.inbox.len()
                }
        } else {
            0
        }
    }

    /// Whether the peer has missed a heartbeat. Only these calls send heartbeats, so make several in each `timeout_ms`.
    pub fn is_peer_silent(&self, now: MonoMs, timeout_ms: u64) -> bool {
        let Peer::Remote(trunk, _) = &self.peer else { return false };
        trunk.probe(now, PROBE_MS, &self.selector);
        now.since(trunk.heard_at()) >= timeout_ms - timeout_ms / 4
            && trunk.unanswered_since().is_some_and(|since| now.since(since) >= timeout_ms / 2)
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.counting = self.count_memory();
        let mut own = lock(&self.own);
        let is_peer_gone = own.is_closed && own.error.is_none();
        (own.inbox, own.owner, own.is_closed) = (VecDeque::new(), None, true);
        (own.input_loan, own.shared) = (None, None);
        drop(own);
        if let Peer::Remote(trunk, id) = &self.peer {
            trunk.forget(*id);
        }
        if !is_peer_gone {
            self.send(Frame::Close);
        }
    }
}
