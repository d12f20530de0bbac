//! A read waits for the uncommitted changes of its own keys, and for no others.

use super::{Options, Persistence, Topology, fail_over, wait_for_start};
use crate::World;
use crate::history::{Data, Outcome, Request, companion, number};
use resp::Value;

fn pair() -> World {
    let options = Options {
        persistence: Persistence::EverySecond,
        shares_settings: true,
        ..Options::new(Topology::Two, 1)
    };
    let mut world = options.start();
    wait_for_start(&mut world, &options).unwrap();
    world.must(0, &["CONFIG", "SET", "sync-min-copies", "1"]);
    world.run_ms(500);
    world
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_read_waits_only_for_changes_that_it_can_reveal() {
    let mut world = pair();
    // What prepares the data, the uncommitted change, the reads that wait, and those that do not.
    for [setup, change, held, free] in [
        ["SET a 1", "SET a 2", "GET a;MGET x a;LLEN a;DBSIZE;SCAN 0", "GET x;MGET x y;SORT_RO x"],
        ["SET a 1", "INCR a", "SORT_RO x BY *;EVAL_RO return 1 x", "TTL x"],
        ["MSET a 1 b 1", "DEL a b", "GET a;EXISTS x b", "GET x"],
        ["SET a 1", "RENAME a b", "GET a;GET b", "GET x"],
        ["SET a 1", "COPY a b", "GET b", "GET x"],
        ["SET a 1", "EXPIRE a 100", "TTL a", "GET x"],
        ["SET a 1", "SETNX a 2", "DBSIZE", "GET a"],
        ["SET a 1", "PUBLISH a 2", "DBSIZE", "GET a"],
        ["SET a 1", "EVAL redis.call('del','a') 0", "GET a", "GET x"],
        ["RPUSH a 1", "SORT a STORE b", "LLEN b", "GET x"],
        ["BLMOVE a b LEFT LEFT 0", "RPUSH a 1", "LLEN b", "GET x"],
        ["XADD a * f v", "XGROUP CREATE a g 0", "XINFO GROUPS a", "GET x"],
        ["SET a 1 PX 140", "PING", "GET a;EXISTS a", "GET x"],
        ["HSETEX a PX 140 FIELDS 1 f v", "PING", "HGET a f", "GET x"],
        ["SET a 1", "FLUSHDB", "GET a", "PING"],
        ["SET a 1", "SWAPDB 0 0", "GET a", "PING"],
        ["SET a 1", "CONFIG SET timeout 99", "GET a", "PING"],
    ] {
        world.must(0, &["FLUSHALL"]);
        drop(world.send(0, &words(setup)));
        world.run_ms(110);
        // This renews the lease.
        world.must(0, &["GET", "x"]);
        world.run_ms(10);
        world.stall(1);
        drop(world.send(0, &words(change)));
        world.run_ms(40);
        let [held, free] = [held, free].map(|lines| {
            Vec::from_iter(lines.split(';').map(|line| (line, world.send(0, &words(line)))))
        });
        // A new connection and its reply take four packets of up to 6 ms.
        world.run_ms(30);
        free.iter().for_each(|(line, it)| assert!(it.take().is_some(), "{change}: {line} waits"));
        held.iter().for_each(|(line, it)| assert_eq!(it.take(), None, "{change}: {line}"));
        world.resume(1);
        world.run_ms(300);
        held.iter().for_each(|(line, it)| assert!(it.take().is_some(), "{change}: {line} hangs"));
    }
    world.assert_clean();
}

fn get(world: &mut World, host: usize) {
    let (id, command) =
        world.history.borrow_mut().invoke(world.now_us(), world.addr(host), "k", Request::Get);
    let reply = world.send(host, &["GET", &command[1]]);
    world.run_ms(20);
    if let Some(reply) = reply.take() {
        let found = Outcome::Found((reply != Value::Null).then(|| number(&reply)));
        world.history.borrow_mut().complete(id, world.now_us(), found);
    }
}

/// A master deletes an expired key that its successor, whose clock is behind, still has.
#[test]
fn the_audit_fails_if_a_deletion_does_not_stamp_its_key() {
    for is_flawed in [false, true] {
        let mut world = pair();
        if is_flawed {
            world.node(0, |node| node.ha.in_sync().stamps().skip_removals());
        }
        world.step_clock(1, -60_000);
        world.append(0, "k", 2);
        world.must(0, &["SET", &companion("k"), "1", "PX", "60"]);
        get(&mut world, 0);
        world.partition(&[0], &[1]);
        world.run_ms(60);
        get(&mut world, 0);
        fail_over(&mut world, 0);
        get(&mut world, 1);
        let audit = world.history.borrow().audit(&Data::from([("k".into(), vec![0, 1])]));
        assert_eq!(
            (audit.stale.len(), audit.anomaly().is_some()),
            (is_flawed.into(), is_flawed),
            "{audit:?}"
        );
    }
}

#[test]
fn a_key_that_a_walk_has_left_out_stays_expired_under_a_slower_clock() {
    let none = Value::Array(Vec::new());
    for (walk, empty) in [
        ("KEYS *", none.clone()),
        ("SCAN 0 COUNT 1000", Value::Array(vec![Value::Bulk(b"0".into()), none.clone()])),
        ("RANDOMKEY", Value::Null),
        ("EVAL_RO return(redis.call('keys','*')) 0", none),
    ] {
        let mut world = pair();
        world.step_clock(1, -60_000);
        world.must(0, &["SET", "session", "1", "PX", "100"]);
        // This stops the expiry cycle, so only the walk can remove the key.
        world.must(0, &["CLIENT", "PAUSE", "30000", "WRITE"]);
        world.run_ms(200);
        assert_eq!(world.must(0, &words(walk)), empty);
        world.partition(&[0], &[1]);
        fail_over(&mut world, 0);
        assert_eq!(world.must(1, &["GET", "session"]), Value::Null, "{walk}");
    }
}
