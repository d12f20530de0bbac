//! Client-side caching (CLIENT TRACKING): who has read which key, and telling them when it changes.
//!
//! In the default mode a table remembers, for each key, the connections that have read it since it
//! last changed; the change takes the key out and tells them. In BCAST mode nothing is remembered:
//! a change is told to everybody who asked for one of the key's prefixes. Keys count by name alone,
//! whatever their database, as in Redis.
//!
//! **Why no invalidation is lost.** A read is entered in the table, and a write looks there, while
//! the command holds the key's stripe. So of a read and a write of one key either the write comes
//! first, and the read has the new value; or the read comes first, and the write finds its entry.
//! The message goes into the mailbox of the receiver's worker before the stripe is let go, and that
//! worker looks into its mailbox only after it has put the replies of what it runs into the output:
//! a message never overtakes the reply that it is about. It may come behind a reply with the newer
//! value, which costs the client a read and nothing else. The limit of the table sends while it
//! holds the table, so a writer who finds a key gone knows that its message is on the way. Tracking
//! is turned on under all stripes: no command that began before goes on after it, so the two
//! relaxed loads that say whether anybody cares are never out of date where it matters. BCAST
//! messages leave after the stripes are let go but before the writer has its reply; since whoever
//! registers reads only afterwards, and no state is kept, that loses nothing either.
//!
//! Lock order: stripes, then `switch`, then one table or `prefixes`, then the connections' table and
//! mailboxes.
//! Source: redis 7.0 `tracking.c`.

use crate::base::command_table::CommandId;
use crate::base::mailbox::Message;
use crate::base::{Base, lock};
use crate::clients::Clients;
use crate::clients::info::{ClientInfo, Track};
use commands::keys_of;
use hashbrown::HashTable;
use keyspace::Keys;
use resp::{Args, Protocol, Reply};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use stdx::Prng;
use structures::hash::hash_bytes;

/// Messages of RESP2 connections come on this channel.
const CHANNEL: &str = "__redis__:invalidate";

/// Keys that changed in one command, or in one transaction, with who changed them last.
pub(crate) type Broadcast = BTreeMap<Box<[u8]>, u64>;

/// A key and who has read it.
struct Tracked {
    hash: u64,
    key: Box<[u8]>,
    /// In order. Connections that are gone stay until the key changes.
    clients: SmallVec<[u64; 2]>,
}

/// The keys of one stripe.
#[derive(Default)]
struct Table {
    entries: Vec<Tracked>,
    /// Places in `entries`.
    index: HashTable<usize>,
}

impl Table {
    /// Enters a read; (true if the key is new, true if the connection is).
    fn insert(&mut self, hash: u64, key: &[u8], client: u64) -> (bool, bool) {
        let Table { entries, index } = self;
        let found =
            index.find(hash, |&at| entries.get(at).is_some_and(|e| *e.key == *key)).copied();
        if let Some(entry) = found.and_then(|at| entries.get_mut(at)) {
            let place = entry.clients.binary_search(&client);
            if let Err(place) = place {
                entry.clients.insert(place, client);
            }
            return (false, place.is_err());
        }
        let at = entries.len();
        entries.push(Tracked {
            hash,
            key: Box::from(key),
            clients: SmallVec::from_slice(&[client]),
        });
        index.insert_unique(hash, at, |&at| entries.get(at).map_or(0, |entry| entry.hash));
        (true, true)
    }

    /// Takes a key out.
    fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Tracked> {
        let entries = &self.entries;
        let same = |at: &usize| entries.get(*at).is_some_and(|entry| *entry.key == *key);
        let (at, _) = self.index.find_entry(hash, same).ok()?.remove();
        let taken = self.entries.swap_remove(at);
        let moved_from = self.entries.len();
        if let Some(moved) = self.entries.get(at)
            && let Some(place) = self.index.find_mut(moved.hash, |&other| other == moved_from)
        {
            *place = at;
        }
        Some(taken)
    }

    fn remove_any(&mut self, rng: &mut Prng) -> Option<Tracked> {
        if self.entries.is_empty() {
            return None;
        }
        let at = rng.below(self.entries.len() as u64) as usize;
        let (hash, key) = self.entries.get(at).map(|entry| (entry.hash, entry.key.clone()))?;
        self.remove(hash, &key)
    }
}

