//! Decides from the log whether a key has changed since a WATCH on another connection or master.
//!
//! Invariant: a [`WatchMark`] lies at or after the key's last change before the WATCH, and before its first change after it. It is
//! committed before the router gets it, so every successor has that place in its history.

use replication::{Bookmark, ReplId};
use resp::{Args, Decoded, Decoder, Limits};
use std::collections::BTreeMap;
use std::fmt;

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

/// Whether `stream`, which starts at the earliest mark, changes a key after its mark. `None` if the stream does not tell.
///
/// `written` gives the positions of the keys that a command writes, or `None` if they are unknown.
pub fn has_changed<'s>(
    watched: &[(WatchMark<'_>, &[u8])],
    stream: impl IntoIterator<Item = &'s [u8]>,
    written: impl Fn(&Args<'_>) -> Option<Vec<usize>>,
) -> Option<bool> {
    let start = watched.iter().map(|(mark, _)| mark.since).min_by_key(|since| since.offset)?;
    let marks = watched.iter().map(|(mark, key)| ((mark.db, *key), *mark)).collect();
    let mut search = Search { marks, offset: start.offset, db: start.stream_db };
    let (mut decoder, mut buffer) = (Decoder::new(), Vec::new());
    let limits = Limits { bulk_max: u64::MAX, authenticated: true };
    for piece in stream {
        buffer.extend_from_slice(piece);
        let mut rest = &buffer[..];
        while !rest.is_empty() {
            let consumed = match decoder.decode(rest, &limits).ok()? {
                Decoded::Request { .. } if search.finds(&decoder.args(rest), &written)? => {
                    return Some(true);
                }
                Decoded::Request { consumed } | Decoded::Nothing { consumed } => consumed,
                Decoded::Incomplete => break,
            };
            search.offset = search.offset.checked_add(consumed as u64)?;
            rest = &rest[consumed..];
        }
        let used = buffer.len() - rest.len();
        buffer.drain(..used);
    }
    buffer.is_empty().then_some(false)
}

struct Search<'a> {
    marks: BTreeMap<(u32, &'a [u8]), WatchMark<'a>>,
    /// Where the next command starts, and its database.
    offset: u64,
    db: u32,
}

impl Search<'_> {
    /// Whether the next command changes a watched key.
    fn finds(
        &mut self,
        args: &Args<'_>,
        written: impl Fn(&Args<'_>) -> Option<Vec<usize>>,
    ) -> Option<bool> {
        let is = |name| args.is(0, name);
        let db_at = |at| u32::try_from(stdx::parse_u64(args.get(at)?)?).ok();
        if is("select") {
            self.db = db_at(1)?;
            return Some(false);
        }
        let removes = ["del", "unlink", "flushdb", "flushall"].into_iter().any(is);
        let counts =
            |mark: &WatchMark<'_>| mark.since.offset <= self.offset && (mark.existed || !removes);
        let has_db = |db| self.marks.values().any(|mark| mark.db == db && counts(mark));
        let has_key =
            |db, at| args.get(at).and_then(|key| self.marks.get(&(db, key))).is_some_and(counts);
        Some(if is("flushall") {
            self.marks.values().any(counts)
        } else if is("flushdb") {
            has_db(self.db)
        } else if is("swapdb") {
            has_db(db_at(1)?) || has_db(db_at(2)?)
        } else if is("move") {
            has_key(self.db, 1) || has_key(db_at(2)?, 1)
        } else if is("copy") {
            let option = (3..args.len()).rfind(|at| args.is(*at, "db"));
            has_key(option.map_or(Some(self.db), |at| db_at(at + 1))?, 2)
        } else {
            written(args)?.into_iter().any(|at| has_key(self.db, at))
        })
    }
}

/// Reads a line as a mark, and the rest as the stream after it.
pub(crate) fn fuzz(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let since = Bookmark { replid: ReplId::NONE, offset: 0, stream_db: 0 };
    let default = WatchMark { db: 0, existed: true, since, lineage: "" };
    let mark = parts.next().and_then(WatchMark::parse).unwrap_or(default);
    assert_eq!(WatchMark::parse(mark.to_string().as_bytes()), Some(mark));
    has_changed(&[(mark, b"k")], parts.flat_map(|it| it.chunks(7)), |_| Some(vec![1]));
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
        has_changed(&watched, stream.chunks(5), |args| (!args.is(0, "nosuch")).then(|| vec![1]))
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
