//! One stripe's part of one database: table, expiry index, and the snapshot's position in it.
//!
//! Every change of an entry goes through here, so that a running snapshot sees the old state first
//! and the count of volatile keys stays right.

use crate::slots::SlotIndex;
use crate::snapshot::{Fate, StripePass, TablePass};
use std::collections::BTreeSet;
use structures::{Entry, ExpireIndex, Table};

/// After this time a key is looked at again that is due and was spared.
pub(crate) const SPARED_MS: i64 = 500;

/// What happens to a key's expiry time when its value is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetTtl {
    /// The key lives on without one.
    Clear,
    /// It stays as it was.
    Keep,
    /// It becomes this Unix time in milliseconds.
    At(i64),
}

/// Where a string went.
pub(crate) enum Stored {
    /// The key is new.
    New,
    /// Over another string.
    Over,
    /// In place of this collection, which may take long to free, or of what a snapshot has left of a long string.
    Instead(Entry),
}

/// One stripe's part of one database.
#[derive(Default)]
pub struct DbStripe {
    pub(crate) table: Table<Entry>,
    pub(crate) expires: ExpireIndex,
    /// Keys that have an expiry time.
    pub(crate) volatile: usize,
    /// Notes of hashes whose fields have times; see `fields.rs`.
    pub(crate) fields: ExpireIndex,
    /// Hashes that have fields with a time.
    pub(crate) timed_hashes: usize,
    /// See `streams.rs`.
    pub(crate) extended_streams: BTreeSet<Box<[u8]>>,
    /// JSON documents and Bloom filters; see `module_types.rs`.
    pub(crate) module_keys: usize,
    /// The keys of each slot, in cluster mode.
    pub(crate) slots: Option<Box<SlotIndex>>,
    pub(crate) pass: Option<TablePass>,
}

impl DbStripe {
    /// Keys, expired ones that nobody has removed yet included.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// True without any key.
    pub fn is_empty(&self) -> bool {
        self.table.len() == 0
    }

    /// Keys that have an expiry time.
    pub fn volatile(&self) -> usize {
        self.volatile
    }

    /// Its JSON documents and Bloom filters.
    pub fn module_keys(&self) -> usize {
        self.module_keys
    }

    /// The table, for reading.
    pub fn table(&self) -> &Table<Entry> {
        &self.table
    }

    /// The expiry index, for reading.
    pub fn expires(&self) -> &ExpireIndex {
        &self.expires
    }

    /// The entry, for reading.
    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<&Entry> {
        self.table.get(hash, key)
    }

    /// The entry, for a change of its access bits only: not a write for the snapshot.
    #[inline]
    pub(crate) fn get_touch(&mut self, hash: u64, key: &[u8]) -> Option<&mut Entry> {
        self.table.get_mut(hash, key)
    }

    /// The entry, for writing.
    #[inline]
    pub(crate) fn get_write(
        &mut self,
        hash: u64,
        key: &[u8],
        pass: &mut Option<StripePass>,
    ) -> Option<&mut Entry> {
        let entry = self.table.get_mut(hash, key)?;
        if let (Some(stripe), Some(table)) = (pass, &self.pass)
            && !table.reached(hash)
            && !entry.mark()
        {
            stripe.before_change(table.db_at_start, hash, entry);
        }
        Some(entry)
    }

    /// Adds an entry whose key is not there.
    pub(crate) fn insert(&mut self, hash: u64, mut entry: Entry) -> &mut Entry {
        entry.set_mark(self.pass.is_some_and(|pass| !pass.reached(hash)));
        if let Some(at) = entry.stamp() {
            self.volatile += 1;
            self.expires.insert(at, hash);
        }
        if let Some(slots) = &mut self.slots {
            slots.add(hash, &entry);
        }
        self.module_keys += usize::from(entry.is_module_type());
        if crate::streams::is_extended(&entry) {
            self.extended_streams.insert(entry.key().into());
        }
        let DbStripe { table, fields, timed_hashes, .. } = self;
        let entry = table.insert_new(hash, entry);
        DbStripe::note_new(entry, hash, fields, timed_hashes);
        entry
    }

    /// Takes an entry out for good. A running snapshot may have kept the value: then the entry is a
    /// stub with its key.
    pub(crate) fn remove(
        &mut self,
        hash: u64,
        key: &[u8],
        pass: &mut Option<StripePass>,
    ) -> Option<Entry> {
        self.take_out(hash, key, pass, Fate::Dropped)
    }

    /// Takes an entry out that lives on outside the keyspace.
    pub(crate) fn take(
        &mut self,
        hash: u64,
        key: &[u8],
        pass: &mut Option<StripePass>,
    ) -> Option<Entry> {
        self.take_out(hash, key, pass, Fate::Kept)
    }

    pub(crate) fn take_out(
        &mut self,
        hash: u64,
        key: &[u8],
        pass: &mut Option<StripePass>,
        fate: Fate,
    ) -> Option<Entry> {
        let mut entry = self.table.remove(hash, key)?;
        self.after_removal(hash, &mut entry, pass, fate);
        Some(entry)
    }

    fn after_removal(
        &mut self,
        hash: u64,
        entry: &mut Entry,
        pass: &mut Option<StripePass>,
        fate: Fate,
    ) {
        let marked = entry.mark();
        entry.set_mark(false);
        if entry.stamp().is_some() {
            self.volatile -= 1;
        }
        if let Some(slots) = &mut self.slots {
            slots.remove(hash, entry);
        }
        self.forget_fields(entry);
        self.extended_streams.remove(entry.key());
        self.module_keys -= usize::from(entry.is_module_type());
        if let (Some(stripe), Some(table)) = (pass, &self.pass) {
            let settled = marked || table.reached(hash);
            stripe.before_removal(table.db_at_start, settled, entry, fate);
        }
    }

