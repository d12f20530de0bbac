//! How the libraries name their keys.

use serde::Serialize;

use crate::{Ask, Key};

pub(crate) const KOMBU_BINDING: &[u8] = b"_kombu.binding.";
/// Kombu clamps a message's priority to this.
const KOMBU_PRIORITY_MAX: u8 = 9;
/// Begins the key of each of RQ's queues.
pub(crate) const RQ_QUEUE: &[u8] = b"rq:queue:";
/// Matches the lists in which Celery's workers answer `inspect` and `control`.
pub const REPLY_LIST_PATTERN: &str = "*.reply.celery.pidbox*";
/// Matches the lists in which a monitor, such as Flower, gets Celery's events.
pub const EVENT_LIST_PATTERN: &str = "*celeryev.*";

/// Whose queue it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Library {
    /// BullMQ.
    #[serde(rename = "BullMQ")]
    Bull,
    /// Celery, or another user of Kombu.
    Celery,
    /// RQ.
    #[serde(rename = "RQ")]
    Rq,
    /// Sidekiq.
    Sidekiq,
    /// A consumer group of a stream.
    Stream,
    /// A list or sorted set that `queue-keys` names.
    Other,
}

impl Library {
    /// All of them.
    pub const ALL: [Library; 6] = {
        use Library::*;
        [Bull, Celery, Rq, Sidekiq, Stream, Other]
    };

    /// Its name in a sentence.
    pub fn title(self) -> &'static str {
        match self {
            Library::Bull => "BullMQ",
            Library::Celery => "Celery",
            Library::Rq => "RQ",
            Library::Sidekiq => "Sidekiq",
            Library::Stream => "stream",
            Library::Other => "other",
        }
    }
}

/// One queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Queue {
    /// Whose it is.
    pub library: Library,
    /// Its main key. With BullMQ, what its keys begin with.
    pub key: Key,
    /// A stream's group, what Celery puts between the key and a priority, or RQ's prefix if the user has chosen one. Otherwise empty.
    pub(crate) detail: Vec<u8>,
    /// The bytes of `key` that name a router's database.
    pub(crate) prefix: usize,
}

impl Queue {
    /// The database that its clients select.
    pub fn db(&self) -> u32 {
        self.key.db + u32::from(keyspace::split_numbered(&self.key.name[..self.prefix]).0)
    }

    /// What its library calls it.
    pub fn name(&self) -> &[u8] {
        let start: &[u8] = match self.library {
            Library::Bull => b"bull:",
            Library::Rq => RQ_QUEUE,
            Library::Sidekiq => b"queue:",
            Library::Celery | Library::Stream | Library::Other => b"",
        };
        let key = self.plain(&self.key);
        key.strip_prefix(start).unwrap_or(key)
    }

    /// One of its keys, as its clients name it.
    pub fn plain<'a>(&self, key: &'a Key) -> &'a [u8] {
        &key.name[self.prefix..]
    }

    /// The consumer group, if it is one.
    pub fn group(&self) -> Option<&[u8]> {
        (self.library == Library::Stream).then_some(&self.detail)
    }

    /// A label that does not show the name. It is the same on every node, in every shape and in every release.
    pub fn id(&self) -> String {
        let (key, group) = (self.plain(&self.key), self.group().unwrap_or_default());
        let head = format!("{} {} {} ", self.library.title(), self.db(), key.len());
        stdx::password_hash(&[head.as_bytes(), key, group].concat())[..12].to_owned()
    }

    /// The keys that hold its waiting jobs, each with the question for its length. The first is the main one.
    pub fn parts(&self) -> Vec<(Key, Ask)> {
        let part = |suffix: &[u8], ask| (self.key.sibling(&[&self.key.name, suffix]), ask);
        match self.library {
            Library::Celery if !self.detail.is_empty() => {
                let steps = (1..=KOMBU_PRIORITY_MAX)
                    .map(|step| [&self.detail[..], &[b'0' + step]].concat());
                [Vec::new()].into_iter().chain(steps).map(|it| part(&it, Ask::ListLength)).collect()
            }
            Library::Bull => vec![
                part(b":wait", Ask::ListLength),
                part(b":paused", Ask::ListLength),
                part(b":prioritized", Ask::SortedSetLength),
            ],
            Library::Celery | Library::Rq | Library::Sidekiq => vec![part(b"", Ask::ListLength)],
            Library::Stream => vec![part(b"", Ask::Groups)],
            Library::Other => vec![part(b"", Ask::ListLength), part(b"", Ask::SortedSetLength)],
        }
    }

    /// The keys on which its idle workers block. Each worker blocks on one of them.
    pub(crate) fn awaited(&self) -> Vec<Key> {
        // Before version 5, BullMQ had no marker.
        let suffixes: &[&[u8]] =
            if self.library == Library::Bull { &[b":marker", b":wait"] } else { &[b""] };
        suffixes.iter().map(|suffix| self.key.sibling(&[&self.key.name, suffix])).collect()
    }
}

