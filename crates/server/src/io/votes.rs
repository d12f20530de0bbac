//! The file in which a sentinel or cluster node keeps its votes for sync groups.
//!
//! Two processes must never vote from one file, and containers on the same port may share a directory. So each process
//! locks a file, and takes the next name if that one is in use. A process that never votes creates nothing.

use super::sealed;
use crate::log::WARNING;
use membership::Voters;
use os::fs::File;
use runtime::state_file;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// How the file's name starts.
pub const NAME: &str = "redoubt-votes";
/// How many processes may share a directory and a port.
const SHARERS_MAX: usize = 16;

/// See the module's documentation.
pub struct VotesFile {
    names: Vec<PathBuf>,
    locked: Option<(PathBuf, File)>,
    has_failed: bool,
}

fn exists(path: &Path) -> bool {
    os::fs::exists(path).unwrap_or(false)
}

/// The votes in a file; none if it is missing.
pub fn read(path: &Path) -> Result<Voters, String> {
    sealed::read(path, Voters::parse).map(Option::unwrap_or_default)
}

impl VotesFile {
    /// Reads the votes of an earlier run, if there are any.
    pub fn open(suffix: &str) -> Result<(VotesFile, Voters), String> {
        let numbers =
            [String::new()].into_iter().chain((2..=SHARERS_MAX).map(|number| format!("_{number}")));
        let names =
            numbers.map(|number| os::folder().join(format!("{NAME}{number}{suffix}"))).collect();
        let mut file = VotesFile { names, locked: None, has_failed: false };
        let Some(path) = file
            .lock(true)
            .map_err(|error| format!("Cannot lock the file of sync votes: {error}"))?
        else {
            return Ok((file, Voters::default()));
        };
        let voters = read(&path).map_err(|why| {
            format!("Cannot read {}: {why}. Delete it to rejoin as a new voter.", path.display())
        })?;
        Ok((file, voters))
    }

    /// Locks the first free name that has a file, or the first that has none.
    fn lock(&mut self, existing: bool) -> io::Result<Option<PathBuf>> {
        for path in &self.names {
            if self.locked.is_none() && exists(path) == existing {
                let lock = File::options()
                    .write(true)
                    .create(true)
                    .truncate(false)
                    .open(path.with_extension("lock"))?;
                self.locked = lock.try_lock()?.then(|| (path.clone(), lock));
            }
        }
        Ok(self.locked.as_ref().map(|(path, _)| path.clone()))
    }

    /// Replaces the file durably.
    pub fn save(&mut self, text: &str) -> io::Result<()> {
        let path = self.lock(false).and_then(|path| path.ok_or(ErrorKind::ResourceBusy.into()));
        let result =
            path.and_then(|path| state_file::replace_atomically(&path, &sealed::seal(text)));
        if let (false, Err(error)) =
            (std::mem::replace(&mut self.has_failed, result.is_err()), &result)
        {
            crate::log::write(
                WARNING,
                &format!(
                    "Cannot save {}, so this process cannot vote: {error}",
                    self.names[0].display()
                ),
            );
        }
        result
    }
}
