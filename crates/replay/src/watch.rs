//! Decides from the log whether a key has changed since a WATCH on another connection or master.
//!
//! Invariant: a [`WatchMark`] lies at or after the key's last change before the WATCH, and before its first change after it. It is
//! committed before the router gets it, so every successor has that place in its history.

use replication::{Bookmark, ReplId};
use resp::{Args, Decoded, Decoder, Limits};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Mutex;
use stdx::MonoMs;

/// Roughly what a key takes in an index.
const KEY_BYTES: usize = 48;
/// An unused index is freed after this time.
const IDLE_MS: u64 = 2000;

/// A key with its mark.
pub type Watched<'a> = (WatchMark<'a>, &'a [u8]);

/// What a router keeps for one watched key. Its text starts with the database and a colon; the rest is opaque to the router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchMark<'a> {
    /// The key's database.
    pub db: u32,
    /// Whether the key existed. Deleting or flushing a missing key is no change.
    pub existed: bool,
    /// Where the watch began.
    pub since: Bookmark,
    /// Changes with an announced loss.
    pub lineage: &'a str,
}

impl fmt::Display for WatchMark<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WatchMark { db, existed, since: Bookmark { replid, offset, stream_db }, lineage } =
            self;
        write!(f, "{db}:{existed}:{replid}:{offset}:{stream_db}:{lineage}")
    }
}

