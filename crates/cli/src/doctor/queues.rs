//! Finds job queues in databases whose keys a master may evict, or a replica once it is promoted.

use std::collections::BTreeSet;

use resp::Value;
use topology::{Address, Failure, Link, text};

use super::facts::{Finding, Grade, NodeFacts};

/// The library that has written a key, by its default names.
fn library(key: &[u8]) -> Option<&'static str> {
    let has = |prefix: &str| key.starts_with(prefix.as_bytes());
    Some(match key {
        _ if has("_kombu.binding.") || has("celery-task-meta-") || key == b"celery" => "Celery",
        _ if has("bull:") && key.ends_with(b":meta") => "BullMQ",
        b"rq:queues" => "RQ",
        b"queue:default" | b"stat:processed" => "Sidekiq",
        _ => return None,
    })
}

/// The evictable databases that hold queues, each with the library.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvictableQueues(BTreeSet<(u32, &'static str)>);

/// Reads about `keys_max` key names of each evictable database; 0 reads all.
pub fn inspect(link: &mut Link, node: &NodeFacts, keys_max: u64) -> EvictableQueues {
    let mut found = EvictableQueues::default();
    // With `eviction-databases`, the usual field speaks of this connection's database alone.
    let policy = [node.field("eviction_policy"), node.field("maxmemory_policy")];
    let evicts =
        policy.iter().find(|name| !name.is_empty()).is_some_and(|name| *name != "noeviction");
    if !evicts || matches!(node.field("maxmemory"), "" | "0") {
        return found;
    }
    let listed = node.field("eviction_databases");
    let is_evictable =
        |db: u32| listed.is_empty() || listed.split(',').any(|n| n.parse() == Ok(db));
    let is_cluster = node.field("cluster_enabled") == "1";
    if node.info.has(topology::spread::INFO_FIELD) {
        _ = link.require(&topology::spread::WALK_EVERYTHING);
    }
    for db in node.info.0.0.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok()) {
        let has_numbered = is_cluster && db == 0;
        if has_numbered || is_evictable(db) {
            // A user who may not scan gets the other findings.
            _ = scan(link, db, keys_max, |key| {
                let (number, key) =
                    if has_numbered { keyspace::split_numbered(key) } else { (0, key) };
                let db = db + u32::from(number);
                found.0.extend(library(key).filter(|_| is_evictable(db)).map(|name| (db, name)));
            });
        }
    }
    found
}

fn scan(
    link: &mut Link,
    db: u32,
    keys_max: u64,
    mut see: impl FnMut(&[u8]),
) -> Result<(), Failure> {
    link.require(&["SELECT", &db.to_string()])?;
    let (mut cursor, mut seen) = ("0".to_owned(), 0);
    loop {
        let page = link.require(&["SCAN", &cursor, "COUNT", "1000"])?;
        let Some([next, keys]) = page.as_array() else { return Ok(()) };
        let keys = keys.as_array().unwrap_or_default();
        keys.iter().filter_map(Value::as_bytes).for_each(&mut see);
        (cursor, seen) = (text(next), seen + keys.len() as u64);
        if cursor == "0" || (1..=seen).contains(&keys_max) {
            return Ok(());
        }
    }
}

impl EvictableQueues {
    /// The findings for the node at `addr`.
    pub fn findings(&self, addr: &Address) -> Vec<Finding> {
        let finding = |(db, library): &(u32, &str)| Finding {
            grade: Grade::Risk,
            text: format!(
                "The node at {addr} has {library} keys in database {db}, where they may be evicted at maxmemory: jobs or \
                 their results would be lost. Keep the cache in another database, and list only that one in Redoubt's \
                 `eviction-databases`; or set `maxmemory-policy noeviction`."
            ),
        };
        self.0.iter().map(finding).collect()
    }
}
