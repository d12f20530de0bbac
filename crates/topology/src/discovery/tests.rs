//! The machine against scripted sources and a scripted DNS.

use super::*;
use crate::{ClusterNode, Health, Liveness};

struct World {
    machine: Discovery,
    now: u64,
    dns: BTreeMap<&'static str, Vec<u8>>,
    /// By the last byte of the source's IP address. The others refuse connections.
    answers: BTreeMap<u8, Answer>,
    open: BTreeMap<SocketAddr, Trust>,
}

fn at(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 1).into()
}

fn number(addr: SocketAddr) -> u8 {
    let IpAddr::V4(ip) = addr.ip() else { unreachable!() };
    ip.octets()[3]
}

fn says(id: &str, master: impl Into<Address>, config_epoch: u64) -> Answer {
    let claims = vec![Claim::sole_master(master.into(), config_epoch, Liveness::Up)];
    Answer { id: id.into(), claims, sources: Vec::new() }
}

fn listing(mut answer: Answer, host: u8, id: &str, trust: Trust) -> Answer {
    answer.sources.push(Source { address: at(host).into(), id: id.into(), trust });
    answer
}

impl World {
    fn new(target: Target, seeds: &[Address]) -> World {
        let (dns, answers, open) = Default::default();
        World { machine: Discovery::new(target, seeds.to_vec()), now: 0, dns, answers, open }
    }

    fn group(seeds: &[u8]) -> World {
        let seeds: Vec<_> = seeds.iter().map(|&host| at(host).into()).collect();
        World::new(Target::Group("g".into()), &seeds)
    }

    /// Returns the master of slot 0.
    fn run(&mut self, ms: u64) -> Option<u8> {
        for _ in 0..ms / TICK_MS {
            self.now += TICK_MS;
            let now = MonoMs(self.now);
            self.machine.handle_timeout(now);
            for addr in self.open.clone().into_keys() {
                let input = match self.answers.get(&number(addr)) {
                    _ if !self.machine.is_watching(addr) => Input::Closed(addr, None),
                    Some(answer) => Input::Answered(addr, answer.clone()),
                    None => Input::Closed(addr, Some(Failure::other("refused"))),
                };
                if matches!(input, Input::Closed(..)) {
                    self.open.remove(&addr);
                }
                self.machine.handle_input(now, input);
            }
            while let Some(output) = self.machine.poll_output() {
                match output {
                    Output::Watch(addr, trust) => assert_eq!(self.open.insert(addr, trust), None),
                    Output::Resolve(name) => {
                        let hosts = self.dns.get(&*name).ok_or(String::new());
                        let ips =
                            hosts.map(|hosts| hosts.iter().map(|&host| at(host).ip()).collect());
                        self.machine.handle_input(now, Input::Resolved(name, ips));
                    }
                    Output::Notify(_) => {}
                }
            }
        }
        self.machine.topology().owner(0).map(number)
    }

    fn health(&self) -> Health {
        self.machine.topology().health()
    }
}

#[test]
fn the_highest_epoch_wins_until_its_source_has_long_been_silent() {
    let mut world = World::group(&[11, 12]);
    world.answers = [(11, says("a", at(1), 5)), (12, says("b", at(2), 6))].into();
    assert_eq!(world.run(1000), Some(2));
    world.answers.remove(&12);
    assert_eq!(world.run(ANSWER_MS - 1000), Some(2));
    assert_eq!(world.run(2000), Some(1));
    // The master has a new address, which the other sentinel does not know yet.
    world.answers.insert(12, says("b", at(3), 5));
    assert_eq!(world.run(2000), Some(3));
}

#[test]
fn every_address_of_a_name_is_asked() {
    let mut world = World::new(Target::Group("g".into()), &[Address::new("all", 1)]);
    world.dns.insert("all", vec![11, 12]);
    world.answers = [(11, says("a", at(1), 1)), (12, says("b", at(2), 2))].into();
    assert_eq!(world.run(1000), Some(2));
}

#[test]
fn names_keep_their_addresses_while_dns_fails() {
    let mut world = World::new(Target::Group("g".into()), &[Address::new("seed", 1)]);
    world.dns = [("seed", vec![11]), ("one", vec![1]), ("two", vec![2])].into();
    let mut before = says("a", Address::new("one", 1), 1);
    before.claims.push(Claim { address: Address::new("two", 1), ..Claim::default() });
    world.answers.insert(11, before);
    assert_eq!(world.run(1000), Some(1));
    world.dns.clear();
    world.run(2 * ANSWER_MS);
    world.answers.insert(11, says("a", Address::new("two", 1), 2));
    assert_eq!(world.run(1000), Some(2));
    // Another group's sentinel takes the seed's last address.
    world.answers.insert(11, says("other", at(9), 7));
    assert_eq!(world.run(1000), Some(2));
    // A successor without an address still ends the old master's term.
    world.answers.insert(11, says("a", Address::new("three", 1), 3));
    assert_eq!((world.run(UNUSABLE_MS + 1000), world.health()), (None, Health::MasterDown));
}

