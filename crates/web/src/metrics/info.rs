//! Turns INFO fields into metrics.

use std::collections::HashMap;

use resp::info::{Fields, Value};

use super::{Labels, Metrics, names};

const INSTANCE_LABELS: [&str; 9] = [
    "maxmemory_policy",
    "os",
    "process_id",
    "redis_build_id",
    "redis_mode",
    "redis_version",
    "role",
    "run_id",
    "tcp_port",
];
/// Fields that become `redoubt_<field>`.
const SYNC_GAUGES: [(&str, &str); 7] = [
    ("sync_copies", "Nodes in the in-sync set, the master included."),
    ("sync_min_copies", "Fewest copies with which the master accepts writes."),
    ("sync_voters", "Voters that store the in-sync set."),
    ("sync_epoch", "Epoch of the in-sync set."),
    ("sync_commit_offset", "Replication offset that every member has."),
    ("sync_member", "Whether this node is a committed member of the in-sync set."),
    ("sync_possible_loss_epoch", "The last epoch that began with possible data loss, or 0."),
];
/// Likewise.
const SETTINGS_GAUGES: [(&str, &str); 5] = [
    ("users_digest", "Digest of the ACL users; equal on nodes that have the same ones."),
    (
        "settings_digest",
        "Digest of the directives that a group shares; equal on nodes that have the same values.",
    ),
    ("users_unsaved", "Whether a restart would undo changes to ACL users."),
    ("settings_unsaved", "Directives whose values a restart would undo."),
    ("group_settings_version", "Changes to the group's users and settings that this node has."),
];
/// The other fields that start with `replay_` are counters.
const REPLAY_GAUGES: [&str; 3] = ["replay_sessions", "replay_reply_bytes", "replay_pubsub_bytes"];

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Flag(is_set) | Value::Outcome(is_set) => Some(f64::from(*is_set)),
        Value::Float(number, _) | Value::Percent(number) => Some(*number),
        Value::Text(text) => match text.as_str() {
            "ok" | "up" => Some(1.0),
            "fail" | "down" => Some(0.0),
            other => other.parse().ok(),
        },
        Value::Record(_) => None,
    }
}

struct Info<'a>(HashMap<&'a str, &'a Value>);

impl Info<'_> {
    fn text(&self, field: &str) -> String {
        self.0.get(field).map(ToString::to_string).unwrap_or_default()
    }

    fn number(&self, field: &str) -> Option<f64> {
        number(self.0.get(field)?)
    }
}

impl Metrics {
    /// Adds the metrics of a status snapshot. `shard` is the node's shard ID in a cluster.
    pub fn add_status(&mut self, sections: &[(&str, Fields)], shard: Option<&str>) {
        let fields = || sections.iter().flat_map(|(_, fields)| &fields.0);
        let info = Info(fields().map(|(name, value)| (name.as_ref(), value)).collect());
        self.add_instance(&info);
        for (name, value) in fields() {
            match value {
                Value::Record(record) => self.add_record(name, record, &info),
                value => self.add_field(name, value),
            }
        }
        if info.text("role") == "slave" {
            self.add_master_link(&info);
        }
        self.add_sync(&info, shard);
    }

    /// Adds those of the fields for which redis_exporter has a metric.
    pub fn add_fields(&mut self, fields: &Fields) {
        fields.0.iter().for_each(|(name, value)| self.add_field(name, value));
    }

    /// Adds the key counts of one database.
    pub fn add_database(&mut self, db: &str, keys: f64, expiring: f64) {
        self.gauge("redis_db_keys", "Keys.", &[("db", db)], keys);
        self.gauge("redis_db_keys_expiring", "Keys with a TTL.", &[("db", db)], expiring);
    }

    fn add_settings(&mut self, info: &Info<'_>, labels: Labels<'_>) {
        for (field, help) in SETTINGS_GAUGES {
            if let Some(value) = info.number(field) {
                self.gauge(&format!("redoubt_{field}"), help, labels, value);
            }
        }
        if info.0.contains_key("group_settings") {
            let help = "Whether this node refuses new clients until it has the group's settings.";
            self.flag(
                "redoubt_group_settings_waiting",
                help,
                labels,
                info.text("group_settings") == "waiting",
            );
        }
    }

