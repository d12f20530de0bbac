//! Problems that Redoubt's nodes and sentinels report themselves, in fields that are present only while they apply.

use super::facts::{Finding, Grade, Group};

/// Fields of SENTINEL MASTER, REPLICAS and SENTINELS entries: name, grade, what the sentinel does with the instance, remedy.
const ENTRY_FIELDS: &[(&str, Grade, &str, &str)] = &[
    (
        "last-error",
        Grade::Risk,
        "gets an error from",
        "Check that instance's password, ACL and limits.",
    ),
    (
        "stranger",
        Grade::Broken,
        "finds a node of another group at",
        "If the node belongs to this group, send it REPLICAOF; otherwise run SENTINEL RESET.",
    ),
    (
        "copy-of",
        Grade::Broken,
        "finds another node with the same ID as",
        "One runs on a copy of the other's directory: stop it, and delete its `redoubt-id*` file (in a container also \
         `redoubt-node`).",
    ),
    (
        "disk-error",
        Grade::Broken,
        "cannot save its state, so it cannot vote on",
        "Make its directory writable, or free space.",
    ),
];

/// INFO fields that are 1 while the node has the problem.
const NODE_FIELDS: &[(&str, &str)] = &[
    (
        "master_stranger",
        "refuses the node at its master's address, which belongs to another group. Name the right master with REPLICAOF.",
    ),
    (
        "redoubt_replaced",
        "has been replaced as master and takes no writes. If no sentinel reconfigures it, name the new master with REPLICAOF.",
    ),
];

/// One finding for each such field.
pub fn findings(group: &Group) -> Vec<Finding> {
    let mut found = Vec::new();
    for sentinel in &group.sentinels {
        for entry in sentinel.view.instances() {
            for &(name, grade, what, remedy) in ENTRY_FIELDS {
                let Some(detail) = entry.0.0.get(name) else { continue };
                let is_disk = detail.contains("MISCONF");
                let remedy =
                    if is_disk { "Free space on its disk, or repair that." } else { remedy };
                let text = format!(
                    "The sentinel at {} {what} {} ({detail}). {remedy}",
                    sentinel.addr,
                    entry.address()
                );
                found.push(Finding { grade, text });
            }
        }
    }
    for node in &group.nodes {
        for (_, what) in NODE_FIELDS.iter().filter(|(name, _)| node.field(name) == "1") {
            found.push(Finding {
                grade: Grade::Broken,
                text: format!("The node at {} {what}", node.addr),
            });
        }
    }
    found
}
