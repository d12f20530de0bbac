//! `cargo xtask dist`: a tarball and a Debian package with the same stripped binary.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{e2e, paths, recipe, run};

/// The version of every crate in the workspace.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
const CARGO_DEB: &str = "cargo-deb@3.8.0";

/// What the packages take from the repository.
const FILES: &[&str] = &[
    "packaging/systemd",
    "packaging/config",
    "docs",
    "monitoring",
    "README.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "LICENSE-APACHE",
    "LICENSE-MIT",
];

/// What the command line says.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Package this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Build once, without a profile. The binary is slower.
    #[arg(long, conflicts_with = "binary")]
    pub no_pgo: bool,
    /// Where the packages go [default: target/dist].
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Compress less.
    #[arg(long)]
    pub fast: bool,
    /// Build only the tarball.
    #[arg(long)]
    pub no_deb: bool,
}

/// Builds the packages and returns their directory.
pub fn run(options: &Options) -> Result<PathBuf> {
    ensure!(
        options.no_deb || e2e::have("dpkg-shlibdeps"),
        "the Debian package needs dpkg-dev: install it, or pass --no-deb"
    );
    let binary = match &options.binary {
        Some(path) => path.canonicalize().with_context(|| path.display().to_string())?,
        None => recipe::build(&recipe::Options { no_pgo: options.no_pgo, ..Default::default() })?,
    };
    let out = options.out.clone().unwrap_or_else(|| paths::target().join("dist"));
    let out = std::path::absolute(out)?;
    fs::create_dir_all(&out)?;
    let work = paths::target().join("dist-work");
    let _ = fs::remove_dir_all(&work);
    let name = format!("redoubt-{VERSION}-{}-linux", std::env::consts::ARCH);
    stage(&binary, &work.join(&name))?;

    let mut packages = vec![format!("{name}.tar.gz")];
    run::must(
        Command::new("tar")
            .args(["--create", "--sort=name", "--owner=0", "--group=0", "--mode=u+w,go=rX"])
            .args(["-I", if options.fast { "gzip -1" } else { "gzip -9" }, "--file"])
            .arg(out.join(&packages[0]))
            .arg(&name)
            .current_dir(&work),
    )?;
    if !options.no_deb {
        fs::rename(work.join(&name), work.join("release"))?;
        packages.push(debian_package(&work, &out, options.fast)?);
    }
    let sums = File::create(out.join("SHA256SUMS"))?;
    run::must(Command::new("sha256sum").args(&packages).current_dir(&out).stdout(sums))?;
    fs::remove_dir_all(work)?;
    for package in packages {
        println!("{}", out.join(package).display());
    }
    Ok(out)
}

/// Lays out the tarball's files in `directory`.
fn stage(binary: &Path, directory: &Path) -> Result<()> {
    let (stripped, completions) = (directory.join("redoubt"), directory.join("completions"));
    fs::create_dir_all(&completions)?;
    run::must(Command::new("strip").arg("-o").arg(&stripped).arg(binary))?;
    for (shell, file) in [("bash", "redoubt.bash"), ("zsh", "_redoubt"), ("fish", "redoubt.fish")] {
        let script = File::create(completions.join(file))?;
        run::must(Command::new(&stripped).args(["completions", shell]).stdout(script))?;
    }
    let man = directory.join("man");
    fs::create_dir_all(&man)?;
    run::must(Command::new(&stripped).arg("man").arg(&man))?;
    run::must(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&man))?;
    run::must(Command::new("cp").arg("-R").args(FILES).arg(directory).current_dir(paths::root()))
}

/// Packages the files in `work/release`, and returns the package's file name.
fn debian_package(work: &Path, out: &Path, fast: bool) -> Result<String> {
    let home = paths::target().join("tools").join(CARGO_DEB);
    let cargo_deb = home.join("bin/cargo-deb");
    if !cargo_deb.exists() {
        run::must(unoptimised_install(&home).args([
            CARGO_DEB,
            "--no-default-features",
            "--features=gzip",
        ]))?;
    }
    let architecture = Command::new("dpkg").arg("--print-architecture").output()?.stdout;
    let name = format!("redoubt_{VERSION}-1_{}.deb", str::from_utf8(&architecture)?.trim());
    run::must(
        Command::new(cargo_deb)
            .args(["--package", "redoubt", "--locked", "--no-build", "--no-strip"])
            .args(["--compress-system", "--compress-type", if fast { "gz" } else { "xz" }])
            .args(fast.then_some("--fast"))
            .arg("--output")
            .arg(out.join(&name))
            .env("CARGO_TARGET_DIR", work)
            .current_dir(paths::root()),
    )?;
    Ok(name)
}

/// Installs the checked-out commit as a user without a checkout would. `None` outside a git repository.
pub fn install_from_git() -> Result<Option<PathBuf>> {
    let head = Command::new("git").args(["rev-parse", "HEAD"]).current_dir(paths::root()).output();
    let Some(head) = head.ok().filter(|head| head.status.success()) else { return Ok(None) };
    let home = paths::target().join("cargo-installed");
    // Cargo assumes that a git source never changes, and would reuse crates that it built from an earlier commit.
    let _ = std::fs::remove_dir_all(&home);
    run::must(
        unoptimised_install(&home)
            .args(["redoubt", "--git", &format!("file://{}", paths::root().display())])
            .args(["--rev", str::from_utf8(&head.stdout)?.trim(), "--target-dir"])
            .arg(home.join("build")),
    )?;
    Ok(Some(home.join("bin/redoubt")))
}

/// The cheapest `cargo install`, without the settings that this process has from `.cargo/config.toml`.
fn unoptimised_install(root: &Path) -> Command {
    let mut command = run::cargo();
    command.args(["install", "--quiet", "--locked", "--debug", "--root"]).arg(root);
    command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
    command.env("CARGO_INCREMENTAL", "0");
    command.env_remove("JEMALLOC_SYS_WITH_LG_QUANTUM");
    command
}
