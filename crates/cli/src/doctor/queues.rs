//! Finds job queues that a node may evict, and lists that Celery has left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::plural;

use queues::remote::{Connection, Pass, Refused, Remote};
use queues::{Detector, EVENT_LIST_PATTERN, Library, REPLY_LIST_PATTERN};
use resp::Value;
use topology::{Address, Failure, Link, items, text};

use super::facts::{Finding, Grade, NodeFacts};

const STEP_KEYS: usize = 1000;
/// A list of replies or events that is in use is empty again long before this.
const REPLY_WAIT: Duration = Duration::from_millis(500);
/// Per database, so many of them are looked at again.
const REPLIES_CHECKED: usize = 100;

/// What one node's keys show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueFacts {
    /// By evictable database and library. It is a risk if a default name proves that the keys are the library's.
    evictable: BTreeMap<(u32, Library), Grade>,
    /// The number of orphaned lists, by database and pattern.
    orphans: BTreeMap<(u32, &'static str), usize>,
}

struct Asker<'a>(&'a mut Link);

impl Connection for Asker<'_> {
    type Error = Failure;

    fn all(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Value>, Failure> {
        self.0.pipeline(commands)
    }

    fn check(reply: Value) -> Result<Value, Failure> {
        Failure::check(reply)
    }
}

/// Which of a node's databases may lose keys at `maxmemory`.
fn evicts(node: &NodeFacts, db: u32) -> bool {
    // With `eviction-databases`, the usual field speaks of this connection's database alone.
    let policy = [node.field("eviction_policy"), node.field("maxmemory_policy")];
    let listed = node.field("eviction_databases");
    policy.iter().find(|name| !name.is_empty()).is_some_and(|name| *name != "noeviction")
        && !matches!(node.field("maxmemory"), "" | "0")
        && (listed.is_empty() || listed.split(',').any(|n| n.parse() == Ok(db)))
}

/// Reads about `keys_max` key names of each database; 0 reads all.
pub fn inspect(link: &mut Link, node: &NodeFacts, keys_max: u64) -> QueueFacts {
    let mut facts = QueueFacts::default();
    let is_cluster = node.field("cluster_enabled") == "1";
    let has_limit = !matches!(node.field("maxmemory"), "" | "0");
    let steps = if keys_max == 0 { u64::MAX } else { keys_max.div_ceil(STEP_KEYS as u64) };
    if node.info.has(topology::spread::INFO_FIELD) {
        _ = link.require(&topology::spread::WALK_EVERYTHING);
    }
    for db in node.info.0.0.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok()) {
        let search = Search { node, db, is_cluster, steps };
        let may_evict = evicts(node, db) || (is_cluster && db == 0 && has_limit);
        if (may_evict || node.is_master()) && link.require(&["SELECT", &db.to_string()]).is_ok() {
            // A user who may not scan gets the other findings.
            if may_evict {
                _ = search.evictable(&mut Asker(link), &mut facts);
            }
            if node.is_master() {
                _ = search.orphans(&mut Asker(link), &mut facts);
            }
        }
    }
    facts
}

/// A search of the selected database.
struct Search<'a> {
    node: &'a NodeFacts,
    db: u32,
    is_cluster: bool,
    steps: u64,
}

impl Search<'_> {
    /// A stored key's database and name, as clients see them.
    fn locate<'k>(&self, stored: &'k [u8]) -> (u32, &'k [u8]) {
        let has_numbered = self.is_cluster && self.db == 0;
        let (number, key) =
            if has_numbered { keyspace::split_numbered(stored) } else { (0, stored) };
        (self.db + u32::from(number), key)
    }

    fn evictable(&self, asker: &mut Asker<'_>, facts: &mut QueueFacts) -> Result<(), Failure> {
        let (mut detector, mut pass) = (Detector::new(self.is_cluster), Pass::new(self.db));
        let patterns = asker.0.client.call(&["CONFIG", "GET", "queue-keys"])?;
        detector
            .set_patterns(items(&patterns).get(1).map(text).unwrap_or_default().split_whitespace());
        let mut store = Remote { connection: asker, refused: &mut Refused::default() };
        let mut note = |db, library, grade: Grade| {
            if evicts(self.node, db) {
                let known = facts.evictable.entry((db, library)).or_insert(grade);
                *known = grade.max(*known);
            }
        };
        for _ in 0..self.steps {
            for stored in pass.step(&mut detector, &mut store, STEP_KEYS)? {
                let (db, key) = self.locate(&stored);
                queues::written_by(key)
                    .into_iter()
                    .for_each(|library| note(db, library, Grade::Risk));
            }
            if pass.has_ended() {
                break;
            }
        }
        detector.queues().for_each(|queue| note(queue.db(), queue.library, Grade::Advice));
        Ok(())
    }

    fn orphans(&self, asker: &mut Asker<'_>, facts: &mut QueueFacts) -> Result<(), Failure> {
        let (mut cursor, mut found) = (0, BTreeMap::<_, BTreeSet<Vec<u8>>>::new());
        for _ in 0..self.steps {
            let names = asker
                .scan(&mut cursor, &["MATCH", "*celery[.e]*", "COUNT", &STEP_KEYS.to_string()])?;
            for stored in names {
                let patterns = [REPLY_LIST_PATTERN, EVENT_LIST_PATTERN];
                if let Some(pattern) = patterns.iter().find(|it| queues::is_list_of(it, &stored)) {
                    found.entry((self.locate(&stored).0, *pattern)).or_default().insert(stored);
                }
            }
            if cursor == 0 {
                break;
            }
        }
        if !found.is_empty() {
            std::thread::sleep(REPLY_WAIT);
        }
        for (place, names) in found {
            let commands = names.iter().take(REPLIES_CHECKED).map(|name| vec![&b"PTTL"[..], name]);
            let ttls = asker.all(&commands.collect::<Vec<_>>())?;
            let lasting = ttls.iter().filter(|ttl| ttl.as_i64() == Some(-1)).count();
            if lasting > 0 {
                facts.orphans.insert(place, names.len() - (ttls.len() - lasting));
            }
        }
        Ok(())
    }
}

impl QueueFacts {
    /// The findings for the node at `addr`.
    pub fn findings(&self, addr: &Address) -> Vec<Finding> {
        let evictable = self.evictable.iter().map(|((db, library), &grade)| Finding {
            grade,
            text: format!(
                "The node at {addr} has {} keys in database {db}, where they may be evicted at maxmemory: jobs or \
                 their results would be lost. Keep the cache in another database, and list only that one in Redoubt's \
                 `eviction-databases`; or set `maxmemory-policy noeviction`.",
                if *library == Library::Other { "queue" } else { library.title() }
            ),
        });
        let orphans = self.orphans.iter().map(|(&(db, pattern), &count)| {
            let (noun, cause) = match pattern {
                REPLY_LIST_PATTERN => (
                    "orphaned Celery reply list",
                    "A `celery inspect` or `celery control` that is killed, as by a probe's timeout, leaves one, and it never \
                     expires. Give the probe more time, and delete the lists",
                ),
                _ => (
                    "orphaned Celery event list",
                    "A monitor such as Flower that is killed leaves one, and it grows with every event. Delete the lists and \
                     their bindings",
                ),
            };
            let text = format!(
                "The node at {addr} has {} ({pattern}) in database {db}. {cause}: see \"Orphaned lists\" in the manual's page \
                 on job queues.",
                plural(count, noun)
            );
            Finding { grade: Grade::Advice, text }
        });
        evictable.chain(orphans).collect()
    }
}
