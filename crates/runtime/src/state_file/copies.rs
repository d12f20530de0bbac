//! Copies in memory of a machine's state files, from which a lost file is written again.
//!
//! Invariant: **a file is only restored to the text that its owner wrote or read last,** and never while the owner writes it.
//! So a restored vote is never an outdated one.

use super::{rename_over, sync_dir_of};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How the names of a machine's own files and directories begin. Other files, such as an `aclfile`, are the operator's.
const PREFIX: &[u8] = b"redoubt-";

#[derive(Clone, Default, PartialEq, Eq)]
struct Entry {
    /// The text and the mode.
    contents: Option<(Vec<u8>, u32)>,
    writes_begun: u64,
    writes_ended: u64,
}

/// See the module's documentation.
pub struct Copies {
    dir: PathBuf,
    entries: Mutex<BTreeMap<PathBuf, Entry>>,
}

impl Copies {
    /// For the files in a machine's directory.
    pub fn new(dir: PathBuf) -> Copies {
        Copies { dir, entries: Mutex::default() }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes each file again that is gone or has another text. `set_aside` must move the other text out of the way. The error
    /// names a file that is still wrong.
    pub fn restore(&self, set_aside: &dyn Fn(&Path) -> io::Result<()>) -> Result<(), String> {
        let (entries, mut outcome) = (self.entries().clone(), Ok(()));
        for (path, entry) in entries.iter().filter(|(_, it)| it.writes_begun == it.writes_ended) {
            let Some((text, mode)) = &entry.contents else { continue };
            let is_replaced = match os::fs::read(path) {
                Ok(found) if found != *text => true,
                Err(error) if error.kind() == ErrorKind::NotFound => false,
                _ => continue,
            };
            let write = || {
                if is_replaced {
                    set_aside(path)?;
                }
                rename_over(path, text, *mode).and_then(|()| sync_dir_of(path))
            };
            let mut result = None;
            os::thread::holding_lock(|| {
                let entries = self.entries();
                result = (entries.get(path) == Some(entry)).then(write);
            });
            let what = format!(
                "{} was {}",
                path.display(),
                if is_replaced { "replaced" } else { "deleted" }
            );
            match result {
                Some(Ok(())) => crate::log::warning(&format!(
                    "{what}. This machine has written it again from memory."
                )),
                Some(Err(error)) => {
                    outcome =
                        Err(format!("{what}, and cannot be written: {}", os::sys::reason(&error)))
                }
                None => {}
            }
        }
        outcome
    }
}

fn update(path: &Path, change: impl FnOnce(&mut Entry)) {
    let Some(copies) = crate::Instance::try_current().and_then(|it| it.copies()) else { return };
    let path = os::folder().join(path);
    if path
        .strip_prefix(&copies.dir)
        .is_ok_and(|it| it.as_os_str().as_encoded_bytes().starts_with(PREFIX))
    {
        change(copies.entries().entry(path).or_default());
    }
}

/// Runs `write`, which gives the file this text if it succeeds.
pub(super) fn track(
    path: &Path,
    text: &[u8],
    mode: u32,
    write: fn(&Path, &[u8], u32) -> io::Result<()>,
) -> io::Result<()> {
    update(path, |entry| entry.writes_begun += 1);
    let result = write(path, text, mode);
    update(path, |entry| {
        entry.writes_ended += 1;
        if result.is_ok() {
            entry.contents = Some((text.to_vec(), mode));
        }
    });
    result
}

/// Keeps the text of a file from an earlier run, which may hold secrets.
pub(super) fn note_read(path: &Path, text: &[u8]) {
    update(path, |entry| {
        _ = entry
            .contents
            .get_or_insert_with(|| (text.to_vec(), os::privacy::Holds::Secrets.mode()))
    });
}

/// Call this before a state file is moved or deleted on purpose, or the file comes back.
pub fn forget(path: &Path) {
    update(path, |entry| entry.contents = None);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Instance;
    use crate::state_file::{read_durably, replace_atomically};
    use os::fs;
    use std::sync::Arc;

    fn in_machine(test: impl FnOnce(&dyn Fn())) {
        let dir = tempfile::tempdir().unwrap();
        let (instance, copies) =
            (Instance::new(dir.path()), Arc::new(Copies::new(dir.path().into())));
        instance.keep_copies_in(Arc::clone(&copies));
        instance.within(|| test(&|| copies.restore(&|path| fs::rename(path, "aside")).unwrap()));
    }

    #[test]
    fn a_lost_file_gets_its_last_text_back() {
        in_machine(|restore| {
            let path = Path::new("redoubt-votes");
            fs::write(path, "1").unwrap();
            read_durably(path).unwrap();
            fs::remove_file(path).unwrap();
            restore();
            assert_eq!(fs::read(path).unwrap(), b"1");
            replace_atomically(path, b"2").unwrap();
            fs::write(path, "1").unwrap();
            restore();
            assert_eq!([fs::read(path).unwrap(), fs::read("aside").unwrap()], [b"2", b"1"]);
        });
    }

    #[test]
    fn forgotten_files_and_the_operators_stay_deleted() {
        in_machine(|restore| {
            for path in ["redoubt-role", "users.acl"].map(Path::new) {
                replace_atomically(path, b"1").unwrap();
                forget("redoubt-role".as_ref());
                fs::remove_file(path).unwrap();
                restore();
                assert!(!fs::exists(path).unwrap());
            }
        });
    }

    #[test]
    fn a_write_in_progress_is_not_undone() {
        in_machine(|_| {
            let path = Path::new("redoubt-votes");
            replace_atomically(path, b"1").unwrap();
            let write = |path: &Path, text: &[u8], _| {
                fs::write(path, text)?;
                Instance::current().copies().unwrap().restore(&|_| Ok(())).map_err(io::Error::other)
            };
            track(path, b"2", 0o600, write).unwrap();
            assert_eq!(fs::read(path).unwrap(), b"2");
        });
    }
}
