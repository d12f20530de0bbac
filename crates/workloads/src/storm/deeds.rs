//! What is done to the servers. Only [`lose_master`] and [`flush`] may lose an acknowledged write.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};

use super::group::{Group, PATIENCE, SETTINGS};
use super::writers::Writers;

type Deed = fn(&mut Group, &Writers) -> Result<()>;

/// Each with its weight.
const DEEDS: &[(u64, Deed)] = &[
    (24, command),
    (10, change_setting),
    (6, reload),
    (5, force_full_sync),
    (5, follow_another),
    (3, stray),
    (3, freeze),
    (2, evict),
    (4, fill_disk),
    (6, crash_replica),
    (5, crash_master),
    (5, shut_down),
    (6, fail_over),
    (3, lose_master),
    (1, flush),
];

/// For any node, whatever it is at.
const COMMANDS: &[&str] = &[
    "BGSAVE",
    "BGSAVE SCHEDULE",
    "SAVE",
    "BGREWRITEAOF",
    "BGREWRITEAOF",
    "CONFIG SET appendonly yes",
    "CONFIG SET appendonly yes",
    "CONFIG SET appendonly no",
    "CLIENT KILL TYPE replica",
    "CLIENT KILL TYPE master",
    "CLIENT KILL TYPE normal",
    "CLIENT PAUSE 100 WRITE",
    "CLIENT PAUSE 50 ALL",
    "DEBUG ACTIVE-WORKERS 2",
];

/// Does one, by chance.
pub fn do_one(group: &mut Group, writers: &Writers) -> Result<()> {
    let all: Vec<Deed> =
        DEEDS.iter().flat_map(|(weight, deed)| (0..*weight).map(|_| *deed)).collect();
    group.pick(&all)(group, writers)
}

fn any_node(group: &mut Group) -> usize {
    group.pick(&[0, 1, 2])
}

fn command(group: &mut Group, _: &Writers) -> Result<()> {
    let (node, line) = (any_node(group), group.pick(COMMANDS));
    group.say(node, &line.split(' ').collect::<Vec<_>>()).map(drop)
}

fn change_setting(group: &mut Group, _: &Writers) -> Result<()> {
    let (node, (name, values)) = (any_node(group), group.pick(SETTINGS));
    let value = group.pick(values);
    if !group.knows(node, name) {
        return Ok(());
    }
    group.insist(node, &["CONFIG", "SET", name, value])
}

fn reload(group: &mut Group, _: &Writers) -> Result<()> {
    let node = any_node(group);
    if group.is_redis[node] {
        // It would drop expired keys without a word to its replicas.
        return Ok(());
    }
    // A replica's file may be given up at any moment, for a full sync.
    let of_file = group.rng.chance(50) && node == group.leader() && group.has_whole_file(node)?;
    group.say(node, &["DEBUG", if of_file { "LOADAOF" } else { "RELOAD" }]).map(drop)
}

fn force_full_sync(group: &mut Group, _: &Writers) -> Result<()> {
    let master = group.leader();
    group.say(master, &["DEBUG", "CHANGE-REPL-ID"])?;
    group.say(master, &["CLIENT", "KILL", "TYPE", "replica"]).map(drop)
}

/// A replica follows the master, or the other replica.
fn follow_another(group: &mut Group, _: &Writers) -> Result<()> {
    let (master, node) = (group.leader(), group.some_replica());
    let other = 3 - master - node;
    let in_chain = group.follows[node] == Some(master) && group.follows[other] == Some(master);
    group.follow(node, if in_chain { other } else { master })
}

/// A replica is a master for a moment, and may get a write that nobody else has.
fn stray(group: &mut Group, _: &Writers) -> Result<()> {
    let node = group.some_replica();
    group.insist(node, &["REPLICAOF", "NO", "ONE"])?;
    if group.rng.chance(60) {
        group.say(node, &["INCR", "stray"])?;
    }
    std::thread::sleep(Duration::from_millis(group.pick(&[0, 30])));
    group.follow(node, group.leader())
}

fn freeze(group: &mut Group, _: &Writers) -> Result<()> {
    let node = any_node(group);
    group.note(node, "frozen");
    group.nodes[node].signal(Signal::STOP)?;
    std::thread::sleep(Duration::from_millis(group.rng.below(300)));
    group.nodes[node].signal(Signal::CONT)
}

