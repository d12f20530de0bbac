//! A cluster: the masters on the first hosts, and host `n` after them a replica of `n % masters`. The nodes of a shard take
//! turns in three zones.

pub mod chaos;
#[cfg(test)]
mod field_faults;
pub mod moves;
#[cfg(test)]
mod tests;

use crate::client::{Pending, Route};
use crate::{Hardware, HostId, NODE_PORT, Program, World};
use cluster::{Cluster, Flags, NodeId, NodeStatus};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The keys of the load: one in each range of 512 slots.
pub static KEYS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let key_in = |range| {
        (0..)
            .map(|n| format!("key{n}"))
            .find(|key| stdx::key_hash_slot(key.as_bytes()) / 512 == range)
    };
    (0..32).filter_map(key_in).collect()
});

/// The values of `availability-zone`.
pub const ZONES: [&str; 3] = ["east", "south", "west"];

/// The size and settings of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed, network and disks.
    pub hardware: Hardware,
    /// The number of shards.
    pub masters: usize,
    /// Replicas per shard.
    pub replicas: usize,
    /// `cluster-node-timeout`
    pub node_timeout: u64,
    /// Further directives.
    pub config: String,
    /// Clients that use [`KEYS`].
    pub clients: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            hardware: Hardware::default(),
            masters: 3,
            replicas: 1,
            node_timeout: 1000,
            config: "appendonly yes".into(),
            clients: 2,
        }
    }
}

impl Options {
    /// Forms the cluster as `--cluster create` does, and starts the clients.
    pub fn start(&self) -> World {
        let mut world =
            World::new(Hardware { retransmit_max_us: 1_600_000, ..self.hardware.clone() });
        world.note(format!("{self:?}"));
        let Options { masters, node_timeout, config, .. } = self;
        let config = format!(
            "cluster-enabled yes\ncluster-node-timeout {node_timeout}\ncluster-replica-validity-factor 0\n{config}"
        );
        let count = masters * (1 + self.replicas);
        for n in 0..count {
            let zone = ZONES[(n % masters + n / masters) % ZONES.len()];
            let host = world.add(Program::Node, &format!("{config}\navailability-zone {zone}"));
            world.start(host);
        }
        world.expect(5000, "started nodes", |world| world.masters().len() == count);
        for host in 0..count {
            world.must(host, &["CLUSTER", "SET-CONFIG-EPOCH", &(host + 1).to_string()]);
            if host < *masters {
                let [first, last] = [16384 * host / masters, 16384 * (host + 1) / masters - 1]
                    .map(|slot| slot.to_string());
                world.must(host, &["CLUSTER", "ADDSLOTSRANGE", &first, &last]);
            }
        }
        (1..count).for_each(|host| meet(&mut world, host, 0));
        for host in *masters..count {
            let master = id(&world, host % masters).expect("the node runs");
            let knows = |machine: &Cluster| {
                machine.status().iter().any(|node| node.id == master && !node.slots.is_empty())
            };
            world.expect(30_000, "news of the master", |world| {
                world.cluster(host, knows) == Some(true)
            });
            world.must(host, &["CLUSTER", "REPLICATE", master.as_str()]);
        }
        settle(&mut world, 30_000 + 4 * node_timeout);
        world.add_clients(self.clients, Route::Cluster, &KEYS);
        world
    }
}

/// Sends CLUSTER MEET.
pub fn meet(world: &mut World, host: HostId, other: HostId) {
    world
        .send(host, &["CLUSTER", "MEET", &world.sim.ip(other).to_string(), &NODE_PORT.to_string()]);
}

/// The node's id.
pub fn id(world: &World, host: HostId) -> Option<NodeId> {
    world.cluster(host, Cluster::myid)
}

/// What the node believes about itself.
pub fn myself(world: &World, host: HostId) -> Option<NodeStatus> {
    world.cluster(host, |machine| {
        machine.status().into_iter().find(|node| node.id == machine.myid())
    })?
}

/// The running masters that would serve a slot.
pub fn serving(world: &World, slot: u16) -> Vec<HostId> {
    let serves = |host: &HostId| {
        world.sim.is_running(*host)
            && world.cluster(*host, |machine| machine.serves(slot)) == Some(true)
    };
    world.masters().into_iter().filter(serves).collect()
}

/// Orders an atomic migration, at the source if one is given and otherwise at the target.
pub fn migrate(
    world: &mut World,
    ranges: &[(u16, u16)],
    source: Option<HostId>,
    target: HostId,
) -> Pending {
    let ranges: String = ranges.iter().map(|(first, last)| format!(" {first} {last}")).collect();
    let (host, command) = match source.zip(id(world, target)) {
        Some((source, id)) => {
            (source, format!("CLUSTER MIGRATESLOTS SLOTSRANGE{ranges} NODE {id}"))
        }
        None => (target, format!("CLUSTER MIGRATION IMPORT{ranges}")),
    };
    world.send(host, &command.split(' ').collect::<Vec<_>>())
}

/// Starts dead nodes and waits for an [`agreement`]. A timeout is a violation.
pub fn settle(world: &mut World, bound_ms: u64) {
    if let Err(why) = crate::chaos::settle(world, bound_ms, 0, |world| agreement(world).map(drop)) {
        world.violation(why);
    }
}

/// Each node's master, slots and config epoch.
pub type Layout = BTreeMap<NodeId, (Option<NodeId>, Vec<(u16, u16)>, u64)>;

/// The layout, if all nodes see the same healthy cluster and replicate accordingly.
pub fn agreement(world: &World) -> Result<Layout, String> {
    let mut agreed = None;
    for host in world.nodes() {
        let layout = healthy_layout(world, host).map_err(|why| format!("node{host} {why}"))?;
        if agreed.as_ref().is_some_and(|agreed| *agreed != layout) {
            return Err(format!("node{host} sees another layout"));
        }
        agreed = Some(layout);
    }
    Ok(agreed.unwrap_or_default())
}

fn healthy_layout(world: &World, host: HostId) -> Result<Layout, String> {
    let count = world.nodes().len();
    let look =
        |machine: &Cluster| match (machine.is_ok(), machine.open_moves(), machine.known_nodes()) {
            (true, 0, known) if known == count => Ok((machine.myid(), machine.status())),
            (is_ok, moves, known) => {
                Err(format!("has state ok: {is_ok}, {moves} migrations, {known} known nodes"))
            }
        };
    let (myid, view) = world.cluster(host, look).ok_or("is down")??;
    let unhealthy = Flags::FAIL.with(Flags::PFAIL).with(Flags::NOADDR).with(Flags::HANDSHAKE);
    if let Some(node) = view.iter().find(|node| node.flags.has(unhealthy)) {
        return Err(format!("sees {} as {}", node.id, node.flags.names()));
    }
    let layout: Layout = view
        .into_iter()
        .map(|node| (node.id, (node.master, node.slots, node.config_epoch)))
        .collect();
    let (master, follows) = (layout[&myid].0, world.follows(host));
    if master != follows.and_then(|master| id(world, master)) {
        return Err(format!("follows {follows:?} instead of {master:?}"));
    }
    match follows {
        Some(master) if !world.is_master(master) => Err("follows a replica".into()),
        Some(master) if !world.link_up(host) => Err(format!("has no link to node{master}")),
        _ => Ok(layout),
    }
}
