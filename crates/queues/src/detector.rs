//! The queues that are known, and how keys become known as queues.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::{self, Sign};
use crate::{Answer, Ask, Key, Kind, Library, Queue, Store, binding};

/// The queues of one library that a detector keeps.
pub const QUEUES_MAX: usize = 200;
/// The members of one registering set that are read.
const MEMBERS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 512;
/// Nothing registers a queue that `queue-keys` names. It stays known for this long after it was last seen or awaited.
const OTHER_KEPT_MS: i64 = 24 * 3600 * 1000;

/// A client that is blocked on a key, to take something from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter {
    /// The key.
    pub key: Key,
    /// The group, if it waits with XREADGROUP.
    pub group: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Default)]
struct Seen {
    is_in_pass: bool,
    /// The last pass has not found it.
    is_missed: bool,
    /// It had jobs at some time when its library was over the limit.
    was_used: bool,
    /// The end of the last pass that found it, in the caller's milliseconds.
    at: i64,
}

/// Collects queues from passes over the keys. Whatever a whole pass has not found is dropped, unless it can fill again unregistered.
#[derive(Default)]
pub struct Detector {
    /// Database 0 holds the router's numbered databases.
    is_cluster: bool,
    /// The globs of `queue-keys`.
    patterns: Vec<Vec<u8>>,
    known: BTreeMap<Library, BTreeMap<Queue, Seen>>,
    /// The libraries with too many queues, in the last pass and in this one.
    overfull: [BTreeSet<Library>; 2],
}

impl Detector {
    /// Knows no queue yet.
    pub fn new(is_cluster: bool) -> Detector {
        Detector { is_cluster, ..Detector::default() }
    }

