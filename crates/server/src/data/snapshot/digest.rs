//! Digests of the data at one position of the log, for `redoubt group verify`.
//!
//! The master begins a pass and logs a marker under the same hold of all stripes. A replica begins its pass when it reads the marker,
//! and applies nothing meanwhile. If its snapshot thread is busy it gives no digest, because clients wait for its acknowledgements.

use super::sink::{Outlet, PassSink};
use super::walk::{abandon, walk};
use super::{Job, begin_pass};
use commands::checksum::{self, Checksum};
use node::Node;
use os::mpsc::{Sender, channel};
use os::time::Duration;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};

/// How long a replica holds its stream for the pass to begin.
const BEGIN: Duration = Duration::from_millis(100);

/// The result of one round on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The number that the master gave the round.
    pub round: u64,
    /// The checksum and the number of keys; `None` if the node was busy.
    pub sum: Option<(u64, u64)>,
    /// The incarnation whose data it describes.
    pub incarnation: u64,
}

/// A request to the snapshot thread.
pub struct Order {
    round: u64,
    /// On a replica: whether the stream still waits at the marker, and what lets it go on.
    stream: Option<(Arc<AtomicBool>, Sender<()>)>,
}

/// The latest result.
#[derive(Default)]
pub struct Digests(Mutex<Option<Digest>>);

impl Digests {
    pub(crate) fn latest(&self) -> Option<Digest> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn store(&self, digest: Digest) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(digest);
    }

    /// The job that begins a round on a master.
    pub(crate) fn lead(round: u64) -> Job {
        Job::Digest(Order { round, stream: None })
    }

    /// Begins a round on a replica, whose stream stands at the marker until this returns.
    pub(crate) fn follow(&self, node: &Node, round: u64, queue: impl FnOnce(Job)) {
        if node.storage.persistence.is_saving() || node.storage.aof.is_rewriting() {
            return self.store(Digest { round, sum: None, incarnation: 0 });
        }
        let (waits, (begun, has_begun)) = (Arc::new(AtomicBool::new(true)), channel());
        queue(Job::Digest(Order { round, stream: Some((Arc::clone(&waits), begun)) }));
        let _ = has_begun.recv_timeout(BEGIN);
        waits.store(false, SeqCst);
    }

    pub(super) fn compute(&self, node: &Node, Order { round, stream }: Order) {
        let incarnation = node.ha.repl().link().incarnation();
        let is_replaced = super::watch_for_full_sync(node);
        let (mut sink, mut is_at_marker) = (Summing(Checksum::default(), io::sink()), false);
        let mut functions = Vec::new();
        begin_pass(node, None, checksum::ENCODER, || {
            functions = node.scripts.function_sources();
            is_at_marker = match &stream {
                Some((waits, _)) => waits.load(SeqCst),
                None => node.log_digest_marker(round),
            };
        });
        stream.into_iter().for_each(|(_, begun)| _ = begun.send(()));
        functions.iter().for_each(|source| sink.0.add_library(source));
        // A save or a full sync is more urgent.
        let give_up = || !is_at_marker || node.storage.persistence.is_saving() || is_replaced();
        let walked = walk(node, &mut sink, checksum::ENCODER, &give_up);
        if walked.is_err() {
            abandon(node);
        }
        let sum = walked.is_ok().then(|| (sink.0.sum(), sink.0.keys()));
        self.store(Digest { round, sum, incarnation });
    }
}

struct Summing(Checksum, io::Sink);

impl Outlet for io::Sink {}

impl PassSink for Summing {
    fn entries(&mut self, db: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.add(db, bytes);
        Ok(())
    }

    fn outlet(&mut self) -> &mut dyn Outlet {
        &mut self.1
    }

    fn is_urgent(&self) -> bool {
        false
    }
}
