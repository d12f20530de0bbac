//! Whether a drill's group has fully recovered, so that each fault is a single fault. An error says what is missing.

use std::io;

use resp::Value;

use super::group::{Group, NAME};
use super::options::Mode;
use super::process::Process;
use crate::cluster::nodes;
use crate::sync_status::{SyncStatus, VoterStatus};
use crate::up::{info_fields, map_fields};

fn require(holds: bool, process: &Process, otherwise: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(format!("{} {otherwise}", process.name))) }
}

fn text(group: &Group<'_>, process: &Process, words: &[&str]) -> io::Result<String> {
    Ok(group.connect(process)?.call_ok(words)?.as_str().unwrap_or_default().to_owned())
}

/// The data nodes' product and version.
pub fn version(group: &Group<'_>) -> io::Result<String> {
    let info = text(group, &group.nodes[0], &["INFO", "server"])?;
    let fields = info_fields(&info);
    let named = |name: &str| {
        Some(format!("{name} {}", fields.get(format!("{}_version", name.to_lowercase()).as_str())?))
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
    for sentinel in &group.sentinels {
        check_sentinel(group, sentinel, &group.nodes[masters[0]])?;
    }
    for node in group.nodes.iter().filter(|_| group.options.cluster) {
        require(
            text(group, node, &["CLUSTER", "INFO"])?.contains("cluster_state:ok"),
            node,
            "reports that the cluster is down",
        )?;
        let view = nodes::parse(&text(group, node, &["CLUSTER", "NODES"])?);
        for (at, machine) in group.machines.iter().enumerate() {
            let role = if masters.contains(&at) { "master" } else { "slave" };
            let agrees = |seen: &nodes::Node| {
                seen.host == machine.to_string()
                    && seen.is(role)
                    && !seen.is("fail")
                    && !seen.is("fail?")
            };
            require(
                view.iter().any(agrees),
                node,
                &format!("has an outdated view of {}", group.nodes[at].name),
            )?;
        }
    }
    Ok(masters)
}

/// A shard's master, if all its other nodes follow it in this mode.
pub fn master_of(group: &Group<'_>, shard: usize, mode: Mode) -> io::Result<usize> {
    let ask = |at: usize| Ok((at, text(group, &group.nodes[at], &["INFO", "replication"])?));
    let reports: Vec<(usize, String)> = group.shard(shard).map(ask).collect::<io::Result<_>>()?;
    let master = reports.iter().find(|(_, info)| info_fields(info).get("role") == Some(&"master"));
    let (master, of_master) = master.ok_or_else(|| io::Error::other("no node is a master"))?;
    let history = info_fields(of_master).remove("master_replid");
    for (at, info) in &reports {
        let (node, mut fields) = (&group.nodes[*at], info_fields(info));
        if mode == Mode::Sync {
            let sync = SyncStatus::from_info(info);
            let warning =
                sync.as_ref().and_then(SyncStatus::warning).unwrap_or("is not in sync".into());
            require(
                sync.is_some_and(|sync| sync.is_ready() && sync.copies == reports.len() as u64),
                node,
                &warning,
            )?;
        }
        let follows = fields.remove("master_link_status") == Some("up")
            && fields.remove("master_replid") == history;
        require(
            at == master || follows,
            node,
            &format!("does not follow {}", group.nodes[*master].name),
        )?;
    }
    Ok(*master)
}

fn check_sentinel(group: &Group<'_>, sentinel: &Process, master: &Process) -> io::Result<()> {
    let mut link = group.connect(sentinel)?;
    let reply = link.call_ok(&["SENTINEL", "MASTER", NAME])?;
    let fields = map_fields(&reply);
    let field = |name: &str| fields.get(name).copied();
    let agrees = field("flags") == Some("master")
        && field("ip") == Some(&master.port.public.ip().to_string());
    require(agrees, sentinel, &format!("does not see {} as a working master", master.name))?;
    let votes = VoterStatus::from_fields(field).is_some_and(|status| status.voter);
    require(votes || group.options.mode() == Mode::Async, sentinel, "is not a voter")?;
    for (list, all) in [("replicas", &group.nodes), ("sentinels", &group.sentinels)] {
        let is_up = |entry: &&Value| {
            let fields = map_fields(entry);
            // A peer's `master_down` may outlast the failover.
            let mut flags = fields.get("flags").unwrap_or(&"").split(',');
            flags.all(|flag| matches!(flag, "slave" | "sentinel" | "master_down" | "primary_down"))
                && fields.get("master-link-status") != Some(&"err")
        };
        let entries = link.call_ok(&["SENTINEL", list, NAME])?;
        let up = entries.as_array().unwrap_or_default().iter().filter(is_up).count();
        require(up + 1 >= all.len(), sentinel, &format!("does not see all {list} as working"))?;
    }
    Ok(())
}
