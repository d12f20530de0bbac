//! Asks the members, and sorts their answers into groups. Nothing is changed there.

use std::collections::{BTreeMap, BTreeSet};

use group::verdict::Status;
use topology::{
    Address, Failure, Found, Kind, Link, Member, Options, Report, Resolve, items, text,
};

use super::facts::{Group, NodeFacts, SentinelFacts};
use crate::cluster::placement::{self, Placed};

/// Directives that the findings are about.
const DIRECTIVES: &[&str] = &[
    "save",
    "aclfile",
    "tls-cluster",
    "tls-auth-clients",
    "appendonly",
    "min-replicas-to-write",
    "requirepass",
    "masterauth",
    "masteruser",
    "protected-mode",
    "bind",
    "cluster-node-timeout",
];

enum Asked {
    Node(Box<NodeFacts>),
    /// What it says of each master.
    Sentinel(Vec<SentinelFacts>),
}

/// Asks the seeds and everybody that they name. One group for each master that the sentinels
/// watch, or one without a name if there are no sentinels.
pub fn look(seeds: &[Member], options: &Options, scan_keys: u64) -> Vec<Group> {
    let ask = |link: &mut Link, report: &Report| match link.kind {
        Kind::Node => ask_node(link, report, scan_keys).map(Box::new).map(Asked::Node),
        Kind::Sentinel => ask_sentinel(link, report).map(Asked::Sentinel),
    };
    let (mut groups, mut nodes) = (BTreeMap::<String, Group>::new(), Vec::new());
    let mut verdicts = Vec::new();
    for Found { member: Member { address: addr, .. }, result } in
        topology::survey(seeds, options, ask)
    {
        verdicts
            .extend(result.iter().filter_map(|(report, _)| Status::from_fields(&report.info.0.0)));
        match result.map(|(_, asked)| asked) {
            Ok(Asked::Node(node)) => nodes.push(NodeFacts { addr, ..*node }),
            Ok(Asked::Sentinel(views)) => {
                for facts in views {
                    let group = groups.entry(facts.view.name().into()).or_default();
                    group.name = facts.view.name().into();
                    group.sentinels.push(SentinelFacts { addr: addr.clone(), ..facts });
                }
            }
            Err(trouble) => {
                nodes.push(NodeFacts { addr, trouble: Some(trouble), ..NodeFacts::default() })
            }
        }
    }
    let named: Vec<_> = seeds.iter().flat_map(|seed| seed.address.expand()).collect();
    let mut groups = sort_into_groups(groups.into_values().collect(), nodes, &named);
    super::verdict::attach(&mut groups, verdicts);
    groups
}

fn ask_node(link: &mut Link, report: &Report, scan_keys: u64) -> Result<NodeFacts, Failure> {
    let (info, cluster) = (report.info.clone(), report.cluster.clone());
    let mut node = NodeFacts { info, cluster, open: !link.needs_login, ..NodeFacts::default() };
    for name in DIRECTIVES {
        // Not everybody may read the configuration; then less is said.
        if let [_, value] = items(&link.client.call(&["CONFIG", "GET", name])?) {
            node.config.insert((*name).into(), text(value));
        }
    }
    if let [secs, micros] = items(&link.client.call(&["TIME"])?)
        && let Some((secs, micros)) = secs.as_i64().zip(micros.as_i64())
    {
        let ours = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        node.clock_ahead_ms =
            secs.saturating_mul(1000).saturating_add(micros / 1000).saturating_sub(ours);
    }
    node.settings = super::settings::inspect(link)?;
    node.queues = super::queues::inspect(link, &node, scan_keys);
    node.unsupported = super::migration::inspect(link, &node, scan_keys);
    Ok(node)
}

fn ask_sentinel(link: &mut Link, report: &Report) -> Result<Vec<SentinelFacts>, Failure> {
    // It writes its file whenever it learns something: once more changes nothing.
    let flushed = text(&link.client.call(&["SENTINEL", "FLUSHCONFIG"])?);
    let facts = report.views.iter().map(|view| {
        Ok(SentinelFacts {
            run_id: report.info.get("run_id").into(),
            view: view.clone(),
            ckquorum: text(&link.client.call(&["SENTINEL", "CKQUORUM", view.name()])?),
            flushed: flushed.clone(),
            ..SentinelFacts::default()
        })
    });
    facts.collect()
}

