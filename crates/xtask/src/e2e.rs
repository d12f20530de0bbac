//! `cargo xtask e2e`: the end-to-end tests, with everything that they need installed first.
//!
//! The tests themselves are Python (`tests/e2e`), for they drive redis-py and real Redis programs. A missing tool is an error,
//! never a reason to leave a test out. `cargo xtask e2e libs-full` runs the whole test-suites of client libraries, and
//! `suite-full` Redis's own, of which the other runs take a part.
//!
//! Hundreds of tests with real processes and real time-outs, several at once on a machine of unknown load: now and then one
//! fails for want of a core. After a run of all tests, the few that failed therefore run once more, by themselves. What
//! passes only then is named in the closing lines as unsteady, never passed over in silence.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

mod libs;
mod suite;

use crate::run::{self, Counts};
use crate::{newer, paths};

/// More failures than these are no matter of a busy machine: they stand as they are.
const AT_MOST_AGAIN: usize = 10;

/// What the command line says.
#[derive(clap::Args, Default)]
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
    /// All tests against the product.
    fn all() -> Options {
        Options { against: "redoubt".into(), ..Options::default() }
    }

    /// True for the tests that need a Docker engine, which are apart from the others.
    pub fn is_docker(&self) -> bool {
        self.filter.as_deref() == Some("docker")
    }

    /// True for the same tests with the image that the Dockerfile makes.
    pub fn is_dockerfile(&self) -> bool {
        self.filter.as_deref() == Some("docker-build")
    }
}

/// Runs the tests.
pub fn run(options: &Options) -> Result<(Counts, bool)> {
    install_tools()?;
    let python = python_environment()?;
    let mut command = Command::new(&python);
    command.args(["-m", "pytest", "tests/e2e"]).current_dir(paths::root());
    command.arg("-o").arg(format!("cache_dir={}", cache_folder().display()));
    command.env("PYTHONUNBUFFERED", "1").env("PYTHONDONTWRITEBYTECODE", "1");
    product_environment(&mut command, &options.against)?;
    libs::environment(&mut command, &python)?;
    command.env("E2E_REDIS_SUITE", suite::sources()?);
    if newer::missing().is_none() {
        command.env("E2E_NEWER", newer::install()?);
    }
    match options.filter.as_deref() {
        Some("libs-full") => {
            command.args(["-k", "test_lib_"]).env("E2E_LIBS_FULL", "1");
        }
        Some("suite-full") => {
            command.args(["-k", "test_redis_suite"]).env("E2E_SUITE_FULL", "1");
        }
        Some(filter) => {
            command.args(["-k", filter]);
        }
        // Many tests wait more than they work: six files of them at a time (`_port_range` in harness.py).
        None => {
            command.args(["-n", "6", "--dist", "loadfile"]);
        }
    }
    command.args(&options.pytest);
    let (counts, fine) = run::counted(&mut command)?;
    if counts == Counts::default() {
        bail!("no end-to-end test ran");
    }
    Ok((counts, fine))
}

/// Runs all tests, and then by themselves the few that failed. Those that passed only then are named in `remarks`.
/// There is no second run once a test that is marked `one_chance` has found something.
pub fn run_all(remarks: &mut Vec<String>) -> Result<(Counts, bool)> {
    let final_failure = cache_folder().join("v/final");
    if final_failure.exists() {
        std::fs::remove_file(&final_failure)?;
    }
    let (first, fine) = run(&Options::all())?;
    let failed = failed_tests();
    if fine || failed.is_empty() || failed.len() > AT_MOST_AGAIN || final_failure.exists() {
        return Ok((first, fine));
    }
    println!("\nThese failed, and run once more by themselves:\n  {}", failed.join("\n  "));
    let alone = ["-n", "0", "--last-failed", "--last-failed-no-failures", "none"];
    let pytest = alone.map(str::to_owned).to_vec();
    let (second, fine) = run(&Options { pytest, ..Options::all() })?;
    let still = failed_tests();
    for test in failed.iter().filter(|test| !still.contains(test)) {
        remarks.push(format!("UNSTEADY: {test} failed beside other tests and passed by itself"));
    }
    Ok((Counts { passed: first.passed + second.passed, failed: second.failed }, fine))
}

/// Where pytest keeps what it remembers from run to run.
fn cache_folder() -> PathBuf {
    paths::target().join("pytest-cache")
}

/// The tests that failed in the last run, as pytest's cache has them.
fn failed_tests() -> Vec<String> {
    let Ok(text) = std::fs::read(cache_folder().join("v/cache/lastfailed")) else {
        return Vec::new();
    };
    let tests: BTreeMap<String, bool> = serde_json::from_slice(&text).unwrap_or_default();
    tests.into_keys().collect()
}

/// Sets what the Python harness reads; builds the product if it is the one under test.
pub fn product_environment(command: &mut Command, against: &str) -> Result<()> {
    command.env("E2E_AGAINST", against).env("E2E_RUNS", paths::target().join("e2e-runs"));
    match against {
        "redis" => {}
        "redoubt" => {
            let binary = build_product()?;
            command.env("REDOUBT_LINKS", make_links(&binary)?).env("REDOUBT_BIN", binary);
        }
        other => bail!("--against {other}: it must be redoubt or redis"),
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

/// Debian's packages, when one of their programs is missing.
pub fn install_tools() -> Result<()> {
    let tools = [
        ("redis-server", "redis-server"),
        ("redis-sentinel", "redis-sentinel"),
        ("redis-cli", "redis-tools"),
        ("redis-benchmark", "redis-tools"),
        ("ip", "iproute2"),
        ("mkfs.ext4", "e2fsprogs"),
        ("unshare", "util-linux"),
        ("python3", "python3"),
        ("node", "nodejs"),
        ("npm", "npm"),
        ("prometheus-redis-exporter", "prometheus-redis-exporter"),
        ("tclsh", "tcl"),
    ];
    let mut packages: Vec<&str> =
        tools.iter().filter(|(tool, _)| !have(tool)).map(|(_, package)| *package).collect();
    let venv_works = || {
        let probe = Command::new("python3").args(["-c", "import venv, ensurepip"]).output();
        probe.is_ok_and(|done| done.status.success())
    };
    if !venv_works() {
        packages.push("python3-venv");
    }
    packages.sort_unstable();
    packages.dedup();
    if packages.is_empty() {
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
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Debian's administrator tools are not on every user's path.
    std::env::split_paths(&path)
        .chain([PathBuf::from("/usr/sbin"), PathBuf::from("/sbin")])
        .any(|dir| dir.join(tool).is_file())
}

/// A Python environment with the pinned packages; made anew when the pins change.
pub fn python_environment() -> Result<PathBuf> {
    let venv = paths::target().join("e2e-venv");
    let python = venv.join("bin/python");
    let pins = paths::root().join("tests/e2e/requirements.txt");
    let wanted = std::fs::read_to_string(&pins)?;
    let stamp = venv.join("installed.txt");
    if std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(python);
    }
    run::must(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))?;
    run::must(
        Command::new(&python)
            .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"])
            .arg(&pins),
    )?;
    std::fs::write(stamp, wanted)?;
    Ok(python)
}
