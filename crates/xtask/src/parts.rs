//! The parts of `cargo xtask test`, and what each of them runs in each tier.
//!
//! A test is in the quick tier unless it is marked: `@pytest.mark.full` in Python, `#[ignore = "full tier"]` in Rust.
//! The quick tier is the core and the rest; [`Build`] divides its unit tests, and `@pytest.mark.core` its end-to-end tests.

use std::process::Command;

use anyhow::{Result, bail};
use clap::ValueEnum;

use crate::builds::{self, Build};
use crate::run::{self, Counts, cargo};
use crate::{
    dist, docker, e2e, javascript, newer, paths, publish, python, recipe, redis, release, site,
    summary, tidy,
};

/// Newer servers for the differential test, and a filter on its grammar.
const NEWER_YARDSTICKS: &[(&str, Option<&str>)] =
    &[("redis-7.2", None), ("redis-7.4", None), ("redis-8.8", Some(" $h "))];

/// The servers that the commands added after Redis 7.4 are compared with.
const ADDITION_YARDSTICKS: [&str; 2] = ["redis-8.8", "valkey-9.1"];

/// How much runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// What anybody can run, on the unoptimised build: it needs no root, and changes nothing on the system.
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

    /// The builds whose unit tests it runs.
    fn builds(self) -> &'static [Build] {
        match self {
            Tier::Core => &[Build::Dev],
            Tier::Rest => &[Build::Checked],
            Tier::Quick | Tier::Extra | Tier::Full => &[Build::Dev, Build::Checked],
        }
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
    /// The suites of Celery, kombu, django-redis and redis-py, through failovers (full tier).
    Suites,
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
            Unit | E2e => true,
            Sim | Diff => tier != Tier::Core,
            Storm | Upgrade | Packages | Containers | Lives | Suites | Profiled => tier.is_long(),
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
            Python | E2e | Upgrade | Packages | Containers | Lives | Suites | Profiled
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
                let words = "clippy --workspace --locked --quiet --all-targets -- -D warnings";
                count([run::must(cargo().args(words.split(' ')))])
            }
            Unit => tier.builds().iter().try_fold((Counts::default(), true), |sum, build| {
                let (counts, succeeded) = unit_tests(tier, *build)?;
                Ok((sum.0.plus(counts), sum.1 && succeeded))
            }),
            Sim => simulate(tier),
            E2e => e2e::run_tier(tier),
            Diff => compare(tier),
            Storm => count([run::must(builds::workloads()?().args([
                "storm",
                "--seed=1",
                "--seconds=0",
            ]))]),
            Upgrade => match release::binary()? {
                Some(released) => e2e::run_upgrades(released),
                None => skip(&format!(
                    "needs the commit {} in the git history, or its binary in {}",
                    release::COMMIT,
                    release::variable()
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
            Suites => e2e::run_suites(),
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

/// Builds the binary under test, unless one was given. It checks more than a release build.
pub fn build_product(tier: Tier) -> Result<()> {
    if paths::given_binary().is_some() {
        return Ok(());
    }
    let build = match tier {
        Tier::Core => Build::Dev,
        Tier::Rest | Tier::Quick => Build::Checked,
        Tier::Extra | Tier::Full => Build::Optimised,
    };
    let built = build.program("redoubt")?;
    // A copy, because later builds may replace cargo's file while tests start it.
    let directory = paths::target().join("under-test");
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory)?;
    std::fs::copy(built, directory.join("redoubt"))?;
    paths::set_redoubt_binary(directory.join("redoubt"));
    Ok(())
}

/// Compiles what [`Part::Unit`] runs.
pub fn build_unit_tests(tier: Tier) -> Result<()> {
    tier.builds().iter().try_for_each(|build| run::must(build.unit_tests(false).arg("--no-run")))
}

fn unit_tests(tier: Tier, build: Build) -> Result<(Counts, bool)> {
    let is_nextest = run::succeeds(cargo().args(["nextest", "--version"]));
    let mut command = build.unit_tests(is_nextest);
    command.arg("--no-fail-fast");
    if is_nextest {
        command.args(["--retries", "0", "--status-level", "pass", "--hide-progress-bar"]);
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

fn simulate(tier: Tier) -> Result<(Counts, bool)> {
    let sim = Build::Checked.program("sim")?;
    // A number of seeds, not of seconds: what is checked must not depend on the machine's speed.
    let runs = match tier {
        Tier::Rest | Tier::Quick => {
            ["--seeds 20", "--data --seeds 4", "--cluster --seeds 4", "--moves --seeds 2"]
        }
        _ => ["--seeds 80", "--data --seeds 15", "--cluster --seeds 15", "--moves --seeds 8"],
    };
    let seeds = if tier.is_long() { [300, 100, 300, 100] } else { [6, 6, 2, 10] };
    let of_auto =
        ["--sync three --auto", "--sync two --auto", "--sync cluster --auto", "--availability"];
    let of_auto = of_auto.iter().zip(seeds).map(|(what, seeds)| format!("{what} --seeds {seeds}"));
    let runs = runs.map(String::from).into_iter().chain(of_auto);
    count(runs.map(|arguments| run::must(Command::new(&sim).args(arguments.split(' ')))))
}

fn compare(tier: Tier) -> Result<(Counts, bool)> {
    let (seeds, commands, newer_servers) = match tier {
        Tier::Rest | Tier::Quick => (1, 25_000, &[][..]),
        _ => (5, 100_000, NEWER_YARDSTICKS),
    };
    let random = |seed: u64, more: &str| format!("--seed={seed} --commands={commands} {more}");
    let mut runs: Vec<_> = (1..=seeds).map(|seed| (random(seed, ""), None)).collect();
    runs.extend(["--router", "--router-cluster"].map(|way| (random(1, way), None)));
    let rounds = |count: u64, more: &str| (format!("--seed=1 --failovers={count} {more}"), None);
    for shape in ["", "--shards=2"] {
        runs.extend([rounds(2 * seeds, &format!("--calm {shape}")), rounds(4 * seeds, shape)]);
    }
    runs.extend(tier.is_long().then(|| rounds(4 * seeds, "--shards=1")));
    if let Some(why) = newer::missing() {
        summary::skip("diff against newer servers", why);
    } else {
        let beside = |server: &str, more: &str| random(1, &format!("--a={server} {more}"));
        runs.extend(newer_servers.iter().map(|&(server, only)| (beside(server, ""), only)));
        runs.extend(ADDITION_YARDSTICKS.map(|server| (beside(server, "--additions"), None)));
    }
    let workloads = builds::workloads()?;
    count(runs.iter().map(|(words, only)| {
        let only = only.map(|only| format!("--only={only}"));
        run::must(workloads().arg("diff").args(words.split_whitespace()).args(only))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_core_and_the_rest_run_each_part_of_the_quick_tier_once() {
        for part in
            Part::value_variants().iter().filter(|part| ![Part::E2e, Part::Unit].contains(part))
        {
            let [core, rest, quick] =
                [Tier::Core, Tier::Rest, Tier::Quick].map(|tier| u8::from(part.is_in(tier)));
            assert_eq!(core + rest, quick, "{part:?}");
        }
        assert!([Tier::Core.builds(), Tier::Rest.builds()].concat() == Tier::Quick.builds());
    }
}
