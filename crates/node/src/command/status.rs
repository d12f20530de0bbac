//! A typed snapshot of the node's state, for INFO and other reports.
//!
//! Each field is defined once, with the name and position that it has in Redis's INFO. A field for something that this
//! server never does is zero. The snapshot is not atomic: the keyspace is walked once, stripe by stripe, and only if a
//! wanted section needs it.

mod keysizes;
mod memory;
mod stats;
mod walk;

pub(crate) use keysizes::keysizes;
pub(crate) use memory::{MemoryReport, difference, ratio};
pub(crate) use walk::{KeyspaceWalk, LastSums};

use crate::clients::census::Category;
use crate::command::REDIS_VERSION;
use crate::{AofState, ClientInfo, Node, Now};
use keyspace::StripeMask;
use resp::info::{Fields, Value};
use stdx::Prng;

/// The node's state.
#[derive(Clone, Debug)]
pub struct Status {
    /// Section names with their fields, in INFO's order.
    pub sections: Vec<(&'static str, Fields)>,
}

/// What sections are collected from.
pub(crate) struct Source<'a> {
    pub node: &'a Node,
    pub config: &'a config::Config,
    pub now: Now,
    /// Addresses of other nodes are given in this client's view.
    pub client: Option<&'a ClientInfo>,
    pub walk: KeyspaceWalk,
    /// From before the sections were collected, which takes memory too.
    pub used_memory: u64,
}

type Collect = fn(&Source<'_>, &mut Fields);

const SECTIONS: [(&str, Collect); 13] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory::section),
    ("Persistence", persistence),
    ("Stats", stats::section),
    ("Replication", replication),
    ("CPU", cpu),
    ("Modules", |_, out| {
        for (name, _) in crate::command::about::MODULES {
            let version = crate::command::about::MODULE_VERSION;
            out.add(
                "module",
                format!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]"),
            );
        }
    }),
    ("Commandstats", stats::commandstats),
    ("Errorstats", stats::errorstats),
    ("Latencystats", stats::latencystats),
    ("Cluster", |src, out| out.add("cluster_enabled", src.config.cluster_enabled)),
    ("Keyspace", keyspace),
];
const WALKING_SECTIONS: [&str; 5] = ["Clients", "Memory", "Persistence", "Stats", "Keyspace"];
const SENTINEL_SECTIONS: [&str; 4] = ["Server", "Clients", "Stats", "CPU"];

impl Status {
    pub(crate) fn collect(
        mut source: Source<'_>,
        wanted: impl Fn(&str) -> bool,
        walk: impl FnOnce() -> KeyspaceWalk,
    ) -> Status {
        let has_data = source.node.sentinel().is_none();
        if has_data && WALKING_SECTIONS.into_iter().any(&wanted) {
            source.walk = walk();
        }
        let mut sections = Vec::new();
        for (name, collect) in SECTIONS {
            if wanted(name) && (has_data || SENTINEL_SECTIONS.contains(&name)) {
                let mut fields = Fields::default();
                collect(&source, &mut fields);
                sections.push((name, fields));
            }
        }
        Status { sections }
    }

    /// The field with this name, in any section.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.sections.iter().find_map(|(_, fields)| fields.get(name))
    }
}

