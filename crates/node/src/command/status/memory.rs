//! Where the memory goes: INFO memory, and the figures behind MEMORY STATS and MEMORY DOCTOR.

use super::{Fields, KeyspaceWalk, Source, Value};
use crate::{MemoryFacts, Node};
use std::sync::atomic::Ordering::Relaxed;
use stdx::human_bytes;

/// The figures at one moment, in bytes.
pub(crate) struct MemoryReport {
    pub(crate) facts: MemoryFacts,
    /// Blocks of the log up to `repl-backlog-size`.
    pub(crate) backlog: u64,
    /// Blocks of the log that only slow replicas keep.
    pub(crate) clients_slaves: u64,
    /// Connections of clients, their buffers included.
    pub(crate) clients_normal: u64,
    /// Everything that is not data.
    pub(crate) overhead: u64,
    /// The rest.
    pub(crate) dataset: u64,
    /// Keys of all databases.
    pub(crate) keys: u64,
}

/// `a / b`, or 0.
pub(crate) fn ratio(a: u64, b: u64) -> f64 {
    if b == 0 { 0.0 } else { a as f64 / b as f64 }
}

/// `a - b`, which may be negative.
pub(crate) fn difference(a: u64, b: u64) -> i64 {
    a as i64 - b as i64
}

impl MemoryReport {
    /// Source: redis 7.0 `object.c:getMemoryOverheadData`.
    pub(crate) fn new(node: &Node, walk: &KeyspaceWalk) -> MemoryReport {
        MemoryReport::of(node, walk, node.base.host.memory())
    }

    fn of(node: &Node, walk: &KeyspaceWalk, facts: MemoryFacts) -> MemoryReport {
        let log = node.log.stats();
        let backlog = log.memory_bytes.min(log.size);
        let buffers = node.clients.buffers(node.base.now().mono());
        let (replicas, clients_normal) = (buffers.replicas, buffers.others);
        let clients_slaves = replicas + (log.memory_bytes - backlog);
        let tables: u64 = walk.dbs.iter().map(|db| db.table_bytes + db.index_bytes).sum();
        let overhead =
            facts.used_memory_startup + backlog + clients_slaves + clients_normal + tables;
        MemoryReport {
            backlog,
            clients_slaves,
            clients_normal,
            overhead,
            dataset: facts.used_memory.saturating_sub(overhead),
            keys: walk.dbs.iter().map(|db| db.keys).sum(),
            facts,
        }
    }

    /// Bytes that came since the start.
    pub(crate) fn net_usage(&self) -> u64 {
        self.facts.used_memory.saturating_sub(self.facts.used_memory_startup).max(1)
    }

    /// Data in percent of what came since the start.
    pub(crate) fn dataset_percent(&self) -> f64 {
        (self.dataset as f64 * 100.0 / self.net_usage() as f64).min(100.0)
    }

    /// Use at present in percent of the most that ever was.
    pub(crate) fn peak_percent(&self) -> f64 {
        ratio(self.facts.used_memory, self.facts.used_memory_peak) * 100.0
    }
}

