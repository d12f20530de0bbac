//! A master that cannot commit: what becomes of the commands that it has run.

use super::*;
use crate::client::{Connection, Pending};
use crate::{HostId, cluster};
use resp::Value;
use std::rc::Rc;

/// The hash tag of the scenarios' keys.
pub const KEY: &str = "{b}key";

/// Servers in sync mode that are whole, and the master of [`KEY`] followed by its replicas.
pub fn start(topology: Topology, config: &str) -> (World, Vec<HostId>) {
    let config = format!("replication-mode sync\nsave \"\"\ndatabases 1\n{config}");
    let mut world = match topology {
        Topology::Cluster => cluster::Options {
            masters: 3,
            replicas: 2,
            node_timeout: 5000,
            config,
            clients: 0,
            ..Default::default()
        }
        .start(),
        _ => {
            let nodes = if topology == Topology::Two { 2 } else { 3 };
            group::Options { nodes, config, ..Default::default() }.start()
        }
    };
    wait_for_start(&mut world, &Options::new(topology, 1)).unwrap();
    let master = world.master_of(KEY).unwrap();
    let replicas = world.nodes().into_iter().filter(|node| world.follows(*node) == Some(master));
    let shard = [master].into_iter().chain(replicas).collect();
    (world, shard)
}

pub fn reason(world: &World, node: HostId) -> String {
    field(world, node, "sync_reason")
}

pub fn is_error(reply: &Value, start: &str) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(start.as_bytes()))
}

/// Waits until this node is a master that serves.
pub fn serves(world: &mut World, node: HostId) {
    world.expect(20_000, "a serving master", |world| {
        world.is_master(node)
            && ["ok", "degraded"].contains(&&*field(world, node, "sync_state"))
            && world.cluster(node, |cluster| cluster.is_ok()) != Some(false)
    });
}

/// Sends BRPOP from a client that waits as long as it takes.
fn pop(world: &mut World, master: HostId) -> Pending {
    let (operator, addr, pending) = (world.operator(), world.addr(master), Pending::default());
    let slot = Rc::clone(&pending);
    world.sim.spawn(operator, "worker", move || {
        let reply = Connection::open(addr, 600_000)
            .and_then(|mut connection| connection.call(&["BRPOP", KEY, "0"]));
        slot.replace(Some(reply.unwrap_or(Value::Error(b"closed".to_vec()))));
    });
    pending
}

#[test]
fn a_popped_element_is_delivered_after_a_long_stall() {
    for topology in [Topology::Three, Topology::Cluster] {
        let (mut world, shard) = start(topology, "sync-min-copies 3");
        world.must(shard[0], &["RPUSH", KEY, "first", "second"]);
        world.stall(shard[1]);
        let reply = pop(&mut world, shard[0]);
        world.run_ms(20_000);
        assert_eq!(*reply.borrow(), None, "{topology:?}");
        assert!(is_error(&world.command(shard[0], &["RPOP", KEY]), "NOREPLICAS"));
        world.resume(shard[1]);
        world.run_ms(3000);
        let reply = reply.take().unwrap();
        assert_eq!(reply.as_array().unwrap()[1].as_str(), Some("second"));
        assert_eq!(world.must(shard[0], &["LLEN", KEY]), Value::Int(1));
        world.assert_clean();
    }
}

#[test]
fn a_master_that_may_have_been_replaced_closes_waiting_connections() {
    for topology in [Topology::Two, Topology::Cluster] {
        let (mut world, shard) = start(topology, "");
        world.must(shard[0], &["RPUSH", KEY, "job"]);
        world.partition(&shard[..1], &world.servers());
        let reply = pop(&mut world, shard[0]);
        world.run_ms(15_000);
        assert!(matches!(reply.take(), Some(Value::Error(_))), "{topology:?}");
        world.assert_clean();
    }
}
