//! `redoubt node` through its client port, beside masters with two asynchronous replicas. Every server has an AOF under `everysec`.
//!
//! The machines are started directly, because `redoubt up` would poll them.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::applications::{bullmq, install_bullmq};
use super::costs::{self, Costs};
use super::table::Series;
use super::{Bench, Table};
use crate::bench::failover::{figures, run_script};
use crate::bench::load::{Kind, Load, Requests};
use crate::bench::report::{Bound, median};
use crate::bench::sync_mode::{CLIENTS, KEYS, VALUE_BYTES, retry, start_replicated};
use crate::bench::{OWN_NETWORK, mixes};
use crate::machines::Machines;
use crate::paths;
use crate::server::{Program, Server, free_port};

/// A rewrite would fall into a random turn.
pub const AOF: [(&str, &str); 3] =
    [("appendonly", "yes"), ("appendfsync", "everysec"), ("auto-aof-rewrite-percentage", "0")];

/// The first two servers of a group of machines.
pub const ENTRANCES: [&str; 2] = ["the master's machine", "another machine"];

/// Sentinels and routers poll a new group more often.
const SETTLING: Duration = Duration::from_secs(15);

/// Servers, the master first.
pub type Group = Vec<Server>;
/// Takes the port, the count and the number of the turn. Returns its seconds.
type Run<'a> = &'a dyn Fn(u16, u64, u64) -> Result<f64>;

