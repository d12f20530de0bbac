//! The readiness and metrics of a sentinel.

use crate::sentinel::SharedMachine;
use sentinel::{FailoverStats, GroupReport, MasterStatus, SyncStatus};
use web::metrics::{Labels, Metrics};

/// A sentinel is ready once it can take part in a failover. It stays ready when other members fail.
pub fn readiness(machine: &SharedMachine) -> Result<(), &'static str> {
    let (status, groups) = machine.with_machine(|machine| (machine.status(), machine.reports()));
    let has_discovered = |group: &MasterStatus| {
        let mut nodes = group.replicas.iter().chain([&group.node]);
        nodes.any(|node| !node.runid.is_empty()) && group.peers.len() as u64 + 1 >= group.quorum
    };
    if !status.masters.iter().all(has_discovered) {
        Err("discovering")
    } else if status.muted || groups.iter().flat_map(|group| &group.sync).any(|sync| !sync.is_voter)
    {
        Err("not-voter")
    } else {
        Ok(())
    }
}

pub fn metrics(machine: &SharedMachine, out: &mut Metrics) {
    let (counters, groups) =
        machine.with_machine(|machine| (machine.counters(), machine.reports()));
    out.add_fields(&counters);
    for group in &groups {
        members(group, out);
        failover_metrics(&group.status, &group.failovers, out);
        sync_metrics(&group.status.name, group.sync.as_ref(), out);
    }
}

fn members(report: &GroupReport, out: &mut Metrics) {
    let GroupReport { status: group, address: (host, port), quorum, .. } = report;
    let state = match (group.o_down, group.s_down) {
        (Some(_), _) => "odown",
        (None, Some(_)) => "sdown",
        (None, None) => "ok",
    };
    let (name, address) = (("master_name", group.name.as_str()), format!("{host}:{port}"));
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
    let (is_ok, Ok(message) | Err(message)) = (quorum.is_ok(), quorum);
    let help = "Whether a failover could be authorized.";
    out.flag("redis_sentinel_master_ckquorum_status", help, &[name, ("message", message)], is_ok);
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

fn sync_metrics(group: &str, sync: Option<&SyncStatus>, out: &mut Metrics) {
    let (group, is_sync) = (("master_name", group), sync.is_some_and(|sync| sync.is_on));
    out.flag("redoubt_sentinel_sync_mode", "Whether the group is in sync mode.", &[group], is_sync);
    let Some(sync) = sync else { return };
    for (name, help, value) in [
        ("voter", "Whether this sentinel is a committed voter.", sync.is_voter.into()),
        ("epoch", "Epoch of the in-sync set.", sync.epoch),
        ("copies", "Nodes in the in-sync set, the master included.", sync.copies as u64),
    ] {
        out.gauge(&format!("redoubt_sentinel_sync_{name}"), help, &[group], value as f64);
    }
    let (reason, remedy) = (sync.trouble.reason.as_str(), sync.trouble.remedy.as_str());
    if !reason.is_empty() {
        let labels = [group, ("reason", reason), ("remedy", remedy)];
        out.flag("redoubt_sentinel_sync_problem", "Why the group is blocked.", &labels, true);
    }
}
