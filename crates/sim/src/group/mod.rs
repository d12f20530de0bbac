//! A Sentinel group: data nodes on the first hosts, with the master on host 0, then the sentinels.

pub mod chaos;
pub mod figures;
#[cfg(test)]
mod tests;

use crate::{Hardware, HostId, NODE_PORT, Program, World};

/// The name under which the sentinels monitor the group.
pub const NAME: &str = "mymaster";

/// The size and settings of a group.
#[derive(Clone, Debug)]
pub struct Options {
    /// Overrides the seed of `hardware`.
    pub seed: u64,
    /// Network and disks.
    pub hardware: Hardware,
    /// The number of data nodes.
    pub nodes: usize,
    /// How they are configured.
    pub program: Program,
    /// Their directives.
    pub config: String,
    /// Their `replica-priority`; 100 for those not listed.
    pub priorities: Vec<u32>,
    /// The number of sentinels.
    pub sentinels: usize,
    /// The quorum of `sentinel monitor`.
    pub quorum: u64,
    /// `down-after-milliseconds`
    pub down_after: u64,
    /// `failover-timeout`
    pub failover_timeout: u64,
    /// `parallel-syncs`
    pub parallel_syncs: u64,
    /// `crash-grace`
    pub crash_grace: u64,
    /// Sentinels start with an id, as after a restart. Without one they do not vote at first.
    pub with_state: bool,
    /// Configurations refer to the first master by name, as in a compose file.
    pub by_name: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            seed: 1,
            hardware: Hardware::default(),
            nodes: 3,
            program: Program::Node,
            config: "appendonly yes".into(),
            priorities: Vec::new(),
            sentinels: 3,
            quorum: 2,
            down_after: 5000,
            failover_timeout: 10_000,
            parallel_syncs: 1,
            crash_grace: 200,
            with_state: true,
            by_name: false,
        }
    }
}

impl Options {
    /// Creates the hosts without starting them.
    pub fn build(&self) -> World {
        let mut world = World::new(Hardware { seed: self.seed, ..self.hardware.clone() });
        let (master, resolve) = if self.by_name { ("node0", "yes") } else { ("10.0.0.1", "no") };
        for node in 0..self.nodes {
            let priority = self.priorities.get(node).unwrap_or(&100);
            let role =
                if node == 0 { String::new() } else { format!("replicaof {master} {NODE_PORT}") };
            world.add(
                self.program,
                &format!("{}\nreplica-priority {priority}\n{role}", self.config),
            );
        }
        let Options { quorum, down_after, failover_timeout, parallel_syncs, crash_grace, .. } =
            self;
        let config = format!(
            "sentinel resolve-hostnames {resolve}\n\
             sentinel monitor {NAME} {master} {NODE_PORT} {quorum}\n\
             sentinel down-after-milliseconds {NAME} {down_after}\n\
             sentinel failover-timeout {NAME} {failover_timeout}\n\
             sentinel parallel-syncs {NAME} {parallel_syncs}\n\
             sentinel crash-grace {NAME} {crash_grace}"
        );
        for _ in 0..self.sentinels {
            let host = world.add(Program::Sentinel, &config);
            if self.with_state {
                let text =
                    format!("{}sentinel myid {}\n", world.config_text(host), world.prng.hex(40));
                world.write_config(host, &text);
            }
        }
        // In sync mode the in-sync set decides, and the audit of the history checks the result.
        if !crate::sync::may_have_record(&self.config) {
            world.watch_selections(self.down_after);
        }
        world
    }

    /// Starts the data nodes, waits for the replicas to sync, and starts the sentinels.
    pub fn start(&self) -> World {
        let mut world = self.build();
        world.nodes().into_iter().for_each(|host| world.start(host));
        world.expect(30_000, "synced replicas", |world| {
            (1..self.nodes).all(|node| world.link_up(node))
        });
        world.sentinels().into_iter().for_each(|host| world.start(host));
        world
    }
}

/// The node that a sentinel names as the master.
pub fn named_master(world: &World, sentinel: HostId) -> Option<HostId> {
    world.host_at(&world.view(sentinel)?.addr.ip_text())
}

/// True if every live sentinel names this node.
pub fn all_name(world: &World, node: HostId) -> bool {
    world
        .sentinels()
        .into_iter()
        .all(|host| !world.sim.is_alive(host) || named_master(world, host) == Some(node))
}