/// What a key's name says of queues.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Sign<'a> {
    /// A set of Celery's bindings, with its `global_keyprefix` and its exchange.
    Bindings(&'a [u8], &'a [u8]),
    /// A set of the keys of RQ's queues.
    RqQueues,
    /// The same under this prefix of the user's choice, or any other key that ends in `:queues`.
    Queues(&'a [u8]),
    /// A set of the names of Sidekiq's queues.
    SidekiqQueues,
    /// The settings of a BullMQ queue whose keys begin with this.
    BullMeta(&'a [u8]),
    /// The same under a prefix of the user's choice, or any other key that ends in `:meta`.
    Meta(&'a [u8]),
}

/// The registering keys of a library with default settings.
pub(crate) const WELL_KNOWN: [&[u8]; 3] = [b"_kombu.binding.celery", b"rq:queues", b"queues"];

pub(crate) fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

pub(crate) fn sign(key: &[u8]) -> Option<Sign<'_>> {
    if let Some(at) = find(key, KOMBU_BINDING) {
        // These carry Celery's own events and control messages.
        let exchange = &key[at + KOMBU_BINDING.len()..];
        let is_control = exchange == b"celeryev" || exchange.ends_with(b".pidbox");
        return (!is_control).then_some(Sign::Bindings(&key[..at], exchange));
    }
    match key.strip_suffix(b":meta") {
        Some(start) if key.starts_with(b"bull:") || key.starts_with(b"{bull") => {
            Some(Sign::BullMeta(start))
        }
        Some(start) => Some(Sign::Meta(start)),
        None if key == b"rq:queues" => Some(Sign::RqQueues),
        None if key == b"queues" => Some(Sign::SidekiqQueues),
        None => key.strip_suffix(b":queues").map(Sign::Queues),
    }
}

/// The keys that would register a queue on whose key a worker blocks.
pub(crate) fn registers_of(awaited: &[u8]) -> Vec<Vec<u8>> {
    match awaited.strip_suffix(b":marker").or_else(|| awaited.strip_suffix(b":wait")) {
        Some(start) => vec![[start, b":meta"].concat()],
        None => {
            let of_rq = find(awaited, b":queue:").map(|at| [&awaited[..at], b":queues"].concat());
            of_rq.into_iter().chain([[KOMBU_BINDING, awaited].concat()]).collect()
        }
    }
}

/// The library that has written a key, if the name leaves no doubt. That includes results and statistics.
pub fn written_by(key: &[u8]) -> Option<Library> {
    let is_celerys = key.starts_with(KOMBU_BINDING) || key.starts_with(b"celery-task-meta-");
    match (key, sign(key)) {
        (b"celery", _) => Some(Library::Celery),
        (b"queue:default" | b"stat:processed", _) => Some(Library::Sidekiq),
        (_, Some(Sign::RqQueues)) => Some(Library::Rq),
        (_, Some(Sign::BullMeta(_))) if key.starts_with(b"bull:") => Some(Library::Bull),
        _ => is_celerys.then_some(Library::Celery),
    }
}

/// Whether a key is one of the lists that [`REPLY_LIST_PATTERN`] or [`EVENT_LIST_PATTERN`] stands for.
pub fn is_list_of(pattern: &str, key: &[u8]) -> bool {
    stdx::glob_match(pattern.as_bytes(), key, false) && find(key, KOMBU_BINDING).is_none()
}

/// For fuzzing: reads `input` as a key's name, as a binding and as a job.
#[doc(hidden)]
pub fn fuzz(input: &[u8]) {
    _ = (
        sign(input),
        written_by(input),
        is_list_of(REPLY_LIST_PATTERN, input),
        registers_of(input),
    );
    crate::binding::fuzz(input);
    crate::measure::fuzz(input);
}
