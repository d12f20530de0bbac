//! Asks some seeds and everybody that they name, once. For tools: the calls block.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::map::runs;
use crate::{Address, Failure, Kind, Link, Member, Options, Report, Resolve, SLOTS, Trust, View};

const MEMBERS_MAX: usize = 2000;
const THREADS_MAX: usize = 32;

/// One member of a [`survey`].
pub struct Found<T> {
    /// Who was asked.
    pub member: Member,
    /// Its report, and the caller's own findings.
    pub result: Result<(Report, T), Failure>,
}

/// Asks several members at once, so that their timeouts do not add up.
pub fn ask_all<M: Sync, T: Send>(members: &[M], ask: impl Fn(&M) -> T + Sync) -> Vec<T> {
    // The simulator has no scoped threads.
    if os::process::is_simulated() {
        return members.iter().map(ask).collect();
    }
    let ask_some = |some: &[M]| {
        os::thread::scope(|scope| {
            let threads: Vec<_> = some.iter().map(|member| scope.spawn(|| ask(member))).collect();
            let joined = threads.into_iter().map(|thread| thread.join());
            joined.map(|done| done.expect("a query does not panic")).collect::<Vec<_>>()
        })
    };
    members.chunks(THREADS_MAX).flat_map(ask_some).collect()
}

/// The reports of all members, in the order of their discovery. `inspect` may ask each of them more.
pub fn survey<T: Send>(
    seeds: &[Member],
    options: &Options,
    inspect: impl Fn(&mut Link, &Report) -> Result<T, Failure> + Sync,
) -> Vec<Found<T>> {
    survey_some(seeds, options, inspect, |_, _| true)
}

/// The same without the members that a report shows to be replicas, which may be out of reach.
pub fn survey_masters(seeds: &[Member], options: &Options) -> Vec<Found<()>> {
    let is_replica = |report: &Report, at: &Address| {
        let is_listed = |view: &View| view.replicas.iter().any(|it| it.address() == *at);
        let is_master = |view: &View| view.current_master().address() == *at;
        report.info.replicas().any(|it| it.address == *at)
            || report.cluster.iter().any(|node| node.address() == *at && node.is("slave"))
            || (report.views.iter().any(is_listed) && !report.views.iter().any(is_master))
    };
    survey_some(seeds, options, |_, _| Ok(()), |report, at| !is_replica(report, at))
}

/// `follows` decides whether a member that a report names is asked.
fn survey_some<T: Send>(
    seeds: &[Member],
    options: &Options,
    inspect: impl Fn(&mut Link, &Report) -> Result<T, Failure> + Sync,
    follows: impl Fn(&Report, &Address) -> bool,
) -> Vec<Found<T>> {
    options.ask_seeds_for_own_logins(&Vec::from_iter(seeds.iter().map(|it| it.address.clone())));
    let ask = |member: &Member| {
        let mut link = Link::open(member, options)?;
        let report = Report::collect(&mut link, &[])?;
        inspect(&mut link, &report).map(|extra| (report, extra))
    };
    let (mut found, mut seen, mut queue) = (Vec::new(), BTreeSet::new(), Vec::new());
    for seed in seeds {
        let addresses = seed.address.expand().into_iter();
        queue.extend(addresses.map(|address| Member { address, ..seed.clone() }));
    }
    // The most trusted go first, so each member is asked with the highest trust that anybody gives it.
    while let Some(trust) = queue.iter().map(|member| member.trust).max() {
        let mut wave: Vec<_> = queue.extract_if(.., |member| member.trust == trust).collect();
        wave.retain(|member| seen.len() < MEMBERS_MAX && seen.insert(member.address.clone()));
        for (result, member) in ask_all(&wave, ask).into_iter().zip(wave) {
            if let Ok((report, _)) = &result {
                let named = report.neighbors(trust).into_iter();
                let unseen = named.filter(|member| !seen.contains(&member.address));
                queue.extend(unseen.filter(|member| follows(report, &member.address)));
            }
            found.push(Found { member, result });
        }
    }
    found
}

