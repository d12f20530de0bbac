//! What the router's event loops know of each other.

use super::controls::Admission;
use super::listeners::Arrival;
use crate::cluster::Layout;
use crate::stats::{Number, Stats};
use os::mio::{Poll, Token, Waker};
use os::mpsc;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use topology::Topology;

pub const WAKER: Token = Token(usize::MAX);
/// A loop gets clients in batches of this size. Those of one loop share their system calls, so a few are better off together.
const BATCH: usize = 8;

pub enum Message {
    Topology(Arc<Topology>),
    Layout(Layout),
    /// For the first loop: the controls have changed.
    Controls,
    /// The first loop has acted on them, after its last [`Message::Client`].
    Admission(Admission),
    Client(Arrival),
}

/// One event loop, as other threads see it.
pub struct Peer {
    sender: mpsc::Sender<Message>,
    pub waker: Arc<Waker>,
    pub stats: Arc<Stats>,
    /// Includes those that are on their way to it.
    pub clients: AtomicUsize,
}

impl Peer {
    pub fn send(&self, message: Message) {
        // Both fail only after the loop has ended.
        _ = (self.sender.send(message), self.waker.wake());
    }
}

/// What only the loop itself has.
pub struct Inbox {
    pub index: usize,
    pub poll: Poll,
    pub messages: mpsc::Receiver<Message>,
}

pub struct Loops(pub Vec<Peer>);

impl Loops {
    pub fn new(count: usize) -> io::Result<(Arc<Loops>, Vec<Inbox>)> {
        let (mut peers, mut inboxes) = (Vec::new(), Vec::new());
        for index in 0..count {
            let (poll, (sender, messages)) = (Poll::new()?, mpsc::channel());
            let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
            peers.push(Peer { sender, waker, stats: Arc::default(), clients: AtomicUsize::new(0) });
            inboxes.push(Inbox { index, poll, messages });
        }
        Ok((Arc::new(Loops(peers)), inboxes))
    }

    pub fn broadcast(&self, message: impl Fn() -> Message) {
        self.0.iter().for_each(|peer| peer.send(message()));
    }

    pub fn total(&self, number: impl Fn(&Stats) -> &Number) -> u64 {
        self.0.iter().map(|peer| number(&peer.stats).get()).sum()
    }

    pub fn clients(&self) -> u64 {
        self.0.iter().map(|peer| peer.clients.load(Relaxed) as u64).sum()
    }

    /// Chooses the loop for a new client, and counts it there.
    pub fn assign(&self) -> usize {
        let index = (0..self.0.len())
            .min_by_key(|at| self.0[*at].clients.load(Relaxed) / BATCH)
            .unwrap_or(0);
        self.0[index].clients.fetch_add(1, Relaxed);
        index
    }

    /// The loop with the most buffered bytes.
    pub fn fullest(&self) -> usize {
        (0..self.0.len()).max_by_key(|at| self.0[*at].stats.buffered_bytes.get()).unwrap_or(0)
    }
}
