//! A snapshot of the keyspace at one moment, taken without fork and without stopping writers.
//!
//! Starting it marks every stripe under all locks. A background pass then walks the stripes, a few
//! buckets at a time, and hands each entry out. A write to an entry that the pass has not reached yet
//! hands over the old state first, and sets the entry's mark, so that the pass skips it. A key born
//! after the start in a part not reached yet gets the mark at birth. So no list of written keys is
//! needed.
//!
//! What was reached is one number: the pass walks a table in the order of bit-reversed hashes
//! (see `structures::Table::scan`), which growing and shrinking don't disturb.
//!
//! How an old state is handed over, so that neither a write nor a step of the pass does work that
//! grows with the value:
//! - Small entries are encoded, as a [`Draft`]: nothing is compressed under a lock. They may have 64 KiB, so a step
//!   may end in the midst of a bucket.
//! - Big sets, hashes and sorted sets get a *watch* (`structures::Entry::begin_parts`), which copies
//!   out what changes, and which the pass works off in parts. One that a writer has opened is next in its
//!   stripe, wherever it lies: the sooner it is written, the less is copied out.
//! - Long strings, big lists, streams, documents and filters share their bytes, pages and nodes with the copy that is handed over; so do hashes the
//!   long values of their fields.
//! - What goes for good (DEL, expiry, eviction, overwriting) is handed over by pointer, watch and all;
//!   the command sees a stub in its place.
//! - FLUSHALL, FLUSHDB and SWAPDB hand whole tables over.
//! - RENAME and MOVE take a watch along: the stripe that gets the value hands out the rest of it. So a
//!   stripe that is done may have something to do again, and the pass ends for all stripes at once.
//!
//! A pass may be about the keys of some cluster slots only; others are left out when their turn comes, and
//! writers hand nothing of them over.
//!
//! Invariant: outside a pass no entry bears the mark, and no watch is open; within one only entries not
//! reached yet bear the mark, and every watch in the keyspace is in its stripe's queue.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use stdx::{Draft, Relieve, key_hash_slot};
use structures::hash::hash_bytes;
use structures::{Entry, LongField, PartsFrame, PartsHead, SomeParts};