/// Who follows a prefix, by their numbers.
type Prefixes = BTreeMap<Vec<u8>, BTreeMap<u64, Arc<ClientInfo>>>;

/// The entries whose prefixes begin this key, the longest first. Each step finds one, or rules out at least one byte of the key.
fn prefixes_of<'a, T>(
    all: &'a BTreeMap<Vec<u8>, T>,
    key: &'a [u8],
) -> impl Iterator<Item = (&'a [u8], &'a T)> {
    let mut longest = Some(key.len());
    std::iter::from_fn(move || {
        loop {
            let bounds = (Bound::Unbounded, Bound::Included(&key[..longest?]));
            let (prefix, value) = all.range::<[u8], _>(bounds).next_back()?;
            let shared = prefix.iter().zip(key).take_while(|(one, other)| one == other).count();
            if shared == prefix.len() {
                longest = shared.checked_sub(1);
                return Some((&prefix[..], value));
            }
            longest = Some(shared);
        }
    })
}

/// What INFO shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrackingCounts {
    /// Connections in tracking mode.
    pub clients: usize,
    /// Keys in the tables.
    pub keys: usize,
    /// Pairs of key and connection.
    pub items: usize,
    /// Prefixes.
    pub prefixes: usize,
}

/// Who tracks what.
pub struct Tracking {
    base: Arc<Base>,
    clients: Arc<Clients>,
    /// Serialises turning it on and off. It holds each REDIRECT: the receiver's public ID, and the tracking connection.
    switch: Mutex<BTreeSet<(u64, u64)>>,
    trackers: AtomicUsize,
    /// One for each stripe.
    tables: Box<[Mutex<Table>]>,
    keys: AtomicUsize,
    items: AtomicUsize,
    prefixes: Mutex<Prefixes>,
    prefix_count: AtomicUsize,
    /// Commands in a row that found the tables too full.
    over: AtomicUsize,
    rng: Mutex<Prng>,
}

/// What a message says.
#[derive(Clone, Copy)]
enum What<'a> {
    /// These keys have changed.
    Keys(&'a [&'a [u8]]),
    /// Everything may have.
    All,
}

impl Tracking {
    pub(super) fn new(base: &Arc<Base>, clients: &Arc<Clients>) -> Tracking {
        Tracking {
            switch: Mutex::default(),
            trackers: AtomicUsize::new(0),
            base: Arc::clone(base),
            clients: Arc::clone(clients),
            tables: (0..base.keyspace.stripes()).map(|_| Mutex::default()).collect(),
            keys: AtomicUsize::new(0),
            items: AtomicUsize::new(0),
            prefixes: Mutex::default(),
            prefix_count: AtomicUsize::new(0),
            over: AtomicUsize::new(0),
            rng: Mutex::new(Prng::new(base.started as u64)),
        }
    }

