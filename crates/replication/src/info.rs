//! `INFO replication` and ROLE, put together from the log and the two machines.

use resp::Reply;
use resp::info::{Fields, Value};
use stdx::MonoMs;

use crate::log::Log;
use crate::master::MasterSide;
use crate::replica::{LinkState, ReplicaLink};

/// Directives that INFO repeats.
#[derive(Clone, Debug)]
pub struct InfoSettings {
    /// `replica-priority`
    pub replica_priority: u64,
    /// `replica-read-only`
    pub replica_read_only: bool,
    /// `replica-announced`
    pub replica_announced: bool,
    /// This master came back empty while its replicas hold data.
    pub came_back_empty: bool,
    /// The addresses of the nodes that have better data than this master.
    pub nodes_ahead: Vec<String>,
    /// `min-replicas-to-write` and `min-replicas-max-lag` in seconds, if both are set.
    pub min_replicas: Option<u64>,
}

/// The section's fields, in the order of Redis 7.0. Other nodes' addresses are those that
/// they have in `view`.
/// Source: redis 7.0 `server.c:genRedisInfoString`.
pub fn section(
    now: MonoMs,
    settings: &InfoSettings,
    log: &Log,
    link: &ReplicaLink,
    master: &MasterSide,
    view: Option<&str>,
) -> Fields {
    let mut out = Fields::default();
    match link.status(now) {
        None => {
            out.add("role", "master");
            if settings.came_back_empty {
                out.add("master_came_back_empty", true);
            }
            if !settings.nodes_ahead.is_empty() {
                out.add("master_nodes_ahead", settings.nodes_ahead.join(","));
            }
        }
        Some(_) => replica_lines(now, settings, link, view, &mut out),
    }
    out.add("connected_slaves", master.replica_count());
    if let Some(max_lag_s) = settings.min_replicas {
        let good = master.watermarks().good_replicas(now, max_lag_s);
        out.add("min_slaves_good_slaves", good);
    }
    master.info_replicas(now, view, &mut out);
    let (ids, stats) = (log.ids(), log.stats());
    let failover = master.failover_state().as_str();
    out.add("master_failover_state", failover);
    out.add("master_replid", ids.replid.to_string());
    out.add("master_replid2", ids.replid2.to_string());
    out.add("master_repl_offset", stats.offset);
    out.add("second_repl_offset", ids.second_repl_offset);
    out.add("repl_backlog_active", stats.active);
    out.add("repl_backlog_size", stats.size);
    out.add("repl_backlog_first_byte_offset", stats.first_byte_offset);
    out.add("repl_backlog_histlen", stats.histlen);
    let ancestors = log.ancestors();
    if ancestors.iter().any(|(id, _)| *id != ids.replid2) && log.backup_point().is_some() {
        let pairs = Vec::from_iter(ancestors.iter().map(|(id, end)| format!("{id}={end}")));
        out.add("backup_histories", pairs.join(","));
    }
    out
}

fn replica_lines(
    now: MonoMs,
    settings: &InfoSettings,
    link: &ReplicaLink,
    view: Option<&str>,
    out: &mut Fields,
) {
    let Some(status) = link.status(now) else { return };
    let (host, port) = link.master_in_view(view).unwrap_or((status.host.as_str(), status.port));
    let up = status.state == LinkState::Connected;
    out.add("role", "slave");
    out.add("master_host", host);
    out.add("master_port", port);
    out.add("master_link_status", if up { "up" } else { "down" });
    out.add("master_last_io_seconds_ago", status.last_io_seconds_ago);
    out.add("master_sync_in_progress", status.sync.is_some());
    out.add("slave_read_repl_offset", status.read_offset);
    out.add("slave_repl_offset", status.applied_offset);
    if let Some(sync) = status.sync {
        let left = sync.total_bytes as i64 - sync.read_bytes as i64;
        let percent = match sync.total_bytes {
            0 => 0.0,
            total => sync.read_bytes as f64 / total as f64 * 100.0,
        };
        out.add("master_sync_total_bytes", sync.total_bytes);
        out.add("master_sync_read_bytes", sync.read_bytes);
        out.add("master_sync_left_bytes", left);
        out.add("master_sync_perc", Value::Float(percent, 2));
        out.add("master_sync_last_io_seconds_ago", sync.last_io_seconds_ago);
    }
    if let Some(seconds) = status.down_since_seconds {
        out.add("master_link_down_since_seconds", seconds);
    }
    // No sentinel, Redis's or ours, selects a replica with priority 0.
    let priority = if status.is_faulted { 0 } else { settings.replica_priority };
    out.add("slave_priority", priority);
    out.add("slave_read_only", settings.replica_read_only);
    out.add("replica_announced", settings.replica_announced);
    if status.empty_refused > 0 {
        out.add("master_empty_refused", status.empty_refused);
    }
    if status.waiting_bytes > 0 {
        out.add("master_stream_waiting_bytes", status.waiting_bytes);
    }
    if status.fault_count > 0 {
        out.add("replica_fault", status.is_faulted);
        out.add("replica_fault_count", status.fault_count);
        out.add("replica_fault_retry_seconds", status.fault_retry_seconds);
        // Client libraries parse a value with these characters as a list of fields.
        let reason = status.last_fault.replace(',', ";").replace('=', "?");
        out.add("replica_fault_reason", reason);
    }
    if status.refuses_stranger {
        out.add("master_stranger", true);
    }
    if status.held_back {
        out.add("master_sync_held_back", true);
    }
}

/// The answer of ROLE, with other nodes' addresses as they are in `view`.
/// Source: redis 7.0 `replication.c:roleCommand`.
pub fn role_reply(
    now: MonoMs,
    link: &ReplicaLink,
    master: &MasterSide,
    view: Option<&str>,
    reply: &mut Reply,
) {
    if link.master().is_some() {
        link.role_reply(view, reply);
    } else {
        master.role_reply(now, view, reply);
    }
}
