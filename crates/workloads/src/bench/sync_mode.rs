//! What sync mode costs, which is the default: throughput beside async mode and beside SET + WAIT on Redis and Valkey, and the
//! outage after kill -9.
//!
//! `redoubt up` runs our groups. With `REDOUBT_BASELINE_BIN`, async mode is also compared with that binary's.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value as Json;

use super::Setting;
use super::load::{Kind, Load, Requests};
use super::report::{Bound, Report, Row, median};
use crate::paths;
use crate::paths::scratch_dir;
use crate::server::{Program, Server, free_port};
use crate::wire::{Client, encode};

pub const PEERS: [&str; 2] = ["redis-8.8", "valkey-9.1"];
pub const CLIENTS: usize = 50;
pub const KEYS: u64 = 100_000;
pub const VALUE_BYTES: usize = 64;
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// A key, or hash tag, of a cluster's first shard.
const FIRST_SHARD: &str = "{b}";

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 });
    let about = format!(
        "A master with two replicas, or one shard with one replica of a six-node cluster; no persistence; {CLIENTS} \
         clients, {VALUE_BYTES}-byte values; medians of {rounds} interleaved rounds. The other column holds \
         what the row compares with. Peers get one WAIT 2 per pipeline."
    );
    let mut bench = Bench { report: Report::new("sync-mode", about), rounds, quick: setting.quick };
    // No other program has the mode.
    if setting.product {
        bench.group()?;
        bench.cluster()?;
    }
    Ok(bench.report)
}

struct Bench {
    report: Report,
    rounds: usize,
    quick: bool,
}

/// A master, and how it is addressed.
#[derive(Clone, Copy)]
enum Target {
    Plain(u16),
    WithWait(u16),
    FirstShard(u16),
}

impl Bench {
    fn group(&mut self) -> Result<()> {
        let binary = paths::redoubt_binary();
        let (sync, plain) = (Up::start(&binary, &[])?, Up::start_async(&binary, &[])?);
        let (ours, of_async) = (Target::Plain(sync.first_port), Target::Plain(plain.first_port));
        for (kind, pipeline, least) in [
            (Kind::Set, 16, Some(0.6)),
            (Kind::Set, 1, None),
            (Kind::Get, 16, Some(0.9)),
            (Kind::Get, 1, Some(0.9)),
        ] {
            self.compare("sync against async", (kind, pipeline), [of_async, ours], least)?;
        }
        if let Some(baseline) = std::env::var_os("REDOUBT_BASELINE_BIN") {
            let baseline = Up::start_async(baseline.as_ref(), &[])?;
            for load in [(Kind::Set, 16), (Kind::Get, 16)] {
                let targets = [Target::Plain(baseline.first_port), of_async];
                self.compare("async against the baseline", load, targets, Some(1.0))?;
            }
        }
        drop(plain);
        for peer in PEERS {
            let servers = start_replicated(&Program::named(peer)?, &[])?;
            for pipeline in [16, 1] {
                let targets = [Target::WithWait(servers[0].port), ours];
                self.compare(
                    &format!("sync against {peer} with WAIT"),
                    (Kind::Set, pipeline),
                    targets,
                    Some(1.0),
                )?;
            }
        }
        self.outage("Sentinel", &sync, "replica", 0.1)?;
        self.outage("Sentinel", &sync, "master", 0.5)
    }

    fn cluster(&mut self) -> Result<()> {
        let binary = paths::redoubt_binary();
        let (sync, plain) =
            (Up::start(&binary, &["--cluster"])?, Up::start_async(&binary, &["--cluster"])?);
        let targets = [&plain, &sync].map(|up| Target::FirstShard(up.first_port));
        self.compare("cluster, sync against async", (Kind::Set, 16), targets, Some(0.6))?;
        drop(plain);
        self.outage("cluster", &sync, "master", 0.5)
    }

