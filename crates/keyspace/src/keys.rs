//! What a command sees of the keyspace: keys of one database, by the stripes that it holds.

use crate::access::MemoryPolicy;
use crate::changes::{Change, Changes, EventClass, KeyEvent};
use crate::db::{SetTtl, Stored};
use crate::snapshot::Fate;
use crate::stripe::{Held, Keyspace, StripeData};
use crate::undo::Undo;
use stdx::UnixMs;
use structures::hash::hash_bytes;
use structures::{Entry, Hash, List, Set, StrRef, Stream, Value, ValueRef, Zset};

/// The key holds a value of another type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongType;

/// What is done about a key whose time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireRule {
    /// It is removed, and the removal goes on the log: a master.
    Remove,
    /// It is not seen, but stays: a replica's own clients, or while writes are paused.
    Hide,
    /// It is seen: commands from the master, and while loading.
    Ignore,
}

/// How the keys are looked at, the same for a whole command.
#[derive(Clone, Copy, Debug)]
pub struct KeyOptions {
    /// The time of the command.
    pub now: UnixMs,
    /// What is done about keys whose time has come.
    pub expire: ExpireRule,
    /// Classes of events that somebody wants.
    pub notify: u32,
    /// False for CLIENT NO-TOUCH and for commands that only look.
    pub touch: bool,
    /// What the access field means.
    pub policy: MemoryPolicy,
}

/// Keys of the database [`Keys::db`], and the account of what changes.
pub struct Keys<'a> {
    held: Held<'a>,
    /// A key with its hash: most commands name one key, and come back to it several times.
    known: Option<(&'a [u8], u64)>,
    /// Index of the database that the methods work on.
    pub db: usize,
    /// How keys are looked at.
    pub options: KeyOptions,
    /// What has changed so far.
    pub changes: Changes,
    /// The earlier access field of the first key that a lookup for a write has marked as used.
    touched: Option<u32>,
    /// Old states, while changes may have to be taken back.
    pub(crate) undo: Option<Box<Undo>>,
}

/// Values with more elements than this are freed elsewhere.
const TRASH_ELEMENTS: usize = 64;

/// About how many pieces of memory a value has.
pub fn effort_to_free(entry: &Entry) -> usize {
    match entry.value() {
        ValueRef::Str(StrRef::Paged(text)) => text.len() >> 14,
        ValueRef::Str(_) => 1,
        ValueRef::List(list) => list.len() / 16,
        ValueRef::Set(set) => set.len(),
        ValueRef::Hash(hash) => hash.len(),
        ValueRef::Zset(zset) => zset.len(),
        ValueRef::Json(document) => document.root().size().memory >> 8,
        ValueRef::Bloom(filter) => filter.bytes() >> 14,
        // A node is one piece, a pending entry another one.
        ValueRef::Stream(stream) => {
            stream.nodes().len() + stream.groups().map(|(_, g)| g.pending_count()).sum::<usize>()
        }
    }
}

impl<'a> Keys<'a> {
    /// Looks at database `db` through held stripes.
    #[inline]
    pub fn new(held: Held<'a>, db: usize, options: KeyOptions) -> Keys<'a> {
        Keys::knowing(held, db, options, None)
    }

    /// The same, with the hash of a key that the command will ask for by this very slice.
    #[inline]
    pub fn knowing(
        held: Held<'a>,
        db: usize,
        options: KeyOptions,
        known: Option<(&'a [u8], u64)>,
    ) -> Keys<'a> {
        debug_assert!(known.is_none_or(|(key, hash)| hash == hash_bytes(key)));
        Keys { held, known, db, options, changes: Changes::default(), touched: None, undo: None }
    }

    /// Begins another command under the same stripes, with a key whose hash is known.
    #[inline]
    pub fn begin_next(&mut self, key: &'a [u8], hash: u64) {
        debug_assert_eq!(hash, hash_bytes(key));
        (self.known, self.touched) = (Some((key, hash)), None);
    }

    /// The keyspace as a whole.
    pub fn space(&self) -> &'a Keyspace {
        self.held.space()
    }