/// The master of a group or shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// Where it is.
    pub address: Address,
    /// The Sentinel group's name, the node ID in a cluster, or empty for plain replication.
    pub name: String,
    /// Its slots in a cluster, and otherwise all of them.
    pub slots: Vec<RangeInclusive<u16>>,
    /// What it reported when it was found.
    pub report: Report,
}

impl Master {
    /// Connects and logs in. Fails unless the process that was found answers, and is still a master.
    pub fn open(&self, options: &Options) -> Result<Link, Failure> {
        let member = Member { kind: Some(Kind::Node), ..Member::seed(self.address.clone()) };
        let mut link = Link::open(&member, options)?;
        let info = Report::collect(&mut link, &[])?.info;
        if info.get("run_id") != self.report.info.get("run_id") || !info.is_master() {
            return Err(Failure::other("it has restarted or is no longer the master"));
        }
        Ok(link)
    }
}

/// The current masters, in slot order. The seeds may be sentinels, cluster nodes, or a master or replica without either. `group` is
/// needed if the sentinels monitor several. Fails unless every master answers and is the node that its sources mean.
pub fn find_masters(
    seeds: &[Address],
    group: Option<&str>,
    options: &Options,
) -> Result<Vec<Master>, String> {
    let seeds: Vec<_> = seeds.iter().cloned().map(Member::seed).collect();
    masters_among(&survey(&seeds, options, |_, _| Ok(())), group)
}

