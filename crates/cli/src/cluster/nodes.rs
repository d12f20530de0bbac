//! The lines of CLUSTER NODES with single slots, as the cluster manager plans with them.

use std::collections::{BTreeMap, BTreeSet};

use topology::ClusterNode;

use super::plan::ranges;

/// One line of CLUSTER NODES.
pub type Node = ClusterNode<BTreeSet<u16>>;

/// Reads the text; a malformed one has no nodes.
pub fn parse(text: &str) -> Vec<Node> {
    ClusterNode::parse_all(text).into_iter().flatten().map(ClusterNode::with_slot_set).collect()
}

/// Who owns which slots in the eyes of one node. Nodes that agree have equal ones.
pub fn ownership(nodes: &[Node]) -> BTreeMap<String, Vec<(u16, u16)>> {
    let owners = nodes.iter().filter(|node| !node.slots.is_empty());
    owners.map(|node| (node.id.clone(), ranges(node.slots.iter().copied()))).collect()
}

/// `[0-5],[7]`, as redis-cli shows sets of slots.
pub fn show_slots(slots: impl IntoIterator<Item = u16>) -> String {
    let show = |(first, last): (u16, u16)| match first == last {
        true => format!("[{first}]"),
        false => format!("[{first}-{last}]"),
    };
    ranges(slots).into_iter().map(show).collect::<Vec<_>>().join(",")
}