/// How entries are written, in the form that the snapshot's sink wants.
#[derive(Clone, Copy)]
pub struct PassEncoder {
    /// A whole one.
    pub entry: fn(&mut Draft, Relieve<'_>, &Entry) -> io::Result<()>,
    /// What surrounds the elements of a big set, hash or sorted set.
    pub frame: fn(&Entry) -> PartsFrame,
    /// Some of these elements.
    pub parts: fn(&mut Draft, &PartsFrame, SomeParts<'_>),
}

/// Slots of a cluster: bit `n % 8` of byte `n / 8` stands for slot `n`.
pub type SlotBits = Arc<[u8; 2048]>;

/// What a step is charged for a key or element beside its bytes: fetching it from memory takes as long as encoding so many.
/// Steps count what they read, not what they write: that may be compressed to a hundredth.
const VISIT_BYTES: usize = 96;

/// Keys by which the size of a flushed table is told, and the most bytes that one of them counts for.
const DETACHED_SAMPLES: usize = 16;
const SAMPLE_MAX: usize = 256 << 10;

impl PassEncoder {
    /// Writes an entry that was handed over by pointer; `put` gets it piece by piece. If
    /// it was in the midst of being written, `put` gets the rest.
    pub fn drain(
        &self,
        entry: &mut Entry,
        put: &mut dyn FnMut(Draft) -> io::Result<()>,
    ) -> io::Result<()> {
        if entry.parts_head().is_none() {
            if !entry.goes_in_parts() {
                return self.in_pieces(entry, put);
            }
            self.open_watch(entry, (0, 0), &Arc::default());
        }
        loop {
            let part = self.part_step(entry, &mut { Draft::FULL });
            let last = part.last;
            put(self.complete(part))?;
            if last {
                return Ok(());
            }
        }
    }

    /// Writes an entry without a watch; `put` gets it piece by piece, some of them empty.
    pub fn in_pieces(
        &self,
        entry: &Entry,
        put: &mut dyn FnMut(Draft) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut draft = Draft::default();
        (self.entry)(&mut draft, &mut |draft| put(std::mem::take(draft)), entry)?;
        put(draft)
    }

    /// The bytes of a part, with what was left to be copied without a lock.
    pub fn complete(&self, part: ValuePart) -> Draft {
        let ValuePart { mut draft, long, frame, last } = part;
        if !long.is_empty() {
            (self.parts)(&mut draft, &frame, &mut |encode| {
                long.iter().for_each(|field| encode(field.part()));
            });
        }
        if last {
            draft.bytes.extend_from_slice(&frame.behind);
        }
        draft
    }

    /// Appends a small entry.
    #[inline]
    fn append(&self, out: &mut Draft, entry: &Entry) {
        out.add_whole(|out, relieve| (self.entry)(out, relieve, entry));
    }

    fn open_watch(&self, entry: &mut Entry, (id, db): (u64, usize), held: &Arc<AtomicU64>) {
        let (frame, held) = (Arc::new((self.frame)(entry)), Arc::clone(held));
        entry.begin_parts(PartsHead { id, db, begun: false, frame, held });
    }

    /// The next part of a watched value. Its cost is taken off `left`.
    fn part_step(&self, entry: &mut Entry, left: &mut usize) -> ValuePart {
        let head = entry.parts_head().expect("the caller has opened or found a watch");
        let (frame, mut draft) = (Arc::clone(&head.frame), Draft::default());
        if !std::mem::replace(&mut head.begun, true) {
            draft.bytes.extend_from_slice(&frame.before);
        }
        let (budget, mut last, mut long) = (*left, false, Vec::new());
        (self.parts)(&mut draft, &frame, &mut |encode| {
            last = entry.parts_step(budget, &mut long, &mut |part| {
                encode(part);
                let cost = VISIT_BYTES + part.bytes();
                *left = left.saturating_sub(cost);
                cost
            });
        });
        if !last || !long.is_empty() {
            // Also if it went for empty buckets.
            *left = 0;
        }
        ValuePart { draft, long, frame, last }
    }
}

/// Some elements of a big set, hash or sorted set, for [`PassEncoder::complete`].
pub struct ValuePart {
    /// What is encoded already.
    draft: Draft,
    long: Vec<LongField>,
    frame: Arc<PartsFrame>,
    /// The value is complete with it.
    pub last: bool,
}

/// Bytes held for the snapshot, counted as long as this lives.
#[derive(Debug, Default)]
pub struct HeldBytes {
    all: Arc<AtomicU64>,
    own: u64,
}

impl HeldBytes {
    fn add(&mut self, bytes: u64) {
        self.own += bytes;
        self.all.fetch_add(bytes, Ordering::Relaxed);
    }

    /// They are so many now.
    pub fn set(&mut self, bytes: u64) {
        // Wraps around where they have become fewer.
        self.all.fetch_add(bytes.wrapping_sub(self.own), Ordering::Relaxed);
        self.own = bytes;
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.all.fetch_sub(self.own, Ordering::Relaxed);
    }
}

/// What the pass hands out. Databases are numbered as they were at the start.
pub enum Handed {
    /// Encoded entries, all of them whole.
    Records {
        /// The database.
        db: usize,
        /// The entries.
        draft: Draft,
        /// Counts them while they wait.
        held: HeldBytes,
    },
    /// An entry to be encoded by [`PassEncoder::drain`], and freed.
    Value {
        /// The database.
        db: usize,
        /// The entry.
        entry: Entry,
        /// Counts it while it waits.
        held: HeldBytes,
    },
    /// A copy of an entry that shares its bytes, pages or nodes with the original, for [`PassEncoder::in_pieces`].
    Copy {
        /// The database.
        db: usize,
        /// The copy.
        entry: Entry,
        /// Who has it counts from time to time what the original has let go of: [`Entry::unshared_bytes`].
        held: HeldBytes,
    },
    /// The next bytes of an entry that is written in parts: nothing else may come between them.
    Part {
        /// The database.
        db: usize,
        /// The elements.
        part: ValuePart,
    },
    /// As `Value`, of the entry that is being written in parts: its rest, which comes before all else.
    Rest {
        /// The database.
        db: usize,
        /// The entry.
        entry: Entry,
        /// Counts it until it is written.
        held: HeldBytes,
    },
    /// A table that nobody needs any more, to be freed where nobody waits for it.
    Emptied(Box<crate::DbStripe>),
}

/// How far the pass has come in one table.
#[derive(Clone, Copy, Debug)]
pub struct TablePass {
    /// Database index at the start of the snapshot; SWAPDB may have moved the table since.
    pub db_at_start: usize,
    /// Where it goes on, perhaps in the midst of a bucket; `None` when the table is done.
    pub cursor: Option<u64>,
}

impl TablePass {
    /// True if the pass has been where this hash lives.
    pub fn reached(&self, hash: u64) -> bool {
        match self.cursor {
            None => true,
            Some(cursor) => hash.reverse_bits() < cursor.reverse_bits(),
        }
    }
}

/// What becomes of an entry that leaves its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Its value lives on under another key or in another database: [`StripePass::adopt`] follows.
    Moved,
    /// It lives on where the pass does not find it.
    Kept,
    /// It goes for good.
    Dropped,
}

/// A watched value that is not finished. One of which a part is written comes first.
pub(crate) struct Open {
    id: u64,
    /// The table in which it lies, by its number at the start.
    pub(crate) table: usize,
    hash: u64,
    key: Box<[u8]>,
}

/// No stripe.
const NOWHERE: usize = usize::MAX;

/// What the stripes share.
#[derive(Debug)]
pub(crate) struct Common {
    /// Bytes held for the snapshot.
    pub(crate) held: Arc<AtomicU64>,
    /// Watches opened so far.
    opened: AtomicU64,
    /// Of these, the ones that wait in the keyspace.
    watches: AtomicU64,
    /// The stripe with the value of which a part is written: it has to be finished before anything else.
    writing: AtomicUsize,
}

impl Default for Common {
    fn default() -> Common {
        let number = AtomicU64::default;
        let writing = AtomicUsize::new(NOWHERE);
        Common { held: Arc::default(), opened: number(), watches: number(), writing }
    }
}

impl Common {
    /// Where the pass goes on that has come to the stripe `at`. Changes only under the lock of the
    /// stripe that it names, and of `at`.
    pub(crate) fn next_stripe(&self, at: usize) -> usize {
        match self.writing.load(Ordering::Acquire) {
            NOWHERE => at,
            stripe => stripe,
        }
    }

