//! The trial and the tests share one build only while they resolve the same features.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use crate::run;

/// Names each dependency that would be compiled twice, and a simulator in the released binary.
pub fn check() -> Result<Vec<String>> {
    let tests = resolved("--workspace --edges normal,build,dev")?;
    let trial = resolved("--features os/sim --edges normal,build")?;
    let twice = |line| {
        format!("{line}: the tests enable other features; add them to crates/redoubt/Cargo.toml")
    };
    let mut complaints: Vec<String> = trial.difference(&tests).map(twice).collect();
    let has_simulator = |line: &String| {
        line.starts_with("os ") && line.split(['[', ',', ']']).any(|feature| feature == "sim")
    };
    if resolved("--edges normal")?.iter().any(has_simulator) {
        complaints.push("a release build would have the feature os/sim".into());
    }
    Ok(complaints)
}

/// Each package of a build, with its features.
fn resolved(selection: &str) -> Result<BTreeSet<String>> {
    let mut command = run::cargo();
    command.args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} [{f}]"]);
    let done = command.args(selection.split(' ')).output()?;
    ensure!(done.status.success(), "cargo tree: {}", String::from_utf8_lossy(&done.stderr));
    let lines = str::from_utf8(&done.stdout)?.lines();
    Ok(lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
