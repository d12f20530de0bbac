//! Compares this machine's JSON documents and Bloom filters with the source's, before the cutover.
//!
//! Redis replicates these commands unchanged, and their effects here can differ: it rounds within arrays of narrow floats, and a filter
//! depends on the server's defaults. A pass walks the local keys in short turns, and asks the source about those that have changed since
//! they last agreed. A difference counts only if WATCH shows that the source's key stood still while this machine caught up. Keys that never
//! stand still are compared while the source is paused.

mod bitmaps;

use super::source::position_of as source_position;
use bitmaps::Bitmaps;
use commands::checksum::module_contents;
use keyspace::{Keyspace, StripeMask};
use os::time::{Duration, Instant};
use persistence::dump::restore_payload;
use resp::Value;
use std::collections::BTreeSet;
use structures::hash::hash_bytes;
use structures::{Entry, ValueRef};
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

/// A database and a key.
type Name = (usize, Vec<u8>);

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
    /// Whether a pass has ended since the data was last replaced.
    is_complete: bool,
    /// The fingerprints of the values that have agreed in the last pass, and in this one.
    agreed: [BTreeSet<u64>; 2],
    different: BTreeSet<Name>,
    /// Keys that have changed during each comparison so far.
    changing: BTreeSet<Name>,
    bitmaps: Bitmaps,
    /// The source is no Redis 8, and this key is a document.
    foreign: Option<Name>,
}

enum Verdict {
    Same,
    Different,
    Changing,
}

fn fingerprint(db: usize, entry: &Entry) -> u64 {
    let mut sum = hash_bytes(entry.key()) ^ db as u64;
    let Ok(()) = module_contents::<std::convert::Infallible>(entry.value(), &mut |piece| {
        sum = hash_bytes(&[sum, hash_bytes(piece)].map(u64::to_le_bytes).concat());
        Ok(())
    });
    sum
}

fn is_compared_by_header(entry: &Entry) -> bool {
    matches!(entry.value(), ValueRef::Bloom(filter) if filter.bytes() > DUMP_MAX)
}

