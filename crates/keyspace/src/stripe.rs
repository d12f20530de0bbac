//! Lock stripes: which one a key belongs to, what it holds, and holding several at once.
//!
//! Lock order is ascending stripe index; whoever holds a stripe may only take higher ones, or try
//! for others without waiting ([`Held::try_rest`]). One at a time has the right to wait for the rest all
//! the same ([`Held::wait_rest`]): whoever else waits with stripes in hand then lets them go and
//! starts anew. Nothing else is locked between taking the first stripe and letting go but the log's
//! append lock, which is taken last.

mod held;
mod locking;
mod prefetch;
mod watch;

use crate::db::DbStripe;
use crate::own_times::OwnTimes;
use crate::slots::SlotIndex;
use crate::snapshot::{Common, Handed, PassEncoder, PassProgress, SlotBits, StripePass, TablePass};
use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use stdx::key_hash_slot;
use structures::Entry;
use structures::hash::hash_bytes;

pub use held::Held;
pub use locking::Obstacle;
pub use watch::WatchFlag;
use watch::Watcher;

/// The most stripes that a keyspace may have: a set of stripes fits one machine word.
pub const STRIPES_MAX: usize = 64;

/// How a key's stripe is found. Chosen once, at start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StripeBy {
    /// By the hash of the key.
    Hash,
    /// By its cluster slot, so that a slot's keys lie in one stripe.
    Slot,
}

/// A set of stripes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StripeMask(pub u64);

impl StripeMask {
    /// Just this stripe.
    #[inline]
    pub fn of(stripe: usize) -> StripeMask {
        StripeMask(1 << stripe)
    }

    /// Adds a stripe.
    #[inline]
    pub fn add(&mut self, stripe: usize) {
        self.0 |= 1 << stripe;
    }

    /// True if the stripe is in the set.
    #[inline]
    pub fn has(self, stripe: usize) -> bool {
        self.0 >> stripe & 1 == 1
    }

    /// Its stripes, in order.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = usize> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let stripe = (rest != 0).then(|| rest.trailing_zeros() as usize)?;
            rest &= rest - 1;
            Some(stripe)
        })
    }

    /// True if every stripe of `other` is in this set.
    pub fn covers(self, other: StripeMask) -> bool {
        self.0 & other.0 == other.0
    }
}

pub(crate) type DbKey = (usize, Box<[u8]>);

/// What one stripe holds.
pub struct StripeData {
    pub(crate) dbs: Vec<DbStripe>,
    /// Who waits for elements of a key, oldest first. Tickets are the caller's.
    pub(crate) waiters: BTreeMap<DbKey, VecDeque<u64>>,
    pub(crate) watched: BTreeMap<DbKey, Vec<Watcher>>,
    /// Times that a replica's own clients have given to keys: the master does not know them.
    pub(crate) own_times: OwnTimes,
    pub(crate) pass: Option<StripePass>,
    /// Position of the last write, on the log that the caller keeps.
    pub last_write: u64,
    /// The time of the last command, see [`Held::time_of_command`].
    time: u64,
    pub(crate) stats: KeyspaceStats,
    /// State of the pseudo-random numbers that LFU counting draws.
    pub(crate) noise: u64,
    /// See `recency.rs`.
    pub(crate) read_notes: Vec<u8>,
}

/// Keys with a time, counted by the notes of the expiry index: some may be stale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DueKeys {
    /// Those whose time has come.
    pub due: usize,
    /// All of them.
    pub timed: usize,
}

/// Counters that INFO shows, of one stripe or of all.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyspaceStats {
    /// Reads that found their key.
    pub hits: u64,
    /// Reads that did not.
    pub misses: u64,
    /// Keys removed because their time had come.
    pub expired: u64,
    /// Keys removed for want of memory.
    pub evicted: u64,
    /// Fields of hashes removed because their time had come.
    pub expired_fields: u64,
}