    /// No watch is open.
    pub(crate) fn is_settled(&self) -> bool {
        self.watches.load(Ordering::Relaxed) == 0
    }

    /// A pass begins.
    pub(crate) fn reset(&self) {
        self.watches.store(0, Ordering::Relaxed);
        self.write_in(NOWHERE);
    }

    /// Closes the watch of a value that nobody wants any more.
    fn close(&self, entry: &mut Entry) {
        if let Some(begun) = entry.parts_head().map(|head| head.begun) {
            entry.end_parts();
            self.watches.fetch_sub(1, Ordering::Relaxed);
            if begun {
                self.write_in(NOWHERE);
            }
        }
    }

    fn write_in(&self, stripe: usize) {
        self.writing.store(stripe, Ordering::Release);
    }
}

/// The snapshot's state in one stripe.
pub struct StripePass {
    /// Which one.
    stripe: usize,
    encoder: PassEncoder,
    /// Only the keys of these slots are wanted.
    slots: Option<SlotBits>,
    /// What writers handed over.
    aside: Vec<Handed>,
    /// The rest of the value that is being written, if it left its place.
    rest: Option<Handed>,
    /// Watched values, in the order in which they are written.
    pub(crate) open: VecDeque<Open>,
    /// Tables that FLUSHALL or FLUSHDB took out of the keyspace while the pass needed them.
    pub(crate) detached: Vec<crate::db::DbStripe>,
    /// Counts them, by an estimate.
    detached_held: HeldBytes,
    /// Keys handed out so far, by either way.
    pub(crate) keys: u64,
    common: Arc<Common>,
    /// Nobody wants the snapshot any more.
    pub(crate) unwanted: bool,
    /// A watched value was not found: the snapshot is wrong.
    pub(crate) lost: bool,
}

impl StripePass {
    pub(crate) fn new(
        stripe: usize,
        encoder: PassEncoder,
        slots: Option<SlotBits>,
        common: &Arc<Common>,
    ) -> StripePass {
        StripePass {
            stripe,
            encoder,
            slots,
            aside: Vec::new(),
            rest: None,
            open: VecDeque::new(),
            detached: Vec::new(),
            detached_held: HeldBytes { all: Arc::clone(&common.held), own: 0 },
            keys: 0,
            common: Arc::clone(common),
            unwanted: false,
            lost: false,
        }
    }

