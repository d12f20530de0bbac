//! Finds the queues of Celery, RQ, Sidekiq and BullMQ by the keys that register them, since an empty queue has no key of its own.

use std::collections::{BTreeMap, VecDeque};

use resp::Value;
use serde::Serialize;
use topology::{Failure, items};

use super::tally::show;
use super::{Asker, locate};
use crate::console::unix_ms;

/// Per database of a master.
const QUEUES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 512;
const GROWTH_WINDOW_MS: i64 = 60_000;
/// Separates the parts of a Celery binding, and a queue from its priority.
const KOMBU_SEPARATOR: &[u8] = b"\x06\x16";
const KOMBU_BINDING: &[u8] = b"_kombu.binding.";
/// Tried at once, because a scan of a large database takes long to reach them.
const WELL_KNOWN: [&[u8]; 3] = [b"_kombu.binding.celery", b"rq:queues", b"queues"];
const PATTERNS: [&str; 3] = ["*bull*:meta", "*_kombu.binding.*", "*queues"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum Library {
    #[serde(rename = "BullMQ")]
    Bull,
    Celery,
    #[serde(rename = "RQ")]
    Rq,
    Sidekiq,
}

impl Library {
    /// The library that registers queues in this key.
    fn of(key: &[u8]) -> Option<Library> {
        let is_bull = key.starts_with(b"bull:") || key.starts_with(b"{bull");
        match key.strip_prefix(KOMBU_BINDING) {
            // These carry Celery's own events and control messages.
            Some(exchange) if exchange == b"celeryev" || exchange.ends_with(b".pidbox") => None,
            Some(_) => Some(Library::Celery),
            None if key == b"rq:queues" => Some(Library::Rq),
            None if key == b"queues" => Some(Library::Sidekiq),
            None => (is_bull && key.ends_with(b":meta")).then_some(Library::Bull),
        }
    }

    /// The key of the queue that a member of the registering set stands for.
    fn queue_key(self, member: &[u8]) -> Vec<u8> {
        match self {
            Library::Celery => {
                let last = member.windows(2).rposition(|pair| pair == KOMBU_SEPARATOR);
                member[last.map_or(0, |at| at + 2)..].to_vec()
            }
            Library::Sidekiq => [b"queue:", member].concat(),
            Library::Rq | Library::Bull => member.to_vec(),
        }
    }

    /// The commands and key suffixes whose lengths add up to the waiting jobs.
    fn parts(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Library::Celery => {
                &[("LLEN", ""), ("LLEN", "\x06\x163"), ("LLEN", "\x06\x166"), ("LLEN", "\x06\x169")]
            }
            Library::Bull => &[("LLEN", ":wait"), ("LLEN", ":paused"), ("ZCARD", ":prioritized")],
            Library::Rq | Library::Sidekiq => &[("LLEN", "")],
        }
    }

    fn name(self, key: &[u8]) -> &[u8] {
        let start: &[u8] = match self {
            Library::Bull => b"bull:",
            Library::Celery => b"",
            Library::Rq => b"rq:queue:",
            Library::Sidekiq => b"queue:",
        };
        key.strip_prefix(start).unwrap_or(key)
    }
}

#[derive(Default)]
struct Queue {
    is_seen_in_pass: bool,
    /// Times and depths, oldest first.
    depths: VecDeque<(i64, i64)>,
}

#[derive(Default)]
pub struct Queues {
    /// By stored key.
    known: BTreeMap<(Library, Vec<u8>), Queue>,
    /// A second scan, which only matches names: the index in [`PATTERNS`], and its cursor.
    ahead: (usize, u64),
    pub read_at: i64,
}

#[derive(Serialize)]
pub struct QueueView {
    library: Library,
    name: String,
    db: u32,
    node: String,
    depth: i64,
    /// Jobs per second over the last minute; `None` until there are two readings.
    growth: Option<f64>,
    depths: Vec<i64>,
}