    fn add_field(&mut self, field: &str, value: &Value) {
        let Some(value) = number(value) else { return };
        let help = || format!("INFO field {field}.");
        if let Some(name) = names::gauge(field) {
            self.gauge(&format!("redis_{name}"), &help(), &[], value);
        } else if let Some(name) = names::counter(field) {
            self.counter(&format!("redis_{name}"), &help(), &[], value);
        } else if REPLAY_GAUGES.contains(&field) {
            self.gauge(&format!("redoubt_{field}"), &help(), &[], value);
        } else if field.starts_with("replay_") || field == "log_lines_dropped" {
            self.counter(&format!("redoubt_{field}_total"), &help(), &[], value);
        } else if field == "latest_fork_usec" {
            self.gauge("redis_latest_fork_seconds", &help(), &[], value / 1e6);
        }
    }

    fn add_instance(&mut self, info: &Info<'_>) {
        self.flag("redis_up", "The server answers.", &[], true);
        let values = INSTANCE_LABELS.map(|field| info.text(field));
        let labels: Vec<_> =
            INSTANCE_LABELS.into_iter().zip(values.iter().map(String::as_str)).collect();
        self.flag("redis_instance_info", "Facts about the server.", &labels, true);
        let version = info.text("redoubt_version");
        self.flag("redoubt_build_info", "Redoubt's version.", &[("version", &version)], true);
        if let Some((now, uptime)) =
            info.number("server_time_usec").zip(info.number("uptime_in_seconds"))
        {
            let started = (now / 1e6).floor() - uptime;
            self.gauge("redis_start_time_seconds", "Unix time of the start.", &[], started);
        }
    }

    fn add_record(&mut self, name: &str, record: &Fields, info: &Info<'_>) {
        let get = |field| record.get(field).and_then(number).unwrap_or(0.0);
        if let Some(command) = name.strip_prefix("cmdstat_") {
            for (name, help, value) in [
                ("redis_commands_total", "Calls.", get("calls")),
                ("redis_commands_duration_seconds_total", "Execution time.", get("usec") / 1e6),
                ("redis_commands_rejected_calls_total", "Calls not run.", get("rejected_calls")),
                ("redis_commands_failed_calls_total", "Calls that failed.", get("failed_calls")),
            ] {
                self.counter(name, help, &[("cmd", command)], value);
            }
        } else if let Some(command) = name.strip_prefix("latency_percentiles_usec_") {
            self.add_percentiles(command, record, info);
        } else if let Some(code) = name.strip_prefix("errorstat_") {
            self.counter("redis_errors_total", "Error replies.", &[("err", code)], get("count"));
        } else if name.starts_with("db") {
            self.add_database(name, get("keys"), get("expires"));
            let ttl = get("avg_ttl") / 1e3;
            self.gauge("redis_db_avg_ttl_seconds", "Estimated mean TTL.", &[("db", name)], ttl);
        } else if name.starts_with("slave") {
            let text = |field| record.get(field).map(Value::to_string).unwrap_or_default();
            let [ip, port, state] = ["ip", "port", "state"].map(text);
            let labels: Labels<'_> =
                &[("slave_ip", &ip), ("slave_port", &port), ("slave_state", &state)];
            let behind =
                (info.number("master_repl_offset").unwrap_or(0.0) - get("offset")).max(0.0);
            for (name, help, value) in [
                ("redis_connected_slave_lag_seconds", "Age of the last ack.", get("lag")),
                ("redis_connected_slave_offset_bytes", "Acknowledged offset.", get("offset")),
                ("redoubt_replica_lag_bytes", "Bytes not yet acknowledged.", behind),
            ] {
                self.gauge(name, help, labels, value);
            }
        }
    }

