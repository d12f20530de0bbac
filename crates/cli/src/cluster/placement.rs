//! Which nodes of a cluster fail together, what that would stop, and which switchovers spread the masters. Nothing is asked here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use topology::{ClusterNode, Info};

/// A running node.
#[derive(Clone, Debug, Default)]
pub struct Placed {
    pub id: String,
    pub address: String,
    pub host: String,
    /// Its `availability-zone`, or empty.
    pub zone: String,
    /// The ID of its shard's master.
    pub shard: String,
    pub has_slots: bool,
    /// It is a master, or may replace its master now.
    pub may_lead: bool,
    /// In sync mode, the copies that writes need.
    pub min_copies: Option<u64>,
    /// The IDs of its shard's voters, if it names them.
    pub voters: Vec<String>,
}

impl Placed {
    /// From a node's own line of CLUSTER NODES, and its INFO.
    pub fn new<Slots>(line: &ClusterNode<Slots>, has_slots: bool, info: &Info) -> Placed {
        let sync = info.sync().filter(|sync| sync.is_in_force());
        let is_copy = sync.as_ref().map_or(info.is_linked(), |sync| sync.member);
        Placed {
            id: line.id.clone(),
            address: line.address().to_string(),
            host: line.host.clone(),
            zone: info.get("availability_zone").into(),
            shard: line.shard().into(),
            has_slots,
            may_lead: line.master.is_none() || (is_copy && !line.is("nofailover")),
            min_copies: sync.map(|sync| sync.min_copies),
            voters: info.get("sync_voter_ids").split_terminator(',').map(Into::into).collect(),
        }
    }

    /// Its zone and its host. Without a label, a host is its own zone.
    pub fn domains(&self) -> [&str; 2] {
        [if self.zone.is_empty() { &self.host } else { &self.zone }, &self.host]
    }
}

/// One sentence for each zone or host whose loss would stop a shard or the cluster, with the remedies.
pub fn risks(nodes: &[Placed]) -> Vec<String> {
    let names = |of: fn(&Placed) -> &str| -> BTreeSet<&str> {
        nodes.iter().map(of).filter(|name| !name.is_empty()).collect()
    };
    let (zones, mut hosts) = (names(|node| &node.zone), names(|node| &node.host));
    // A trial on one machine is meant to be there.
    if hosts.len() == 1 {
        hosts.retain(|host| !host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback()));
    }
    let zones =
        zones.into_iter().map(|name| ("zone", name, effects(nodes, |node| node.zone == name)));
    let hosts =
        hosts.into_iter().map(|name| ("host", name, effects(nodes, |node| node.host == name)));
    let describe = |(kind, name, effects): (&str, &str, Vec<(String, &str)>)| {
        let (stopped, remedies): (Vec<_>, BTreeSet<_>) = effects.into_iter().unzip();
        let (stopped, remedies) = (stopped.join(", and "), Vec::from_iter(remedies).join(" "));
        format!("The loss of {kind} {name} would stop {stopped}. {remedies}")
    };
    zones.chain(hosts).filter(|(.., effects)| !effects.is_empty()).map(describe).collect()
}

/// What stops without these nodes, each with its remedy.
fn effects(nodes: &[Placed], is_lost: impl Fn(&Placed) -> bool) -> Vec<(String, &'static str)> {
    const REPLICAS: &str = "Add replicas elsewhere.";
    const THIRD: &str = "Run nodes in at least three zones, or on three hosts.";
    let masters = || nodes.iter().filter(|node| node.has_slots);
    let mut effects = Vec::new();
    // In sync mode a shard's own voters replace its master.
    let lost = masters().filter(|node| is_lost(node) && node.min_copies.is_none()).count();
    if lost > 0 && 2 * lost >= masters().count() {
        let remedy = if switchovers(nodes).is_empty() {
            THIRD
        } else {
            "Run `redoubt cli --cluster spread`."
        };
        let all = masters().count();
        effects.push((
            format!(
                "the cluster (it has {lost} of {all} masters, and a failover needs a majority)"
            ),
            remedy,
        ));
    }
    for master in masters() {
        let copies = || nodes.iter().filter(|node| node.shard == master.id && node.may_lead);
        let left = copies().filter(|node| !is_lost(node)).count() as u64;
        let voting = nodes.iter().filter(|node| master.voters.contains(&node.id) && !is_lost(node));
        let (voting, voters) = (voting.count(), master.voters.len());
        let (why, remedy) = match master.min_copies {
            _ if !copies().any(&is_lost) => continue,
            _ if left == 0 => ("no copy would remain".into(), REPLICAS),
            Some(minimum) if left < minimum => {
                (format!("writes need {minimum} copies, and {left} would remain"), REPLICAS)
            }
            Some(_) if voters > 0 && 2 * voting <= voters => {
                (format!("{voting} of {voters} voters would remain"), THIRD)
            }
            _ => continue,
        };
        effects.push((format!("the shard of {} ({why})", master.address), remedy));
    }
    effects
}

