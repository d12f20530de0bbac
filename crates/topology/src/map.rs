//! Which master serves each slot, merged from the claims of sentinels or cluster nodes.
//!
//! A Sentinel group is one master with all slots. Sources disagree during a failover or partition; the highest configuration epoch
//! wins, so one source that knows the successor is enough and a stale one cannot undo the change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use stdx::MonoMs;

use crate::{Address, ClusterNode, Instance, SLOTS};

/// Whether a source can reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// It can.
    Up,
    /// This source alone cannot (`s_down`, `fail?`). The node counts as down if no source disagrees.
    Suspected,
    /// A quorum cannot (`o_down`, `fail`).
    Down,
}

impl Liveness {
    pub(crate) fn of(is_down: bool, is_suspected: bool) -> Liveness {
        match (is_down, is_suspected) {
            (true, _) => Liveness::Down,
            (false, true) => Liveness::Suspected,
            (false, false) => Liveness::Up,
        }
    }
}

/// What one source says about one data node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// Where it is.
    pub address: Address,
    /// Its cluster node ID, or the run ID and node ID that a sentinel has accepted. Empty if the source knows none.
    pub ids: Vec<String>,
    /// The name that a cluster node announces, or empty.
    pub hostname: String,
    /// The epoch of its claim to the slots.
    pub config_epoch: u64,
    /// Empty for a replica.
    pub slots: Vec<RangeInclusive<u16>>,
    /// `None` if the source's word on that is not used.
    pub liveness: Option<Liveness>,
}

impl Claim {
    /// The master of a Sentinel group.
    pub fn sole_master(address: Address, config_epoch: u64, liveness: Liveness) -> Claim {
        let (slots, liveness) = (vec![0..=SLOTS - 1], Some(liveness));
        Claim { address, config_epoch, slots, liveness, ..Claim::default() }
    }
}

impl From<&Instance> for Claim {
    /// Only the address and the IDs.
    fn from(node: &Instance) -> Claim {
        // No node has this ID, so a stranger fails the check even if the sentinel never saw the member.
        let unknown = if node.has("stranger") { "unknown" } else { "" };
        let ids = [node.get("runid"), node.get("node-id"), unknown].into_iter();
        let ids = ids.filter(|id| !id.is_empty()).map(Into::into).collect();
        Claim { address: node.address(), ids, ..Claim::default() }
    }
}

impl From<ClusterNode> for Claim {
    fn from(node: ClusterNode) -> Claim {
        Claim {
            address: node.address(),
            liveness: Some(node.liveness()),
            ids: vec![node.id],
            hostname: node.hostname,
            config_epoch: node.config_epoch,
            slots: node.slots,
        }
    }
}

/// The state that health checks report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Every known slot has a master, and none is reported down.
    Up,
    /// A master is reported down, or its name does not resolve.
    MasterDown,
    /// No sentinel or cluster node answers. The last known masters remain in use, but a failover would go unnoticed.
    NoSource,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Node {
    hostname: String,
    ids: BTreeSet<String>,
}

/// The step of a planned move to a server that knows nothing of the first one's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Requests are sent.
    Serving,
    /// They are held, so that none is in flight when the old server is fenced.
    Leaving,
    /// They are held while the subscribers move to the new one.
    Arriving,
}

/// The merged view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// Runs of slots with one owner, in order.
    runs: Vec<(RangeInclusive<u16>, SocketAddr)>,
    /// Each owner with its lowest slot, in the order of those.
    masters: Vec<(u16, SocketAddr)>,
    nodes: BTreeMap<SocketAddr, Node>,
    /// With the time of the first such report.
    down: BTreeMap<SocketAddr, MonoMs>,
    /// Some slots belong to a master whose address is unknown.
    has_gap: bool,
    pub(crate) has_source: bool,
    /// Present once a move has begun. Discovery never sets it.
    pub stage: Option<std::sync::Arc<Stage>>,
    /// Present while the master is the source of a move. Discovery never sets it.
    pub guard: Option<std::sync::Arc<crate::Guard>>,
}

