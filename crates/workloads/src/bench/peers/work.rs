//! What a write through port 6379 costs each thread, what a backup adds to it, and how long it waits during a rewrite.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::node::{Group, groups, machines, requests};
use super::table::Series;
use super::{Bench, Table, scenarios};
use crate::bench::load::Kind;
use crate::bench::probe::Latencies;
use crate::bench::sync_mode::{CLIENTS, KEYS, retry};
use crate::paths::scratch_dir;
use crate::server::{Server, run_micros, thread_micros};

pub fn run(bench: &Bench, table: &mut Table) -> Result<()> {
    let mut groups = groups(bench)?;
    threads(bench, table, &groups)?;
    let plain = groups.swap_remove(0);
    drop(groups);
    backup(bench, table, &plain)?;
    rewrite(bench, table, &plain)
}

/// The CPU microseconds that `read` gives before and after a load, for each of its SETs.
fn per_set<const N: usize>(
    group: &Group,
    (clients, pipeline, count): (usize, usize, u64),
    read: impl Fn() -> Result<[f64; N]>,
) -> Result<[f64; N]> {
    let before = read()?;
    requests(Kind::Set, clients, pipeline)(group[0].port, count, 0)?;
    let mut client = group[0].client()?;
    client.expect_ok(&["INCR", "turns"])?;
    client.expect_ok(&["WAIT", "2", "0"])?;
    // The kernel books a thread's time when it goes to sleep.
    std::thread::sleep(Duration::from_millis(2));
    let after = read()?;
    Ok(std::array::from_fn(|at| (after[at] - before[at]) / count as f64))
}

fn named(server: &Server, name: &str) -> Result<f64> {
    let has_name = |thread: &Path| {
        std::fs::read_to_string(thread.join("comm")).is_ok_and(|it| it.trim() == name)
    };
    thread_micros(server.pid(), has_name)
}

/// Each of our threads against the main thread of a peer's master, which limits that peer's writes.
fn threads(bench: &Bench, table: &mut Table, groups: &[Group]) -> Result<()> {
    for group in groups {
        requests(Kind::Fill, CLIENTS, 16)(group[0].port, KEYS, 0)?;
    }
    let [link, workers, router] = bench.interleave(|at| {
        let (master, replica) = (&groups[at][0], &groups[at][1]);
        per_set(&groups[at], (CLIENTS, 16, 500_000 / bench.scale), || match at {
            0 => Ok([named(replica, "link")?, named(master, "worker")?, named(master, "router")?]),
            _ => Ok([thread_micros(master.pid(), |it| it.ends_with(master.pid().to_string()))?; 3]),
        })
    })?;
    let what = |thread| format!("{thread} against a peer's main thread: CPU per pipelined SET, µs");
    table.add(&what("A replica's apply thread"), &link);
    table.add(&what("The master's workers"), &workers);
    table.add(&what("The router's loops"), &router);
    table.add_target(
        "A replica's apply thread, to a peer's main thread",
        &link.ratios(),
        [0.45; 2],
    );
    Ok(())
}

/// A machine's follower is a process of its own.
fn with_children(server: &Server) -> Result<f64> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid()))?.flatten();
    let lists =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
    let children = Vec::from_iter(lists).join(" ");
    let pids = children.split_whitespace().filter_map(|pid| pid.parse().ok());
    pids.chain([server.pid()]).map(run_micros).sum()
}

fn backup(bench: &Bench, table: &mut Table, plain: &Group) -> Result<()> {
    let archive = scratch_dir("archive")?;
    let backed = machines(&[("backup-to", &archive.to_string_lossy())])?;
    requests(Kind::Fill, CLIENTS, 16)(backed[0].port, KEYS, 0)?;
    retry(Duration::from_millis(100), || {
        let newest = backed[0].client()?.info_field("replication", "backup_newest_time")?;
        ensure!(newest != "0", "the backup has no point");
        Ok(())
    })?;
    // Many short turns, because the difference is smaller than the noise of one.
    let mut cpu = Series(vec![Vec::new(); 2]);
    for at in [0, 1, 1, 0].into_iter().cycle().take(8 * bench.rounds) {
        let group = [&backed, plain][at];
        let all = || Ok([group.iter().map(with_children).sum::<Result<f64>>()?]);
        cpu.0[at].extend(per_set(group, (1, 1, 4000 / bench.scale), all)?);
    }
    table.add_target(
        "CPU for one writer with `--backup-to`, to that without",
        &cpu.ratios(),
        [1.05; 2],
    );
    drop(backed);
    Ok(std::fs::remove_dir_all(archive)?)
}

fn rewrite(bench: &Bench, table: &mut Table, group: &Group) -> Result<()> {
    scenarios::fill(&group[0], 500_000 / bench.scale, 500)?;
    let (mut client, mut all) = (group[0].client()?, Vec::new());
    for _ in 0..2 * bench.rounds {
        let mut waits = Latencies::default();
        client.expect_ok(&["BGREWRITEAOF"])?;
        loop {
            for _ in 0..100 {
                let began = Instant::now();
                client.expect_ok(&["INCR", "turns"])?;
                waits.add(began.elapsed());
            }
            let mut is_set = |name| client.info_field("persistence", name).map(|it| it != "0");
            if !(is_set("aof_rewrite_in_progress")? || is_set("aof_rewrite_scheduled")?) {
                break;
            }
        }
        all.push(waits.quantile(0.99));
    }
    table.add_own("One writer during the master's AOF rewrite: p99, ms", &all);
    Ok(())
}
