//! Files that stop a start.

use super::aof::Files;
use std::path::{Path, PathBuf};

/// Files without which the node could start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Absolute paths, in the order in which they may be removed.
    pub files: Vec<PathBuf>,
    /// What is wrong with them.
    pub why: String,
}

impl Damage {
    /// No part is of use without the others. The manifest goes first, so that no start finds it with only some of them.
    pub(super) fn of_aof(aof: &Files, why: String) -> Damage {
        let single = Some(aof.part(&aof.filename)).filter(|it| os::fs::metadata(it).is_ok());
        let files = [aof.manifest()].into_iter().chain(aof.parts()).chain(single);
        let files = files.map(|path| os::folder().join(path)).collect();
        Damage { files, why }
    }

    /// The damage of one file, if `read` fails on it.
    pub(crate) fn of<T>(
        path: PathBuf,
        read: impl FnOnce(&Path) -> Result<T, String>,
    ) -> Option<Damage> {
        let why = format!("Cannot read {}: {}.", path.display(), read(&path).err()?);
        Some(Damage { files: vec![path], why })
    }
}

/// Checks the state files of a data node that has `dir` to itself.
pub fn in_state_files(dir: &Path) -> Vec<Damage> {
    let sync = Damage::of(dir.join(super::sync::NAME), super::sync::read);
    let settings = Damage::of(dir.join(super::group_settings::NAME), super::group_settings::read);
    sync.into_iter().chain(settings).collect()
}
