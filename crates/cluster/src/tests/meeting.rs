//! Forming a cluster with CLUSTER MEET.

use super::net::{Net, name};
use crate::bus::IpText;
use crate::flags::Flags;
use crate::node::Node;

#[test]
fn thirty_nodes_that_meet_one_know_each_other_without_waiting_for_random_gossip() {
    let mut net = Net::default();
    for at in 0..30 {
        let host = net.add(at, String::new());
        net.call(host, |machine, _| machine.options.node_timeout = 15_000);
    }
    for host in 1..30 {
        assert!(net.call(host, |machine, now| machine.meet(now, "10.0.0.0", 7000, 17_000)).is_ok());
    }
    let names: Vec<_> = (0..30).map(name).collect();
    net.within(1000, |net| {
        (0..30).all(|host| names.iter().all(|id| net.machine(host).find(id).is_some()))
    });
}

#[test]
fn a_shard_that_began_before_its_master_had_heard_of_a_node_reaches_that_node_at_once() {
    let mut net = Net::default();
    let [early, late] = [0, 1].map(|at| net.add(at, String::new()));
    let learn = |net: &mut Net, host: usize, of: usize| {
        net.call(host, |machine, now| {
            let mut node = Node::new(name(of), Flags::MASTER, now.mono);
            (node.ip, node.port, node.bus_port) =
                (IpText::new(&format!("10.0.0.{of}")), 7000, 17_000);
            machine.add_node(node);
            machine.options.node_timeout = 15_000;
        });
    };
    learn(&mut net, early, late);
    net.within(300, |net| net.machine(early).shard_of(&name(late)).is_some());
    assert!(net.call(late, |machine, now| machine.start_shard(now, name(9))).is_ok());
    net.run(100);
    learn(&mut net, late, early);
    // The first ping by lot comes after a second.
    net.within(300, |net| net.machine(early).shard_of(&name(late)) == Some(name(9)));
}
