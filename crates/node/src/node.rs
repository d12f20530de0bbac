//! The shared state of a data node.

use crate::access::Access;
use crate::base::host::Host;
use crate::base::mailbox::Mailbox;
use crate::base::settings::Settings;
use crate::base::slowlog::{CommandLog, LatencyMonitor};
use crate::base::stats::Stats;
use crate::clients::info::Clients;
use crate::clients::monitors::Monitors;
use crate::exec::block::Blocking;
use crate::exec::registry::registry;
use crate::exec::sentinel_mode::SentinelMode;
use crate::lock;
use crate::messages::pubsub::PubSub;
use crate::storage::saves::Persistence;
use crate::writers::evict::Eviction;
use arc_swap::ArcSwap;
use config::{Config, MaxmemoryPolicy, NotifyFlags};
use keyspace::{EventClass, Keyspace, MemoryPolicy};
use replication::Log;
use replication::commit::Commit;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use stdx::UnixMs;

/// What a node is made with.
pub struct NodeOptions {
    /// The configuration at start.
    pub config: Config,
    /// One per worker, in order; jobs that run commands come behind them.
    pub mailboxes: Vec<Mailbox>,
    /// Workers and jobs that run commands.
    pub runners: usize,
    /// Number of stripes, a power of two.
    pub stripes: usize,
    /// The program around the node.
    pub host: Arc<dyn Host>,
    /// Shutdown and changed directives.
    pub control: Box<dyn crate::ControlHost>,
    /// `None` for a sentinel.
    pub data_host: Option<Box<dyn crate::DataHost>>,
    /// This run's id, 40 hexadecimal digits.
    pub run_id: String,
    /// The log.
    pub log: Arc<Log>,
}

/// What DEBUG has switched.
pub(crate) struct DebugSwitches {
    /// DEBUG SET-ACTIVE-EXPIRE.
    pub active_expire: AtomicBool,
    /// DEBUG PAUSE-CRON.
    pub cron_paused: AtomicBool,
    /// DEBUG SET-SKIP-CHECKSUM-VALIDATION.
    pub skips_checksums: AtomicBool,
    /// DEBUG QUICKLIST-PACKED-THRESHOLD.
    pub quicklist_packed_threshold: AtomicUsize,
}

/// A data node, shared by workers and jobs. Each part owns its state, and drivers use the parts' methods.
pub struct Node {
    pub(crate) keyspace: Keyspace,
    pub(crate) access: Access,
    pub(crate) group_settings: crate::command::group_settings::GroupSettings,
    pub(crate) clients: Clients,
    pub(crate) pubsub: PubSub,
    /// The subscriptions of `ROUTER EVENTS`.
    pub(crate) router_events: PubSub,
    /// Who follows this shard's ring; see [`crate::routed::feed::Feed`].
    pub(crate) feeds: PubSub,
    pub(crate) replay: crate::exec::replay::Replay,
    /// Client-side caching.
    pub(crate) tracking: crate::Tracking,
    /// Ways to other workers.
    pub(crate) mailboxes: Vec<Mailbox>,
    /// Settings in force.
    pub(crate) settings: ArcSwap<Settings>,
    version: AtomicU64,
    /// Serialises CONFIG SET and REWRITE.
    pub(crate) config_lock: Mutex<()>,
    pub(crate) stats: Stats,
    pub(crate) log: Arc<Log>,
    /// Whether this node may serve, and when replies may leave.
    pub(crate) ha: ha::State,
    pub(crate) switchover: crate::failover::role::SwitchoverClients,
    pub(crate) persistence: Persistence,
    pub(crate) aof: crate::Aof,
    /// Blocked connections.
    pub(crate) blocking: Blocking,
    pub(crate) migrations: crate::Migrations,
    /// Slots that others copy from here.
    pub(crate) exports: crate::Exports,
    pub(crate) moves: crate::SlotMoves,
    pub(crate) watches: crate::routed::watches::Watches,
    pub(crate) shard_group: crate::slots::shard_group::ShardGroup,
    pub(crate) scripts: crate::Scripts,
    /// Connections that get every command.
    pub(crate) monitors: Monitors,
    pub(crate) debug: DebugSwitches,
    /// Slow and large commands, by [`crate::LogKind`].
    pub(crate) command_logs: [Mutex<CommandLog>; 3],
    pub(crate) hot_keys: crate::HotKeys,
    pub(crate) older_replicas: crate::clients::older_replicas::OlderReplicas,
    pub(crate) prefix_flushes: crate::exec::databases::PrefixFlushes,
    pub(crate) queue_watch: crate::command::queue_watch::QueueWatch,
    /// Latency spikes.
    pub(crate) latency: Mutex<LatencyMonitor>,
    pub(crate) cluster: crate::ClusterSide,
    pub(crate) shutdown: crate::Shutdown,
    /// What is done about `maxmemory`.
    pub(crate) eviction: Eviction,
    /// Memory outside the keyspace.
    pub(crate) memory: crate::memory::Memory,
    /// What connections cost.
    pub(crate) client_memory: crate::memory::client_buffers::ClientMemory,
    /// How far active expiry has come.
    pub(crate) expiry: crate::writers::expiry::Expiry,
    /// Set when this node is a sentinel.
    pub(crate) sentinel: OnceLock<Box<dyn SentinelMode>>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) control: Box<dyn crate::ControlHost>,
    pub(crate) data_host: Option<Box<dyn crate::DataHost>>,
    pub(crate) run_id: String,
    /// Unix seconds of the start.
    pub(crate) started: i64,
}

