//! The rate of SETs that an append-only file leaves.

use anyhow::Result;

use super::Setting;
use super::load::{Kind, Requests};
use super::neighbour::{Neighbour, SetLoad, Way};
use super::report::{Bound, Report, Row, median, median_ratio};
use super::throughput::{CLIENTS, drive};
use crate::server::{Program, Server};

/// Directives of one way to keep a file, what reports call it, and the share of the rate that it has to leave at pipeline 1
/// and 16.
type Policy = (&'static [(&'static str, &'static str)], &'static str, [f64; 2]);

const POLICIES: &[Policy] = &[
    (&[], "no file", [1.0, 1.0]),
    (&[("appendonly", "yes"), ("appendfsync", "everysec")], "everysec", [0.95, 0.95]),
    (&[("appendonly", "yes"), ("appendfsync", "always")], "always", [0.7, 0.8]),
];

/// What a neighbour does for each of the policies with a file, and for how many of the clients at a time. Under `always`
/// they are two groups, the fewest of which one can be served during the other's sync.
const NEIGHBOURS: [(Way, usize); 2] = [(Way::EverySecond, CLIENTS), (Way::Always, CLIENTS / 2)];

/// Depths, and the requests of a round.
const PIPELINES: [(usize, u64); 2] = [(1, 200_000), (16, 2_000_000)];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 9 });
    let (keys, scale) = if setting.quick { (100_000, 10) } else { (1_000_000, 1) };
    let mut report = Report::new(
        "aof",
        format!(
            "50 connections SET values of 64 bytes in {keys} keys, with and without an append-only file; the client is on the \
             same cores; medians of {rounds} interleaved rounds; shares are those of the rounds."
        ),
    );
    let start = |program, more: &[(&str, &str)]| -> Result<Vec<Server>> {
        let filled = |(directives, ..): &Policy| {
            let quiet = [*directives, more, &[("auto-aof-rewrite-percentage", "0")]].concat();
            let server = Server::start(program, &quiet)?;
            drive(&server, Kind::Fill, keys, 16, keys)?;
            Ok(server)
        };
        POLICIES.iter().map(filled).collect()
    };
    // On two cores a second worker has only what the client leaves, which is also what the file's thread needs.
    let one: &[(&str, &str)] = if setting.product { &[("threads", "1")] } else { &[] };
    let servers =
        [start(&setting.redis, &[])?, start(&setting.ours, &[])?, start(&setting.ours, one)?];
    let neighbour = Neighbour::new()?;
    for (at, (pipeline, requests)) in PIPELINES.into_iter().enumerate() {
        let mut rates = [(); 3].map(|()| vec![Vec::new(); POLICIES.len()]);
        let load = SetLoad {
            clients: CLIENTS,
            pipeline,
            requests: requests / scale,
            keys,
            value_bytes: 64,
        };
        let mut shares_beside = [Vec::new(), Vec::new()];
        for round in 0..rounds {
            // What is compared runs close together, and none has the same place in every round.
            for group in in_turn(servers.len(), round / POLICIES.len() + round) {
                for policy in in_turn(POLICIES.len(), round) {
                    // What the last one has left for the disk is not this one's work.
                    rustix::fs::sync();
                    let server = &servers[group][policy];
                    let rate = drive(server, Kind::Set, keys, pipeline, load.requests)?.0;
                    rates[group][policy].push(rate);
                }
            }
            for (shares, (way, clients)) in shares_beside.iter_mut().zip(NEIGHBOURS) {
                rustix::fs::sync();
                let alone = drive(&servers[1][0], Kind::Set, keys, pipeline, load.requests)?.0;
                shares.push(
                    neighbour.rate_beside(&servers[1][0], load, way, clients * pipeline)? / alone,
                );
            }
        }
        add_rows(&mut report, at, "", [&rates[0], &rates[1]]);
        add_rows(&mut report, at, ", `threads 1`", [&rates[0], &rates[2]]);
        for (shares, (_, name, _)) in shares_beside.iter().zip(&POLICIES[1..]) {
            let what = format!(
                "SET, pipeline {pipeline}, no file, a neighbour writes as for {name}: share of the rate"
            );
            report.add(Row::new(what, "x", None, median(shares)));
        }
        add_one_group(&mut report, &neighbour, load, median(&rates[1][0]))?;
    }
    let slow = |program| on_slow_disk(program, keys, 30_000 / scale);
    let what = "SET, pipeline 1, always, each write to the file 5 ms longer";
    report.add(Row::new(what, "thousand/s", Some(slow(&setting.redis)?), slow(&setting.ours)?));
    Ok(report)
}

/// All numbers below `count`, beginning with another one in each turn.
fn in_turn(count: usize, turn: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |at| (at + turn) % count)
}

/// Rates and shares at one of [`PIPELINES`]. `rates`: redis-server's and ours, by policy and round.
fn add_rows(report: &mut Report, pipeline_at: usize, remark: &str, rates: [&[Vec<f64>]; 2]) {
    for (policy, (_, name, least)) in POLICIES.iter().enumerate() {
        let [redis, ours] = rates.map(|rates| median(&rates[policy]));
        let what = format!("SET, pipeline {}, {name}{remark}", PIPELINES[pipeline_at].0);
        report.add(Row::new(what.clone(), "thousand/s", Some(redis / 1e3), ours / 1e3));
        if policy > 0 {
            let [redis, ours] = rates.map(|rates| median_ratio(&rates[policy], &rates[0]));
            let row = Row::new(format!("{what}: share of the rate"), "x", Some(redis), ours);
            report.add(row.within(Bound::AtLeast(least[pipeline_at])));
        }
    }
}

/// The other way under `always`: all clients share each sync. Then nobody is served while it runs, and this is left of
/// `rate`, that without a file, even if the server does nothing more.
fn add_one_group(
    report: &mut Report,
    neighbour: &Neighbour,
    load: SetLoad,
    rate: f64,
) -> Result<()> {
    let round = load.clients * load.pipeline;
    let mut source = Requests::new(Kind::Set, load.keys, load.value_bytes);
    let (work, sync) =
        (round as f64 / rate, neighbour.time_of_sync(&mut source, round)?.as_secs_f64());
    let what = format!("SET, pipeline {}, one sync for all clients", load.pipeline);
    report.add(Row::new(format!("{what}: its time"), "us", None, sync * 1e6));
    report.add(Row::new(
        format!("{what}: share of the rate, at most"),
        "x",
        None,
        work / (work + sync),
    ));
    Ok(())
}

/// Thousand SETs a second on a disk as slow as one across a network: there all depends on how many share a sync.
fn on_slow_disk(program: &Program, keys: u64, requests: u64) -> Result<f64> {
    let directives =
        [("appendonly", "yes"), ("appendfsync", "always"), ("enable-debug-command", "yes")];
    let server = Server::start(program, &directives)?;
    server.client()?.expect_ok(&["DEBUG", "AOF-FLUSH-SLEEP", "5000"])?;
    Ok(drive(&server, Kind::Set, keys, 1, requests)?.0 / 1e3)
}
