//! Looking inside processes, without letting time pass. A dead process gives `None` or false.

use super::World;
use crate::HostId;
use cluster::Cluster;
use commands::digest::{self, Digest};
use keyspace::{ExpireRule, KeyOptions, Keys, MemoryPolicy};
use node::Node;
use resp::info::Fields;
use sentinel::{MasterStatus, Sentinel, Status};
use server::io::worker::Shared;
use server::sentinel::SharedMachine;
use stdx::UnixMs;

impl World {
    /// Looks at a node. `f` must not lock stripes; see [`Self::data`].
    pub fn node<R>(&self, host: HostId, f: impl FnOnce(&Node) -> R) -> Option<R> {
        self.sim.inspect(host, |shared: &Shared| f(&shared.node))
    }

    /// Looks at a node that has loaded its data and holds no stripe.
    pub fn data<R>(&self, host: HostId, f: impl FnOnce(&Node) -> R) -> Option<R> {
        (self.is_loaded(host) && !self.sim.may_hold_locks(host)).then(|| self.node(host, f))?
    }

    /// Looks at a sentinel's state machine.
    pub fn sentinel<R>(&self, host: HostId, f: impl FnOnce(&mut Sentinel) -> R) -> Option<R> {
        self.sim.inspect(host, |machine: &SharedMachine| machine.with_machine(f))
    }

    /// Looks at a cluster node's state machine.
    pub fn cluster<R>(&self, host: HostId, f: impl FnOnce(&Cluster) -> R) -> Option<R> {
        self.node(host, |node| {
            node.slots.cluster.is_on().then(|| node.slots.drive_cluster(|machine, _| f(machine)))
        })?
    }

    /// What a sentinel believes.
    pub fn status(&self, host: HostId) -> Option<Status> {
        self.sentinel(host, |machine| machine.status())
    }

    /// What a sentinel believes about its first group.
    pub fn view(&self, host: HostId) -> Option<MasterStatus> {
        self.status(host)?.masters.into_iter().next()
    }

    /// The host that has this address or name now.
    pub fn host_at(&self, address: &str) -> Option<HostId> {
        match address.parse() {
            Ok(ip) => self.sim.host_at(ip),
            Err(_) => (0..self.machines.len()).find(|host| self.sim.name(*host) == address),
        }
    }

    /// True if the node has taken up its role and is not loading.
    pub fn is_loaded(&self, host: HostId) -> bool {
        self.machines[host].transitions.iter().any(|(_, count)| *count > 0)
            && self.node(host, |node| !node.storage.persistence.is_loading()) == Some(true)
    }

    /// True if the node has loaded and considers itself a master.
    pub fn is_master(&self, host: HostId) -> bool {
        self.is_loaded(host) && self.node(host, |node| node.ha.is_replica()) == Some(false)
    }

    /// The nodes that consider themselves masters.
    pub fn masters(&self) -> Vec<HostId> {
        self.nodes().into_iter().filter(|node| self.is_master(*node)).collect()
    }

    /// The host that a replica tries to follow.
    pub fn follows(&self, host: HostId) -> Option<HostId> {
        self.host_at(
            &self.node(host, |node| node.ha.role().ask(|role| role.master().cloned()))??.host,
        )
    }

    /// True if the node is a replica with a working link.
    pub fn link_up(&self, host: HostId) -> bool {
        self.node(host, |node| node.ha.is_replica() && node.ha.repl().is_link_up()) == Some(true)
    }

    /// The replication id and offset of a node that has loaded.
    pub fn position(&self, host: HostId) -> Option<(String, u64)> {
        self.node(host, |node| (node.log.ids().replid.to_string(), node.log.offset()))
            .filter(|_| self.is_loaded(host))
    }

    /// The fields of INFO replication; none unless [`Self::data`] can look.
    pub fn replication(&self, host: HostId) -> Fields {
        let section =
            self.data(host, |node| node.status(|name| name == "Replication").sections.pop());
        section.flatten().map(|(_, fields)| fields).unwrap_or_default()
    }

    /// The number of keys.
    pub fn keys(&self, host: HostId) -> Option<usize> {
        self.data(host, |node| node.keyspace.key_count())
    }

    /// A digest of all keys, including expired ones.
    pub fn digest(&self, host: HostId) -> Option<Digest> {
        let options = KeyOptions {
            now: UnixMs(0),
            expire: ExpireRule::Ignore,
            notify: 0,
            touch: false,
            policy: MemoryPolicy::Lru,
        };
        self.data(host, |node| {
            digest::of_keyspace(&mut Keys::new(node.keyspace.hold(node.keyspace.all()), 0, options))
        })
    }
}
