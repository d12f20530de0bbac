//! The configuration as commands see it: one immutable value, exchanged as a whole.

use commands::Env;
use config::{Config, MaxmemoryPolicy, NotifyFlags};
use keyspace::{EventClass, MemoryPolicy};
use stdx::UnixMs;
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
    pub memory: crate::base::memory_limits::MemoryBudget,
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

/// What commands need of a configuration.
pub(super) fn derive_settings(
    mut config: Config,
    quicklist_packed_threshold: usize,
    limit: crate::base::memory_limits::MemoryLimit,
) -> Settings {
    config.maxmemory.resolve(limit.total());
    let memory = crate::base::memory_limits::MemoryBudget::new(&config, limit);
    let limits = Settings::limits(&config, quicklist_packed_threshold);
    let env = commands::Env {
        now: UnixMs(0),
        limits,
        bulk_max: config.proto_max_bulk_len,
        may_block: true,
        in_script: false,
        foreign_cursor: Default::default(),
        shown_pinned: None,
        shares_idle_times: false,
        tenure: 0,
        from_master: false,
        is_import: false,
        recorded: true,
        lazy_user_del: config.lazyfree_lazy_user_del,
        lazy_expire: config.lazyfree_lazy_expire,
        lazy_server_del: config.lazyfree_lazy_server_del,
        compress: config.rdbcompression,
        hll_sparse_max: usize::try_from(config.hll_sparse_max_bytes).unwrap_or(usize::MAX),
        bloom: structures::bloom::Settings {
            error: config.bf_error_rate,
            capacity: config.bf_initial_size,
            growth: config.bf_expansion_factor,
            scales: true,
        },
        value_max: memory.value_max(),
        reads_every_key: true,
        skips_checksums: false,
    };
    let policy = match config.maxmemory_policy {
        MaxmemoryPolicy::AllkeysLfu | MaxmemoryPolicy::VolatileLfu => MemoryPolicy::Lfu {
            log_factor: config.lfu_log_factor,
            decay_minutes: config.lfu_decay_time,
        },
        MaxmemoryPolicy::AllkeysLrm | MaxmemoryPolicy::VolatileLrm => MemoryPolicy::Lrm,
        _ => MemoryPolicy::Lru,
    };
    let notify = event_classes(config.notify_keyspace_events);
    let client_memory_max = super::memory_limits::client_memory_max(&config);
    Settings { config, env, policy, client_memory_max, memory, notify }
}

/// The event classes of `notify-keyspace-events`; none if events would go to no channel.
fn event_classes(flags: NotifyFlags) -> u32 {
    let pairs = [
        (NotifyFlags::KEYSPACE, EventClass::KEYSPACE),
        (NotifyFlags::KEYEVENT, EventClass::KEYEVENT),
        (NotifyFlags::GENERIC, EventClass::GENERIC),
        (NotifyFlags::STRING, EventClass::STRING),
        (NotifyFlags::LIST, EventClass::LIST),
        (NotifyFlags::SET, EventClass::SET),
        (NotifyFlags::HASH, EventClass::HASH),
        (NotifyFlags::ZSET, EventClass::ZSET),
        (NotifyFlags::EXPIRED, EventClass::EXPIRED),
        (NotifyFlags::EVICTED, EventClass::EVICTED),
        (NotifyFlags::STREAM, EventClass::STREAM),
        (NotifyFlags::KEY_MISS, EventClass::KEY_MISS),
        (NotifyFlags::MODULE, EventClass::MODULE),
        (NotifyFlags::NEW, EventClass::NEW),
        (NotifyFlags::OVERWRITTEN, EventClass::OVERWRITTEN),
        (NotifyFlags::TYPE_CHANGED, EventClass::TYPE_CHANGED),
        (NotifyFlags::SUBKEYSPACE, EventClass::SUBKEYSPACE),
        (NotifyFlags::SUBKEYEVENT, EventClass::SUBKEYEVENT),
        (NotifyFlags::SUBKEYSPACE_ITEM, EventClass::SUBKEYSPACE_ITEM),
        (NotifyFlags::SUBKEYSPACE_EVENT, EventClass::SUBKEYSPACE_EVENT),
    ];
    let all = pairs
        .iter()
        .filter(|(flag, _)| flags.intersects(*flag))
        .fold(0, |bits, (_, class)| bits | class.0);
    let channels = EventClass::KEYSPACE.0 | EventClass::KEYEVENT.0 | EventClass::SUBKEYS.0;
    if all & channels == 0 { 0 } else { all }
}
