//! Client libraries that do not come with the Python environment: Node's, redis-rs, and the sources of Python's libraries with their tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{paths, run};

/// Folders with a package.json of pinned versions, below `tests/e2e/libs`, and the variable that says where they are installed.
const NODE_FOLDERS: &[(&str, &str)] = &[("js", "E2E_NODE"), ("redlock", "E2E_NODE_REDLOCK")];

/// Installs the libraries, and tells the tests where they are.
pub fn environment(command: &mut Command, python: &Path) -> Result<()> {
    for (folder, variable) in NODE_FOLDERS {
        command.env(variable, node_packages(folder)?);
    }
    // arq needs an older redis-py than the other tests.
    command.env(
        "E2E_ARQ",
        crate::python::environment("e2e-arq", "tests/e2e/libs/arq-requirements.txt")?,
    );
    command.env(
        "E2E_REDIS_PY",
        sources(python, "redis", "tests/e2e/requirements.txt", "e2e-redis-py")?,
    );
    let pins = "tests/e2e/libs/fakeredis-requirements.txt";
    command.env("E2E_FAKEREDIS_PYTHON", crate::python::environment("e2e-fakeredis-venv", pins)?);
    command.env("E2E_FAKEREDIS", sources(python, "fakeredis", pins, "e2e-fakeredis")?);
    let pins = "tests/e2e/libs/suites-requirements.txt";
    command.env("E2E_SUITES_PYTHON", crate::python::environment("e2e-suites-venv", pins)?);
    for name in ["celery", "kombu", "django-redis"] {
        let variable = format!("E2E_{}", name.to_uppercase().replace('-', "_"));
        command.env(variable, sources(python, name, pins, &format!("e2e-{name}"))?);
    }
    command.env("E2E_REDIS_RS", redis_rs_program()?);
    Ok(())
}

/// The program that works with redis-rs; a package outside the workspace, so that only these tests build it.
fn redis_rs_program() -> Result<PathBuf> {
    let home = paths::target().join("e2e-redis-rs");
    run::must(
        run::cargo()
            .args(["build", "--quiet", "--locked", "--manifest-path"])
            .arg(paths::root().join("tests/e2e/libs/rust/Cargo.toml"))
            .arg("--target-dir")
            .arg(&home),
    )?;
    Ok(home.join("debug/redis-rs-work"))
}

/// The libraries of today ask for this version of Node.
const NODE_MAJOR: u32 = 20;

fn node_is_new_enough() -> Result<()> {
    let shown = Command::new("node").arg("--version").output().context("node --version")?;
    let text = String::from_utf8_lossy(&shown.stdout);
    let major =
        text.trim().trim_start_matches('v').split('.').next().and_then(|n| n.parse::<u32>().ok());
    match major {
        Some(major) if major >= NODE_MAJOR => Ok(()),
        _ => bail!("Node {NODE_MAJOR} or newer is needed, and this is {}", text.trim()),
    }
}

/// A folder with the packages of one package.json; made anew when that changes.
pub fn node_packages(folder: &str) -> Result<PathBuf> {
    node_is_new_enough()?;
    let pins = paths::root().join("tests/e2e/libs").join(folder).join("package.json");
    let wanted = std::fs::read_to_string(&pins)?;
    let home = paths::target().join(format!("e2e-node-{folder}"));
    let stamp = home.join("installed.txt");
    if std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(home);
    }
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home)?;
    std::fs::write(home.join("package.json"), &wanted)?;
    // No package here needs a script of its own to be installed.
    run::must(
        Command::new("npm")
            .args(["install", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"])
            .current_dir(&home),
    )?;
    std::fs::write(stamp, wanted)?;
    Ok(home)
}

/// The unpacked source package of a Python library with its tests, in the version that the file `pins` names.
fn sources(python: &Path, name: &str, pins: &str, folder: &str) -> Result<PathBuf> {
    let pins = std::fs::read_to_string(paths::root().join(pins))?;
    let pin = pins.lines().find(|line| line.split("==").next() == Some(name));
    let pin = pin.with_context(|| format!("{name} is not pinned"))?;
    let home = paths::target().join(folder);
    let stem = pin.replace('-', "_").replace("==", "-");
    let sources = home.join(&stem);
    let has_tests = || ["tests", "test", "t"].iter().any(|it| sources.join(it).is_dir());
    if has_tests() {
        return Ok(sources);
    }
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home)?;
    let pip = [
        "-m",
        "pip",
        "download",
        "--quiet",
        "--disable-pip-version-check",
        "--no-deps",
        "--no-binary",
        name,
    ];
    run::must(Command::new(python).args(pip).arg(pin).arg("-d").arg(&home))?;
    let package = home.join(format!("{stem}.tar.gz"));
    run::must(Command::new(python).args(["-m", "tarfile", "-e"]).arg(&package).arg(&home))?;
    if !has_tests() {
        bail!("{pin} has no tests in its source package");
    }
    Ok(sources)
}
