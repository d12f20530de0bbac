//! `redoubt node` through its client port, beside masters with two asynchronous replicas. Every server has an AOF under `everysec`.
//!
//! The machines are started directly, because `redoubt up` would poll them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::applications::{bullmq, install_bullmq};
use super::table::{Series, Target};
use super::{Bench, Table};
use crate::bench::failover::{figures, run_script};
use crate::bench::load::{Kind, Load, Requests};
use crate::bench::mixes;
use crate::bench::sync_mode::{CLIENTS, KEYS, VALUE_BYTES, start_replicated};
use crate::machines::Machines;
use crate::paths;
use crate::server::Server;

/// A rewrite would fall into a random turn.
const AOF: [(&str, &str); 3] =
    [("appendonly", "yes"), ("appendfsync", "everysec"), ("auto-aof-rewrite-percentage", "0")];
/// The first two servers of a group of machines.
const ENTRANCES: [&str; 2] = ["the master's machine", "another machine"];
/// Sentinels and routers poll a new group more often.
const SETTLING: Duration = Duration::from_secs(15);

/// Three servers, the master first.
struct Group(Vec<Server>);

impl Group {
    fn of_machines(binary: &Path) -> Result<Group> {
        let mut machines = Machines::launch(binary, &AOF)?;
        let master = machines.wait_whole()?;
        machines.servers.swap(0, master);
        Ok(Group(machines.servers))
    }

    fn cpu_micros(&self) -> Result<f64> {
        self.0.iter().map(Server::run_micros).sum()
    }

    /// It changes with the master and with each lost replica.
    fn identity(&self) -> Result<[String; 3]> {
        let mut client = self.0[0].client()?;
        Ok([
            client.info_field("server", "run_id")?,
            client.info_field("stats", "sync_full")?,
            client.info_field("stats", "sync_partial_ok")?,
        ])
    }

    /// The CPU microseconds and TCP segments for each unit of a load, and thousands of units per second.
    fn measure(
        &self,
        entrance: usize,
        load: &Workload<'_>,
        count: u64,
        turn: u64,
    ) -> Result<[f64; 3]> {
        let mut client = self.0[0].client()?;
        let (cpu, segments) = (self.cpu_micros()?, segments_sent()?);
        let seconds = (load.run)(self.0[entrance].port, count, turn)?;
        // The replicas' work belongs to this turn.
        client.expect_ok(&["INCR", "turns"])?;
        client.expect_ok(&["WAIT", "2", "0"])?;
        // The kernel books a thread's time when it goes to sleep.
        std::thread::sleep(Duration::from_millis(2));
        let (cpu, segments) = (self.cpu_micros()? - cpu, segments_sent()? - segments);
        Ok([cpu / count as f64, segments / count as f64, count as f64 / seconds / 1e3])
    }
}

/// In this network namespace, by servers and clients.
fn segments_sent() -> Result<f64> {
    let counters = std::fs::read_to_string("/proc/net/snmp")?;
    let mut lines = counters.lines().filter(|line| line.starts_with("Tcp:"));
    let (names, values) = lines.next().zip(lines.next()).context("no TCP counters")?;
    let sent = names.split(' ').zip(values.split(' ')).find(|(name, _)| *name == "OutSegs");
    Ok(sent.context("no OutSegs")?.1.parse()?)
}

struct Workload<'a> {
    /// What it consists of.
    unit: &'a str,
    count: u64,
    /// Takes the port, the count and the number of the turn. Returns its seconds.
    run: &'a dyn Fn(u16, u64, u64) -> Result<f64>,
    cpu_target: Option<Target>,
}

fn requests(kind: Kind, clients: usize, pipeline: usize) -> impl Fn(u16, u64, u64) -> Result<f64> {
    move |port, requests, _| {
        let mut source = Requests::new(kind, KEYS, VALUE_BYTES);
        let make = &mut |out: &mut Vec<u8>| source.make(out);
        let outcome = Load { port, clients, pipeline, requests, make }.run()?;
        ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
        Ok(outcome.seconds)
    }
}

pub fn run(bench: &Bench, table: &mut Table) -> Result<()> {
    if !bench.is_product {
        return Ok(());
    }
    let mut groups = vec![Group::of_machines(&paths::redoubt_binary())?];
    for peer in &bench.programs[1..] {
        groups.push(Group(start_replicated(peer, &AOF)?));
    }
    let identities = || groups.iter().map(Group::identity).collect::<Result<Vec<_>>>();
    let before = identities()?;
    idle(bench, table, &groups)?;
    loads(bench, table, &groups)?;
    ensure!(before == identities()?, "a group has changed its master or lost a replica");
    drop(groups);
    distance(bench, table)
}

