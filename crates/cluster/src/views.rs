//! What clients are shown: pure functions of the machine's state. The driver makes replies of the
//! models here; texts are Redis's.

use resp::info::Fields;
use std::collections::BTreeMap;

use crate::api::ConnId;
use crate::bus::KIND_NAMES;
use crate::flags::Flags;
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::node::{Ix, Node};
use crate::slots::{SLOTS, SlotSet};

/// `cluster-preferred-endpoint-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum EndpointType {
    /// The address.
    #[default]
    Ip,
    /// The host name, `?` where there is none.
    Hostname,
    /// Nothing: the client takes the address that it has used.
    Unknown,
}

/// Where clients reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The name to show; nothing for a null.
    pub host: Option<String>,
    /// The port for this client.
    pub port: u16,
}

/// Who asks: what a client is shown depends on it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asker<'a> {
    /// It uses TLS.
    pub tls: bool,
    /// The view in which it sees the nodes (`announce-view`); none for the ordinary addresses.
    pub view: Option<&'a str>,
}

impl Asker<'_> {
    /// The node's address in the asker's view, if it has one there.
    fn seen(self, node: &Node) -> Option<(&str, u16)> {
        self.view.and_then(|view| node.views.get(view))
    }
}

/// One node of CLUSTER SLOTS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotsNode {
    /// Where it is.
    pub endpoint: Endpoint,
    /// Its name.
    pub id: NodeId,
    /// What the endpoint does not say: `ip`, `hostname`.
    pub meta: Vec<(&'static str, String)>,
}

/// One entry of CLUSTER SLOTS: a range and its nodes, the master first.
pub type SlotsEntry = ((u16, u16), Vec<SlotsNode>);

/// One node of CLUSTER SHARDS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardNode {
    /// Its name.
    pub id: NodeId,
    /// Its port without TLS; 0: none.
    pub port: u16,
    /// Its port with TLS; 0: none.
    pub tls_port: u16,
    /// Its address.
    pub ip: String,
    /// The preferred endpoint.
    pub endpoint: Option<String>,
    /// Its host name, empty for none.
    pub hostname: String,
    /// `master` or `replica`.
    pub role: &'static str,
    /// Its replication offset.
    pub replication_offset: u64,
    /// `online`, `fail` or `loading`.
    pub health: &'static str,
}

/// One shard of CLUSTER SHARDS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Its slots.
    pub slots: Vec<(u16, u16)>,
    /// Its nodes.
    pub nodes: Vec<ShardNode>,
}

/// One entry of CLUSTER LINKS. What waits in the connection's buffer, the driver knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkView {
    /// The connection.
    pub conn: ConnId,
    /// Opened by this node (`to`) or by the other (`from`).
    pub outgoing: bool,
    /// The other node.
    pub node: NodeId,
    /// When it was made, in ms since the Unix epoch.
    pub create_time: i64,
}

impl Cluster {
    /// CLUSTER MYSHARDID. Redis 7.2.
    pub fn my_shard(&self) -> NodeId {
        self.me().shard.unwrap_or(self.me().id)
    }

    /// One line of CLUSTER NODES, without its end.
    fn nodes_line(&self, ix: Ix, slots: Vec<(u16, u16)>, asker: Asker<'_>) -> String {
        let node = self.node(ix);
        let mut line = self.conf_node(ix, node, slots);
        line.port = self.client_port(node, asker.tls);
        if let Some((host, port)) = asker.seen(node) {
            (line.ip, line.port) = (host.to_string(), port);
        }
        let mut text = String::new();
        line.push_line(&mut text, false);
        text
    }

    /// The port of a node for clients that use TLS, or not; 0: none.
    fn client_port(&self, node: &Node, tls: bool) -> u16 {
        if tls == self.options.tls { node.port } else { node.other_port }
    }

    fn ranges_by_owner(&self) -> BTreeMap<Ix, Vec<(u16, u16)>> {
        let mut ranges: BTreeMap<Ix, Vec<(u16, u16)>> = BTreeMap::new();
        for (ix, range) in self.owned_ranges() {
            ranges.entry(ix).or_default().push(range);
        }
        ranges
    }

    /// CLUSTER NODES.
    pub fn nodes_text(&self, asker: Asker<'_>) -> String {
        let mut ranges = self.ranges_by_owner();
        let mut text = String::new();
        for ix in self.nodes.keys() {
            text.push_str(&self.nodes_line(*ix, ranges.remove(ix).unwrap_or_default(), asker));
            text.push('\n');
        }
        text
    }

    /// Replicas in an order that is the same whichever node is asked: tools compare what the nodes say.
    fn replicas_by_name(&self, master: Ix) -> Vec<(Ix, &Node)> {
        let mut replicas: Vec<_> = self.replicas_of(master).collect();
        replicas.sort_by_key(|(_, node)| node.id);
        replicas
    }