    fn wants(&self, key: &[u8]) -> bool {
        let Some(slots) = &self.slots else { return true };
        let slot = usize::from(key_hash_slot(key));
        slots[slot / 8] & (1 << (slot % 8)) != 0
    }

    fn counted(&self, bytes: u64) -> HeldBytes {
        let mut held = HeldBytes { all: Arc::clone(&self.common.held), own: 0 };
        held.add(bytes);
        held
    }

    fn copy_of(&self, db: usize, entry: &Entry) -> Handed {
        let entry = entry.clone();
        // Nodes are too many to be looked at under a lock.
        let held = self.counted(if entry.is_str() { entry.unshared_bytes() as u64 } else { 0 });
        Handed::Copy { db, entry, held }
    }

    /// Puts the state of an entry without a watch aside, before it changes.
    fn keep(&mut self, db_at_start: usize, entry: &Entry) {
        if entry.copies_share() {
            return self.aside.push(self.copy_of(db_at_start, entry));
        }
        let reuse = matches!(self.aside.last(), Some(Handed::Records { db, draft, .. })
            if *db == db_at_start && draft.bytes.len() < Draft::FULL);
        if !reuse {
            let held = self.counted(0);
            self.aside.push(Handed::Records { db: db_at_start, draft: Draft::default(), held });
        }
        if let Some(Handed::Records { draft, held, .. }) = self.aside.last_mut() {
            self.encoder.append(draft, entry);
            held.set(draft.memory() as u64);
        }
    }

    /// Opens a watch if the value is one for that; true if it has one now.
    fn watch(&mut self, db: usize, entry: &mut Entry) -> bool {
        if entry.parts_head().is_some() {
            return true;
        }
        if !entry.goes_in_parts() {
            return false;
        }
        let id = self.common.opened.fetch_add(1, Ordering::Relaxed);
        self.common.watches.fetch_add(1, Ordering::Relaxed);
        self.keys += 1;
        self.encoder.open_watch(entry, (id, db), &self.common.held);
        true
    }

    /// An entry that the pass has not reached, without the mark, is about to change.
    #[inline(never)]
    pub(crate) fn before_change(&mut self, db_at_start: usize, hash: u64, entry: &mut Entry) {
        if self.unwanted || !self.wants(entry.key()) {
            return;
        }
        if self.watch(db_at_start, entry) {
            self.adopt(db_at_start, hash, entry);
        } else {
            self.keep(db_at_start, entry);
            self.keys += 1;
        }
        entry.set_mark(true);
    }

    /// An entry has left its table, which was numbered `db_at_start`; `settled`: the snapshot has it, or
    /// never needed it. What goes for good may be exchanged for a stub with the same key.
    #[inline(never)]
    pub(crate) fn before_removal(
        &mut self,
        db_at_start: usize,
        settled: bool,
        entry: &mut Entry,
        fate: Fate,
    ) {
        if self.unwanted {
            let id = entry.parts_head().map(|head| head.id);
            self.open.retain(|open| Some(open.id) != id);
            self.common.close(entry);
            return;
        }
        if fate == Fate::Moved && !settled && self.wants(entry.key()) {
            self.watch(db_at_start, entry);
        }
        if let Some((id, db, begun)) = entry.parts_head().map(|head| (head.id, head.db, head.begun))
        {
            self.open.retain(|open| open.id != id);
            if fate == Fate::Moved {
                return;
            }
            self.common.watches.fetch_sub(1, Ordering::Relaxed);
            let handed = match (fate, begun) {
                (Fate::Dropped, false) => self.by_pointer(db, entry),
                (Fate::Dropped, true) => {
                    let held = self.counted(entry.mem_estimate() as u64);
                    Handed::Rest { db, entry: stubbed(entry), held }
                }
                (_, begun) => self.finish(db, entry, begun),
            };
            if begun {
                self.rest = Some(handed);
            } else {
                self.aside.push(handed);
            }
            return;
        }
        if settled || !self.wants(entry.key()) {
            return;
        }
        self.keys += 1;
        if fate == Fate::Dropped && entry.is_bulky() {
            let handed = self.by_pointer(db_at_start, entry);
            self.aside.push(handed);
        } else {
            self.keep(db_at_start, entry);
        }
    }

