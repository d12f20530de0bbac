//! The parts of `cargo xtask test`, and what each of them runs in each tier.
//!
//! A test is in the quick tier unless it is marked: `@pytest.mark.full` in Python, `#[ignore = "full tier"]` in Rust.
//! The quick tier is the core and the rest; `tests/e2e/core.txt` and `@pytest.mark.core` divide its end-to-end tests.

use std::process::Command;

use anyhow::{Result, bail};
use clap::ValueEnum;

use crate::run::{self, Counts, cargo};
use crate::{
    diff, dist, docker, e2e, javascript, newer, paths, publish, python, recipe, redis, release,
    site, storm, summary, test_build, tidy,
};

/// Newer servers for the differential test, and a filter on its grammar.
const NEWER_YARDSTICKS: &[(&str, Option<&str>)] =
    &[("redis-7.2", None), ("redis-7.4", None), ("redis-8.8", Some(" $h "))];

/// The servers that the commands added after Redis 7.4 are compared with.
const ADDITION_YARDSTICKS: [&str; 2] = ["redis-8.8", "valkey-9.1"];

/// How much runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// What anybody can run: it needs no root, and changes nothing on the system.
    Core,
    /// What `Quick` adds to `Core`.
    Rest,
    /// What CI runs, in those two steps.
    Quick,
    /// What `Full` adds to `Quick`.
    Extra,
    /// Everything.
    Full,
}

impl Tier {
    /// Whether it has the tests that are marked for the full tier.
    pub fn is_long(self) -> bool {
        matches!(self, Tier::Extra | Tier::Full)
    }
}

/// What `--only` can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// rustfmt.
    Format,
    /// What no compiler checks about the files themselves.
    Tidy,
    /// ruff and mypy.
    Python,
    /// ESLint and the TypeScript checker.
    Javascript,
    /// actionlint.
    Workflows,
    /// The site: its table of contents and its links.
    Site,
    /// clippy, with warnings denied.
    Clippy,
    /// The Rust tests, including the loom models.
    Unit,
    /// Seeds of the simulator.
    Sim,
    /// The end-to-end tests.
    E2e,
    /// Replies to random commands, compared with those of real servers.
    Diff,
    /// Random faults under load (full tier).
    Storm,
    /// Rolling upgrades from the last release (full tier).
    Upgrade,
    /// The tarball, the Debian package and `cargo install --git`, outside the checkout (full tier).
    Packages,
    /// The image and the examples, with a Docker engine (full tier).
    Containers,
    /// Long lives of groups under random faults (full tier).
    Lives,
    /// The image's profile-guided build, and the quick end-to-end tests on it (full tier).
    Profiled,
}

impl Part {
    /// As on the command line.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Whether it has anything to run in this tier.
    pub fn is_in(self, tier: Tier) -> bool {
        use Part::*;
        match self {
            Format | Tidy | Python | Javascript | Workflows | Site | Clippy => {
                !matches!(tier, Tier::Core | Tier::Extra)
            }
            Unit | Sim => tier != Tier::Rest,
            E2e => true,
            Diff => tier != Tier::Core,
            Storm | Upgrade | Packages | Containers | Lives | Profiled => tier.is_long(),
        }
    }

    /// Runs it; false when a program exited with an error.
    pub fn run(self, tier: Tier) -> Result<(Counts, bool)> {
        use Part::*;
        let skip = |why: &str| {
            summary::skip(&self.name(), why);
            Ok((Counts::default(), true))
        };
        match self {
            Python | E2e | Upgrade | Packages | Containers | Lives | Profiled
                if !python::is_available() =>
            {
                skip("needs python3 with its venv module")
            }
            Diff if !e2e::have("redis-server") => {
                skip("needs redis-server, which is not installed")
            }
            Format => count([run::must(cargo().args(["fmt", "--all", "--check"]))]),
            Tidy => count([tidy::run()]),
            Python => count([python::lint()]),
            Javascript if !e2e::have("npm") => skip("needs npm, which is not installed"),
            Javascript => count([javascript::lint()]),
            Workflows | Site if !e2e::have("micromamba") => {
                skip("needs micromamba, which is not installed")
            }
            Workflows => count([publish::lint_workflows()]),
            Site => count([site::build()]),
            Clippy => {
                let flags = ["--quiet", "--all-targets", "--", "-D", "warnings"];
                count([run::must(workspace(&["clippy"]).args(flags))])
            }
            Unit => unit_tests(tier),
            Sim => simulate(tier),
            E2e => e2e::run_tier(tier),
            Diff => compare(tier),
            Storm => {
                count([storm::run(&storm::Options { seed: Some(1), seconds: 0, mixed: false })])
            }
            Upgrade => match release::binaries()? {
                Some(released) => e2e::run_upgrades(released),
                None => skip(&format!(
                    "needs the commits {} in the git history, or their binaries in {}",
                    release::COMMITS.join(" and "),
                    release::COMMITS.map(release::variable).join(" and ")
                )),
            },
            Packages if !e2e::have("dpkg-shlibdeps") => skip("needs Debian's dpkg-dev"),
            Packages => {
                let binary = Some(paths::redoubt_binary());
                let out = Some(paths::target().join("dist-under-test"));
                let packages =
                    dist::run(&dist::Options { binary, out, fast: true, ..Default::default() })?;
                e2e::run_packages(&packages, dist::install_from_git()?.as_deref())
            }
            Containers => match docker::run()? {
                docker::Outcome::Ran(counts, succeeded) => Ok((counts, succeeded)),
                docker::Outcome::Skipped(why) => skip(&why),
            },
            Lives => e2e::run_lives(),
            Profiled => {
                let options = recipe::Options { is_static: true, ..Default::default() };
                e2e::run_on(&recipe::build(&options)?)
            }
        }
    }
}