/// Whether the source's reply to DUMP, or to BF.SCANDUMP, shows this value.
fn agrees(ours: &Entry, reply: &Value) -> bool {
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

fn fetch(entry: &Entry) -> Vec<&[u8]> {
    if is_compared_by_header(entry) {
        vec![b"BF.SCANDUMP", entry.key(), b"0"]
    } else {
        vec![b"DUMP", entry.key()]
    }
}

/// Compares one key exactly.
fn judge(link: &mut Link, local: &Local<'_>, name: &Name) -> Result<Verdict, Failure> {
    let Some(before) = local.entry(name) else { return Ok(Verdict::Same) };
    let db = name.0.to_string();
    let commands = [
        vec![b"SELECT", db.as_bytes()],
        vec![b"WATCH", &name.1],
        fetch(&before),
        vec![b"INFO", b"replication"],
    ];
    let replies = ask(link, &commands)?;
    check_rights(&replies)?;
    let has_caught_up = local.catch_up(&replies[3]);
    let is_same = local.entry(name).is_none_or(|ours| agrees(&ours, &replies[2]));
    let has_stood_still = ask(link, &[vec![b"MULTI"], vec![b"EXEC"]])?[1].as_array().is_some();
    Ok(match is_same {
        true => Verdict::Same,
        false if has_caught_up && has_stood_still => Verdict::Different,
        false => Verdict::Changing,
    })
}

impl Comparison {
    /// Why the cutover has to wait, or must not happen.
    pub fn obstacle(&self) -> Option<String> {
        if let Some(name) = &self.foreign {
            return Some(format!(
                "The source has JSON documents, such as {}, and only those of Redis 8 can be followed. Stop the writers, and use --from FILE \
                 with an exported RDB.",
                show(name)
            ));
        }
        if let Some(name) = self.different.first().or(self.bitmaps.different()) {
            return Some(format!(
                "A machine's copy of {} differs from the source's. Write that key again with DUMP and RESTORE … REPLACE on the source.",
                show(name)
            ));
        }
        (!self.is_complete || !self.bitmaps.is_complete()).then(|| {
            "A machine is comparing its JSON documents and Bloom filters with the source's.".into()
        })
    }

    /// The data is being replaced, so the next pass has to be a whole one.
    pub fn restart(&mut self) {
        (self.cursor, self.is_complete) = (Cursor::default(), false);
        self.bitmaps = Bitmaps::default();
    }

    /// Goes on for about `time`, or to the end of the pass.
    pub fn advance(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        source: &Info,
        time: Duration,
    ) -> Result<(), Failure> {
        let (until, mut names) = (Instant::now() + time, Vec::new());
        self.foreign.take_if(|name| local.entry(name).is_none());
        self.different.retain(|name| local.entry(name).is_some());
        if let Some(name) = self.different.first().cloned() {
            self.settle(link, local, name)?;
        }
        loop {
            let next = local.walk(self.cursor, &mut names);
            self.cursor = next.unwrap_or_default();
            let is_over = next.is_none() || Instant::now() >= until;
            if is_over
                || names.len() >= BATCH_KEYS
                || next.is_some_and(|at| at.stripe + at.bucket as usize == 0)
            {
                // A failure loses these keys from the pass.
                self.compare(link, local, source, std::mem::take(&mut names))
                    .inspect_err(|_| self.restart())?;
            }
            if next.is_none() {
                self.agreed = [std::mem::take(&mut self.agreed[1]), BTreeSet::new()];
                self.is_complete = true;
            }
            if is_over {
                return self.bitmaps.advance(link, local, until);
            }
        }
    }

    /// Compares the keys that were changing, now that the source is paused. What is left after `time` is [`Self::unchecked`].
    pub fn finish(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        time: Duration,
    ) -> Result<(), Failure> {
        let until = Instant::now() + time;
        while let Some(name) = self.changing.first().cloned().filter(|_| Instant::now() < until) {
            self.settle(link, local, name)?;
        }
        Ok(())
    }

    /// Why the cutover must not go on after [`Self::finish`].
    pub fn unchecked(&self) -> Option<String> {
        self.changing.first().map(|name| {
            format!(
                "Keys such as {} change too often to be compared with the source's, and its pause was too short for all of them. \
                 Stop their writers, and try again.",
                show(name)
            )
        })
    }

    fn settle(&mut self, link: &mut Link, local: &Local<'_>, name: Name) -> Result<(), Failure> {
        match judge(link, local, &name)? {
            Verdict::Same => _ = (self.different.remove(&name), self.changing.remove(&name)),
            Verdict::Different => _ = (self.changing.remove(&name), self.different.insert(name)),
            Verdict::Changing => _ = self.changing.insert(name),
        }
        Ok(())
    }

    /// The keys are of one database.
    fn compare(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        source: &Info,
        names: Vec<Name>,
    ) -> Result<(), Failure> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for name in names {
            let Some(entry) = local.entry(&name) else { continue };
            if matches!(entry.value(), ValueRef::Json(_))
                && !topology::replicates_json_alike(source)
            {
                self.foreign = Some(name);
                continue;
            }
            if is_compared_by_header(&entry) {
                self.bitmaps.add(&name);
            }
            let print = fingerprint(name.0, &entry);
            if self.agreed[0].contains(&print) {
                self.agreed[1].insert(print);
                continue;
            }
            bytes += entry.mem_usage();
            batch.push((name, entry, print));
            if bytes >= BATCH_BYTES {
                bytes = 0;
                self.compare_batch(link, local, std::mem::take(&mut batch))?;
            }
        }
        self.compare_batch(link, local, batch)
    }

    fn compare_batch(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        batch: Vec<(Name, Entry, u64)>,
    ) -> Result<(), Failure> {
        let Some(((db, _), ..)) = batch.first() else { return Ok(()) };
        link.require(&["SELECT", &db.to_string()])?;
        let replies = ask(link, &Vec::from_iter(batch.iter().map(|(_, entry, _)| fetch(entry))))?;
        for ((name, entry, print), reply) in batch.into_iter().zip(replies) {
            if agrees(&entry, &reply) {
                self.agreed[1].insert(print);
                _ = (self.different.remove(&name), self.changing.remove(&name));
            } else {
                self.settle(link, local, name)?;
            }
        }
        Ok(())
    }
}
