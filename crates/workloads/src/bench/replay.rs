//! What exactly-once replay costs: throughput through a router with it and one without, in front of the same group in sync mode.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Setting;
use super::load::{Kind, Load, Requests};
use super::report::{Bound, Report, Row, median, median_ratio};
use super::sync_mode::{CLIENTS, KEYS, TIMEOUT, Up, VALUE_BYTES, port_of, retry};
use crate::paths;
use crate::server::free_port;
use crate::wire::Client;

/// The commands that take turns, the pipeline depth, and the least ratio.
const LOADS: [(&[Kind], usize, Option<f64>); 4] = [
    (&[Kind::Set], 1, Some(0.85)),
    (&[Kind::Set], 16, Some(0.85)),
    (&[Kind::Get, Kind::Set], 16, Some(0.7)),
    (&[Kind::Get], 16, None),
];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    if !setting.product {
        return Ok(Report::new("replay", "SKIPPED: only Redoubt has a router"));
    }
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 });
    let batches = if setting.quick { 1000 } else { 30_000 };
    let about = format!(
        "A master with two replicas in sync mode; no persistence; {CLIENTS} clients, {VALUE_BYTES}-byte values; medians of \
         {rounds} interleaved rounds. The other column holds the router with --replay no."
    );
    let mut report = Report::new("replay", about);
    let up = Up::start(&paths::redoubt_binary(), &["--sync"])?;
    let sentinel = port_of(&up.status()?["sentinels"][0]);
    let routers = [Router::start(sentinel, "no")?, Router::start(sentinel, "auto")?];
    for (kinds, pipeline, least) in LOADS {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..rounds {
            for side in [round % 2, 1 - round % 2] {
                rates[side].push(routers[side].rate(kinds, pipeline, batches)? / 1000.0);
            }
        }
        let ([without, with], names) = (&rates, kinds.iter().map(|kind| kind.name()));
        let what = format!("{}, pipeline {pipeline}", names.collect::<Vec<_>>().join(" and "));
        let mut row = Row::new(what, "k/s", Some(median(without)), median(with))
            .paired(median_ratio(with, without));
        row.ratio_bound = least.map(Bound::AtLeast);
        report.add(row);
    }
    let mut client = Client::connect(routers[1].port, TIMEOUT)?;
    let sessions = client.info_field("replication", "replay_sessions").context("replay is off")?;
    ensure!(sessions.parse::<usize>()? >= CLIENTS, "only {sessions} clients had a session");
    Ok(report)
}

/// A running router, killed when dropped.
struct Router {
    child: Child,
    port: u16,
}

impl Router {
    fn start(sentinel: u16, replay: &str) -> Result<Router> {
        let port = free_port()?;
        let child = Command::new(paths::redoubt_binary())
            .args(["router", "--bind", "127.0.0.1", "--port", &port.to_string()])
            .args(["--sentinel", &format!("127.0.0.1:{sentinel}"), "--replay", replay])
            .stdout(Stdio::null())
            .spawn()?;
        let router = Router { child, port };
        retry(Duration::from_millis(50), || Client::connect(port, TIMEOUT)?.expect_ok(&["PING"]))?;
        Ok(router)
    }

    /// Commands per second.
    fn rate(&self, kinds: &[Kind], pipeline: usize, batches: u64) -> Result<f64> {
        let mut sources: Vec<_> =
            kinds.iter().map(|kind| Requests::new(*kind, KEYS, VALUE_BYTES)).collect();
        let (requests, mut made) = (batches * pipeline as u64, 0);
        let mut make = |out: &mut Vec<u8>| {
            sources[made % kinds.len()].make(out);
            made += 1;
        };
        let outcome =
            Load { port: self.port, clients: CLIENTS, pipeline, requests, make: &mut make }
                .run()?;
        ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
        Ok(requests as f64 / outcome.seconds)
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // These fail only if it is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
