//! Applications and latency on two set-ups: one server, and a group in sync mode.
//!
//! The peers have no sync mode, so they run as a master with two asynchronous replicas. No server has persistence.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{Bench, Table};
use crate::bench::load::{Kind, Load, Requests};
use crate::bench::mixes;
use crate::bench::probe::Latencies;
use crate::bench::report::median;
use crate::bench::sync_mode::{CLIENTS, KEYS, TIMEOUT, Up, VALUE_BYTES, port_of, start_replicated};
use crate::server::{Program, Server, run_micros};
use crate::wire::Client;
use crate::{e2e, paths};

const BULLMQ_SCRIPT: &str = "bench-bullmq.mjs";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Alone,
    Sync,
}

/// The processes behind one port.
struct Deployment {
    port: u16,
    pids: Vec<u32>,
    _running: (Vec<Server>, Option<Up>),
}

impl Deployment {
    fn start(program: &Program, shape: Shape, is_ours: bool) -> Result<Deployment> {
        let servers = match (shape, is_ours) {
            (Shape::Alone, _) => vec![Server::start(program, &[])?],
            (_, false) => start_replicated(program, &[])?,
            (_, true) => {
                let up = Up::start(&paths::redoubt_binary(), &["--sync"])?;
                let port = up.master_port()?;
                for node in up.ready_nodes()? {
                    let mut client = Client::connect(port_of(&node), TIMEOUT)?;
                    client.expect_ok(&["CONFIG", "SET", "appendonly", "no"])?;
                }
                return Ok(Deployment { port, pids: up.pids()?, _running: (Vec::new(), Some(up)) });
            }
        };
        let (port, pids) = (servers[0].port, servers.iter().map(Server::pid).collect());
        Ok(Deployment { port, pids, _running: (servers, None) })
    }

    /// `work` returns its seconds. The result is the CPU microseconds of all processes for each of `count` things, and thousands
    /// of them per second.
    fn measure(&self, count: u64, work: impl FnOnce(u16) -> Result<f64>) -> Result<[f64; 2]> {
        let cpu = || self.pids.iter().map(|pid| run_micros(*pid)).sum::<Result<f64>>();
        let before = cpu()?;
        let seconds = work(self.port)?;
        // Replicas finish, and the kernel books a thread's time when it goes to sleep.
        std::thread::sleep(Duration::from_millis(10));
        Ok([(cpu()? - before) / count as f64, count as f64 / seconds / 1e3])
    }
}

pub fn run(bench: &Bench, table: &mut Table, shape: Shape) -> Result<()> {
    let name = match shape {
        Shape::Alone => "One server",
        Shape::Sync => "Sync mode",
    };
    if shape != Shape::Alone && !bench.is_product {
        return Ok(());
    }
    let start = |(at, program)| Deployment::start(program, shape, at == 0);
    let all: Vec<_> = bench.programs.iter().enumerate().map(start).collect::<Result<_>>()?;
    let packages = install_bullmq()?;

    type Mix<'a> = &'a dyn Fn(u16, u64, u64) -> Result<f64>;
    let bullmq = |port, jobs, _| bullmq(&packages, port, jobs);
    let loads: [(&str, &str, u64, Mix<'_>, _); 3] = [
        ("BullMQ (not in the training)", "job", 2000, &bullmq, Some([0.75, 0.6])),
        ("Celery queue", "task", 2400, &mixes::celery, Some([0.8, 0.7])),
        ("Session cache", "request", 20_000, &mixes::sessions, None),
    ];
    for (load, unit, count, mix, target) in loads {
        let (count, mut turn) = (count / bench.scale, 0);
        let [cpu, rate] = bench.interleave(|at| {
            turn += 1;
            all[at].measure(count, |port| mix(port, count, turn))
        })?;
        table.add(&format!("{name}, {load}: CPU per {unit}, µs"), &cpu);
        table.add_rate(&format!("{name}, {load}: thousand {unit}s/s"), &rate);
        if let Some(target) = target.filter(|_| shape == Shape::Alone) {
            table.add_target(&format!("CPU per {unit}, {load}"), &cpu.ratios(), target);
        }
    }
    latency(bench, table, name, shape, &all)
}

/// The directory that [`bullmq`] runs in.
pub fn install_bullmq() -> Result<PathBuf> {
    let packages = e2e::node_packages("js")?;
    let source = paths::root().join("tests/e2e/libs/js").join(BULLMQ_SCRIPT);
    std::fs::copy(source, packages.join(BULLMQ_SCRIPT))?;
    Ok(packages)
}

/// Returns the seconds that the jobs took.
pub fn bullmq(packages: &Path, port: u16, jobs: u64) -> Result<f64> {
    let mut command = Command::new("node");
    command.args([BULLMQ_SCRIPT, &port.to_string(), &jobs.to_string()]).current_dir(packages);
    let output = command.output().context("cannot run node")?;
    ensure!(output.status.success(), "BullMQ: {}", String::from_utf8_lossy(&output.stderr));
    Ok(str::from_utf8(&output.stdout)?.trim().parse()?)
}

/// Unpipelined SET: from one client, from many as fast as they can, and on a schedule.
fn latency(
    bench: &Bench,
    table: &mut Table,
    name: &str,
    shape: Shape,
    all: &[Deployment],
) -> Result<()> {
    let mut source = Requests::new(Kind::Set, KEYS, VALUE_BYTES);
    let [p50, p99] = bench.interleave(|at| {
        let (mut client, mut waits) =
            (Client::connect(all[at].port, TIMEOUT)?, Latencies::default());
        for number in 0..2000 / bench.scale {
            let (key, began) = (format!("key:{number:012}"), Instant::now());
            client.expect_ok(&[b"SET", key.as_bytes(), &[b'v'; VALUE_BYTES]])?;
            waits.add(began.elapsed());
        }
        Ok([0.5, 0.99].map(|share| waits.quantile(share) * 1e3))
    })?;
    table.add(&format!("{name}, SET from one client: p50, µs"), &p50);
    table.add(&format!("{name}, SET from one client: p99, µs"), &p99);

    let make = &mut |out: &mut Vec<u8>| source.make(out);
    let [cpu, peak] = bench.interleave(|at| {
        let requests = 30_000 / bench.scale;
        all[at].measure(requests, |port| {
            let outcome = Load { port, clients: CLIENTS, pipeline: 1, requests, make }.run()?;
            ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
            Ok(outcome.seconds)
        })
    })?;
    table.add(&format!("{name}, SET from {CLIENTS} clients: CPU per request, µs"), &cpu);
    table.add_rate(&format!("{name}, SET from {CLIENTS} clients: thousand/s"), &peak);
    if shape == Shape::Sync {
        let what = "Rate of unpipelined SET in sync mode, to the asynchronous peer's";
        table.add_rate_target(what, &peak, [1.0, 1.1]);
    }

    let rate = peak.0.iter().map(|rounds| median(rounds) * 1e3 / 2.0).fold(f64::INFINITY, f64::min);
    let [p99] = bench.interleave(|at| {
        let requests = rate as u64 / bench.scale;
        let load = Load { port: all[at].port, clients: CLIENTS, pipeline: 1, requests, make };
        Ok([load.run_at(rate)?.quantile(0.99)])
    })?;
    table.add(&format!("{name}, open loop at {:.0} thousand SETs/s: p99, ms", rate / 1e3), &p99);
    Ok(())
}
