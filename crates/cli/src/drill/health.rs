//! Whether a drill's group has fully recovered, so that each fault is a single fault. An error says what is missing.

use std::io;

use ::group::verdict::{Severity, Status};
use topology::{ClusterNode, Instance, Liveness, Report, SyncStatus};

use super::group::{Group, NAME};
use super::options::Mode;
use super::process::Process;

fn require(holds: bool, process: &Process, otherwise: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(format!("{} {otherwise}", process.name))) }
}

fn report(group: &Group<'_>, process: &Process) -> io::Result<Report> {
    Ok(Report::collect(&mut group.link(process, &process.port)?, &[])?)
}

/// The data nodes' product and version.
pub fn version(group: &Group<'_>) -> io::Result<String> {
    let fields = report(group, &group.nodes[0])?.info.0.0;
    let named = |name: &str| {
        Some(format!("{name} {}", fields.get(&format!("{}_version", name.to_lowercase()))?))
    };
    Ok(["Redoubt", "Valkey", "Redis"]
        .into_iter()
        .find_map(named)
        .unwrap_or("Unknown server".into()))
}

/// The master of each shard, if everything is healthy.
pub fn masters(group: &Group<'_>) -> io::Result<Vec<usize>> {
    let shards = 0..group.options.shards();
    let masters: Vec<usize> = shards
        .map(|shard| master_of(group, shard, group.options.mode()))
        .collect::<Result<_, _>>()?;
    for sentinel in group.voters() {
        check_sentinel(group, sentinel, &group.nodes[masters[0]])?;
    }
    for node in group.nodes.iter().filter(|_| group.options.node) {
        let status = Status::from_fields(&report(group, node)?.info.0.0).unwrap_or_default();
        if let Some(failure) = status.of(Severity::Failure).next() {
            return Err(io::Error::other(format!("{} reports: {}", node.name, failure.text)));
        }
    }
    for node in group.nodes.iter().filter(|_| group.options.cluster) {
        let Report { info, cluster, .. } = report(group, node)?;
        require(info.get("cluster_state") == "ok", node, "reports that the cluster is down")?;
        for (at, machine) in group.machines.iter().enumerate() {
            let role = if masters.contains(&at) { "master" } else { "slave" };
            let agrees = |seen: &ClusterNode| {
                seen.host == machine.to_string() && seen.is(role) && seen.liveness() == Liveness::Up
            };
            require(
                cluster.iter().any(agrees),
                node,
                &format!("has an outdated view of {}", group.nodes[at].name),
            )?;
        }
    }
    Ok(masters)
}

/// A shard's master, if all its other nodes follow it in this mode.
pub fn master_of(group: &Group<'_>, shard: usize, mode: Mode) -> io::Result<usize> {
    let ask = |at: usize| Ok((at, report(group, &group.nodes[at])?.info));
    let reports: Vec<_> = group.shard(shard).map(ask).collect::<io::Result<_>>()?;
    let master = reports.iter().find(|(_, info)| info.is_master());
    let (master, of_master) = master.ok_or_else(|| io::Error::other("no node is a master"))?;
    for (at, info) in &reports {
        let node = &group.nodes[*at];
        if mode != Mode::Async {
            let sync = info.sync();
            let warning =
                sync.as_ref().and_then(SyncStatus::warning).unwrap_or("is not in sync".into());
            require(
                sync.is_some_and(|sync| sync.is_ready() && sync.copies == reports.len() as u64),
                node,
                &warning,
            )?;
        }
        let follows =
            info.is_linked() && info.get("master_replid") == of_master.get("master_replid");
        require(
            at == master || follows,
            node,
            &format!("does not follow {}", group.nodes[*master].name),
        )?;
    }
    Ok(*master)
}

fn check_sentinel(group: &Group<'_>, sentinel: &Process, master: &Process) -> io::Result<()> {
    let report = Report::collect(&mut group.link(sentinel, sentinel.contact())?, &[])?;
    let view = report.view(NAME).cloned().unwrap_or_default();
    let agrees =
        view.master.get("flags") == "master" && view.master.address() == master.port.public.into();
    require(agrees, sentinel, &format!("does not see {} as a working master", master.name))?;
    let votes = view.master.sync().is_some_and(|status| status.voter);
    require(votes || group.options.mode() == Mode::Async, sentinel, "is not a voter")?;
    let is_up = |entry: &&Instance| {
        // A peer's `master_down` may outlast the failover.
        entry
            .flags()
            .all(|flag| matches!(flag, "slave" | "sentinel" | "master_down" | "primary_down"))
            && entry.get("master-link-status") != "err"
    };
    for (list, entries, all) in [
        ("replicas", &view.replicas, &group.nodes[..]),
        ("sentinels", &view.sentinels, group.voters()),
    ] {
        let up = entries.iter().filter(is_up).count();
        require(up + 1 >= all.len(), sentinel, &format!("does not see all {list} as working"))?;
    }
    Ok(())
}
