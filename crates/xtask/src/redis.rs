//! Real Redis for the unit tests and the end-to-end core, without root and without a change to the system.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::Result;

use crate::{conda, e2e, paths, run};

/// The tests expect the replies and files of this version.
const VERSION: &str = "7.0";
const PROGRAMS: [&str; 6] = [
    "redis-server",
    "redis-sentinel",
    "redis-cli",
    "redis-benchmark",
    "redis-check-aof",
    "redis-check-rdb",
];

/// Runs the unpacked program of its own name, with the unpacked libraries.
const WRAPPER: &str = r#"#!/bin/sh
root="${0%/*}/../root"
for directory in "$root"/usr/lib/*-linux-* "$root"/lib/*-linux-*; do
    export LD_LIBRARY_PATH="$directory${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
done
exec "$root/usr/bin/${0##*/}" "$@"
"#;

/// The directory with Redis's programs. The first call may download them.
pub fn directory() -> Option<&'static Path> {
    static FOUND: LazyLock<Option<PathBuf>> = LazyLock::new(find);
    FOUND.as_deref()
}

/// Puts them on a command's `PATH`.
pub fn provide(command: &mut Command) -> Result<()> {
    let mut path = e2e::search_path();
    if let Some(directory) = directory().filter(|found| !path.iter().any(|it| it == found)) {
        path.insert(0, directory.to_owned());
    }
    command.env("PATH", std::env::join_paths(path)?);
    Ok(())
}

/// The first source that has the expected version, or else the first that has any.
fn find() -> Option<PathBuf> {
    let mut other = None;
    for source in [installed, from_apt, from_conda] {
        match source() {
            Ok(Some(directory)) if has_expected_version(&directory) => return Some(directory),
            Ok(directory) => other = other.or(directory),
            Err(error) => println!("warning: cannot fetch Redis: {error:#}"),
        }
    }
    other.inspect(|directory| {
        println!(
            "warning: the Redis in {} is not {VERSION}, so comparisons with it may fail. With micromamba, {VERSION} is fetched.",
            directory.display()
        );
    })
}

fn has_expected_version(directory: &Path) -> bool {
    let shown = Command::new(directory.join("redis-server")).arg("--version").output();
    shown.is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains(&format!(" v={VERSION}.")))
}

fn is_complete(directory: &Path) -> bool {
    PROGRAMS.iter().all(|name| directory.join(name).is_file())
}

fn installed() -> Result<Option<PathBuf>> {
    let first = e2e::search_path().into_iter().find(|it| it.join("redis-server").is_file());
    Ok(first.filter(|directory| is_complete(directory)))
}

/// Unpacks the system's own packages, with the libraries that it lacks.
fn from_apt() -> Result<Option<PathBuf>> {
    let home = paths::target().join("tools/redis-apt");
    let (bin, apt) = (home.join("bin"), home.join("apt"));
    if is_complete(&bin) {
        return Ok(Some(bin));
    }
    if !e2e::have("apt-get") {
        return Ok(None);
    }
    let _ = fs::remove_dir_all(&home);
    download(&apt)?;
    for entry in fs::read_dir(apt.join("archives"))? {
        let package = entry?.path();
        if package.extension().is_some_and(|extension| extension == "deb") {
            run::must(
                Command::new("dpkg-deb").arg("--extract").arg(package).arg(home.join("root")),
            )?;
        }
    }
    fs::remove_dir_all(apt)?;
    fs::create_dir_all(&bin)?;
    for name in PROGRAMS {
        fs::write(bin.join(name), WRAPPER)?;
        fs::set_permissions(bin.join(name), PermissionsExt::from_mode(0o755))?;
    }
    Ok(Some(bin))
}

/// Runs apt-get with all its state in `home`, and without the system's hooks, which write elsewhere.
fn download(home: &Path) -> Result<()> {
    for directory in ["lists/partial", "archives/partial"] {
        fs::create_dir_all(home.join(directory))?;
    }
    let (file, home) = (home.join("apt.conf"), home.display());
    let settings = format!(
        r#"Dir::State::lists "{home}/lists";
Dir::State::extended_states "{home}/extended_states";
Dir::Cache "{home}";
Dir::Cache::archives "{home}/archives";
Dir::Log "{home}";
Debug::NoLocking "true";
APT::Sandbox::User "root";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"#
    );
    fs::write(&file, settings)?;
    let apt = |words: &str| {
        run::must(Command::new("apt-get").args(["-qq", "-c"]).arg(&file).args(words.split(' ')))
    };
    // One unreachable source fails the update. If it is the one with Redis, the download fails too.
    let _ = apt("update");
    apt(
        "install --download-only --reinstall --no-install-recommends redis-server redis-sentinel redis-tools",
    )
}

fn from_conda() -> Result<Option<PathBuf>> {
    if !e2e::have("micromamba") {
        return Ok(None);
    }
    let prefix = paths::target().join("tools/redis-conda");
    conda::install(&prefix, "redis-server", VERSION)?;
    Ok(Some(prefix.join("bin")))
}
