//! `cargo xtask`: the project's own checks, tests and measurements, so that CI runs nothing that a person cannot run.
//!
//! This tool drives other programs; it knows nothing of the server's insides. The commands that put load on servers are in `workloads`.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // Processes, sockets, files and clocks are its business.

mod arm;
mod builds;
mod check;
pub mod conda;
mod debian;
mod dist;
pub mod docker;
pub mod e2e;
mod fuzz;
mod guest;
mod javascript;
pub mod newer;
mod parts;
pub mod paths;
mod publish;
mod python;
pub mod recipe;
mod redis;
mod release;
pub mod run;
mod site;
mod summary;
pub mod tidy;

use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks, tests and measurements of Redoubt")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Lints, unit tests and the simulator: the quick tier without the parts that start the product.
    Check,
    /// Unit tests, and a failover, backup and restore, without root; with --full, everything.
    Test(check::Options),
    /// What no compiler checks about the files themselves.
    Tidy,
    /// Seeds of the simulator: `sim [--cluster] [--seeds N] [--seconds N] [--seed S [--log]]`.
    Sim(HandedOn),
    /// Builds the profile-guided binary that the packages and the image contain.
    Build(recipe::Options),
    /// Builds the tarball and the Debian package in target/dist.
    Dist(dist::Options),
    /// Builds the manual as a searchable site in target/site. It needs micromamba.
    Site,
    /// The other steps of a release: the version check, the chart, the images and the draft.
    #[command(subcommand)]
    Release(publish::Step),
    /// Runs the fuzz targets.
    Fuzz(fuzz::Options),
    /// Measures beside Redis and Valkey: commands, applications, memory, stalls, failover.
    Bench(HandedOn),
    /// Compares replies with redis-server over random commands.
    Diff(HandedOn),
    /// Saves, rewrites, syncs, crashes and failovers at random under load: nothing may be lost, differ or hang.
    Storm(HandedOn),
    /// Runs the end-to-end tests; `e2e docker`: the image and the examples with a Docker engine.
    E2e(e2e::Options),
    /// Tests the Debian package and the Helm chart in emulated machines. It needs root, Debian and micromamba.
    Guest(guest::Options),
    /// Cross-builds for Arm, and tests that build under emulation. It needs root and Debian.
    Arm,
}

/// The arguments of another program, `--help` included.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct HandedOn {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl HandedOn {
    /// Becomes `workloads`.
    fn drive(&self, task: &str) -> anyhow::Result<()> {
        Err(builds::workloads()?().arg(task).args(&self.words).exec().into())
    }
}

/// Prints the closing line; an error when something failed.
fn closing((counts, fine): (run::Counts, bool)) -> anyhow::Result<()> {
    summary::print();
    println!("{}", counts.line());
    anyhow::ensure!(fine && counts.failed == 0, "tests failed");
    Ok(())
}

fn closing_docker(outcome: docker::Outcome) -> anyhow::Result<()> {
    match outcome {
        docker::Outcome::Ran(counts, fine) => closing((counts, fine)),
        docker::Outcome::Skipped(why) => {
            println!("SKIPPED: containers: {why}");
            Ok(())
        }
    }
}

/// Runs what the command line says.
pub fn run_task() -> anyhow::Result<ExitCode> {
    recipe::wrap_rustc()?;
    let outcome = match Arguments::parse().task {
        Task::Check => return check::check(),
        Task::Test(options) => return check::test(&options),
        Task::Tidy => tidy::run(),
        Task::Sim(options) => builds::simulate(&options.words),
        Task::Build(options) => recipe::build(&options).map(drop),
        Task::Dist(options) => dist::run(&options).map(drop),
        Task::Site => site::build(),
        Task::Release(step) => publish::run(&step),
        Task::Fuzz(options) => fuzz::run(&options),
        Task::Bench(options) => options.drive("bench"),
        Task::Diff(options) => options.drive("diff"),
        Task::Storm(options) => options.drive("storm"),
        Task::E2e(options) if options.is_docker() => docker::run().and_then(closing_docker),
        Task::E2e(options) if options.is_dockerfile() => {
            docker::run_dockerfile().and_then(closing_docker)
        }
        Task::E2e(options) => e2e::run(&options).and_then(closing),
        Task::Guest(options) => guest::run(&options).and_then(closing),
        Task::Arm => arm::run().and_then(closing),
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Prints the error, if there is one.
pub fn exit_code(outcome: anyhow::Result<ExitCode>) -> ExitCode {
    match outcome {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