    /// A value has come to this stripe, or got a watch: if it has one, it joins the queue.
    pub(crate) fn adopt(&mut self, table: usize, hash: u64, entry: &mut Entry) {
        let Some((id, begun)) = entry.parts_head().map(|head| (head.id, head.begun)) else {
            return;
        };
        if self.unwanted {
            return self.common.close(entry);
        }
        let open = Open { id, table, hash, key: Box::from(entry.key()) };
        if begun {
            self.open.push_front(open);
            self.common.write_in(self.stripe);
        } else {
            self.open.push_back(open);
        }
    }

    fn by_pointer(&self, db: usize, entry: &mut Entry) -> Handed {
        let entry = stubbed(entry);
        let held = self.counted(entry.mem_estimate() as u64);
        Handed::Value { db, entry, held }
    }

    /// Writes all that is left of a watched value: it goes where this stripe does not find it.
    fn finish(&self, db: usize, entry: &mut Entry, begun: bool) -> Handed {
        let part = self.encoder.part_step(entry, &mut { usize::MAX });
        debug_assert!(part.last, "no value uses up that budget");
        if begun {
            return Handed::Part { db, part };
        }
        let draft = self.encoder.complete(part);
        let held = self.counted(draft.memory() as u64);
        Handed::Records { db, draft, held }
    }

    /// Keeps a table that was flushed before the pass was through with it.
    pub(crate) fn detach(&mut self, old: crate::db::DbStripe) {
        // One huge value among the few must not stand for all keys.
        let some = old
            .table
            .iter()
            .take(DETACHED_SAMPLES)
            .map(|entry| entry.mem_estimate().min(SAMPLE_MAX));
        let mean = some.sum::<usize>() / old.len().clamp(1, DETACHED_SAMPLES);
        self.detached_held.add((mean * old.len() + old.table.mem_usage()) as u64);
        self.detached.push(old);
    }

    /// Hands these tables out: the pass is through with them.
    pub(crate) fn take_detached(&mut self, out: &mut Vec<Handed>) {
        self.detached_held.set(0);
        out.extend(self.detached.drain(..).map(|table| Handed::Emptied(Box::new(table))));
    }

    /// Hands out what writers left here.
    pub(crate) fn take_aside(&mut self, out: &mut Vec<Handed>) {
        out.append(&mut self.aside);
    }

    /// Takes the copies in `out` back, to be handed out with what writers leave. True if there was one.
    pub(crate) fn keep_copies(&mut self, out: &mut Vec<Handed>) -> bool {
        let before = out.len();
        self.aside.extend(out.extract_if(.., |handed| matches!(handed, Handed::Copy { .. })));
        out.len() < before
    }

    /// The pass has come to an entry.
    pub(crate) fn meet(&mut self, db_at_start: usize, hash: u64, entry: &mut Entry, out: &mut Met) {
        if self.unwanted {
            self.common.close(entry);
            return;
        }
        if !self.wants(entry.key()) {
            return;
        }
        if self.watch(db_at_start, entry) {
            return self.adopt(db_at_start, hash, entry);
        }
        self.keys += 1;
        if entry.copies_share() {
            out.values.push(self.copy_of(db_at_start, entry));
        } else {
            self.encoder.append(&mut out.draft, entry);
        }
    }

