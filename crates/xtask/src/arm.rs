//! `cargo xtask arm`: cross-builds for aarch64 Linux, and tests that build under emulation.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::run::{self, Counts};
use crate::{conda, debian, e2e, parts, paths, tidy};

const TARGET: &str = "aarch64-unknown-linux-gnu";
const COMPILER: &str = "aarch64-linux-gnu-gcc";
/// Where Debian's cross compiler has the C library.
const LIBRARIES: &str = "/usr/aarch64-linux-gnu";
/// A common server processor. The emulator's default has vector extensions that it runs slowly.
const PROCESSOR: &str = "neoverse-n1";
/// The version of Rust that is fetched if the installed one lacks the target.
const RUST: &str = "1.95.0";

/// Runs the unit tests of the crates with `unsafe`, and the end-to-end tests that mix Arm and x86 machines.
pub fn run() -> Result<(Counts, bool)> {
    ensure!(cfg!(target_arch = "x86_64"), "on Arm itself, run `cargo xtask test`");
    e2e::install(&[(COMPILER, "crossbuild-essential-arm64")])?;
    let qemu = debian::emulator()?.join("usr/bin/qemu-aarch64");
    let (toolchain, packages) = (toolchain()?, packages_with_unsafe()?);
    let cargo = |words: &[&str]| -> Result<Command> {
        let mut command = run::cargo();
        // The profile `checked` would leave a rebuilt standard library unoptimised, which is too slow under emulation.
        command.args(words).args([
            "--locked",
            "--profile=sim",
            "--features=os/sim",
            "--target",
            TARGET,
        ]);
        command.args(packages.iter().flat_map(|package| ["--package", package]));
        if let Some(bin) = &toolchain {
            let path = std::env::join_paths([bin.clone()].into_iter().chain(e2e::search_path()))?;
            command.arg("-Zbuild-std").env("RUSTC_BOOTSTRAP", "1").env("PATH", path);
            // `cargo run` names its own toolchain's libraries here, and the compiler takes its sysroot from the one that it loads.
            command.env_remove("LD_LIBRARY_PATH");
        }
        let setting =
            |name| format!("CARGO_TARGET_{}_{name}", TARGET.to_uppercase().replace('-', "_"));
        command.env(setting("LINKER"), COMPILER).env(setting("RUNNER"), &qemu);
        // Apart from the other builds, whose build scripts another compiler would make again.
        command
            .env("QEMU_LD_PREFIX", LIBRARIES)
            .env("QEMU_CPU", PROCESSOR)
            .env("CARGO_TARGET_DIR", home());
        Ok(command)
    };
    // With `--tests`, the program and the tests share one build of each library.
    run::must(&mut cargo(&["build", "--bins", "--tests"])?)?;
    // The program's own integration tests start it, which an emulated process cannot do.
    let words = ["test", "--quiet", "--no-fail-fast", "--lib", "--bins", "--test=allocator"];
    let (unit, is_unit_fine) = run::counted(&mut cargo(&words)?)?;
    ensure!(unit != Counts::default(), "no unit test ran");

    parts::build_product(parts::Tier::Full)?;
    let binary = home().join(TARGET).join("sim/redoubt");
    let (mixed, is_mixed_fine) = e2e::run_arm(&[
        &qemu,
        "-cpu".as_ref(),
        PROCESSOR.as_ref(),
        "-L".as_ref(),
        LIBRARIES.as_ref(),
        &binary,
    ])?;
    Ok((unit.plus(mixed), is_unit_fine && is_mixed_fine))
}

fn home() -> PathBuf {
    paths::target().join("arm")
}

/// `None` if the installed toolchain has the target. Otherwise the directory of one that has the standard library's sources.
fn toolchain() -> Result<Option<PathBuf>> {
    let asked =
        Command::new("rustc").args(["--print=target-libdir", "--target", TARGET]).output()?;
    if PathBuf::from(str::from_utf8(&asked.stdout)?.trim()).is_dir() {
        return Ok(None);
    }
    let prefix = paths::target().join("tools/rust-with-sources");
    conda::install_alone(&prefix, &["rust", "rust-std-x86_64-unknown-linux-gnu", "rust-src"], RUST)
        .with_context(|| format!("this needs `rustup target add {TARGET}`, or micromamba"))?;
    Ok(Some(prefix.join("bin")))
}

/// The packages whose sources have `unsafe`. The program is one of them.
fn packages_with_unsafe() -> Result<Vec<String>> {
    let mut names = Vec::new();
    for package in std::fs::read_dir(paths::root().join("crates"))? {
        let (package, mut files) = (package?, Vec::new());
        tidy::collect(&package.path(), "rs", &mut files)?;
        let texts = files.iter().map(|file| tidy::read(file)).collect::<Result<Vec<_>>>()?;
        let has_proof = |line: &str| line.trim_start().starts_with("// SAFETY:");
        if texts.iter().flat_map(|text| text.lines()).any(has_proof) {
            names.push(package.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_crates_with_unsafe_are_found() {
        assert_eq!(
            super::packages_with_unsafe().unwrap(),
            ["os", "redoubt", "scripting", "structures"]
        );
    }
}
