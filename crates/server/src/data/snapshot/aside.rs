//! Old states that wait for their place in the snapshot, and the account of all memory that it holds.
//!
//! They wait while a value is written in parts, and while a slow replica holds the sink up. Beyond
//! `snapshot-memory-max` they wait in a file. If that cannot be written, slow replicas are dropped
//! ([`super::sink`]); if that does not help, the snapshot is given up. Writers never wait for it.

use super::compress::compressed;
use crate::data::spill::Spill;
use crate::log::NOTICE;
use keyspace::{Handed, HeldBytes, PassEncoder, StripeMask};
use node::Node;
use os::time::{Duration, Instant};
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use stdx::Draft;
use structures::Entry;

/// Counting what copies hold looks at each of their nodes; it rests so many times as long as it took.
const COUNT_REST: u32 = 10;

/// For so long a snapshot stays above its limit when no file takes what waits.
const PATIENCE: Duration = Duration::from_secs(5);

/// Time between two tries of a file that fails: each may encode and write much before it does.
const RETRY: Duration = Duration::from_secs(1);

/// What waits.
pub struct Aside<'a> {
    node: &'a Node,
    encoder: PassEncoder,
    waiting: VecDeque<Handed>,
    /// What waits beyond the limit.
    pub spill: Spill,
    /// The copy of a list, stream or long string that is being written.
    pub in_work: Option<(Rc<Entry>, HeldBytes)>,
    /// Stripes in which the last sweep has found values that are written in parts.
    pub with_parts: Vec<usize>,
    /// The most bytes that were held.
    pub held_max: u64,
    next_count: Instant,
    /// Since when the file has not taken what is beyond the limit.
    failing_since: Option<Instant>,
    next_try: Instant,
}

impl<'a> Aside<'a> {
    /// For a pass that has just begun.
    pub fn new(node: &'a Node, encoder: PassEncoder) -> Aside<'a> {
        Aside {
            node,
            encoder,
            waiting: VecDeque::new(),
            spill: Spill::new("snapshot"),
            in_work: None,
            with_parts: Vec::new(),
            held_max: 0,
            next_count: Instant::now(),
            failing_since: None,
            next_try: Instant::now(),
        }
    }

    /// It is a whole key, or several, and waits.
    pub fn add(&mut self, handed: Handed) {
        self.waiting.push_back(handed);
    }

    /// The next that waits in memory.
    pub fn take(&mut self) -> Option<Handed> {
        self.waiting.pop_front()
    }

    /// More is held than `snapshot-memory-max`, or than the process's hard limit leaves.
    pub fn is_over_limit(&self) -> bool {
        let (max, held) = (
            self.node.base.settings().config.snapshot_memory_max,
            self.node.keyspace.snapshot_held(),
        );
        (max > 0 && held > max) || held > self.node.memory.allowance(node::Buffer::Elastic, held)
    }

    /// Takes away what writers left in all stripes, and keeps within the limit as far as that is up to what waits.
    pub fn sweep(&mut self) -> io::Result<()> {
        let mut out = Vec::new();
        self.with_parts.clear();
        for stripe in 0..self.node.keyspace.stripes() {
            let mut held = self.node.keyspace.hold(StripeMask::of(stripe));
            held.stripe(stripe).take_pre_images(&mut out);
            if held.stripe(stripe).has_parts() {
                self.with_parts.push(stripe);
            }
        }
        self.waiting.extend(out);
        self.count_copies();
        self.held_max = self.held_max.max(self.node.keyspace.snapshot_held());
        let spilled = match self.is_over_limit() {
            true if Instant::now() < self.next_try => return Ok(()),
            true => self.spill_waiting(),
            false => Ok(()),
        };
        let Err(Failed { error, is_lost }) = spilled else {
            self.failing_since = None;
            return Ok(());
        };
        self.next_try = Instant::now() + RETRY;
        if is_lost || self.failing_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE {
            return Err(io::Error::other(format!("can't buffer snapshot data: {error}")));
        }
        Ok(())
    }

    /// What the originals have changed or dropped since is there for the snapshot alone.
    fn count_copies(&mut self) {
        let begun = Instant::now();
        if begun < self.next_count {
            return;
        }
        let waiting = self.waiting.iter_mut().filter_map(|handed| match handed {
            Handed::Copy { entry, held, .. } => Some((&*entry, held)),
            _ => None,
        });
        let in_work = self.in_work.iter_mut().map(|(entry, held)| (&**entry, held));
        waiting.chain(in_work).for_each(|(entry, held)| held.set(entry.unshared_bytes() as u64));
        self.next_count = begun + begun.elapsed() * COUNT_REST;
    }

    /// What the file does not take goes on waiting in memory.
    fn spill_waiting(&mut self) -> Result<(), Failed> {
        while let Some(handed) = self.waiting.front_mut() {
            let (before, mut is_lost) = (self.spill.end(), false);
            let mut put = |db: usize, draft: &Draft| {
                put_away(self.node, &mut self.spill, db as u64, &compressed(draft))
            };
            let result = match handed {
                Handed::Records { db, draft, .. } => put(*db, draft),
                Handed::Value { db, entry, .. } | Handed::Copy { db, entry, .. } => {
                    match entry.parts_head() {
                        None => self.encoder.in_pieces(entry, &mut |draft| put(*db, &draft)),
                        // A watch hands its elements out once: so it is asked only if the file takes something.
                        Some(_) => put(*db, &Draft::default()).and_then(|()| {
                            is_lost = true;
                            self.encoder.drain(entry, &mut |draft| put(*db, &draft))
                        }),
                    }
                }
                Handed::Part { .. } | Handed::Rest { .. } | Handed::Emptied(_) => {
                    unreachable!("only whole keys wait")
                }
            };
            if let Err(error) = result {
                self.spill.take_back(before);
                return Err(Failed { error, is_lost });
            }
            self.waiting.pop_front();
        }
        Ok(())
    }
}

/// Why what waits is not in the file.
struct Failed {
    error: io::Error,
    /// Some of it is not in memory either.
    is_lost: bool,
}

/// Puts bytes of a snapshot into one of its files, and counts them.
pub fn put_away(node: &Node, spill: &mut Spill, db: u64, bytes: &[u8]) -> io::Result<()> {
    spill.push(db, bytes)?;
    if node.storage.persistence.note_spilled(bytes.len() as u64) {
        let text = "Snapshot buffers exceed snapshot-memory-max: spilling to disk";
        crate::log::write(NOTICE, text);
    }
    Ok(())
}
