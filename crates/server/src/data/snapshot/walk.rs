//! The walk of a snapshot over the keyspace.
//!
//! What the pass hands out (`keyspace::Handed`) is compressed ([`super::compress`]) and goes to the sink
//! ([`super::sink`]) at once, but for one rule: a value that is written in parts is finished before anything
//! else. What writers hand over meanwhile waits ([`super::aside`]).

use super::aside::Aside;
use super::compress::Compressor;
use super::note_lock;
use super::pool::{Pool, beside, spare_cores};
use super::sink::{Flow, PassSink};
use crate::data::breaks::Breaks;
use crate::log::NOTICE;
use keyspace::{Handed, HeldBytes, PassEncoder, PassProgress, StripeMask};
use node::Node;
use os::time::{Duration, Instant};
use std::io;
use std::rc::Rc;
use stdx::Draft;
use structures::Entry;

/// Bytes of entries that one step under a stripe's lock encodes: well below 100 us of work.
const STEP_BYTES: usize = 32 * 1024;
/// Steps between two rounds that take writers' old values away from all stripes.
const STEPS_PER_SWEEP: usize = 64;
/// Between two lines of the log about how far it is.
const REPORT: Duration = Duration::from_secs(10);

/// An error of ours: see [`PassProgress::Lost`].
const LOST: &str = "a value was lost while it was written";

struct Walk<'a> {
    node: &'a Node,
    encoder: PassEncoder,
    aside: Aside<'a>,
    compressor: Compressor,
    flow: Flow<'a>,
    /// An error once nobody wants the snapshot.
    go_on: &'a dyn Fn() -> io::Result<()>,
    /// What a step hands over; empty between two steps.
    out: Vec<Handed>,
    /// A value is being written in parts.
    in_value: bool,
    written: u64,
    steps: usize,
    breaks: Breaks,
    begun: Instant,
    reported: Instant,
}

/// Walks a pass that has begun to its end. After an error it has to be [`abandon`]ed.
pub fn walk(
    node: &Node,
    sink: &mut dyn PassSink,
    encoder: PassEncoder,
    give_up: &dyn Fn() -> bool,
) -> io::Result<()> {
    let state = &node.storage.persistence;
    state.begin_pass(node.base.now().mono_us, node.keyspace.key_count() as u64);
    let go_on = || match give_up() || state.snapshots_cancelled() {
        true => Err(io::Error::other("the snapshot was canceled")),
        false => Ok(()),
    };
    // A save that is slowed down on purpose is not helped.
    let is_helped = sink.is_urgent() && node.base.settings().config.rdb_key_save_delay <= 0;
    let helpers = if is_helped { spare_cores() } else { 0 };
    let now = Instant::now();
    let mut walk = Walk {
        node,
        encoder,
        aside: Aside::new(node, encoder),
        compressor: Compressor::new(helpers),
        flow: Flow::new(node, sink, &go_on),
        go_on: &go_on,
        out: Vec::new(),
        in_value: false,
        written: 0,
        steps: 0,
        breaks: Breaks::new(),
        begun: now,
        reported: now,
    };
    let result = beside(node, helpers, STEP_BYTES, |pool| walk.all_stripes(pool));
    let result = result.and_then(|()| walk.finish());
    state.end_pass(walk.aside.held_max);
    result
}