fn server(src: &Source<'_>, out: &mut Fields) {
    let facts = src.node.base.host.facts();
    let now = src.now;
    let config = src.config;
    let uptime = (now.unix().secs() - src.node.base.started).max(0);
    let version = env!("CARGO_PKG_VERSION");
    out.add("redis_version", REDIS_VERSION);
    out.add("redoubt_version", version);
    let (origin, is_isolated, identity) =
        src.node.ha.role().ask(|role| (role.origin(), role.is_isolated(), role.identity().clone()));
    for (name, applies) in [
        ("redoubt_started_empty", origin == Some(role::Origin::StartedEmpty)),
        ("redoubt_promoted", origin.is_some_and(role::Origin::was_replica)),
        ("redoubt_took_over", origin == Some(role::Origin::TookOver)),
        ("redoubt_isolated", is_isolated),
        ("redoubt_replaced", src.node.ha.role().is_replaced()),
    ] {
        if applies {
            out.add(name, 1);
        }
    }
    // A sentinel has none.
    if !identity.node.is_empty() {
        out.add("redoubt_node_id", identity.node);
        out.add("redoubt_group_id", identity.group.unwrap_or_default());
    }
    out.add("redis_git_sha1", "00000000");
    out.add("redis_git_dirty", 0);
    let build = structures::hash::hash_bytes(version.as_bytes());
    out.add("redis_build_id", format!("{build:x}"));
    out.add(
        "redis_mode",
        match src.node.sentinel() {
            Some(_) => "sentinel",
            None if config.cluster_enabled => "cluster",
            None => "standalone",
        },
    );
    out.add("os", &facts.os);
    out.add("arch_bits", usize::BITS);
    out.add("monotonic_clock", "POSIX clock_gettime");
    out.add("multiplexing_api", "epoll");
    out.add("atomicvar_api", "std");
    out.add("gcc_version", "0.0.0");
    out.add("process_id", facts.pid);
    out.add("process_supervised", facts.supervised);
    out.add("run_id", &src.node.base.run_id);
    out.add("tcp_port", if config.port != 0 { config.port } else { config.tls_port });
    out.add("server_time_usec", now.unix_us);
    out.add("uptime_in_seconds", uptime);
    out.add("uptime_in_days", uptime / 86_400);
    out.add("hz", config.hz);
    out.add("configured_hz", config.hz);
    out.add("lru_clock", keyspace::lru_clock(now.unix()));
    out.add("executable", &facts.executable);
    out.add("config_file", &facts.config_file);
    out.add("io_threads_active", src.node.base.mailboxes.len() > 1);
    out.add("availability_zone", config.availability_zone.to_str().replace(char::is_control, " "));
    listeners(out, config);
    src.node.access.drift_info(out);
    src.node.slots.shard_group.info(out);
    if let Some(ms) = src.node.base.shutdown.ms_left(src.now.mono()) {
        out.add("shutdown_in_milliseconds", ms);
    }
}

/// One line for each kind of listening socket. Source: redis 7.2 `server.c:getListensInfoString`.
fn listeners(out: &mut Fields, config: &config::Config) {
    let mut number = 0;
    let addresses: String = config.bind.iter().map(|address| format!(",bind={address}")).collect();
    for (name, port) in [("tcp", config.port), ("tls", config.tls_port)] {
        if port != 0 {
            let text = format!("name={name}{addresses},port={port}");
            out.add(format!("listener{number}"), text);
            number += 1;
        }
    }
    if let Some(path) = config.unixsocket.non_empty() {
        let path = String::from_utf8_lossy(path);
        out.add(format!("listener{number}"), format!("name=unix,bind={path}"));
    }
}

fn clients(src: &Source<'_>, out: &mut Fields) {
    let (clients, buffers) = (&src.node.clients, src.node.clients.buffers(src.now.mono()));
    let config = src.config;
    let fields = [
        (
            "connected_clients",
            (clients.len() as u64).saturating_sub(clients.count(Category::Replica)),
        ),
        ("cluster_connections", src.node.slots.cluster.connections()),
        ("maxclients", u64::from(config.maxclients)),
        ("client_recent_max_input_buffer", buffers.largest_input),
        ("client_recent_max_output_buffer", buffers.largest_output),
        ("blocked_clients", src.node.blocking.len() as u64 + clients.count(Category::Held)),
        ("tracking_clients", src.node.messages.tracking.counts().clients as u64),
        ("pubsub_clients", clients.count(Category::Pubsub)),
        ("watching_clients", clients.count(Category::Watching)),
        ("clients_in_timeout_table", src.node.blocking.timed() as u64),
        ("total_watched_keys", src.walk.watched_keys as u64),
        ("total_blocking_keys", src.walk.waited_keys as u64),
        ("total_blocking_keys_on_nokey", src.node.blocking.keys_on_removal() as u64),
    ];
    out.integers(&fields);
}