/// Runs of slots with one owner. A later claim overrides an earlier one, and `None` leaves the slots without an owner.
pub(crate) fn runs<'a, T: Copy + PartialEq>(
    claims: impl Iterator<Item = (&'a [RangeInclusive<u16>], Option<T>)>,
) -> Vec<(RangeInclusive<u16>, T)> {
    // Each owner has the slots up to the next entry.
    let mut starts = BTreeMap::from([(0, None), (SLOTS, None)]);
    for (slots, owner) in claims {
        for run in slots {
            let (first, next) = (*run.start(), run.end() + 1);
            let after = starts.range(..=next).next_back().and_then(|(_, owner)| *owner);
            starts.extract_if(first..next, |_, _| true).for_each(drop);
            starts.extend([(first, owner), (next, after)]);
        }
    }
    let mut starts = Vec::from_iter(starts);
    starts.dedup_by_key(|(_, owner)| *owner);
    starts.windows(2).filter_map(|pair| Some((pair[0].0..=pair[1].0 - 1, pair[0].1?))).collect()
}

impl Topology {
    /// The view of one source that names its nodes by IP address.
    pub fn of(claims: &[Claim]) -> Topology {
        let claims = claims.iter().map(|claim| (claim, claim.address.literal(), true));
        Topology::default().merge(MonoMs(0), claims.collect())
    }