impl StripeData {
    fn new(databases: usize, stripes: usize, by: StripeBy) -> StripeData {
        let db = |_| DbStripe {
            slots: (by == StripeBy::Slot).then(|| Box::new(SlotIndex::new(stripes))),
            ..DbStripe::default()
        };
        StripeData {
            dbs: (0..databases).map(db).collect(),
            waiters: BTreeMap::new(),
            watched: BTreeMap::new(),
            own_times: OwnTimes::default(),
            pass: None,
            last_write: 0,
            time: 0,
            stats: KeyspaceStats::default(),
            noise: 0,
            read_notes: Vec::new(),
        }
    }

    /// This stripe's part of a database.
    pub fn db(&self, db: usize) -> &DbStripe {
        &self.dbs[db]
    }

    /// Removes keys that are due at `now`, at most about `budget` of them, of all databases.
    /// Returns true if more are due. The removed entries are added to `out`. Keys that are `spared` stay for
    /// now.
    pub fn expire_step(
        &mut self,
        now: i64,
        spared: &dyn Fn(&[u8]) -> bool,
        budget: usize,
        out: &mut Vec<(usize, Entry)>,
    ) -> bool {
        let mut removed = Vec::new();
        let mut left = budget;
        for db in 0..self.dbs.len() {
            while left > 0 && self.dbs[db].expire_one(now, spared, &mut self.pass, &mut removed) {
                left -= 1;
                for entry in removed.drain(..) {
                    self.stats.expired += 1;
                    self.touch(db, entry.key());
                    out.push((db, entry));
                }
            }
            if left == 0 {
                return true;
            }
        }
        false
    }

    /// Removes the keys that clients of this replica, which is writable, have given a time that has come by
    /// `now`: nobody else will. The removed entries are added to `out`.
    pub fn expire_own(&mut self, now: i64, out: &mut Vec<(usize, Entry)>) {
        while let Some((db, key)) = self.own_times.pop_due(now) {
            let hash = hash_bytes(&key);
            // It may have got another time, or none, or be another key by now.
            if self.dbs[db].get(hash, &key).is_some_and(|entry| is_due(entry, now)) {
                let removed = self.dbs[db].remove(hash, &key, &mut self.pass);
                self.stats.expired += 1;
                self.touch(db, &key);
                out.extend(removed.map(|entry| (db, entry)));
            }
        }
    }

    /// This node has become a master, which removes all keys alike.
    pub fn forget_own_times(&mut self) {
        self.own_times = OwnTimes::default();
    }

    /// To how many keys the clients of this replica have given a time.
    pub fn own_times(&self) -> usize {
        self.own_times.len()
    }

    /// True if keys are due at `now`.
    pub fn has_due(&self, now: i64) -> bool {
        self.dbs.iter().any(|db| db.expires.has_due(now))
    }

    /// Adds the keys with a time to `found`.
    pub fn count_due(&self, now: i64, found: &mut DueKeys) {
        for db in &self.dbs {
            found.due += db.expires.due(now);
            found.timed += db.expires.len();
        }
    }

    /// Moves a few buckets of tables that are growing or shrinking, and rids the indexes of times of stale notes. In any
    /// role: a replica takes no note out, nor does a master whose keys go before their time.
    pub fn rehash_step(&mut self, budget: usize) {
        for db in &mut self.dbs {
            db.table.maintenance(budget);
            db.compact_expires();
            db.compact_fields();
        }
    }

    /// The counters of this stripe.
    pub fn stats(&self) -> KeyspaceStats {
        self.stats
    }

    /// Sets the counters of INFO to zero.
    pub fn reset_stats(&mut self) {
        self.stats = KeyspaceStats::default();
    }

