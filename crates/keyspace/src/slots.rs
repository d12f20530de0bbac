//! The keys of a cluster slot: how many there are, which, and their removal.
//!
//! With [`crate::StripeBy::Slot`] all keys of a slot lie in one stripe, and each [`DbStripe`] has an
//! index of them: for every slot the low halves of its keys' hashes, four to six bytes a key, which
//! name the buckets of the table to look in. Only a key's birth and its end touch the index; reads and
//! changes of a value cost nothing. Without cluster mode there is no index. Each pinned database has notes of its own, so its keys
//! and the other keys of its slot are found without a look at each other.
//!
//! Rejected: a slot's bits in the hash that orders the table, which would make a slot's keys neighbours
//! without an index: hash tags put any number of keys into one slot, and those would share a few
//! buckets. A table for each slot (Redis 7.4, Valkey 8): every lookup would need the key's slot and meet
//! a cold table. A list through the entries (Redis 7.0): entries move when they grow, and it costs 16
//! bytes a key.

use crate::db::DbStripe;
use crate::keys::Keys;
use crate::numbered::Database;
use crate::stripe::{Keyspace, StripeData};
use std::collections::BTreeMap;
use stdx::key_hash_slot;
use structures::hash::hash_bytes;
use structures::{Entry, Table};

/// Slots of a cluster.
pub const SLOTS: u16 = 16384;

/// Notes per leaf, on average, above which there is one leaf more.
const GROW_AT: usize = 128;
/// Notes per leaf, on average, below which there is one leaf less.
const SHRINK_AT: usize = 32;

/// The low halves of the hashes of one slot's keys, each as often as there are keys with it.
///
/// They lie in leaves by their low bits. As in the table the leaves grow in number one by one
/// (linear hashing), so no change does work that grows with the slot.
#[derive(Default)]
struct SlotNotes {
    leaves: Vec<Vec<u32>>,
    len: usize,
}

impl SlotNotes {
    /// The leaf of a note; there must be one.
    fn leaf_of(&self, note: u32) -> usize {
        let mask = self.leaves.len().next_power_of_two() - 1;
        let leaf = note as usize & mask;
        if leaf < self.leaves.len() { leaf } else { leaf & (mask >> 1) }
    }

    fn add(&mut self, note: u32) {
        if self.len >= self.leaves.len() * GROW_AT {
            self.split_one();
        }
        let leaf = self.leaf_of(note);
        self.leaves[leaf].push(note);
        self.len += 1;
    }

    fn remove(&mut self, note: u32) {
        let leaf = self.leaf_of(note);
        let at = self.leaves[leaf].iter().position(|&other| other == note);
        self.leaves[leaf].swap_remove(at.expect("every key of the table has its note"));
        self.len -= 1;
        if self.len == 0 {
            self.leaves = Vec::new();
        } else if self.leaves.len() > 1 && self.len < self.leaves.len() * SHRINK_AT {
            self.merge_one();
        }
    }

    fn split_one(&mut self) {
        let new = self.leaves.len();
        if new == 0 {
            self.leaves.push(Vec::new());
            return;
        }
        let half = 1usize << new.ilog2();
        let notes = self.leaves[new - half].iter().copied();
        let (stay, go) = notes.partition(|&note| note as usize & half == 0);
        self.leaves[new - half] = stay;
        self.leaves.push(go);
    }

    fn merge_one(&mut self) {
        let Some(last) = self.leaves.pop() else { return };
        let half = 1usize << self.leaves.len().ilog2();
        let twin = self.leaves.len() - half;
        self.leaves[twin].extend(last);
    }

    /// The leaf at a cursor, and the cursor after it. Cursors count with their bits reversed, so leaves may split and merge in between.
    fn step(&self, cursor: u32) -> (&[u32], u32) {
        let (leaf, mask) = (self.leaf_of(cursor), self.leaves.len().next_power_of_two() - 1);
        let is_split = leaf | (mask ^ (mask >> 1)) < self.leaves.len();
        let mask = if is_split { mask } else { mask >> 1 } as u32;
        (&self.leaves[leaf], (cursor | !mask).reverse_bits().wrapping_add(1).reverse_bits())
    }

    fn mem_usage(&self) -> usize {
        let notes: usize = self.leaves.iter().map(|leaf| leaf.capacity() * size_of::<u32>()).sum();
        notes + self.leaves.capacity() * size_of::<Vec<u32>>()
    }
}

/// False once `f` has said false.
fn walk_leaf(
    leaf: &[u32],
    table: &Table<Entry>,
    (database, slot): (Database, u16),
    f: &mut dyn FnMut(&Entry) -> bool,
) -> bool {
    let belongs = |key: &[u8]| {
        Database::split(key).0 == database
            && (database != Database::Spread || key_hash_slot(key) == slot)
    };
    let mut more = true;
    for (at, &note) in leaf.iter().enumerate() {
        // The cache misses of later keys overlap with this one's.
        leaf.get(at + 16).inspect(|note| table.prefetch_bucket(u64::from(**note)));
        leaf.get(at + 8).inspect(|note| _ = table.prefetch_entry(u64::from(**note)));
        // Keys that share a note are all found by its first.
        if !leaf[..at].contains(&note) {
            table.each_with_low_bits(note, |entry| {
                more = more && (!belongs(entry.key()) || f(entry))
            });
        }
        if !more {
            break;
        }
    }
    more
}

