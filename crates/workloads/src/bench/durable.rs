//! Writes that are on three disks before their reply: port 6379 of `redoubt node` with its defaults, beside peers with
//! `appendfsync always` whose clients send WAIT 2.
//!
//! WAITAOF would be the peers' exact equivalent, but their replicas answer it only once a second.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Setting;
use super::load::Load;
use super::mixes::{self, WAIT};
use super::report::{Bound, Report, Row, median};
use super::sync_mode::{CLIENTS, PEERS, TIMEOUT, start_replicated};
use crate::machines::Machines;
use crate::paths;
use crate::server::{Program, Server};
use crate::wire::{Client, encode};

/// What a client sends after each write: nothing, or [`WAIT`].
type AfterWrite = &'static [&'static [&'static str]];
/// Takes that, the port and a count. Returns the seconds.
type Work = fn(AfterWrite, u16, u64) -> Result<f64>;

/// Each load, its count, and the target for its ratio on disks of 1 ms.
const LOADS: [(&str, u64, Work, Option<f64>); 7] = [
    ("SET, one client", 400, |after, port, count| sets(after, port, count, 1, 64), None),
    ("SET, 50 clients", 5000, |after, port, count| sets(after, port, count, CLIENTS, 64), None),
    ("Celery task, one client", 100, |after, port, count| celery(after, port, count, 1), Some(0.6)),
    ("Celery task, 8 clients", 400, |after, port, count| celery(after, port, count, 8), None),
    ("100 transactions in a pipeline", 100, mixes::transactions_with, Some(0.8)),
    ("SET of 100 KB", 100, |after, port, count| sets(after, port, count, 1, 100_000), Some(0.8)),
    ("GET beside 50 writers", 1000, reads_beside_writers, Some(0.17)),
];

/// A rewrite would fall into a random turn.
const NO_REWRITES: (&str, &str) = ("auto-aof-rewrite-percentage", "0");

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 });
    let about = format!(
        "Time for one unit of work; medians of {rounds} interleaved rounds. Ours is the geometric mean of port 6379 on the \
         master's machine and on another. Separate disks keep their files in memory, and each fsync sleeps."
    );
    let mut report = Report::new("durable", about).compared_with("better peer");
    // No other program has that port.
    if !setting.product {
        return Ok(report);
    }
    measure(&mut report, None, rounds)?;
    let libraries = Command::new("ldd").arg(paths::redoubt_binary()).output()?.stdout;
    if !String::from_utf8_lossy(&libraries).contains("libc.so") {
        println!("  SKIPPED: separate disks need a dynamically linked binary");
        return Ok(report);
    }
    for ms in [1, 5] {
        measure(&mut report, Some(&SeparateDisks::new(ms)?), rounds)?;
    }
    Ok(report)
}

fn measure(report: &mut Report, disks: Option<&SeparateDisks>, rounds: usize) -> Result<()> {
    let on_disk = |program: Program| disks.map_or(program.clone(), |it| it.give_one_to(program));
    let title = disks.map_or("One real disk".into(), |it| format!("Disks of {} ms", it.ms));
    let has_targets = disks.is_some_and(|it| it.ms == 1);
    let machines = |directives| -> Result<Vec<Server>> {
        let program = on_disk(Program::machine(&paths::redoubt_binary()));
        let mut machines = Machines::of_program(program, directives, None)?;
        let master = machines.wait_whole()?;
        machines.servers.swap(0, master);
        Ok(machines.servers)
    };
    let (ours, relaxed) =
        (machines(&[NO_REWRITES])?, machines(&[NO_REWRITES, ("appendfsync", "everysec")])?);
    let always = [("appendonly", "yes"), ("appendfsync", "always"), NO_REWRITES];
    let [redis, valkey] =
        PEERS.map(|peer| start_replicated(&on_disk(Program::named(peer)?), &always));
    let (redis, valkey) = (redis?, valkey?);
    let sites: [(&Server, AfterWrite); 5] = [
        (&ours[0], &[]),
        (&ours[1], &[]),
        (&redis[0], WAIT),
        (&valkey[0], WAIT),
        (&relaxed[1], &[]),
    ];
    let (mut ratios, mut prices) = (Vec::new(), Vec::new());
    for (what, count, work, target) in LOADS {
        let mut times = sites.map(|_| Vec::new());
        for at in
            (0..rounds).flat_map(|round| (round..round + sites.len()).map(|it| it % sites.len()))
        {
            let (server, after) = sites[at];
            times[at].push(work(after, server.port, count)? / count as f64 * 1e6);
        }
        let [near, far, redis, valkey, relaxed] = times.map(|it| median(&it));
        let (own, peer) = ((near * far).sqrt(), redis.min(valkey));
        let mut row = Row::new(format!("{title}: {what}"), "µs", Some(peer), own);
        row.ratio_bound = target.filter(|_| has_targets).map(Bound::AtMost);
        report.add(row);
        ratios.push(own / peer);
        prices.push(Row::new(
            format!("{title}: {what}, against our `everysec`"),
            "µs",
            Some(relaxed),
            far,
        ));
    }
    let mean = ratios.iter().product::<f64>().powf(1.0 / ratios.len() as f64);
    let mut row = Row::new(format!("{title}: mean of the ratios"), "", None, mean);
    row.bound = has_targets.then_some(Bound::AtMost(0.5));
    report.add(row);
    prices.into_iter().for_each(|row| report.add(row));
    Ok(())
}