    /// Empties a database; a running snapshot keeps the table that it still needs.
    pub(crate) fn flush_db(&mut self, db: usize) -> DbStripe {
        let done = self.dbs[db].pass.map(|pass| TablePass { cursor: None, ..pass });
        let slots = self.dbs[db].slots.as_ref().map(|slots| Box::new(slots.fresh()));
        let fresh = DbStripe { pass: done, slots, ..DbStripe::default() };
        let old = std::mem::replace(&mut self.dbs[db], fresh);
        match (&mut self.pass, old.pass) {
            (Some(pass), Some(at))
                if at.cursor.is_some()
                    || pass.open.iter().any(|open| open.table == at.db_at_start) =>
            {
                pass.detach(old);
                DbStripe::default()
            }
            _ => old,
        }
    }

    /// Starts a snapshot here; the caller holds all stripes.
    fn begin_pass(&mut self, pass: StripePass) {
        assert!(self.pass.is_none(), "passes from different positions do not overlap");
        self.pass = Some(pass);
        for (db_at_start, db) in self.dbs.iter_mut().enumerate() {
            let cursor = (!db.is_empty()).then_some(0);
            db.pass = Some(TablePass { db_at_start, cursor });
        }
    }

    /// One step of the background pass: hands out what writers left here, then entries, or parts of one,
    /// of about `budget_bytes`. `keys` is how many keys this stripe has handed out so far. A stripe that is
    /// done may get more to do: see [`Keyspace::end_pass`].
    pub fn pass_step(
        &mut self,
        budget_bytes: usize,
        out: &mut Vec<Handed>,
        keys: &mut u64,
    ) -> PassProgress {
        let StripeData { dbs, pass: slot, .. } = self;
        let Some(pass) = slot else { return PassProgress::Done };
        pass.take_aside(out);
        let mut left = budget_bytes;
        pass.write_open(dbs, &mut left, out);
        let tables = dbs.len() + pass.detached.len();
        for table in 0..tables {
            while left > 0 && pass.walk_table(dbs, table, &mut left, out) {
                pass.write_open(dbs, &mut left, out);
            }
        }
        *keys = pass.keys;
        if left == 0 || !pass.open.is_empty() {
            return PassProgress::More;
        }
        pass.take_detached(out);
        PassProgress::Done
    }

    /// A step for who helps the pass on another core: as [`StripeData::pass_step`], without values that are
    /// written in parts or copied, and without what writers have left. They wait here for the pass itself, which has an
    /// eye on the memory. False if such a value was met, or the stripe is done.
    pub fn pass_ahead(
        &mut self,
        budget_bytes: usize,
        out: &mut Vec<Handed>,
        keys: &mut u64,
    ) -> bool {
        let StripeData { dbs, pass: slot, .. } = self;
        let Some(pass) = slot.as_mut().filter(|pass| !pass.has_parts()) else { return false };
        let mut left = budget_bytes;
        let tables = dbs.len() + pass.detached.len();
        let met_one = (0..tables).any(|table| pass.walk_table(dbs, table, &mut left, out));
        *keys = pass.keys;
        !pass.keep_copies(out) && !met_one && left == 0
    }

    /// Hands out what writers left for the snapshot here.
    pub fn take_pre_images(&mut self, out: &mut Vec<Handed>) {
        if let Some(pass) = &mut self.pass {
            pass.take_aside(out);
        }
    }

    /// Values wait here that the pass writes in parts. What changes in them is copied out until it has.
    pub fn has_parts(&self) -> bool {
        self.pass.as_ref().is_some_and(StripePass::has_parts)
    }

