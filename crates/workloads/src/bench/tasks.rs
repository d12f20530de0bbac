//! Celery tasks through troubles of the master, in containers, beside redis-server in the same containers.
//!
//! The scenes are played by Python (`tests/docker/tasks.py`): 500 tasks at 20 a second each. Here their figures are held against
//! the bounds: no task lost, and a worker that works again a second after the sentinels have named the new master.

use std::process::Stdio;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::Setting;
use super::report::{Bound, Report, Row};
use crate::docker::{self, Engine};

/// Scenes by the script's names, and what they are called here.
const TROUBLES: &[(&str, &str)] = &[
    ("kill", "docker kill"),
    ("stop", "docker stop"),
    ("pause", "docker pause"),
    ("disconnect", "docker network disconnect"),
    ("rotation", "docker stop and start, three times"),
];
/// Settings of the clients.
const CLIENTS: &[(&str, &str)] =
    &[("example", "the example's settings"), ("plain", "plain defaults")];
/// Figures of a scene: name, unit, bound.
const FIGURES: &[(&str, &str, &str, Option<Bound>)] = &[
    ("lost", "tasks lost", "", Some(Bound::AtMost(0.0))),
    ("dropped", "tasks that the worker took and dropped", "", None),
    ("unheard", "tasks that the master gave out and no worker got", "", None),
    ("held", "tasks that wait for the visibility timeout", "", None),
    ("queued", "tasks that the worker left in the queue", "", None),
    ("refused", "tasks whose publishing raised an error", "", None),
    ("twice", "tasks run twice", "", None),
    ("named", "new master named after", "s", None),
    ("idle", "longest time in which the worker did nothing", "s", None),
    ("late", "of it after the new master was named", "s", Some(Bound::AtMost(1.0))),
];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let about = "Three nodes, three sentinels (down-after 3000), a Celery worker and a Django site in containers; 500 tasks at \
                 20/s in each scene.";
    let troubles = if setting.quick { &TROUBLES[..1] } else { TROUBLES };
    let played = docker::with_image(|engine| {
        let mut report = Report::new("tasks", about);
        for (clients, called) in CLIENTS {
            let ours =
                play(engine, if setting.product { "redoubt" } else { "redis" }, clients, troubles)?;
            let redis = play(engine, "redis", clients, troubles)?;
            for (((_, trouble), ours), redis) in troubles.iter().zip(&ours).zip(&redis) {
                for (field, what, unit, bound) in FIGURES {
                    let figure = |scene: &Value| scene[field].as_f64().unwrap_or(f64::INFINITY);
                    let what = format!("{trouble}, {called}: {what}");
                    let mut row = Row::new(what, unit, Some(figure(redis)), figure(ours));
                    row.bound = *bound;
                    report.add(row);
                }
            }
        }
        Ok(report)
    })?;
    Ok(played.unwrap_or_else(|why| Report::new("tasks", format!("SKIPPED: {why}"))))
}

/// One group of containers through these troubles; a line of figures for each.
fn play(
    engine: &Engine,
    kind: &str,
    clients: &str,
    troubles: &[(&str, &str)],
) -> Result<Vec<Value>> {
    let names: Vec<&str> = troubles.iter().map(|(name, _)| *name).collect();
    let mut command = engine.python(&["tests/docker/tasks.py", kind, clients, &names.join(",")])?;
    let output = command.stderr(Stdio::inherit()).output().context("cannot run python")?;
    let text = String::from_utf8_lossy(&output.stdout);
    print!("{text}");
    if !output.status.success() {
        bail!("the scenes with {kind} and {clients} clients failed");
    }
    text.lines().map(|line| serde_json::from_str(line).with_context(|| line.to_owned())).collect()
}
