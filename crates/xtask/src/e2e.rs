//! `cargo xtask e2e`: the end-to-end tests, with everything that they need installed first.
//!
//! The tests themselves are Python (`tests/e2e`), for they drive redis-py and real Redis programs. Missing Debian packages
//! are installed if this user may do that; if not, the tests that need them are skipped by name. `cargo xtask e2e libs-full`
//! runs the whole test-suites of client libraries, and `suite-full` Redis's own, of which the full tier takes a part.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

mod libs;
mod suite;

pub use self::libs::node_packages;

use crate::parts::{self, Tier};
use crate::run::{self, Counts};
use crate::{conda, newer, paths, python, redis, summary};

/// What the command line says.
#[derive(clap::Args)]
pub struct Options {
    /// Only tests whose name fits (pytest's -k); `docker`: the image and the examples; `docker-build`: the same with what the
    /// Dockerfile makes; `libs-full`: the whole test-suites of
    /// client libraries; `suite-full`: Redis's own.
    filter: Option<String>,
    /// `redoubt`, or `redis` to prove the tests themselves against real Redis.
    #[arg(long, default_value = "redoubt")]
    against: String,
    /// Further arguments for pytest.
    #[arg(last = true)]
    pytest: Vec<String>,
}

impl Options {
    /// True for the tests that need a Docker engine, which are apart from the others.
    pub fn is_docker(&self) -> bool {
        self.filter.as_deref() == Some("docker")
    }

    /// True for the same tests with the image that the Dockerfile makes.
    pub fn is_dockerfile(&self) -> bool {
        self.filter.as_deref() == Some("docker-build")
    }
}

/// `cargo xtask e2e`: the tests of both tiers, or those whose name fits.
pub fn run(options: &Options) -> Result<(Counts, bool)> {
    install_tools()?;
    if options.against == "redoubt" {
        parts::build_product(if options.filter.is_some() { Tier::Quick } else { Tier::Full })?;
    }
    let mut command = pytest_with_peers(Tier::Full)?;
    match options.filter.as_deref() {
        Some("libs-full") => command.args(["-k", "test_lib_"]).env("E2E_LIBS_FULL", "1"),
        Some("suite-full") => command.args(["-k", "test_redis_suite"]).env("E2E_SUITE_FULL", "1"),
        Some(filter) => command.args(["-k", filter]),
        None => command.args(["-n", workers(Tier::Full)]),
    };
    run_against(command.args(&options.pytest), &options.against)
}

/// The tests of a tier, except those that have a part or a command of their own.
pub fn run_tier(tier: Tier) -> Result<(Counts, bool)> {
    let apart = "upgrade or packages or lives or suites or arm or alone";
    let markers = match tier {
        Tier::Core => "core and not full",
        Tier::Rest => "not core and not full",
        Tier::Quick => "not full",
        Tier::Extra => &format!("full and not ({apart})"),
        Tier::Full => &format!("not ({apart})"),
    };
    let run = |words: &[&str]| run_against(pytest_with_peers(tier)?.args(words), "redoubt");
    let together = run(&["-m", markers, "-n", workers(tier)])?;
    if !tier.is_long() {
        return Ok(together);
    }
    let alone = run(&["-m", "alone"])?;
    Ok((together.0.plus(alone.0), together.1 && alone.1))
}

/// The quick tier's tests, on another binary than the one under test.
pub fn run_on(binary: &Path) -> Result<(Counts, bool)> {
    let mut command = pytest_with_peers(Tier::Quick)?;
    command.args(["-m", "not full", "-n", workers(Tier::Quick)]);
    environment(&mut command, Some(binary))?;
    counted(&mut command)
}

/// The rolling upgrades from the last release's binary.
pub fn run_upgrades(released: PathBuf) -> Result<(Counts, bool)> {
    let mut command = pytest()?;
    command.args(["-m", "upgrade", "-n", "2"]).env(crate::release::variable(), released);
    run_against(&mut command, "redoubt")
}

