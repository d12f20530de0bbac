//! The readiness and metrics of a sentinel.

use crate::sentinel::Brain;
use resp::{Protocol, Reply, ReplyParser, Value};
use sentinel::{FailoverStats, MasterStatus, Status};
use web::metrics::{Labels, Metrics};
use web::replies::{Record, text};

fn status(brain: &Brain) -> (Status, String) {
    brain.with_machine(|machine| (machine.status(), machine.info(None, &[b"sentinel"], &[])))
}

/// A sentinel is ready once it can take part in a failover. It stays ready when other members fail.
pub fn readiness(brain: &Brain) -> Result<(), &'static str> {
    let (status, info) = status(brain);
    let info = Record::from_info(&info);
    let has_discovered = |group: &MasterStatus| {
        let mut nodes = group.replicas.iter().chain([&group.node]);
        nodes.any(|node| !node.runid.is_empty()) && group.peers.len() as u64 + 1 >= group.quorum
    };
    if !status.masters.iter().all(has_discovered) {
        Err("discovering")
    } else if status.muted || info.int("sentinel_sync_voting") < info.int("sentinel_sync_groups") {
        Err("not-voter")
    } else {
        Ok(())
    }
}

pub fn metrics(brain: &Brain, out: &mut Metrics) {
    let (status, info) = status(brain);
    out.add_info_text(&info);
    for group in &status.masters {
        let mut replies = Reply::new(Protocol::Resp2);
        let failovers = brain.with_machine(|machine| machine.report(&group.name, &mut replies));
        let mut parser = ReplyParser::new();
        parser.feed(replies.bytes());
        // It may have been removed since the status was taken.
        if let (Some(failovers), Ok(Some(fields)), Ok(Some(quorum))) =
            (failovers, parser.next(), parser.next())
        {
            let fields = Record::from_pairs(&fields);
            members(group, &fields, &quorum, out);
            failover_metrics(group, &failovers, out);
            sync_metrics(&group.name, &fields, out);
        }
    }
}

fn members(group: &MasterStatus, fields: &Record, quorum: &Value, out: &mut Metrics) {
    let state = match (group.o_down, group.s_down) {
        (Some(_), _) => "odown",
        (None, Some(_)) => "sdown",
        (None, None) => "ok",
    };
    let (name, address) = (("master_name", group.name.as_str()), fields.address());
    let labels = [("master_address", address.as_str()), name, ("master_status", state)];
    out.flag("redis_sentinel_master_status", "Whether the master is up.", &labels, state == "ok");
    let replicas_up = group.replicas.iter().filter(|node| !node.s_down).count();
    let peers_up = group.peers.iter().filter(|peer| !peer.s_down).count();
    for (name, help, count) in [
        ("redis_sentinel_master_slaves", "Known replicas.", group.replicas.len()),
        ("redis_sentinel_master_ok_slaves", "Replicas that are up.", replicas_up),
        ("redis_sentinel_master_sentinels", "Known sentinels.", group.peers.len() + 1),
        ("redis_sentinel_master_ok_sentinels", "Sentinels that are up.", peers_up + 1),
    ] {
        out.gauge(name, help, &labels[..2], count as f64);
    }
    let (message, is_ok) = (text(quorum), !matches!(quorum, Value::Error(_)));
    let help = "Whether a failover could be authorized.";
    out.flag("redis_sentinel_master_ckquorum_status", help, &[name, ("message", &message)], is_ok);
}

fn failover_metrics(group: &MasterStatus, stats: &FailoverStats, out: &mut Metrics) {
    let labels: Labels<'_> = &[("master_name", &group.name)];
    let help = "Failovers and switchovers that this sentinel has seen.";
    out.counter("redoubt_failovers_total", help, labels, stats.completed as f64);
    let help = "Attempts that this sentinel gave up, including lost elections.";
    out.counter("redoubt_failover_aborts_total", help, labels, stats.aborted as f64);
    let help = "Whether this sentinel is attempting a failover.";
    out.flag("redoubt_failover_in_progress", help, labels, group.failover_epoch.is_some());
    let seconds = |ms: u64| ms as f64 / 1e3;
    out.histogram(
        "redoubt_failover_duration_seconds",
        "From the old master's last reply, or a switchover's election, to the switch.",
        labels,
        FailoverStats::BOUNDS_MS.map(seconds).into_iter().zip(stats.within),
        (seconds(stats.total_ms), stats.timed),
    );
    if stats.timed > 0 {
        let help = "Duration of the last failover.";
        out.gauge("redoubt_last_failover_duration_seconds", help, labels, seconds(stats.last_ms));
    }
}

fn sync_metrics(group: &str, fields: &Record, out: &mut Metrics) {
    let (group, is_sync) = (("master_name", group), fields.get("replication-mode") == "sync");
    out.flag("redoubt_sentinel_sync_mode", "Whether the group is in sync mode.", &[group], is_sync);
    for (field, help) in [
        ("voter", "Whether this sentinel is a committed voter."),
        ("epoch", "Epoch of the in-sync set."),
        ("copies", "Nodes in the in-sync set, the master included."),
    ] {
        if let Some(value) = fields.int(&format!("sync-{field}")) {
            out.gauge(&format!("redoubt_sentinel_sync_{field}"), help, &[group], value as f64);
        }
    }
    let (reason, remedy) = (fields.get("sync-reason"), fields.get("sync-remedy"));
    if !reason.is_empty() {
        let labels = [group, ("reason", reason), ("remedy", remedy)];
        out.flag("redoubt_sentinel_sync_problem", "Why the group is blocked.", &labels, true);
    }
}
