//! `cargo xtask test` and `cargo xtask check`: which parts run, and in what order.
//!
//! Nothing is retried. All parts run even when one fails, so that one run tells everything; the closing line counts what ran.
//!
//! A run has two stages, each of which pairs work that mostly waits with work that mostly computes:
//!
//! | waits | computes |
//! |---|---|
//! | downloads, then the end-to-end tests | the product; then, at the lowest priority, lints and the other builds |
//! | rolling upgrades, containers, packages | unit tests, simulator, differential test, storm |
//!
//! The full tier ends with the long lives and the libraries' suites, which would starve other tests, and the profile-guided build and its tests.

use std::process::ExitCode;
use std::sync::{Mutex, mpsc};
use std::time::Instant;

use anyhow::{Result, bail};

use crate::builds::Build;
use crate::parts::{self, Part, Tier};
use crate::run::Counts;
use crate::{e2e, python, redis, release, summary};

/// What the command line says.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Run the unit tests and a real failover, backup and restore, without optimisation. This is the default.
    #[arg(long, group = "tier")]
    core: bool,
    /// Run the lints and the rest of the quick tier. Like the next two, it installs missing Debian packages if it may.
    #[arg(long, group = "tier")]
    rest: bool,
    /// Run everything, not only the quick tier.
    #[arg(long, group = "tier")]
    full: bool,
    /// Run only what --full adds to the quick tier.
    #[arg(long, group = "tier")]
    extra: bool,
    /// Run only these parts; without one of the options above, those of the whole quick tier.
    #[arg(long, value_delimiter = ',', value_name = "PARTS")]
    only: Vec<Part>,
}

impl Options {
    fn tier(&self) -> Tier {
        match self {
            Options { full: true, .. } => Tier::Full,
            Options { extra: true, .. } => Tier::Extra,
            Options { rest: true, .. } => Tier::Rest,
            _ if self.core || self.only.is_empty() => Tier::Core,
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

    /// Prints the summary. Its last line has the counts.
    fn finish(self, started: Instant) -> ExitCode {
        let steps = self.0.into_inner().unwrap();
        summary::print();
        for Step { name, counts, seconds } in &steps {
            println!("{seconds:>7} s  {name}{}", if counts.failed > 0 { ": FAILED" } else { "" });
        }
        println!("{:>7} s  in all", started.elapsed().as_secs());
        let total = steps.iter().fold(Counts::default(), |sum, step| sum.plus(step.counts));
        println!("{}", total.line());
        if total.failed > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}

/// `cargo xtask check`: the quick tier without the parts that start the product.
pub fn check() -> Result<ExitCode> {
    use Part::*;
    test(&Options {
        only: vec![Format, Tidy, Python, Javascript, Workflows, Site, Clippy, Unit, Sim],
        ..Options::default()
    })
}

/// `cargo xtask test`.
pub fn test(options: &Options) -> Result<ExitCode> {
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

    let ((built, await_build), (installed, await_tools)) = (mpsc::channel(), mpsc::channel());
    let (steps, mut is_built) = (&tally, false);
    side_by_side(
        || {
            if tier == Tier::Rest || tier.is_long() {
                steps.prepare("Debian packages", e2e::install_tools);
            }
            let _ = installed.send(());
            steps.prepare("downloads", || download(options));
            is_built = await_build.recv().is_ok();
            if is_built {
                run(&[E2e]);
            }
        },
        move || {
            let needs_product =
                any(&[E2e, Diff, Storm, Upgrade, Packages, Containers, Lives, Suites]);
            if needs_product && !steps.prepare("build", || parts::build_product(tier)) {
                return;
            }
            let _ = built.send(());
            // On Linux this affects only the calling thread and the programs that it starts.
            if any(&[E2e]) {
                let _ = rustix::process::setpriority_process(None, 19);
            }
            run(&[Format, Tidy, Clippy]);
            let _ = await_tools.recv();
            run(&[Python, Javascript, Workflows, Site]);
            if any(&[Unit]) {
                steps.prepare("build of the unit tests", || parts::build_unit_tests(tier));
            }
            if any(&[Sim]) {
                steps.prepare("build of the simulator", || Build::Checked.program("sim"));
            }
            if any(&[Diff, Storm]) {
                steps.prepare("build of the workloads", || Build::Checked.program("workloads"));
            }
            if any(&[Upgrade]) {
                steps.prepare("build of the last release", release::binary);
            }
        },
    );
    if is_built {
        side_by_side(|| run(&[Upgrade, Containers, Packages]), || run(&[Unit, Sim, Diff, Storm]));
        run(&[Lives, Suites, Profiled]);
    }
    if !tier.is_long() && std::env::var("CI").is_ok_and(|value| value == "true" || value == "1") {
        tally.prepare("expected skips", summary::check_skips);
    }
    if tier == Tier::Core {
        println!(
            "\nThis was the core. CI also runs `cargo xtask test --rest`, and `--full` runs everything."
        );
    }
    Ok(tally.finish(started))
}

/// Fetches what the selected parts need into `target/`.
fn download(options: &Options) -> Result<()> {
    if options.selects(Part::Unit) {
        redis::directory();
    }
    if options.selects(Part::E2e) && python::is_available() {
        e2e::pytest_with_peers(options.tier())?;
    }
    Ok(())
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
    use super::{Counts, ExitCode, Instant, Tally};

    #[test]
    fn a_runner_that_dies_without_a_failed_test_fails_the_run() {
        let tally = Tally::default();
        tally.step("good", || Ok((Counts::one(true), true)));
        tally.step("crashed", || Ok((Counts::one(true), false)));
        assert_eq!(tally.finish(Instant::now()), ExitCode::FAILURE);
    }
}
