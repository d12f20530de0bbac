//! Adds up the sizes of keys by database and prefix, in bounded memory. Within a prefix, it also adds them up by pattern.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use queues::remote::Connection;
use resp::Value;
use serde::Serialize;
use topology::{Failure, is_denial, text};

use super::Asker;
use crate::console::report::quote;

/// Per tally. Beyond that, the keys of the smaller prefixes count as having none.
const PREFIXES_MAX: usize = 500;
const PREFIXES_SHOWN: usize = 25;
const PREFIX_BYTES_MAX: usize = 64;
const LARGEST_MAX: usize = 20;
const NAME_BYTES_MAX: usize = 200;

#[derive(Clone, Copy, Default, Serialize)]
struct Usage {
    keys: f64,
    bytes: f64,
}

impl Usage {
    fn add(&mut self, other: Usage, scale: f64) {
        self.keys += other.keys * scale;
        self.bytes += other.bytes * scale;
    }
}

#[derive(Clone, Serialize)]
struct Key {
    db: u32,
    name: String,
    bytes: i64,
    kind: String,
    node: String,
    /// The stored name, until the type has been asked for.
    #[serde(skip)]
    stored: Option<Vec<u8>>,
}

/// By database and name. The empty name stands for all other keys.
type Groups = BTreeMap<(u32, Vec<u8>), Usage>;

fn count(groups: &mut Groups, db: u32, name: &[u8], bytes: i64) {
    let group = (db, name.to_vec());
    if groups.len() > PREFIXES_MAX && !groups.contains_key(&group) {
        let mut named = Vec::from_iter(groups.extract_if(.., |(_, name), _| !name.is_empty()));
        named.sort_by(|a, b| b.1.bytes.total_cmp(&a.1.bytes));
        for (rank, ((db, name), usage)) in named.into_iter().enumerate() {
            let name = if rank < PREFIXES_MAX / 2 { name } else { Vec::new() };
            groups.entry((db, name)).or_default().add(usage, 1.0);
        }
    }
    groups.entry(group).or_default().add(Usage { keys: 1.0, bytes: bytes as f64 }, 1.0);
}

#[derive(Default)]
pub struct Tally {
    pub seen: u64,
    /// Keys that the viewer may not read. They appear nowhere else.
    pub refused: u64,
    /// Keys outside the prefix that was opened.
    skipped: u64,
    prefixes: Groups,
    patterns: Groups,
    /// Largest first.
    largest: Vec<Key>,
}

/// A name as text: escaped where it has spaces, control characters or invalid UTF-8, and cut if it is long.
pub fn show(name: &[u8]) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return quote(name);
    }
    let is_boundary = |at: &usize| name[*at] & 0xc0 != 0x80;
    let end = (NAME_BYTES_MAX - 3..=NAME_BYTES_MAX).rfind(is_boundary).unwrap_or(NAME_BYTES_MAX);
    format!("{}… ({} bytes)", quote(&name[..end]), name.len())
}

/// Up to the first colon after a letter, or else up to the last separator before a digit.
fn prefix(name: &[u8]) -> &[u8] {
    let name = &name[..name.len().min(PREFIX_BYTES_MAX)];
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || !byte.is_ascii();
    let start = name.iter().position(is_letter).unwrap_or(name.len());
    let rest = &name[start..];
    let end = rest.iter().position(|byte| *byte == b':').or_else(|| {
        let words = rest.split(u8::is_ascii_digit).next()?;
        words.iter().rposition(|byte| b"-_./".contains(byte))
    });
    end.map_or(&[], |end| &name[..=start + end])
}

/// A name up to the end of the part that follows its first `opened` bytes.
fn next_prefix(name: &[u8], opened: usize) -> &[u8] {
    let rest = &name[opened..name.len().min(opened + PREFIX_BYTES_MAX)];
    let length = rest.iter().position(|byte| *byte == b':').map_or(prefix(rest).len(), |at| at + 1);
    if length == 0 || opened + length > NAME_BYTES_MAX { &[] } else { &name[..opened + length] }
}

