//! Which master serves each slot, merged from the reports of sentinels or cluster nodes.
//!
//! A Sentinel group is one master with all slots. Reports disagree during a failover or partition; the highest configuration epoch
//! wins, so one source that knows the successor is enough and a stale one cannot undo the change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use stdx::MonoMs;

pub const SLOTS: u16 = 16384;
/// How long the report of a silent source counts. It must expire, or a group that was rebuilt with lower epochs would be ignored.
const REPORT_MS: u64 = 30_000;
/// How long its word on the liveness of nodes counts.
const LIVENESS_MS: u64 = 3000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    Up,
    /// This source alone cannot reach it (`s_down`, `fail?`). It counts as down if no source disagrees.
    Suspected,
    /// A quorum agrees (`o_down`, `fail`).
    Down,
}

impl Liveness {
    /// From the flags of SENTINEL MASTER or CLUSTER NODES.
    pub fn of(flags: &str) -> Liveness {
        let has = |names: [&str; 2]| flags.split(',').any(|flag| names.contains(&flag));
        match (has(["o_down", "fail"]), has(["s_down", "fail?"])) {
            (true, _) => Liveness::Down,
            (false, true) => Liveness::Suspected,
            (false, false) => Liveness::Up,
        }
    }
}

/// What one source says about one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub addr: SocketAddr,
    /// The cluster node ID and announced hostname; empty if there is none.
    pub id: String,
    pub hostname: String,
    pub config_epoch: u64,
    pub slots: Vec<RangeInclusive<u16>>,
    pub liveness: Liveness,
}

impl Node {
    /// The master of a Sentinel group.
    pub fn sole_master(addr: SocketAddr, config_epoch: u64, liveness: Liveness) -> Node {
        let (id, hostname) = Default::default();
        Node { addr, id, hostname, config_epoch, slots: vec![0..=SLOTS - 1], liveness }
    }
}

/// Parses CLUSTER NODES as answered from `source`. The answering node comes first; nodes without an address are left out.
pub fn parse_cluster_nodes(
    text: &str,
    source: IpAddr,
    mut resolve: impl FnMut(&str, u16) -> Option<SocketAddr>,
) -> Option<Vec<Node>> {
    let mut nodes = Vec::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [id, address, flags, _, _, _, config_epoch, _, slots @ ..] = &words[..] else {
            return None;
        };
        let has = |flag| flags.split(',').any(|word| word == flag);
        let (host, port) = address.split('@').next()?.rsplit_once(':')?;
        let addr = match (host, port.parse().ok()?) {
            // A node learns its own address from the first peer that it meets.
            ("", port) => has("myself").then_some(SocketAddr::new(source, port)),
            (host, port) => resolve(host, port),
        };
        let Some(addr) = addr.filter(|_| !has("noaddr") && !has("handshake")) else { continue };
        let slots = slots.iter().filter(|word| !word.starts_with('[')).map(|word| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last && last < SLOTS).then_some(first..=last)
        });
        let node = Node {
            addr,
            id: id.to_string(),
            hostname: address.split(',').nth(1).unwrap_or_default().to_owned(),
            config_epoch: config_epoch.parse().ok()?,
            slots: slots.collect::<Option<_>>()?,
            liveness: Liveness::of(flags),
        };
        nodes.insert(if has("myself") { 0 } else { nodes.len() }, node);
    }
    Some(nodes)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// Runs of slots with one owner, in order.
    runs: Vec<(RangeInclusive<u16>, SocketAddr)>,
    /// Each owner with its lowest slot, in the order of those.
    masters: Vec<(u16, SocketAddr)>,
    /// All nodes with their hostnames.
    nodes: BTreeMap<SocketAddr, String>,
    down: BTreeSet<SocketAddr>,
}

impl Topology {
    #[inline]
    pub fn owner(&self, slot: u16) -> Option<SocketAddr> {
        let (slots, owner) = self.runs.get(self.runs.partition_point(|run| *run.0.end() < slot))?;
        slots.contains(&slot).then_some(*owner)
    }

