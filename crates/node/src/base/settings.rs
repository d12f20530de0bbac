//! The configuration as commands see it: one immutable value, exchanged as a whole.

use commands::Env;
use config::Config;
use keyspace::MemoryPolicy;
use structures::{DedupWindow, Limits};

/// Settings in force.
#[derive(Clone, Debug)]
pub struct Settings {
    /// All directives.
    pub config: Config,
    /// What data commands need of them; the time is set for each command.
    pub env: Env,
    /// What the access field of a key is used for.
    pub policy: MemoryPolicy,
    /// `maxmemory-clients` in bytes, 0 for no limit.
    pub client_memory_max: u64,
    /// The limits on memory.
    pub memory: crate::MemoryBudget,
    /// Classes of keyspace events to publish, 0 unless `K` or `E` is among them.
    pub notify: u32,
}

impl Settings {
    /// Whether the node evicts keys when it is full.
    pub(crate) fn evicts(&self) -> bool {
        self.memory.data > 0 && self.config.maxmemory_policy != config::MaxmemoryPolicy::Noeviction
    }

    /// Which keys eviction may take, unless the policy is `noeviction`.
    pub(crate) fn evictable(&self) -> keyspace::Evictable<'_> {
        keyspace::Evictable {
            volatile: self.config.maxmemory_policy.as_str().starts_with("volatile"),
            databases: self.config.eviction_databases.listed(),
        }
    }

    /// The limits that a configuration sets for data structures.
    pub fn limits(config: &Config, quicklist_packed_threshold: usize) -> Limits {
        Limits {
            hash_max_listpack_entries: config.hash_max_listpack_entries as usize,
            hash_max_listpack_value: config.hash_max_listpack_value as usize,
            list_max_listpack_size: config.list_max_listpack_size,
            list_compress_depth: config.list_compress_depth,
            set_max_intset_entries: config.set_max_intset_entries as usize,
            set_max_listpack_entries: config.set_max_listpack_entries as usize,
            set_max_listpack_value: config.set_max_listpack_value as usize,
            zset_max_listpack_entries: config.zset_max_listpack_entries as usize,
            zset_max_listpack_value: config.zset_max_listpack_value as usize,
            quicklist_packed_threshold,
            stream_node_max_bytes: config.stream_node_max_bytes as usize,
            stream_node_max_entries: config.stream_node_max_entries as usize,
            stream_dedup_window: DedupWindow {
                seconds: config.stream_idmp_duration.into(),
                messages: config.stream_idmp_maxsize.into(),
            },
        }
    }
}