/// A shard of `redoubt node`, by its number, zones and whole databases.
fn shard_title(nodes: &[NodeFacts]) -> Option<String> {
    let first = nodes.iter().find(|node| node.info.has("group_shard"))?;
    let shard = first.cluster.iter().find(|line| line.is_myself)?.shard();
    let owns = |slot| {
        first
            .cluster
            .iter()
            .any(|it| it.id == shard && it.slots.iter().any(|run| run.contains(&slot)))
    };
    let whole = Vec::from_iter(
        topology::spread::whole_databases(&first.info)
            .filter(|it| owns(it.1))
            .map(|it| it.0.to_string()),
    );
    let zones = Vec::from_iter(
        nodes.iter().map(|it| it.field("group_zone").to_owned()).filter(|it| !it.is_empty()),
    );
    let lists = [("zones", zones), ("databases", whole)].into_iter().filter(|it| !it.1.is_empty());
    let details: String = lists.map(|(what, all)| format!(", {what} {}", all.join(" "))).collect();
    Some(format!("Shard {}{details}", first.field("group_shard")))
}

/// One group for each shard of a cluster. A node that did not answer goes where the others list it.
fn group_by_shard(nodes: &[NodeFacts]) -> Vec<Group> {
    let is_spare = |node: &NodeFacts| node.field("group_shard") == "0";
    let mut shards: BTreeMap<String, Vec<NodeFacts>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| !is_spare(node)) {
        let mut tables = nodes.iter().flat_map(|other| &other.cluster);
        let own = node.cluster.iter().find(|line| line.is_myself);
        let line = own.or_else(|| tables.find(|line| line.address() == node.addr));
        // CLUSTER NODES does not tell which shard a replaced master was in.
        let name = line.map(|line| {
            match own.is_none() && line.master.is_none() && line.slots.is_empty() {
                true => "Unreachable former masters".to_owned(),
                false => format!("Shard of {}", line.shard()),
            }
        });
        shards.entry(name.unwrap_or_default()).or_default().push(node.clone());
    }
    let first = nodes.iter().find(|node| node.is_master() && !is_spare(node));
    let place = |node: &NodeFacts| {
        let own = node.cluster.iter().find(|line| line.is_myself)?;
        Some(Placed::new(own, !own.slots.is_empty(), &node.info))
    };
    let mut risks = placement::risks(&nodes.iter().filter_map(place).collect::<Vec<_>>());
    let group = |(name, nodes): (String, Vec<NodeFacts>)| Group {
        name: shard_title(&nodes).unwrap_or(name),
        nodes,
        first_master: first.cloned(),
        placement_risks: std::mem::take(&mut risks),
        ..Group::default()
    };
    shards.into_iter().map(group).collect()
}

/// Gives each group the nodes that its sentinels list. Those that were named on the command line and that
/// nobody lists are looked at as well: a second master, a replica that has never found its master.
fn sort_into_groups(
    mut groups: Vec<Group>,
    mut nodes: Vec<NodeFacts>,
    named: &[Address],
) -> Vec<Group> {
    let mut placed = BTreeSet::new();
    for group in &mut groups {
        keep_last_of_each(&mut group.sentinels, |sentinel| &sentinel.run_id);
        let views = || group.sentinels.iter().map(|sentinel| &sentinel.view);
        let members: BTreeSet<_> =
            views().flat_map(|view| view.nodes()).map(|node| node.address()).collect();
        let peers: BTreeSet<_> =
            views().flat_map(|view| &view.sentinels).map(|peer| peer.address()).collect();
        for node in &nodes {
            if members.contains(&node.addr) {
                group.nodes.push(node.clone());
            } else if node.trouble.is_some() && peers.contains(&node.addr) {
                let (addr, trouble) = (node.addr.clone(), node.trouble.clone());
                group.sentinels.push(SentinelFacts { addr, trouble, ..SentinelFacts::default() });
            } else {
                continue;
            }
            placed.extend([node.addr.to_string(), node.field("run_id").to_owned()]);
        }
    }
    // One node has several names: `localhost` on the command line, another one in a sentinel's list.
    placed.remove("");
    nodes.retain(|node| {
        !placed.contains(&node.addr.to_string()) && !placed.contains(node.field("run_id"))
    });
    keep_last_of_each(&mut nodes, |node| node.field("run_id"));
    if !groups.is_empty() {
        nodes.retain(|node| named.contains(&node.addr));
    }
    match groups.as_mut_slice() {
        [] if nodes.iter().any(|node| !node.cluster.is_empty()) => return group_by_shard(&nodes),
        [only] => only.nodes.extend(nodes),
        [_, ..] if nodes.is_empty() => {}
        // With several groups nobody knows whose they are.
        _ => groups.push(Group { nodes, ..Group::default() }),
    }
    groups
}

