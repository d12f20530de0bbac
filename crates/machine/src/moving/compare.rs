//! Compares this machine's JSON documents and Bloom filters with the source's, before the cutover.
//!
//! Redis replicates these commands unchanged, and their effects here can differ: it rounds within arrays of narrow floats, and a filter
//! depends on the server's defaults.
//!
//! Invariant: each such key has agreed with the source's since its last write, or is still to be compared. One pass walks the local keys
//! in short turns, and [`keyspace::ModuleWrites`] adds those that are written afterwards. If that record has a hole, as after a full sync,
//! the pass begins again. The last turn runs while the source is paused, and must leave no key.
//!
//! A difference counts only if WATCH shows that the source's key stood still while this machine caught up.

mod bitmaps;

use super::source::position_of as source_position;
use bitmaps::Bitmaps;
use keyspace::{KeyName as Name, Keyspace, StripeMask};
use os::time::{Duration, Instant};
use persistence::dump::restore_payload;
use resp::Value;
use std::collections::BTreeSet;
use structures::{BLOOM_TYPE, Entry, JSON_TYPE, ValueRef};
use topology::{Failure, Info, Link, items, text};

/// The keys that one request to the source names, and about the most bytes that it fetches.
const BATCH_KEYS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;
/// DUMP of a larger filter would stall the source. A pass compares its header, and [`Bitmaps`] the rest.
const DUMP_MAX: usize = 8 << 20;
/// The buckets that are walked under one lock.
const STEP_BUCKETS: usize = 64;
/// How long this machine may take to catch up with a reply.
const CATCH_UP: Duration = Duration::from_millis(500);
/// How far the source's clock may be ahead, and so expire keys that are still here.
const CLOCK_MS: u64 = 5000;

/// The data node, as far as a comparison needs it.
pub struct Local<'a> {
    pub keyspace: &'a Keyspace,
    /// Whether it has applied the source's log up to this position.
    pub has_reached: &'a dyn Fn(&group::wire::Position) -> bool,
}

/// Where a pass stands.
#[derive(Clone, Copy, Default)]
struct Cursor {
    db: usize,
    stripe: usize,
    bucket: u64,
}

#[derive(Default)]
pub struct Comparison {
    cursor: Cursor,
    /// Whether the pass has ended.
    is_complete: bool,
    /// Keys that have not agreed since their last write.
    due: BTreeSet<Name>,
    different: BTreeSet<Name>,
    bitmaps: Bitmaps,
    /// The source is no Redis 8, and this key is a document.
    foreign: Option<Name>,
    takes_documents: bool,
}

#[derive(PartialEq)]
enum Verdict {
    Same,
    Different,
    Changing,
}

fn is_compared_by_header(entry: &Entry) -> bool {
    matches!(entry.value(), ValueRef::Bloom(filter) if filter.bytes() > DUMP_MAX)
}

/// Whether the source's reply to [`fetch`] shows this value, or like this machine no such key.
fn agrees(ours: Option<&Entry>, reply: &Value) -> bool {
    let Some(ours) = ours else {
        return reply.as_str().is_some_and(|name| ![JSON_TYPE, BLOOM_TYPE].contains(&name));
    };
    // A paused source hides an expired key, but cannot delete it.
    let has_expired = |at: i64| at <= (crate::unix_ms() + CLOCK_MS) as i64;
    let is_absent = matches!(reply, Value::Null) || reply.is_error("ERR not found");
    if is_absent && ours.stamp().is_some_and(has_expired) {
        return true;
    }
    let theirs = reply.as_bytes().and_then(|dump| restore_payload(dump, &Default::default()).ok());
    match (ours.value(), theirs, items(reply)) {
        (ValueRef::Json(ours), Some(structures::Value::Json(theirs)), _) => {
            ours.view().is_shown_as(theirs.view())
        }
        (ValueRef::Bloom(ours), Some(structures::Value::Bloom(theirs)), _) => {
            ours.layers() == theirs.layers()
        }
        // The header begins with 16 bytes of counts and options, and the growth, which a filter that does not scale never uses.
        (ValueRef::Bloom(ours), _, [_, header]) => {
            header.as_bytes().and_then(|it| it.get(20..)) == ours.header().get(20..)
        }
        _ => false,
    }
}

fn show((db, key): &Name) -> String {
    format!("'{}' in database {db}", key[..key.len().min(128)].escape_ascii())
}

