//! Compiles most unit tests without optimisation, against the optimised libraries of the development build.
//!
//! A crate's unit tests are a second copy of the crate. Cargo has one setting for both copies, so this program wraps rustc.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

/// Set while this program is cargo's wrapper.
const IS_WRAPPER: &str = "XTASK_BUILDS_TESTS";

/// The packages whose tests compute for longer than optimising them takes, and `scripting`, whose nesting limits assume optimised stack frames.
const OPTIMISED: &[&str] =
    &["cluster", "membership", "persistence", "scripting", "sentinel", "structures"];

/// Makes this program the rustc wrapper of a cargo command. Later commands reuse what that command builds.
pub fn wrap(cargo: &mut Command) -> Result<&mut Command> {
    Ok(cargo.env("RUSTC_WRAPPER", std::env::current_exe()?).env(IS_WRAPPER, "1"))
}

/// If such a command has started this program, becomes rustc. Otherwise it does nothing.
pub fn wrap_rustc() -> Result<()> {
    if std::env::var_os(IS_WRAPPER).is_none() {
        return Ok(());
    }
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    let (rustc, args) = words.split_first().context("cargo has named no compiler")?;
    let added = added_flag(&std::env::var("CARGO_PKG_NAME").unwrap_or_default(), args);
    Err(Command::new(rustc).args(args).args(added).exec()).context("cannot run rustc")
}

fn added_flag(package: &str, args: &[OsString]) -> Option<&'static str> {
    (args.iter().any(|arg| arg == "--test") && !OPTIMISED.contains(&package))
        .then_some("-Copt-level=0")
}

#[cfg(test)]
mod tests {
    use super::added_flag;

    #[test]
    fn libraries_and_heavy_tests_stay_optimised() {
        assert_eq!(added_flag("node", &["--test".into()]), Some("-Copt-level=0"));
        assert_eq!(added_flag("node", &["--crate-type=lib".into()]), None);
        assert_eq!(added_flag("structures", &["--test".into()]), None);
    }
}