/// Counts checks that each pass or fail as a whole.
fn count<T>(results: impl IntoIterator<Item = Result<T>>) -> Result<(Counts, bool)> {
    let passed =
        |result: Result<T>| result.inspect_err(|error| println!("error: {error:#}")).is_ok();
    Ok((
        results.into_iter().map(passed).map(Counts::one).fold(Counts::default(), Counts::plus),
        true,
    ))
}

/// A cargo command on the whole workspace. For one package, features would differ and dependencies be built again.
fn workspace(subcommand: &[&str]) -> Command {
    let mut command = cargo();
    command.args(subcommand).args(["--workspace", "--locked"]);
    command
}

/// Makes the development build the binary under test, unless one was given. It checks more than a release build.
pub fn build_product() -> Result<()> {
    if paths::given_binary().is_some() {
        return Ok(());
    }
    run::must(workspace(&["build"]).args(["--bin", "redoubt"]))?;
    // A copy, because later builds may replace cargo's file while tests start it.
    let directory = paths::target().join("under-test");
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory)?;
    std::fs::copy(paths::target().join("debug/redoubt"), directory.join("redoubt"))?;
    paths::set_redoubt_binary(directory.join("redoubt"));
    Ok(())
}

/// Compiles what [`Part::Unit`] runs.
pub fn build_unit_tests() -> Result<()> {
    run::must(test_build::wrap(&mut workspace(&["test"]))?.args(["--tests", "--no-run", "--quiet"]))
}

fn unit_tests(tier: Tier) -> Result<(Counts, bool)> {
    let mut command;
    if run::succeeds(cargo().args(["nextest", "--version"])) {
        command = workspace(&["nextest", "run", "--tests", "--no-fail-fast", "--retries", "0"]);
        command.args(["--status-level", "pass", "--hide-progress-bar"]);
    } else {
        command = workspace(&["test", "--tests", "--no-fail-fast", "--quiet"]);
    }
    match tier {
        Tier::Core | Tier::Rest | Tier::Quick => &mut command,
        Tier::Extra => command.args(["--", "--ignored"]),
        Tier::Full => command.args(["--", "--include-ignored"]),
    };
    match redis::directory() {
        None => summary::skip(
            "the unit tests of cli, cluster and persistence that start real Redis",
            "needs Redis, or apt-get or micromamba to fetch it",
        ),
        Some(_) => redis::provide(command.env("REDOUBT_REQUIRE_REDIS", "1"))?,
    }
    let (counts, succeeded) = run::counted(&mut command)?;
    if counts == Counts::default() {
        bail!("no unit test ran");
    }
    Ok((counts, succeeded))
}

/// Compiles what [`Part::Sim`] runs.
pub fn build_simulator() -> Result<()> {
    run::must(workspace(&["build"]).args(["--quiet", "--bin", "sim"]))
}

fn simulate(tier: Tier) -> Result<(Counts, bool)> {
    build_simulator()?;
    // A number of seeds, not of seconds: what is checked must not depend on the machine's speed.
    let runs = match tier {
        Tier::Core | Tier::Quick => {
            ["--seeds 20", "--data --seeds 4", "--cluster --seeds 4", "--moves --seeds 2"]
        }
        _ => ["--seeds 80", "--data --seeds 15", "--cluster --seeds 15", "--moves --seeds 8"],
    };
    let sim = paths::target().join("debug/sim");
    count(runs.map(|arguments| run::must(Command::new(&sim).args(arguments.split(' ')))))
}

fn compare(tier: Tier) -> Result<(Counts, bool)> {
    let (seeds, commands, newer_servers) = match tier {
        Tier::Rest | Tier::Quick => (1, 25_000, &[][..]),
        _ => (5, 100_000, NEWER_YARDSTICKS),
    };
    let seeded = |server, seed, only| diff::Options::seeded(server, seed, commands, only);
    let mut runs: Vec<_> = (1..=seeds).map(|seed| seeded("redis-server", seed, None)).collect();
    runs.push(seeded("redis-server", 1, None).through_router());
    runs.push(seeded("redis-server", 1, None).through_cluster());
    let rounds = |count, shards| seeded("redis-server", 1, None).across_failovers(count, shards);
    for shards in [None, Some(2)] {
        runs.extend([rounds(2 * seeds, shards).calm(), rounds(4 * seeds, shards)]);
    }
    runs.extend(tier.is_long().then(|| rounds(4 * seeds, Some(1))));
    if let Some(why) = newer::missing() {
        summary::skip("diff against newer servers", why);
    } else {
        runs.extend(newer_servers.iter().map(|&(server, only)| seeded(server, 1, only)));
        runs.extend(
            ADDITION_YARDSTICKS.map(|server| diff::Options::additions(server, 1, commands)),
        );
    }
    count(runs.iter().map(diff::run))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_core_and_the_rest_run_each_part_of_the_quick_tier_once() {
        for part in Part::value_variants().iter().filter(|part| **part != Part::E2e) {
            let [core, rest, quick] =
                [Tier::Core, Tier::Rest, Tier::Quick].map(|tier| u8::from(part.is_in(tier)));
            assert_eq!(core + rest, quick, "{part:?}");
        }
    }
}
