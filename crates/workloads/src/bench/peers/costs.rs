//! What a load costs a group of servers. The counts depend little on the build or on the machine's load.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::server::Server;

/// For each unit of a load: CPU microseconds, seconds, rounds with the replicas, system calls and wake-ups.
pub type Costs = [f64; 5];

/// Runs `count` units of a load, which returns its seconds. The first server is the master.
pub fn measure(
    servers: &[Server],
    count: u64,
    mut load: impl FnMut(u64) -> Result<f64>,
) -> Result<Costs> {
    let mut client = servers[0].client()?;
    let mut run = |count| {
        let seconds = load(count)?;
        // The replicas' work belongs to this turn.
        client.expect_ok(&["INCR", "turns"])?;
        client.expect_ok(&["WAIT", &(servers.len() - 1).to_string(), "0"])?;
        // The kernel books a thread's time when it goes to sleep.
        std::thread::sleep(Duration::from_millis(2));
        Ok(seconds)
    };
    // Counting slows the calls down, so it has a turn of its own, which also warms the servers up.
    let sample = count.div_ceil(4);
    let calls = system_calls(servers, || run(sample))? / sample as f64;
    let (identity, rounds_before) = progress(&servers[0])?;
    let before = (wake_ups(servers)?, cpu_micros(servers)?);
    let seconds = run(count)?;
    let (cpu, woken) = (cpu_micros(servers)? - before.1, wake_ups(servers)? - before.0);
    let (still, rounds) = progress(&servers[0])?;
    ensure!(identity == still, "a group has changed its master or lost a replica");
    let [cpu, seconds, rounds, woken] =
        [cpu, seconds, rounds - rounds_before, woken].map(|total| total / count as f64);
    Ok([cpu, seconds, rounds, calls, woken])
}

pub fn cpu_micros(servers: &[Server]) -> Result<f64> {
    servers.iter().map(Server::run_micros).sum()
}

/// What changes with the master and with each lost replica, and the rounds so far.
fn progress(master: &Server) -> Result<([String; 3], f64)> {
    let mut client = master.client()?;
    let identity = [
        client.info_field("server", "run_id")?,
        client.info_field("stats", "sync_full")?,
        client.info_field("stats", "sync_partial_ok")?,
    ];
    Ok((
        identity,
        client.info_field("replication", "sync_commits").map_or(Ok(0.0), |it| it.parse())?,
    ))
}

fn wake_ups(servers: &[Server]) -> Result<f64> {
    let of_thread = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        status.lines().find_map(|line| {
            line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<f64>().ok()
        })
    };
    servers
        .iter()
        .map(|it| {
            Ok(std::fs::read_dir(format!("/proc/{}/task", it.pid()))?
                .flatten()
                .filter_map(of_thread)
                .sum::<f64>())
        })
        .sum()
}

/// The servers' system calls during `work`; NaN without `perf`, or without the right to count them.
fn system_calls(servers: &[Server], work: impl FnOnce() -> Result<f64>) -> Result<f64> {
    let pids = Vec::from_iter(servers.iter().map(|it| it.pid().to_string())).join(",");
    let mut perf = Command::new("perf");
    perf.args(["stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", &pids, "--", "cat"]);
    let Ok(mut perf) =
        perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    else {
        return work().map(|_| f64::NAN);
    };
    // The echo shows that counting has begun, and the end of the input ends it.
    let (input, output) = perf.stdin.as_mut().zip(perf.stdout.as_mut()).context("no pipes")?;
    _ = input.write_all(b"\n").and_then(|()| BufReader::new(output).read_line(&mut String::new()));
    let result = work();
    let report = String::from_utf8(perf.wait_with_output()?.stderr)?;
    result.map(|_| {
        report.split(',').next().and_then(|count| count.trim().parse().ok()).unwrap_or(f64::NAN)
    })
}
