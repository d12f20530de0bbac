//! The file `dbfilename`. Under `redoubt node`, **a save never overwrites an RDB that another program has put there.**

use super::delete;
use super::fingerprint::Fingerprint;
use super::set_aside::SetAside;
use runtime::state_file;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Holds the fingerprint of the node's own RDB, or nothing if there is none.
const MARKER: &str = "redoubt-rdb";

fn marker_text(contents: Option<&Fingerprint>) -> Vec<u8> {
    contents.map(Fingerprint::text).unwrap_or_default().into()
}

/// What the node has found at its start, or written since.
#[derive(Clone, PartialEq, Eq)]
struct Known {
    path: PathBuf,
    /// `None` for no file.
    contents: Option<Fingerprint>,
    /// The node needs it only until it has an AOF.
    is_spare: bool,
}

/// The result of [`RdbFile::check`].
#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// Nothing is known to be wrong.
    Nothing,
    /// The node needs it only until it has an AOF.
    Spare,
    Gone,
    Foreign(PathBuf),
}

/// Holds `None` outside a machine, and while the file is being replaced.
#[derive(Default)]
pub struct RdbFile(Mutex<Option<Known>>);

impl RdbFile {
    fn known(&self) -> MutexGuard<'_, Option<Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For a machine's start. The file is the node's own if it was loaded, or if the marker does not say otherwise.
    pub fn watch(&self, path: &Path, was_loaded: bool, is_spare: bool) {
        let is_own = |found: &Fingerprint| {
            was_loaded || !os::fs::read(MARKER).is_ok_and(|text| text != marker_text(Some(found)))
        };
        self.note(path, Fingerprint::of(path).unwrap_or(None).filter(is_own), is_spare);
    }

    fn note(&self, path: &Path, contents: Option<Fingerprint>, is_spare: bool) {
        // With an outdated marker, a file is only set aside without need.
        let _ = state_file::replace_atomically(MARKER.as_ref(), &marker_text(contents.as_ref()));
        *self.known() = Some(Known { path: os::folder().join(path), contents, is_spare });
    }

    /// Compares the file with the node's own.
    pub fn check(&self) -> Finding {
        let Some(known) = self.known().clone() else { return Finding::Nothing };
        let found = Fingerprint::of(&known.path).ok();
        match found.filter(|_| self.known().as_ref() == Some(&known)) {
            Some(None) if known.contents.is_some() => Finding::Gone,
            Some(found) if found != known.contents => Finding::Foreign(known.path),
            Some(Some(_)) if known.is_spare => Finding::Spare,
            _ => Finding::Nothing,
        }
    }

    /// Gives a complete file its name.
    pub fn replace(&self, temp: &Path, path: &Path) -> io::Result<()> {
        if self.known().is_none() {
            return delete::replace(temp, path);
        }
        let contents = Fingerprint::of(temp)?;
        if let Finding::Foreign(path) = self.check() {
            SetAside::open("").keep_found(&[path])?;
        }
        let known = self.known().take();
        let result = delete::replace(temp, path);
        if !os::fs::exists(temp).unwrap_or(true) {
            self.note(path, contents, false);
        } else {
            *self.known() = known;
        }
        result
    }

    /// Deletes a spare file. No save may run meanwhile.
    pub fn remove_spare(&self) {
        let Some(Known { path, .. }) = self.known().clone() else { return };
        if self.check() == Finding::Spare && delete::remove(&path).is_ok() {
            self.note(&path, None, false);
            crate::log::notice(&format!(
                "Deleted {}, because the AOF has its data now.",
                path.display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use os::fs;

    #[test]
    fn only_the_nodes_own_file_is_overwritten_or_deleted() {
        let dir = tempfile::tempdir().unwrap();
        runtime::Instance::new(dir.path()).within(|| {
            let (rdb, path) = (RdbFile::default(), Path::new("dump.rdb"));
            fs::write(path, "spare").unwrap();
            rdb.watch(path, true, true);
            fs::write(path, "other").unwrap();
            rdb.remove_spare();
            rdb.watch(path, false, false);
            for text in ["first", "second"] {
                fs::write("temp", text).and_then(|()| rdb.replace("temp".as_ref(), path)).unwrap();
                assert_eq!(rdb.check(), Finding::Nothing);
            }
            assert_eq!(fs::read("set-aside/found-1/dump.rdb").unwrap(), b"other");
            assert_eq!(SetAside::open("").listed().len(), 1);
            fs::remove_file(path).unwrap();
            assert_eq!(rdb.check(), Finding::Gone);
        });
    }
}