fn idle(bench: &Bench, table: &mut Table, groups: &[Group]) -> Result<()> {
    let baseline = bench.baseline.as_deref().map(Group::of_machines).transpose()?;
    std::thread::sleep(SETTLING);
    let cpu = || groups.iter().chain(&baseline).map(Group::cpu_micros).collect::<Result<Vec<_>>>();
    let mut all = vec![Vec::new(); groups.len() + baseline.iter().len()];
    for _ in 0..bench.rounds {
        let (began, before) = (Instant::now(), cpu()?);
        std::thread::sleep(Duration::from_secs(6));
        for ((rounds, after), before) in all.iter_mut().zip(cpu()?).zip(before) {
            rounds.push((after - before) / 1e3 / began.elapsed().as_secs_f64());
        }
    }
    if let Some(earlier) = all.pop_if(|_| baseline.is_some()) {
        let ratios = Series(vec![all[0].clone(), earlier]).ratios();
        table.add_target("`redoubt node`: CPU when idle, to release 0.2.0's", &ratios, [0.3; 2]);
    }
    table.add("`redoubt node`, idle: CPU, ms per second", &Series(all));
    Ok(())
}

fn loads(bench: &Bench, table: &mut Table, groups: &[Group]) -> Result<()> {
    for group in groups {
        requests(Kind::Fill, CLIENTS, 16)(group.0[0].port, KEYS, 0)?;
    }
    let packages = install_bullmq()?;
    let (get, set) = (requests(Kind::Get, CLIENTS, 1), requests(Kind::Set, CLIENTS, 1));
    let (pipelined, single) = (requests(Kind::Set, CLIENTS, 16), requests(Kind::Set, 1, 1));
    let bullmq = |port, jobs, _| bullmq(&packages, port, jobs);
    let loads = [
        Workload { unit: "GET", count: 60_000, run: &get, cpu_target: Some([1.5, 1.25]) },
        Workload { unit: "SET", count: 60_000, run: &set, cpu_target: Some([1.4, 1.15]) },
        Workload {
            unit: "SET at pipeline 16",
            count: 300_000,
            run: &pipelined,
            cpu_target: Some([0.9, 0.75]),
        },
        Workload { unit: "SET from one client", count: 3000, run: &single, cpu_target: None },
        Workload { unit: "BullMQ job", count: 2000, run: &bullmq, cpu_target: Some([1.3, 1.1]) },
        Workload {
            unit: "Celery task",
            count: 2400,
            run: &mixes::celery,
            cpu_target: Some([1.9, 1.6]),
        },
    ];
    let mut turn = 0;
    for load in &loads {
        // The peers have one entrance, whose figures count for both.
        let [a, b, c, d, e, f] = bench.interleave(|at| {
            let mut measure = |entrance| {
                turn += 1;
                groups[at].measure(entrance, load, load.count / bench.scale, turn)
            };
            let near = measure(0)?;
            let far = if at == 0 { measure(1)? } else { near };
            Ok([near[0], near[1], near[2], far[0], far[1], far[2]])
        })?;
        for (entrance, series) in ENTRANCES.iter().zip([[a, b, c], [d, e, f]]) {
            add_rows(
                table,
                &format!("`redoubt node` through {entrance}, {}", load.unit),
                load,
                &series,
            );
        }
    }
    Ok(())
}

fn add_rows(
    table: &mut Table,
    name: &str,
    load: &Workload<'_>,
    [cpu, segments, rate]: &[Series; 3],
) {
    table.add(&format!("{name}: CPU, µs"), cpu);
    table.add(&format!("{name}: TCP segments"), segments);
    table.add_rate(&format!("{name}: thousand/s"), rate);
    if let Some(target) = load.cpu_target {
        table.add_target(&format!("{name}: CPU"), &cpu.ratios(), target);
    }
    if matches!(load.unit, "GET" | "SET") {
        table.add_rate_target(&format!("{name}: rate"), rate, [0.85, 0.95]);
        table.add_limit(&format!("{name}: TCP segments (a count)"), &segments.0[0], 3.0);
    }
}

/// Latencies with a round trip of 1 ms between the machines.
fn distance(bench: &Bench, table: &mut Table) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("  SKIPPED: the run with 1 ms between machines needs root");
        return Ok(());
    }
    let (rounds, count) = (bench.rounds.to_string(), (1000 / bench.scale).to_string());
    let words = [&*bench.redis_benchmark.to_string_lossy(), &rounds, &count];
    let measured = run_script("bench_distance.py", "redoubt", &words)?;
    for (at, entrance) in ENTRANCES.iter().enumerate() {
        let name = format!("`redoubt node` 1 ms apart, through {entrance}");
        let [alone, beside, _] = ["GET", "GET beside writes", "SET"].map(|load| {
            let rounds = figures(&measured, &format!("{at} {load}"));
            table.add_own(&format!("{name}, {load}: p50, ms"), &rounds);
            rounds
        });
        let ratios = Series(vec![beside, alone]).ratios();
        table.add_target(&format!("{name}: GET beside writes, to GET alone"), &ratios, [1.5; 2]);
    }
    Ok(())
}
