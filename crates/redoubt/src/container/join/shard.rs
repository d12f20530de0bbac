//! `REDOUBT_CLUSTER_JOIN`: every node places itself in the cluster. Consecutive nodes of the list
//! form a shard.
//!
//! Each step follows from what the nodes report now, so an interrupted formation resumes, and the
//! same rules place an added node or one that lost its volume. Invariants:
//!
//! - A node takes slots only if every listed node answers and none knows an owner for them.
//! - A node that has slots, or whose master has slots, is never given another role.
//! - A node is forgotten only if it has no slots and a new node answers under its host name.

use super::{connection, retry};
use config::Config;
use server::log::{self, NOTICE};
use topology::{Address, ClusterNode, Liveness, Options, Resolve, SLOTS, ask_all};

pub const VARIABLE: &str = "REDOUBT_CLUSTER_JOIN";

/// One node's CLUSTER NODES.
struct View {
    own: ClusterNode,
    nodes: Vec<ClusterNode>,
}

impl View {
    fn parse(text: &str) -> Option<View> {
        let nodes = ClusterNode::parse_all(text)?;
        Some(View { own: nodes.iter().find(|node| node.is_myself)?.clone(), nodes })
    }

    fn find(&self, id: &str) -> Option<&ClusterNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The master of this node's shard, if it has slots.
    fn slot_owner(&self) -> Option<&ClusterNode> {
        self.find(self.own.shard()).filter(|node| !node.slots.is_empty())
    }
}

/// What to do next. Numbers are positions in the list of nodes.
#[derive(Debug, PartialEq)]
enum Step<'a> {
    Meet { node: usize, bus_port: u16 },
    TakeSlots(u16, u16),
    Replicate { node: usize, master: &'a str },
    Forget { node: usize, id: &'a str },
}

/// The next steps of node `me`: none when it is in place, or else the reason to wait.
fn plan(
    views: &[Result<View, String>],
    me: usize,
    shard_size: usize,
) -> Result<Vec<Step<'_>>, String> {
    let view = |node: usize| views[node].as_ref().map_err(|error| format!("waiting for {error}"));
    let mine = view(me)?;
    let reachable = || (0..views.len()).filter_map(|node| Some((node, view(node).ok()?)));
    let meetings: Vec<_> = reachable()
        .filter(|(_, other)| mine.find(&other.own.id).is_none())
        .map(|(node, other)| Step::Meet { node, bus_port: other.own.bus_port })
        .collect();
    if !meetings.is_empty() {
        return Ok(meetings);
    }

    let shard = me / shard_size;
    let members = shard * shard_size..(shard + 1) * shard_size;
    let is_live = |id: &str| reachable().any(|(_, other)| other.own.id == id);
    let known = || reachable().flat_map(|(at, view)| view.nodes.iter().map(move |node| (at, node)));
    let predecessors: Vec<_> = known()
        .filter(|(_, node)| node.hostname == mine.own.hostname && !is_live(&node.id))
        .collect();
    if let Some((_, owner)) = predecessors.iter().find(|(_, node)| !node.slots.is_empty()) {
        return Err(format!(
            "waiting for a replica to take over the slots of {}, which had this host name",
            owner.id
        ));
    }

    if mine.own.slots.is_empty() && mine.own.master.is_none() {
        let follow = |master| Ok(vec![Step::Replicate { node: me, master }]);
        if let Some(owner) = members.clone().find_map(|node| view(node).ok()?.slot_owner()) {
            return match is_live(&owner.id) {
                true => follow(owner.id.as_str()),
                false => Err(format!("waiting for the shard's master {}", owner.id)),
            };
        }
        // A member that does not answer may have slots.
        members.clone().try_for_each(|node| view(node).map(drop))?;
        let leader = view(members.start)?.own.shard();
        if leader != mine.own.id {
            return follow(leader);
        }
        let bound = |shard| (usize::from(SLOTS) * shard / (views.len() / shard_size)) as u16;
        let (from, to) = (bound(shard), bound(shard + 1) - 1);
        let overlaps = |node: &&ClusterNode| {
            node.slots.iter().any(|run| *run.end() >= from && *run.start() <= to)
        };
        let owners: Vec<_> = known().map(|(_, node)| node).filter(overlaps).collect();
        // If the operator gives up on a dead owner, its slots fall to this node.
        if let Some(dead) = owners.iter().find(|owner| !is_live(&owner.id)) {
            return Err(format!("waiting for the master {}", dead.id));
        }
        if owners.is_empty() {
            (0..views.len()).try_for_each(|node| view(node).map(drop))?;
            return Ok(vec![Step::TakeSlots(from, to)]);
        }
    }

    let master = mine.own.shard();
    let steps = predecessors.into_iter().map(|(node, old)| {
        if old.liveness() == Liveness::Up && old.is_connected {
            return Err(format!("waiting for {}, which had this host name, to fail", old.id));
        }
        // A master without slots is never failed over, so its replicas have to be moved.
        Ok(match view(node)?.own.master.as_ref() == Some(&old.id) {
            true => Step::Replicate { node, master },
            false => Step::Forget { node, id: &old.id },
        })
    });
    steps.collect()
}

