//! The binaries of the releases, which the rolling-upgrade tests start from.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{paths, run};

/// The released commits, oldest first.
pub const COMMITS: [&str; 6] = ["2eb4707", "65ccdb6", "e4ff18d", "d7ef6f0", "055e45c", "0f0232c"];

/// The variable that names a ready binary of this commit, which saves the build.
pub fn variable(commit: &str) -> String {
    format!("REDOUBT_RELEASE_BIN_{}", commit.to_uppercase())
}

/// Each release's variable and binary. `None` if the git history lacks a commit.
pub fn binaries() -> Result<Option<Vec<(String, PathBuf)>>> {
    let named = |commit| Ok(binary(commit)?.map(|path| (variable(commit), path)));
    COMMITS.into_iter().map(named).collect()
}

/// The binary, built once and kept under `target/`.
fn binary(commit: &str) -> Result<Option<PathBuf>> {
    if let Some(named) = std::env::var_os(variable(commit)) {
        return Ok(Some(paths::root().join(named).canonicalize().context(variable(commit))?));
    }
    let home = paths::target().join(format!("released-{commit}"));
    let (binary, source) = (home.join("redoubt"), home.join("source"));
    if binary.exists() {
        return Ok(Some(binary));
    }
    if !run::succeeds(git().args(["cat-file", "-e", commit])) {
        return Ok(None);
    }
    std::fs::create_dir_all(&source)?;
    run::must(git().args(["archive", "--output"]).arg(source.join("source.tar")).arg(commit))?;
    run::must(Command::new("tar").args(["-xf", "source.tar"]).current_dir(&source))?;
    // The cheapest build: these tests move little data.
    run::must(
        run::cargo()
            .args([
                "build",
                "--quiet",
                "--locked",
                "--package",
                "redoubt",
                "--target-dir",
                "target",
            ])
            .env("CARGO_PROFILE_DEV_OPT_LEVEL", "0")
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env("CARGO_INCREMENTAL", "0")
            .current_dir(&source),
    )?;
    std::fs::rename(source.join("target/debug/redoubt"), &binary)?;
    std::fs::remove_dir_all(source)?;
    Ok(Some(binary))
}

fn git() -> Command {
    let mut command = Command::new("git");
    command.current_dir(paths::root());
    command
}
