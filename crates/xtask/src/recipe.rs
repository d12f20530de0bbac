//! `cargo xtask build`: the one recipe for the binary in the tarball, the Debian package and the image.
//!
//! It builds an instrumented binary, trains it, and builds again with the profile and fat LTO. Only the workspace's crates are
//! instrumented, so the dependencies are compiled once. To give those crates their flags, this program is their rustc wrapper.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::{builds, conda, e2e, paths, run};

/// Set while this program is cargo's wrapper: the flags for every crate of the workspace, and those for the binary alone.
const CRATE_FLAGS: &str = "XTASK_CRATE_FLAGS";
const BINARY_FLAGS: &str = "XTASK_BINARY_FLAGS";
const SEPARATOR: &str = "\x1f";

/// What the command line says.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Build once, without a profile. The binary is slower.
    #[arg(long)]
    pub no_pgo: bool,
    /// Link statically, as for the image.
    #[arg(long = "static")]
    pub is_static: bool,
    /// Where the binary goes [default: target/product/redoubt].
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// Builds the binary and returns its path.
pub fn build(options: &Options) -> Result<PathBuf> {
    let home = paths::target().join("product");
    let out = std::path::absolute(options.out.clone().unwrap_or_else(|| home.join("redoubt")))?;
    std::fs::create_dir_all(out.parent().context("--out names no file")?)?;
    ensure!(!out.is_dir(), "{} is a directory; --out takes a file name", out.display());
    let linking = options.is_static.then_some("-Ctarget-feature=+crt-static");
    let compile = |for_crates: &[&str], for_binary: &[&str]| {
        compile(&home, for_crates, &[for_binary, linking.as_slice()].concat())
    };
    let binary = if options.no_pgo {
        compile(&[], &[])?
    } else {
        let hint = "a profile-guided build needs it (--no-pgo does not)";
        ensure!(e2e::have("openssl"), "openssl is not installed: {hint}");
        let profdata = llvm_profdata().with_context(|| format!("no llvm-profdata: {hint}"))?;
        // The counters are in place before linking, so the link-time optimizer may do the least.
        let unoptimized = ["-Copt-level=0", "-Cdebug-assertions=off"];
        let profile = train(&compile(&["-Cprofile-generate"], &unoptimized)?, &home, &profdata)?;
        // For the same reason, the counters of the binary's own functions do not fit.
        let optimized = ["-Clto=fat", "-Cllvm-args=-no-pgo-warn-mismatch"];
        compile(&[&format!("-Cprofile-use={}", profile.display())], &optimized)?
    };
    // A server may still run the old file.
    let _ = std::fs::remove_file(&out);
    std::fs::copy(binary, &out).with_context(|| format!("cannot write {}", out.display()))?;
    println!("{}", out.display());
    Ok(out)
}

fn compile(home: &Path, for_crates: &[&str], for_binary: &[&str]) -> Result<PathBuf> {
    let wrapper = std::env::current_exe()?;
    let cargo = |words: &[&str]| {
        run::must(
            run::cargo()
                .args(words)
                .args(["--release", "--locked"])
                .env("CARGO_TARGET_DIR", home)
                .env("RUSTC_WORKSPACE_WRAPPER", &wrapper)
                .env(CRATE_FLAGS, for_crates.join(SEPARATOR))
                .env(BINARY_FLAGS, for_binary.join(SEPARATOR)),
        )
    };
    // Cargo does not see the wrapper's flags, and would keep what was built with others.
    if home.join("release").exists() {
        cargo(&["clean", "--workspace"])?;
    }
    cargo(&["build", "--package", "redoubt"])?;
    Ok(home.join("release/redoubt"))
}

/// If cargo has started this program as its wrapper, becomes rustc. Otherwise it does nothing.
pub fn wrap_rustc() -> Result<()> {
    let (Ok(for_crates), Ok(for_binary)) =
        (std::env::var(CRATE_FLAGS), std::env::var(BINARY_FLAGS))
    else {
        return Ok(());
    };
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    let (rustc, args) = words.split_first().context("cargo has named no compiler")?;
    let added = added_flags(args, &for_crates, &for_binary);
    Err(Command::new(rustc).args(args).args(added).exec()).context("cannot run rustc")
}

/// Build scripts and cargo's questions about the compiler get no flags.
fn added_flags<'a>(args: &[OsString], for_crates: &'a str, for_binary: &'a str) -> Vec<&'a str> {
    let value = |name: &str| args.iter().skip_while(|arg| *arg != name).nth(1)?.to_str();
    let lists = match (value("--crate-name"), value("--crate-type")) {
        (None | Some("___" | "build_script_build"), _) => [""; 2],
        (_, Some("bin")) => [for_crates, for_binary],
        _ => [for_crates, ""],
    };
    lists.iter().flat_map(|list| list.split(SEPARATOR)).filter(|flag| !flag.is_empty()).collect()
}

/// Runs the training loads, and returns the profile.
fn train(instrumented: &Path, home: &Path, profdata: &Path) -> Result<PathBuf> {
    let (raw, merged) = (home.join("raw"), home.join("merged.profdata"));
    if raw.exists() {
        std::fs::remove_dir_all(&raw)?;
    }
    run::must(
        builds::workloads()?()
            .arg("train")
            .env("REDOUBT_BIN", instrumented)
            .env("LLVM_PROFILE_FILE", raw.join("%m.profraw"))
            .stdin(Stdio::null()),
    )?;
    run::must(Command::new(profdata).args(["merge", "--output"]).arg(&merged).arg(&raw))?;
    Ok(merged)
}

/// `$LLVM_PROFDATA`, or one for the compiler's LLVM version: the toolchain's, or conda-forge's.
fn llvm_profdata() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("LLVM_PROFDATA") {
        ensure!(run::succeeds(Command::new(&path).arg("--help")), "$LLVM_PROFDATA does not run");
        return Ok(path.into());
    }
    let rustc = |words: &[&str]| -> Result<String> {
        Ok(String::from_utf8(Command::new("rustc").args(words).output()?.stdout)?)
    };
    let libraries = PathBuf::from(rustc(&["--print", "target-libdir"])?.trim());
    let of_toolchain = libraries.with_file_name("bin").join("llvm-profdata");
    if of_toolchain.exists() {
        return Ok(of_toolchain);
    }
    if !e2e::have("micromamba") {
        run::must(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
        return Ok(of_toolchain);
    }
    let about = rustc(&["-vV"])?;
    let version = about.lines().find_map(|line| line.strip_prefix("LLVM version: "));
    let major = version.and_then(|it| it.split('.').next()).context("unexpected `rustc -vV`")?;
    let home = paths::target().join("tools/llvm");
    conda::install(&home, "llvm-tools", major)?;
    Ok(home.join("bin/llvm-profdata"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_products_crates_get_flags() {
        for (line, flags) in [
            ("-vV", ""),
            ("- --crate-name ___ --print=file-names --crate-type bin", ""),
            ("--crate-name build_script_build --crate-type bin", ""),
            ("--crate-name node --crate-type lib", "-a -b"),
            ("--crate-name redoubt --crate-type bin", "-a -b -c"),
        ] {
            let args: Vec<OsString> = line.split(' ').map(Into::into).collect();
            assert_eq!(added_flags(&args, "-a\x1f-b", "-c").join(" "), flags, "{line}");
        }
    }
}
