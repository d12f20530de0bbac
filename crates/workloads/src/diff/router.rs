//! `--router` and `--router-cluster`: the server under test is reached through `redoubt router`.
//!
//! With `--router-cluster` it is three shards whose databases are all pinned. What such a router does not offer is listed here, and the
//! replies that differ are in `tests/exceptions-router.tsv`.
//!
//! With `--router` the sentinel ends once the router has learned the master from it. Its own commands would otherwise show up in MONITOR, PUBSUB and
//! pattern subscriptions on one side only. `tests/e2e/test_router.py` compares with a sentinel that keeps running.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::paths;
use crate::server::{Program, Server, free_port};
use crate::wire::Client;

const PATIENCE: Duration = Duration::from_secs(30);

/// Killed when dropped.
pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        _ = (self.0.kill(), self.0.wait());
    }
}

/// Starts a router for `master`, and makes the router's port the server's.
pub fn interpose(master: &mut Server) -> Result<Process> {
    let dir = master.dir().join("sentinel");
    let (sentinel_port, port) = (free_port()?, free_port()?);
    let monitor = format!("sentinel monitor mymaster 127.0.0.1 {} 1", master.port);
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("conf"), format!("bind 127.0.0.1\nport {sentinel_port}\n{monitor}\n"))?;
    let _sentinel = start(&dir, "sentinel conf")?;
    master.port = port;
    start_router(&dir, port, &format!("--sentinel 127.0.0.1:{sentinel_port}"))
}

fn start(dir: &Path, line: &str) -> Result<Process> {
    let mut command = Command::new(paths::redoubt_binary());
    Ok(command.args(line.split(' ')).current_dir(dir).stdout(Stdio::null()).spawn().map(Process)?)
}

fn start_router(dir: &Path, port: u16, options: &str) -> Result<Process> {
    let router = start(dir, &format!("router --bind 127.0.0.1 --port {port} {options}"))?;
    wait_for("the router reaches the master", || {
        Client::connect(port, PATIENCE)?.expect_ok(&["DBSIZE"]).map(drop)
    })?;
    Ok(router)
}

fn wait_for(what: &str, mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let began = Instant::now();
    while let Err(error) = attempt() {
        if began.elapsed() > PATIENCE {
            bail!("gave up waiting until {what}: {error}");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// A cluster behind a router. All of it is killed when dropped.
pub struct Cluster {
    /// Of all its nodes.
    pub ports: Vec<u16>,
    _others: Vec<Server>,
    _router: Process,
}

/// Starts a cluster and its router. The server is its first node, with the router's port.
pub fn cluster(program: &Program, directives: &[(&str, &str)]) -> Result<(Server, Cluster)> {
    let (mut nodes, mut first_bus) = (Vec::<Server>::new(), None);
    for slots in [["0", "5460"], ["5461", "10922"], ["10923", "16383"]] {
        let bus = free_port()?.to_string();
        let more = [("cluster-enabled", "yes"), ("cluster-port", &bus)];
        nodes.push(Server::start(program, &[directives, &more].concat())?);
        let mut client = nodes[nodes.len() - 1].client()?;
        client.expect_ok(&["CLUSTER", "ADDSLOTSRANGE", slots[0], slots[1]])?;
        let first_bus = first_bus.get_or_insert(bus);
        if nodes.len() > 1 {
            client.expect_ok(&[
                "CLUSTER",
                "MEET",
                "127.0.0.1",
                &nodes[0].port.to_string(),
                first_bus,
            ])?;
        }
    }
    for node in &nodes {
        super::cluster::wait_for_slots(&mut node.client()?)?;
    }
    let ports: Vec<_> = nodes.iter().map(|node| node.port).collect();
    let (mut first, port) = (nodes.remove(0), free_port()?);
    let router = start_router(
        first.dir(),
        port,
        &format!("--pin-database-0 --cluster 127.0.0.1:{}", ports[0]),
    )?;
    first.port = port;
    Ok((first, Cluster { ports, _others: nodes, _router: router }))
}

/// The commands that are not sent to a router on a cluster, with the reason. `a|b` is a subcommand.
const LEFT_OUT: &[(&str, &str)] = &[
    ("move swapdb", "they span two databases, which may be on two shards"),
    (
        "acl client|kill client|pause client|unblock client|unpause commandlog config debug failover hotkeys latency memory|purge memory|doctor \
         memory|stats memory|malloc-stats migrate module replicaof restore-asking save shutdown slaveof slowlog",
        "they administer one node",
    ),
];

/// The same inside MULTI.
const LEFT_OUT_OF_TRANSACTIONS: &[(&str, &str)] = &[
    ("flushall function info pubsub script wait waitaof", "they concern every shard"),
    ("auth client hello punsubscribe select unsubscribe", "they change the connection"),
    ("spublish", "its channel may be on another shard"),
];

/// The scene that changes users.
pub const SCENE_OF_USERS: &str = "a user's rights change";

/// Whether every router refuses this command, because the server lacks `group-settings`.
pub fn changes_users(args: &[Vec<u8>]) -> bool {
    let is = |at: usize, word: &str| {
        args.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    (is(0, "acl") && ["setuser", "deluser", "load"].iter().any(|name| is(1, name)))
        || (is(0, "config") && is(1, "set") && (2..args.len()).any(|at| is(at, "requirepass")))
}

/// The scenes that are not played, with the reason.
pub const SCENES_LEFT_OUT: &[(&str, &str)] = &[
    ("client unblocked", "CLIENT UNBLOCK administers one node"),
    ("DEBUG RELOAD", "it administers one node"),
    ("MONITOR", "it shows one node"),
    (SCENE_OF_USERS, "ACL SETUSER administers one node"),
    ("a node of a cluster", "it has servers of its own"),
    ("client-side caching and shard channels", "it uses REDIRECT, and OPTIN tracks every key"),
    ("pub/sub", "PUBLISH counts the subscribers of one node"),
];

/// Whether a router on a cluster does not offer this command.
pub fn is_left_out(args: &[Vec<u8>], in_transaction: bool) -> bool {
    let word = |at: usize| args.get(at).map(|word| String::from_utf8_lossy(word).to_lowercase());
    let name = word(0).unwrap_or_default();
    let names = [format!("{name}|{}", word(1).unwrap_or_default()), name];
    let rows = LEFT_OUT.iter().chain(LEFT_OUT_OF_TRANSACTIONS.iter().filter(|_| in_transaction));
    let names_another_database = match &*names[1] {
        "copy" => (3..args.len()).any(|at| word(at).as_deref() == Some("db")),
        _ => word(1).is_some_and(|source| source.contains("redis.call('select'")),
    };
    // The router cannot route a key without a value, so it refuses that before EXEC.
    let is_odd_mset = in_transaction && names[1] == "mset" && args.len().is_multiple_of(2);
    names_another_database
        || is_odd_mset
        || rows.flat_map(|row| row.0.split(' ')).any(|it| names.iter().any(|name| name == it))
}