/// True if there is an [`agreement`].
pub fn agrees(world: &World) -> bool {
    agreement(world).is_ok()
}

/// The master and config epoch, if all sentinels share them, see each other, and the nodes follow.
pub fn agreement(world: &World) -> Result<(HostId, u64), String> {
    let sentinels = world.sentinels();
    let mut agreed = None;
    for &host in &sentinels {
        let status = world.status(host).ok_or_else(|| format!("sentinel{host} is down"))?;
        let view = &status.masters[0];
        // An entry at its own address is left over from a swap, and is never asked.
        let is_other = |peer: &&sentinel::PeerStatus| peer.addr.socket() != Some(world.addr(host));
        let peers = view.peers.iter().filter(is_other).filter(|peer| !peer.s_down).count();
        let master = world.host_at(&view.addr.ip_text()).filter(|master| world.is_master(*master));
        let master = master.ok_or_else(|| {
            format!("sentinel{host} names {}, which is no master", view.addr.ip_text())
        })?;
        if *agreed.get_or_insert((master, view.config_epoch)) != (master, view.config_epoch) {
            return Err(format!(
                "sentinel{host} names node{master} in epoch {}, others {agreed:?}",
                view.config_epoch
            ));
        }
        if status.tilt
            || view.s_down.is_some()
            || view.failover_state != "none"
            || peers + 1 != sentinels.len()
        {
            let (tilt, down, state) = (status.tilt, view.s_down.is_some(), view.failover_state);
            return Err(format!(
                "sentinel{host}: tilt {tilt}, master down {down}, failover {state}, {peers} peers"
            ));
        }
        // A node that every sentinel has forgotten is left alone, as with Redis.
        let known =
            view.replicas.iter().filter_map(|replica| world.host_at(&replica.addr.ip_text()));
        for node in known.filter(|node| *node != master && world.nodes().contains(node)) {
            let (follows, link_up) = (world.follows(node), world.link_up(node));
            if follows != Some(master) || !link_up {
                return Err(format!(
                    "node{master} is the master; node{node} follows {follows:?}, link up: {link_up}"
                ));
            }
        }
    }
    agreed.ok_or_else(|| "there are no sentinels".into())
}

/// An [`agreement`] in which every sentinel has every replica as linked, and may vote.
pub fn is_whole(world: &World) -> Result<(), String> {
    let (master, _) = agreement(world)?;
    for host in world.sentinels() {
        let status = world
            .status(host)
            .filter(|status| !status.muted)
            .ok_or("a sentinel does not vote yet")?;
        let linked = status.masters[0]
            .replicas
            .iter()
            .filter(|replica| !replica.s_down && replica.master_link_up);
        let known: Vec<HostId> =
            linked.filter_map(|replica| world.host_at(&replica.addr.ip_text())).collect();
        if let Some(node) =
            world.nodes().into_iter().find(|node| *node != master && !known.contains(node))
        {
            return Err(format!("sentinel{host} does not have node{node} as a linked replica"));
        }
    }
    let replid = |node| world.position(node).map(|(replid, _)| replid);
    if let Some(node) = world.nodes().into_iter().find(|node| replid(*node) != replid(master)) {
        return Err(format!("node{node} has a dead link to an earlier master"));
    }
    let is_held_up = |link: &os::sim::Connection| {
        link.server == master && world.nodes().contains(&link.client) && link.is_retransmitting
    };
    if world.sim.connections().iter().any(is_held_up) {
        Err("a replication link awaits a retransmission".into())
    } else {
        Ok(())
    }
}

/// Sends the request for a switchover that a master sends on SIGTERM, but leaves the master running.
pub fn ask_to_lead(world: &mut World, node: HostId, sentinel: HostId) {
    if let (Some(status), true) = (world.status(sentinel), world.sim.is_running(node)) {
        world.note(format!("node{node} asks sentinel{sentinel} for a switchover"));
        let channel = format!("{}{}", sentinel::REQUEST_CHANNEL, status.myid);
        world.node(node, |node| {
            node.messages.pubsub.publish(
                false,
                channel.as_bytes(),
                node.base.run_id.as_bytes(),
                0,
                &mut Vec::new(),
            )
        });
    }
}
