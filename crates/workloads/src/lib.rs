//! The commands of `cargo xtask` that put load on servers: the benchmarks, the differential test and the storm.
//!
//! They need an optimised build, so they are apart from `xtask`, which the README's test command compiles.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // Processes, sockets, files and clocks are its business.

mod bench;
mod diff;
mod machines;
mod server;
mod storm;
mod wire;

use std::process::ExitCode;

use clap::Parser;
use xtask::{conda, docker, e2e, newer, paths, recipe, run, tidy};

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Measures beside Redis and Valkey: commands, applications, memory, stalls, failover.
    Bench(bench::Options),
    /// Compares replies with redis-server over random commands.
    Diff(diff::Options),
    /// Saves, rewrites, syncs, crashes and failovers at random under load: nothing may be lost, differ or hang.
    Storm(storm::Options),
    /// Runs the loads from which `build` takes its profile.
    Train,
}

/// Runs what the command line says.
pub fn run_task() -> anyhow::Result<ExitCode> {
    recipe::wrap_rustc()?;
    match Task::parse() {
        Task::Bench(options) => bench::run(&options)?,
        Task::Diff(options) => _ = diff::run(&options)?,
        Task::Storm(options) => storm::run(&options)?,
        Task::Train => bench::training::run()?,
    }
    Ok(ExitCode::SUCCESS)
}
