//! The rate of SETs that an append-only file leaves.

use anyhow::Result;

use super::Setting;
use super::load::Kind;
use super::report::{Bound, Report, Row, median, median_ratio};
use super::throughput::drive;
use crate::server::{Program, Server};

/// Directives of one way to keep a file, what reports call it, and the share of the rate that it has to leave at pipeline 1
/// and 16.
type Policy = (&'static [(&'static str, &'static str)], &'static str, [f64; 2]);

const POLICIES: &[Policy] = &[
    (&[], "no file", [1.0, 1.0]),
    (&[("appendonly", "yes"), ("appendfsync", "everysec")], "everysec", [0.95, 0.95]),
    (&[("appendonly", "yes"), ("appendfsync", "always")], "always", [0.7, 0.8]),
];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 9 });
    let (keys, scale) = if setting.quick { (100_000, 10) } else { (1_000_000, 1) };
    let pipelines = [(1, 200_000 / scale), (16, 2_000_000 / scale)];
    let mut report = Report::new(
        "aof",
        format!(
            "50 connections SET values of 64 bytes in {keys} keys, with and without an append-only file; the client is on the \
             same cores; medians of {rounds} interleaved rounds; shares are those of the rounds."
        ),
    );
    let mut servers = Vec::new();
    for (directives, ..) in POLICIES {
        let quiet = [*directives, &[("auto-aof-rewrite-percentage", "0")]].concat();
        servers
            .push([Server::start(&setting.redis, &quiet)?, Server::start(&setting.ours, &quiet)?]);
    }
    for server in servers.iter().flatten() {
        drive(server, Kind::Fill, keys, 16, keys)?;
    }
    for (pipeline_at, (pipeline, requests)) in pipelines.iter().enumerate() {
        let mut rates = vec![[Vec::new(), Vec::new()]; servers.len()];
        for _ in 0..rounds {
            // What is compared runs close together.
            for program in 0..2 {
                for (pair, rates) in servers.iter().zip(&mut rates) {
                    // What the last one has left for the disk is not this one's work.
                    rustix::fs::sync();
                    rates[program]
                        .push(drive(&pair[program], Kind::Set, keys, *pipeline, *requests)?.0);
                }
            }
        }
        let plain = &rates[0];
        for ((_, name, least), rates) in POLICIES.iter().zip(&rates) {
            let (redis, ours) = (median(&rates[0]), median(&rates[1]));
            let what = format!("SET, pipeline {pipeline}, {name}");
            let row = Row::new(what.clone(), "thousand/s", Some(redis / 1e3), ours / 1e3);
            report.add(row);
            if least[pipeline_at] < 1.0 {
                let [redis, ours] = [0, 1].map(|at| median_ratio(&rates[at], &plain[at]));
                let row = Row::new(format!("{what}: share of the rate"), "x", Some(redis), ours);
                report.add(row.within(Bound::AtLeast(least[pipeline_at])));
            }
        }
    }
    let slow = |program| on_slow_disk(program, keys, 30_000 / scale);
    let what = "SET, pipeline 1, always, each write to the file 5 ms longer";
    report.add(Row::new(what, "thousand/s", Some(slow(&setting.redis)?), slow(&setting.ours)?));
    Ok(report)
}

/// Thousand SETs a second on a disk as slow as one across a network: there all depends on how many share a sync.
fn on_slow_disk(program: &Program, keys: u64, requests: u64) -> Result<f64> {
    let directives =
        [("appendonly", "yes"), ("appendfsync", "always"), ("enable-debug-command", "yes")];
    let server = Server::start(program, &directives)?;
    server.client()?.expect_ok(&["DEBUG", "AOF-FLUSH-SLEEP", "5000"])?;
    Ok(drive(&server, Kind::Set, keys, 1, requests)?.0 / 1e3)
}