impl Local<'_> {
    /// A clone, which shares its memory.
    fn entry(&self, (db, key): &Name) -> Option<Entry> {
        let place = self.keyspace.place_of(key);
        let mut held = self.keyspace.hold(StripeMask::of(place.stripe));
        held.stripe(place.stripe)
            .db(*db)
            .get(place.hash, key)
            .filter(|it| it.is_module_type())
            .cloned()
    }

    /// Waits until this machine has what the source had at its reply to INFO; false if that takes too long.
    fn catch_up(&self, info: &Value) -> bool {
        let (position, begun) = (source_position(&Info::parse(&text(info))), Instant::now());
        while !(self.has_reached)(&position) && begun.elapsed() < CATCH_UP {
            os::thread::sleep(Duration::from_millis(1));
        }
        (self.has_reached)(&position)
    }

    /// Adds the keys of the next buckets. `None` at the end of the pass.
    fn walk(&self, at: Cursor, out: &mut Vec<Name>) -> Option<Cursor> {
        let mut held = self.keyspace.hold(StripeMask::of(at.stripe));
        let (table, mut bucket) = (held.stripe(at.stripe).db(at.db), at.bucket);
        for _ in 0..if table.module_keys() > 0 { STEP_BUCKETS } else { 0 } {
            bucket = table.table().scan(bucket, &mut |entry: &Entry| {
                out.extend(entry.is_module_type().then(|| (at.db, entry.key().to_vec())));
            });
            if bucket == 0 {
                break;
            }
        }
        match at {
            _ if bucket != 0 && table.module_keys() > 0 => Some(Cursor { bucket, ..at }),
            _ if at.stripe + 1 < self.keyspace.stripes() => {
                Some(Cursor { stripe: at.stripe + 1, bucket: 0, ..at })
            }
            _ => (at.db + 1 < self.keyspace.databases()).then_some(Cursor {
                db: at.db + 1,
                stripe: 0,
                bucket: 0,
            }),
        }
    }
}

/// Sends commands together, and returns their replies.
fn ask(link: &mut Link, commands: &[Vec<&[u8]>]) -> Result<Vec<Value>, Failure> {
    let mut requests = Vec::new();
    commands.iter().for_each(|words| resp::encode_command(&mut requests, words));
    link.client.send_raw(&requests)?;
    commands.iter().map(|_| Ok(link.client.receive()?)).collect()
}

/// A command that the source refuses says nothing about a key.
fn check_rights(replies: &[Value]) -> Result<(), Failure> {
    let denied = replies.iter().find(|it| it.is_error("NOPERM") || it.is_error("ERR unknown"));
    denied.map_or(Ok(()), |reply| Failure::check(reply.clone()).map(drop))
}

/// The command that shows what the source has in the place of our entry.
fn fetch<'a>(key: &'a [u8], ours: Option<&Entry>) -> Vec<&'a [u8]> {
    match ours {
        None => vec![b"TYPE", key],
        Some(entry) if is_compared_by_header(entry) => vec![b"BF.SCANDUMP", key, b"0"],
        Some(_) => vec![b"DUMP", key],
    }
}

/// Compares one key exactly.
fn judge(link: &mut Link, local: &Local<'_>, name: &Name) -> Result<Verdict, Failure> {
    let (db, key) = (name.0.to_string(), &name.1[..]);
    let commands = [
        vec![b"SELECT", db.as_bytes()],
        vec![b"WATCH", key],
        fetch(key, local.entry(name).as_ref()),
        vec![b"INFO", b"replication"],
    ];
    let replies = ask(link, &commands)?;
    check_rights(&replies)?;
    let has_caught_up = local.catch_up(&replies[3]);
    let ours = local.entry(name);
    let has_stood_still = ask(link, &[vec![b"MULTI"], vec![b"EXEC"]])?[1].as_array().is_some();
    Ok(match () {
        () if fetch(key, ours.as_ref()) != commands[2] => Verdict::Changing,
        () if agrees(ours.as_ref(), &replies[2]) => Verdict::Same,
        () if has_caught_up && has_stood_still => Verdict::Different,
        () => Verdict::Changing,
    })
}

impl Comparison {
    /// Goes on for about `time`. Returns why the cutover has to wait, or must not happen.
    pub fn advance(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        source: &Info,
        time: Duration,
    ) -> Result<Option<String>, Failure> {
        self.takes_documents = topology::replicates_json_alike(source);
        self.take_turn(link, local, Instant::now() + time)?;
        let is_busy = !self.is_complete || !self.bitmaps.is_complete();
        let busy = "A machine is comparing its JSON documents and Bloom filters with the source's.";
        Ok(self.refusal().or(is_busy.then(|| busy.into())))
    }

    /// Compares all that is left, now that the source is paused and this machine has its last write. Returns why the cutover must not go on.
    pub fn finish(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        time: Duration,
    ) -> Result<Option<String>, Failure> {
        let until = Instant::now() + time;
        self.take_turn(link, local, until)?;
        let is_done = self.is_complete && self.due.is_empty() && self.bitmaps.is_complete();
        let example = self.due.first().map(|name| format!(", such as {},", show(name)));
        let late = format!(
            "The source's pause was too short to compare all the JSON documents and Bloom filters{} that were written just before it. \
             Stop their writers, and try again.",
            example.unwrap_or_default()
        );
        Ok(self.refusal().or((!is_done).then_some(late)))
    }