    pub fn masters(&self) -> &[(u16, SocketAddr)] {
        &self.masters
    }

    pub fn nodes(&self) -> impl Iterator<Item = SocketAddr> {
        self.nodes.keys().copied()
    }

    pub fn is_master(&self, node: SocketAddr) -> bool {
        self.masters.iter().any(|master| master.1 == node)
    }

    pub fn is_down(&self, node: SocketAddr) -> bool {
        self.down.contains(&node)
    }

    /// The masters that nobody reports as down.
    pub fn live_masters(&self) -> impl Iterator<Item = SocketAddr> {
        self.masters.iter().map(|master| master.1).filter(|node| !self.is_down(*node))
    }

    pub fn is_up(&self) -> bool {
        !self.masters.is_empty() && self.live_masters().count() == self.masters.len()
    }

    pub fn has_same_owners(&self, other: &Topology) -> bool {
        self.runs == other.runs
    }

    /// The node that a redirection from `source` names. Clients' passwords go only to known members.
    pub fn find(&self, host: &str, port: u16, source: SocketAddr) -> Option<SocketAddr> {
        let ip = if host.is_empty() { Some(source.ip()) } else { host.parse().ok() };
        let mut nodes = self.nodes.iter().filter(|(addr, _)| addr.port() == port);
        let found = nodes.find(|(addr, name)| ip.map_or(*name == host, |ip| ip == addr.ip()));
        found.map(|(addr, _)| *addr)
    }
}

struct Report {
    source: String,
    seen_at: MonoMs,
    nodes: Vec<Node>,
}

/// The latest report of each source, and what follows from them.
#[derive(Default)]
pub struct Reports {
    /// In the order in which they last changed, which breaks ties between equal epochs.
    reports: Vec<Report>,
    topology: Topology,
}

impl Reports {
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    pub fn knows_id(&self, id: &str) -> bool {
        self.reports.iter().flat_map(|report| &report.nodes).any(|node| node.id == id)
    }

    /// Takes a report. Returns whether the topology has changed.
    pub fn update(&mut self, now: MonoMs, source: &str, nodes: Vec<Node>) -> bool {
        let count = self.reports.len();
        self.reports.retain(|report| now.since(report.seen_at) < REPORT_MS);
        let is_settled = count == self.reports.len() && self.topology.down.is_empty();
        match self.reports.iter_mut().find(|report| report.source == source) {
            Some(report) if report.nodes == nodes => {
                report.seen_at = now;
                if is_settled && nodes.iter().all(|node| node.liveness == Liveness::Up) {
                    return false;
                }
            }
            _ => {
                self.reports.retain(|report| report.source != source);
                self.reports.push(Report { source: source.to_owned(), seen_at: now, nodes });
            }
        }
        let merged = self.merge(now);
        std::mem::replace(&mut self.topology, merged) != self.topology
    }