    /// Adds the rate of the second target, with its ratio to the first.
    fn compare(
        &mut self,
        what: &str,
        (kind, pipeline): (Kind, usize),
        targets: [Target; 2],
        least: Option<f64>,
    ) -> Result<()> {
        let batches = if self.quick { 1000 } else { 30_000 };
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..self.rounds {
            for side in [round % 2, 1 - round % 2] {
                rates[side].push(rate(targets[side], kind, pipeline, batches)? / 1000.0);
            }
        }
        let [theirs, ours] = &rates;
        let ratios: Vec<f64> =
            ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
        let what = format!("{}, pipeline {pipeline}: {what}", kind.name());
        let mut row =
            Row::new(what, "k/s", Some(median(theirs)), median(ours)).paired(median(&ratios));
        row.ratio_bound = least.map(Bound::AtLeast);
        self.report.add(row);
        Ok(())
    }

    fn outage(&mut self, what: &str, up: &Up, role: &str, most: f64) -> Result<()> {
        let times: Vec<f64> = (0..self.rounds).map(|_| up.outage(role)).collect::<Result<_>>()?;
        let what = format!("{what}, kill -9 of a {role}: time to the next acknowledged write");
        self.report.add(Row::new(&what, "s", None, median(&times)).within(Bound::AtMost(most)));
        self.report.add(Row::new(
            format!("{what}, longest"),
            "s",
            None,
            times.into_iter().fold(0.0, f64::max),
        ));
        Ok(())
    }
}

/// Commands per second, not counting WAIT.
fn rate(target: Target, kind: Kind, pipeline: usize, batches: u64) -> Result<f64> {
    let (Target::Plain(port) | Target::WithWait(port) | Target::FirstShard(port)) = target;
    let batch = pipeline + usize::from(matches!(target, Target::WithWait(_)));
    let (mut requests, mut made) = (Requests::new(kind, KEYS, VALUE_BYTES), 0);
    let mut make = |out: &mut Vec<u8>| {
        made += 1;
        if batch > pipeline && made % batch == 0 {
            return encode(&["WAIT", "2", "0"], out);
        }
        let start = out.len();
        requests.make(out);
        if let Target::FirstShard(_) = target {
            let key = start + "*3\r\n$3\r\nSET\r\n$16\r\n".len();
            out[key..key + FIRST_SHARD.len()].copy_from_slice(FIRST_SHARD.as_bytes());
        }
    };
    let replicas = || -> Result<_> {
        let mut client = Client::connect(port, TIMEOUT)?;
        Ok(["connected_slaves", "sync_copies"]
            .map(|field| client.info_field("replication", field).ok()))
    };
    let before = replicas()?;
    let outcome = Load {
        port,
        clients: CLIENTS,
        pipeline: batch,
        requests: batches * batch as u64,
        make: &mut make,
    }
    .run()?;
    ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
    ensure!(before == replicas()?, "the master dropped a replica under load");
    // Async replicas must not catch up during the other side's turn.
    let mut client = Client::connect(port, TIMEOUT)?;
    client.expect_ok(&["SET", FIRST_SHARD, "1"])?;
    client.expect_ok(&["WAIT", before[0].as_deref().context("no replica count")?, "0"])?;
    Ok((batches * pipeline as u64) as f64 / outcome.seconds)
}

/// A master and two replicas that follow it.
pub fn start_replicated(program: &Program, directives: &[(&str, &str)]) -> Result<Vec<Server>> {
    let mut servers =
        vec![Server::start(program, &[directives, &[("repl-diskless-sync-delay", "0")]].concat())?];
    for _ in 0..2 {
        let replica = Server::start(program, directives)?;
        replica.client()?.expect_ok(&["REPLICAOF", "127.0.0.1", &servers[0].port.to_string()])?;
        servers.push(replica);
    }
    let mut client = servers[0].client()?;
    client.expect_ok(&["SET", FIRST_SHARD, "1"])?;
    client.expect_ok(&["WAIT", "2", "0"])?;
    Ok(servers)
}

/// Repeats `attempt` until it succeeds.
pub fn retry<T>(pause: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(pause),
            outcome => return outcome,
        }
    }
}

/// A running `redoubt up`, stopped and deleted when dropped.
pub struct Up {
    binary: PathBuf,
    dir: PathBuf,
    child: Child,
    /// The port of node-1, which starts as the (first) master.
    first_port: u16,
}

pub fn port_of(node: &Json) -> u16 {
    node["port"].as_u64().unwrap_or(0) as u16
}

