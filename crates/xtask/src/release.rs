//! The binary of the last release, which the rolling-upgrade tests start from.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{paths, run};

/// The commit of the last release.
pub const COMMIT: &str = "0f0232c";

/// The variable that names a ready binary of that commit, which saves the build.
pub fn variable() -> String {
    format!("REDOUBT_RELEASE_BIN_{}", COMMIT.to_uppercase())
}

/// The binary, built once and kept under `target/`. `None` if the git history lacks the commit.
pub fn binary() -> Result<Option<PathBuf>> {
    if let Some(named) = std::env::var_os(variable()) {
        return Ok(Some(paths::root().join(named).canonicalize().context(variable())?));
    }
    let home = paths::target().join(format!("released-{COMMIT}"));
    let (binary, source) = (home.join("redoubt"), home.join("source"));
    if binary.exists() {
        return Ok(Some(binary));
    }
    if !run::succeeds(git().args(["cat-file", "-e", COMMIT])) {
        return Ok(None);
    }
    std::fs::create_dir_all(&source)?;
    run::must(git().args(["archive", "--output"]).arg(source.join("source.tar")).arg(COMMIT))?;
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
