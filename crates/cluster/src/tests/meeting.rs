//! Forming a cluster with CLUSTER MEET.

use super::net::{Net, name};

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