/// The same from a finished [`survey`].
pub fn masters_among(found: &[Found<()>], group: Option<&str>) -> Result<Vec<Master>, String> {
    let reports =
        || found.iter().filter_map(|one| Some((&one.member, &one.result.as_ref().ok()?.0)));
    let report_of = |address: &Address| {
        let one = found.iter().find(|one| one.member.address == *address);
        match one.map(|one| (one.member.trust, &one.result)) {
            Some((Trust::Full, Ok((report, ())))) => Ok(report),
            Some((Trust::Full, Err(failure))) => Err(format!("{address}: {failure}")),
            _ => Err(format!("{address}: no trusted member names it; pass its address to use it")),
        }
    };
    let master = |address: Address, name: &str, slots, is_meant: &dyn Fn(&Report) -> bool| {
        let report = report_of(&address)?.clone();
        if !is_meant(&report) || !report.info.is_master() {
            return Err(format!("{address} is not the master that the other members name"));
        }
        Ok(Master { address, name: name.into(), slots, report })
    };
    let all_slots = vec![0..=SLOTS - 1];

    let views = reports().flat_map(|(_, report)| &report.views);
    let names: BTreeSet<_> = views.clone().map(|view| view.name()).collect();
    if reports().any(|(_, report)| report.info.is_sentinel() && report.own_data_node().is_none()) {
        let name = group.or(names.first().copied().filter(|_| names.len() == 1));
        let views: Vec<_> = views.filter(|view| Some(view.name()) == name).collect();
        let newest = views.iter().max_by_key(|view| view.master.config_epoch());
        let newest = newest.ok_or(format!("name one of the sentinels' groups: {names:?}"))?;
        let address = newest.current_master().address();
        let entries = views.iter().flat_map(|view| view.nodes());
        let entries: Vec<_> = entries.filter(|entry| entry.address() == address).collect();
        let is_meant = |report: &Report| {
            entries.iter().any(|entry| {
                !entry.has("stranger")
                    && ["", report.info.get("run_id")].contains(&entry.get("runid"))
            })
        };
        return Ok(vec![master(address.clone(), newest.name(), all_slots, &is_meant)?]);
    }

    // A node of another cluster at a reused address has a table of its own.
    if let Some((_, first)) = reports().find(|(_, report)| !report.cluster.is_empty()) {
        let is_known = |report: &&Report| {
            report.myself().is_some_and(|own| first.cluster.iter().any(|node| node.id == own.id))
        };
        let tables = reports().map(|(_, report)| report).filter(is_known);
        let mut nodes: Vec<_> = tables.flat_map(|report| &report.cluster).collect();
        nodes.sort_by_key(|node| (node.config_epoch, node.is_myself));
        let mut masters: Vec<Master> = Vec::new();
        let owners = nodes.iter().enumerate().map(|(at, node)| (&node.slots[..], Some(at)));
        for (slots, at) in runs(owners) {
            let node = nodes[at];
            let is_meant = |report: &Report| report.myself().is_some_and(|own| own.id == node.id);
            match masters.iter_mut().find(|master| master.name == node.id) {
                Some(master) => master.slots.push(slots),
                None => masters.push(master(node.address(), &node.id, vec![slots], &is_meant)?),
            }
        }
        return if masters.is_empty() { Err("no node has slots".into()) } else { Ok(masters) };
    }

    let seed = reports().next().map(|(member, _)| member).or(found.first().map(|one| &one.member));
    let mut address = seed.ok_or("no address was given")?.address.clone();
    // Nodes can follow each other in a circle.
    for _ in found {
        address = report_of(&address)?.info.upstream().unwrap_or(address);
    }
    Ok(vec![master(address, "", all_slots, &|_| true)?])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterNode, Info, Instance, Record};

    fn at(port: u16, report: Report) -> Found<()> {
        Found { member: Member::seed(Address::new("h", port)), result: Ok((report, ())) }
    }

    fn info(text: &str) -> Report {
        Report { info: Info::parse(&text.replace(' ', "\n")), ..Report::default() }
    }

    fn ports(found: &[Found<()>]) -> Result<Vec<u16>, String> {
        Ok(masters_among(found, None)?.iter().map(|master| master.address.port).collect())
    }

    #[test]
    fn the_newest_sentinel_decides_and_a_stranger_is_refused() {
        let sentinel = |fields: &str| {
            let master = Instance(Record::from_list(&format!("name=g,ip=h,{fields}")));
            Report {
                views: vec![View { master, ..View::default() }],
                ..info("redis_mode:sentinel")
            }
        };
        let mut found = vec![
            at(11, sentinel("port=2,config-epoch=2,runid=b")),
            at(12, sentinel("port=1,config-epoch=1,runid=a")),
            at(1, info("role:master run_id:a")),
            at(2, info("role:master run_id:b")),
        ];
        assert_eq!(ports(&found), Ok(vec![2]));
        assert!(masters_among(&found, Some("other")).is_err());
        found[3] = at(2, info("role:master run_id:other"));
        assert!(ports(&found).is_err());
    }

    #[test]
    fn a_stale_cluster_node_does_not_hide_a_failover() {
        let node = |table: &str| Report {
            cluster: ClusterNode::parse_all(table).unwrap(),
            ..info("role:master")
        };
        let stale =
            "a h:1@0 myself,master - 0 0 1 connected 0-16383\nb h:2@0 slave a 0 0 1 connected";
        let new = "a h:1@0 master,fail - 0 0 1 connected\nb h:2@0 myself,master - 0 0 2 connected 0-16383";
        let foreign = "x h:3@0 myself,master - 0 0 9 connected 0-16383";
        assert_eq!(
            ports(&[at(1, node(stale)), at(2, node(new)), at(3, node(foreign))]),
            Ok(vec![2])
        );
    }

    #[test]
    fn a_replica_leads_to_the_top_of_its_chain() {
        let replica = |of: u16| info(&format!("role:slave master_host:h master_port:{of}"));
        assert_eq!(
            ports(&[at(3, replica(2)), at(2, replica(1)), at(1, info("role:master"))]),
            Ok(vec![1])
        );
        assert!(ports(&[at(1, replica(2)), at(2, replica(1))]).is_err());
    }
}
