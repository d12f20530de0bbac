//! The probes and metrics of a data node.

use node::Node;
use role::Transition;
use web::endpoint::Probe;
use web::metrics::Metrics;

/// The sections that do not wait for a script.
const WITHOUT_STRIPES: [&str; 6] =
    ["Server", "Replication", "CPU", "Commandstats", "Errorstats", "Cluster"];

pub fn probe(node: &Node, probe: Probe) -> Result<(), String> {
    let status = node.ha().status();
    if let Some(why) = node.why_unavailable() {
        // Sync mode holds writes as `unconfirmed`, and knows the cause.
        return Err(status.sync_blocker().filter(|_| why == "unconfirmed").unwrap_or(why).into());
    }
    let is_master = !status.is_replica;
    let require = |holds: bool, why: &str| if holds { Ok(()) } else { Err(why.to_owned()) };
    let is_linked = is_master || status.is_linked;
    match probe {
        Probe::Master => {
            require(is_master, "replica")?;
            status.sync_blocker().map_or(Ok(()), Err)?;
            // That is how an isolated master looks.
            require(node.why_writes_held() != Some("too-few-replicas"), "too-few-replicas")
        }
        _ if node.base.shutdown.is_running() => Err("shutting-down".into()),
        Probe::Replica => require(!is_master, "master").and(require(is_linked, "link-down")),
        Probe::Ready => match status.in_sync_mode() {
            Some(sync) => require(sync.is_member, "not-member"),
            None => require(is_linked, "link-down"),
        },
    }
}

pub fn metrics(node: &Node, user: &[u8], out: &mut Metrics) {
    let is_busy = node.scripts.is_busy();
    let status = node.status(|section| !is_busy || WITHOUT_STRIPES.contains(&section));
    let (shard, cluster_info) = node.slots.cluster_summary().unzip();
    out.add_status(&status.sections, shard.as_deref());
    out.add_fields(&cluster_info.unwrap_or_default());

    let config = &node.base.shared_settings().config;
    // Like redis_exporter, report empty databases, but only the usual ones.
    let usual = if config.cluster_enabled { 1 } else { config.databases.min(16) };
    for db in (0..usual).map(|index| format!("db{index}")) {
        if !is_busy && status.get(&db).is_none() {
            out.add_database(&db, 0.0, 0.0);
        }
    }
    for (name, value) in [
        ("redis_config_maxclients", f64::from(config.maxclients)),
        ("redis_config_maxmemory", config.maxmemory.bytes as f64),
        ("redis_config_io_threads", f64::from(config.io_threads)),
    ] {
        out.gauge(name, "The directive's value.", &[], value);
    }

    let ha = node.ha().status();
    let held = ha.sync_blocker().filter(|_| !ha.is_replica).or_else(|| node.why_writes_held());
    let help = "Whether this master holds or refuses writes, and why.";
    out.flag("redoubt_writes_held", help, &[("reason", held.unwrap_or(""))], held.is_some());
    let transitions = node.ha.role().transitions();
    for (change, kinds) in [
        ("promoted", &[Transition::Promoted, Transition::TookOver][..]),
        ("repointed", &[Transition::Repointed]),
    ] {
        let counts = transitions.iter().filter(|(kind, _)| kinds.contains(kind));
        let count = counts.map(|(_, count)| count).sum::<u64>() as f64;
        let help = "Times that this replica became the master, or got another one.";
        out.counter("redoubt_role_changes_total", help, &[("change", change)], count);
    }
    latencies(node, out);
    let shard = shard.or_else(|| status.get("redoubt_group_id").map(ToString::to_string));
    super::queues::metrics(node, user, &shard.unwrap_or_default(), out);
}

fn latencies(node: &Node, out: &mut Metrics) {
    let (length, newest) = node.base.slowlog_summary();
    let (id, usec) = newest.unwrap_or_default();
    out.gauge("redis_slowlog_length", "Entries in the slow log.", &[], length as f64);
    out.gauge("redis_slowlog_last_id", "ID of the newest slow log entry.", &[], id as f64);
    let help = "Duration of the newest slow log entry.";
    out.gauge("redis_last_slow_execution_duration_seconds", help, &[], usec as f64 / 1e6);
    for (event, (time, ms)) in node.base.latency_spikes() {
        let labels = [("event_name", event)];
        out.gauge("redis_latency_spike_last", "Unix time of the last spike.", &labels, time as f64);
        let help = "Duration of the last spike.";
        out.gauge("redis_latency_spike_duration_seconds", help, &labels, ms as f64 / 1e3);
    }
    for latency in node.base.command_latencies() {
        let below = |bound: u64| -> u64 {
            latency.buckets.iter().take_while(|(top, _)| *top < bound).map(|(_, calls)| calls).sum()
        };
        // Every command has the same bounds, so that their buckets can be summed.
        let buckets =
            (0..=10).map(|power| 4u64.pow(power)).map(|bound| (bound as f64, below(bound)));
        let (labels, totals) = ([("cmd", latency.command)], (latency.usec as f64, below(u64::MAX)));
        out.histogram("redis_commands_latencies_usec", "Execution time.", &labels, buckets, totals);
    }
}