/// The long runs of the lifetime test.
pub fn run_lives() -> Result<(Counts, bool)> {
    run_against(pytest_with_peers(Tier::Quick)?.args(["-m", "lives", "-n", "4"]), "redoubt")
}

/// The libraries' own suites, through failovers.
pub fn run_suites() -> Result<(Counts, bool)> {
    run_against(pytest_with_peers(Tier::Full)?.args(["-m", "suites", "-n", "3"]), "redoubt")
}

/// The tests that run an Arm build beside the binary under test. These words start that build.
pub fn run_arm(words: &[&Path]) -> Result<(Counts, bool)> {
    let mut command = pytest()?;
    command.args(["-m", "arm", "-rP"]).env("E2E_ARM", std::env::join_paths(words)?);
    run_against(&mut command, "redoubt")
}

/// The tests of the packages in the directory `dist`, and of the binary that `cargo install` built.
pub fn run_packages(dist: &Path, installed: Option<&Path>) -> Result<(Counts, bool)> {
    let mut command = pytest()?;
    command.args(["-m", "packages"]).env("E2E_DIST", dist);
    command.envs(installed.map(|binary| ("E2E_CARGO_INSTALLED", binary)));
    run_against(&mut command, "redoubt")
}

/// How many tests run at once. Most wait more than they compute, those of the full tier above all.
fn workers(tier: Tier) -> &'static str {
    if tier.is_long() { "6" } else { "3" }
}

fn pytest() -> Result<Command> {
    pytest_in("tests/e2e")
}

/// pytest on a directory, in the tests' Python environment.
pub fn pytest_in(directory: &str) -> Result<Command> {
    let mut command = Command::new(python_environment()?);
    command.args(["-m", "pytest", directory]).current_dir(paths::root());
    command.arg(format!("--durations={}", summary::SLOWEST));
    command.arg("-o").arg(format!("cache_dir={}", paths::target().join("pytest-cache").display()));
    command.env("PYTHONUNBUFFERED", "1").env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("PATH", std::env::join_paths(search_path())?);
    Ok(command)
}

/// Installs the servers, client libraries and test-suites that a tier needs. Returns a pytest command that finds them.
pub fn pytest_with_peers(tier: Tier) -> Result<Command> {
    let mut command = pytest()?;
    if tier == Tier::Core {
        redis::provide(&mut command)?;
    } else if newer::missing().is_none() {
        command.env("E2E_NEWER", newer::install()?);
        let path = conda::test_tools(tier)?.into_iter().chain(search_path());
        command.env("PATH", std::env::join_paths(path)?);
    }
    if tier.is_long() {
        libs::environment(&mut command, &python_environment()?)?;
        command.env("E2E_REDIS_SUITE", suite::sources()?);
    }
    Ok(command)
}

fn run_against(pytest: &mut Command, against: &str) -> Result<(Counts, bool)> {
    product_environment(pytest, against)?;
    counted(pytest)
}

fn counted(pytest: &mut Command) -> Result<(Counts, bool)> {
    let (counts, fine) = run::counted(pytest)?;
    if counts == Counts::default() {
        bail!("no end-to-end test ran");
    }
    Ok((counts, fine))
}

/// Sets what the Python harness reads; builds the product if it is the one under test.
pub fn product_environment(command: &mut Command, against: &str) -> Result<()> {
    match against {
        "redis" => environment(command, None),
        "redoubt" => environment(command, Some(&build_product()?)),
        other => bail!("--against {other}: it must be redoubt or redis"),
    }
}

/// Without a binary, the tests run against Redis.
fn environment(command: &mut Command, binary: Option<&Path>) -> Result<()> {
    command.env("E2E_AGAINST", if binary.is_some() { "redoubt" } else { "redis" });
    command.env("E2E_RUNS", paths::target().join("e2e-runs"));
    if let Some(binary) = binary {
        command.env("REDOUBT_LINKS", make_links(binary)?).env("REDOUBT_BIN", binary);
    }
    Ok(())
}