    /// Nobody wants the snapshot any more: nothing is kept for it from now on. It has to be walked to its
    /// end all the same.
    pub fn abandon_pass(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.unwanted = true;
        }
    }

    /// Registers a waiter for a key, behind those that wait already.
    pub fn wait_on(&mut self, db: usize, key: &[u8], ticket: u64) {
        let queue = self.waiters.entry((db, Box::from(key))).or_default();
        if !queue.contains(&ticket) {
            queue.push_back(ticket);
        }
    }

    /// Takes a waiter out again.
    pub fn stop_waiting(&mut self, db: usize, key: &[u8], ticket: u64) {
        let at = (db, Box::from(key));
        if let Some(queue) = self.waiters.get_mut(&at) {
            if let Some(place) = queue.iter().position(|&t| t == ticket) {
                queue.remove(place);
            }
            if queue.is_empty() {
                self.waiters.remove(&at);
            }
        }
    }

    /// Who waits for the key, oldest first.
    pub fn waiters_of(&self, db: usize, key: &[u8]) -> Vec<u64> {
        if self.waiters.is_empty() {
            return Vec::new();
        }
        self.waiters
            .get(&(db, Box::from(key)))
            .map(|q| q.iter().copied().collect())
            .unwrap_or_default()
    }

    /// True if anybody waits for any key here.
    pub fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// The keys of `db` that somebody waits for.
    pub fn waited_keys(&self, db: usize) -> Vec<Box<[u8]>> {
        self.waiters.keys().filter(|(d, _)| *d == db).map(|(_, key)| key.clone()).collect()
    }

    /// How many keys somebody waits for, in all databases.
    pub fn waited_key_count(&self) -> usize {
        self.waiters.len()
    }
}

fn is_due(entry: &Entry, now: i64) -> bool {
    entry.stamp().is_some_and(|at| at <= now)
}

/// Where a key lives, told once for all that a command does with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The key's hash.
    pub hash: u64,
    /// Its stripe.
    pub stripe: usize,
}

/// All databases.
pub struct Keyspace {
    stripes: Box<[CachePadded<Mutex<StripeData>>]>,
    by: StripeBy,
    databases: usize,
    /// Somebody wants to know the names of all keys that change.
    notes_changes: AtomicBool,
    /// The running snapshot, or the last one, has hashes whose fields have times.
    pass_has_timed_fields: AtomicBool,
    pass_has_extended_streams: AtomicBool,
    type_gate: crate::TypeGate,
    log_origin: crate::LogOrigin,
    module_writes: crate::ModuleWrites,
    /// What the stripes share of a snapshot.
    pass: Arc<Common>,
    /// Whoever holds it may wait for the stripes that it lacks. Taken before any stripe, or tried for.
    right: Mutex<()>,
    /// Held while that happens.
    claim: Mutex<()>,
    /// True while that happens.
    is_claimed: AtomicBool,
    /// Threads that have waited for one lock for over a second.
    stalled: AtomicUsize,
    pub(crate) recency: CachePadded<crate::recency::Recency>,
}

type Guards<'a> = SmallVec<[MutexGuard<'a, StripeData>; 1]>;

impl Keyspace {
    /// An empty keyspace. `stripes` is a power of two, at most [`STRIPES_MAX`].
    pub fn new(databases: usize, stripes: usize, by: StripeBy) -> Keyspace {
        assert!(stripes.is_power_of_two() && stripes <= STRIPES_MAX);
        assert!(databases > 0);
        let stripe = |_| CachePadded::new(Mutex::new(StripeData::new(databases, stripes, by)));
        let stripes = (0..stripes).map(stripe).collect();
        let flag = || AtomicBool::new(false);
        Keyspace {
            stripes,
            by,
            databases,
            notes_changes: flag(),
            pass_has_timed_fields: flag(),
            pass_has_extended_streams: flag(),
            type_gate: crate::TypeGate::default(),
            log_origin: crate::LogOrigin::default(),
            module_writes: crate::ModuleWrites::default(),
            pass: Arc::default(),
            right: Mutex::new(()),
            claim: Mutex::new(()),
            is_claimed: flag(),
            stalled: AtomicUsize::new(0),
            recency: CachePadded::default(),
        }
    }

    /// What decides whether JSON documents and Bloom filters may exist.
    #[inline]
    pub fn type_gate(&self) -> &crate::TypeGate {
        &self.type_gate
    }

