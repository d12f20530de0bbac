//! `cargo xtask sim`: the simulator with any arguments of its own.

use anyhow::Result;

use crate::run;

/// What is handed on.
#[derive(clap::Args)]
pub struct Options {
    /// Arguments of the simulator; `--cluster` for the cluster's world.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// Runs the simulator as it is measured: optimised.
pub fn run(options: &Options) -> Result<()> {
    let mut command = run::cargo();
    // Threads of simulated data nodes end by unwinding, which a release build does not have.
    let profile = if options.words.iter().any(|word| word == "--data") { "dev" } else { "release" };
    command.args(["run", "--profile", profile, "--locked", "--package", "sim", "--"]);
    run::must(command.args(&options.words))
}