    /// Writes watched values, in a step of about `left`, which is what remains of
    /// it afterwards.
    pub(crate) fn write_open(
        &mut self,
        dbs: &mut [crate::db::DbStripe],
        left: &mut usize,
        out: &mut Vec<Handed>,
    ) {
        if let Some(rest) = self.rest.take() {
            self.common.write_in(NOWHERE);
            out.push(rest);
        }
        while *left > 0
            && let Some(open) = self.open.pop_front()
        {
            let mut tables = dbs
                .iter_mut()
                .chain(self.detached.iter_mut())
                .filter(|table| table.pass.is_some_and(|pass| pass.db_at_start == open.table));
            let found = tables.find_map(|table| {
                let entry = table.table.get_mut(open.hash, &open.key)?;
                let head = entry.parts_head()?;
                let db = (head.id == open.id).then_some(head.db)?;
                Some((db, entry))
            });
            let Some((db, entry)) = found else {
                // Walked on, so that no mark stays behind.
                (self.lost, self.unwanted) = (true, true);
                self.common.write_in(NOWHERE);
                continue;
            };
            if self.unwanted {
                self.common.close(entry);
                continue;
            }
            let part = self.encoder.part_step(entry, left);
            let last = part.last;
            out.push(Handed::Part { db, part });
            if last {
                self.common.watches.fetch_sub(1, Ordering::Relaxed);
                self.common.write_in(NOWHERE);
            } else {
                self.open.push_front(open);
                self.common.write_in(self.stripe);
            }
        }
    }

    /// Walks on in one table, its number counted over `dbs` and then the detached ones, until `left` is
    /// used up or a watched value was met. True in the latter case.
    pub(crate) fn walk_table(
        &mut self,
        dbs: &mut [crate::db::DbStripe],
        table: usize,
        left: &mut usize,
        out: &mut Vec<Handed>,
    ) -> bool {
        // Out of the way: meeting an entry needs the pass.
        let mut detached = std::mem::take(&mut self.detached);
        let (attached, mut met) = (dbs.len(), Met::default());
        let place = match table.checked_sub(attached) {
            None => dbs.get_mut(table),
            Some(index) => detached.get_mut(index),
        };
        if let Some(stripe) = place
            && let Some(TablePass { db_at_start, cursor: Some(mut cursor) }) = stripe.pass
        {
            while *left > 0 && self.open.is_empty() {
                let cost = |entry: &Entry| match entry.mark() {
                    true => VISIT_BYTES,
                    false => VISIT_BYTES + entry.mem_estimate(),
                };
                let stretch = stripe.table.stretch(cursor, *left, cost);
                stripe.table.scan_mut(cursor, &mut |entry| {
                    let hash = hash_bytes(entry.key());
                    match (stretch.has(hash), entry.mark()) {
                        (false, _) => {}
                        (true, true) => entry.set_mark(false),
                        (true, false) => self.meet(db_at_start, hash, entry, &mut met),
                    }
                });
                *left = left.saturating_sub(stretch.cost.max(16));
                stripe.pass = Some(TablePass { db_at_start, cursor: stretch.next() });
                let Some(next) = stretch.next() else { break };
                cursor = next;
            }
            met.flush(db_at_start, out);
        }
        self.detached = detached;
        !self.open.is_empty()
    }

    /// Values wait here that are written in parts.
    pub(crate) fn has_parts(&self) -> bool {
        !self.open.is_empty() || self.rest.is_some()
    }

    /// Something came here after the stripe was done.
    pub(crate) fn has_more(&self) -> bool {
        self.has_parts() || !self.aside.is_empty()
    }
}

/// Takes the value out of an entry that goes for good; what stays has the same key.
fn stubbed(entry: &mut Entry) -> Entry {
    let stub = Entry::new_str(entry.key(), b"", entry.stamp());
    std::mem::replace(entry, stub)
}

/// What one step of the pass gathers of a table.
#[derive(Default)]
pub(crate) struct Met {
    /// Small entries.
    pub(crate) draft: Draft,
    /// Others.
    pub(crate) values: Vec<Handed>,
}

impl Met {
    /// Hands out what was gathered.
    pub(crate) fn flush(&mut self, db: usize, out: &mut Vec<Handed>) {
        out.append(&mut self.values);
        if !self.draft.bytes.is_empty() {
            let draft = std::mem::take(&mut self.draft);
            out.push(Handed::Records { db, draft, held: HeldBytes::default() });
        }
    }
}

/// What one step of the pass left to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassProgress {
    /// The stripe has more.
    More,
    /// The stripe is done, for now; or all are, for good.
    Done,
    /// All are done, but a value that was to be handed out in parts is gone: what was handed out is not
    /// the state at the start. An error of ours.
    Lost,
}

#[cfg(test)]
pub(crate) mod tests;