    /// Who may have logged the commands that are applied.
    pub fn log_origin(&self) -> &crate::LogOrigin {
        &self.log_origin
    }

    /// Which JSON documents and Bloom filters have been written.
    pub fn module_writes(&self) -> &crate::ModuleWrites {
        &self.module_writes
    }

    /// An empty one in which every key has the same place as here.
    pub fn empty_twin(&self) -> Keyspace {
        Keyspace::new(self.databases, self.stripes(), self.by)
    }

    /// Its tables, for [`Held::put_tables`] of a twin.
    pub fn into_tables(self) -> Vec<DbStripe> {
        let stripes = self.stripes.into_iter().map(|stripe| stripe.into_inner().into_inner());
        stripes.flat_map(|stripe| stripe.dbs).collect()
    }

    /// From now on [`crate::Changes::modified`] names the keys that change, or does so no more. A
    /// command sees this if it takes a stripe after the caller, or somebody whom the caller told of
    /// it, has let that stripe go; to be sure of all commands, hold all stripes.
    pub fn note_changes(&self, on: bool) {
        self.notes_changes.store(on, Ordering::Relaxed);
    }

    /// True if keys that change are named.
    #[inline]
    pub fn notes_changes(&self) -> bool {
        self.notes_changes.load(Ordering::Relaxed)
    }

    /// Number of databases.
    pub fn databases(&self) -> usize {
        self.databases
    }

    /// Number of stripes.
    pub fn stripes(&self) -> usize {
        self.stripes.len()
    }

    /// The set of all stripes.
    #[inline]
    pub fn all(&self) -> StripeMask {
        StripeMask(u64::MAX >> (64 - self.stripes.len()))
    }

    /// The stripe of a key whose hash is known.
    #[inline]
    pub fn stripe_of_hash(&self, hash: u64, key: &[u8]) -> usize {
        match self.by {
            // The table uses the low 32 bits for its buckets and tags.
            StripeBy::Hash => (hash >> 40) as usize & (self.stripes.len() - 1),
            StripeBy::Slot => usize::from(key_hash_slot(key)) & (self.stripes.len() - 1),
        }
    }

    /// Where a key lives.
    #[inline]
    pub fn place_of(&self, key: &[u8]) -> Place {
        let hash = hash_bytes(key);
        Place { hash, stripe: self.stripe_of_hash(hash, key) }
    }

    /// The stripe of a key.
    #[inline]
    pub fn stripe_of(&self, key: &[u8]) -> usize {
        match self.by {
            StripeBy::Hash => self.stripe_of_hash(hash_bytes(key), key),
            StripeBy::Slot => self.stripe_of_hash(0, key),
        }
    }

    /// Adds an entry of a file that is being loaded, with its access field. It comes back if its key
    /// is there already. Tells nobody: while a data set is loaded nobody waits for its keys.
    pub fn add_loaded(&self, db: usize, mut entry: Entry, access: u32) -> Result<(), Entry> {
        let Place { hash, stripe } = self.place_of(entry.key());
        let mut stripe = self.lock(stripe);
        let db = &mut stripe.dbs[db];
        if db.get(hash, entry.key()).is_some() {
            return Err(entry);
        }
        entry.set_access(access);
        if entry.is_module_type() {
            self.type_gate.open();
            self.module_writes.stop();
        }
        db.insert(hash, entry);
        Ok(())
    }

    /// Bytes held in memory for the running snapshot alone: old states that wait, roughly.
    pub fn snapshot_held(&self) -> u64 {
        self.pass.held.load(Ordering::Relaxed)
    }

