//! The sections of INFO that show counters: Stats, Commandstats, Errorstats, Latencystats.

use super::{Fields, Source, Value};
use crate::base::stats::{HISTOGRAM_BUCKETS, Stats, bucket_top};
use crate::exec::registry::registry;
use crate::lock;
use crate::messages::pubsub::Topic;
use std::sync::atomic::Ordering::Relaxed;

pub(super) fn section(src: &Source<'_>, out: &mut Fields) {
    let node = src.node;
    let stats = &node.base.stats;
    let rates = *lock(&stats.rates);
    // A sentinel has no replicas.
    let sync = if node.sentinel().is_none() {
        node.ha.repl().master().stats()
    } else {
        Default::default()
    };
    let listened = |topic| node.messages.pubsub.count(topic) as u64;
    let keyspace = src.walk.stats;
    out.integers(&[
        ("total_connections_received", stats.connections.load(Relaxed)),
        ("total_commands_processed", stats.sum(|worker| &worker.total_commands)),
        ("instantaneous_ops_per_sec", rates.mean(0)),
        ("total_net_input_bytes", stats.sum(|worker| &worker.net_input)),
        ("total_net_output_bytes", stats.sum(|worker| &worker.net_output)),
        ("total_net_repl_input_bytes", stats.sum(|worker| &worker.repl_input)),
        ("total_net_repl_output_bytes", stats.sum(|worker| &worker.repl_output)),
    ]);
    for (which, name) in [
        "instantaneous_input_kbps",
        "instantaneous_output_kbps",
        "instantaneous_input_repl_kbps",
        "instantaneous_output_repl_kbps",
    ]
    .into_iter()
    .enumerate()
    {
        out.add(name, Value::Float(rates.mean(which + 1) as f64 / 1024.0, 2));
    }
    out.integers(&[
        ("rejected_connections", stats.rejected_connections.load(Relaxed)),
        ("sync_full", sync.full),
        ("sync_partial_ok", sync.partial_ok),
        ("sync_partial_err", sync.partial_err),
        ("expired_subkeys", keyspace.expired_fields),
        ("expired_keys", keyspace.expired),
    ]);
    let expiry = *lock(&stats.expiry);
    out.add("expired_stale_perc", Value::Float(expiry.stale * 100.0, 2));
    out.add("expired_time_cap_reached_count", expiry.cut_short);
    out.add("expire_cycle_cpu_milliseconds", expiry.usec / 1000);
    out.add("evicted_keys", keyspace.evicted);
    out.add("evicted_clients", src.node.memory.evicted_clients());
    out.add("evicted_scripts", node.scripts.evicted());
    let (exceeded, present) = src.node.memory.eviction.exceeded_ms(src.now.mono_us);
    out.integers(&[
        ("total_eviction_exceeded_time", exceeded),
        ("current_eviction_exceeded_time", present),
        ("keyspace_hits", keyspace.hits),
        ("keyspace_misses", keyspace.misses),
        ("pubsub_channels", listened(Topic::Channel)),
        ("pubsub_patterns", listened(Topic::Pattern)),
        ("pubsubshard_channels", listened(Topic::Shard)),
    ]);
    // Snapshots need no fork; what follows belongs to things that this server does not have.
    out.zeroes(&["latest_fork_usec", "total_forks"]);
    out.add("migrate_cached_sockets", node.blocking.migrations.connections.load(Relaxed));
    out.add("slave_expires_tracked_keys", src.walk.own_times);
    out.integers(&node.memory.defrag.fields(src.now.mono_us));
    let tracking = node.messages.tracking.counts();
    let commands_usec = stats.commands_usec();
    let (cycles, cycle_usec) = (rates.mean(5), rates.mean(6));
    out.integers(&[
        ("tracking_total_keys", tracking.keys as u64),
        ("tracking_total_items", tracking.items as u64),
        ("tracking_total_prefixes", tracking.prefixes as u64),
        ("unexpected_error_replies", stats.unexpected_errors.load(Relaxed)),
        ("total_error_replies", stats.total_errors.load(Relaxed)),
        ("dump_payload_sanitizations", 0),
        ("total_reads_processed", stats.sum(|worker| &worker.reads)),
        ("total_writes_processed", stats.sum(|worker| &worker.writes)),
        ("io_threaded_reads_processed", 0),
        ("io_threaded_writes_processed", 0),
        ("client_query_buffer_limit_disconnections", stats.over_query_limit.load(Relaxed)),
        ("client_output_buffer_limit_disconnections", stats.over_output_limit.load(Relaxed)),
        ("reply_buffer_shrinks", 0),
        ("reply_buffer_expands", 0),
        ("eventloop_cycles", stats.sum(|worker| &worker.cycles)),
        ("eventloop_duration_sum", stats.sum(|worker| &worker.cycle_usec)),
        ("eventloop_duration_cmd_sum", commands_usec),
        ("instantaneous_eventloop_cycles_per_sec", cycles),
        ("instantaneous_eventloop_duration_usec", cycle_usec.checked_div(cycles).unwrap_or(0)),
        ("acl_access_denied_auth", stats.auth_denied.load(Relaxed)),
        ("acl_access_denied_cmd", stats.command_denied.load(Relaxed)),
        ("acl_access_denied_key", stats.key_denied.load(Relaxed)),
        ("acl_access_denied_channel", stats.channel_denied.load(Relaxed)),
        ("log_lines_dropped", node.base.host.dropped_log_lines()),
    ]);
}

