//! What one member says of itself and of the others. None of the questions changes anything.

use crate::{ClusterNode, Failure, Info, Instance, Kind, Link, Member, Record, Trust, text};

/// One member's answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// INFO, and in a cluster also the fields of CLUSTER INFO.
    pub info: Info,
    /// A cluster node's table, without nodes that are still in their handshake.
    pub cluster: Vec<ClusterNode>,
    /// A sentinel's groups.
    pub views: Vec<View>,
    /// The member would not have answered without a login.
    pub needs_login: bool,
}

/// What one sentinel says of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// SENTINEL MASTER
    pub master: Instance,
    /// SENTINEL REPLICAS
    pub replicas: Vec<Instance>,
    /// SENTINEL SENTINELS
    pub sentinels: Vec<Instance>,
}

impl View {
    /// The group's name.
    pub fn name(&self) -> &str {
        self.master.get("name")
    }

    /// The master and the replicas.
    pub fn nodes(&self) -> impl Iterator<Item = &Instance> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    /// The data nodes and the other sentinels.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.nodes().chain(&self.sentinels)
    }

    /// The node to which the sentinel sends clients. A failover's leader shows the new epoch beside the old master until it has
    /// reconfigured the replicas.
    pub fn current_master(&self) -> &Instance {
        let is_promoted = self.master.get("failover-state") == "reconf_slaves";
        self.replicas.iter().find(|node| is_promoted && node.is("promoted")).unwrap_or(&self.master)
    }
}

impl Report {
    /// Asks a member. `sections` are those of INFO; in a cluster they must include `cluster`.
    pub fn collect(link: &mut Link, sections: &[&str]) -> Result<Report, Failure> {
        let info = Info::parse(&text(&link.require(&[&["INFO"], sections].concat())?));
        let mut report = Report { info, needs_login: link.needs_login, ..Report::default() };
        if link.kind == Kind::Sentinel {
            for master in Instance::list(&link.require(&["SENTINEL", "MASTERS"])?) {
                let name = master.get("name");
                let replicas = Instance::list(&link.require(&["SENTINEL", "REPLICAS", name])?);
                let sentinels = Instance::list(&link.require(&["SENTINEL", "SENTINELS", name])?);
                report.views.push(View { master, replicas, sentinels });
            }
        } else if report.info.get("cluster_enabled") == "1" {
            report.cluster = match cluster_nodes(link) {
                Err(_) if report.info.get("loading") == "1" => return Ok(report),
                nodes => nodes?,
            };
            let summary = Record::from_info(&text(&link.optional(&["CLUSTER", "INFO"])?));
            report.info.0.0.extend(summary.0);
        }
        Ok(report)
    }

    /// A sentinel's view of one group.
    pub fn view(&self, group: &str) -> Option<&View> {
        self.views.iter().find(|view| view.name() == group)
    }

    /// The data node beside a sentinel of `redoubt node --shards`, which monitors nothing.
    pub fn own_data_node(&self) -> Option<crate::Address> {
        Some(self.info.get("group_data_node")).filter(|text| !text.is_empty())?.parse().ok()
    }

    /// A cluster node's own line.
    pub fn myself(&self) -> Option<&ClusterNode> {
        self.cluster.iter().find(|node| node.is_myself)
    }

    /// The members that this report names, given the trust in its author. Those of a sentinel or cluster node have the addresses
    /// that clients are given.
    pub fn neighbors(&self, trust: Trust) -> Vec<Member> {
        let node = |address| Member { address, kind: Some(Kind::Node), trust: trust.for_node() };
        let cluster = self.cluster.iter().filter(|node| node.is_member());
        let mut found: Vec<_> = cluster.map(ClusterNode::address).map(node).collect();
        found.extend(self.own_data_node().map(node));
        for view in &self.views {
            found.extend(view.nodes().map(|listed| node(listed.address())));
            found.extend(view.sentinels.iter().map(|peer| Member {
                address: peer.address(),
                kind: Some(Kind::Sentinel),
                trust: trust.for_peer(self.needs_login, &view.master),
            }));
        }
        if found.is_empty() { self.info.neighbors().map(node).collect() } else { found }
    }
}

/// CLUSTER NODES, without nodes that are still in their handshake.
pub(crate) fn cluster_nodes(link: &mut Link) -> Result<Vec<ClusterNode>, Failure> {
    let nodes = ClusterNode::parse_all(&text(&link.require(&["CLUSTER", "NODES"])?));
    let mut nodes = nodes.ok_or_else(|| Failure::other("its CLUSTER NODES is malformed"))?;
    nodes.retain(|node| !node.is("handshake"));
    // A node learns its own address from the first peer that it meets.
    for own in nodes.iter_mut().filter(|node| node.is_myself && node.host.is_empty()) {
        own.host = link.peer.ip().to_string();
    }
    Ok(nodes)
}
