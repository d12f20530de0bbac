//! Servers that are newer than Debian's, from conda-forge: the yardsticks for what Redis 7.0 does not have.

use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::{conda, e2e, paths};

/// What tests call it, its package and program, its version.
const SERVERS: &[(&str, &str, &str)] = &[
    ("redis-7.2", "redis-server", "7.2.11"),
    ("redis-7.4", "redis-server", "7.4.7"),
    ("redis-8.8", "redis-server", "8.8.0"),
    ("valkey-9.1", "valkey-server", "9.1.0"),
];

/// Why they can't be had on this machine, if they can't. Debian has no package of micromamba.
pub fn missing() -> Option<&'static str> {
    (!e2e::have("micromamba")).then_some("newer servers come from conda-forge: install micromamba")
}

/// Installs what is not there yet; the folder that has one of each name.
pub fn install() -> Result<PathBuf> {
    if let Some(why) = missing() {
        bail!(why);
    }
    let home = paths::target().join("newer-servers");
    for (name, package, version) in SERVERS {
        conda::install(&home.join(name), package, version)?;
    }
    Ok(home)
}

/// The program of the server with this name, which is installed first. `None` for any other name.
pub fn program(name: &str) -> Result<Option<PathBuf>> {
    let Some((_, program, _)) = SERVERS.iter().find(|(known, ..)| *known == name) else {
        return Ok(None);
    };
    Ok(Some(install()?.join(name).join("bin").join(program)))
}