/// Of members that were asked under several addresses, by their ids, the last stays: that is the address
/// that the others know.
fn keep_last_of_each<T>(members: &mut Vec<T>, id: impl Fn(&T) -> &str) {
    let ids: Vec<String> = members.iter().map(|member| id(member).to_owned()).collect();
    let mut at = 0;
    members.retain(|_| {
        at += 1;
        ids[at - 1].is_empty() || !ids[at..].contains(&ids[at - 1])
    });
}

#[cfg(test)]
mod tests {
    use super::sort_into_groups;
    use crate::doctor::facts::{Group, NodeFacts, SentinelFacts, at, listed};
    use topology::{Failure, Info, View};

    fn node(addr: &str, run_id: &str) -> NodeFacts {
        NodeFacts {
            addr: at(addr),
            info: Info::parse(&format!("run_id:{run_id}")),
            ..NodeFacts::default()
        }
    }

    fn group(name: &str, master: &str) -> Group {
        let sentinel = |addr: &str| SentinelFacts {
            addr: at(addr),
            run_id: "x".into(),
            view: View {
                master: listed(master, ""),
                sentinels: vec![listed("s2:1", "")],
                replicas: vec![],
            },
            ..SentinelFacts::default()
        };
        Group {
            name: name.into(),
            sentinels: vec![sentinel("localhost:1"), sentinel("s1:1")],
            ..Group::default()
        }
    }

    fn addresses(group: &Group) -> (Vec<&str>, Vec<&str>) {
        (
            group.nodes.iter().map(|n| n.addr.host.as_str()).collect(),
            group.sentinels.iter().map(|s| s.addr.host.as_str()).collect(),
        )
    }

    #[test]
    fn who_is_named_is_looked_at() {
        let named = ["localhost:1", "localhost:6", "second:6"].map(at);
        let mut gone = node("s2:1", "");
        gone.trouble = Some(Failure::other("refused"));
        let found = vec![
            node("localhost:6", "m"),
            node("second:6", "o"),
            node("m:6", "m"),
            node("n:6", "n"),
            gone,
        ];
        let one = sort_into_groups(vec![group("a", "m:6")], found.clone(), &named);
        assert_eq!(one.len(), 1);
        assert_eq!(addresses(&one[0]), (vec!["m", "second"], vec!["s1", "s2"]));
        let two = sort_into_groups(vec![group("a", "m:6"), group("b", "n:6")], found, &named);
        assert_eq!(
            two.iter().map(|g| addresses(g).0).collect::<Vec<_>>(),
            [["m"], ["n"], ["second"]]
        );
    }

    #[test]
    fn without_sentinels_each_node_counts_once() {
        let found = vec![node("localhost:6", "m"), node("m:6", "m"), node("r:6", "r")];
        let groups = sort_into_groups(Vec::new(), found, &[at("localhost:6")]);
        assert_eq!(addresses(&groups[0]).0, ["m", "r"]);
        assert_eq!(sort_into_groups(Vec::new(), Vec::new(), &[]).len(), 1);
    }
}
