//! A snapshot of what this node thinks, for tests, simulators and the live view.

use crate::flags::Flags;
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::node::Node;

/// What this node thinks of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its name.
    pub id: NodeId,
    /// Its flags.
    pub flags: Flags,
    /// Its master.
    pub master: Option<NodeId>,
    /// Its config epoch.
    pub config_epoch: u64,
    /// Its slots, as ranges.
    pub slots: Vec<(u16, u16)>,
    /// Whether the link to it stands.
    pub connected: bool,
}

impl Cluster {
    /// This node's name.
    pub fn myid(&self) -> NodeId {
        self.me().id
    }

    /// The greatest epoch known, this node's config epoch, and the last epoch it voted in.
    pub fn epochs(&self) -> (u64, u64, u64) {
        (self.current_epoch, self.me().config_epoch, self.last_vote_epoch)
    }

    /// Whether the cluster serves, as far as this node can tell.
    pub fn is_ok(&self) -> bool {
        !self.down
    }

    /// Whether commands about this slot run here.
    pub fn serves(&self, slot: u16) -> bool {
        !self.down
            && self.cut_off.is_none()
            && self.owner_of(slot) == Some(self.me)
            && self.face.slots.contains(slot)
            && !self.withheld().any(|(slots, _)| slots.contains(slot))
    }

    /// How many moves of slots in one piece this node takes part in.
    pub fn open_moves(&self) -> usize {
        self.moves.incoming.len() + self.moves.outgoing.len()
    }

    /// Whether this node is a replica.
    pub fn is_replica(&self) -> bool {
        self.me().is_replica()
    }

    /// The id of the master that this node follows.
    pub fn master_id(&self) -> Option<NodeId> {
        Some(self.nodes.get(&self.me().master?)?.id)
    }

    /// Where this replica's master is.
    pub fn master_address(&self) -> Option<(String, u16)> {
        let master = self.nodes.get(&self.me().master?)?;
        (!master.ip.is_empty()).then(|| self.replication_address(master))
    }

    pub(crate) fn replication_address(&self, node: &Node) -> (String, u16) {
        let other = self.options.replicate_on_other_port && node.other_port != 0;
        (node.ip.as_str().to_string(), if other { node.other_port } else { node.port })
    }

    /// Where this master's working replicas are, those first that have most of its data. Without those that are
    /// not to become masters unless a person says so (`cluster-replica-no-failover`). While slots are open, only those that
    /// can inherit them.
    pub fn heirs(&self) -> Vec<(String, u16)> {
        let heir = |node: &&Node| {
            node.master == Some(self.me)
                && !node.doubtful()
                && !node.flags.has(Flags::NOFAILOVER)
                && !node.ip.is_empty()
                && (node.report.is_some() || !self.has_open_slots())
        };
        let mut heirs: Vec<&Node> = self.nodes.values().filter(heir).collect();
        heirs.sort_by_key(|node| std::cmp::Reverse(node.repl_offset));
        heirs.iter().map(|node| (node.ip.as_str().to_string(), node.port)).collect()
    }

    /// How many nodes are known, this one and those of handshakes included.
    pub fn known_nodes(&self) -> usize {
        self.nodes.len()
    }

    /// All nodes, in the order of their names.
    pub fn status(&self) -> Vec<NodeStatus> {
        let conf = self.conf();
        let mut all: Vec<NodeStatus> = conf
            .nodes
            .into_iter()
            .map(|node| NodeStatus {
                id: node.id,
                flags: node.flags,
                master: node.master,
                config_epoch: node.config_epoch,
                slots: node.slots,
                connected: node.connected,
            })
            .collect();
        all.sort_by_key(|node| node.id);
        all
    }
}
