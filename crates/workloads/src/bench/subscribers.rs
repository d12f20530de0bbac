//! What subscriptions and other state of clients cost on port 6379, also when the master changes.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::report::{Bound, Report, Row, median, median_ratio};
use super::{Setting, retry};
use crate::machines::Machines;
use crate::paths;
use crate::server::Server;
use crate::wire::{Client, Value};

const DIRECTIVES: &[(&str, &str)] = &[("dir", "data"), ("down-after-milliseconds", "10000")];
const SUBSCRIBES: usize = 20_000;
const BYSTANDERS: usize = 5000;
const PUBLISHES: usize = 20_000;
const WATCHES: usize = 500;
const WRITES: usize = 30_000;

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    if !setting.product {
        return Ok(Report::new("subscribers", "SKIPPED: only Redoubt has `redoubt node`"));
    }
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 });
    let about = format!(
        "Port 6379 of a machine that is no master; medians of {rounds} rounds. For SUBSCRIBE the other column holds one \
         Redis server, and for PUBLISH the same group without those subscribers."
    );
    let (mut report, redis) =
        (Report::new("subscribers", about), Server::start(&setting.redis, &[])?);
    for (shape, shards) in [("group", None), ("two shards", Some(2))] {
        let group = Machines::with_shards(&paths::redoubt_binary(), DIRECTIVES, shards)?;
        let (mut theirs, mut ours) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            theirs.push(subscribe(&redis)?);
            ours.push(subscribe(replica(&group)?)?);
        }
        let what = format!("{shape}: {SUBSCRIBES} pipelined SUBSCRIBEs");
        let row = Row::new(what, "ms", Some(median(&theirs)), median(&ours));
        report.add(row.paired(median_ratio(&ours, &theirs)).ratio(Bound::AtMost(2.0)));

        let repeat = |measure: &dyn Fn(&Machines) -> Result<f64>| -> Result<f64> {
            Ok(median(&(0..rounds).map(|_| measure(&group)).collect::<Result<Vec<_>>>()?))
        };
        let what =
            format!("{shape}: switchover and EXEC of {WATCHES} watches after {WRITES} writes");
        report.add(
            Row::new(what, "ms", None, repeat(&restore_watches)?).within(Bound::AtMost(1000.0)),
        );

        let alone = repeat(&publish)?;
        for count in [0, BYSTANDERS] {
            let _bystanders = subscribers(replica(&group)?, count)?;
            if count > 0 {
                let what = format!("{shape}: CPU per PUBLISH beside {count} other subscribers");
                report.add(Row::new(what, "µs", Some(alone), repeat(&publish)?));
            }
            for words in [["SET", "k", "v"], ["PUBLISH", "news", "x"]] {
                let what =
                    format!("{shape}: longest {} in a switchover, {count} subscribers", words[0]);
                report.add(Row::new(what, "ms", None, repeat(&|it| longest_wait(it, &words))?));
            }
        }
    }
    Ok(report)
}

fn group_command(group: &Machines, verb: &str) -> Command {
    let mut command = Command::new(paths::redoubt_binary());
    command.arg("group").args(verb.split(' ')).args(["--host", &group.address(0)]);
    command.env_remove("REDOUBT_PASSWORD").stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Waits until the group is healthy, and returns a machine that is no master.
fn replica(group: &Machines) -> Result<&Server> {
    retry(Duration::from_millis(200), || {
        ensure!(group_command(group, "status").status()?.success(), "the group is not ok");
        Ok(())
    })?;
    Ok(&group.servers[group.replica_of(group.wait_whole()?)?])
}

/// The command that makes a replica the master of database 0.
fn switchover(group: &Machines) -> Result<Command> {
    replica(group)?.client()?.expect_ok(&["SET", "k", "v"])?;
    let has_key = |at: &usize| {
        let size = group.data_node(*at).and_then(|mut node| node.info_field("keyspace", "db0"));
        size.is_ok()
    };
    let master = group.masters().into_iter().find(has_key).unwrap_or(0);
    let successor = group.address(group.replica_of(master)?);
    Ok(group_command(group, &format!("switchover --to {successor}")))
}

/// Sends a command for each number in one pipeline, and reads the replies.
fn pipeline(client: &mut Client, count: usize, line: impl Fn(usize) -> String) -> Result<()> {
    (0..count).for_each(|n| client.push(&Vec::from_iter(line(n).split(' '))));
    client.flush()?;
    (0..count).try_for_each(|_| {
        ensure!(!client.read()?.is_error(), "an error reply to {}", line(0));
        Ok(())
    })
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1000.0
}

fn subscribe(server: &Server) -> Result<f64> {
    let (mut client, began) = (server.client()?, Instant::now());
    pipeline(&mut client, SUBSCRIBES, |n| format!("SUBSCRIBE result-{n}"))?;
    Ok(milliseconds(began))
}

fn subscribers(server: &Server, count: usize) -> Result<Vec<Client>> {
    let connect = |n| {
        let mut client = server.client()?;
        client.expect_ok(&["SUBSCRIBE", &format!("other-{n}")])?;
        Ok(client)
    };
    (0..count).map(connect).collect()
}

/// The CPU of all machines for a message that nobody hears, in microseconds.
fn publish(group: &Machines) -> Result<f64> {
    let cpu = || group.servers.iter().map(Server::run_micros).sum::<Result<f64>>();
    let mut client = replica(group)?.client()?;
    let before = cpu()?;
    for _ in 0..PUBLISHES / 100 {
        pipeline(&mut client, 100, |_| format!("PUBLISH news {}", "x".repeat(100)))?;
    }
    Ok((cpu()? - before) / PUBLISHES as f64)
}

fn restore_watches(group: &Machines) -> Result<f64> {
    let (mut switchover, server) = (switchover(group)?, replica(group)?);
    let watch = |n| {
        let mut client = server.client()?;
        client.expect_ok(&["WATCH", &format!("watched-{n}")])?;
        Ok(client)
    };
    let mut watchers = (0..WATCHES).map(watch).collect::<Result<Vec<_>>>()?;
    pipeline(&mut server.client()?, WRITES, |n| format!("SET other-{n} {}", "x".repeat(100)))?;
    let began = Instant::now();
    ensure!(switchover.status()?.success(), "the switchover has failed");
    for client in &mut watchers {
        client.push(&["MULTI"]);
        client.push(&["EXEC"]);
        client.flush()?;
    }
    for client in &mut watchers {
        let replies = [client.read()?, client.read()?];
        ensure!(replies[1] == Value::Array(Vec::new()), "a watch was lost");
    }
    Ok(milliseconds(began))
}

/// The longest time that a client waits for this command during a switchover and the second after it.
fn longest_wait(group: &Machines, words: &[&str]) -> Result<f64> {
    let mut client = replica(group)?.client()?;
    client.expect_ok(words)?;
    let (mut switchover, mut longest, mut ended) = (switchover(group)?.spawn()?, 0.0f64, None);
    while ended.is_none_or(|at| milliseconds(at) < 1000.0) {
        let began = Instant::now();
        client.expect_ok(words)?;
        longest = longest.max(milliseconds(began));
        if let (None, Some(status)) = (ended, switchover.try_wait()?) {
            ensure!(status.success(), "the switchover has failed");
            ended = Some(Instant::now());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(longest)
}