macro_rules! parts {
    ($($(#[$doc:meta])* $name:ident: $type:ty,)*) => {
        impl Node {
            $($(#[$doc])* #[inline] pub fn $name(&self) -> &$type {
                std::borrow::Borrow::borrow(&self.$name)
            })*
        }
    };
}

parts! {
    /// All data.
    keyspace: Keyspace,
    /// Users.
    access: Access,
    /// The users and directives that belong to the group.
    group_settings: crate::command::group_settings::GroupSettings,
    /// All connections.
    clients: Clients,
    /// All subscriptions.
    pubsub: PubSub,
    /// Routers' sessions and recent messages.
    replay: crate::exec::replay::Replay,
    /// Counters.
    stats: Stats,
    /// The log of effects.
    log: Arc<Log>,
    /// Files and loading.
    persistence: Persistence,
    /// The append-only file.
    aof: crate::Aof,
    /// What it knows of a group with shards.
    shard_group: crate::slots::shard_group::ShardGroup,
    /// Keys on their way to other servers.
    migrations: crate::Migrations,
    /// What is told of slots that move in one piece.
    moves: crate::SlotMoves,
    /// Scripts and functions.
    scripts: crate::Scripts,
    /// Place in a cluster.
    cluster: crate::ClusterSide,
    /// The end, once it has begun.
    shutdown: crate::Shutdown,
    /// The program around the node.
    host: dyn Host,
    /// This run's id.
    run_id: str,
}

impl Node {
    /// An empty node.
    pub fn new(options: NodeOptions) -> Node {
        let now = options.host.now();
        let (databases, by) = if options.config.cluster_enabled {
            (options.config.cluster_databases, keyspace::StripeBy::Slot)
        } else {
            (options.config.databases, keyspace::StripeBy::Hash)
        };
        let databases = databases as usize;
        let ha = ha::State::new(now.mono(), &options.config, Arc::clone(&options.log));
        let access = Access::new(&options.config);
        let clients = match options.config.replication_mode {
            config::ReplicationMode::Async => Clients::default(),
            _ => Clients::with_distinct_ids(&options.run_id),
        };
        let group_settings = crate::command::group_settings::GroupSettings::new(
            &options.config,
            options.data_host.is_some(),
        );
        let queue_watch =
            crate::command::queue_watch::QueueWatch::new(options.config.cluster_enabled);
        let settings = derive_settings(options.config, 1 << 30, crate::MemoryLimit::default());
        let started = now.unix().secs();
        Node {
            keyspace: Keyspace::new(databases, options.stripes, by),
            access,
            group_settings,
            clients,
            pubsub: PubSub::default(),
            router_events: PubSub::default(),
            feeds: PubSub::default(),
            replay: Default::default(),
            tracking: crate::Tracking::new(options.stripes, started as u64),
            mailboxes: options.mailboxes,
            settings: ArcSwap::from_pointee(settings),
            version: AtomicU64::new(1),
            config_lock: Mutex::new(()),
            stats: Stats::new(options.runners, registry().by_index.len()),
            log: options.log,
            ha,
            switchover: Default::default(),
            persistence: Persistence::new(started),
            aof: crate::Aof::default(),
            blocking: Blocking::default(),
            migrations: crate::Migrations::default(),
            exports: crate::Exports::default(),
            moves: crate::SlotMoves::default(),
            watches: crate::routed::watches::Watches::default(),
            shard_group: crate::slots::shard_group::ShardGroup::default(),
            scripts: crate::Scripts::default(),
            monitors: Monitors::default(),
            command_logs: Default::default(),
            hot_keys: crate::HotKeys::default(),
            older_replicas: Default::default(),
            prefix_flushes: Default::default(),
            queue_watch,
            latency: Mutex::new(LatencyMonitor::default()),
            cluster: crate::ClusterSide::default(),
            shutdown: crate::Shutdown::default(),
            eviction: Eviction::new(started as u64),
            memory: crate::memory::Memory::default(),
            client_memory: crate::memory::client_buffers::ClientMemory::default(),
            debug: DebugSwitches {
                active_expire: true.into(),
                cron_paused: false.into(),
                skips_checksums: false.into(),
                quicklist_packed_threshold: (1 << 30).into(),
            },
            expiry: crate::writers::expiry::Expiry::default(),
            sentinel: OnceLock::new(),
            host: options.host,
            control: options.control,
            data_host: options.data_host,
            run_id: options.run_id,
            started,
        }
    }

    /// Changes whenever [`Node::settings`] does.
    #[inline]
    pub fn settings_version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Puts a configuration in force.
    pub fn set_config(&self, config: Config) {
        self.ha().set_config(config, |config| {
            let packed = self.debug.quicklist_packed_threshold.load(Ordering::Relaxed);
            let mut settings = derive_settings(config, packed, self.memory.limit());
            settings.env.skips_checksums = self.debug.skips_checksums.load(Ordering::Relaxed);
            self.settings.store(Arc::new(settings));
            self.version.fetch_add(1, Ordering::AcqRel);
        });
    }

    /// The role, replication and the reply gate, acting on this node.
    #[inline]
    pub fn ha(&self) -> ha::Ha<'_> {
        self.ha.with(self)
    }

    /// The role's decisions.
    #[inline]
    pub fn role(&self) -> &ha::Role {
        self.ha.role()
    }

    /// Both ends of replication.
    #[inline]
    pub fn repl(&self) -> &ha::Repl {
        self.ha.repl()
    }

    /// The watermarks of the reply gate.
    #[inline]
    pub fn commit(&self) -> &Commit {
        self.ha.commit()
    }

    /// The watermark of the in-sync set.
    #[inline]
    pub fn in_sync(&self) -> &replication::commit::InSync {
        self.ha.in_sync()
    }

    /// Whether writes, or else all commands, are held.
    #[inline]
    pub fn paused(&self, now: UnixMs, write: bool) -> bool {
        self.ha.paused(now, write)
    }

    /// Follows a master.
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.role().is_replica()
    }

    /// The time now.
    #[inline]
    pub fn now(&self) -> crate::Now {
        self.host.now()
    }

    /// The settings in force, for a short look.
    #[inline]
    pub fn settings(&self) -> arc_swap::Guard<Arc<Settings>> {
        self.settings.load()
    }

    /// The settings in force, to keep.
    pub fn shared_settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    /// DEBUG PAUSE-CRON is on.
    pub fn is_cron_paused(&self) -> bool {
        self.debug.cron_paused.load(Ordering::Relaxed)
    }

    /// The number of workers.
    pub fn workers(&self) -> usize {
        self.mailboxes.len()
    }

    /// A worker's mailbox.
    #[inline]
    pub fn mailbox(&self, worker: usize) -> &Mailbox {
        &self.mailboxes[worker]
    }

    /// Some worker is behind with its messages, so publishers must wait.
    pub fn has_full_mailbox(&self) -> bool {
        self.mailboxes.iter().any(Mailbox::is_full)
    }

    /// Sends a message to a worker. Jobs that run commands have no mailbox, and get nothing.
    pub fn tell_worker(&self, worker: usize, message: crate::Message) {
        if let Some(mailbox) = self.mailboxes.get(worker) {
            mailbox.send(message);
        }
    }

    /// Sends a message to every worker.
    pub fn tell_workers(&self, message: impl Fn() -> crate::Message) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.send(message()));
    }

    /// Changes of the data set so far.
    pub fn dirty(&self) -> u64 {
        self.stats.sum(|worker| &worker.dirty)
    }

    /// Does something; if that takes as long as the latency monitor wants to know, it is noted under these names.
    pub fn timed<T>(&self, events: &[&'static str], work: impl FnOnce() -> T) -> T {
        let threshold_ms = self.settings.load().config.latency_monitor_threshold;
        if threshold_ms == 0 {
            return work();
        }
        let begun = self.host.mono_us();
        let done = work();
        let now = self.host.now();
        let usec = now.mono_us.saturating_sub(begun);
        events.iter().for_each(|event| self.note_latency(threshold_ms, event, usec, now.unix()));
        done
    }

    /// As [`Node::timed`], for a write to the append-only file: it has a second name by what goes on beside it.
    /// Source: redis 7.0 `aof.c:flushAppendOnlyFile`.
    pub fn timed_file_write<T>(&self, work: impl FnOnce() -> T) -> T {
        let beside = if self.aof.is_syncing() {
            "aof-write-pending-fsync"
        } else if self.aof.is_rewriting() || self.persistence.bgsave_running() {
            "aof-write-active-child"
        } else {
            "aof-write-alone"
        };
        self.timed(&["aof-write", beside], work)
    }

    /// Ends a measurement of HOTKEYS whose time is up.
    pub fn check_hot_keys(&self) {
        if self.hot_keys.is_running() {
            drop(self.hot_keys.at(crate::command::hot_keys::moment(self.host())));
        }
    }

    /// Notes a latency spike if the monitor is on.
    pub fn note_latency(&self, threshold_ms: u64, event: &'static str, usec: u64, now: UnixMs) {
        if threshold_ms > 0 && usec / 1000 >= threshold_ms {
            lock(&self.latency).add(event, now.secs(), usec / 1000);
        }
    }
}

/// What commands need of a configuration.
fn derive_settings(
    mut config: Config,
    quicklist_packed_threshold: usize,
    limit: crate::MemoryLimit,
) -> Settings {
    config.maxmemory.resolve(limit.total());
    let memory = crate::MemoryBudget::new(&config, limit);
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
    let client_memory_max = crate::memory::client_buffers::limit(&config);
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
