//! Keeps a replica's fault across restarts, so that a restart does not make it eligible for promotion.
//!
//! The file `<dbfilename>.replica-fault` exists while the fault does, and holds the reason as one line. It is named after
//! the RDB because servers may share a directory.

use crate::log::WARNING;
use node::Node;
use os::fs;
use runtime::state_file::sync_dir_of;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

/// Mirrors [`replication::ReplicaLink::fault`] on disk.
pub struct FaultFile {
    path: PathBuf,
    /// The reason that the file holds.
    stored: Option<String>,
    /// The last update failed, which has been logged.
    is_failing: bool,
}

impl FaultFile {
    /// Reads the file at startup and passes its fault to the link.
    pub fn restore(node: &Node) -> FaultFile {
        let path =
            node.base.settings().config.dbfilename.as_path().with_added_extension("replica-fault");
        let stored = fs::exists(&path).unwrap_or(false).then(|| {
            let text = fs::read(&path).unwrap_or_default();
            match String::from_utf8_lossy(&text).trim() {
                "" => "the reason was not recorded".to_owned(),
                reason => reason.to_owned(),
            }
        });
        if let Some(reason) = &stored {
            let text = format!("Replication had stopped before this restart: {reason}");
            crate::log::write(WARNING, &text);
            node.ha.repl().link().restore_fault(reason);
        }
        FaultFile { path, stored, is_failing: false }
    }

    /// Writes or removes the file if the fault has changed. The next call repeats a failed update.
    pub fn update(&mut self, node: &Node) {
        let fault = node.ha.repl().link().fault();
        if fault == self.stored && !self.is_failing {
            return;
        }
        match self.store(fault.as_deref()) {
            Ok(()) => (self.stored, self.is_failing) = (fault, false),
            Err(_) if self.is_failing => {}
            Err(error) => {
                self.is_failing = true;
                let text = format!("Can't update {}: {error}", self.path.display());
                crate::log::write(WARNING, &text);
            }
        }
    }

    fn store(&self, reason: Option<&str>) -> io::Result<()> {
        match reason {
            // Written in place: on a full disk, an empty file still records the fault.
            Some(reason) => {
                let mut file = fs::File::create(&self.path)?;
                writeln!(file, "{reason}")?;
                file.sync_all()?;
            }
            None => match fs::remove_file(&self.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed?,
            },
        }
        sync_dir_of(&self.path)
    }
}
