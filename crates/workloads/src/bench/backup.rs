//! Continuous backup: what following costs a master, how far the archive is behind, and a restore's time and memory.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};

use super::Setting;
use super::load::{Kind, Load, Requests};
use super::report::{Bound, Report, Row, median, median_ratio};
use crate::paths;
use crate::server::Server;

const DIRECTIVES: [(&str, &str); 3] = [
    ("enable-debug-command", "yes"),
    ("repl-diskless-sync-delay", "0"),
    ("client-output-buffer-limit", "replica 0 0 0"),
];
const PATIENCE: Duration = Duration::from_secs(300);

/// A follower whose archive is in its master's directory. It is killed when dropped.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        _ = (self.0.kill(), self.0.wait());
    }
}

fn backup(subcommand: &str) -> Command {
    let mut command = Command::new(paths::redoubt_binary());
    command.args(["backup", subcommand]).stdin(Stdio::null()).stdout(Stdio::null());
    command
}

fn wait_until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_done().unwrap_or(false) {
        ensure!(began.elapsed() < PATIENCE, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Seconds since the archive's newest point.
fn age(archive: &Path) -> Result<f64> {
    let output = backup("list").arg(archive).arg("--json").stdout(Stdio::piped()).output()?;
    let listed: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let newest = listed["newest"].as_f64().context("the archive has no point")?;
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64() - newest / 1000.0)
}

fn follow(master: &Server) -> Result<Follower> {
    let (address, archive) = (format!("127.0.0.1:{}", master.port), master.dir().join("archive"));
    let follower = Follower(backup("follow").args([&address, "--to"]).arg(archive).spawn()?);
    wait_until("the first snapshot", || {
        Ok(master.client()?.info_field("replication", "backup_newest_time")? != "0")
    })?;
    Ok(follower)
}

/// The master's CPU per SET in microseconds, and the archive's greatest age meanwhile if it has one.
fn write(master: &Server, pipeline: usize, requests: u64) -> Result<(f64, f64)> {
    let (port, archive, before) =
        (master.port, master.dir().join("archive"), master.cpu_seconds()?);
    let load = std::thread::spawn(move || {
        let mut source = Requests::new(Kind::Set, 100_000, 64);
        let make = &mut |out: &mut Vec<u8>| source.make(out);
        Load { port, clients: 50, pipeline, requests, make }.run()
    });
    let mut oldest = 0f64;
    while !load.is_finished() {
        std::thread::sleep(Duration::from_millis(250));
        oldest = if archive.exists() { oldest.max(age(&archive)?) } else { 0.0 };
    }
    ensure!(load.join().expect("the load does not panic")?.errors == 0, "a write has failed");
    let after = master.cpu_seconds()?;
    Ok(((after.0 + after.1 - before.0 - before.1) * 1e6 / requests as f64, oldest))
}

fn following(setting: &Setting, report: &mut Report) -> Result<()> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 });
    let start =
        |extra: &[(&str, &str)]| Server::start(&setting.ours, &[&DIRECTIVES, extra].concat());
    let (followed, replicated) = (start(&[])?, start(&[])?);
    let _follower = follow(&followed)?;
    let replica = start(&[("replicaof", &format!("127.0.0.1 {}", replicated.port))])?;
    wait_until("the replica's sync", || {
        Ok(replica.client()?.info_field("replication", "master_link_status")? == "up")
    })?;
    let mut oldest = 0f64;
    for (pipeline, requests) in [(1, 400_000), (16, 4_000_000)] {
        let requests = if setting.quick { requests / 10 } else { requests };
        let (mut ours, mut beside) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            beside.push(write(&replicated, pipeline, requests)?.0);
            let (cpu, age) = write(&followed, pipeline, requests)?;
            ours.push(cpu);
            oldest = oldest.max(age);
        }
        let what = |with| format!("pipeline {pipeline}: master's CPU per SET with a {with}");
        report.add(Row::new(what("replica"), "µs", None, median(&beside)));
        report.add(Row::new(what("follower"), "µs", None, median(&ours)));
        let what = format!("pipeline {pipeline}: follower / replica");
        report
            .add(Row::new(what, "", None, median_ratio(&ours, &beside)).within(Bound::AtMost(1.0)));
    }
    report.add(
        Row::new("greatest age of the newest point", "s", None, oldest).within(Bound::AtMost(10.0)),
    );
    Ok(())
}

/// The peak resident memory of a process that is still running.
fn peak_bytes(child: &Child) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.split_whitespace().next()?.parse::<f64>().ok()? * 1024.0)
}

fn restoring(setting: &Setting, keys: u64, report: &mut Report) -> Result<()> {
    let mut source = Server::start(&setting.ours, &DIRECTIVES)?;
    source.client()?.expect_ok(&["DEBUG", "POPULATE", &keys.to_string(), "key", "64"])?;
    source.client()?.expect_ok(&["SAVE"])?;
    drop(follow(&source)?);
    source.kill();
    let has_all = |server: &Server| {
        let line = server.client()?.info_field("keyspace", "db0")?;
        anyhow::Ok(line.starts_with(&format!("keys={keys},")))
    };
    let began = Instant::now();
    source.restart(&setting.ours, &DIRECTIVES)?;
    wait_until("the load", || {
        Ok(source.client()?.info_field("persistence", "loading")? == "0" && has_all(&source)?)
    })?;
    let (load_seconds, load_bytes) =
        (began.elapsed().as_secs_f64(), source.memory("VmRSS")? as f64);
    source.kill();
    // A restore waits for the next commit of a follower whose lease still lasts.
    wait_until("the lease's end", || Ok(age(&source.dir().join("archive"))? > 18.0))?;

    let target = Server::start(&setting.ours, &DIRECTIVES)?;
    let began = Instant::now();
    let mut command = backup("restore");
    command.arg(source.dir().join("archive")).args([
        "--yes",
        "--to",
        &format!("127.0.0.1:{}", target.port),
    ]);
    let (mut restore, mut peak) = (command.spawn()?, 0f64);
    while restore.try_wait()?.is_none() {
        peak = peak_bytes(&restore).unwrap_or(peak);
        std::thread::sleep(Duration::from_millis(10));
    }
    let seconds = began.elapsed().as_secs_f64();
    ensure!(restore.wait()?.success() && has_all(&target)?, "the restore has failed");
    report.add(Row::new("loading the RDB", "s", None, load_seconds));
    report.add(Row::new("restoring into an empty server", "s", None, seconds));
    report.add(
        Row::new("restore / load", "", None, seconds / load_seconds).within(Bound::AtMost(3.0)),
    );
    let what = "peak memory of the restore / memory of the loaded server";
    report.add(Row::new(what, "", None, peak / load_bytes).within(Bound::AtMost(1.5)));
    Ok(())
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    if !setting.product {
        return Ok(Report::new("backup", "SKIPPED: only Redoubt has continuous backup"));
    }
    let keys = if setting.quick { 200_000 } else { 10_000_000 };
    let about = format!(
        "An archive in a directory. SET of 64 bytes from 50 clients; a restore of {keys} such keys."
    );
    let mut report = Report::new("backup", about);
    following(setting, &mut report)?;
    restoring(setting, keys, &mut report)?;
    Ok(report)
}
