//! What the router's event loops know of each other.

use super::client::Client;
use super::controls::Admission;
use super::listeners::Arrival;
use crate::cluster::Layout;
use crate::lock;
use crate::stats::{Number, Stats};
use os::mio::{Poll, Token, Waker};
use os::mpsc;
use runtime::balance::{Load, Policy};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use stdx::MonoMs;
use topology::Topology;

pub const WAKER: Token = Token(usize::MAX);

pub enum Message {
    Topology(Arc<Topology>),
    Layout(Layout),
    /// For the first loop: the controls have changed.
    Controls,
    /// The first loop has acted on them, after its last [`Message::Client`].
    Admission(Admission),
    Client(Arrival),
    /// From a loop that has handled the same broadcasts as the receiver.
    Moved(Vec<Client>),
}

/// One event loop, as other threads see it.
pub struct Peer {
    sender: mpsc::Sender<Message>,
    pub waker: Arc<Waker>,
    pub stats: Arc<Stats>,
    /// Includes those that are on their way to it.
    pub clients: AtomicUsize,
    /// The masters that its trunks do not reach. Clients of other loops may have channels on those.
    pub unreachable: Mutex<BTreeMap<SocketAddr, MonoMs>>,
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

pub struct Loops {
    pub all: Vec<Peer>,
    pub load: Load,
    /// How many broadcasts there have been. It stays locked during one.
    broadcasts: Mutex<u64>,
}

impl Loops {
    pub fn new(count: usize) -> io::Result<(Arc<Loops>, Vec<Inbox>)> {
        let (mut peers, mut inboxes) = (Vec::new(), Vec::new());
        for index in 0..count {
            let (poll, (sender, messages)) = (Poll::new()?, mpsc::channel());
            let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
            peers.push(Peer {
                sender,
                waker,
                stats: Arc::default(),
                clients: AtomicUsize::new(0),
                unreachable: Mutex::default(),
            });
            inboxes.push(Inbox { index, poll, messages });
        }
        Ok((
            Arc::new(Loops {
                all: peers,
                load: Load::new(count, Policy::Fewest),
                broadcasts: Mutex::default(),
            }),
            inboxes,
        ))
    }

    pub fn broadcast(&self, mut message: impl FnMut() -> Message) {
        let mut count = lock(&self.broadcasts);
        *count += 1;
        self.all.iter().for_each(|peer| peer.send(message()));
    }

    /// Runs `work` unless there are more than `seen` broadcasts, and lets none begin meanwhile.
    pub fn if_up_to_date(&self, seen: u64, work: impl FnOnce()) {
        let count = lock(&self.broadcasts);
        if *count == seen {
            work();
        }
    }

    /// Since when any loop has failed to reach each master.
    pub fn unreachable(&self) -> BTreeMap<SocketAddr, MonoMs> {
        let mut earliest = BTreeMap::new();
        for (node, since) in self.all.iter().flat_map(|peer| lock(&peer.unreachable).clone()) {
            earliest.entry(node).and_modify(|other| *other = since.min(*other)).or_insert(since);
        }
        earliest
    }

    pub fn total(&self, number: impl Fn(&Stats) -> &Number) -> u64 {
        self.all.iter().map(|peer| number(&peer.stats).get()).sum()
    }

    pub fn clients(&self) -> u64 {
        self.all.iter().map(|peer| peer.clients.load(Relaxed) as u64).sum()
    }

    /// Chooses the loop for a new client, and counts it there.
    pub fn assign(&self) -> usize {
        let index = (0..self.load.active())
            .min_by_key(|at| self.all[*at].clients.load(Relaxed))
            .unwrap_or(0);
        self.all[index].clients.fetch_add(1, Relaxed);
        index
    }

    /// The loop with the most buffered bytes.
    pub fn fullest(&self) -> usize {
        (0..self.all.len()).max_by_key(|at| self.all[*at].stats.buffered_bytes.get()).unwrap_or(0)
    }
}