/// A directory in memory, and a library that makes each fsync sleep.
struct SeparateDisks {
    ms: u64,
    dir: PathBuf,
    library: PathBuf,
}

impl SeparateDisks {
    fn new(ms: u64) -> Result<SeparateDisks> {
        let dir = Path::new("/dev/shm").join(format!("redoubt-bench-{}", std::process::id()));
        let (source, library) = (
            paths::root().join("tests/e2e/libs/slow_disk.c"),
            paths::target().join("slow_disk.so"),
        );
        let built =
            Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).status();
        ensure!(built.context("cc")?.success(), "the library for slow disks does not build");
        Ok(SeparateDisks { ms, dir, library })
    }

    fn give_one_to(&self, program: Program) -> Program {
        let script = r#"mkdir -p "$0/$$" && cd "$0/$$" && exec env "$@""#;
        let [dir, library] = [&self.dir, &self.library].map(|path| path.display().to_string());
        let variables = [format!("LD_PRELOAD={library}"), format!("DISK_US={}", self.ms * 1000)];
        program.under(&["sh", "-c", script, &dir, &variables[0], &variables[1]])
    }
}

impl Drop for SeparateDisks {
    fn drop(&mut self) {
        // It is missing if no server has started.
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn sets(after: AfterWrite, port: u16, count: u64, clients: usize, bytes: usize) -> Result<f64> {
    let (value, pipeline, mut made) = ("v".repeat(bytes), 1 + after.len(), 0);
    let make = &mut |out: &mut Vec<u8>| {
        match made % pipeline {
            0 => encode(
                &["SET", &format!("key:{:012}", made / pipeline * bytes % 6_400_000), &value],
                out,
            ),
            at => encode(after[at - 1], out),
        }
        made += 1;
    };
    let outcome =
        Load { port, clients, pipeline, requests: count * pipeline as u64, make }.run()?;
    ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
    Ok(outcome.seconds)
}

fn celery(after: AfterWrite, port: u16, tasks: u64, workers: u64) -> Result<f64> {
    mixes::celery_with(after, workers, port, tasks, 0)
}

/// One client reads keys that nobody writes.
fn reads_beside_writers(_: AfterWrite, port: u16, count: u64) -> Result<f64> {
    let is_done = AtomicBool::new(false);
    let write = || {
        while !is_done.load(Relaxed) {
            sets(&[], port, 10_000, CLIENTS, 3)?;
        }
        anyhow::Ok(())
    };
    let read = || {
        let mut client = Client::connect(port, TIMEOUT)?;
        std::thread::sleep(Duration::from_millis(200));
        let began = Instant::now();
        (0..count).try_for_each(|n| client.expect_ok(&["GET", &format!("quiet:{n}")]).map(drop))?;
        Ok(began.elapsed().as_secs_f64())
    };
    std::thread::scope(|scope| {
        let (writers, seconds) = (scope.spawn(write), read());
        is_done.store(true, Relaxed);
        writers.join().expect("the writers do not panic").and(seconds)
    })
}