    fn merge(&self, now: MonoMs) -> Topology {
        let (old, mut new) = (&self.topology, Topology::default());
        let (mut claims, mut up, mut suspected) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for report in &self.reports {
            for node in &report.nodes {
                new.nodes.insert(node.addr, node.hostname.clone());
                if now.since(report.seen_at) < LIVENESS_MS {
                    match node.liveness {
                        Liveness::Up => up.insert(node.addr),
                        Liveness::Suspected => suspected.insert(node.addr),
                        Liveness::Down => new.down.insert(node.addr),
                    };
                }
                claims.push(node);
            }
        }
        new.down.extend(suspected.difference(&up));
        claims.sort_by_key(|node| node.config_epoch);
        let claims =
            claims.iter().flat_map(|n| n.slots.iter().map(|slots| (slots.clone(), n.addr)));
        // A slot that nobody claims keeps its owner.
        let mut owners = vec![None; SLOTS.into()];
        for (slots, owner) in old.runs.iter().cloned().chain(claims) {
            owners[usize::from(*slots.start())..=usize::from(*slots.end())].fill(Some(owner));
        }
        let mut first = 0;
        for run in owners.chunk_by(|a, b| a == b) {
            let next = first + run.len() as u16;
            if let Some(owner) = run[0] {
                new.runs.push((first..=next - 1, owner));
                if !new.is_master(owner) {
                    new.masters.push((first, owner));
                }
            }
            first = next;
        }
        // A sentinel stops reporting on the old master when it names the new one.
        for &node in &old.down {
            if old.is_master(node) && !new.is_master(node) {
                new.down.insert(node);
            }
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn the_highest_epoch_wins_until_its_source_has_long_been_silent() {
        let mut reports = Reports::default();
        let mut report = |now, source, port, epoch| {
            reports.update(
                MonoMs(now),
                source,
                vec![Node::sole_master(addr(port), epoch, Liveness::Up)],
            );
            reports.topology().owner(0).unwrap().port()
        };
        assert_eq!(report(0, "a", 1, 5), 1);
        assert_eq!(report(0, "b", 2, 6), 2);
        assert_eq!(report(REPORT_MS - 1, "a", 1, 5), 2);
        assert_eq!(report(REPORT_MS, "a", 1, 5), 1);
        // The master has a new address, which "a" does not know yet.
        assert_eq!(report(REPORT_MS, "b", 3, 5), 3);
        assert_eq!(report(REPORT_MS, "a", 1, 5), 3);
    }

    #[test]
    fn a_replaced_master_is_still_known_to_be_down() {
        let mut reports = Reports::default();
        reports.update(MonoMs(0), "a", vec![Node::sole_master(addr(1), 1, Liveness::Down)]);
        reports.update(MonoMs(1), "a", vec![Node::sole_master(addr(2), 2, Liveness::Up)]);
        assert!(reports.topology().is_down(addr(1)));
    }

    #[test]
    fn a_suspicion_counts_only_if_no_source_disagrees() {
        let mut reports = Reports::default();
        let mut is_up = |now, source, flags| {
            reports.update(
                MonoMs(now),
                source,
                vec![Node::sole_master(addr(1), 1, Liveness::of(flags))],
            );
            reports.topology().is_up()
        };
        assert!(is_up(0, "a", "master"));
        assert!(is_up(0, "b", "s_down,master"));
        assert!(!is_up(LIVENESS_MS, "b", "s_down,master"));
        assert!(is_up(LIVENESS_MS, "a", "master"));
        assert!(!is_up(LIVENESS_MS, "b", "s_down,o_down,master"));
    }

    #[test]
    fn cluster_nodes_gives_owners_and_redirection_targets() {
        let text = "b ::1:2@12,two.example master,fail - 0 0 2 connected 10-20 30\n\
                    a :1@11 myself,master - 0 0 1 connected 0-9 [9->-b]\n\
                    c :0@0 slave,noaddr a 0 0 1 disconnected\n";
        let literal = |host: &str, port| Some(SocketAddr::new(host.parse().ok()?, port));
        let nodes = parse_cluster_nodes(text, addr(1).ip(), literal).unwrap();
        let mut reports = Reports::default();
        reports.update(MonoMs(0), "a", nodes);
        let (topology, two) = (reports.topology(), literal("::1", 2));
        assert_eq!(
            [9, 10, 21, 30].map(|slot| topology.owner(slot)),
            [Some(addr(1)), two, None, two]
        );
        assert_eq!(topology.live_masters().collect::<Vec<_>>(), [addr(1)]);
        assert_eq!(topology.find("two.example", 2, addr(1)), two);
        assert_eq!(topology.find("", 1, addr(9)), Some(addr(1)));
        assert_eq!(topology.find("127.0.0.1", 2, addr(1)), None);
        assert_eq!(parse_cluster_nodes(&text.replace("30", "16384"), addr(1).ip(), literal), None);
    }
}
