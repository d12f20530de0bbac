//! `cargo xtask train`: the loads that a profile-guided build learns from. They need no peer and no client library.
//!
//! Code that they never run is optimized for size, so they cover all command families, persistence, TLS, and the groups. Real
//! BullMQ stays out, so that the benchmarks have a load that the build has not seen.

use std::time::Duration;

use anyhow::{Result, ensure};
use stdx::Prng;

use super::load::{Kind, Load, Requests};
use super::peers::Certificate;
use super::sync_mode::{CLIENTS, Up, VALUE_BYTES, retry};
use super::{mixes, width};
use crate::server::{Program, Server, free_port};
use crate::{paths, run};

const KEYS: u64 = 20_000;
/// Requests of one kind without pipelining.
const REQUESTS: u64 = 4000;
const COMMON: &[Kind] = &[Kind::Set, Kind::Get, Kind::Incr, Kind::Hset, Kind::Lpush, Kind::Eval];
const OTHERS: &[Kind] =
    &[Kind::Zadd, Kind::Zrangebyscore, Kind::Sadd, Kind::Xadd, Kind::Mset, Kind::Publish];

type Part = fn(&Program) -> Result<()>;

const PARTS: &[(&str, Part)] = &[
    ("commands", commands),
    ("a full cache", cache),
    ("persistence and replication", persistence),
    ("TLS", tls),
    ("a group of machines", group),
    ("a cluster", cluster),
    ("shards", shards),
];

/// Runs them on the product's binary.
pub fn run() -> Result<()> {
    let program = Program::redoubt()?;
    PARTS.iter().try_for_each(|(name, part)| {
        println!("training: {name}");
        part(&program)
    })
}

fn send(port: u16, kinds: &[Kind]) -> Result<()> {
    for (kind, (pipeline, times)) in kinds.iter().flat_map(|kind| [(kind, (1, 1)), (kind, (16, 6))])
    {
        let (mut source, requests) = (Requests::new(*kind, KEYS, VALUE_BYTES), times * REQUESTS);
        let make = &mut |out: &mut Vec<u8>| source.make(out);
        let errors = Load { port, clients: CLIENTS, pipeline, requests, make }.run()?.errors;
        ensure!(errors == 0, "{errors} error replies to {}", kind.name());
    }
    Ok(())
}

fn applications(port: u16) -> Result<()> {
    mixes::sessions(port, 2 * REQUESTS, 1)?;
    mixes::transactions(port, 100, 1)?;
    mixes::pages(port, 500, 1)?;
    mixes::large_sets(1, 100_000)(port, 100, 1)?;
    mixes::large_gets(1_000_000)(port, 100, 1)?;
    mixes::messages(port, 100, &mut mixes::subscribers(port, 50, "news")?, Duration::ZERO)?;
    mixes::celery(port, REQUESTS / 2, 1).map(drop)
}

fn commands(program: &Program) -> Result<()> {
    let server = Server::start(program, &[])?;
    send(server.port, &[COMMON, OTHERS].concat())?;
    applications(server.port)?;
    (0..1000).try_for_each(|_| server.client()?.expect_ok(&["PING"]).map(drop))?;
    width::rehearse(server)
}

fn cache(program: &Program) -> Result<()> {
    for policy in ["allkeys-lru", "volatile-lfu"] {
        let directives =
            [("maxmemory", "16mb"), ("maxmemory-policy", policy), ("list-compress-depth", "1")];
        let (server, mut rng) = (Server::start(program, &directives)?, Prng::new(1));
        send(server.port, &[Kind::Lpush])?;
        let make = &mut |out: &mut Vec<u8>| mixes::cache_request(&mut rng, 50, out);
        Load { port: server.port, clients: CLIENTS, pipeline: 16, requests: 30 * REQUESTS, make }
            .run()?;
    }
    Ok(())
}

fn persistence(program: &Program) -> Result<()> {
    let directives =
        [("appendonly", "yes"), ("enable-debug-command", "yes"), ("repl-diskless-sync-delay", "0")];
    let master = Server::start(program, &directives)?;
    let (mut client, address) = (master.client()?, format!("127.0.0.1 {}", master.port));
    client.expect_ok(&["DEBUG", "POPULATE", "50000", "filler", "300"])?;
    send(master.port, OTHERS)?;
    let _replica = Server::start(program, &[("replicaof", &address)])?;
    for (start, fsync) in [("BGSAVE", "everysec"), ("BGREWRITEAOF", "always")] {
        client.expect_ok(&["CONFIG", "SET", "appendfsync", fsync])?;
        // One snapshot runs at a time.
        retry(Duration::from_millis(50), || client.expect_ok(&[start]))?;
        send(master.port, &[Kind::Set, Kind::Hset])?;
    }
    client.expect_ok(&["WAIT", "1", "0"])?;
    for load in ["LOADAOF", "RELOAD"] {
        retry(Duration::from_millis(50), || client.expect_ok(&["DEBUG", load]))?;
    }
    Ok(())
}

fn tls(program: &Program) -> Result<()> {
    let (certificate, port) = (Certificate::new()?, free_port()?.to_string());
    let _server = Server::start(program, &certificate.directives(&port))?;
    ["1", "16"].into_iter().try_for_each(|pipeline| {
        run::must(
            std::process::Command::new(paths::redoubt_binary())
                .args("benchmark --tls --insecure -q -t set,get -n 8000 -r 1000 -d 64".split(' '))
                .args(["-p", &port, "-P", pipeline])
                .stdout(std::process::Stdio::null()),
        )
    })
}

/// A patient group, since an instrumented binary is slow.
fn start_group(flags: &[&str]) -> Result<Up> {
    Up::start(&paths::redoubt_binary(), &[flags, &["--down-after", "20000"]].concat())
}

fn group(_: &Program) -> Result<()> {
    let up = start_group(&["--node"])?;
    // The master's machine reaches it in memory, and the others over TCP.
    for port in up.router_ports()? {
        send(port, COMMON)?;
        applications(port)?;
    }
    // A client that comes directly has no session.
    send(up.master_port()?, &[Kind::Set, Kind::Get])
}

fn cluster(_: &Program) -> Result<()> {
    let up = start_group(&["--cluster", "--router", "--router-port", &free_port()?.to_string()])?;
    send(up.router_ports()?[0], &[Kind::Set, Kind::Get])
}

fn shards(_: &Program) -> Result<()> {
    let up = start_group(&["--node", "--shards", "1"])?;
    let port = up.router_ports()?[0];
    send(port, &[Kind::Set, Kind::Get])?;
    applications(port)
}