    /// The held stripes.
    #[inline]
    pub fn held(&mut self) -> &mut Held<'a> {
        &mut self.held
    }

    /// The stripes alone, before anything has changed.
    pub fn into_held(self) -> Held<'a> {
        self.held
    }

    /// Ends the command: lets the stripes go and returns the account.
    pub fn finish(self) -> Changes {
        self.changes
    }

    #[inline]
    fn hash_of(&self, key: &[u8]) -> u64 {
        match self.known {
            // The known slice is borrowed, so nobody has put other bytes in its place.
            Some((known, hash)) if std::ptr::eq(known, key) => hash,
            _ => hash_bytes(key),
        }
    }

    #[inline]
    pub(crate) fn locate(&mut self, key: &[u8]) -> (u64, &mut StripeData) {
        let hash = self.hash_of(key);
        (hash, self.held.of_key(hash, key))
    }

    /// The key's hash, unless the key's time has come and it is not to be seen; then it is
    /// removed first if that is our task.
    #[inline]
    pub(crate) fn in_time(&mut self, key: &[u8]) -> Option<u64> {
        let (now, db) = (self.options.now.0, self.db);
        let (hash, stripe) = self.locate(key);
        let db = &stripe.dbs[db];
        // Where no key has a time, the caller's own lookup is the only one.
        let due = db.volatile != 0
            && db.get(hash, key).and_then(Entry::stamp).is_some_and(|at| at <= now);
        if due { self.expire_now(hash, key) } else { Some(hash) }
    }

    #[cold]
    fn expire_now(&mut self, hash: u64, key: &[u8]) -> Option<u64> {
        match self.options.expire {
            ExpireRule::Ignore => Some(hash),
            ExpireRule::Hide => None,
            ExpireRule::Remove => {
                let (db, kept) = (self.db, self.undo.is_some());
                let (_, stripe) = self.locate(key);
                let entry = match kept {
                    true => stripe.dbs[db].take(hash, key, &mut stripe.pass),
                    false => stripe.dbs[db].remove(hash, key, &mut stripe.pass),
                };
                stripe.stats.expired += 1;
                stripe.touch(db, key);
                self.note(key);
                self.changes.implied.push(Change::Expired { db, key: Box::from(key) });
                self.wake(key);
                self.notify(EventClass::EXPIRED, "expired", key);
                let entry = match (entry, &mut self.undo) {
                    (Some(entry), Some(undo)) => undo.keep_removed(db, hash, entry),
                    (entry, _) => entry,
                };
                if let Some(entry) = entry {
                    self.discard(entry);
                }
                None
            }
        }
    }

    pub(crate) fn discard(&mut self, entry: Entry) {
        if effort_to_free(&entry) > TRASH_ELEMENTS {
            self.changes.trash.push(entry);
        }
    }

    // ---- reading -------------------------------------------------------------------------

    /// The entry of a key, for a read that counts as an access.
    #[inline]
    pub fn read(&mut self, key: &[u8]) -> Option<&Entry> {
        self.counted(key, self.options.touch)
    }

    /// As [`Keys::read`] for a read that counts in the statistics but does not make the key look
    /// used (EXISTS, TYPE, TTL …).
    pub fn look(&mut self, key: &[u8]) -> Option<&Entry> {
        self.counted(key, false)
    }

    #[inline]
    fn counted(&mut self, key: &[u8], touch: bool) -> Option<&Entry> {
        let in_time = self.in_time(key).is_some();
        let hash = self.hash_of(key);
        let Keys { held, db, options, changes, .. } = self;
        let recency = &held.space().recency;
        let StripeData { dbs, stats, noise, read_notes, .. } = held.of_key(hash, key);
        let found = if in_time { dbs[*db].get_touch(hash, key) } else { None };
        match found {
            Some(entry) => {
                stats.hits += 1;
                if touch {
                    let before = entry.access();
                    options.policy.touch(entry, options.now, noise);
                    if entry.access() != before {
                        recency.note(read_notes, options.policy, (*db, hash), before, entry);
                    }
                }
                Some(entry)
            }
            None => {
                stats.misses += 1;
                if options.notify & EventClass::KEY_MISS.0 != 0 {
                    changes.events.push(KeyEvent::new(EventClass::KEY_MISS, "keymiss", *db, key));
                }
                None
            }
        }
    }

    /// The entry of a key that a command may be about to change: an access, but none that the
    /// statistics of reads count.
    pub fn before_write(&mut self, key: &[u8]) -> Option<&Entry> {
        let hash = self.in_time(key)?;
        let (options, db) = (self.options, self.db);
        let StripeData { dbs, noise, .. } = self.held.of_key(hash, key);
        let entry = dbs[db].get_touch(hash, key)?;
        if options.touch {
            let before = entry.access();
            options.policy.touch(entry, options.now, noise);
            self.touched = self.touched.or((entry.access() != before).then_some(before));
        }
        Some(entry)
    }

    /// Call it after a command that has logged nothing. Replicas then hear of its `keys` as they do of those that were read.
    #[inline]
    pub fn note_touch<'k, I: IntoIterator<Item = &'k [u8]>>(&mut self, keys: impl FnOnce() -> I) {
        let Some(before) = self.touched.take() else { return };
        let (recency, db) = (&self.held.space().recency, self.db);
        for key in keys() {
            let (hash, space) = (hash_bytes(key), self.held.space());
            if !self.held.mask().has(space.stripe_of_hash(hash, key)) {
                continue;
            }
            let StripeData { dbs, read_notes, .. } = self.held.of_key(hash, key);
            if let Some(entry) = dbs[db].get(hash, key) {
                recency.note(read_notes, self.options.policy, (db, hash), before, entry);
            }
        }
    }

    /// The entry of a key, for a look that leaves no trace.
    pub fn peek(&mut self, key: &[u8]) -> Option<&Entry> {
        let hash = self.in_time(key)?;
        let db = self.db;
        self.held.of_key(hash, key).dbs[db].get(hash, key)
    }

    /// The entry of a key, for commands that look at several values at once (SINTER, ZUNION …).
    /// Leaves no trace and removes nothing: read each key by its type's method first, which
    /// expires it, counts the access and checks the type.
    pub fn view(&self, key: &[u8]) -> Option<&Entry> {
        let hash = hash_bytes(key);
        let stripe = self.held.stripe_ref(self.held.space().stripe_of_hash(hash, key));
        let entry = stripe.dbs[self.db].get(hash, key)?;
        let due = entry.stamp().is_some_and(|at| at <= self.options.now.0);
        (!due || self.options.expire == ExpireRule::Ignore).then_some(entry)
    }

    /// True if the key is there. Does not count as an access.
    pub fn exists(&mut self, key: &[u8]) -> bool {
        self.peek(key).is_some()
    }

    /// The value of a key.
    pub fn value(&mut self, key: &[u8]) -> Option<ValueRef<'_>> {
        self.read(key).map(Entry::value)
    }

    /// A string value.
    #[inline]
    pub fn string(&mut self, key: &[u8]) -> Result<Option<StrRef<'_>>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(ValueRef::Str(text)) => Ok(Some(text)),
            Some(_) => Err(WrongType),
        }
    }

    /// A list value.
    pub fn list(&mut self, key: &[u8]) -> Result<Option<&List>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(ValueRef::List(list)) => Ok(Some(list)),
            Some(_) => Err(WrongType),
        }
    }

    /// A set value.
    pub fn set(&mut self, key: &[u8]) -> Result<Option<&Set>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(ValueRef::Set(set)) => Ok(Some(set)),
            Some(_) => Err(WrongType),
        }
    }

    /// A hash value.
    pub fn hash(&mut self, key: &[u8]) -> Result<Option<&Hash>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(ValueRef::Hash(hash)) => Ok(Some(hash)),
            Some(_) => Err(WrongType),
        }
    }

    /// A sorted set value.
    pub fn zset(&mut self, key: &[u8]) -> Result<Option<&Zset>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(ValueRef::Zset(zset)) => Ok(Some(zset)),
            Some(_) => Err(WrongType),
        }
    }

    /// A stream value.
    pub fn stream(&mut self, key: &[u8]) -> Result<Option<&Stream>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(ValueRef::Stream(stream)) => Ok(Some(stream)),
            Some(_) => Err(WrongType),
        }
    }

    /// The key's expiry time: `None` if the key is not there, `Some(None)` if it has none.
    pub fn expire_time(&mut self, key: &[u8]) -> Option<Option<i64>> {
        self.peek(key).map(Entry::stamp)
    }

    // ---- writing -------------------------------------------------------------------------

    /// The entry of a key, for a change of its value in place. The snapshot has the old state
    /// when this returns. Expiry time and key must not be changed through it.
    pub fn write(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.check_kept(key);
        let hash = self.in_time(key)?;
        let (options, db) = (self.options, self.db);
        let StripeData { dbs, pass, noise, .. } = self.held.of_key(hash, key);
        let entry = dbs[db].get_write(hash, key, pass)?;
        if options.touch {
            let before = entry.access();
            options.policy.touch(entry, options.now, noise);
            self.touched = self.touched.or((entry.access() != before).then_some(before));
        }
        Some(entry)
    }

    /// A command may change this JSON document or Bloom filter in place; see [`crate::ModuleWrites`].
    #[inline]
    pub fn note_module_write(&self, key: &[u8]) {
        self.space().module_writes().note(self.db, key);
    }

    /// A list to be changed.
    pub fn list_mut(&mut self, key: &[u8]) -> Result<Option<&mut List>, WrongType> {
        self.write(key).map(|entry| entry.list_mut().ok_or(WrongType)).transpose()
    }

    /// A set to be changed.
    pub fn set_mut(&mut self, key: &[u8]) -> Result<Option<&mut Set>, WrongType> {
        self.write(key).map(|entry| entry.set_mut().ok_or(WrongType)).transpose()
    }

    /// A hash to be changed.
    pub fn hash_mut(&mut self, key: &[u8]) -> Result<Option<&mut Hash>, WrongType> {
        self.write(key).map(|entry| entry.hash_mut().ok_or(WrongType)).transpose()
    }

    /// A sorted set to be changed.
    pub fn zset_mut(&mut self, key: &[u8]) -> Result<Option<&mut Zset>, WrongType> {
        self.write(key).map(|entry| entry.zset_mut().ok_or(WrongType)).transpose()
    }

    /// A stream to be changed.
    pub fn stream_mut(&mut self, key: &[u8]) -> Result<Option<&mut Stream>, WrongType> {
        self.write(key).map(|entry| entry.stream_mut().ok_or(WrongType)).transpose()
    }

    /// A list to be changed, made empty if the key is not there: the caller fills it.
    pub fn list_or_new(&mut self, key: &[u8]) -> Result<&mut List, WrongType> {
        self.write_or_insert(key, || Value::List(Box::new(List::new()))).list_mut().ok_or(WrongType)
    }

    /// As [`Keys::list_or_new`] for a set.
    pub fn set_or_new(&mut self, key: &[u8]) -> Result<&mut Set, WrongType> {
        self.write_or_insert(key, || Value::Set(Box::new(Set::new()))).set_mut().ok_or(WrongType)
    }

    /// As [`Keys::list_or_new`] for a hash.
    pub fn hash_or_new(&mut self, key: &[u8]) -> Result<&mut Hash, WrongType> {
        self.write_or_insert(key, || Value::Hash(Box::new(Hash::new()))).hash_mut().ok_or(WrongType)
    }

    /// As [`Keys::list_or_new`] for a sorted set.
    pub fn zset_or_new(&mut self, key: &[u8]) -> Result<&mut Zset, WrongType> {
        self.write_or_insert(key, || Value::Zset(Box::new(Zset::new()))).zset_mut().ok_or(WrongType)
    }

    /// As [`Keys::list_or_new`] for a stream, which may stay empty.
    pub fn stream_or_new(&mut self, key: &[u8]) -> Result<&mut Stream, WrongType> {
        self.write_or_insert(key, || Value::Stream(Stream::new())).stream_mut().ok_or(WrongType)
    }

    fn write_or_insert(&mut self, key: &[u8], make: impl FnOnce() -> Value) -> &mut Entry {
        if !self.exists(key) {
            self.insert(Entry::new(key, make(), None));
        }
        self.write(key).expect("the key was found or inserted under its lock")
    }

    /// Sets a string, whatever was there. Emits no event but `new`.
    #[inline]
    pub fn set_string(&mut self, key: &[u8], value: &[u8], ttl: SetTtl) {
        self.check_kept(key);
        let in_time = self.in_time(key).is_some();
        let (options, db) = (self.options, self.db);
        let (hash, stripe) = self.locate(key);
        let StripeData { dbs, pass, .. } = stripe;
        // A key that is not seen any more leaves no time behind.
        let ttl = if ttl == SetTtl::Keep && !in_time { SetTtl::Clear } else { ttl };
        let stored =
            dbs[db].set_str(hash, key, value, ttl, options.policy.first(options.now), pass);
        if !in_time || matches!(stored, Stored::New) {
            self.notify(EventClass::NEW, "new", key);
        }
        if !in_time && !matches!(stored, Stored::New) {
            self.note_hidden_gone(key);
        }
        if let Stored::Instead(old) = stored {
            self.discard(old);
        }
        if let SetTtl::At(at) = ttl {
            self.note_time(key, at);
        }
    }

    /// As [`Keys::set_string`], for commands whose value does not derive from the old one.
    #[inline]
    pub fn overwrite_string(&mut self, key: &[u8], value: &[u8], ttl: SetTtl) {
        let before = self.type_before(key);
        self.set_string(key, value, ttl);
        self.notify_overwritten(key, before);
    }

    /// A key that was only hidden has made room for a new one. Who runs the command again sees hidden keys.
    #[cold]
    fn note_hidden_gone(&mut self, key: &[u8]) {
        self.changes.implied.push(Change::Expired { db: self.db, key: Box::from(key) });
    }

    /// Keys of a replica that its own clients have made are its own to remove.
    fn note_time(&mut self, key: &[u8], at: i64) {
        if self.options.expire == ExpireRule::Hide {
            let db = self.db;
            self.locate(key).1.own_times.note((db, Box::from(key)), at);
        }
    }

    /// Puts a value, whatever was there. Emits no event.
    pub fn put(&mut self, key: &[u8], value: Value, ttl: SetTtl) {
        let at = match ttl {
            SetTtl::Clear => None,
            SetTtl::Keep => self.expire_time(key).flatten(),
            SetTtl::At(at) => Some(at),
        };
        self.remove(key);
        self.insert(Entry::new(key, value, at));
    }

    /// As [`Keys::put`] without a time to live, for commands that overwrite in one step: a key that
    /// was there is no new one for notify-keyspace-events.
    pub fn put_over(&mut self, key: &[u8], value: Value) {
        let (notify, before) = (self.options.notify, self.type_before(key));
        if self.expire_time(key).is_some() {
            self.options.notify &= !EventClass::NEW.0;
        }
        self.put(key, value, SetTtl::Clear);
        self.options.notify = notify;
        self.notify_overwritten(key, before);
    }

    /// Adds an entry whose key is not there.
    pub fn insert(&mut self, mut entry: Entry) {
        self.check_kept(entry.key());
        let (options, db) = (self.options, self.db);
        entry.set_access(options.policy.first(options.now));
        if entry.is_module_type() {
            self.space().type_gate().open();
            self.note_module_write(entry.key());
        }
        if let Some(at) = entry.stamp() {
            self.note_time(entry.key(), at);
        }
        let key: Option<Box<[u8]>> =
            (options.notify & EventClass::NEW.0 != 0).then(|| Box::from(entry.key()));
        let hash = hash_bytes(entry.key());
        if options.expire == ExpireRule::Hide {
            let StripeData { dbs, pass, .. } = self.held.of_key(hash, entry.key());
            if dbs[db].remove(hash, entry.key(), pass).is_some() {
                self.note_hidden_gone(entry.key());
            }
        }
        let StripeData { dbs, pass, .. } = self.held.of_key(hash, entry.key());
        let table = dbs[db].pass;
        let entry = dbs[db].insert(hash, entry);
        if let (Some(pass), Some(table)) = (pass, table) {
            pass.adopt(table.db_at_start, hash, entry);
        }
        if let Some(key) = key {
            self.notify(EventClass::NEW, "new", &key);
        }
    }

    /// Takes a key out, with its value and expiry time, which are to be inserted elsewhere.
    pub fn take(&mut self, key: &[u8]) -> Option<Entry> {
        self.check_kept(key);
        let hash = self.in_time(key)?;
        let StripeData { dbs, pass, .. } = self.held.of_key(hash, key);
        dbs[self.db].take_out(hash, key, pass, Fate::Moved)
    }

    /// Removes a key; true if it was there. Emits no event.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        self.check_kept(key);
        let Some(hash) = self.in_time(key) else { return false };
        let StripeData { dbs, pass, .. } = self.held.of_key(hash, key);
        match dbs[self.db].remove(hash, key, pass) {
            Some(entry) => {
                self.discard(entry);
                true
            }
            None => false,
        }
    }

    /// Removes a key whose collection has become empty, with the event `del`.
    pub fn remove_if_empty(&mut self, key: &[u8]) -> bool {
        self.check_kept(key);
        let db = self.db;
        let (hash, stripe) = self.locate(key);
        let empty = stripe.dbs[db].get(hash, key).is_some_and(|entry| match entry.value() {
            ValueRef::Str(_) => false,
            ValueRef::List(list) => list.is_empty(),
            ValueRef::Set(set) => set.is_empty(),
            ValueRef::Hash(hash) => hash.is_empty(),
            ValueRef::Zset(zset) => zset.is_empty(),
            // A stream without entries is still there.
            ValueRef::Stream(_) | ValueRef::Json(_) | ValueRef::Bloom(_) => false,
        });
        if empty {
            stripe.dbs[db].remove(hash, key, &mut stripe.pass);
            self.notify(EventClass::GENERIC, "del", key);
        }
        empty
    }

    /// Sets or clears the expiry time; true if the key is there.
    pub fn set_expire(&mut self, key: &[u8], at: Option<i64>) -> bool {
        self.check_kept(key);
        let Some(hash) = self.in_time(key) else { return false };
        if let Some(at) = at {
            self.note_time(key, at);
        }
        let StripeData { dbs, pass, .. } = self.held.of_key(hash, key);
        dbs[self.db].set_expire(hash, key, at, pass)
    }

    // ---- the account ---------------------------------------------------------------------

    /// A key has changed: counts one change, tells watchers, wakes who waits for the key, and
    /// publishes the event.
    #[inline]
    pub fn modified(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        self.changes.dirty += 1;
        self.signal(key);
        self.notify(class, event, key);
    }

    /// A key has changed, without count or event: tells watchers and who waits for the key.
    #[inline]
    pub fn signal(&mut self, key: &[u8]) {
        let (db, KeyOptions { policy, now, .. }) = (self.db, self.options);
        let (hash, stripe) = self.locate(key);
        if policy == MemoryPolicy::Lrm
            && let Some(entry) = stripe.dbs[db].get_touch(hash, key)
        {
            entry.set_access(policy.first(now));
        }
        stripe.touch(db, key);
        if stripe.has_waiters() {
            self.wake(key);
        }
        self.note(key);
    }

    /// Has those looked at who wait for the key, although it got nothing new.
    pub fn wake(&mut self, key: &[u8]) {
        let db = self.db;
        let (_, stripe) = self.locate(key);
        if !stripe.waiters.is_empty() && stripe.waiters.contains_key(&(db, Box::from(key))) {
            self.changes.ready.push((db, Box::from(key)));
        }
    }

    /// Names a key that has changed, for those who want all of them.
    #[inline]
    fn note(&mut self, key: &[u8]) {
        if self.space().notes_changes() {
            self.changes.modified.push(Box::from(key));
        }
    }

    /// Publishes an event if somebody wants its class.
    #[inline]
    pub fn notify(&mut self, class: EventClass, name: &'static str, key: &[u8]) {
        if self.options.notify & class.0 != 0 {
            self.changes.events.push(KeyEvent::new(class, name, self.db, key));
        }
    }

    /// Whether events about hashes name their fields.
    #[inline]
    pub fn wants_fields(&self) -> bool {
        let notify = self.options.notify;
        notify & EventClass::SUBKEYS.0 != 0 && notify & EventClass::HASH.0 != 0
    }

    /// Names the fields of the hash event that was just published.
    #[inline]
    pub fn name_fields<T: AsRef<[u8]>>(&mut self, fields: impl IntoIterator<Item = T>) {
        if self.wants_fields()
            && let Some(event) = self.changes.events.last_mut()
        {
            event.fields = fields.into_iter().map(|field| field.as_ref().to_vec()).collect();
        }
    }

    /// The type of a key that is about to be replaced, if it exists and somebody wants [`Keys::notify_overwritten`].
    #[inline]
    pub fn type_before(&mut self, key: &[u8]) -> Option<&'static str> {
        let classes = EventClass::OVERWRITTEN.0 | EventClass::TYPE_CHANGED.0;
        if self.options.notify & classes == 0 { None } else { self.peek(key).map(Entry::type_name) }
    }

    /// Publishes that a key's whole value was replaced, if [`Keys::type_before`] found one.
    #[inline]
    pub fn notify_overwritten(&mut self, key: &[u8], before: Option<&'static str>) {
        if before.is_some() {
            self.notify(EventClass::OVERWRITTEN, "overwritten", key);
            if self.view(key).map(Entry::type_name).is_some_and(|now| Some(now) != before) {
                self.notify(EventClass::TYPE_CHANGED, "type_changed", key);
            }
        }
    }

    /// Counts changes that [`Keys::modified`] did not.
    pub fn dirty(&mut self, changes: u64) {
        self.changes.dirty += changes;
    }

    // ---- the whole keyspace --------------------------------------------------------------

    /// Runs `f` on every stripe, one after the other; those not held are taken one at a time, so
    /// what it sees is atomic per stripe only.
    pub fn each_stripe(&mut self, mut f: impl FnMut(&mut StripeData)) {
        for index in 0..self.space().stripes() {
            self.held.with_stripe(index, &mut f);
        }
    }

    /// Runs `f` on one stripe.
    pub fn with_stripe<R>(&mut self, index: usize, f: impl FnOnce(&mut StripeData) -> R) -> R {
        self.held.with_stripe(index, f)
    }

    /// Empties one database or all; the stripes are all held. Returns how many keys went, and the tables that had some.
    pub fn flush(&mut self, db: Option<usize>) -> (u64, Vec<crate::DbStripe>) {
        let databases = self.space().databases();
        let range = db.map_or(0..databases, |db| db..db + 1);
        let now = self.options.now.0;
        let (mut removed, mut tables, mut ready) = (0, Vec::new(), Vec::new());
        self.changes.flushed = true;
        for stripe in self.held.each() {
            for db in range.clone() {
                stripe.touch_all(db, None, now);
                ready.extend(stripe.waited_keys(db).into_iter().map(|key| (db, key)));
                removed += stripe.dbs[db].len() as u64;
                tables.extend(Some(stripe.flush_db(db)).filter(|table| !table.is_empty()));
            }
        }
        self.changes.ready.extend(ready);
        (removed, tables)
    }

    /// Exchanges two databases; the stripes are all held. Who waits for keys of either is woken.
    pub fn swap_dbs(&mut self, a: usize, b: usize) {
        // The names that it has no longer lead to the same keys.
        self.space().module_writes().stop();
        let mut ready = Vec::new();
        let now = self.options.now.0;
        for stripe in self.held.each() {
            stripe.touch_all(a, Some(b), now);
            stripe.touch_all(b, Some(a), now);
            stripe.dbs.swap(a, b);
            for db in [a, b] {
                ready.extend(stripe.waited_keys(db).into_iter().map(|key| (db, key)));
            }
        }
        self.changes.ready.extend(ready);
    }
}