pub fn machines(directives: &[(&'static str, &str)]) -> Result<Group> {
    let mut machines = Machines::launch(&paths::redoubt_binary(), &[&AOF, directives].concat())?;
    let master = machines.wait_whole()?;
    machines.servers.swap(0, master);
    Ok(machines.servers)
}

/// Ours, then one for each peer.
pub fn groups(bench: &Bench) -> Result<Vec<Group>> {
    std::iter::once(machines(&[]))
        .chain(bench.programs[1..].iter().map(|peer| start_replicated(peer, &AOF)))
        .collect()
}

pub fn requests(
    kind: Kind,
    clients: usize,
    pipeline: usize,
) -> impl Fn(u16, u64, u64) -> Result<f64> {
    move |port, requests, _| {
        let mut source = Requests::new(kind, KEYS, VALUE_BYTES);
        let make = &mut |out: &mut Vec<u8>| source.make(out);
        let outcome = Load { port, clients, pipeline, requests, make }.run()?;
        ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
        Ok(outcome.seconds)
    }
}

/// The costs through each entrance. `measure` takes a group's index and a port. The peers have one entrance, which counts for both.
fn compare_with(
    bench: &Bench,
    groups: &[Group],
    mut measure: impl FnMut(usize, u16) -> Result<Costs>,
) -> Result<Vec<[Series; 5]>> {
    let entrances = groups[0].len().min(ENTRANCES.len());
    let [a, b, c, d, e, far @ ..] = bench.interleave::<10>(|at| {
        let near = measure(at, groups[at][0].port)?;
        let far = if at == 0 && entrances > 1 { measure(at, groups[at][1].port)? } else { near };
        Ok([near, far].as_flattened().try_into()?)
    })?;
    Ok([[a, b, c, d, e], far].into_iter().take(entrances).collect())
}

/// The same for our load and the peers'.
fn compare(
    bench: &Bench,
    groups: &[Group],
    count: u64,
    loads: [Run<'_>; 2],
) -> Result<Vec<[Series; 5]>> {
    let mut turn = 0;
    compare_with(bench, groups, |at, port| {
        costs::measure(&groups[at], count.div_ceil(bench.scale), |count| {
            turn += 1;
            loads[at.min(1)](port, count, turn)
        })
    })
}

pub fn run(bench: &Bench, table: &mut Table) -> Result<()> {
    let (groups, packages) = (groups(bench)?, install_bullmq()?);
    for group in &groups {
        requests(Kind::Fill, CLIENTS, 16)(group[0].port, KEYS, 0)?;
    }
    let loads: [(&str, u64, Run<'_>, &[f64]); 10] = [
        ("GET, 50 clients", 40_000, &requests(Kind::Get, CLIENTS, 1), &[]),
        ("SET, 50 clients", 40_000, &requests(Kind::Set, CLIENTS, 1), &[]),
        ("SET, pipeline 16", 200_000, &requests(Kind::Set, CLIENTS, 16), &[]),
        ("SET, one client", 3000, &requests(Kind::Set, 1, 1), &[]),
        ("100 transactions in a pipeline", 300, &mixes::transactions, &[]),
        ("Page on a new connection", 1000, &mixes::pages, &[2.0; 2]),
        ("GET of 1 MB", 400, &mixes::large_gets(1_000_000), &[1.8, 3.3]),
        ("SET of 100 KB", 400, &mixes::large_sets(1, 100_000), &[]),
        (
            "BullMQ job",
            2000,
            &|port, jobs, _| bullmq(&packages, port, jobs.next_multiple_of(4)),
            &[],
        ),
        ("Celery task", 2400, &mixes::celery, &[]),
    ];
    for (what, count, load, targets) in loads {
        table.add_costs(what, &compare(bench, &groups, count, [load; 2])?, targets);
    }
    let costs = compare(bench, &groups, 3000, [&mixes::sets(&[]), &mixes::sets(mixes::WAIT)])?;
    table.add_costs("SET, one client, against peers with WAIT 2", &costs, &[]);
    let costs = compare(bench, &groups, 2400, [&mixes::celery, &mixes::celery_with_wait])?;
    table.add_costs("Celery task, against peers with WAIT 2", &costs, &[1.0, 1.2]);
    for (what, channel, pause_ms) in [
        ("PUBLISH to 1,000 subscribers", "news", 0),
        ("A rare PUBLISH beside 1,000 other subscribers", "quiet", 50),
    ] {
        let costs = compare_with(bench, &groups, |at, port| {
            let mut all = mixes::subscribers(port, 1000 / bench.scale, channel)?;
            let readers = if channel == "news" { &mut all[..] } else { &mut [] };
            costs::measure(&groups[at], 20, |count| {
                mixes::messages(port, count, readers, Duration::from_millis(pause_ms))
            })
        })?;
        table.add_costs(what, &costs, &[]);
    }
    Ok(())
}

/// Each peer has three sentinels with our `down-after`.
pub fn idle(bench: &Bench, table: &mut Table) -> Result<()> {
    let mut groups = groups(bench)?;
    for (group, peer) in groups.iter_mut().zip(&bench.programs).skip(1) {
        for at in 0..3 {
            let file = group[at].dir().join("sentinel.conf");
            std::fs::write(
                &file,
                format!(
                    "sentinel monitor m 127.0.0.1 {} 2\nsentinel down-after-milliseconds m 1000\n",
                    group[0].port
                ),
            )?;
            group.push(Server::start(&peer.sentinel(&file), &[])?);
        }
    }
    std::thread::sleep(SETTLING);
    let cpu = || groups.iter().map(|group| costs::cpu_micros(group)).collect::<Result<Vec<_>>>();
    let mut all = Series(vec![Vec::new(); groups.len()]);
    for _ in 0..bench.rounds {
        let (began, before) = (Instant::now(), cpu()?);
        std::thread::sleep(Duration::from_secs(6));
        for ((rounds, after), before) in all.0.iter_mut().zip(cpu()?).zip(before) {
            rounds.push((after - before) / 1e3 / began.elapsed().as_secs_f64());
        }
    }
    let what = "`redoubt node` and peers with sentinels, idle: CPU, ms per second";
    table.add(what, &all);
    table.hold_to(what, median(&all.ratios()), Bound::AtMost(1.0));
    Ok(())
}

/// A group of one machine.
pub fn machine_alone() -> Result<Server> {
    let [data, sentinel] = [free_port()?, free_port()?].map(|port| port.to_string());
    let own = [("expect", "1"), ("data-port", &data), ("sentinel-port", &sentinel)];
    let machine = Server::start(&Program::machine(&paths::redoubt_binary()), &[own, AOF].concat())?;
    retry(Duration::from_millis(100), || machine.client()?.expect_ok(&["INCR", "turns"]))?;
    Ok(machine)
}

/// `--expect 1` against one server.
pub fn alone(bench: &Bench, table: &mut Table) -> Result<()> {
    let mut groups = vec![vec![machine_alone()?]];
    for peer in &bench.programs[1..] {
        groups.push(vec![Server::start(peer, &AOF)?]);
    }
    let loads: [(&str, u64, Run<'_>); 3] = [
        ("SET, one client", 6000, &requests(Kind::Set, 1, 1)),
        ("SET, 50 clients", 40_000, &requests(Kind::Set, CLIENTS, 1)),
        ("Celery task", 2400, &mixes::celery),
    ];
    for (what, count, load) in loads {
        table.add_costs(
            &format!("One machine: {what}"),
            &compare(bench, &groups, count, [load; 2])?,
            &[],
        );
    }
    Ok(())
}

/// The threads of a machine with 16 cores, against one worker.
pub fn wide(bench: &Bench, table: &mut Table) -> Result<()> {
    let groups = [
        machines(&[("threads", "16"), ("router-threads", "8")])?,
        machines(&[("threads", "1"), ("router-threads", "1")])?,
    ];
    let mut woken = Series(vec![Vec::new(); 2]);
    for (at, group) in groups.iter().enumerate().cycle().take(2 * bench.rounds) {
        let [.., count] = costs::measure(group, 40_000 / bench.scale, |count| {
            requests(Kind::Set, CLIENTS, 1)(group[0].port, count, 0)
        })?;
        woken.0[at].push(count);
    }
    table.add_target(
        "`redoubt node` with 16 workers, SET from 50 clients: wake-ups, to one worker's",
        &woken.ratios(),
        [1.5; 2],
    );
    Ok(())
}

/// A round trip of 2 ms between any two of the client and the servers.
pub fn far(bench: &Bench, table: &mut Table) -> Result<()> {
    if std::env::var_os(OWN_NETWORK).is_none() {
        println!("  SKIPPED: a distance between machines needs root");
        return Ok(());
    }
    let groups = groups(bench)?;
    let script = paths::root().join("tests/e2e/bench_delay.py");
    let mut delay = Command::new("python3")
        .arg(script)
        .arg("0.001")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    ensure!(
        BufReader::new(delay.stdout.take().context("no pipe")?).read_line(&mut String::new())? > 0,
        "cannot delay packets"
    );
    let loads: [(&str, u64, Run<'_>); 5] = [
        ("SET, one client", 60, &requests(Kind::Set, 1, 1)),
        ("100 transactions in a pipeline", 40, &mixes::transactions),
        ("page on a new connection", 20, &mixes::pages),
        ("pipeline of 2 MB", 10, &mixes::large_sets(2000, 1000)),
        ("GET of 4 MB", 16, &mixes::large_gets(4_000_000)),
    ];
    for (what, count, load) in loads {
        table.add_costs(
            &format!("2 ms apart: {what}"),
            &compare(bench, &groups, count, [load; 2])?,
            &[],
        );
    }
    // This closes its input, which ends the delay.
    delay.wait()?;
    drop(groups);
    distance(bench, table)
}

/// Latencies with a round trip of 1 ms between the machines.
fn distance(bench: &Bench, table: &mut Table) -> Result<()> {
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