#[test]
fn listed_sentinels_outlive_the_seeds_if_they_have_the_listed_id() {
    let mut world = World::group(&[11]);
    let first = listing(listing(says("a", at(1), 1), 12, "b", Trust::Peer), 13, "c", Trust::Peer);
    let second = listing(says("b", at(1), 1), 14, "d", Trust::Full);
    world.answers =
        [(11, first), (12, second), (13, says("other", at(9), 7)), (14, says("d", at(1), 1))]
            .into();
    assert_eq!(world.run(2000), Some(1));
    assert_eq!(
        [11, 12, 14].map(|host| world.open[&at(host)]),
        [Trust::Full, Trust::Peer, Trust::Peer]
    );
    world.answers.retain(|host, _| *host == 14);
    world.run(2 * ANSWER_MS);
    world.answers.insert(14, says("d", at(2), 2));
    assert_eq!((world.run(1000), world.health()), (Some(2), Health::Up));
}

#[test]
fn silence_is_a_state_of_its_own_and_forgets_nothing() {
    let mut world = World::group(&[11]);
    assert_eq!((world.run(1000), world.health()), (None, Health::NoSource));
    world.answers.insert(11, listing(says("a", at(1), 1), 12, "b", Trust::Full));
    assert_eq!((world.run(1000), world.health()), (Some(1), Health::Up));
    world.answers.clear();
    assert_eq!((world.run(2 * ANSWER_MS), world.health()), (Some(1), Health::NoSource));
    world.answers.insert(12, says("b", at(2), 2));
    assert_eq!((world.run(1000), world.health()), (Some(2), Health::Up));
}

#[test]
fn a_suspicion_counts_only_if_no_source_disagrees() {
    let mut world = World::group(&[11, 12]);
    let sees = |liveness| Answer {
        claims: vec![Claim::sole_master(at(1).into(), 1, liveness)],
        ..Answer::default()
    };
    world.answers = [(11, sees(Liveness::Up)), (12, sees(Liveness::Suspected))].into();
    assert_eq!((world.run(1000), world.health()), (Some(1), Health::Up));
    world.answers.remove(&11);
    assert_eq!((world.run(LIVENESS_MS + 500), world.health()), (Some(1), Health::MasterDown));
    let since = world.machine.topology().down_since(at(1));
    world.answers.insert(12, sees(Liveness::Down));
    world.run(TICK_MS);
    world.answers.insert(11, sees(Liveness::Up));
    world.run(1000);
    assert_eq!(
        (world.health(), world.machine.topology().down_since(at(1))),
        (Health::MasterDown, since)
    );
    world.answers = [(12, says("", at(2), 2))].into();
    assert_eq!(world.run(TICK_MS), Some(2));
    assert!(world.machine.topology().is_down(at(1)), "a replaced master is still known to be down");
}

#[test]
fn cluster_sources_take_turns_so_that_a_minority_cannot_hide_a_failover() {
    let mut world = World::new(Target::Cluster, &[at(1).into()]);
    let answer = |host: u8, master, epoch| {
        let answer = says(&host.to_string(), at(master), epoch);
        (
            host,
            (1..=9)
                .fold(answer, |answer, peer| listing(answer, peer, &peer.to_string(), Trust::Full)),
        )
    };
    world.answers = (1..=9).map(|host| answer(host, 1, 1)).collect();
    assert_eq!((world.run(1000), world.open.len()), (Some(1), CLUSTER_SOURCES));
    world.answers.extend([answer(9, 9, 2)]);
    assert_eq!(world.run(3 * CLUSTER_TURN_MS), Some(9));
}

#[test]
fn cluster_nodes_gives_owners_ids_and_redirection_targets() {
    let text = "b ::1:2@12,two.example master,fail - 0 0 2 connected 10-20 30\n\
                a 10.0.0.1:1@11 myself,master - 0 0 1 connected 0-9 [9->-b]\n";
    let claims: Vec<_> =
        ClusterNode::parse_all(text).unwrap().into_iter().map(Claim::from).collect();
    let (topology, two) = (Topology::of(&claims), Address::new("::1", 2).literal());
    assert_eq!([9, 10, 21, 30].map(|slot| topology.owner(slot)), [Some(at(1)), two, None, two]);
    assert_eq!(topology.live_masters().collect::<Vec<_>>(), [at(1)]);
    assert_eq!(topology.ids(at(1)).collect::<Vec<_>>(), ["a"]);
    assert_eq!(topology.find("two.example", 2, at(1)), two);
    assert_eq!(topology.find("", 1, at(1)), Some(at(1)));
    assert_eq!(topology.find("10.0.0.1", 2, at(1)), None);
}