fn persistence(src: &Source<'_>, out: &mut Fields) {
    let state = &src.node.storage.persistence;
    let now = src.now.unix().secs();
    let loading = state.is_loading();
    // A full synchronization counts as a save, as in Redis, where both are a child process.
    let saving = state.is_saving();
    let (saves, pass, load) = (state.saves(), state.pass(), state.load());
    let (passing, keys, total) = (pass.running, pass.keys, pass.total_keys);
    let percent = state.pass_percent();
    let cow = src.node.keyspace.snapshot_held();
    let last_cow = pass.last_cow_bytes;
    out.add("loading", loading);
    let asynchronous = state.is_async_loading();
    out.add("async_loading", asynchronous);
    out.add("current_cow_peak", if passing { cow.max(last_cow) } else { 0 });
    out.add("current_cow_size", if passing { cow } else { 0 });
    out.add("current_cow_size_age", 0);
    out.add("current_fork_perc", Value::Float(percent, 2));
    out.add("current_save_keys_processed", keys);
    out.add("current_save_keys_total", total);
    out.add("rdb_changes_since_last_save", src.node.storage.dirty_since_save());
    out.add("rdb_bgsave_in_progress", saving);
    out.add("rdb_last_save_time", saves.last_save);
    out.add("rdb_last_bgsave_status", Value::Outcome(!state.bgsave_failed()));
    out.add("rdb_last_bgsave_time_sec", saves.last_snapshot_secs.map_or(-1, |secs| secs as i64));
    let micros = src.now.mono_us.saturating_sub(pass.started_us).max(1);
    let running = match (saving, state.bgsave_running()) {
        (true, true) => (now - saves.bgsave_started).max(0),
        (true, false) if passing => (micros / 1_000_000) as i64,
        (true, false) => 0,
        (false, _) => -1,
    };
    out.add("rdb_current_bgsave_time_sec", running);
    out.add("rdb_saves", saves.count);
    out.add("rdb_last_cow_size", last_cow);
    out.add("rdb_last_longest_lock_usec", pass.last_lock_us);
    out.add("rdb_last_load_keys_expired", load.expired);
    out.add("rdb_last_load_keys_loaded", load.keys);
    append_only_fields(src, out, now);
    if passing {
        // Redoubt's own.
        let written = pass.bytes;
        let per_sec = u128::from(written) * 1_000_000 / u128::from(micros);
        out.add("current_save_bytes_written", written);
        out.add("current_save_bytes_per_sec", per_sec as u64);
        out.add("current_cow_spilled", pass.spilled_bytes);
    }
    if loading || asynchronous {
        loading_fields(src, out, now);
    }
}

/// Source: redis 7.0 `server.c:genRedisInfoString` (persistence).
fn append_only_fields(src: &Source<'_>, out: &mut Fields, now: i64) {
    let node = src.node;
    let aof = &node.storage.aof;
    let on = aof.state() != AofState::Off;
    let (history, rewriting) = aof.history();
    out.add("aof_enabled", on);
    out.add("aof_rewrite_in_progress", rewriting);
    out.add("aof_rewrite_scheduled", history.scheduled);
    out.add("aof_last_rewrite_time_sec", history.last_secs.unwrap_or(-1));
    let running = if rewriting { (now - history.started).max(0) } else { -1 };
    out.add("aof_current_rewrite_time_sec", running);
    out.add("aof_last_bgrewrite_status", Value::Outcome(!history.last_failed));
    out.add("aof_rewrites", aof.rewrite_count());
    out.add("aof_rewrites_consecutive_failures", history.consecutive_failures);
    out.add("aof_last_write_status", Value::Outcome(aof.error().is_none()));
    out.zeroes(&["aof_last_cow_size", "module_fork_in_progress", "module_fork_last_cow_size"]);
    // Also while the file is loaded, or is off for a full sync.
    if on || src.config.appendonly {
        out.add("aof_current_size", aof.sizes().0);
        out.add("aof_base_size", aof.sizes().1);
        out.add("aof_pending_rewrite", aof.state() == AofState::WaitRewrite);
        out.add("aof_buffer_length", node.storage.file_buffer_bytes());
        out.add("aof_pending_bio_fsync", aof.is_syncing());
        out.add("aof_delayed_fsync", aof.stall_count());
    }
    if src.config.aof_choice == config::AofChoice::Implied {
        out.add("aof_is_default", true);
    }
}

