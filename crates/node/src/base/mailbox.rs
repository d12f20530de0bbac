//! The workers' mailboxes, through which any thread reaches the connections that a worker owns.
//!
//! A message names the connection; the worker that owns it acts when its loop comes round. Messages
//! of one sender to one connection stay in order.
//!
//! The mailbox of a worker that falls behind, or waits for the disk, becomes *full*, and clients whose
//! commands cause pushes are not read until it has room again. In Redis nobody is served meanwhile. A master's stream and a cluster's
//! bus are read on, for they bring writes and heartbeats, too: there the listeners' output limits are the bound.

use crate::base::lock;
use replication::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// Bytes of pushes above which a mailbox is full. They reach their connections at once, so it is well below the default
/// `client-output-buffer-limit pubsub`.
const FULL_BYTES: usize = 4 << 20;

/// What a worker is asked to do for one of its connections.
#[derive(Debug)]
pub enum Message {
    /// Send these bytes (a published message, a keyspace event, a MONITOR line).
    Push {
        /// The connection.
        client: u64,
        /// Encoded for its protocol version.
        bytes: Vec<u8>,
    },
    /// Send the same bytes to several connections.
    PushAll {
        /// The connections.
        clients: Vec<u64>,
        /// Encoded for the protocol version that all of them speak.
        bytes: Arc<[u8]>,
    },
    /// The connection was blocked and this is the answer; it goes on with its next command.
    Unblock {
        /// The connection.
        client: u64,
        /// What it waited for.
        ticket: u64,
        /// Its reply.
        bytes: Vec<u8>,
        /// Log position of what it was served with.
        position: Position,
        /// It lost the right to its command while it waited.
        refused: bool,
    },
    /// Close the connection; after what is queued for it has gone out if `flush`.
    Close {
        /// The connection.
        client: u64,
        /// Send what is queued first.
        flush: bool,
    },
    /// Replies that wait for the append-only file may be able to leave.
    OpenGate,
    /// Commands that were held back may run again (end of CLIENT PAUSE).
    Resume,
    /// This node has handed its role over: commands that are held back go to the new master.
    ForwardHeld {
        /// Their clients are to go when they have their replies.
        leaving: bool,
    },
    /// All clients are to go with their next reply, those that only listen or block at once.
    ClientsLeave,
    /// All that are still here are to go.
    CutClients,
    /// The connection's user may have lost channels: end it if it listens to one of those.
    CheckChannels {
        /// The connection.
        client: u64,
    },
    /// The slot of a shard channel has left this node: the connection is told that it listens to that
    /// channel no more.
    LeaveShard {
        /// The connection.
        client: u64,
        /// The channel.
        channel: Vec<u8>,
    },
    /// A replica is to be sent something else from here on.
    Feed {
        /// Its connection.
        client: u64,
        /// What.
        task: ha::ReplicaTask,
    },
    /// A replica's connection has something to read from the log, or its transfer has.
    PumpReplicas,
    /// What has become of the keys that a MIGRATE of this worker has sent.
    KeysSent {
        /// Its ticket.
        ticket: u64,
        /// The answers.
        delivery: crate::base::key_transfer::Delivery,
    },
}

impl Message {
    /// Bytes of memory, if it is a push.
    fn push_bytes(&self) -> usize {
        match self {
            Message::Push { bytes, .. } => size_of::<Message>() + bytes.len(),
            Message::PushAll { clients, bytes } => {
                size_of::<Message>() + size_of_val(&clients[..]) + bytes.len()
            }
            _ => 0,
        }
    }
}