    fn refusal(&self) -> Option<String> {
        if let Some(name) = &self.foreign {
            return Some(format!(
                "The source has JSON documents, such as {}, and only those of Redis 8 can be followed. Stop the writers, and use --from FILE \
                 with an exported RDB.",
                show(name)
            ));
        }
        self.different.first().or(self.bitmaps.different()).map(|name| {
            format!(
                "A machine's copy of {} differs from the source's. Write that key again with DUMP and RESTORE … REPLACE on the source.",
                show(name)
            )
        })
    }

    /// A failure leaves the keys due.
    fn take_turn(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        until: Instant,
    ) -> Result<(), Failure> {
        // The record is taken before any key is read, so a write after that reading is in the next one.
        let written = local.keyspace.module_writes().take();
        let is_foreign_gone = self.foreign.as_ref().is_some_and(|name| local.entry(name).is_none());
        match written.filter(|_| !is_foreign_gone) {
            Some(mut written) => self.due.append(&mut written),
            None => {
                *self = Comparison { takes_documents: self.takes_documents, ..Default::default() }
            }
        }
        self.is_complete |= !local.keyspace.type_gate().is_open();
        if self.foreign.is_some() {
            // The pass will begin again.
            self.due.clear();
            return Ok(());
        }
        let has_time = || Instant::now() < until;
        while let Some(name) = self.different.first().cloned().filter(|_| has_time()) {
            if self.settle(link, local, name)? != Verdict::Same {
                break;
            }
        }
        // Requests for many keys come first, so that the keys that never stand still cannot take up the turn.
        let mut doubtful = BTreeSet::new();
        while !self.is_complete && has_time() {
            let names = self.walk(local);
            self.due.extend(names.iter().cloned());
            self.compare(link, local, &names, &mut doubtful)?;
        }
        let due = Vec::from_iter(self.due.difference(&doubtful).cloned());
        for names in due.chunks(BATCH_KEYS).take_while(|_| has_time()) {
            self.compare(link, local, names, &mut doubtful)?;
        }
        for name in doubtful.into_iter().take_while(|_| has_time()) {
            self.settle(link, local, name)?;
        }
        self.bitmaps.advance(link, local, until)
    }

    /// The next keys of the pass.
    fn walk(&mut self, local: &Local<'_>) -> Vec<Name> {
        let mut names = Vec::new();
        while !self.is_complete && names.len() < BATCH_KEYS {
            let next = local.walk(self.cursor, &mut names);
            (self.cursor, self.is_complete) = (next.unwrap_or_default(), next.is_none());
        }
        names
    }

    fn settle(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        name: Name,
    ) -> Result<Verdict, Failure> {
        let verdict = judge(link, local, &name)?;
        match verdict {
            Verdict::Same => _ = (self.due.remove(&name), self.different.remove(&name)),
            Verdict::Different => _ = (self.due.remove(&name), self.different.insert(name)),
            Verdict::Changing => {}
        }
        Ok(verdict)
    }

    /// Asks for many keys at once. Those that do not agree, which may only be ahead on the source, become `doubtful`.
    fn compare(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        names: &[Name],
        doubtful: &mut BTreeSet<Name>,
    ) -> Result<(), Failure> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (at, name) in names.iter().enumerate() {
            let entry = local.entry(name);
            match &entry {
                Some(it) if matches!(it.value(), ValueRef::Json(_)) && !self.takes_documents => {
                    (self.foreign, self.is_complete) = (Some(name.clone()), true);
                    return Ok(());
                }
                Some(it) if is_compared_by_header(it) => self.bitmaps.add(name),
                _ => {}
            }
            bytes += entry.as_ref().map_or(0, Entry::mem_usage);
            batch.push((name, entry));
            if bytes < BATCH_BYTES && names.get(at + 1).is_some_and(|next| next.0 == name.0) {
                continue;
            }
            link.require(&["SELECT", &name.0.to_string()])?;
            let commands = batch.iter().map(|(name, entry)| fetch(&name.1, entry.as_ref()));
            let replies = ask(link, &Vec::from_iter(commands))?;
            check_rights(&replies)?;
            for ((name, entry), reply) in batch.drain(..).zip(replies) {
                match agrees(entry.as_ref(), &reply) {
                    true => _ = (self.due.remove(name), self.different.remove(name)),
                    false => _ = doubtful.insert(name.clone()),
                }
            }
            bytes = 0;
        }
        Ok(())
    }
}