/// Source: redis 7.0 `server.c:genRedisInfoString` (loading).
fn loading_fields(src: &Source<'_>, out: &mut Fields, now: i64) {
    let load = src.node.storage.persistence.load();
    let (total, done) = (load.total_bytes, load.bytes);
    let started = load.started;
    let percent = if total == 0 { 0.0 } else { done as f64 / total as f64 * 100.0 };
    let elapsed = (now - started).max(0) as u64;
    let eta = match (elapsed, done) {
        (0, _) | (_, 0) => 1,
        _ => {
            (u128::from(elapsed) * u128::from(total.saturating_sub(done)) / u128::from(done)) as u64
                + 1
        }
    };
    out.add("loading_start_time", started);
    out.add("loading_total_bytes", total);
    out.add("loading_rdb_used_mem", load.used_memory);
    out.add("loading_loaded_bytes", done);
    out.add("loading_loaded_perc", Value::Float(percent, 2));
    out.add("loading_eta_seconds", eta);
}

fn replication(src: &Source<'_>, out: &mut Fields) {
    let node = src.node;
    let config = src.config;

    let view = src.client.and_then(|client| node.access.view_of(client));
    let own = config.announce_view.addresses();
    *out = node.ha().info(src.now.mono(), view.as_deref());
    node.group_settings_info(out);
    node.routed.replay.info(out);
    node.storage.backup_info(out);
    if !own.is_empty() {
        // Sentinels of our kind read it; others read past it.
        out.add("announced_views", own.to_string());
    }
}

fn cpu(src: &Source<'_>, out: &mut Fields) {
    let [process, thread] = [false, true].map(|thread| src.node.base.host.cpu_seconds(thread));
    let mut seconds = |name: &'static str, value: f64| out.add(name, Value::Float(value, 6));
    seconds("used_cpu_sys", process.0);
    seconds("used_cpu_user", process.1);
    seconds("used_cpu_sys_children", 0.0);
    seconds("used_cpu_user_children", 0.0);
    seconds("used_cpu_sys_main_thread", thread.0);
    seconds("used_cpu_user_main_thread", thread.1);
}

fn keyspace(src: &Source<'_>, out: &mut Fields) {
    let mut dbs = std::collections::BTreeMap::<usize, walk::DbSums>::new();
    if src.client.is_some_and(|client| client.databases.database().is_some()) {
        let routed = src.walk.routed.iter();
        routed.for_each(|(database, db)| dbs.entry(database.number().into()).or_default().add(db));
        for (number, db) in src.walk.dbs.iter().enumerate().skip(1) {
            if src.node.slots.shard_group.spreads(number) {
                dbs.insert(number, db.clone());
            }
        }
    } else {
        dbs.extend(src.walk.dbs.iter().cloned().enumerate());
    }
    for (index, db) in dbs.into_iter().filter(|(_, db)| db.keys > 0) {
        let ttl = db.ttl_sum.checked_div(db.ttl_samples).unwrap_or(0);
        out.add(
            format!("db{index}"),
            Fields::default()
                .with("keys", db.keys)
                .with("expires", db.volatile)
                .with("avg_ttl", ttl)
                .with("subexpiry", db.timed_hashes),
        );
    }
}

impl Node {
    /// Collects the sections whose names are `wanted`. Call it without stripe locks.
    pub fn status(&self, wanted: impl Fn(&str) -> bool) -> Status {
        let (now, config) = (self.base.host.now(), &self.base.settings.load_full().config);
        let source = Source {
            node: self,
            config,
            now,
            client: None,
            walk: KeyspaceWalk::default(),
            used_memory: self.base.host.used_memory(),
        };
        Status::collect(source, wanted, || {
            let mut held = self.keyspace.hold(StripeMask::default());
            KeyspaceWalk::over(self, &mut held, now, &mut Prng::new(now.mono_us))
        })
    }

    /// Adds a sample of the counters behind `instantaneous_…`; call it ten times a second.
    pub fn sample_rates(&self) {
        let stats = &self.base.stats;
        let counters = [
            stats.sum(|worker| &worker.total_commands),
            stats.sum(|worker| &worker.net_input),
            stats.sum(|worker| &worker.net_output),
            stats.sum(|worker| &worker.repl_input),
            stats.sum(|worker| &worker.repl_output),
            stats.sum(|worker| &worker.cycles),
            stats.sum(|worker| &worker.cycle_usec),
        ];
        crate::lock(&stats.rates).sample(self.base.host.now().mono_us, counters);
    }
}
