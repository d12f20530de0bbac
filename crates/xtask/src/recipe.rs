//! Builds the binary with fat LTO and profile-guided optimisation, trained on the benchmarks.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::{paths, run};

/// Code that these never run is optimised for size, so they cover all command families and persistence.
const TRAINING: [&str; 4] = ["peers", "survey", "aof", "durability"];

/// Returns the path of the optimised binary.
pub fn build() -> Result<PathBuf> {
    let about = String::from_utf8(Command::new("rustc").arg("-vV").output()?.stdout)?;
    let field = |name| {
        about.lines().find_map(|line| line.strip_prefix(name)).context("unexpected `rustc -vV`")
    };
    let (host, profdata) = (field("host: ")?, llvm_profdata(field("LLVM version: ")?)?);
    let home = paths::target().join("pgo");
    let (raw, merged) = (home.join("raw"), home.join("merged.profdata"));
    let binary = home.join(host).join("release/redoubt");
    // With `--target`, the flags do not reach build scripts.
    let compile = |flags: &[&str]| {
        run::must(
            run::cargo()
                .args(["build", "--release", "--locked", "--package", "redoubt", "--target", host])
                .env("CARGO_TARGET_DIR", &home)
                .env("CARGO_PROFILE_RELEASE_LTO", "fat")
                .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")),
        )
    };
    compile(&["-Cprofile-generate"])?;
    if raw.exists() {
        std::fs::remove_dir_all(&raw)?;
    }
    run::must(
        Command::new(std::env::current_exe()?)
            .args(["bench", "--quick", "--peer", "valkey-9.1"])
            .args(TRAINING)
            .env("REDOUBT_BIN", &binary)
            .env("LLVM_PROFILE_FILE", raw.join("%p.profraw"))
            .stdout(Stdio::null()),
    )?;
    run::must(Command::new(profdata).args(["merge", "--output"]).arg(&merged).arg(&raw))?;
    compile(&[&format!("-Cprofile-use={}", merged.display())])?;
    Ok(binary)
}

/// `$LLVM_PROFDATA`, or conda-forge's build for the compiler's LLVM version.
fn llvm_profdata(version: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("LLVM_PROFDATA") {
        return Ok(path.into());
    }
    let major = version.split('.').next().unwrap_or(version);
    let home = paths::target().join("tools").join(format!("llvm-{major}"));
    let program = home.join("bin/llvm-profdata");
    if !program.exists() {
        let mut create = Command::new("micromamba");
        create.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
        run::must(create.arg(home).arg(format!("llvm-tools={major}")))?;
    }
    Ok(program)
}