/// Joins the cluster in the background.
pub fn join(config: &Config, nodes: Vec<Address>, replicas: u16) -> Result<(), String> {
    let shard_size = usize::from(replicas) + 1;
    if !config.cluster_enabled {
        return Err(format!("{VARIABLE} needs cluster mode and the list REDIS_NODES."));
    }
    if !nodes.len().is_multiple_of(shard_size) || nodes.len() < 3 * shard_size {
        return Err(format!(
            "{VARIABLE}: REDIS_NODES has {} nodes, which do not make three or more shards of \
             {shard_size} (REDIS_CLUSTER_REPLICAS={replicas}).",
            nodes.len()
        ));
    }
    let hostname = config.cluster_announce_hostname.to_str();
    let own: Vec<_> = (0..nodes.len()).filter(|&node| nodes[node].host == hostname).collect();
    let [me] = own[..] else {
        return Err(format!(
            "{VARIABLE}: REDIS_CLUSTER_ANNOUNCE_HOSTNAME ({hostname:?}) must appear once in REDIS_NODES."
        ));
    };
    let options = connection(config, config.tls_cluster, config.requirepass.non_empty())?;
    std::thread::spawn(move || {
        // The server does not listen yet.
        std::thread::sleep(super::RETRY_DELAY);
        retry(VARIABLE, || {
            let views = ask_all(&nodes, |node| look(&options, node));
            let steps = plan(&views, me, shard_size)?;
            let sent = steps.iter().map(|step| execute(&options, &nodes, me, step));
            let sent: Vec<_> = sent.map(|result| result.unwrap_or_else(|error| error)).collect();
            if sent.is_empty() { Ok(()) } else { Err(sent.join("; ")) }
        });
        log::write(NOTICE, &format!("{VARIABLE}: this node has its place in the cluster"));
    });
    Ok(())
}

/// The error names the node.
fn call(options: &Options, node: &Address, command: &str) -> Result<String, String> {
    let words: Vec<_> = command.split(' ').collect();
    let reply = options.log_in(node).and_then(|mut client| client.call_ok(&words));
    reply.map(|reply| topology::text(&reply)).map_err(|error| format!("{node}: {error}"))
}

fn look(options: &Options, node: &Address) -> Result<View, String> {
    match View::parse(&call(options, node, "CLUSTER NODES")?) {
        Some(view) if view.own.hostname == node.host => Ok(view),
        // A cached DNS record can lead to any node, also one of another cluster.
        Some(view) => Err(format!("{node}: it announces the name {:?}", view.own.hostname)),
        None => Err(format!("{node}: unexpected reply")),
    }
}