    /// Takes the globs of `queue-keys`, and drops the queues that they no longer name.
    pub fn set_patterns(&mut self, patterns: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        self.patterns = patterns.into_iter().map(|it| it.as_ref().to_vec()).collect();
        if let Some(mut others) = self.known.remove(&Library::Other) {
            others.retain(|queue, _| self.is_named(queue.name()));
            self.known.insert(Library::Other, others);
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    /// The known queues, by library and name.
    pub fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.known.values().flat_map(BTreeMap::keys)
    }

    /// Drops the other queues until they are found again.
    pub fn retain(&mut self, keeps: impl Fn(&Queue) -> bool) {
        self.known.values_mut().for_each(|queues| queues.retain(|queue, _| keeps(queue)));
    }

    /// Whether the library has more queues than [`QUEUES_MAX`].
    pub fn is_overfull(&self, library: Library) -> bool {
        self.overfull.iter().any(|libraries| libraries.contains(&library))
    }

    /// Whether [`Detector::see`] has any use for a key. It saves copying the names of the others.
    pub fn wants(&self, db: u32, stored: &[u8], kind: Kind) -> bool {
        let name = self.split(db, stored).1;
        kind == Kind::Stream || names::sign(name).is_some() || self.is_named(name)
    }

    /// Notes the queues that these keys are or register. The keys need not exist.
    pub fn see<S: Store>(&mut self, store: &mut S, keys: &[(Key, Kind)]) -> Result<(), S::Error> {
        let mut questions = Vec::new();
        for (key, kind) in keys {
            let name = self.split(key.db, &key.name).1;
            let mut ask = |ask| questions.push((key.clone(), ask));
            match names::sign(name) {
                _ if *kind == Kind::Stream => ask(Ask::Groups),
                Some(Sign::BullMeta(_)) => self.add_bull(key),
                Some(Sign::Meta(_)) => ask(Ask::Field("opts.maxLenEvents")),
                Some(_) => ask(Ask::Members(MEMBERS_MAX)),
                None => {}
            }
            if *kind != Kind::Stream && self.is_named(name) {
                [Ask::ListLength, Ask::SortedSetLength].into_iter().for_each(ask);
            }
        }
        let mut unclear = Vec::new();
        for ((key, _), answer) in questions.iter().zip(store.answer(&questions)?) {
            match answer {
                Answer::Groups(groups) => {
                    groups
                        .into_iter()
                        .for_each(|it| self.add(Library::Stream, key.clone(), it.name));
                }
                Answer::Texts(members) => {
                    members.iter().for_each(|it| self.add_member(key, it, &mut unclear));
                }
                Answer::Text(_) => self.add_bull(key),
                Answer::Count(1..) => self.add(Library::Other, key.clone(), Vec::new()),
                _ => {}
            }
        }
        self.add_by_keys(store, &unclear)?;
        Library::ALL.into_iter().try_for_each(|library| self.trim(store, library))
    }

    /// Each entry has the queues that one binding may mean. If only one of them has jobs, that is the queue. If several have,
    /// each key with jobs is a queue of its own name.
    fn add_by_keys<S: Store>(&mut self, store: &mut S, all: &[Vec<Queue>]) -> Result<(), S::Error> {
        let questions = Vec::from_iter(all.iter().flatten().flat_map(Queue::parts));
        let answers = questions.iter().zip(store.answer(&questions)?);
        let filled = answers.filter(|(_, it)| it.count() > Some(0)).map(|((key, _), _)| key);
        let filled = BTreeSet::from_iter(filled);
        let filled_parts = |queue: &Queue| {
            queue.parts().into_iter().map(|(key, _)| key).filter(|key| filled.contains(key))
        };
        for queues in all {
            match Vec::from_iter(queues.iter().filter(|it| filled_parts(it).next().is_some()))[..] {
                [only] => self.add(Library::Celery, only.key.clone(), only.detail.clone()),
                _ => (queues.iter().flat_map(filled_parts))
                    .for_each(|key| self.add(Library::Celery, key, Vec::new())),
            }
        }
        Ok(())
    }

    /// Applies [`QUEUES_MAX`]. Queues with jobs stay first, then those that are still registered, then those that have had jobs.
    /// The name decides the rest, so that a master and its replicas keep the same queues.
    fn trim<S: Store>(&mut self, store: &mut S, library: Library) -> Result<(), S::Error> {
        let Some(queues) = self.known.get_mut(&library).filter(|it| it.len() > QUEUES_MAX) else {
            return Ok(());
        };
        // The groups of one stream share their question.
        let mut questions = Vec::from_iter(queues.keys().flat_map(Queue::parts));
        questions.dedup();
        let mut filled = BTreeSet::new();
        for ((key, _), answer) in questions.iter().zip(store.answer(&questions)?) {
            match answer {
                Answer::Count(1..) => _ = filled.insert((key.clone(), None)),
                Answer::Groups(groups) => {
                    let behind = groups.into_iter().filter(|it| it.lag != Some(0));
                    filled.extend(behind.map(|it| (key.clone(), Some(it.name))));
                }
                _ => {}
            }
        }
        let mut ranked = Vec::new();
        for (queue, mut seen) in std::mem::take(queues) {
            let is_filled = |(key, _)| filled.contains(&(key, queue.group().map(Vec::from)));
            let has_jobs = queue.parts().into_iter().any(is_filled);
            seen.was_used |= has_jobs;
            ranked.push((has_jobs, queue, seen));
        }
        ranked.sort_by_key(|(has_jobs, _, seen)| (!has_jobs, seen.is_missed, !seen.was_used));
        if ranked.drain(QUEUES_MAX..).any(|(has_jobs, _, seen)| has_jobs || !seen.is_missed) {
            self.overfull[1].insert(library);
        }
        queues.extend(ranked.into_iter().map(|(_, queue, seen)| (queue, seen)));
        Ok(())
    }

    /// Finds the queues with default names at once, because a pass over a large database takes long to reach them.
    /// Each key's name is empty, or the prefix of a router's database.
    pub fn see_well_known<S: Store>(
        &mut self,
        store: &mut S,
        databases: &[Key],
    ) -> Result<(), S::Error> {
        let keys = databases.iter().flat_map(|database| {
            names::WELL_KNOWN.map(|name| (database.sibling(&[&database.name, name]), Kind::Unknown))
        });
        self.see(store, &keys.collect::<Vec<_>>())
    }

    /// Likewise for the queues that workers wait for.
    pub fn see_waiters<'a, S: Store>(
        &mut self,
        store: &mut S,
        waiters: impl Iterator<Item = &'a Waiter>,
    ) -> Result<(), S::Error> {
        let (mut keys, mut metas) = (Vec::new(), Vec::new());
        for Waiter { key, group } in waiters.take(Library::ALL.len() * QUEUES_MAX) {
            let (prefix, name) = self.split(key.db, &key.name);
            if group.is_some() {
                keys.push((key.clone(), Kind::Stream));
                continue;
            }
            if self.is_named(name) {
                self.add(Library::Other, key.clone(), Vec::new());
            }
            if name.starts_with(names::RQ_QUEUE) {
                self.add(Library::Rq, key.clone(), Vec::new());
            }
            for register in names::registers_of(name) {
                let stored = key.sibling(&[prefix, &register]);
                // `see` takes a key with BullMQ's default name for proof, which a guessed name is not.
                match names::sign(&register) {
                    Some(Sign::BullMeta(_)) => {
                        metas.push((stored, Ask::Field("opts.maxLenEvents")))
                    }
                    _ => keys.push((stored, Kind::Unknown)),
                }
            }
        }
        let found = metas.iter().zip(store.answer(&metas)?).filter(|(_, it)| it.text().is_some());
        found.for_each(|((key, _), _)| self.add_bull(key));
        self.see(store, &keys)
    }