impl Walk<'_> {
    fn all_stripes(&mut self, pool: &Pool<'_>) -> io::Result<()> {
        let mut keys = vec![0; self.node.keyspace.stripes()];
        while let Some(stripe) = pool.next_stripe() {
            while self.step(stripe, &mut keys)? == PassProgress::More {
                self.take_from(pool, &mut keys)?;
            }
            // Its rest never comes, and until then nothing would be taken from the pool.
            if self.in_value {
                return Err(io::Error::other(LOST));
            }
        }
        while pool.wait() {
            self.take_from(pool, &mut keys)?;
            self.breathe()?;
        }
        // All that is left, with the values that are written in parts.
        loop {
            for stripe in 0..keys.len() {
                while self.step(stripe, &mut keys)? == PassProgress::More {}
            }
            match self.node.keyspace.end_pass() {
                PassProgress::More => {}
                PassProgress::Done => return Ok(()),
                PassProgress::Lost => return Err(io::Error::other(LOST)),
            }
        }
    }

    /// Writes what is still on its way when the pass has ended.
    fn finish(&mut self) -> io::Result<()> {
        self.send_compressed(true)?;
        self.flow.finish()
    }

    /// Writes what others have encoded, unless a value is being written in parts.
    fn take_from(&mut self, pool: &Pool<'_>, keys: &mut [u64]) -> io::Result<()> {
        while !self.in_value
            && let Some(batch) = pool.take()
        {
            keys[batch.stripe] = batch.keys;
            for handed in batch.out {
                self.take(handed)?;
            }
            self.breathe()?;
        }
        Ok(())
    }

    /// One step in the stripe that the pass has come to. Values in parts come first, wherever they lie: the one that is
    /// being written, then those that writers change. `keys` counts what each stripe has handed out.
    fn step(&mut self, at: usize, keys: &mut [u64]) -> io::Result<PassProgress> {
        self.breathe()?;
        let mut out = std::mem::take(&mut self.out);
        let wanted = self.aside.with_parts.last().copied().unwrap_or(at);
        let (stripe, mut held) = self.node.keyspace.hold_for_pass(wanted);
        let since = Instant::now();
        let progress = held.stripe(stripe).pass_step(STEP_BYTES, &mut out, &mut keys[stripe]);
        if !held.stripe(stripe).has_parts() {
            self.aside.with_parts.retain(|other| *other != stripe);
        }
        note_lock(self.node, since);
        held.hand_on();
        // Writing any of them may take long: big ones wait where they are counted, and can go to a file.
        let is_big =
            |handed: &mut Handed| matches!(handed, Handed::Copy { .. } | Handed::Value { .. });
        out.extract_if(.., is_big).for_each(|handed| self.aside.add(handed));
        for handed in out.drain(..) {
            self.take(handed)?;
        }
        self.out = out;
        if !self.in_value {
            self.write_waiting()?;
        }
        self.node.storage.persistence.note_pass_keys(keys.iter().sum());
        self.delay();
        Ok(if stripe == at { progress } else { PassProgress::More })
    }

    fn take(&mut self, handed: Handed) -> io::Result<()> {
        match handed {
            Handed::Part { db, part } => {
                self.in_value = !part.last;
                self.put(db as u64, self.encoder.complete(part))
            }
            Handed::Rest { db, entry, held } => {
                self.in_value = false;
                self.drain(db, entry, held)
            }
            // Freed here, where nobody waits for it.
            Handed::Emptied(table) => {
                drop(table);
                Ok(())
            }
            waits if self.in_value => {
                self.aside.add(waits);
                Ok(())
            }
            Handed::Records { db, draft, .. } => self.put(db as u64, draft),
            Handed::Value { db, entry, held } => self.drain(db, entry, held),
            Handed::Copy { db, entry, held } => self.write_copy(db, entry, held),
        }
    }

    /// Writes what waited, from memory and from the file. There the pieces of a value follow each other.
    fn write_waiting(&mut self) -> io::Result<()> {
        loop {
            while let Some((db, bytes)) = self.aside.spill.pop()? {
                self.put_and_breathe(db, Draft::from(bytes))?;
            }
            let Some(handed) = self.aside.take() else { return Ok(()) };
            self.take(handed)?;
        }
    }

    /// The entry is counted until it is written.
    fn drain(&mut self, db: usize, mut entry: Entry, _held: HeldBytes) -> io::Result<()> {
        let encoder = self.encoder;
        encoder.drain(&mut entry, &mut |draft| self.put_and_breathe(db as u64, draft))
    }

    fn write_copy(&mut self, db: usize, entry: Entry, held: HeldBytes) -> io::Result<()> {
        let (encoder, entry) = (self.encoder, Rc::new(entry));
        self.aside.in_work = Some((Rc::clone(&entry), held));
        encoder.in_pieces(&entry, &mut |draft| self.put_and_breathe(db as u64, draft))?;
        drop(entry);
        self.aside.in_work = None;
        Ok(())
    }

    fn put_and_breathe(&mut self, db: u64, draft: Draft) -> io::Result<()> {
        self.put(db, draft)?;
        self.breathe()
    }

    fn put(&mut self, db: u64, draft: Draft) -> io::Result<()> {
        if !draft.bytes.is_empty() {
            self.compressor.push(db, draft);
        }
        self.send_compressed(false)
    }

    /// Sends what is compressed by now, or `all`.
    fn send_compressed(&mut self, all: bool) -> io::Result<()> {
        while let Some(piece) = self.compressor.pop(all) {
            self.written += piece.bytes().len() as u64;
            self.flow.send(piece.db, piece.bytes(), &mut self.aside)?;
            let buffered = self.compressor.memory() + self.flow.waiting_bytes();
            self.node.storage.persistence.note_pass_buffered(buffered as u64);
        }
        Ok(())
    }

    /// Between two pieces of work: lets others have the core, takes what writers left.
    fn breathe(&mut self) -> io::Result<()> {
        self.breaks.take(self.node);
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_SWEEP) {
            self.aside.sweep()?;
            self.report();
        }
        (self.go_on)()
    }

    fn report(&mut self) {
        let state = &self.node.storage.persistence;
        state.note_pass_bytes(self.written);
        if self.reported.elapsed() < REPORT {
            return;
        }
        self.reported = Instant::now();
        let percent = state.pass_percent();
        let mib = self.written as f64 / f64::from(1 << 20);
        let rate = mib / self.begun.elapsed().as_secs_f64().max(0.001);
        crate::log::write(
            NOTICE,
            &format!("Snapshot: {percent:.1}% of the keys, {mib:.0} MiB, {rate:.1} MiB/s"),
        );
    }

    fn delay(&self) {
        let delay = self.node.base.settings().config.rdb_key_save_delay;
        if delay > 0 {
            let delay = u64::from(delay.unsigned_abs()).min(100_000);
            os::thread::sleep(Duration::from_micros(delay));
        }
    }
}

/// Walks a pass that nobody wants to its end: marks must not stay behind.
pub fn abandon(node: &Node) {
    let (mut out, mut keys) = (Vec::new(), 0);
    for stripe in 0..node.keyspace.stripes() {
        let mut held = node.keyspace.hold(StripeMask::of(stripe));
        held.stripe(stripe).abandon_pass();
        held.stripe(stripe).take_pre_images(&mut out);
        drop(held);
        out.clear();
    }
    loop {
        for stripe in 0..node.keyspace.stripes() {
            let mut progress = PassProgress::More;
            while progress == PassProgress::More {
                let mut held = node.keyspace.hold(StripeMask::of(stripe));
                progress = held.stripe(stripe).pass_step(STEP_BYTES, &mut out, &mut keys);
                drop(held);
                out.clear();
            }
        }
        if node.keyspace.end_pass() != PassProgress::More {
            return;
        }
    }
}