/// Returns a description for the log.
fn execute(
    options: &Options,
    nodes: &[Address],
    me: usize,
    step: &Step<'_>,
) -> Result<String, String> {
    let (target, command) = match *step {
        Step::Meet { node, bus_port } => {
            let Address { host, port } = &nodes[node];
            let address = nodes[node].resolve().into_iter().flatten().next();
            let ip = address.ok_or_else(|| format!("{host} does not resolve"))?.ip();
            (me, format!("CLUSTER MEET {ip} {port} {bus_port}"))
        }
        Step::TakeSlots(from, to) => (me, format!("CLUSTER ADDSLOTSRANGE {from} {to}")),
        Step::Replicate { node, master } => (node, format!("CLUSTER REPLICATE {master}")),
        Step::Forget { node, id } => (node, format!("CLUSTER FORGET {id}")),
    };
    call(options, &nodes[target], &command)?;
    Ok(if target == me { command } else { format!("{command} on {}", nodes[target].host) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> &'static str {
        ["0", "1", "2", "3", "4", "5", "6"][number]
    }

    /// Six nodes that agree. A role is slots, `^N` for a replica of N, or `-`. A seventh role is that
    /// of a dead node with the host name of node 0.
    fn cluster(roles: &str) -> Vec<Result<View, String>> {
        let view = |me| {
            let line = |(n, role): (usize, &str)| {
                let flag = if n == me {
                    "myself,"
                } else if n == 6 {
                    "fail,"
                } else {
                    ""
                };
                let state = match role.strip_prefix('^') {
                    Some(master) => format!("slave {master} 0 0 0 connected"),
                    None => format!("master - 0 0 0 connected {}", role.trim_matches('-')),
                };
                format!("{} 127.0.0.1:1@2,host-{} {flag}{state}\n", id(n), n % 6)
            };
            let text: String = roles.split(' ').enumerate().map(line).collect();
            Ok(View::parse(&text).unwrap())
        };
        (0..6).map(view).collect()
    }

    #[test]
    fn an_interrupted_formation_resumes() {
        let views = cluster("0-5460 - - ^2 - -");
        assert_eq!(plan(&views, 0, 2), Ok(vec![]));
        assert_eq!(plan(&views, 1, 2), Ok(vec![Step::Replicate { node: 1, master: id(0) }]));
        assert_eq!(plan(&views, 2, 2), Ok(vec![Step::TakeSlots(5461, 10921)]));
        assert_eq!(plan(&views, 4, 2), Ok(vec![Step::TakeSlots(10922, 16383)]));
    }

    #[test]
    fn no_slots_are_taken_while_a_node_is_silent_or_they_have_an_owner() {
        let mut views = cluster("- - - - - -");
        views[5] = Err("host-5".into());
        assert_eq!(plan(&views, 0, 2), Err("waiting for host-5".into()));
        assert_eq!(plan(&cluster("0-99 ^0 100-16383 ^2 - -"), 4, 2), Ok(vec![]));
    }

    #[test]
    fn a_master_that_lost_its_volume_waits_then_follows_then_forgets() {
        assert!(plan(&cluster("- ^6 - - - - 0-5460"), 0, 2).is_err());
        let follow = Step::Replicate { node: 0, master: id(1) };
        assert_eq!(plan(&cluster("- 0-5460 - - - - -"), 0, 2), Ok(vec![follow]));
        let forget = (0..6).map(|node| Step::Forget { node, id: id(6) }).collect();
        assert_eq!(plan(&cluster("^1 0-5460 - - - - -"), 0, 2), Ok(forget));
    }

    #[test]
    fn a_node_keeps_watching_slots_whose_owner_is_dead() {
        assert!(plan(&cluster("0-5460 ^0 - - - - 5461-10921"), 2, 2).is_err());
    }

    #[test]
    fn the_replica_of_a_lost_master_without_slots_is_moved() {
        let views = cluster("- ^6 0-16383 - - - -");
        let steps = plan(&views, 0, 2).unwrap();
        assert!(steps.contains(&Step::Replicate { node: 1, master: id(0) }));
    }
}
