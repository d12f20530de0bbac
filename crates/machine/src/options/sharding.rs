//! `--shards`, and the options that go with it.

use super::Options;
use super::sources::Sources;
use config::Loaded;
use group::wire::{DATABASES_MAX, Databases, Goal, SHARDS_MAX, Sharding};

/// The directives for clusters that the machines leave to their operator.
const FREE: [&str; 4] = [
    "cluster-port",
    "cluster-crash-grace",
    "cluster-link-sendbuf-limit",
    "cluster-slot-stats-enabled",
];

/// What this machine would found.
pub fn parse(sources: &Sources, loaded: &Loaded) -> Option<Sharding> {
    if sources.get("shards").is_none() {
        for name in
            ["spread", "replace-after"].into_iter().filter(|name| sources.get(name).is_some())
        {
            sources.refuse(format!("`{name}` needs `shards`."));
        }
        return None;
    }
    for row in loaded.config.changed() {
        if row.name.starts_with("cluster-") && !FREE.contains(&row.name) {
            sources.refuse(format!("`{}` does not apply: with `shards`, the machines configure their cluster. Remove it.", row.name));
        }
    }
    let count = u16::try_from(loaded.config.databases).unwrap_or(u16::MAX);
    let spread = sources.value("spread", topology::spread::parse).unwrap_or_default();
    if count > DATABASES_MAX {
        sources.refuse(format!("With `shards`, `databases` is at most {DATABASES_MAX}."));
    }
    if let Some(number) = spread.last().filter(|number| **number >= count) {
        sources.refuse(format!("`spread` names database {number}, but `databases` is {count}."));
    }
    let goal = Goal { shards: sources.number("shards", 1..=SHARDS_MAX)?, ..Goal::default() };
    Some(Sharding { databases: Databases { count, spread }, goal, ..Sharding::default() })
}

impl Options {
    /// The port of the cluster bus. `None` without shards, or if the default is out of range.
    pub fn bus_port(&self) -> Option<u16> {
        let given = Some(self.config.cluster_port).filter(|port| *port != 0);
        self.sharding.as_ref().and(given.or(self.data_port.checked_add(node::BUS_OFFSET)))
    }
}