    /// Starts a snapshot under all locks, of all keys or of those in these cluster slots. `at_start` runs while
    /// they are held (it reads the log's position). False if one is running.
    pub fn begin_pass(
        &self,
        slots: Option<&SlotBits>,
        encoder: PassEncoder,
        at_start: impl FnOnce(),
    ) -> bool {
        let mut held = self.hold(self.all());
        if held.guards.iter().any(|stripe| stripe.pass.is_some()) {
            return false;
        }
        let timed = held.guards.iter().any(|data| data.dbs.iter().any(|db| db.timed_hashes > 0));
        self.pass_has_timed_fields.store(timed, Ordering::Relaxed);
        let extended =
            held.guards.iter().any(|data| data.dbs.iter().any(DbStripe::has_extended_streams));
        self.pass_has_extended_streams.store(extended, Ordering::Relaxed);
        self.pass.reset();
        for (index, stripe) in held.guards.iter_mut().enumerate() {
            stripe.begin_pass(StripePass::new(index, encoder, slots.cloned(), &self.pass));
        }
        at_start();
        true
    }

    /// Holds the stripe in which a pass goes on that has come to `at`: a value of which a part is written
    /// may lie elsewhere by now.
    pub fn hold_for_pass(&self, at: usize) -> (usize, Held<'_>) {
        loop {
            let stripe = self.pass.next_stripe(at);
            let held = self.hold(StripeMask::of(stripe));
            // From here on it stays.
            if self.pass.next_stripe(at) == stripe {
                return (stripe, held);
            }
        }
    }

    /// Ends the pass, in which every stripe was done once. If some have got more to do, it goes on with
    /// the first stripe.
    pub fn end_pass(&self) -> PassProgress {
        let mut held = self.hold(self.all());
        let passes = || held.guards.iter().filter_map(|stripe| stripe.pass.as_ref());
        if passes().any(StripePass::has_more) {
            return PassProgress::More;
        }
        let is_lost = passes().any(|pass| pass.lost);
        let is_sound = passes().any(|pass| pass.unwanted) || self.pass.is_settled();
        for stripe in &mut held.guards {
            stripe.pass = None;
            stripe.dbs.iter_mut().for_each(|db| db.pass = None);
        }
        if is_sound && !is_lost { PassProgress::Done } else { PassProgress::Lost }
    }

    /// True if the state that the last snapshot began with has hashes whose fields have times. For
    /// whoever began it.
    pub fn pass_has_timed_fields(&self) -> bool {
        self.pass_has_timed_fields.load(Ordering::Relaxed)
    }

    /// The same for streams with XNACK or IDMP state.
    pub fn pass_has_extended_streams(&self) -> bool {
        self.pass_has_extended_streams.load(Ordering::Relaxed)
    }

    /// Keys and keys with an expiry time in a database.
    pub fn db_size(&self, db: usize) -> (usize, usize) {
        (0..self.stripes.len()).fold((0, 0), |(keys, volatile), stripe| {
            let data = self.lock(stripe);
            (keys + data.dbs[db].len(), volatile + data.dbs[db].volatile)
        })
    }

    /// Keys of all databases. No stripe may be held.
    pub fn key_count(&self) -> usize {
        (0..self.databases()).map(|db| self.db_size(db).0).sum()
    }

    /// False only if there is no key. It waits for no stripe: one that is taken may have keys.
    pub fn may_have_keys(&self) -> bool {
        let is_empty = |stripe: usize| {
            self.try_hold(StripeMask::of(stripe))
                .is_ok_and(|mut held| held.each().all(|it| it.dbs.iter().all(DbStripe::is_empty)))
        };
        !(0..self.stripes()).all(is_empty)
    }

    /// The counters of all stripes.
    pub fn stats(&self) -> KeyspaceStats {
        let mut all = KeyspaceStats::default();
        for stripe in 0..self.stripes.len() {
            let one = self.lock(stripe).stats;
            all.hits += one.hits;
            all.misses += one.misses;
            all.expired += one.expired;
            all.evicted += one.evicted;
            all.expired_fields += one.expired_fields;
        }
        all
    }
}

#[cfg(test)]
mod tests;
