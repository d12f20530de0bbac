//! How long writes to a master's slots find nobody after its death, and what moving slots costs, beside a
//! cluster of redis-server.
//!
//! Python (`tests/e2e/bench_cluster.py`, `tests/e2e/bench_moves.py`) plays it.

use anyhow::Result;

use super::Setting;
use super::failover::{figures, run_script};
use super::report::{Bound, Report, Row, median};

/// `cluster-node-timeout`, ms.
const TIMEOUTS: [u64; 2] = [5000, 1000];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let runs = setting.rounds.unwrap_or(if setting.quick { 2 } else { 10 });
    let mut report = Report::new(
        "cluster",
        format!(
            "Three masters with a replica each; kill -9 or SIGSTOP (silent host) of a master; medians of {runs} runs (Redis: at most 5)."
        ),
    );
    for timeout in TIMEOUTS {
        let play = |kind: &str, fault: &str, runs: usize| -> Result<Vec<f64>> {
            let words = [kind, &timeout.to_string(), &runs.to_string(), fault];
            let value = run_script("bench_cluster.py", kind, &words)?;
            Ok(figures(&value, "outages"))
        };
        let redis = play("redis", "kill", runs.min(5))?;
        let product = if setting.product { "redoubt" } else { "redis" };
        let ours = play(product, "kill", runs)?;
        let longest = |all: &[f64]| all.iter().copied().fold(f64::NAN, f64::max);
        let what = format!("kill -9, cluster-node-timeout {timeout}: no writes for");
        report.add(Row::new(&what, "s", Some(median(&redis)), median(&ours)));
        report.add(Row::new(
            format!("{what}, longest"),
            "s",
            Some(longest(&redis)),
            longest(&ours),
        ));
        let (redis, ours) =
            (play("redis", "silence", runs.min(5))?, play(product, "silence", runs)?);
        let what = format!("silent host, cluster-node-timeout {timeout}: no writes for");
        let row = Row::new(what, "s", Some(median(&redis)), median(&ours));
        report.add(row.within(Bound::AtMost(timeout as f64 / 1000.0 + 0.5)));
    }
    move_slots(setting, &mut report)?;
    Ok(report)
}

/// A thousand slots full of values, under a client. Redis moves them key by key.
fn move_slots(setting: &Setting, report: &mut Report) -> Result<()> {
    let size = setting.size.unwrap_or(if setting.quick { 32 } else { 1024 });
    let play = |kind: &str| run_script("bench_moves.py", kind, &[kind, &size.to_string()]);
    let (redis, ours) = (play("redis")?, play(if setting.product { "redoubt" } else { "redis" })?);
    let of = |value: &serde_json::Value, name: &str, at: usize| {
        figures(value, name).get(at).copied().unwrap_or(f64::NAN)
    };
    let what = format!("1000 slots with {size} MiB");
    let seconds = (of(&redis, "seconds", 0), of(&ours, "seconds", 0));
    let row = Row::new(format!("{what}: time of the move"), "s", Some(seconds.0), seconds.1);
    report.add(row.ratio(Bound::AtMost(1.0 / 3.0)));
    let added = |value: &serde_json::Value| of(value, "while", 0) - of(value, "before", 0);
    let row = Row::new(
        format!("{what}: added to a client's p99.9"),
        "ms",
        Some(added(&redis)),
        added(&ours),
    );
    report.add(row.within(Bound::AtMost(5.0)));
    let longest = (of(&redis, "while", 1), of(&ours, "while", 1));
    report.add(Row::new(format!("{what}: longest command"), "ms", Some(longest.0), longest.1));
    Ok(())
}