    /// True while anybody tracks.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.trackers.load(Relaxed) > 0
    }

    /// Counts for INFO.
    pub fn counts(&self) -> TrackingCounts {
        TrackingCounts {
            clients: self.trackers.load(Relaxed),
            keys: self.keys.load(Relaxed),
            items: self.items.load(Relaxed),
            prefixes: self.prefix_count.load(Relaxed),
        }
    }

    /// Turns tracking on, or changes its mode. Call it with all stripes held.
    pub(crate) fn enable(
        &self,
        info: &Arc<ClientInfo>,
        own_prefixes: &mut BTreeSet<Vec<u8>>,
        mode: Track,
        redirect: u64,
        prefixes: &[&[u8]],
    ) {
        let mut redirects = lock(&self.switch);

        if !info.track().contains(Track::ON) {
            self.trackers.fetch_add(1, Relaxed);
            self.base.keyspace.note_changes(true);
        }
        redirects.remove(&(info.redirect.swap(redirect, Relaxed), info.id));
        redirects.extend((redirect != 0).then_some((redirect, info.id)));
        info.tracking.store((mode | Track::ON).bits(), Relaxed);
        if !mode.contains(Track::BCAST) {
            return;
        }
        let everything: &[&[u8]] = &[b""];
        let prefixes = if prefixes.is_empty() { everything } else { prefixes };
        let mut table = lock(&self.prefixes);
        for prefix in prefixes {
            table.entry(prefix.to_vec()).or_default().insert(info.id, Arc::clone(info));
            own_prefixes.insert(prefix.to_vec());
        }
        self.prefix_count.store(table.len(), Relaxed);
    }

    /// Turns tracking off. What the tables remember of the connection goes with time.
    pub(crate) fn disable(&self, info: &ClientInfo, own_prefixes: &mut BTreeSet<Vec<u8>>) {
        if info.track().is_empty() {
            return;
        }
        let mut redirects = lock(&self.switch);
        info.tracking.store(0, Relaxed);
        redirects.remove(&(info.redirect.swap(0, Relaxed), info.id));
        let prefixes = std::mem::take(own_prefixes);
        if !prefixes.is_empty() {
            let mut table = lock(&self.prefixes);
            for prefix in prefixes {
                if let Some(clients) = table.get_mut(&prefix) {
                    clients.remove(&info.id);
                    if clients.is_empty() {
                        table.remove(&prefix);
                    }
                }
            }
            self.prefix_count.store(table.len(), Relaxed);
        }
        if self.trackers.fetch_sub(1, Relaxed) == 1 {
            // Nobody is left to be told; writers need not look any more.
            self.base.keyspace.note_changes(false);
            self.clear();
        }
    }

    /// Enters a read of a key whose stripe is held.
    pub(crate) fn remember(&self, stripe: usize, key: &[u8], client: u64) {
        let Some(table) = self.tables.get(stripe) else { return };
        let (new_key, new_item) = lock(table).insert(hash_bytes(key), key, client);
        self.keys.fetch_add(usize::from(new_key), Relaxed);
        self.items.fetch_add(usize::from(new_item), Relaxed);
    }

    fn forgot(&self, tracked: &Tracked) {
        self.keys.fetch_sub(1, Relaxed);
        self.items.fetch_sub(tracked.clients.len(), Relaxed);
    }

    fn clear(&self) {
        for table in &self.tables {
            let mut table = lock(table);
            table.index.clear();
            for tracked in std::mem::take(&mut table.entries) {
                self.forgot(&tracked);
            }
        }
    }

    /// True if somebody tracks by prefixes.
    #[inline]
    pub(crate) fn broadcasts(&self) -> bool {
        self.prefix_count.load(Relaxed) > 0
    }
}

/// Where a message for the connection that is being served goes: behind its reply.
pub(crate) struct Own<'a> {
    /// Its number; 0 for none.
    pub(crate) id: u64,
    /// What follows its reply.
    pub(crate) after: &'a mut Vec<u8>,
}

impl Tracking {
    /// Keys have changed whose stripes are held: those who have read them are told, and BCAST
    /// messages are put together for [`Tracking::broadcast`].
    pub(crate) fn keys_changed(
        &self,
        keys: Vec<Box<[u8]>>,
        own: &mut Own<'_>,
        broadcast: &mut Broadcast,
    ) {
        for key in keys {
            if self.keys.load(Relaxed) > 0 {
                self.invalidate(&key, own);
            }
            if self.broadcasts() {
                broadcast.insert(key, own.id);
            }
        }
    }

    fn invalidate(&self, key: &[u8], own: &mut Own<'_>) {
        let Some(table) = self.tables.get(self.base.keyspace.stripe_of(key)) else { return };
        let mut table = lock(table);
        if let Some(tracked) = table.remove(hash_bytes(key), key) {
            self.forgot(&tracked);
            self.tell_readers(&tracked, own);
        }
    }

    fn tell_readers(&self, tracked: &Tracked, own: &mut Own<'_>) {
        for &id in &tracked.clients {
            let Some(client) = self.clients.get(id) else { continue };
            let mode = client.track();
            let silent = mode.contains(Track::BCAST)
                || !mode.contains(Track::ON)
                || (mode.contains(Track::NOLOOP) && id == own.id);
            if !silent {
                self.send_invalidation(&client, What::Keys(&[&tracked.key]), own);
            }
        }
    }

    /// A key has gone by itself (its time, or want of memory); its stripe is held.
    pub(crate) fn key_went(&self, key: &[u8]) {
        if !self.base.keyspace.notes_changes() {
            return;
        }
        let (mut broadcast, mut after) = (Broadcast::new(), Vec::new());
        let mut own = Own { id: 0, after: &mut after };
        self.keys_changed(vec![Box::from(key)], &mut own, &mut broadcast);
        self.broadcast(&mut broadcast, &mut own);
    }

