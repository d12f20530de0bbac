//! `cargo xtask test` and `cargo xtask check`: which parts run, and in what order.
//!
//! Nothing is retried. All parts run even when one fails, so that one run tells everything; the closing line counts what ran.
//!
//! A run has three stages, each of which pairs work that mostly waits with work that mostly computes:
//!
//! | waits | computes |
//! |---|---|
//! | downloads | the build of the product |
//! | end-to-end tests | at the lowest priority, what depends on no clock: lints and the other builds |
//! | rolling upgrades, containers, packages | unit tests, simulator, differential test, storm |
//!
//! The full tier ends with the profile-guided build and its tests.

use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Result, bail};

use crate::parts::{self, Part, Tier};
use crate::run::Counts;
use crate::{e2e, python, release, summary};

/// What the command line says.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Run everything, not only the quick tier.
    #[arg(long)]
    full: bool,
    /// Run only what --full adds to the quick tier.
    #[arg(long, conflicts_with = "full")]
    extra: bool,
    /// Run only these parts.
    #[arg(long, value_delimiter = ',', value_name = "PARTS")]
    only: Vec<Part>,
}

impl Options {
    fn tier(&self) -> Tier {
        match (self.full, self.extra) {
            (true, _) => Tier::Full,
            (_, true) => Tier::Extra,
            _ => Tier::Quick,
        }
    }

    fn selects(&self, part: Part) -> bool {
        part.is_in(self.tier()) && (self.only.is_empty() || self.only.contains(&part))
    }
}

/// A step that has ended.
struct Step {
    name: String,
    counts: Counts,
    seconds: u64,
}

/// What has run so far.
#[derive(Default)]
struct Tally(Mutex<Vec<Step>>);

impl Tally {
    /// Runs a step; false if it failed.
    fn step(&self, name: &str, body: impl FnOnce() -> Result<(Counts, bool)>) -> bool {
        println!("\n=== {name}");
        let started = Instant::now();
        let (mut counts, succeeded) = body().unwrap_or_else(|error| {
            println!("error: {error:#}");
            (Counts::default(), false)
        });
        // A program that failed without a failed test (it did not build, or crashed) is a failure too.
        counts.failed = counts.failed.max(u64::from(!succeeded));
        let seconds = started.elapsed().as_secs();
        println!("=== {name}: {} ({seconds} s)", counts.line());
        self.0.lock().unwrap().push(Step { name: name.to_owned(), counts, seconds });
        counts.failed == 0
    }

    /// Runs a step that is no test: it counts only if it fails.
    fn prepare<T>(&self, name: &str, body: impl FnOnce() -> Result<T>) -> bool {
        self.step(name, || body().map(|_| (Counts::default(), true)))
    }

    fn finish(self, started: Instant) -> Result<()> {
        let steps = self.0.into_inner().unwrap();
        summary::print();
        for Step { name, counts, seconds } in &steps {
            println!("{seconds:>7} s  {name}{}", if counts.failed > 0 { ": FAILED" } else { "" });
        }
        println!("{:>7} s  in all", started.elapsed().as_secs());
        let total = steps.iter().fold(Counts::default(), |sum, step| sum.plus(step.counts));
        println!("{}", total.line());
        if total.failed > 0 {
            let failed = steps.iter().filter(|step| step.counts.failed > 0);
            bail!("failed: {}", failed.map(|step| &*step.name).collect::<Vec<_>>().join(", "));
        }
        Ok(())
    }
}

/// `cargo xtask check`: the quick tier without the parts that start the product.
pub fn check() -> Result<()> {
    use Part::*;
    test(&Options {
        only: vec![Format, Tidy, Python, Javascript, Clippy, Unit, Sim],
        ..Options::default()
    })
}

/// `cargo xtask test`.
pub fn test(options: &Options) -> Result<()> {
    use Part::*;
    let (tier, tally, started) = (options.tier(), Tally::default(), Instant::now());
    if let Some(part) = options.only.iter().find(|part| !part.is_in(tier)) {
        bail!("this tier has no part `{}`: use --full", part.name());
    }
    let any = |parts: &[Part]| parts.iter().any(|part| options.selects(*part));
    let run = |parts: &[Part]| {
        for part in parts.iter().filter(|part| options.selects(**part)) {
            tally.step(&part.name(), || part.run(tier));
        }
    };

    let mut is_built = true;
    side_by_side(
        || {
            tally.prepare("tools", e2e::install_tools);
            if any(&[E2e]) && python::is_available() {
                tally.prepare("downloads", || e2e::pytest_with_peers(tier));
            }
        },
        || {
            if any(&[E2e, Diff, Storm, Upgrade, Packages, Containers]) {
                is_built = tally.prepare("build", parts::build_product);
            }
        },
    );
    if !is_built {
        return tally.finish(started);
    }
    side_by_side(
        || run(&[E2e]),
        || {
            // On Linux this affects only the calling thread and the programs that it starts.
            if any(&[E2e]) {
                let _ = rustix::process::setpriority_process(None, 19);
            }
            run(&[Format, Tidy, Python, Javascript, Clippy]);
            if any(&[Unit]) {
                tally.prepare("build of the unit tests", parts::build_unit_tests);
            }
            if any(&[Upgrade]) {
                tally.prepare("build of the releases", release::binaries);
            }
        },
    );
    side_by_side(|| run(&[Upgrade, Containers, Packages]), || run(&[Unit, Sim, Diff, Storm]));
    run(&[Profiled]);
    if tier == Tier::Quick {
        println!("\nThis was the quick tier. `cargo xtask test --extra` runs the rest.");
    }
    tally.finish(started)
}

/// Runs `here` on this thread and `beside` on a new one.
fn side_by_side(here: impl FnOnce(), beside: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(beside);
        here();
    });
}

#[cfg(test)]
mod tests {
    use super::{Counts, Instant, Tally};

    #[test]
    fn a_runner_that_dies_without_a_failed_test_fails_the_run() {
        let tally = Tally::default();
        tally.step("good", || Ok((Counts::one(true), true)));
        tally.step("crashed", || Ok((Counts::one(true), false)));
        assert_eq!(tally.finish(Instant::now()).unwrap_err().to_string(), "failed: crashed");
    }
}
