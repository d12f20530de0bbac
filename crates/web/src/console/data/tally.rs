//! Adds up the sizes of keys by database and prefix, in bounded memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use resp::Value;
use serde::Serialize;
use topology::{Failure, is_denial, text};

use super::Asker;
use crate::console::report::quote;

/// Per tally. Keys with further prefixes count as having none.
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

#[derive(Default)]
pub struct Tally {
    pub seen: u64,
    /// Keys that the viewer may not read. They appear nowhere else.
    pub refused: u64,
    prefixes: BTreeMap<(u32, Vec<u8>), Usage>,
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

impl Tally {
    /// Counts a key with its reply to MEMORY USAGE.
    pub fn add(&mut self, (db, name): (u32, &[u8]), stored: &[u8], size: &Value) {
        self.seen += 1;
        self.refused += u64::from(is_denial(size));
        let Some(bytes) = size.as_i64() else { return };
        let mut group = (db, prefix(name).to_vec());
        if self.prefixes.len() >= PREFIXES_MAX && !self.prefixes.contains_key(&group) {
            group.1.clear();
        }
        self.prefixes.entry(group).or_default().add(Usage { keys: 1.0, bytes: bytes as f64 }, 1.0);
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
    #[serde(flatten)]
    usage: Usage,
}

#[derive(Serialize)]
pub struct Summary {
    databases: Vec<Row>,
    prefixes: Vec<Row>,
    omitted_prefixes: usize,
    largest: Vec<Key>,
    refused: u64,
}

impl Summary {
    /// Each part is a master's address, a tally, and the factor that extends it to the whole database.
    pub fn new(parts: &[(&str, &Tally, f64)]) -> Summary {
        let (mut databases, mut prefixes) =
            (BTreeMap::<_, Usage>::new(), BTreeMap::<_, Usage>::new());
        let mut largest = Vec::new();
        for (node, tally, scale) in parts {
            for (group, usage) in &tally.prefixes {
                databases.entry(group.0).or_default().add(*usage, *scale);
                prefixes.entry(group).or_default().add(*usage, *scale);
            }
            largest.extend(
                tally.largest.iter().map(|key| Key { node: (*node).into(), ..key.clone() }),
            );
        }
        largest.sort_by_key(|key| Reverse(key.bytes));
        largest.truncate(LARGEST_MAX);
        let mut prefixes: Vec<_> = prefixes.into_iter().collect();
        prefixes.sort_by(|(_, a), (_, b)| b.bytes.total_cmp(&a.bytes));
        let row = |((db, prefix), usage): &(&(u32, Vec<u8>), Usage)| Row {
            db: *db,
            prefix: (!prefix.is_empty()).then(|| show(prefix)),
            usage: *usage,
        };
        Summary {
            databases: databases
                .into_iter()
                .map(|(db, usage)| Row { db, prefix: None, usage })
                .collect(),
            prefixes: prefixes.iter().take(PREFIXES_SHOWN).map(row).collect(),
            omitted_prefixes: prefixes.len().saturating_sub(PREFIXES_SHOWN),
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
            tally.add((0, name.as_bytes()), name.as_bytes(), &Value::Int(number));
        }
        tally.add((0, b"secret:1"), b"secret:1", &Value::Error("NOPERM no".into()));
        assert_eq!((tally.prefixes.len(), tally.largest.len()), (PREFIXES_MAX + 1, LARGEST_MAX));
        let summary = Summary::new(&[("a:1", &tally, 2.0)]);
        assert_eq!((summary.databases[0].usage.bytes, summary.refused), (2000.0 * 2001.0, 1));
        assert_eq!(summary.largest[0].name, "p2000:key");
    }
}