/// The keys of a pinned database.
struct PinnedNotes {
    slot: u16,
    notes: SlotNotes,
    /// Those with a TTL.
    volatile: usize,
}

/// The slots of one stripe of one database.
pub(crate) struct SlotIndex {
    /// Number of stripes, as a power of two: the low bits of a slot name the stripe.
    stripes_log2: u32,
    /// The keys with plain names, by the other bits of the slot. Empty as long as there was no such key.
    slots: Vec<SlotNotes>,
    /// The pinned databases that have keys, by number.
    pinned: BTreeMap<u16, PinnedNotes>,
}

impl SlotIndex {
    pub(crate) fn new(stripes: usize) -> SlotIndex {
        SlotIndex { stripes_log2: stripes.ilog2(), slots: Vec::new(), pinned: BTreeMap::new() }
    }

    /// An index without keys, for the same stripe.
    pub(crate) fn fresh(&self) -> SlotIndex {
        SlotIndex::new(1 << self.stripes_log2)
    }

    fn of(&self, database: Database, slot: u16) -> Option<&SlotNotes> {
        match database {
            Database::Spread => self.slots.get(usize::from(slot >> self.stripes_log2)),
            Database::Pinned(number) => {
                self.pinned.get(&number).filter(|it| it.slot == slot).map(|it| &it.notes)
            }
        }
    }

    /// A key has come into the table.
    pub(crate) fn add(&mut self, hash: u64, entry: &Entry) {
        let key = entry.key();
        if let (Database::Pinned(number), _) = Database::split(key) {
            let new = || PinnedNotes {
                slot: key_hash_slot(key),
                notes: SlotNotes::default(),
                volatile: 0,
            };
            let pinned = self.pinned.entry(number).or_insert_with(new);
            pinned.volatile += usize::from(entry.stamp().is_some());
            return pinned.notes.add(hash as u32);
        }
        if self.slots.is_empty() {
            let count = usize::from(SLOTS >> self.stripes_log2);
            self.slots.resize_with(count, SlotNotes::default);
        }
        self.slots[usize::from(key_hash_slot(key) >> self.stripes_log2)].add(hash as u32);
    }

    /// A key has left the table.
    pub(crate) fn remove(&mut self, hash: u64, entry: &Entry) {
        let (Database::Pinned(number), _) = Database::split(entry.key()) else {
            let at = usize::from(key_hash_slot(entry.key()) >> self.stripes_log2);
            return self.slots[at].remove(hash as u32);
        };
        let pinned = self.pinned.get_mut(&number).expect("every key of the table has its note");
        pinned.volatile -= usize::from(entry.stamp().is_some());
        pinned.notes.remove(hash as u32);
        if pinned.notes.len == 0 {
            self.pinned.remove(&number);
        }
    }

    /// A key has got a TTL, or lost it.
    pub(crate) fn note_ttl(&mut self, key: &[u8], has_ttl: bool) {
        if let (Database::Pinned(number), _) = Database::split(key)
            && let Some(pinned) = self.pinned.get_mut(&number)
        {
            pinned.volatile = if has_ttl { pinned.volatile + 1 } else { pinned.volatile - 1 };
        }
    }

    /// Each database with each slot in which it has keys. This index belongs to `stripe`.
    fn all(&self, stripe: usize) -> impl Iterator<Item = (Database, u16)> {
        let slot = move |at: usize| (at << self.stripes_log2 | stripe) as u16;
        let plain = self.slots.iter().enumerate().filter(|(_, notes)| notes.len > 0);
        let pinned = self.pinned.iter().map(|(number, it)| (Database::Pinned(*number), it.slot));
        plain.map(move |(at, _)| (Database::Spread, slot(at))).chain(pinned)
    }

    /// Bytes held.
    pub(crate) fn mem_usage(&self) -> usize {
        let all = self.slots.iter().chain(self.pinned.values().map(|it| &it.notes));
        all.map(SlotNotes::mem_usage).sum::<usize>()
            + self.slots.capacity() * size_of::<SlotNotes>()
    }
}

impl DbStripe {
    /// The number of each pinned database that has keys here, with the count of its keys and of those with a TTL. None without
    /// cluster mode.
    pub fn pinned(&self) -> impl Iterator<Item = (u16, usize, usize)> {
        let all = self.slots.iter().flat_map(|index| &index.pinned);
        all.map(|(&number, it)| (number, it.notes.len, it.volatile))
    }

    fn notes(&self, database: Database, slot: u16) -> Option<&SlotNotes> {
        self.slots.as_ref()?.of(database, slot).filter(|notes| notes.len > 0)
    }

    /// The databases that may have keys in a slot.
    fn databases(&self) -> impl Iterator<Item = Database> {
        self.pinned().map(|(number, ..)| Database::Pinned(number)).chain([Database::Spread])
    }