impl Queues {
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Notes the queues that any of these keys registers.
    pub fn find<'a>(
        &mut self,
        asker: &mut Asker<'_>,
        is_cluster: bool,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), Failure> {
        let mut sets = Vec::new();
        for stored in keys {
            let (_, key) = locate(0, is_cluster, stored);
            match Library::of(key) {
                Some(Library::Bull) => {
                    self.add(Library::Bull, &stored[..stored.len() - ":meta".len()])
                }
                Some(library) => sets.push((library, stored, &stored[..stored.len() - key.len()])),
                None => {}
            }
        }
        sets.truncate(QUEUES_MAX);
        let count = QUEUES_MAX.to_string();
        let commands: Vec<_> = sets
            .iter()
            .map(|(_, key, _)| vec![&b"SRANDMEMBER"[..], key, count.as_bytes()])
            .collect();
        for ((library, _, database), members) in sets.iter().zip(asker.all(&commands)?) {
            for member in items(&members).iter().filter_map(Value::as_bytes) {
                self.add(*library, &[database, &library.queue_key(member)[..]].concat());
            }
        }
        Ok(())
    }

    fn add(&mut self, library: Library, stored: &[u8]) {
        let key = (library, stored.to_vec());
        let has_room = self.known.len() < QUEUES_MAX || self.known.contains_key(&key);
        if has_room && stored.len() <= NAME_BYTES_MAX {
            self.known.entry(key).or_default().is_seen_in_pass = true;
        }
    }

    /// Searches ahead of the main scan, which has to measure every key.
    pub fn look_ahead(
        &mut self,
        asker: &mut Asker<'_>,
        is_cluster: bool,
        is_first: bool,
    ) -> Result<(), Failure> {
        if is_first && !is_cluster {
            self.find(asker, is_cluster, WELL_KNOWN.into_iter())?;
        }
        let (index, cursor) = &mut self.ahead;
        let Some(pattern) = PATTERNS.get(*index) else { return Ok(()) };
        let names = asker.scan(cursor, &["MATCH", pattern, "COUNT", "2500"])?;
        *index += usize::from(*cursor == 0);
        self.find(asker, is_cluster, names.iter().map(Vec::as_slice))
    }

    /// Drops the queues that a whole pass has not found.
    pub fn end_pass(&mut self) {
        self.known.retain(|_, queue| std::mem::take(&mut queue.is_seen_in_pass));
    }

    /// Drops a queue that cannot be read, as for lack of permission. The next pass finds it again.
    pub fn read_depths(&mut self, asker: &mut Asker<'_>) -> Result<(), Failure> {
        let parts = self.known.keys().flat_map(|(library, key)| {
            let parts = library.parts().iter();
            parts.map(move |(command, suffix)| {
                (command.as_bytes(), [key, suffix.as_bytes()].concat())
            })
        });
        let parts: Vec<_> = parts.collect();
        let commands: Vec<_> = parts.iter().map(|(command, key)| vec![*command, key]).collect();
        let mut replies = asker.all(&commands)?.into_iter();
        let now = unix_ms();
        self.read_at = now;
        self.known.retain(|(library, _), queue| {
            let lengths: Vec<_> =
                replies.by_ref().take(library.parts().len()).map(|it| it.as_i64()).collect();
            let depth =
                lengths.iter().flatten().fold(0, |sum: i64, length| sum.saturating_add(*length));
            queue.depths.retain(|(time, _)| (now - GROWTH_WINDOW_MS..now).contains(time));
            queue.depths.push_back((now, depth));
            lengths[0].is_some()
        });
        Ok(())
    }

    pub fn views(&self, node: &str, db: u32, is_cluster: bool) -> impl Iterator<Item = QueueView> {
        self.known.iter().filter_map(move |((library, stored), queue)| {
            let ((then, before), (now, depth)) = (*queue.depths.front()?, *queue.depths.back()?);
            let (db, key) = locate(db, is_cluster, stored);
            Some(QueueView {
                library: *library,
                name: show(library.name(key)),
                db,
                node: node.into(),
                depth,
                growth: (now > then)
                    .then(|| (depth as f64 - before as f64) * 1000.0 / (now - then) as f64),
                depths: queue.depths.iter().map(|(_, depth)| *depth).collect(),
            })
        })
    }
}