    /// CLUSTER REPLICAS: lines as in CLUSTER NODES.
    pub fn replicas_lines(&self, id: &NodeId, asker: Asker<'_>) -> Result<Vec<String>, String> {
        let Some(ix) = self.find(id) else {
            return Err(format!("ERR Unknown node {id}"));
        };
        if !self.node(ix).is_master() {
            return Err("ERR The specified node is not a master".into());
        }
        let replicas = self.replicas_by_name(ix).into_iter();
        Ok(replicas.map(|(ix, _)| self.nodes_line(ix, Vec::new(), asker)).collect())
    }

    /// CLUSTER COUNT-FAILURE-REPORTS.
    pub fn count_failure_reports(&self, id: &NodeId) -> Result<usize, String> {
        let Some(ix) = self.find(id) else {
            return Err(format!("ERR Unknown node {id}"));
        };
        let valid = self.options.node_timeout.saturating_mul(2);
        let now = self.now.mono;
        Ok(self.node(ix).reports.values().filter(|at| now.since(**at) <= valid).count())
    }

    /// CLUSTER INFO; `links_exceeded` is how many links the driver has closed for their buffers.
    pub fn info(&self, links_exceeded: u64) -> Fields {
        let (mut assigned, mut pfail, mut fail) = (0u32, 0u32, 0u32);
        for node in self.nodes.values() {
            let slots = u32::from(node.slots);
            assigned += slots;
            if node.failed() {
                fail += slots;
            } else if node.flags.has(Flags::PFAIL) {
                pfail += slots;
            }
        }
        let my_epoch =
            self.me().master.map_or(self.me().config_epoch, |ix| self.node(ix).config_epoch);
        let mut out =
            Fields::default().with("cluster_state", if self.down { "fail" } else { "ok" });
        out.integers(&[
            ("cluster_slots_assigned", assigned.into()),
            ("cluster_slots_ok", (assigned - pfail - fail).into()),
            ("cluster_slots_pfail", pfail.into()),
            ("cluster_slots_fail", fail.into()),
            ("cluster_known_nodes", self.nodes.len() as u64),
            ("cluster_size", self.nodes.values().filter(|node| node.votes()).count() as u64),
            ("cluster_current_epoch", self.current_epoch),
            ("cluster_my_epoch", my_epoch),
        ]);
        for (counts, word) in [(&self.sent, "sent"), (&self.received, "received")] {
            for (count, name) in counts.iter().zip(KIND_NAMES).filter(|(count, _)| **count > 0) {
                out.add(format!("cluster_stats_messages_{name}_{word}"), *count);
            }
            out.add(format!("cluster_stats_messages_{word}"), counts.iter().sum::<u64>());
        }
        out.with("total_cluster_links_buffer_limit_exceeded", links_exceeded)
    }

    /// Whether clients can be sent to a node.
    fn has_address(&self, ix: Ix) -> bool {
        ix == self.me || !self.node(ix).flags.has(Flags::NOADDR)
    }

    /// Where a node is, for a client.
    fn endpoint(&self, node: &Node, kind: EndpointType, asker: Asker<'_>) -> Endpoint {
        if let Some((host, port)) = asker.seen(node) {
            return Endpoint { host: Some(host.to_string()), port };
        }
        let host = match kind {
            EndpointType::Ip => Some(node.ip.as_str().to_string()),
            EndpointType::Hostname if node.hostname.is_empty() => Some("?".to_string()),
            EndpointType::Hostname => Some(node.hostname.clone()),
            EndpointType::Unknown => None,
        };
        Endpoint { host, port: self.client_port(node, asker.tls) }
    }

    /// A node's replication offset as far as it is known; 0 for a replica without data.
    fn offset_of(&self, ix: Ix) -> u64 {
        if ix == self.me { self.told_offset() } else { self.node(ix).repl_offset }
    }

    /// CLUSTER SLOTS. Source: redis 7.0 `cluster.c:isReplicaAvailable`.
    pub fn slots_view(&self, kind: EndpointType, asker: Asker<'_>) -> Vec<SlotsEntry> {
        let entry = |node: &Node| {
            let mut meta = Vec::new();
            let elsewhere = asker.seen(node).is_some();
            if kind != EndpointType::Ip && !elsewhere {
                meta.push(("ip", node.ip.as_str().to_string()));
            }
            if kind != EndpointType::Hostname && !node.hostname.is_empty() && !elsewhere {
                meta.push(("hostname", node.hostname.clone()));
            }
            SlotsNode { endpoint: self.endpoint(node, kind, asker), id: node.id, meta }
        };
        let mut by_master: BTreeMap<Ix, Vec<SlotsNode>> = BTreeMap::new();
        self.owned_ranges()
            .filter(|(ix, _)| self.has_address(*ix))
            .map(|(ix, range)| {
                let nodes = by_master.entry(ix).or_insert_with(|| {
                    let replicas = self.replicas_by_name(ix).into_iter();
                    let working = replicas.filter(|(ix, node)| {
                        !node.failed() && self.has_address(*ix) && self.offset_of(*ix) > 0
                    });
                    let replicas = working.map(|(_, node)| entry(node));
                    std::iter::once(entry(self.node(ix))).chain(replicas).collect()
                });
                (range, nodes.clone())
            })
            .collect()
    }

