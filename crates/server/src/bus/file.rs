//! `nodes.conf`: this node's own record of the cluster, locked for the life of the process.

use crate::log::WARNING;
use cluster::NodesConf;
use os::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The file, and the lock on it.
pub struct NodesFile {
    path: PathBuf,
    locked: Mutex<File>,
}

impl NodesFile {
    /// Locks the file, which is made if there is none, and reads it. A file that is not whole ends the
    /// start: it may have lost a vote.
    pub fn open(name: &Path) -> Result<(NodesFile, Option<NodesConf>), String> {
        // CONFIG SET dir must not move it.
        let path = os::folder().join(name);
        let shown = path.display();
        let locked = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(|error| format!("Can't open {shown} in order to acquire a lock: {error}"))?;
        if !locked.try_lock().map_err(|error| format!("Impossible to lock {shown}: {error}"))? {
            return Err(format!(
                "Sorry, the cluster configuration file {shown} is already used by a different Redis Cluster node. \
                 Please make sure that different nodes use different cluster configuration files."
            ));
        }
        let text = os::fs::read(&path)
            .map_err(|error| format!("Loading the cluster config from {shown}: {error}"))?;
        let conf = NodesConf::parse(&text).map_err(|error| {
            format!("Unrecoverable error: corrupted cluster config file {shown}: {error}")
        })?;
        Ok((NodesFile { path, locked: Mutex::new(locked) }, conf))
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes the lock to the file that has come in the old one's place.
    pub fn hold(&self) -> io::Result<()> {
        let new = File::open(&self.path)?;
        let mut locked = self.locked.lock().unwrap_or_else(PoisonError::into_inner);
        // The old handle may be of the same file, so it is closed first.
        *locked = new;
        if !locked.try_lock()? {
            let line = format!("{} is in use by another process", self.path.display());
            crate::log::write(WARNING, &line);
        }

        Ok(())
    }
}
