//! What the doctor knows of a group when it judges: plain data, gathered elsewhere.

use std::collections::BTreeMap;

use topology::{Address, ClusterNode, Failure, Info, View};

/// A data node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// Where it was asked.
    pub addr: Address,
    /// Why it was not.
    pub trouble: Option<Failure>,
    /// Fields of INFO.
    pub info: Info,
    /// Directives that matter; empty where CONFIG is not allowed.
    pub config: BTreeMap<String, String>,
    /// Whether it answered without a password.
    pub open: bool,
    /// Its clock, Unix milliseconds, at our own time zero of the question.
    pub clock_ahead_ms: i64,
    /// What a migration to Redoubt would not carry over.
    pub unsupported: super::migration::Unsupported,
    /// Job queues that it may evict, and what they have left behind.
    pub queues: super::queues::QueueFacts,
    /// Its users and shared directives.
    pub settings: super::settings::Settings,
    /// Its CLUSTER NODES.
    pub cluster: Vec<ClusterNode>,
}

impl NodeFacts {
    /// A field of INFO, or nothing.
    pub fn field(&self, name: &str) -> &str {
        self.info.get(name)
    }

    /// Whether sync mode is in force.
    pub fn is_sync(&self) -> bool {
        self.field("replication_mode") == "sync"
    }

    /// True for a node that says it is a master.
    pub fn is_master(&self) -> bool {
        self.info.is_master()
    }
}

/// One sentinel's view of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SentinelFacts {
    /// Where it was asked.
    pub addr: Address,
    /// Why it was not.
    pub trouble: Option<Failure>,
    /// What it calls its process: the same under all its addresses.
    pub run_id: String,
    /// The members that it lists.
    pub view: View,
    /// The reply to SENTINEL CKQUORUM.
    pub ckquorum: String,
    /// The reply to SENTINEL FLUSHCONFIG.
    pub flushed: String,
}

impl SentinelFacts {
    /// How many sentinels must agree that the master is down.
    pub fn quorum(&self) -> u64 {
        self.view.master.number("quorum").unwrap_or(0)
    }
}

/// Everything about one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Its name; empty when no sentinel told it.
    pub name: String,
    /// Data nodes.
    pub nodes: Vec<NodeFacts>,
    /// Sentinels.
    pub sentinels: Vec<SentinelFacts>,
    /// In a cluster, the master that all shards are compared with.
    pub first_master: Option<NodeFacts>,
    /// In a cluster's first group, the zones and hosts whose loss would stop something.
    pub placement_risks: Vec<String>,
    /// The verdict of `redoubt node`.
    pub status: Option<group::verdict::Status>,
}

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// Nothing is wrong, but a machine has something to tell.
    Note,
    /// Worth knowing.
    Advice,
    /// A failover would go wrong, or lose data.
    Risk,
    /// Broken now.
    Broken,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How bad.
    pub grade: Grade,
    /// What, and what to do.
    pub text: String,
}

#[cfg(test)]
pub fn at(addr: &str) -> Address {
    addr.parse().unwrap()
}

#[cfg(test)]
pub fn listed(addr: &str, flags: &str) -> topology::Instance {
    let (ip, port) = addr.split_once(':').unwrap();
    topology::Instance(
        [("ip", ip), ("port", port), ("flags", flags), ("quorum", "2")].into_iter().collect(),
    )
}