    /// Whether a move holds all requests.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.stage.as_deref().is_some_and(|stage| *stage != Stage::Serving)
    }

    /// The master of a slot.
    #[inline]
    pub fn owner(&self, slot: u16) -> Option<SocketAddr> {
        let (slots, owner) = self.runs.get(self.runs.partition_point(|run| *run.0.end() < slot))?;
        slots.contains(&slot).then_some(*owner)
    }

    /// Each master with its lowest slot, in the order of those.
    pub fn masters(&self) -> &[(u16, SocketAddr)] {
        &self.masters
    }

    /// Each run of slots with its owner, in order.
    pub fn runs(&self) -> &[(RangeInclusive<u16>, SocketAddr)] {
        &self.runs
    }

    /// Whether the node owns slots.
    pub fn is_master(&self, node: SocketAddr) -> bool {
        self.masters.iter().any(|master| master.1 == node)
    }

    /// Whether the node is reported down.
    pub fn is_down(&self, node: SocketAddr) -> bool {
        self.down.contains_key(&node)
    }

    /// Since when it has been.
    pub fn down_since(&self, node: SocketAddr) -> Option<MonoMs> {
        self.down.get(&node).copied()
    }

    /// The node at this address must have one of these IDs. There are none if no source knows any.
    pub fn ids(&self, node: SocketAddr) -> impl Iterator<Item = &str> {
        self.nodes.get(&node).into_iter().flat_map(|node| &node.ids).map(String::as_str)
    }

    /// The masters that nobody reports as down.
    pub fn live_masters(&self) -> impl Iterator<Item = SocketAddr> {
        self.masters.iter().map(|master| master.1).filter(|node| !self.is_down(*node))
    }

    /// The state of the whole group or cluster.
    pub fn health(&self) -> Health {
        let live = self.live_masters().count();
        match self.has_source {
            false => Health::NoSource,
            true if live == 0 || live < self.masters.len() || self.has_gap => Health::MasterDown,
            true => Health::Up,
        }
    }

    /// Whether every slot has the same master in both.
    pub fn has_same_owners(&self, other: &Topology) -> bool {
        self.runs == other.runs
    }

    /// The node that a redirection from `source` names. Clients' passwords go only to known members.
    pub fn find(&self, host: &str, port: u16, source: SocketAddr) -> Option<SocketAddr> {
        let ip = if host.is_empty() { Some(source.ip()) } else { host.parse().ok() };
        let mut nodes = self.nodes.iter().filter(|(addr, _)| addr.port() == port);
        let found =
            nodes.find(|(addr, node)| ip.map_or(node.hostname == host, |ip| ip == addr.ip()));
        found.map(|(addr, _)| *addr)
    }

    /// The next view. Each claim comes with its resolved address, and with whether it is recent enough to speak for the node's
    /// liveness. Among equal epochs a node that its source can reach wins, and then the later claim.
    pub(crate) fn merge(
        &self,
        now: MonoMs,
        mut claims: Vec<(&Claim, Option<SocketAddr>, bool)>,
    ) -> Topology {
        let mut new = Topology { has_source: true, ..Topology::default() };
        let (mut up, mut suspected, mut down) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        // A source that has missed a node's election may still report the outage that came before it.
        let mut elected = BTreeMap::new();
        for (claim, addr, _) in claims.iter().filter(|it| it.2 && !it.0.slots.is_empty()) {
            let epoch = elected.entry(*addr).or_insert(0);
            *epoch = claim.config_epoch.max(*epoch);
        }
        for &(claim, addr, is_recent) in &claims {
            let is_current = elected.get(&addr).is_none_or(|epoch| claim.config_epoch >= *epoch);
            let Some(addr) = addr else { continue };
            let node = new.nodes.entry(addr).or_default();
            node.hostname.clone_from(&claim.hostname);
            node.ids.extend(claim.ids.iter().cloned());
            match claim.liveness.filter(|_| is_recent && is_current) {
                Some(Liveness::Up) => up.insert(addr),
                Some(Liveness::Suspected) => suspected.insert(addr),
                Some(Liveness::Down) => down.insert(addr),
                None => false,
            };
        }
        down.extend(suspected.difference(&up));
        claims.sort_by_key(|&(claim, addr, is_recent)| {
            (claim.config_epoch, addr.is_some(), is_recent && claim.liveness == Some(Liveness::Up))
        });
        // A slot that nobody claims keeps its owner. One whose new owner has no address must not stay with the old one.
        let old = self.runs.iter().map(|(slots, addr)| (std::slice::from_ref(slots), Some(*addr)));
        new.runs = runs(old.chain(claims.iter().map(|(claim, addr, _)| (&claim.slots[..], *addr))));
        for (slots, owner) in &new.runs {
            if !new.is_master(*owner) {
                new.masters.push((*slots.start(), *owner));
            }
        }
        let unresolved = claims.iter().filter(|claim| claim.1.is_none());
        new.has_gap = (unresolved.flat_map(|claim| &claim.0.slots))
            .any(|slots| new.owner(*slots.start()).is_none());
        // A sentinel stops reporting on the old master when it names the new one.
        down.extend(self.down.keys().filter(|&&node| self.is_master(node) && !new.is_master(node)));
        new.down =
            down.into_iter().map(|node| (node, self.down_since(node).unwrap_or(now))).collect();
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_from_before_an_election_does_not_mark_the_winner_as_down() {
        let node = SocketAddr::from(([127, 0, 0, 1], 1));
        let claim = |epoch, liveness| Claim::sole_master(Address::default(), epoch, liveness);
        let is_down = |report: Claim, is_election_recent| {
            let election = claim(2, Liveness::Up);
            let claims =
                vec![(&report, Some(node), true), (&election, Some(node), is_election_recent)];
            Topology::default().merge(MonoMs(0), claims).is_down(node)
        };
        assert!(!is_down(claim(1, Liveness::Down), true));
        assert!(!is_down(Claim { slots: Vec::new(), ..claim(1, Liveness::Down) }, true));
        assert!(is_down(claim(2, Liveness::Down), true));
        assert!(is_down(claim(1, Liveness::Down), false));
    }

    #[test]
    fn runs_give_each_slot_to_its_last_claim() {
        let ends = [0, 1, 2, 3, 4, 5, SLOTS - 2, SLOTS - 1];
        for seed in 0..300 {
            let mut prng = stdx::Prng::new(seed);
            let claim = |_| {
                let [a, b] = [(); 2].map(|()| ends[prng.below(8) as usize]);
                ([a.min(b)..=a.max(b)], prng.below(3).checked_sub(1))
            };
            let claims: Vec<_> = (0..seed % 7).map(claim).collect();
            let runs = runs(claims.iter().map(|(slots, owner)| (&slots[..], *owner)));
            for slot in ends.into_iter().chain([6]) {
                let last = claims.iter().rfind(|it| it.0[0].contains(&slot)).and_then(|it| it.1);
                assert_eq!(runs.iter().find(|it| it.0.contains(&slot)).map(|it| it.1), last);
            }
            assert!(runs.is_sorted_by(|a, b| a.0.end() + u16::from(a.1 == b.1) < *b.0.start()));
        }
    }
}