/// Counters of one command over all workers.
#[derive(Clone, Copy, Default)]
struct Sums {
    calls: u64,
    usec: u64,
    rejected: u64,
    failed: u64,
}

impl Stats {
    fn command(&self, index: usize) -> Sums {
        self.all.load().iter().map(|worker| &worker.commands[index]).fold(
            Sums::default(),
            |sums, stat| Sums {
                calls: sums.calls + stat.calls.load(Relaxed),
                usec: sums.usec + stat.usec.load(Relaxed),
                rejected: sums.rejected + stat.rejected.load(Relaxed),
                failed: sums.failed + stat.failed.load(Relaxed),
            },
        )
    }

    /// Microseconds in commands, all of them together.
    fn commands_usec(&self) -> u64 {
        let one = |worker: &std::sync::Arc<crate::WorkerStats>| {
            worker.commands.iter().map(|stat| stat.usec.load(Relaxed)).fold(0, u64::wrapping_add)
        };
        self.all.load().iter().map(one).fold(0, u64::wrapping_add)
    }

    /// How often one command took how long, over all workers: the histogram's buckets.
    pub(crate) fn histogram(&self, index: usize) -> Vec<u64> {
        let all = self.all.load();
        let sum = |bucket| all.iter().map(|it| it.commands[index].histogram.get(bucket)).sum();
        (0..HISTOGRAM_BUCKETS).map(sum).collect()
    }
}

pub(super) fn commandstats(src: &Source<'_>, out: &mut Fields) {
    for command in sorted_commands() {
        let sums = src.node.base.stats.command(command.index);
        if sums.calls + sums.rejected + sums.failed == 0 {
            continue;
        }
        let per_call = if sums.calls == 0 { 0.0 } else { sums.usec as f64 / sums.calls as f64 };
        out.add(
            format!("cmdstat_{}", command.spec.name),
            Fields::default()
                .with("calls", sums.calls)
                .with("usec", sums.usec)
                .with("usec_per_call", Value::Float(per_call, 2))
                .with("rejected_calls", sums.rejected)
                .with("failed_calls", sums.failed),
        );
    }
}

fn sorted_commands() -> &'static [crate::CommandRef] {
    static SORTED: std::sync::LazyLock<Vec<crate::CommandRef>> = std::sync::LazyLock::new(|| {
        let mut all = registry().by_index.clone();
        all.sort_by_key(|command| command.spec.name);
        all
    });
    &SORTED
}

pub(super) fn errorstats(src: &Source<'_>, out: &mut Fields) {
    let errors = lock(&src.node.base.stats.errors).clone();
    for (code, count) in &errors {
        out.add(format!("errorstat_{code}"), Fields::default().with("count", *count));
    }
}

pub(super) fn latencystats(src: &Source<'_>, out: &mut Fields) {
    for command in sorted_commands() {
        if src.node.base.stats.command(command.index).calls == 0 {
            continue;
        }
        let histogram = src.node.base.stats.histogram(command.index);
        let total: u64 = histogram.iter().sum();
        if total == 0 {
            continue;
        }
        let mut values = Fields::default();
        for &p in src.config.latency_tracking_info_percentiles.iter() {
            let usec = percentile(&histogram, total, p) as f64;
            values.add(format!("p{}", percentile_name(p)), Value::Float(usec, 3));
        }
        out.add(format!("latency_percentiles_usec_{}", command.spec.name), values);
    }
}

/// `99.9`, without zeros at the end.
fn percentile_name(p: f64) -> String {
    format!("{p}")
}

/// The time in microseconds that `p` percent of the calls kept within, as exact as the buckets are.
fn percentile(histogram: &[u64], total: u64, p: f64) -> u64 {
    let wanted = ((total as f64 * p / 100.0).ceil() as u64).clamp(1, total);
    let mut seen = 0;
    for (bucket, &count) in histogram.iter().enumerate() {
        seen += count;
        if seen >= wanted {
            return bucket_top(bucket);
        }
    }
    bucket_top(HISTOGRAM_BUCKETS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_tops_of_their_buckets() {
        let mut histogram = vec![0; HISTOGRAM_BUCKETS];
        histogram[3] = 98;
        histogram[40] = 1;
        histogram[60] = 1;
        assert_eq!(percentile(&histogram, 100, 0.0), 3);
        assert_eq!(percentile(&histogram, 100, 50.0), 3);
        assert_eq!(percentile(&histogram, 100, 98.0), 3);
        assert_eq!(percentile(&histogram, 100, 99.0), bucket_top(40));
        assert_eq!(percentile(&histogram, 100, 99.9), bucket_top(60));
        assert_eq!(percentile(&histogram, 100, 100.0), bucket_top(60));
        assert_eq!((percentile_name(50.0), percentile_name(99.9)), ("50".into(), "99.9".into()));
    }
}