/// A name in which, after its first `opened` bytes, `*` stands for each run of words with digits.
fn pattern(name: &[u8], opened: usize) -> Vec<u8> {
    let is_separator = |byte: &u8| b":-_./".contains(byte);
    let (mut out, mut follows_id) = (name[..opened].to_vec(), false);
    for part in name[opened..name.len().min(opened + NAME_BYTES_MAX)].split_inclusive(is_separator)
    {
        let is_id = part.iter().any(u8::is_ascii_digit);
        match (is_id, std::mem::replace(&mut follows_id, is_id)) {
            (false, _) => out.extend_from_slice(part),
            (true, was_id) => {
                out.truncate(out.len() - if was_id { 2 } else { 0 });
                out.push(b'*');
                out.extend(part.last().filter(|byte| is_separator(byte)));
            }
        }
    }
    out
}

impl Tally {
    /// Counts keys that are not measured.
    pub fn skip(&mut self, keys: u64) {
        (self.seen, self.skipped) = (self.seen + keys, self.skipped + keys);
    }

    pub fn measured(&self) -> u64 {
        self.seen - self.skipped
    }

    /// Counts a key with its reply to MEMORY USAGE. `opened` is the length of the prefix that is being broken down.
    pub fn add(
        &mut self,
        (db, name): (u32, &[u8]),
        opened: Option<usize>,
        stored: &[u8],
        size: &Value,
    ) {
        self.seen += 1;
        self.refused += u64::from(is_denial(size));
        let Some(bytes) = size.as_i64() else { return };
        count(
            &mut self.prefixes,
            db,
            opened.map_or_else(|| prefix(name), |it| next_prefix(name, it)),
            bytes,
        );
        if let Some(opened) = opened {
            count(&mut self.patterns, db, &pattern(name, opened), bytes);
        }
        let rank = self.largest.partition_point(|key| key.bytes >= bytes);
        if rank == LARGEST_MAX {
            return;
        }
        let name = show(name);
        // SCAN may return a key twice.
        if !self.largest.iter().any(|key| key.db == db && key.name == name) {
            let (kind, node, stored) = (String::new(), String::new(), Some(stored.to_vec()));
            self.largest.insert(rank, Key { db, name, bytes, kind, node, stored });
            self.largest.truncate(LARGEST_MAX);
        }
    }