impl<'a> WatchMark<'a> {
    /// Reads the text form.
    pub fn parse(text: &'a [u8]) -> Option<WatchMark<'a>> {
        let mut fields = str::from_utf8(text).ok()?.splitn(6, ':');
        Some(WatchMark {
            db: fields.next()?.parse().ok()?,
            existed: fields.next()?.parse().ok()?,
            since: Bookmark {
                replid: ReplId::parse(fields.next()?.as_bytes())?,
                offset: fields.next()?.parse().ok()?,
                stream_db: fields.next()?.parse().ok()?,
            },
            lineage: fields.next()?,
        })
    }
}

/// The keys that a logged command writes, by their positions; `None` if it may write others.
pub type Written<'a> = &'a dyn Fn(&Args<'_>) -> Option<Vec<usize>>;

/// Whether `stream`, which starts at the earliest mark, changes a key after its mark. `None` if the stream does not tell.
pub fn has_changed(
    watched: &[Watched<'_>],
    stream: &[&[u8]],
    written: Written<'_>,
) -> Option<bool> {
    let wanted = watched.iter().map(|(mark, key)| name(mark.db, key)).collect();
    let mut index = Index { wanted: Some(wanted), ..Index::default() };
    index.extend(watched, stream, written, usize::MAX)?;
    index.has_changed(watched)
}

/// An index of the log that all watches share. After a failover, hundreds of them ask about the same part of the log.
#[derive(Default)]
pub struct ChangeIndex(Mutex<Option<Shared>>);

struct Shared {
    index: Index,
    tenure: u64,
    /// `None` if it has been used since the last upkeep.
    idle_since: Option<MonoMs>,
    /// The log has more keys than the index may hold.
    is_full: bool,
}

impl ChangeIndex {
    /// Like [`has_changed`], but reads only the part of `stream` that no earlier call in this `tenure` of the log has read.
    /// If the index would exceed `bytes_max`, each call reads its whole stream. The call may wait for another one.
    pub fn has_changed(
        &self,
        watched: &[Watched<'_>],
        stream: &[&[u8]],
        written: Written<'_>,
        (tenure, bytes_max): (u64, usize),
    ) -> Option<bool> {
        let mut guard = crate::lock(&self.0);
        guard.take_if(|it| it.tenure != tenure);
        let new = || Shared { index: Index::default(), tenure, idle_since: None, is_full: false };
        let shared = guard.get_or_insert_with(new);
        shared.idle_since = None;
        if !shared.is_full && shared.index.extend(watched, stream, written, bytes_max).is_some() {
            return shared.index.has_changed(watched);
        }
        (shared.index, shared.is_full) = (Index::default(), true);
        drop(guard);
        has_changed(watched, stream, written)
    }

    /// Frees an index that is no longer used. It never waits.
    pub(crate) fn tend(&self, now: MonoMs) {
        if let Ok(mut shared) = self.0.try_lock() {
            shared.take_if(|it| now.since(*it.idle_since.get_or_insert(now)) >= IDLE_MS);
        }
    }
}

/// The ends of the last commands that have changed something; 0 if there is none.
#[derive(Clone, Copy, Default)]
struct Last {
    write: u64,
    /// A removal changes only a key that exists.
    removal: u64,
}

/// What a stretch of the log has changed.
#[derive(Default)]
struct Index {
    /// The start and the end of that stretch, and the database that is selected at the end.
    covered: Option<(u64, u64, u32)>,
    /// By [`name`]. Two keys with one name could only make a transaction fail.
    keys: BTreeMap<u64, Last>,
    /// If present, other keys are left out.
    wanted: Option<BTreeSet<u64>>,
    databases: BTreeMap<u32, Last>,
    all: Last,
    /// The end of the last command whose keys are unknown.
    unknown: u64,
}

fn name(db: u32, key: &[u8]) -> u64 {
    structures::hash::hash_bytes(key) ^ u64::from(db).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Index {
    fn has_changed(&self, watched: &[Watched<'_>]) -> Option<bool> {
        let is_changed = |(mark, key): &Watched<'_>| {
            let own = [self.keys.get(&name(mark.db, key)), self.databases.get(&mark.db)];
            own.into_iter().flatten().chain([&self.all]).any(|last| {
                last.write.max(if mark.existed { last.removal } else { 0 }) > mark.since.offset
            })
        };
        match watched.iter().any(is_changed) {
            true => Some(true),
            false => watched.iter().all(|it| self.unknown <= it.0.since.offset).then_some(false),
        }
    }

    /// Reads what it lacks of `stream`, which starts at the earliest mark. `None` if that is malformed or has too many keys.
    fn extend(
        &mut self,
        watched: &[Watched<'_>],
        stream: &[&[u8]],
        written: Written<'_>,
        bytes_max: usize,
    ) -> Option<()> {
        let first = watched.iter().map(|(mark, _)| mark.since).min_by_key(|since| since.offset)?;
        let (start, bytes) = (first.offset, stream.iter().map(|it| it.len() as u64).sum::<u64>());
        let end = start.checked_add(bytes)?;
        if self.covered.is_none_or(|(from, to, _)| to < start || end < from) {
            let (wanted, covered) = (self.wanted.take(), Some((start, start, first.stream_db)));
            *self = Index { wanted, covered, ..Index::default() };
        }
        let (from, to, db) = self.covered?;
        let mut read = |part: Range<u64>, db| {
            let pieces = slice(stream, part.start - start..part.end.max(part.start) - start);
            self.read(pieces, part.start, db, written, bytes_max)
        };
        read(start..from, first.stream_db)?;
        let db = read(to..end, db)?;
        self.covered = Some((from.min(start), to.max(end), db));
        Some(())
    }

    /// Reads whole commands that begin at `offset` in database `db`. Returns the database at their end.
    fn read<'s>(
        &mut self,
        pieces: impl Iterator<Item = &'s [u8]>,
        mut offset: u64,
        mut db: u32,
        written: Written<'_>,
        bytes_max: usize,
    ) -> Option<u32> {
        let (mut decoder, mut buffer) = (Decoder::new(), Vec::new());
        let limits = Limits { bulk_max: u64::MAX, authenticated: true };
        for piece in pieces {
            buffer.extend_from_slice(piece);
            let mut rest = &buffer[..];
            while !rest.is_empty() {
                let decoded = decoder.decode(rest, &limits).ok()?;
                let (Decoded::Request { consumed } | Decoded::Nothing { consumed }) = decoded
                else {
                    break;
                };
                offset += consumed as u64;
                if matches!(decoded, Decoded::Request { .. })
                    && self.note(&decoder.args(rest), offset, &mut db, written).is_none()
                {
                    self.unknown = self.unknown.max(offset);
                }
                rest = &rest[consumed..];
            }
            let used = buffer.len() - rest.len();
            buffer.drain(..used);
            if self.keys.len() > bytes_max / KEY_BYTES {
                return None;
            }
        }
        buffer.is_empty().then_some(db)
    }

    /// Enters a command that ends at `end`. `None` if its keys are unknown.
    fn note(
        &mut self,
        args: &Args<'_>,
        end: u64,
        db: &mut u32,
        written: Written<'_>,
    ) -> Option<()> {
        let is = |name| args.is(0, name);
        let db_at = |at| u32::try_from(stdx::parse_u64(args.get(at)?)?).ok();
        let removes = ["del", "unlink", "flushdb", "flushall"].into_iter().any(is);
        let stamp = |last: &mut Last| {
            let field = if removes { &mut last.removal } else { &mut last.write };
            *field = end.max(*field);
        };
        let mut stamp_key = |db, at| {
            let name = name(db, args.get(at)?);
            if self.wanted.as_ref().is_none_or(|wanted| wanted.contains(&name)) {
                stamp(self.keys.entry(name).or_default());
            }
            Some(())
        };
        if is("select") {
            *db = db_at(1)?;
        } else if is("flushall") {
            stamp(&mut self.all);
        } else if is("flushdb") {
            stamp(self.databases.entry(*db).or_default());
        } else if is("swapdb") {
            for db in [db_at(1)?, db_at(2)?] {
                stamp(self.databases.entry(db).or_default());
            }
        } else if is("move") {
            stamp_key(*db, 1)?;
            stamp_key(db_at(2)?, 1)?;
        } else if is("copy") {
            let option = (3..args.len()).rfind(|at| args.is(*at, "db"));
            stamp_key(option.map_or(Some(*db), |at| db_at(at + 1))?, 2)?;
        } else {
            written(args)?.into_iter().try_for_each(|at| stamp_key(*db, at))?;
        }
        Some(())
    }
}

/// A range of the bytes in these pieces.
fn slice<'s>(pieces: &[&'s [u8]], range: Range<u64>) -> impl Iterator<Item = &'s [u8]> {
    pieces.iter().scan(0, move |start, piece| {
        let within = |at: u64| at.saturating_sub(*start).min(piece.len() as u64) as usize;
        let part = &piece[within(range.start)..within(range.end)];
        *start += piece.len() as u64;
        Some(part)
    })
}

/// Reads a line as a mark, and the rest as the stream after it.
pub(crate) fn fuzz(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let since = Bookmark { replid: ReplId::NONE, offset: 0, stream_db: 0 };
    let default = WatchMark { db: 0, existed: true, since, lineage: "" };
    let mark = parts.next().and_then(WatchMark::parse).unwrap_or(default);
    assert_eq!(WatchMark::parse(mark.to_string().as_bytes()), Some(mark));
    let stream = Vec::from_iter(parts.flat_map(|it| it.chunks(7)));
    let (watched, written) = ([(mark, &b"k"[..])], |_: &Args<'_>| Some(vec![1]));
    let shared = ChangeIndex::default().has_changed(&watched, &stream, &written, (0, 1 << 10));
    assert_eq!(shared, has_changed(&watched, &stream, &written));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key `k` of database 1 is watched from the `|` on, and another key from the start.
    fn check(existed: bool, log: &str) -> Option<bool> {
        let (mut stream, mut offset) = (Vec::new(), 0);
        for line in log.split(", ") {
            match line {
                "|" => offset = stream.len() as u64,
                _ => resp::encode_command(&mut stream, &line.split(' ').collect::<Vec<_>>()),
            }
        }
        let mark = |db, existed, offset| {
            let since = Bookmark { replid: ReplId::NONE, offset, stream_db: 1 };
            WatchMark { db, existed, since, lineage: "" }
        };
        let watched = [(mark(9, false, 0), &b"other"[..]), (mark(1, existed, offset), b"k")];
        let stream = Vec::from_iter(stream.chunks(5));
        has_changed(&watched, &stream, &|args| (!args.is(0, "nosuch")).then(|| vec![1]))
    }

    #[test]
    fn the_shared_index_gives_the_same_answers_and_reads_each_command_once() {
        for (seed, bytes_max) in (0..40).zip([usize::MAX, 20 * KEY_BYTES].into_iter().cycle()) {
            let (mut prng, mut log, mut marks) = (stdx::Prng::new(seed), Vec::new(), Vec::new());
            let (index, reads, mut db) = (ChangeIndex::default(), std::cell::Cell::new(0), 0);
            let (plain, counted) = (
                |_: &Args<'_>| Some(vec![1]),
                |_: &Args<'_>| {
                    reads.set(reads.get() + 1);
                    Some(vec![1])
                },
            );
            for _ in 0..300 {
                marks.push(Bookmark {
                    replid: ReplId::NONE,
                    offset: log.len() as u64,
                    stream_db: db,
                });
                let (name, word) = match prng.below(10) {
                    0 => ("SELECT", prng.below(2)),
                    kind => (if kind == 1 { "DEL" } else { "INCR" }, prng.below(80)),
                };
                db = if name == "SELECT" { word as u32 } else { db };
                resp::encode_command(&mut log, &[name, &word.to_string()]);
                if marks.len() < 100 {
                    continue;
                }
                let since = marks[prng.below(100) as usize];
                let (key, existed) = (prng.below(80).to_string(), prng.chance(50));
                let watched = [(WatchMark { db: 1, existed, since, lineage: "" }, key.as_bytes())];
                let stream = Vec::from_iter(log[since.offset as usize..].chunks(11));
                let shared = index.has_changed(&watched, &stream, &counted, (1, bytes_max));
                assert_eq!(shared, has_changed(&watched, &stream, &plain), "seed {seed}");
            }
            assert_eq!(reads.get() <= 300, bytes_max == usize::MAX, "seed {seed}");
        }
    }

    #[test]
    fn only_a_later_write_to_the_key_in_its_database_counts() {
        for (changes, leaves) in [
            ("|, SET k v", "SET k v, |, SET j k"),
            ("SELECT 2, SELECT 1, SET k v", "SELECT 2, |, SET k v"),
            ("SELECT 2, MOVE k 1", "SELECT 2, MOVE k 3"),
            ("SELECT 2, COPY j k DB 1", "COPY j k DB 2, COPY k j"),
            ("SWAPDB 0 1", "SWAPDB 0 2"),
            ("FLUSHDB", "FLUSHALL, |, SELECT 0, FLUSHDB"),
        ] {
            assert_eq!(
                [check(true, changes), check(true, leaves)],
                [Some(true), Some(false)],
                "{changes}"
            );
        }
    }

    #[test]
    fn a_missing_key_changes_only_by_being_created() {
        for log in ["DEL k j", "UNLINK k", "FLUSHDB", "FLUSHALL"] {
            assert_eq!([check(true, log), check(false, log)], [Some(true), Some(false)], "{log}");
        }
        assert_eq!(check(false, "SET k v, DEL k"), Some(true));
    }

    #[test]
    fn an_unknown_command_leaves_the_answer_open() {
        assert_eq!([check(true, "NOSUCH j"), check(true, "SELECT x")], [None, None]);
    }
}
