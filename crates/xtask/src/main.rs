//! `cargo xtask`: the project's own checks, tests and measurements, so that CI runs nothing that a person cannot run.
//!
//! This tool drives other programs; it knows nothing of the server's insides.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // Processes, sockets, files and clocks are its business.

mod bench;
mod check;
mod conda;
mod diff;
mod dist;
mod docker;
mod e2e;
mod fuzz;
mod javascript;
mod machines;
mod newer;
mod parts;
mod paths;
mod publish;
mod python;
mod recipe;
mod redis;
mod release;
mod run;
mod server;
mod sim;
mod site;
mod storm;
mod summary;
mod test_build;
mod tidy;
mod wire;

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
    /// Unit tests, the simulator and the end-to-end core, without root; with --full, everything.
    Test(check::Options),
    /// What no compiler checks about the files themselves.
    Tidy,
    /// Seeds of the simulator: `sim [--cluster] [--seeds N] [--seconds N] [--seed S [--log]]`.
    Sim(sim::Options),
    /// Builds the profile-guided binary that the packages and the image contain.
    Build(recipe::Options),
    /// Runs the loads from which `build` takes its profile.
    #[command(hide = true)]
    Train,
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
    Bench(bench::Options),
    /// Compares replies with redis-server over random commands.
    Diff(diff::Options),
    /// Saves, rewrites, syncs, crashes and failovers at random under load: nothing may be lost, differ or hang.
    Storm(storm::Options),
    /// Runs the end-to-end tests; `e2e docker`: the image and the examples with a Docker engine.
    E2e(e2e::Options),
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

fn run_task() -> anyhow::Result<ExitCode> {
    recipe::wrap_rustc()?;
    test_build::wrap_rustc()?;
    let outcome = match Arguments::parse().task {
        Task::Check => return check::check(),
        Task::Test(options) => return check::test(&options),
        Task::Tidy => tidy::run(),
        Task::Sim(options) => sim::run(&options),
        Task::Build(options) => recipe::build(&options).map(drop),
        Task::Train => bench::training::run(),
        Task::Dist(options) => dist::run(&options).map(drop),
        Task::Site => site::build(),
        Task::Release(step) => publish::run(&step),
        Task::Fuzz(options) => fuzz::run(&options),
        Task::Bench(options) => bench::run(&options),
        Task::Diff(options) => diff::run(&options).map(drop),
        Task::Storm(options) => storm::run(&options),
        Task::E2e(options) if options.is_docker() => docker::run().and_then(closing_docker),
        Task::E2e(options) if options.is_dockerfile() => {
            docker::run_dockerfile().and_then(closing_docker)
        }
        Task::E2e(options) => e2e::run(&options).and_then(closing),
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

fn main() -> ExitCode {
    match run_task() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