/// The release build, unless another binary was given.
pub fn build_product() -> Result<PathBuf> {
    let binary = paths::redoubt_binary();
    if paths::given_binary().is_none() {
        run::must(run::cargo().args(["build", "--release", "--locked", "--package", "redoubt"]))?;
    }
    binary.canonicalize().with_context(|| format!("{} does not exist", binary.display()))
}

/// A folder with links named as Redis's programs.
fn make_links(binary: &Path) -> Result<PathBuf> {
    let links = paths::target().join("e2e-links");
    std::fs::create_dir_all(&links)?;
    for name in ["redis-server", "redis-sentinel"] {
        let link = links.join(name);
        if link.read_link().is_ok_and(|target| target == binary) {
            continue;
        }
        let _ = std::fs::remove_file(&link);
        symlink(binary, &link).with_context(|| format!("cannot link {}", link.display()))?;
    }
    Ok(links)
}

/// Installs what the end-to-end tests need from Debian.
pub fn install_tools() -> Result<()> {
    install(&[
        ("redis-server", "redis-server"),
        ("redis-sentinel", "redis-sentinel"),
        ("redis-cli", "redis-tools"),
        ("redis-benchmark", "redis-tools"),
        ("ip", "iproute2"),
        ("nft", "nftables"),
        ("mkfs.ext4", "e2fsprogs"),
        ("unshare", "util-linux"),
        ("python3", "python3"),
        ("node", "nodejs"),
        ("npm", "npm"),
        ("prometheus-redis-exporter", "prometheus-redis-exporter"),
        ("haproxy", "haproxy"),
        ("lz4", "lz4"),
        ("curl", "curl"),
        ("sidekiq", "ruby-sidekiq"),
        ("tclsh", "tcl"),
        ("promtool", "prometheus"),
        ("chromium", "chromium"),
        ("dpkg-shlibdeps", "dpkg-dev"),
        ("systemd-nspawn", "systemd-container"),
    ])
}

/// Installs the Debian package of each program that is missing, if this user may do that without a password.
pub fn install(tools: &[(&str, &str)]) -> Result<()> {
    let mut packages: Vec<&str> =
        tools.iter().filter(|(tool, _)| !have(tool)).map(|(_, package)| *package).collect();
    if !python::is_available() {
        packages.push("python3-venv");
    }
    packages.sort_unstable();
    packages.dedup();
    if packages.is_empty() {
        return Ok(());
    }
    let is_root = rustix::process::geteuid().is_root();
    if !have("apt-get") || !(is_root || run::succeeds(Command::new("sudo").args(["-n", "true"]))) {
        println!(
            "These Debian packages are missing, and this user cannot install them: {}",
            packages.join(" ")
        );
        return Ok(());
    }
    apt(&["update"])?;
    apt(&[&["install", "--yes", "--no-install-recommends"], &packages[..]].concat())?;
    match tools.iter().find(|(tool, _)| !have(tool)) {
        Some((tool, package)) => bail!("{tool} is still missing after installing {package}"),
        None => Ok(()),
    }
}

/// Runs apt-get, as root.
pub fn apt(args: &[&str]) -> Result<()> {
    let mut command = match rustix::process::geteuid().is_root() {
        true => Command::new("apt-get"),
        false => {
            let mut sudo = Command::new("sudo");
            sudo.arg("apt-get");
            sudo
        }
    };
    // A freshly installed Debian package must not start a server on the usual port.
    command.env("DEBIAN_FRONTEND", "noninteractive").env("RUNLEVEL", "1").args(args);
    run::must(&mut command)
}

/// Whether a program is installed.
pub fn have(tool: &str) -> bool {
    search_path().iter().any(|dir| dir.join(tool).is_file())
}

/// `PATH`, and Debian's administrator tools, which are not on every user's.
pub fn search_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]).collect()
}

/// The interpreter of the tests' Python environment.
pub fn python_environment() -> Result<PathBuf> {
    python::environment("e2e-venv", "tests/e2e/requirements.txt")
}
