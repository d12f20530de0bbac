//! What every other part uses: the host, the settings, statistics and the workers' mailboxes.

use self::settings::derive_settings;
use crate::base::command_table::CommandTable;
use crate::base::host::{ControlHost, Host};
use crate::base::hot_keys::HotKeys;
use crate::base::mailbox::{Mailbox, Message};
use crate::base::memory_limits::MemoryLimit;
use crate::base::settings::Settings;
use crate::base::shutdown::Shutdown;
use crate::base::slowlog::{CommandLog, LatencyMonitor};
use crate::base::stats::Stats;
use arc_swap::ArcSwap;
use config::Config;
use keyspace::{Keyspace, StripeBy};
use replication::{Cursor, Log, ReplId};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// The default of DEBUG QUICKLIST-PACKED-THRESHOLD.
const PACKED_THRESHOLD: usize = 1 << 30;

pub(crate) mod command_table;
pub(crate) mod host;
pub(crate) mod hot_keys;
pub(crate) mod key_transfer;
pub(crate) mod mailbox;
pub(crate) mod memory_limits;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod slowlog;
pub(crate) mod stats;
#[cfg(test)]
pub(crate) mod testkit;

/// Takes a lock. A thread that panicked while it held one has aborted the process.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// What a node's parts share.
pub struct Base {
    /// The operating system.
    pub host: Arc<dyn Host>,
    /// Shutdown and changed directives.
    pub control: Box<dyn ControlHost>,
    /// All data.
    pub keyspace: Arc<Keyspace>,
    /// The log of effects.
    pub log: Arc<Log>,
    /// The role, both ends of replication, and the watermarks of the reply gate.
    pub ha: Arc<ha::State>,
    pub(crate) commands: &'static CommandTable,
    is_sentinel: AtomicBool,
    pub(crate) settings: ArcSwap<Settings>,
    version: AtomicU64,
    /// Serialises changes of the configuration, and CONFIG REWRITE.
    pub(crate) config_lock: Mutex<()>,
    pub(crate) memory_limit: Mutex<MemoryLimit>,
    pub(crate) debug: DebugSwitches,
    /// One for each worker.
    pub(crate) mailboxes: Vec<Mailbox>,
    /// Counters.
    pub stats: Stats,
    /// Slow and large commands, by [`LogKind`](slowlog::LogKind).
    pub(crate) command_logs: [Mutex<CommandLog>; 3],
    pub(crate) latency: Mutex<LatencyMonitor>,
    pub(crate) hot_keys: HotKeys,
    /// The shutdown, once it has begun.
    pub shutdown: Shutdown,
    /// This run's ID.
    pub run_id: String,
    /// Unix seconds of the start.
    pub(crate) started: i64,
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

impl Base {
    pub(crate) fn new(options: NodeOptions, commands: &'static CommandTable) -> Base {
        let (config, now) = (options.config, options.host.now());
        let (databases, by) = match config.cluster_enabled {
            true => (config.cluster_databases, StripeBy::Slot),
            false => (config.databases, StripeBy::Hash),
        };
        Base {
            host: options.host,
            control: options.control,
            keyspace: Keyspace::new(databases as usize, options.stripes, by).into(),
            ha: ha::State::new(now.mono(), &config, Arc::clone(&options.log)).into(),
            log: options.log,
            commands,
            is_sentinel: false.into(),
            settings: ArcSwap::from_pointee(derive_settings(
                config,
                PACKED_THRESHOLD,
                MemoryLimit::default(),
            )),
            version: AtomicU64::new(1),
            config_lock: Mutex::new(()),
            memory_limit: Mutex::default(),
            debug: DebugSwitches {
                active_expire: true.into(),
                cron_paused: false.into(),
                skips_checksums: false.into(),
                quicklist_packed_threshold: PACKED_THRESHOLD.into(),
            },
            mailboxes: options.mailboxes,
            stats: Stats::new(options.runners, commands.all.len()),
            command_logs: Default::default(),
            latency: Mutex::default(),
            hot_keys: HotKeys::default(),
            shutdown: Shutdown::default(),
            run_id: options.run_id,
            started: now.unix().secs(),
        }
    }

    pub(crate) fn become_sentinel(&self) {
        self.is_sentinel.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_sentinel(&self) -> bool {
        self.is_sentinel.load(Ordering::Relaxed)
    }

    /// Gives the workers new settings. The role hears of them through [`Node::set_config`](crate::Node::set_config).
    pub(crate) fn publish(&self, config: Config) {
        let packed = self.debug.quicklist_packed_threshold.load(Ordering::Relaxed);
        let mut settings = derive_settings(config, packed, *lock(&self.memory_limit));
        settings.env.skips_checksums = self.debug.skips_checksums.load(Ordering::Relaxed);
        self.settings.store(Arc::new(settings));
        self.version.fetch_add(1, Ordering::AcqRel);
    }

    /// Makes the workers with gated output check it again.
    pub fn wake_gated_workers(&self) {
        for worker in self.ha.commit().take_workers() {
            self.tell_worker(worker, Message::OpenGate);
        }
    }

    /// Changes whenever [`Base::settings`] does.
    #[inline]
    pub fn settings_version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The time now.
    #[inline]
    pub fn now(&self) -> crate::base::host::Now {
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
    pub fn tell_worker(&self, worker: usize, message: crate::base::mailbox::Message) {
        if let Some(mailbox) = self.mailboxes.get(worker) {
            mailbox.send(message);
        }
    }

    /// Sends a message to every worker.
    pub fn tell_workers(&self, message: impl Fn() -> crate::base::mailbox::Message) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.send(message()));
    }

    /// Changes of the data set so far.
    pub fn dirty(&self) -> u64 {
        self.stats.sum(|worker| &worker.dirty)
    }

    /// Has the workers admit held requests again.
    pub fn resume_held(&self) {
        self.tell_workers(|| crate::base::mailbox::Message::Resume);
    }

    pub(crate) fn all_keys(&self) -> keyspace::Keys<'_> {
        self.keys_of(self.keyspace.hold(self.keyspace.all()))
    }

    pub(crate) fn keys_of<'k>(&self, held: keyspace::Held<'k>) -> keyspace::Keys<'k> {
        let options = keyspace::KeyOptions {
            now: self.host.now().unix(),
            expire: keyspace::ExpireRule::Ignore,
            notify: 0,
            touch: false,
            policy: self.settings.load().policy,
        };
        keyspace::Keys::new(held, 0, options)
    }

    /// The data were emptied: nobody can go on from the history that they had.
    pub fn forget_history(&self) {
        let id = self.host.random_hex(40);
        if let Some(id) = replication::ReplId::parse(id.as_bytes()) {
            self.log.change_replid(id);
        }
    }

    /// The log is to keep what is written from now on, also without any replica: for as long as it has a cursor.
    pub fn keep_log(&self) -> Option<Cursor> {
        // Who writes looks at this under a stripe.
        let _held = self.keyspace.hold(self.keyspace.all());
        if !self.log.backlog_active()
            && let Some(id) = ReplId::parse(self.host.random_hex(40).as_bytes())
        {
            self.log.create_backlog(id);
        }
        self.log.cursor_at(self.log.offset())
    }
}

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
    pub control: Box<dyn crate::base::host::ControlHost>,
    /// This run's id, 40 hexadecimal digits.
    pub run_id: String,
    /// The log.
    pub log: Arc<Log>,
}