    /// Number of keys in a slot of this stripe, expired ones that nobody has removed yet included.
    /// Zero without cluster mode.
    pub fn slot_len(&self, slot: u16) -> usize {
        self.databases().map(|database| self.len_in(database, slot)).sum()
    }

    /// The same for one of the router's databases.
    pub fn len_in(&self, database: Database, slot: u16) -> usize {
        self.notes(database, slot).map_or(0, |notes| notes.len)
    }

    /// Calls `f` with the keys of a slot of this stripe, in no order that means anything, until it says
    /// false. The work is that of the keys visited.
    pub fn walk_slot(&self, slot: u16, f: &mut dyn FnMut(&Entry) -> bool) {
        self.databases().all(|database| self.walk_in(database, slot, f));
    }

    /// The same for one of the router's databases. False once `f` has said false.
    pub fn walk_in(
        &self,
        database: Database,
        slot: u16,
        f: &mut dyn FnMut(&Entry) -> bool,
    ) -> bool {
        let mut leaves = self.notes(database, slot).into_iter().flat_map(|notes| &notes.leaves);
        leaves.all(|leaf| walk_leaf(leaf, &self.table, (database, slot), f))
    }

    /// The names in the `wanted` databases of this table, which lies in `stripe`. With an index, the work is that of those keys.
    pub(crate) fn names_in(
        &self,
        stripe: usize,
        wanted: impl Fn(Database) -> bool,
    ) -> Vec<Box<[u8]>> {
        let Some(index) = &self.slots else {
            let names = self.table.iter().map(Entry::key);
            return names.filter(|name| wanted(Database::split(name).0)).map(Box::from).collect();
        };
        let mut names = Vec::new();
        for (database, slot) in index.all(stripe).filter(|(database, _)| wanted(*database)) {
            self.walk_in(database, slot, &mut |entry| {
                names.push(Box::from(entry.key()));
                true
            });
        }
        names
    }

    /// One step of a scan over a database's keys in a slot: calls `f` with about a hundred keys, and returns the next cursor, or 0
    /// at the end. A key that exists from the first step to the last is seen.
    pub fn scan_in(
        &self,
        database: Database,
        slot: u16,
        cursor: u32,
        f: &mut dyn FnMut(&Entry),
    ) -> u32 {
        let Some(notes) = self.notes(database, slot) else { return 0 };
        let (leaf, next) = notes.step(cursor);
        walk_leaf(leaf, &self.table, (database, slot), &mut |entry| {
            f(entry);
            true
        });
        next
    }

    /// Up to `count` keys of a slot of this stripe.
    pub fn slot_keys(&self, slot: u16, count: usize) -> Vec<Box<[u8]>> {
        let mut keys = Vec::with_capacity(count.min(self.slot_len(slot)));
        if count > 0 {
            self.walk_slot(slot, &mut |entry| {
                keys.push(Box::from(entry.key()));
                keys.len() < count
            });
        }
        keys
    }
}

impl StripeData {
    /// Removes up to `budget` keys of a slot of this stripe, whose node has lost the slot. Who watches
    /// them is told. They are added to `out`; the caller puts their removal on the log before the stripe
    /// is let go. Returns true if there are more.
    pub fn remove_slot_step(
        &mut self,
        db: usize,
        slot: u16,
        budget: usize,
        out: &mut Vec<Entry>,
    ) -> bool {
        for key in self.dbs[db].slot_keys(slot, budget) {
            out.extend(self.dbs[db].remove(hash_bytes(&key), &key, &mut self.pass));
            self.touch(db, &key);
        }
        self.dbs[db].slot_len(slot) > 0
    }
}

impl Keyspace {
    /// The stripe that has the keys of a slot, in cluster mode.
    pub fn stripe_of_slot(&self, slot: u16) -> usize {
        usize::from(slot) & (self.stripes() - 1)
    }
}

/// For commands that hold no stripe or all.
impl Keys<'_> {
    /// Gives the database an index, if it has none. This is for a keyspace of one stripe that replays a cluster node's log.
    pub fn index_slots(&mut self) {
        assert_eq!(self.space().stripes(), 1, "a slot's keys lie in one stripe");
        let db = self.db;
        let DbStripe { table, slots, .. } = &mut self.held().stripe(0).dbs[db];
        slots.get_or_insert_with(|| {
            let mut index = Box::new(SlotIndex::new(1));
            table.iter().for_each(|entry| index.add(hash_bytes(entry.key()), entry));
            index
        });
    }

    /// Number of keys of the database in a slot; see [`DbStripe::slot_len`].
    pub fn slot_len(&mut self, slot: u16) -> usize {
        let (db, stripe) = (self.db, self.space().stripe_of_slot(slot));
        self.with_stripe(stripe, |data| data.dbs[db].slot_len(slot))
    }

    /// Up to `count` keys of the database in a slot.
    pub fn slot_keys(&mut self, slot: u16, count: usize) -> Vec<Box<[u8]>> {
        let (db, stripe) = (self.db, self.space().stripe_of_slot(slot));
        self.with_stripe(stripe, |data| data.dbs[db].slot_keys(slot, count))
    }
}

#[cfg(test)]
mod tests;