    fn add_percentiles(&mut self, command: &str, percentiles: &Fields, info: &Info<'_>) {
        let mut add = |suffix, labels: Labels<'_>, value: Option<&Value>| {
            let (help, value) = ("Execution time since the start.", value.and_then(number));
            self.summary(
                "redis_latency_percentiles_usec",
                help,
                suffix,
                labels,
                value.unwrap_or(0.0),
            );
        };
        for (name, value) in &percentiles.0 {
            add("", &[("cmd", command), ("quantile", name.trim_start_matches('p'))], Some(value));
        }
        if let Some(Value::Record(stats)) = info.0.get(format!("cmdstat_{command}").as_str()) {
            add("_sum", &[("cmd", command)], stats.get("usec"));
            add("_count", &[("cmd", command)], stats.get("calls"));
        }
    }

    fn add_master_link(&mut self, info: &Info<'_>) {
        let [host, port, read_only] =
            ["master_host", "master_port", "slave_read_only"].map(|field| info.text(field));
        let labels: Labels<'_> =
            &[("master_host", &host), ("master_port", &port), ("read_only", &read_only)];
        self.flag("redis_slave_info", "The master of this replica.", labels, true);
        for (name, field) in [
            ("redis_master_link_up", "master_link_status"),
            ("redis_master_last_io_seconds_ago", "master_last_io_seconds_ago"),
            ("redis_master_sync_in_progress", "master_sync_in_progress"),
            ("redis_slave_repl_offset", "slave_repl_offset"),
        ] {
            if let Some(value) = info.number(field) {
                self.gauge(name, &format!("INFO field {field}."), &labels[..2], value);
            }
        }
    }

    fn add_sync(&mut self, info: &Info<'_>, shard: Option<&str>) {
        let role = match info.text("role").as_str() {
            "" => return,
            "master" => "master",
            _ => "replica",
        };
        let group = shard.map_or_else(|| info.text("redoubt_group_id"), str::to_owned);
        let group = ("shard", group.as_str());
        let mode = if info.text("replication_mode") == "sync" { "sync" } else { "async" };
        let pending = info.text("replication_mode_pending");
        let labels = [group, ("role", role), ("mode", mode), ("pending", &pending)];
        self.flag("redoubt_replication_info", "Role and replication mode.", &labels, true);
        self.flag("redoubt_master", "Whether this node is a master.", &[group], role == "master");
        self.add_settings(info, &[group]);
        for (name, help) in [
            (
                "redoubt_backup_age_seconds",
                "Age of the backup's newest restorable point; -1 before the first.",
            ),
            ("redoubt_backup_gaps", "Spans in the backup's archive that cannot be restored."),
            (
                "redoubt_backup_last_gap_age_seconds",
                "Time since the last such span ended; -1 if there is none.",
            ),
            (
                "redoubt_backup_unarchived_bytes",
                "Log that this node keeps because the archive lacks it.",
            ),
            ("redoubt_backup_unarchived_limit_bytes", "How much of that log this node can keep."),
        ] {
            if let Some(value) = info.number(name.trim_start_matches("redoubt_")) {
                self.gauge(name, help, &[group], value);
            }
        }
        let [state, reason, remedy] =
            ["sync_state", "sync_reason", "sync_remedy"].map(|field| info.text(field));
        // A spare has no copies to watch.
        if state.is_empty() || info.text("group_shard") == "0" {
            return;
        }
        for known in ["ok", "degraded", "blocked"] {
            let labels = [group, ("state", known)];
            self.flag("redoubt_sync_state", "1 for the current state.", &labels, state == known);
        }
        if !reason.is_empty() {
            let labels = [group, ("state", &state), ("reason", &reason), ("remedy", &remedy)];
            self.flag("redoubt_sync_problem", "Why the state is not ok.", &labels, true);
        }
        for (field, help) in SYNC_GAUGES {
            if let Some(value) = info.number(field) {
                self.gauge(&format!("redoubt_{field}"), help, &[group], value);
            }
        }
        if let Some((count, usec)) =
            info.number("sync_commits").zip(info.number("sync_commit_usec"))
        {
            let (name, help) = ("redoubt_sync_commit_seconds", "Sampled commit latency.");
            self.summary(name, help, "_sum", &[group], usec / 1e6);
            self.summary(name, help, "_count", &[group], count);
        }
    }
}