pub(super) fn section(src: &Source<'_>, out: &mut Fields) {
    let facts = src.node.base.host.memory();
    let facts = MemoryFacts { used_memory: facts.used_memory.min(src.used_memory), ..facts };
    let report = MemoryReport::of(src.node, &src.walk, facts);
    let facts = &report.facts;
    let config = src.config;
    with_human(out, "used_memory", facts.used_memory);
    with_human(out, "used_memory_rss", facts.rss);
    with_human(out, "used_memory_peak", facts.used_memory_peak);
    out.add("used_memory_peak_perc", Value::Percent(report.peak_percent()));
    out.add("used_memory_overhead", report.overhead);
    out.add("used_memory_startup", facts.used_memory_startup);
    out.add("used_memory_dataset", report.dataset);
    out.add("used_memory_dataset_perc", Value::Percent(report.dataset_percent()));
    let (allocated, active, resident) = facts.allocator;
    out.integers(&[
        ("allocator_allocated", allocated),
        ("allocator_active", active),
        ("allocator_resident", resident),
    ]);
    with_human(out, "total_system_memory", facts.total_system_memory);
    if let Some(limit) = crate::lock(&src.node.base.memory_limit).container {
        with_human(out, "container_memory_limit", limit);
    }
    let mut scripts = src.node.scripts.memory();
    for bytes in [&mut scripts.vm_eval, &mut scripts.vm_functions] {
        *bytes = src.node.base.host.interpreter_memory(*bytes);
    }
    out.integers(&[("used_memory_lua", scripts.vm_eval), ("used_memory_vm_eval", scripts.vm_eval)]);
    out.add("used_memory_lua_human", human_bytes(scripts.vm_eval));
    out.integers(&[
        ("used_memory_scripts_eval", scripts.cached_bytes),
        ("number_of_cached_scripts", scripts.cached),
        ("number_of_functions", scripts.functions),
        ("number_of_libraries", scripts.libraries),
        ("used_memory_vm_functions", scripts.vm_functions),
        ("used_memory_vm_total", scripts.vm_eval + scripts.vm_functions),
    ]);
    out.add("used_memory_vm_total_human", human_bytes(scripts.vm_eval + scripts.vm_functions));
    out.add("used_memory_functions", scripts.library_bytes);
    with_human(out, "used_memory_scripts", scripts.cached_bytes + scripts.library_bytes);
    with_human(out, "maxmemory", config.maxmemory.bytes);
    policy(src, out);
    out.add("allocator_frag_ratio", Value::Float(ratio(active, allocated), 2));
    out.add("allocator_frag_bytes", difference(active, allocated));
    out.add("allocator_rss_ratio", Value::Float(ratio(resident, active), 2));
    out.add("allocator_rss_bytes", difference(resident, active));
    out.add("rss_overhead_ratio", Value::Float(ratio(facts.rss, resident), 2));
    out.add("rss_overhead_bytes", difference(facts.rss, resident));
    out.add("mem_fragmentation_ratio", Value::Float(ratio(facts.rss, facts.used_memory), 2));
    out.add("mem_fragmentation_bytes", difference(facts.rss, facts.used_memory));
    let log_bytes = src.node.log.stats().memory_bytes;
    let pending = src.node.base.stats.lazyfree_pending.load(Relaxed).max(0) as u64;
    out.integers(&[
        ("mem_not_counted_for_evict", src.node.memory.not_counted_for_evict()),
        ("mem_replication_backlog", report.backlog),
        ("mem_total_replication_buffers", log_bytes),
        ("mem_clients_slaves", report.clients_slaves),
        ("mem_clients_normal", report.clients_normal),
        ("mem_cluster_links", src.node.slots.cluster.waiting_bytes()),
        ("mem_aof_buffer", src.node.storage.file_buffer_bytes()),
    ]);
    out.add("mem_allocator", facts.allocator_name);
    out.add("active_defrag_running", u64::from(src.node.memory.defrag.effort()));
    out.add("lazyfree_pending_objects", pending);
    out.add("lazyfreed_objects", src.node.base.stats.lazyfreed.load(Relaxed));
}

/// Job queues refuse or warn of a server that may evict their keys, so a client gets the policy of its own database.
fn policy(src: &Source<'_>, out: &mut Fields) {
    let policy = src.config.maxmemory_policy.as_str();
    let Some(listed) = src.config.eviction_databases.listed() else {
        return out.add("maxmemory_policy", policy);
    };
    let is_protected = src.client.is_some_and(|client| !listed.contains(&client.db.load(Relaxed)));
    out.add("maxmemory_policy", if is_protected { "noeviction" } else { policy });
    out.add("eviction_policy", policy);
    let numbers: Vec<String> = listed.iter().map(u32::to_string).collect();
    out.add("eviction_databases", numbers.join(","));
}

fn with_human(out: &mut Fields, name: &'static str, bytes: u64) {
    out.add(name, bytes);
    out.add(format!("{name}_human"), human_bytes(bytes));
}
