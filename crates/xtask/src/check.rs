//! `cargo xtask check` and `cargo xtask test`: everything that must hold before a change lands.
//!
//! All parts run even when one fails, so that one run tells everything; the closing line counts what ran.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, bail};

use crate::run::{self, Counts, cargo};
use crate::{diff, docker, e2e, newer, paths, storm, tidy};

/// Seeds of the differential test within `cargo xtask test`, and the commands of each.
const DIFF_SEEDS: std::ops::RangeInclusive<u64> = 1..=5;
const DIFF_COMMANDS: u64 = 100_000;
/// The same beside newer servers, with one seed. Of Redis 8 we have the commands of hashes only.
const NEWER_YARDSTICKS: &[(&str, Option<&str>)] =
    &[("redis-7.2", None), ("redis-7.4", None), ("redis-8.8", Some(" $h "))];
/// How long the simulator runs: over the sentinels' world, the cluster's, and that of data nodes.
const SIM_SECONDS: &str = "30";
const CLUSTER_SIM_SECONDS: &str = "15";
const DATA_SIM_SECONDS: &str = "15";

/// What has run so far.
#[derive(Default)]
struct Tally {
    counts: Counts,
    failed: Vec<String>,
    /// What the counts don't say: parts that could not run here, tests that passed only by themselves.
    remarks: Vec<String>,
}

impl Tally {
    /// Runs a part that passes or fails as a whole.
    fn part(&mut self, name: &str, body: impl FnOnce() -> Result<()>) {
        self.counted(name, || body().map(|()| (Counts::one(true), true)));
    }

    /// Runs a part that counts its tests.
    fn counted(&mut self, name: &str, body: impl FnOnce() -> Result<(Counts, bool)>) {
        println!("\n=== {name}");
        let started = Instant::now();
        let (counts, fine) = body().unwrap_or_else(|error| {
            println!("error: {error:#}");
            (Counts::one(false), false)
        });
        // A program that failed without a failed test (it did not build, or crashed) is a failure too.
        let counts =
            if !fine && counts.failed == 0 { counts.plus(Counts::one(false)) } else { counts };
        if counts.failed > 0 {
            self.failed.push(name.to_owned());
        }
        self.counts = self.counts.plus(counts);
        println!("=== {name}: {} ({:.0} s)", counts.line(), started.elapsed().as_secs_f64());
    }

    fn add(&mut self, other: Tally) {
        self.counts = self.counts.plus(other.counts);
        self.failed.extend(other.failed);
        self.remarks.extend(other.remarks);
    }

    fn finish(self) -> Result<()> {
        println!();
        for remark in &self.remarks {
            println!("{remark}");
        }
        println!("{}", self.counts.line());
        if !self.failed.is_empty() {
            bail!("failed: {}", self.failed.join(", "));
        }
        Ok(())
    }
}

/// `cargo xtask check`.
pub fn check() -> Result<()> {
    let mut tally = Tally::default();
    run_check(&mut tally);
    simulate(&mut tally);
    tally.finish()
}

/// `cargo xtask test`: check, the end-to-end tests, one storm, and half a million compared commands.
pub fn test() -> Result<()> {
    let mut tally = Tally::default();
    run_check(&mut tally);
    // The development build is there already, and checks more: these tests ask what is done, not how fast.
    paths::set_redoubt_binary(paths::target().join("debug").join("redoubt"));
    let mut remarks = Vec::new();
    tally.counted("end-to-end tests", || e2e::run_all(&mut remarks));
    tally.remarks = remarks;
    // Containers mostly wait, and the rest mostly computes.
    std::thread::scope(|scope| {
        let containers = scope.spawn(containers);
        simulate(&mut tally);
        compare(&mut tally);
        tally.add(containers.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    });
    tally.finish()
}

fn containers() -> Tally {
    let (mut tally, mut skipped) = (Tally::default(), None);
    tally.counted("containers", || {
        Ok(match docker::run()? {
            docker::Outcome::Ran(counts, fine) => (counts, fine),
            docker::Outcome::Skipped(why) => {
                skipped = Some(format!("SKIPPED: containers: {why}"));
                (Counts::default(), true)
            }
        })
    });
    tally.remarks.extend(skipped);
    tally
}

/// Nodes with each other in a storm, and replies with those of real servers.
fn compare(tally: &mut Tally) {
    tally.part("storm", || storm::run(&storm::Options { seed: Some(1), seconds: 0, mixed: false }));
    for seed in DIFF_SEEDS {
        tally.part(&format!("differential test, seed {seed}"), || {
            diff::run(&diff::Options::seeded("redis-server", seed, DIFF_COMMANDS, None)).map(drop)
        });
    }
    if let Some(why) = newer::missing() {
        return tally.remarks.push(format!("SKIPPED: {why}"));
    }
    for (yardstick, only) in NEWER_YARDSTICKS {
        tally.part(&format!("differential test, {yardstick}"), || {
            diff::run(&diff::Options::seeded(yardstick, 1, DIFF_COMMANDS, *only)).map(drop)
        });
    }
}

fn run_check(tally: &mut Tally) {
    // Tests of the tools drive real Redis programs.
    tally.part("tools", e2e::install_tools);
    tally.part("format", || run::must(cargo().args(["fmt", "--all", "--check"])));
    tally.part("tidy", tidy::run);
    tally.part("clippy", || {
        let flags = ["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"];
        run::must(cargo().args(flags))
    });
    tally.counted("unit and machine tests", unit_tests);
    // All together, as for the tests: a package by itself would have its dependencies built anew.
    tally.part("programs", || {
        run::must(cargo().args(["build", "--workspace", "--bins", "--locked"]))
    });
}

fn simulate(tally: &mut Tally) {
    let sim =
        |words: &[&str]| run::must(Command::new(paths::target().join("debug/sim")).args(words));
    tally.part("simulator", || sim(&["--seconds", SIM_SECONDS]));
    tally.part("simulator of data nodes", || sim(&["--data", "--seconds", DATA_SIM_SECONDS]));
    tally.part("simulator, cluster", || sim(&["--cluster", "--seconds", CLUSTER_SIM_SECONDS]));
}

fn unit_tests() -> Result<(Counts, bool)> {
    let nextest = cargo().args(["nextest", "--version"]).output();
    let mut command = cargo();
    if nextest.is_ok_and(|done| done.status.success()) {
        command.args(["nextest", "run", "--workspace", "--locked", "--no-fail-fast"]);
        // What fails for want of a core on a busy machine runs once more, and is then listed as FLAKY.
        command.args(["--retries", "1", "--status-level", "fail", "--final-status-level", "flaky"]);
        command.arg("--hide-progress-bar");
    } else {
        command.args(["test", "--workspace", "--locked", "--no-fail-fast", "--quiet"]);
    }
    let (counts, fine) = run::counted(&mut command)?;
    if counts == Counts::default() {
        bail!("no unit test ran");
    }
    Ok((counts, fine))
}
