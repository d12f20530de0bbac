//! The router's CPU per request beside HAProxy and nutcracker, its memory per idle client, and how soon Celery works again.
//!
//! `tests/e2e/bench_router.py` takes the measurements.

use std::process::Command;

use anyhow::Result;

use super::Setting;
use super::failover::{figures, run_script};
use super::report::{Bound, Report, Row, median, median_ratio};
use crate::{e2e, run};

/// Each peer, the pipeline depth at which it is the yardstick, and the bound on the ratio.
const PEERS: [(&str, u32, f64); 2] = [("haproxy", 1, 1.2), ("nutcracker", 16, 1.0)];

/// Installs the peers from Debian. It needs the network.
pub fn install() -> Result<()> {
    let names = PEERS.map(|peer| peer.0);
    let is_installed = |name: &&str| run::succeeds(Command::new("which").arg(name));
    if !names.iter().all(is_installed) {
        e2e::apt(&["update"])?;
        e2e::apt(&[&["install", "--yes", "--no-install-recommends"], &names[..]].concat())?;
    }
    Ok(())
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    if !setting.product {
        return Ok(Report::new("router", "SKIPPED: only Redoubt has a router"));
    }
    let rounds = setting.rounds.unwrap_or(if setting.quick { 3 } else { 7 });
    let requests = if setting.quick { "40000" } else { "200000" };
    let measured = run_script("bench_router.py", "redoubt", &[&rounds.to_string(), requests])?;
    let of = |name: String| figures(&measured, &name);
    let about = format!(
        "50 clients, SET and GET of 64 bytes; the cluster has three shards. Medians of {rounds} rounds."
    );
    let mut report = Report::new("router", about);
    for (peer, depth, bound) in PEERS {
        let cpu = |name| of(format!("{name} {depth}"));
        for name in ["group", "cluster", "haproxy", "nutcracker"] {
            report.add(Row::new(
                format!("pipeline {depth}, CPU per request: {name}"),
                "µs",
                None,
                median(&cpu(name)),
            ));
        }
        let ratio = median_ratio(&cpu("group"), &cpu(peer));
        report.add(
            Row::new(format!("pipeline {depth}: group / {peer}"), "", None, ratio)
                .within(Bound::AtMost(bound)),
        );
    }
    for name in ["group", "cluster"] {
        let row = Row::new(
            format!("memory per idle client: {name}"),
            "KiB",
            None,
            median(&of(format!("idle {name}"))),
        );
        report.add(row.within(Bound::AtMost(8.0)));
    }
    for fault in ["switchover", "kill", "stall"] {
        let what = format!("{fault}: a Celery worker runs a task, after the switch");
        report.add(Row::new(what, "s", None, median(&of(fault.into()))).within(Bound::AtMost(2.0)));
    }
    Ok(report)
}