    /// Tells those who track by prefixes of the keys that a command or transaction has changed.
    pub(crate) fn broadcast(&self, changed: &mut Broadcast, own: &mut Own<'_>) {
        if changed.is_empty() {
            return;
        }
        let changed = std::mem::take(changed);
        let prefixes = lock(&self.prefixes);
        let mut by_prefix = BTreeMap::<&[u8], (_, Vec<(&[u8], u64)>)>::new();
        for (key, by) in &changed {
            for (prefix, clients) in prefixes_of(&prefixes, key) {
                by_prefix.entry(prefix).or_insert((clients, Vec::new())).1.push((key, *by));
            }
        }
        for (clients, keys) in by_prefix.values() {
            for client in clients.values() {
                let no_loop = client.track().contains(Track::NOLOOP);
                let told: Vec<&[u8]> = keys
                    .iter()
                    .filter(|(_, by)| !(no_loop && *by == client.id))
                    .map(|(key, _)| *key)
                    .collect();
                if !told.is_empty() {
                    self.send_invalidation(client, What::Keys(&told), own);
                }
            }
        }
    }

    /// All keys of a database, or of all, have gone; the stripes are held. Nothing is remembered
    /// any more, and everybody is told so.
    pub(crate) fn all_keys_changed(&self, own: &mut Own<'_>) {
        if !self.is_active() {
            return;
        }
        self.clear();
        self.invalidate_all(own);
    }

    /// Tells every tracking connection to flush its cache. It needs no stripe, because the tables keep their keys.
    pub(crate) fn flush_caches(&self) {
        self.invalidate_all(&mut Own { id: 0, after: &mut Vec::new() });
    }

    fn invalidate_all(&self, own: &mut Own<'_>) {
        for client in self.clients.all() {
            if client.track().contains(Track::ON) {
                self.send_invalidation(&client, What::All, own);
            }
        }
    }

    /// A router has restored this connection. Invalidations that were redirected from it or to it may have been lost meanwhile.
    pub(crate) fn invalidate_redirected(&self, client: &Arc<ClientInfo>) {
        let (id, own) = (client.public_id(), &mut Own { id: 0, after: &mut Vec::new() });
        if client.redirect.load(Relaxed) != 0 {
            self.send_invalidation(client, What::All, own);
        }
        if lock(&self.switch).range((id, 0)..=(id, u64::MAX)).next().is_some() {
            self.deliver(client, message(client, What::All, true), own);
        }
    }

    /// Goes on with what commands have left of too many keys; called from time to time.
    pub fn check_tracking(&self) {
        if self.is_active() {
            let max = self.base.settings.load().memory.tracking_keys;
            self.limit_tracking(max, &mut Own { id: 0, after: &mut Vec::new() });
        }
    }

    /// Keeps the tables within `tracking-table-max-keys`: keys go as if they had changed, the more
    /// at a time the longer there have been too many.
    pub(crate) fn limit_tracking(&self, max: u64, own: &mut Own<'_>) {
        let fits = || self.keys.load(Relaxed) as u64 <= max;
        if max == 0 || fits() {
            if self.over.load(Relaxed) != 0 {
                self.over.store(0, Relaxed);
            }
            return;
        }
        let rounds = self.over.fetch_add(1, Relaxed).saturating_add(1);
        let mut rng = lock(&self.rng);
        let count = self.tables.len();
        for _ in 0..rounds.saturating_mul(100) {
            let first = rng.below(count as u64) as usize;
            for table in self.tables.iter().cycle().skip(first).take(count) {
                let mut table = lock(table);
                if let Some(tracked) = table.remove_any(&mut rng) {
                    self.forgot(&tracked);
                    self.tell_readers(&tracked, own);
                    break;
                }
            }
            if fits() {
                self.over.store(0, Relaxed);
                return;
            }
        }
    }