    /// CLUSTER SHARDS.
    pub fn shards_view(&self, kind: EndpointType, asker: Asker<'_>) -> Vec<Shard> {
        let mut ranges = self.ranges_by_owner();
        let masters = self.nodes.iter().filter(|(_, node)| node.is_master() && !node.handshaking());
        masters
            .map(|(ix, master)| {
                let replicas = self.replicas_by_name(*ix).into_iter();
                let replicas = replicas.map(|(ix, node)| self.shard_node(ix, node, kind, asker));
                let master = self.shard_node(*ix, master, kind, asker);
                Shard {
                    slots: ranges.remove(ix).unwrap_or_default(),
                    nodes: std::iter::once(master).chain(replicas).collect(),
                }
            })
            .collect()
    }

    fn shard_node(&self, ix: Ix, node: &Node, kind: EndpointType, asker: Asker<'_>) -> ShardNode {
        let seen = asker.seen(node);
        let offset = self.offset_of(ix);
        let health = if node.failed() {
            "fail"
        } else if node.is_replica() && offset == 0 {
            "loading"
        } else {
            "online"
        };
        let own = Asker { tls: self.options.tls, ..asker };
        let ports = match seen {
            Some((_, port)) if asker.tls => (0, port),
            Some((_, port)) => (port, 0),
            None => (self.client_port(node, false), self.client_port(node, true)),
        };
        ShardNode {
            id: node.id,
            port: ports.0,
            tls_port: ports.1,
            ip: seen.map_or(node.ip.as_str(), |(host, _)| host).to_string(),
            endpoint: self.endpoint(node, kind, own).host,
            hostname: if seen.is_some() { String::new() } else { node.hostname.clone() },
            role: if node.is_master() { "master" } else { "replica" },
            replication_offset: offset,
            health,
        }
    }

    /// CLUSTER LINKS: all links to and from nodes that are known.
    pub fn links_view(&self) -> Vec<LinkView> {
        let mut links = Vec::new();
        for node in self.nodes.values() {
            let both = [(node.link.map(|link| link.conn), true), (node.inbound, false)];
            for (conn, outgoing) in both {
                if let Some(conn) = conn
                    && let Some(state) = self.conns.get(&conn)
                {
                    let create_time = state.created_unix;
                    links.push(LinkView { conn, outgoing, node: node.id, create_time });
                }
            }
        }
        links
    }

    /// What redirects need to know of every slot, to be shared with workers whenever
    /// [`Cluster::view_version`] has grown.
    pub fn routes(&self, kind: EndpointType) -> crate::redirect::Routes {
        use crate::redirect::{Place, Routes};
        let my_master = self.me().master;
        let mut places: Vec<Place> = Vec::new();
        let mut known: BTreeMap<Ix, u16> = BTreeMap::new();
        let mut place_of = |ix: Ix| {
            *known.entry(ix).or_insert_with(|| {
                let node = self.node(ix);
                places.push(Place {
                    id: node.id,
                    plain: self.endpoint(node, kind, Asker { tls: false, view: None }),
                    tls: self.endpoint(node, kind, Asker { tls: true, view: None }),
                    views: node.views.clone(),
                    mine: ix == self.me,
                    my_master: my_master == Some(ix),
                    same_shard: node.shard.is_some() && node.shard == self.me().shard,
                });
                places.len() as u16
            })
        };
        let mut owner = vec![0u16; usize::from(SLOTS)];
        let mut held: Option<SlotSet> = self.cut_off.map(|_| self.slots_of(self.me));
        for (ix, (from, to)) in self.owned_ranges().filter(|(ix, _)| self.has_address(*ix)) {
            owner[usize::from(from)..=usize::from(to)].fill(place_of(ix));
            // A claim of this node counts from when the disk knows it. Commands wait for that, unless the disk has failed.
            for slot in (from..=to).filter(|slot| ix == self.me && self.is_unsaved(*slot)) {
                if self.retry_save.is_none() {
                    held.get_or_insert_default().insert(slot);
                } else {
                    owner[usize::from(slot)] = 0;
                }
            }
        }
        let migrating = self
            .migrating
            .iter()
            .map(|(slot, ix)| (*slot, if self.has_address(*ix) { place_of(*ix) } else { 0 }))
            .collect();
        let importing = self.importing.keys().copied().collect();
        for (slots, waits) in self.withheld() {
            for slot in slots.iter().filter(|slot| self.owner_of(*slot) == Some(self.me)) {
                if waits {
                    held.get_or_insert_default().insert(slot);
                } else {
                    owner[usize::from(slot)] = 0;
                    held.iter_mut().for_each(|held| held.remove(slot));
                }
            }
        }
        held.take_if(|held| held.is_empty());
        Routes {
            down: self.down,
            reads_when_down: self.options.reads_when_down,
            pubsubshard_when_down: self.options.pubsubshard_when_down,
            replica: self.me().is_replica(),
            owner,
            migrating,
            importing,
            held,
            places,
        }
    }
}
