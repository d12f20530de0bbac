//! The builds that tests run on, and the programs that come from them.
//!
//! Every selection of packages here includes the product with `os/sim`. All then resolve the same features, which `tidy` checks,
//! so a profile compiles each library once.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::{paths, run};

/// The packages that the README's commands leave out. Their tests compute for minutes without optimisation, or they measure.
const OPTIMISED_ONLY: [&str; 3] = ["membership", "sim", "workloads"];

/// A profile of `Cargo.toml`. All have debug assertions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// Unoptimised: what `cargo redoubt` runs.
    Dev,
    /// Optimised where code runs for each request or byte.
    Checked,
    /// Optimised throughout. The full tier runs dozens of machines at once, whose unoptimised polling would starve them all.
    Optimised,
}

impl Build {
    fn profile(self) -> &'static str {
        match self {
            Build::Dev => "dev",
            Build::Checked => "checked",
            Build::Optimised => "sim",
        }
    }

    /// A cargo command on the packages whose unit tests run in this build.
    fn cargo(self, subcommand: &[&str], profile_flag: &str) -> Command {
        let mut command = run::cargo();
        command.args(subcommand).args(["--locked", profile_flag, self.profile()]);
        let (selection, each) = match self {
            Build::Dev => ("--workspace", "--exclude"),
            Build::Checked | Build::Optimised => ("--package=redoubt", "--package"),
        };
        command.args([selection, "--features=os/sim"]);
        command.args(OPTIMISED_ONLY.iter().flat_map(|package| [each, package]));
        command
    }

    /// `cargo test` or `cargo nextest run`, with this build's unit tests.
    pub fn unit_tests(self, is_nextest: bool) -> Command {
        let mut command = match is_nextest {
            true => self.cargo(&["nextest", "run"], "--cargo-profile"),
            false => self.cargo(&["test", "--quiet"], "--profile"),
        };
        // The product has no library, so its tests run only once.
        command.arg(if self == Build::Dev { "--tests" } else { "--lib" });
        command
    }

    /// Compiles one of the workspace's programs.
    pub fn program(self, name: &str) -> Result<PathBuf> {
        run::must(self.cargo(&["build"], "--profile").args(["--bin", name]))?;
        let directory = if self == Build::Dev { "debug" } else { self.profile() };
        Ok(paths::target().join(directory).join(name))
    }
}

/// The program with the benchmarks, the differential test and the storm. It tests the same binary as this one.
pub fn workloads() -> Result<impl Fn() -> Command> {
    let program = Build::Checked.program("workloads")?;
    Ok(move || {
        let mut command = Command::new(&program);
        command.envs(paths::given_binary().map(|binary| ("REDOUBT_BIN", binary)));
        command
    })
}

/// Runs the simulator as it is measured: optimised throughout.
pub fn simulate(words: &[String]) -> Result<()> {
    let mut command = run::cargo();
    command.args(["run", "--profile", "sim", "--locked", "--package", "sim", "--"]);
    run::must(command.args(words))
}
