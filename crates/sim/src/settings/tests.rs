//! Rare orders of events, and proof that the check fails where settings are not shared.

use super::{Entrances, Logins};
use crate::sync::recovery::{field, is_whole, wait_for_start};
use crate::sync::{Options, Persistence, Switch, Topology, run};
use crate::{HostId, NODE_PORT, World};
use resp::Value;

fn options(seed: u64, persistence: Persistence) -> Options {
    Options {
        persistence,
        shares_settings: true,
        switch: Switch::Never,
        ..Options::new(Topology::Three, seed)
    }
}

fn scenario(persistence: Persistence, steps: fn(&mut World, &Options)) {
    for seed in crate::tests::seeds(3) {
        let options = options(seed, persistence);
        let mut world = options.start();
        wait_for_start(&mut world, &options).unwrap();
        steps(&mut world, &options);
        world.assert_clean();
    }
}

fn login(world: &mut World, node: HostId, name: &str) -> String {
    match world.command(node, &["AUTH", name, "secret"]) {
        Value::Error(text) => String::from_utf8_lossy(&text).split(' ').next().unwrap().into(),
        _ => "OK".into(),
    }
}

fn expect_everywhere(world: &mut World, options: &Options, name: &str, reply: &str) {
    world.expect(30_000, "a whole group", |world| is_whole(world, options).is_ok());
    for node in world.nodes() {
        // Each of the three sentinels may still disconnect the clients of a node that has changed its role.
        let answer = (0..4).map(|_| login(world, node, name)).find(|answer| answer != "IOERR");
        assert_eq!(answer.as_deref(), Some(reply), "node{node}\n{}", world.log_text());
    }
}

#[test]
fn random_runs_bring_no_login_back() {
    for seed in crate::tests::seeds(3) {
        let mut world =
            run(&Options { shares_settings: true, ..Options::new(Topology::Three, seed) });
        world.assert_clean();
        assert!(world.report().get("revoked logins refused") > 0);
    }
}

#[test]
fn the_check_fails_without_shared_settings() {
    let options = Options { shares_settings: false, ..options(1, Persistence::Always) };
    let mut world = options.start();
    wait_for_start(&mut world, &options).unwrap();
    world.must(1, &["ACL", "SETUSER", "login0", "on", ">secret", "+@all"]);
    let nodes = world.nodes().into_iter().map(|node| (node, NODE_PORT)).collect();
    let logins = Logins::start(
        &mut world,
        Entrances { changes: vec![(0, NODE_PORT)], nodes, password: None },
    );
    world.run_ms(300);
    world.kill(0);
    world.kill(2);
    world.start(2);
    world.run_ms(2000);
    world.must(2, &["ACL", "SETUSER", "login0", "on", ">secret", "+@all"]);
    world.run_ms(500);
    assert!(logins.audit(&mut world).unwrap_err().contains("accepts the revoked login0"));
}

#[test]
fn a_node_that_was_away_serves_nobody_until_it_has_caught_up() {
    scenario(Persistence::Always, |world, options| {
        world.kill(2);
        world.must(1, &["ACL", "DELUSER", "login0"]);
        world.partition(&[2], &[0, 1]);
        world.start(2);
        world.run_ms(500);
        assert_eq!(login(world, 2, "login0"), "LOADING");
        assert!(matches!(world.command(2, &["GET", "key"]), Value::Error(_)));
        world.heal_all();
        expect_everywhere(world, options, "login0", "WRONGPASS");
    });
}

#[test]
fn a_change_that_a_replaced_master_made_alone_is_undone() {
    scenario(Persistence::Always, |world, options| {
        world.partition(&[0], &world.servers());
        let reply = world.send(0, &["ACL", "SETUSER", "alone", "on", ">secret", "~*", "+@all"]);
        world.expect(10_000, "a successor", |world| world.is_master(1) || world.is_master(2));
        assert_ne!(login(world, 0, "alone"), "OK");
        // Its data ends before the change, so it continues from the backlog.
        world.power_off(0);
        world.heal_all();
        world.start(0);
        expect_everywhere(world, options, "alone", "WRONGPASS");
        assert!(reply.take().is_none_or(|reply| matches!(reply, Value::Error(_))));
    });
}

#[test]
fn a_loss_of_data_brings_no_login_back() {
    scenario(Persistence::Off, |world, options| {
        world.must(0, &["SET", "key", "1"]);
        // It is the only node with a file of data, and it misses the revocation.
        world.must(2, &["SAVE"]);
        world.power_off(2);
        world.must(0, &["ACL", "DELUSER", "login0"]);
        world.power_off(0);
        world.power_off(1);
        world.nodes().into_iter().for_each(|node| world.start(node));
        expect_everywhere(world, options, "login0", "WRONGPASS");
        assert!(!world.lines(None, "+possible-loss").is_empty());
    });
}

#[test]
fn a_replica_that_cannot_save_a_change_stops_counting() {
    scenario(Persistence::Off, |world, options| {
        world.disk_faults(2, |faults| faults.free_bytes = Some(0));
        world.must(0, &["ACL", "DELUSER", "login0"]);
        assert_eq!(field(world, 0, "sync_copies"), "2");
        assert_ne!(login(world, 2, "login0"), "OK");
        world.disk_faults(2, |faults| faults.free_bytes = None);
        expect_everywhere(world, options, "login0", "WRONGPASS");
    });
}

#[test]
fn a_replica_that_is_cut_off_stops_taking_logins() {
    scenario(Persistence::Off, |world, options| {
        world.partition(&[2], &world.servers());
        world.must(0, &["ACL", "DELUSER", "login0"]);
        world.run_ms(3000);
        assert_eq!(login(world, 2, "login0"), "LOADING");
        world.heal_all();
        expect_everywhere(world, options, "login0", "WRONGPASS");
    });
}
