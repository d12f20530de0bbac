//! The cluster as a list of shards, for `group-settings`.
//!
//! The bus has no login, so it carries no part of the settings. It only tells masters that there is something to ask for.

use crate::bus::{Body, OURS};
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::node::Ix;
use std::collections::BTreeMap;

/// An empty message for this module is a notice.
pub(crate) const MODULE: u64 = u64::from_be_bytes(*b"settings");

/// The master of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMaster {
    /// The shard ID, or the node ID of a master that has named none.
    pub shard: NodeId,
    /// Its IP address and the port that replicas use.
    pub address: (String, u16),
    /// How many slots it has.
    pub slots: u16,
    /// Slot 0 is one of them.
    pub is_first: bool,
    /// This node suspects it, or a majority does.
    pub is_suspected: bool,
}

impl Cluster {
    /// One master for each shard, this node's included. Of two, the newer one counts.
    pub fn shard_masters(&self) -> Vec<ShardMaster> {
        let mut masters: Vec<_> =
            self.nodes.iter().filter(|(_, node)| node.is_master() && !node.handshaking()).collect();
        masters.sort_by_key(|(_, node)| (node.slots > 0, node.config_epoch));
        let mut shards = BTreeMap::new();
        for (ix, node) in masters {
            let master = ShardMaster {
                shard: node.shard.unwrap_or(node.id),
                address: self.replication_address(node),
                slots: node.slots,
                is_first: self.owner_of(0) == Some(*ix),
                is_suspected: node.doubtful(),
            };
            shards.insert(master.shard, master);
        }
        shards.into_values().collect()
    }

    /// The shard of a node.
    pub fn shard_of(&self, id: &NodeId) -> Option<NodeId> {
        self.node(self.find(id)?).shard
    }

    /// Tells the other masters that the settings have changed.
    pub fn send_settings_notice(&mut self) {
        let masters =
            self.nodes.iter().filter(|(_, node)| node.is_master() && node.understands & OURS != 0);
        for ix in masters.map(|(ix, _)| *ix).collect::<Vec<Ix>>() {
            self.send_to(ix, &Body::Module { module: MODULE, kind: 0, data: Vec::new() });
        }
    }
}
