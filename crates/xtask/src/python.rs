//! Python environments with pinned packages, and the checks of the project's Python files.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::{paths, run};

/// Whether this machine can make a Python environment.
pub fn is_available() -> bool {
    run::succeeds(Command::new("python3").args(["-c", "import venv, ensurepip"]))
}

/// The interpreter of the environment `target/<name>`, which is rebuilt when the file `pins` changes.
pub fn environment(name: &str, pins: &str) -> Result<PathBuf> {
    let venv = paths::target().join(name);
    let python = venv.join("bin/python");
    let pins = paths::root().join(pins);
    let wanted = std::fs::read_to_string(&pins)?;
    let stamp = venv.join("installed.txt");
    if std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(python);
    }
    run::must(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))?;
    run::must(
        Command::new(&python)
            .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"])
            .arg(&pins)
            .env("PIP_NO_CACHE_DIR", "1"),
    )?;
    std::fs::write(stamp, wanted)?;
    Ok(python)
}

/// Runs ruff on every file that `ruff.toml` does not exempt, and mypy on those of them outside `tests/`.
pub fn lint() -> Result<()> {
    let python = environment("lint-venv", "tests/lint-requirements.txt")?;
    let root = paths::root().canonicalize()?;
    let module = |words: &[&str]| {
        let mut command = Command::new(&python);
        command.arg("-m").args(words).current_dir(&root);
        command
    };
    run::must(&mut module(&["ruff", "check"]))?;
    let listed = module(&["ruff", "check", "--show-files"]).output()?;
    ensure!(listed.status.success(), "ruff cannot list its files");
    let listed = String::from_utf8(listed.stdout)?;
    let files = listed.lines().filter(|line| line.ends_with(".py")).map(PathBuf::from);
    // One by one: separate examples may have modules of the same name.
    for source in files.filter(|file| !file.starts_with(root.join("tests"))) {
        run::must(
            module(&["mypy", "--strict", "--ignore-missing-imports", "--follow-imports=silent"])
                .env("MYPY_CACHE_DIR", paths::target().join("mypy-cache"))
                .arg(source),
        )?;
    }
    Ok(())
}