/// The replicas to promote so that the masters are spread over zones, and then over hosts.
pub fn switchovers(nodes: &[Placed]) -> Vec<usize> {
    let mut masters: Vec<usize> = (0..nodes.len()).filter(|at| nodes[*at].has_slots).collect();
    while let Some(better) = (0..2).find_map(|level| {
        masters
            .iter()
            .find_map(|start| relieve(nodes, &masters, level, nodes[*start].domains()[level]))
    }) {
        masters = better;
    }
    masters.retain(|at| !nodes[*at].has_slots);
    masters
}

/// The sums of the squared numbers of masters in each zone and on each host.
fn crowding(nodes: &[Placed], masters: &[usize]) -> [usize; 2] {
    [0, 1].map(|level| {
        let mut counts = BTreeMap::<&str, usize>::new();
        masters.iter().for_each(|at| *counts.entry(nodes[*at].domains()[level]).or_default() += 1);
        counts.values().map(|count| count * count).sum()
    })
}

/// Finds the shortest chain of switchovers that begins in one zone or host and lowers the crowding. Each further one takes a
/// master from where the last has put one.
fn relieve(nodes: &[Placed], masters: &[usize], level: usize, start: &str) -> Option<Vec<usize>> {
    let (domain, before) = (|at: usize| nodes[at].domains()[level], crowding(nodes, masters));
    let (mut seen, mut chains) =
        (BTreeSet::from([start]), VecDeque::from([(start, masters.to_vec())]));
    while let Some((from, chosen)) = chains.pop_front() {
        for shard in (0..masters.len()).filter(|shard| domain(masters[*shard]) == from) {
            let is_copy =
                |at: &usize| nodes[*at].may_lead && nodes[*at].shard == nodes[masters[shard]].shard;
            for copy in (0..nodes.len()).filter(is_copy) {
                let mut next = chosen.clone();
                next[shard] = copy;
                if crowding(nodes, &next) < before {
                    return Some(next);
                }
                if seen.insert(domain(copy)) {
                    chains.push_back((domain(copy), next));
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each shard, and in it a host for each node, the master's first.
    fn cluster(shards: &str) -> Vec<Placed> {
        let shard = |(shard, hosts): (usize, &str)| {
            let node = |(at, host): (usize, char)| Placed {
                id: format!("{shard}.{at}"),
                address: format!("{host}:{shard}"),
                host: host.into(),
                shard: format!("{shard}.0"),
                has_slots: at == 0,
                may_lead: true,
                ..Placed::default()
            };
            hosts.char_indices().map(node).collect::<Vec<_>>()
        };
        shards.split(' ').enumerate().flat_map(shard).collect()
    }

    #[test]
    fn each_cause_is_named() {
        let only = |nodes: &[Placed], words: &str| {
            let risks = risks(nodes);
            assert!(risks.len() == 1 && risks[0].contains(words), "{risks:?}");
        };
        assert!(risks(&cluster("ab bc ca")).is_empty());
        only(&cluster("ab bc ac"), "host a would stop the cluster (it has 2 of 3 masters");
        only(&cluster("ab ba cc"), "host c would stop the shard of c:2 (no copy");
        let mut nodes = cluster("abc");
        nodes[0].min_copies = Some(2);
        assert!(risks(&nodes).is_empty());
        nodes[1..].iter_mut().for_each(|node| node.zone = "z".into());
        only(&nodes, "zone z would stop the shard of a:0 (writes need 2 copies");
        nodes[0].min_copies = Some(1);
        nodes[0].voters = nodes.iter().map(|node| node.id.clone()).collect();
        only(&nodes, "(1 of 3 voters");
    }

    #[test]
    fn no_choice_of_masters_is_spread_better() {
        let mut prng = stdx::Prng::new(1);
        for _ in 0..300 {
            let mut nodes = cluster("aa aa aa aa aa");
            for node in &mut nodes {
                node.zone = prng.below(4).to_string();
                node.host = format!("{}.{}", node.zone, prng.below(2));
            }
            let choice = |bits: usize| -> Vec<usize> {
                (0..5).map(|shard| 2 * shard + (bits >> shard & 1)).collect()
            };
            let best = (0..32).map(|bits| crowding(&nodes, &choice(bits))[0]).min();
            let bits = switchovers(&nodes).iter().map(|replica| 1 << (replica / 2)).sum();
            assert_eq!(Some(crowding(&nodes, &choice(bits))[0]), best, "{nodes:?}");
        }
        assert!(switchovers(&cluster("ab bc ca")).is_empty());
    }
}
