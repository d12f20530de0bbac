//! Under `redoubt node`, the AOF's thread replaces files that were deleted or changed with a new AOF from memory.
//!
//! It checks once a second, at a shutdown, and before a rewrite changes the directory. Files of other programs are set aside first.

use super::Writer;
use crate::data::aof::inventory::{Change, Inventory};
use crate::data::damage::Damage;
use crate::data::set_aside;
use node::AofState;
use os::time::{Duration, Instant};
use std::io;
use std::path::{Path, PathBuf};

const PERIOD: Duration = Duration::from_secs(1);

impl Writer {
    pub(super) fn check_files_if_due(&mut self) {
        if self.checked_at.elapsed() >= PERIOD && self.node.storage.aof.state() == AofState::On {
            // A failing disk shows in the writes.
            let _ = self.check_files();
        }
    }

    /// After an error, the directory may hold files that must not be overwritten.
    pub(super) fn check_files(&mut self) -> io::Result<()> {
        self.checked_at = Instant::now();
        if self.tools.supervisor.is_none() {
            return Ok(());
        }
        let growing =
            self.appender().written().filter(|_| self.node.storage.aof.state() == AofState::On);
        let growing = growing.as_ref().map(|(file, len)| (&**file, *len));
        let change = self.inventory.check(&self.files, &self.manifest, growing)?;
        let change = if std::mem::take(&mut self.appender().was_resized) {
            Change::Replaced
        } else {
            change
        };
        if change != Change::Nothing && self.tools.renew_aof() {
            self.appender().drop_part();
            let what =
                if change == Change::Deleted { "deleted or moved" } else { "replaced or changed" };
            let dir = os::folder().join(&self.files.dir);
            crate::log::warning(&format!(
                "A file in {} was {what}. This machine writes a new AOF from memory.",
                dir.display()
            ));
        }
        if change == Change::Replaced {
            // A restore needs the unchanged parts too.
            self.tools.set_aside.keep_found(&self.present_files())?;
            self.inventory.check(&self.files, &self.manifest, None)?;
        }
        Ok(())
    }

    /// The files of the manifest have just been written or loaded.
    pub(super) fn take_inventory(&mut self) {
        self.inventory = Inventory::default();
        let _ = self.check_files();
    }

    /// Returns the path of a new part, after setting aside a file that has its name.
    pub(super) fn vacate(&self, name: &[u8]) -> io::Result<PathBuf> {
        let path = self.files.part(name);
        if self.tools.supervisor.is_some() && set_aside::size_of(&path) > 0 {
            self.tools.set_aside.keep_found(std::slice::from_ref(&path))?;
        }
        Ok(path)
    }

    /// Moves the AOF into a new directory, if it has all data.
    pub(super) fn move_to(&mut self, dir: &Path) -> io::Result<()> {
        self.check_files()?;
        self.drain();
        self.sync()?;
        if self.node.storage.aof.state() != AofState::On || self.node.storage.aof.error().is_some()
        {
            return Err(io::Error::other("there is no complete AOF to move"));
        }
        set_aside::move_into(dir, &self.present_files())?;
        self.check_files()
    }

    fn present_files(&self) -> Vec<PathBuf> {
        let mut files = Damage::of_aof(&self.files, String::new()).files;
        files.retain(|path| os::fs::exists(path).unwrap_or(true));
        files
    }
}