    fn send_invalidation(&self, client: &Arc<ClientInfo>, what: What<'_>, own: &mut Own<'_>) {
        let redirect = client.redirect.load(Relaxed);
        if redirect == 0 {
            return self.deliver(client, message(client, what, false), own);
        }
        let receiver = self.clients.by_public_id(redirect);
        if let Some(receiver) = receiver.filter(|receiver| !receiver.has_quit.load(Relaxed)) {
            return self.deliver(&receiver, message(&receiver, what, true), own);
        }
        client.tracking.fetch_or(Track::BROKEN.bits(), Relaxed);
        if client.protocol() == Protocol::Resp3 {
            let mut reply = Reply::new(Protocol::Resp3);
            reply.push(2);
            reply.text("tracking-redir-broken");
            reply.integer(redirect as i64);
            self.deliver(client, Some(reply.into_bytes()), own);
        }
    }

    fn deliver(&self, receiver: &ClientInfo, bytes: Option<Vec<u8>>, own: &mut Own<'_>) {
        let Some(bytes) = bytes else { return };
        if receiver.id == own.id {
            own.after.extend_from_slice(&bytes);
        } else {
            self.base.tell_worker(receiver.worker(), Message::Push { client: receiver.id, bytes });
        }
    }

    /// Notes for a connection in tracking mode which keys it has read; their stripes are held. (Only
    /// MEMORY USAGE names a key and does not hold its stripe; nobody caches its answer.)
    #[cold]
    pub(crate) fn remember_reads(
        &self,
        client: u64,
        keys: &mut Keys<'_>,
        command: &CommandId,
        args: &Args<'_>,
    ) {
        let held = keys.held().mask();
        for (at, _) in keys_of(command.spec, args).unwrap_or_default() {
            let stripe = self.base.keyspace.stripe_of(args.at(at));
            if held.has(stripe) {
                self.remember(stripe, args.at(at), client);
            }
        }
    }
}

/// A message for its receiver; none if it could not take it for what it is: in RESP2 only a
/// connection that others redirect to, and that is subscribed to something, expects messages.
fn message(receiver: &ClientInfo, what: What<'_>, redirected: bool) -> Option<Vec<u8>> {
    let mut reply = Reply::new(receiver.protocol());
    if receiver.protocol() == Protocol::Resp3 {
        reply.push(2);
        reply.text("invalidate");
    } else if redirected && receiver.is_subscribed() {
        reply.push(3);
        reply.text("message");
        reply.text(CHANNEL);
    } else {
        return None;
    }
    match what {
        What::All => reply.null(),
        What::Keys(keys) => {
            reply.array(keys.len());
            keys.iter().for_each(|key| reply.bulk(key));
        }
    }
    Some(reply.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_prefixes_of_a_key_are_found() {
        let mut rng = Prng::new(1);
        let mut text = || Vec::from_iter((0..rng.below(6)).map(|_| rng.below(3) as u8));
        for _ in 0..2000 {
            let (all, key) = (BTreeMap::from_iter((0..12).map(|_| (text(), ()))), text());
            let expected = all.keys().rev().filter(|it| key.starts_with(it));
            assert!(prefixes_of(&all, &key).map(|it| it.0).eq(expected));
        }
    }

    /// The table against a plain map.
    #[test]
    fn the_table_is_a_map() {
        let mut rng = Prng::new(5);
        let (mut table, mut model) = (Table::default(), BTreeMap::<Vec<u8>, BTreeSet<u64>>::new());
        for _ in 0..20_000 {
            let key = format!("k{}", rng.below(200)).into_bytes();
            // Few hash values, so that keys meet.
            let hash = hash_bytes(&key) % 16;
            let same = |tracked: Option<Tracked>, clients: Option<BTreeSet<u64>>| {
                let tracked = tracked.map(|tracked| tracked.clients.to_vec());
                assert_eq!(tracked, clients.map(|clients| clients.into_iter().collect()));
            };
            match rng.below(10) {
                0..6 => {
                    let client = rng.below(6);
                    let new_key = !model.contains_key(&key);
                    let new_item = model.entry(key.clone()).or_default().insert(client);
                    assert_eq!(table.insert(hash, &key, client), (new_key, new_item));
                }
                6..9 => same(table.remove(hash, &key), model.remove(&key)),
                _ => match table.remove_any(&mut rng) {
                    Some(tracked) => {
                        let clients = model.remove(tracked.key.as_ref());
                        same(Some(tracked), clients);
                    }
                    None => assert!(model.is_empty()),
                },
            }
            assert_eq!((table.entries.len(), table.index.len()), (model.len(), model.len()));
        }
    }
}