    /// Sets or clears the expiry time of an entry; true if the key is there.
    pub(crate) fn set_expire(
        &mut self,
        hash: u64,
        key: &[u8],
        at: Option<i64>,
        pass: &mut Option<StripePass>,
    ) -> bool {
        let Some(entry) = self.get_write(hash, key, pass) else { return false };
        let old = entry.stamp();
        entry.set_stamp(at);
        self.note_stamp(hash, key, old, at);
        true
    }

    fn note_stamp(&mut self, hash: u64, key: &[u8], old: Option<i64>, new: Option<i64>) {
        if let Some(slots) = self.slots.as_mut().filter(|_| new.is_some() != old.is_some()) {
            slots.note_ttl(key, new.is_some());
        }
        self.volatile = self.volatile + usize::from(new.is_some()) - usize::from(old.is_some());
        if let Some(at) = new {
            // A longer life needs no new note: the old one puts the key back when its tick comes.
            if old.is_none_or(|old| at < old) {
                self.expires.insert(at, hash);
            }
        }
    }

    /// Sets a string, in place where the key holds one, and its access field.
    #[inline]
    pub(crate) fn set_str(
        &mut self,
        hash: u64,
        key: &[u8],
        value: &[u8],
        ttl: SetTtl,
        access: u32,
        pass: &mut Option<StripePass>,
    ) -> Stored {
        let Some(entry) = self.table.get_mut(hash, key) else {
            let at = if let SetTtl::At(at) = ttl { Some(at) } else { None };
            let mut entry = Entry::new_str(key, value, at);
            entry.set_access(access);
            self.insert(hash, entry);
            return Stored::New;
        };
        let old = entry.stamp();
        let mut settled = true;
        if let (Some(stripe), Some(table)) = (&mut *pass, &self.pass)
            && !table.reached(hash)
            && !entry.mark()
        {
            // A collection or a long string is handed over by pointer, below.
            settled = entry.is_str() && !entry.is_bulky();
            if settled {
                stripe.before_change(table.db_at_start, hash, entry);
            }
        }
        let mut stored = if settled && entry.is_str() {
            entry.replace_str(value, true);
            Stored::Over
        } else {
            let mut fresh = Entry::new_str(key, value, old);
            fresh.set_mark(self.pass.is_some_and(|table| !table.reached(hash)));
            let mut gone = std::mem::replace(entry, fresh);
            gone.set_mark(false);
            Stored::Instead(gone)
        };
        entry.set_access(access);
        let at = match ttl {
            SetTtl::Keep => old,
            SetTtl::Clear => None,
            SetTtl::At(at) => Some(at),
        };
        if at != old {
            entry.set_stamp(at);
            self.note_stamp(hash, key, old, at);
        }
        if let Stored::Instead(gone) = &mut stored {
            self.forget_fields(gone);
            self.extended_streams.remove(key);
            self.module_keys -= usize::from(gone.is_module_type());
            if let (Some(stripe), Some(table)) = (pass, &self.pass) {
                stripe.before_removal(table.db_at_start, settled, gone, Fate::Dropped);
            }
        }
        stored
    }

    /// Removes the keys of one due note of the index whose time is at or before `now` into `out`;
    /// keys that live longer are noted again, and so are those that are `spared`. False when nothing is due.
    pub(crate) fn expire_one(
        &mut self,
        now: i64,
        spared: &dyn Fn(&[u8]) -> bool,
        pass: &mut Option<StripePass>,
        out: &mut Vec<Entry>,
    ) -> bool {
        let Some(low) = self.expires.pop_due(now) else { return false };
        let before = out.len();
        let mut again: Vec<(i64, u64)> = Vec::new();
        self.table.extract_if_hash32(
            low,
            &mut |entry: &Entry| {
                let Some(mut at) = entry.stamp() else { return false };
                if at <= now && spared(entry.key()) {
                    at = now.saturating_add(SPARED_MS);
                }
                if at > now {
                    // Its neighbours in the bucket have notes of their own.
                    let hash = structures::hash::hash_bytes(entry.key());
                    if hash as u32 == low {
                        again.push((at, hash));
                    }
                }
                at <= now
            },
            out,
        );
        for (at, hash) in again {
            self.expires.insert(at, hash);
        }
        for entry in &mut out[before..] {
            let hash = structures::hash::hash_bytes(entry.key());
            self.after_removal(hash, entry, pass, Fate::Dropped);
        }
        true
    }

    /// Rebuilds the index when most of its notes are stale.
    pub(crate) fn compact_expires(&mut self) {
        if self.expires.is_mostly_stale(self.volatile, self.table.len()) {
            let note =
                |entry: &Entry| Some((entry.stamp()?, structures::hash::hash_bytes(entry.key())));
            self.expires.rebuild(self.volatile, self.table.iter().filter_map(note));
        }
    }

    /// Bytes of the table and its indexes, without the entries.
    pub fn overhead(&self) -> usize {
        let slots = self.slots.as_ref().map_or(0, |slots| slots.mem_usage());
        self.table.mem_usage() + self.expires.mem_usage() + self.fields.mem_usage() + slots
    }
}