impl Up {
    pub fn start(binary: &Path, flags: &[&str]) -> Result<Up> {
        let dir = scratch_dir("up")?;
        let mut command = Command::new(binary);
        command
            .args(["up", "--plain", "--base-port", &free_port()?.to_string(), "--dir"])
            .arg(&dir)
            .args(flags);
        let child = command.env_remove("REDOUBT_PASSWORD").stdout(Stdio::null()).spawn()?;
        let mut up = Up { binary: binary.into(), dir, child, first_port: 0 };
        let nodes = up.ready_nodes()?;
        // Machines of `redoubt node` have no save points, and share their settings.
        for node in nodes.iter().filter(|_| !flags.contains(&"--node")) {
            Client::connect(port_of(node), TIMEOUT)?.expect_ok(&["CONFIG", "SET", "save", ""])?;
        }
        up.first_port = port_of(&nodes[0]);
        Ok(up)
    }

    /// The same, switched to asynchronous replication.
    fn start_async(binary: &Path, flags: &[&str]) -> Result<Up> {
        let up = Up::start(binary, flags)?;
        for node in up.ready_nodes()? {
            let mut client = Client::connect(port_of(&node), TIMEOUT)?;
            client.expect_ok(&["CONFIG", "SET", "replication-mode", "async"])?;
        }
        retry(Duration::from_millis(100), || {
            ensure!(
                up.ready_nodes()?.iter().all(|node| node["sync"].is_null()),
                "still in sync mode"
            );
            Ok(())
        })?;
        Ok(up)
    }

    fn tool(&self, words: &[&str]) -> Result<Vec<u8>> {
        let output = Command::new(&self.binary).args(words).arg("--dir").arg(&self.dir).output()?;
        ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    /// The status, once the group is ready.
    pub fn status(&self) -> Result<Json> {
        retry(Duration::from_millis(100), || {
            let status: Json = serde_json::from_slice(&self.tool(&["status", "--json"])?)?;
            ensure!(
                status["ready"] == true && !status["ready_at"].is_null(),
                "waiting for {}",
                status["waiting_for"]
            );
            Ok(status)
        })
    }

    pub fn ready_nodes(&self) -> Result<Vec<Json>> {
        self.status()?["nodes"].as_array().cloned().context("no nodes in the status")
    }

    pub fn master_port(&self) -> Result<u16> {
        let nodes = self.ready_nodes()?;
        nodes.iter().find(|node| node["role"] == "master").map(port_of).context("no master")
    }

    /// The port of the router, or those of the machines.
    pub fn router_ports(&self) -> Result<Vec<u16>> {
        let status = self.status()?;
        let routers = match status["machines"].as_array().filter(|all| !all.is_empty()) {
            Some(machines) => &machines[..],
            None => std::slice::from_ref(&status["router"]),
        };
        Ok(routers.iter().map(port_of).collect())
    }

    /// The processes of its nodes and sentinels.
    pub fn pids(&self) -> Result<Vec<u32>> {
        let status = self.status()?;
        let members = ["nodes", "sentinels"].iter().filter_map(|kind| status[kind].as_array());
        let pids = members.flatten().filter_map(|member| member["pid"].as_u64()?.try_into().ok());
        // A machine's node and sentinel are one process.
        Ok(pids.collect::<BTreeSet<u32>>().into_iter().collect())
    }

    /// Kills a node of the first shard, times the next write that any node acknowledges, and restarts the node.
    fn outage(&self, role: &str) -> Result<f64> {
        let nodes = self.ready_nodes()?;
        let write = |node: &&Json| {
            Client::connect(port_of(node), TIMEOUT)
                .and_then(|mut client| client.expect_ok(&["INCR", FIRST_SHARD]))
                .is_ok()
        };
        let find_master = || {
            retry(Duration::from_millis(5), || {
                nodes.iter().find(write).context("no node accepts writes")
            })
        };
        let master = find_master()?;
        let replica =
            nodes.iter().find(|node| node["follows"] == master["name"]).context("no replica")?;
        let victim = if role == "master" { master } else { replica };
        let name = victim["name"].as_str().context("no name")?;
        let began = Instant::now();
        // This returns once the process is gone, so the write cannot slip in before.
        self.tool(&["kill", name])?;
        find_master()?;
        let seconds = began.elapsed().as_secs_f64();
        self.tool(&["start", name])?;
        Ok(seconds)
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // These fail only if it is gone already.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