    /// Every key has been shown since the last call. `now` is in milliseconds of any steady clock.
    pub fn end_pass(&mut self, now: i64) {
        for (library, queues) in &mut self.known {
            queues.retain(|_, seen| {
                let was_found = std::mem::take(&mut seen.is_in_pass);
                if was_found {
                    seen.at = now;
                }
                seen.is_missed = !was_found;
                match library {
                    // After a flush, a running producer does not bind its queues again.
                    Library::Celery => true,
                    Library::Other => now - seen.at < OTHER_KEPT_MS,
                    _ => was_found,
                }
            });
        }
        self.overfull = [std::mem::take(&mut self.overfull[1]), BTreeSet::new()];
    }

    /// The prefix of a router's database, and the name that clients use.
    fn split<'a>(&self, db: u32, stored: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        let name =
            if self.is_cluster && db == 0 { keyspace::split_numbered(stored).1 } else { stored };
        stored.split_at(stored.len() - name.len())
    }

    fn is_named(&self, name: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| stdx::glob_match(pattern, name, false))
    }

    fn add_bull(&mut self, meta: &Key) {
        let (prefix, name) = self.split(meta.db, &meta.name);
        if let Some(Sign::BullMeta(start) | Sign::Meta(start)) = names::sign(name) {
            self.add(Library::Bull, meta.sibling(&[prefix, start]), Vec::new());
        }
    }

    /// A binding that can be read in several ways goes to `unclear`.
    fn add_member(&mut self, set: &Key, member: &[u8], unclear: &mut Vec<Vec<Queue>>) {
        let (prefix, name) = self.split(set.db, &set.name);
        match names::sign(name) {
            Some(Sign::Bindings(..)) if member.len() > 3 * NAME_BYTES_MAX => {
                self.overfull[1].insert(Library::Celery);
            }
            Some(Sign::Bindings(start, exchange)) => {
                let queue = |it: binding::Split| Queue {
                    library: Library::Celery,
                    key: set.sibling(&[prefix, start, it.queue]),
                    detail: it.separator.to_vec(),
                    prefix: prefix.len(),
                };
                let queues =
                    Vec::from_iter(binding::splits(member, exchange).into_iter().map(queue));
                match <[Queue; 1]>::try_from(queues) {
                    Ok([Queue { library, key, detail, .. }]) => self.add(library, key, detail),
                    Err(queues) => unclear.push(queues),
                }
            }
            Some(Sign::RqQueues) => {
                self.add(Library::Rq, set.sibling(&[prefix, member]), Vec::new())
            }
            Some(Sign::Queues(start)) if member.starts_with(&[start, b":queue:"].concat()) => {
                self.add(Library::Rq, set.sibling(&[prefix, member]), start.to_vec());
            }
            Some(Sign::SidekiqQueues) => {
                self.add(Library::Sidekiq, set.sibling(&[prefix, b"queue:", member]), Vec::new());
            }
            _ => {}
        }
    }

    fn add(&mut self, library: Library, key: Key, detail: Vec<u8>) {
        if key.name.len() + detail.len() > NAME_BYTES_MAX {
            self.overfull[1].insert(library);
            return;
        }
        let prefix = self.split(key.db, &key.name).0.len();
        let queues = self.known.entry(library).or_default();
        let queue = Queue { library, key, detail, prefix };
        if library == Library::Celery {
            // A new separator replaces the old one.
            let with = |detail| Queue { detail, ..queue.clone() };
            let same_key = with(Vec::new())..with(vec![u8::MAX]);
            queues.extract_if(same_key, |known, seen| seen.is_missed && *known != queue).count();
        }
        let seen = queues.entry(queue).or_default();
        (seen.is_in_pass, seen.is_missed) = (true, false);
    }
}