/// Keys with a time to live go, and writes are refused.
fn evict(group: &mut Group, _: &Writers) -> Result<()> {
    let master = group.leader();
    group.insist(
        master,
        &["CONFIG", "SET", "maxmemory-policy", "volatile-random", "maxmemory", "1"],
    )?;
    std::thread::sleep(Duration::from_millis(30));
    group.insist(master, &["CONFIG", "SET", "maxmemory", "0"])
}

/// For a while, during the next deeds, no file of a node grows beyond some size.
fn fill_disk(group: &mut Group, _: &Writers) -> Result<()> {
    let node = any_node(group);
    let (bytes, ms) = (group.pick(&[100, 100_000, 2_000_000]), group.pick(&[20, 200, 700]));
    if group.is_redis[node] {
        // It would end.
        return Ok(());
    }
    // A start that can't make its files is refused, rightly.
    group.wait_loaded(node)?;
    group.note(node, &format!("files of {bytes} bytes at most, for {ms} ms"));
    let pid = Pid::from_raw(group.nodes[node].pid() as i32);
    let limit =
        move |current| prlimit(pid, Resource::Fsize, Rlimit { current, maximum: None }).map(drop);
    limit(Some(bytes))?;
    let freeing = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(ms));
        // It may have been killed meanwhile.
        let _ = limit(None);
    });
    group.full_disks.push((node, freeing));
    Ok(())
}

/// It starts from whatever file there is, however old.
fn crash_replica(group: &mut Group, _: &Writers) -> Result<()> {
    let (node, with_file) = (group.some_replica(), group.rng.chance(70));
    group.note(node, "killed");
    group.restart(node, with_file)
}

fn crash_master(group: &mut Group, _: &Writers) -> Result<()> {
    let master = group.leader();
    // Redis puts writing off while a sync runs.
    if !group.is_redis[master] && group.has_whole_file(master)? {
        group.note(master, "killed");
        group.restart(master, true)?;
    }
    Ok(())
}

fn shut_down(group: &mut Group, _: &Writers) -> Result<()> {
    let node = any_node(group);
    if node == group.leader() {
        // Who loads does not save.
        group.wait_loaded(node)?;
    }
    let with_file = group.has_whole_file(node)? && group.rng.chance(70);
    let mut words =
        vec!["SHUTDOWN", if with_file { group.pick(&["SAVE", "NOSAVE"]) } else { "SAVE" }];
    words.extend(group.rng.chance(30).then_some("NOW"));
    group.note(node, &words.join(" "));
    let mut client = group.client(node)?;
    client.push(&words);
    client.flush()?;
    if client.read_or_eof()?.is_some() {
        group.note(node, "refused");
        return Ok(());
    }
    let started = Instant::now();
    while group.nodes[node].alive() {
        ensure!(started.elapsed() < PATIENCE, "node {node} does not end");
        std::thread::sleep(Duration::from_millis(2));
    }
    group.restart(node, with_file)
}

fn fail_over(group: &mut Group, writers: &Writers) -> Result<()> {
    let (old, new) = (group.leader(), group.some_replica());
    let (port, timeout) = (group.nodes[new].port, group.pick(&["5", "2000"]));
    if !group.say(old, &["FAILOVER", "TO", "127.0.0.1", &port.to_string(), "TIMEOUT", timeout])? {
        return Ok(());
    }
    group.wait_until("the failover ends", |group| {
        group.shows(old, &["master_failover_state:no-failover"])
    })?;
    if group.shows(old, &["role:slave"])? {
        (group.follows[old], group.follows[new]) = (Some(new), None);
        group.note(new, "has taken over");
        writers.turn_to(port);
    }
    Ok(())
}

/// As a sentinel would: a replica is promoted, however far behind, and the others are told.
fn lose_master(group: &mut Group, writers: &Writers) -> Result<()> {
    let (old, new) = (group.leader(), group.some_replica());
    group.insist(new, &["REPLICAOF", "NO", "ONE"])?;
    (group.follows[old], group.follows[new]) = (Some(new), None);
    writers.turn_to(group.nodes[new].port);
    writers.forget();
    if group.rng.chance(50) {
        group.follow(old, new)
    } else {
        group.note(old, "killed");
        group.restart(old, true)
    }
}

fn flush(group: &mut Group, writers: &Writers) -> Result<()> {
    let how = group.pick(&["SYNC", "ASYNC"]);
    group.say(group.leader(), &["FLUSHALL", how])?;
    writers.forget();
    Ok(())
}