/// Messages to one worker.
pub struct Mailbox {
    queue: Mutex<Vec<Message>>,
    /// Bytes of the pushes that came since it was emptied. Changed under the queue's lock.
    push_bytes: AtomicUsize,
    /// True while the worker has been told that there is something.
    signalled: AtomicBool,
    /// True while the worker waits for events, or is about to. At other times waking it would be a wasted system call.
    is_asleep: AtomicBool,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Mailbox {
    /// A mailbox whose owner is woken by `wake`, from any thread.
    pub fn new(wake: Box<dyn Fn() + Send + Sync>) -> Mailbox {
        let (queue, push_bytes, signalled, is_asleep) = Default::default();
        Mailbox { queue, push_bytes, signalled, is_asleep, wake }
    }

    /// Leaves a message, and wakes the owner if it sleeps.
    pub fn send(&self, message: Message) {
        let mut queue = lock(&self.queue);
        let bytes = self.push_bytes.load(Ordering::Relaxed) + message.push_bytes();
        self.push_bytes.store(bytes, Ordering::Relaxed);
        queue.push(message);
        drop(queue);
        if !self.signalled.swap(true, Ordering::SeqCst) && self.is_asleep.load(Ordering::SeqCst) {
            (self.wake)();
        }
    }

    /// The owner's wait for events. `wait` is told whether messages are there already; if not, the next one wakes it.
    pub fn sleep<T>(&self, wait: impl FnOnce(bool) -> T) -> T {
        // Each side writes its flag and then reads the other's, so at least one of them sees the other.
        self.is_asleep.store(true, Ordering::SeqCst);
        let result = wait(self.signalled.load(Ordering::SeqCst));
        self.is_asleep.store(false, Ordering::Relaxed);
        result
    }

    /// Takes everything that is there.
    pub fn take(&self) -> Vec<Message> {
        if !self.signalled.swap(false, Ordering::AcqRel) {
            return Vec::new();
        }
        let mut queue = lock(&self.queue);
        self.push_bytes.store(0, Ordering::Relaxed);
        std::mem::take(&mut queue)
    }

    /// True while so many pushes wait that their causes have to.
    pub fn is_full(&self) -> bool {
        self.push_bytes.load(Ordering::Relaxed) > FULL_BYTES
    }

    /// Takes what waits to be sent to one connection. After its last subscription to a channel has
    /// ended, that is everything that was published there before.
    pub fn take_pushes(&self, client: u64) -> Vec<u8> {
        let mut pushed = Vec::new();
        lock(&self.queue).retain_mut(|message| match message {
            Message::Push { client: to, bytes } if *to == client => {
                pushed.extend_from_slice(bytes);
                false
            }
            Message::PushAll { clients, bytes } => {
                let before = clients.len();
                clients.retain(|to| *to != client);
                if clients.len() < before {
                    pushed.extend_from_slice(bytes);
                }
                !clients.is_empty()
            }
            _ => true,
        });
        pushed
    }

    /// Bytes of pushes that wait for each connection; nothing unless they are more than `least` together.
    pub(crate) fn pushes_waiting(&self, least: usize) -> BTreeMap<u64, usize> {
        let mut waiting = BTreeMap::new();
        if self.push_bytes.load(Ordering::Relaxed) <= least {
            return waiting;
        }
        for message in lock(&self.queue).iter() {
            let (clients, bytes) = match message {
                Message::Push { client, bytes } => (std::slice::from_ref(client), bytes.len()),
                Message::PushAll { clients, bytes } => (&clients[..], bytes.len()),
                _ => continue,
            };
            clients.iter().for_each(|client| *waiting.entry(*client).or_default() += bytes);
        }
        waiting
    }

    /// Forgets the pushes for connections that are about to be closed.
    pub(crate) fn drop_pushes(&self, ended: &BTreeSet<u64>) {
        let mut queue = lock(&self.queue);
        queue.retain_mut(|message| match message {
            Message::Push { client, .. } => !ended.contains(client),
            Message::PushAll { clients, .. } => {
                clients.retain(|client| !ended.contains(client));
                !clients.is_empty()
            }
            _ => true,
        });
        self.push_bytes.store(queue.iter().map(Message::push_bytes).sum(), Ordering::Relaxed);
    }

    /// True if messages wait.
    pub fn is_signalled(&self) -> bool {
        self.signalled.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sleeping_owner_is_woken_and_no_other_falls_asleep() {
        let wakes = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&wakes);
        let mailbox = Mailbox::new(Box::new(move || _ = counter.fetch_add(1, Ordering::Relaxed)));
        mailbox.send(Message::Resume);
        assert!(mailbox.sleep(|has_messages| has_messages));
        assert_eq!((mailbox.take().len(), wakes.load(Ordering::Relaxed)), (1, 0));
        mailbox.sleep(|has_messages| {
            assert!(!has_messages);
            mailbox.send(Message::Resume);
            mailbox.send(Message::Resume);
        });
        assert_eq!((mailbox.take().len(), wakes.load(Ordering::Relaxed)), (2, 1));
    }
}
