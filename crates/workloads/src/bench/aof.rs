//! The rate of SETs that an append-only file leaves.

use anyhow::Result;

use super::Setting;
use super::load::Kind;
use super::report::{Report, Row, median, median_ratio};
use super::throughput::drive;
use crate::server::{Program, Server};

/// The directives of one AOF policy, and what reports call it.
type Policy = (&'static [(&'static str, &'static str)], &'static str);

const POLICIES: &[Policy] = &[
    (&[], "no file"),
    (&[("appendonly", "yes"), ("appendfsync", "everysec")], "everysec"),
    (&[("appendonly", "yes"), ("appendfsync", "always")], "always"),
];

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
    for (at, (pipeline, requests)) in PIPELINES.into_iter().enumerate() {
        let mut rates = [(); 3].map(|()| vec![Vec::new(); POLICIES.len()]);
        for round in 0..rounds {
            // What is compared runs close together, and none has the same place in every round.
            for group in in_turn(servers.len(), round / POLICIES.len() + round) {
                for policy in in_turn(POLICIES.len(), round) {
                    // What the last one has left for the disk is not this one's work.
                    rustix::fs::sync();
                    let server = &servers[group][policy];
                    let rate = drive(server, Kind::Set, keys, pipeline, requests / scale)?.0;
                    rates[group][policy].push(rate);
                }
            }
        }
        add_rows(&mut report, at, "", [&rates[0], &rates[1]]);
        add_rows(&mut report, at, ", `threads 1`", [&rates[0], &rates[2]]);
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
    for (policy, (_, name)) in POLICIES.iter().enumerate() {
        let [redis, ours] = rates.map(|rates| median(&rates[policy]));
        let what = format!("SET, pipeline {}, {name}{remark}", PIPELINES[pipeline_at].0);
        report.add(Row::new(what.clone(), "thousand/s", Some(redis / 1e3), ours / 1e3));
        if policy > 0 {
            let [redis, ours] = rates.map(|rates| median_ratio(&rates[policy], &rates[0]));
            let row = Row::new(format!("{what}: share of the rate"), "x", Some(redis), ours);
            report.add(row);
        }
    }
}

/// Thousand SETs a second on a disk as slow as one across a network: there all depends on how many share a sync.
fn on_slow_disk(program: &Program, keys: u64, requests: u64) -> Result<f64> {
    let directives =
        [("appendonly", "yes"), ("appendfsync", "always"), ("enable-debug-command", "yes")];
    let server = Server::start(program, &directives)?;
    server.client()?.expect_ok(&["DEBUG", "AOF-FLUSH-SLEEP", "5000"])?;
    Ok(drive(&server, Kind::Set, keys, 1, requests)?.0 / 1e3)
}