    /// Asks for the types of the keys that are new among the largest.
    pub fn read_types(&mut self, asker: &mut Asker<'_>) -> Result<(), Failure> {
        let new = self.largest.iter_mut().filter_map(|key| Some((key.stored.take()?, key)));
        let (names, keys): (Vec<_>, Vec<_>) = new.unzip();
        let commands: Vec<_> = names.iter().map(|name| vec![&b"TYPE"[..], name]).collect();
        for (key, reply) in keys.into_iter().zip(asker.all(&commands)?) {
            if !matches!(reply, Value::Error(_)) {
                key.kind = text(&reply);
            }
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct Row {
    db: u32,
    /// `None` for a whole database, and for keys without a prefix.
    prefix: Option<String>,
    /// The prefix as it is stored, with which the page opens it.
    raw: Vec<u8>,
    #[serde(flatten)]
    usage: Usage,
}

#[derive(Serialize)]
pub struct Summary {
    databases: Vec<Row>,
    prefixes: Vec<Row>,
    omitted_prefixes: usize,
    patterns: Vec<Row>,
    largest: Vec<Key>,
    refused: u64,
}

impl Summary {
    /// Each part is a master's address, a tally, and the factor that extends it to the whole database.
    pub fn new(parts: &[(&str, &Tally, f64)]) -> Summary {
        let (mut databases, mut prefixes, mut patterns) =
            (Groups::new(), Groups::new(), Groups::new());
        let mut largest = Vec::new();
        for (node, tally, scale) in parts {
            for (group, usage) in &tally.prefixes {
                databases.entry((group.0, Vec::new())).or_default().add(*usage, *scale);
                prefixes.entry(group.clone()).or_default().add(*usage, *scale);
            }
            for (group, usage) in &tally.patterns {
                patterns.entry(group.clone()).or_default().add(*usage, *scale);
            }
            largest.extend(
                tally.largest.iter().map(|key| Key { node: (*node).into(), ..key.clone() }),
            );
        }
        largest.sort_by_key(|key| Reverse(key.bytes));
        largest.truncate(LARGEST_MAX);
        let rows = |groups: Groups| {
            let row = |((db, raw), usage): ((u32, Vec<u8>), Usage)| Row {
                db,
                prefix: (!raw.is_empty()).then(|| show(&raw)),
                raw,
                usage,
            };
            groups.into_iter().map(row).collect::<Vec<_>>()
        };
        let heaviest = |groups: Groups| {
            let mut rows = rows(groups);
            rows.sort_by(|a, b| b.usage.bytes.total_cmp(&a.usage.bytes));
            rows.truncate(PREFIXES_SHOWN);
            rows.sort_by_key(|row| row.prefix.is_none());
            rows
        };
        Summary {
            databases: rows(databases),
            omitted_prefixes: prefixes.len().saturating_sub(PREFIXES_SHOWN),
            prefixes: heaviest(prefixes),
            patterns: heaviest(patterns),
            largest,
            refused: parts.iter().map(|(_, tally, _)| tally.refused).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_of_common_names() {
        for (name, expected) in [
            ("user:17:cart", "user:"),
            (":1:views.cache:home", ":1:views.cache:"),
            ("celery-task-meta-ab3f-11", "celery-task-meta-"),
            ("session_9", "session_"),
            ("counter", ""),
            ("12:34", ""),
            ("", ""),
        ] {
            assert_eq!(prefix(name.as_bytes()), expected.as_bytes(), "{name}");
        }
    }

    #[test]
    fn an_opened_prefix_has_parts_and_patterns() {
        for (name, part, shape) in [
            ("user:17:cart", "user:17:", "user:*:cart"),
            ("user:feed:9f-3a_4:top", "user:feed:", "user:feed:*:top"),
            ("user:page_7", "user:page_", "user:page_*"),
            ("user:count", "", "user:count"),
            ("user:", "", "user:"),
        ] {
            assert_eq!(next_prefix(name.as_bytes(), 5), part.as_bytes(), "{name}");
            assert_eq!(pattern(name.as_bytes(), 5), shape.as_bytes(), "{name}");
        }
    }

    #[test]
    fn names_are_escaped_and_cut() {
        assert_eq!(show(b"a\xff\n"), r#""a\xff\n""#);
        assert_eq!(show("a\u{202e}b".as_bytes()), r#""a\u{202e}b""#);
        assert_eq!(show("€".repeat(100).as_bytes()), format!("{}… (300 bytes)", "€".repeat(66)));
    }

    #[test]
    fn a_tally_is_bounded_and_keeps_its_total() {
        let mut tally = Tally::default();
        for number in 1..=2000 {
            let name = format!("p{number}:key");
            tally.add((0, name.as_bytes()), None, name.as_bytes(), &Value::Int(number));
        }
        tally.add((0, b"secret:1"), None, b"secret:1", &Value::Error("NOPERM no".into()));
        assert!(tally.prefixes.len() <= PREFIXES_MAX + 2 && tally.largest.len() == LARGEST_MAX);
        let summary = Summary::new(&[("a:1", &tally, 2.0)]);
        assert_eq!((summary.databases[0].usage.bytes, summary.refused), (2000.0 * 2001.0, 1));
        assert_eq!(summary.largest[0].name, "p2000:key");
        assert_eq!(summary.prefixes[0].prefix.as_deref(), Some("p2000:"));
    }
}
