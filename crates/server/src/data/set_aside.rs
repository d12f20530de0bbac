//! The directory `set-aside`: data and files that a node gives up, kept for the operator. The server never loads them.
//!
//! An entry is named after its cause and numbers that grow. The newest [`KEPT`] of each cause stay, so that routine repairs never
//! displace the data of a loss.

use super::delete;
use os::fs;
use runtime::state_file::sync_dir_of;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const KEPT: usize = 2;
const LOSS: &str = "loss";
const DIFFERING: &str = "differing";
const DAMAGED: &str = "damaged";

/// Why a full sync must not simply overwrite the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The group went on without it, in this generation and epoch.
    Loss([u64; 2]),
    /// It differs from most copies.
    Differing,
}

/// See the module's documentation.
pub struct SetAside {
    dir: PathBuf,
    /// The entries at the last look.
    listed: Mutex<Vec<PathBuf>>,
}

impl SetAside {
    /// That of the current directory, for a node whose files end in `suffix`.
    pub fn open(suffix: &str) -> SetAside {
        let dir = os::folder().join(format!("set-aside{suffix}"));
        let aside = SetAside { dir, listed: Mutex::default() };
        aside.refresh();
        aside
    }

    /// The entries, without waiting for the disk.
    pub fn listed(&self) -> Vec<PathBuf> {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Looks at the directory again.
    pub fn refresh(&self) {
        let entries = [LOSS, DIFFERING, DAMAGED].into_iter().flat_map(|cause| self.entries(cause));
        let paths = entries.map(|(_, path)| path).collect();
        *self.listed.lock().unwrap_or_else(PoisonError::into_inner) = paths;
    }

    /// Oldest first. A file that the operator has renamed is no entry.
    fn entries(&self, cause: &str) -> Vec<(Vec<u64>, PathBuf)> {
        let numbers = |name: &str| -> Option<Vec<u64>> {
            let name = name.strip_suffix(".rdb").unwrap_or(name);
            name.strip_prefix(cause)?
                .strip_prefix('-')?
                .split('-')
                .map(|it| it.parse().ok())
                .collect()
        };
        let all = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut entries: Vec<_> =
            all.filter_map(|it| Some((numbers(it.file_name().to_str()?)?, it.path()))).collect();
        entries.sort();
        entries
    }

    fn next(&self, cause: &str) -> PathBuf {
        let last = self.entries(cause).pop().map_or(0, |(numbers, _)| numbers[0]);
        self.dir.join(format!("{cause}-{}", last.saturating_add(1)))
    }

    /// Has `write` put an RDB at the path that is returned. Only the first one of a loss counts: later data is the new master's.
    pub fn keep_data(
        &self,
        cause: Cause,
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let (name, path) = match cause {
            Cause::Loss([generation, epoch]) => {
                (LOSS, self.dir.join(format!("{LOSS}-{generation}-{epoch}.rdb")))
            }
            Cause::Differing => (DIFFERING, self.next(DIFFERING).with_extension("rdb")),
        };
        if !fs::exists(&path)? {
            create_dir(&self.dir).and_then(|()| write(&path))?;
            self.prune(name, &path);
        }
        Ok(path)
    }

    /// Moves files that cannot be read, in this order. Returns their new directory.
    pub fn keep_damaged(&self, files: &[PathBuf]) -> io::Result<PathBuf> {
        let dir = self.next(DAMAGED);
        create_dir(&self.dir).and_then(|()| create_dir(&dir))?;
        for file in files {
            let moved = dir.join(file.file_name().unwrap_or_default());
            fs::rename(file, &moved)?;
            sync_dir_of(&moved).and_then(|()| sync_dir_of(file))?;
        }
        self.prune(DAMAGED, &dir);
        Ok(dir)
    }

    /// What cannot be deleted is tried again with the next entry.
    fn prune(&self, cause: &str, new: &Path) {
        let older = self.entries(cause).into_iter().rev().filter(|(_, path)| path != new);
        for (_, path) in older.skip(KEPT - 1) {
            let files = fs::read_dir(&path).into_iter().flatten().flatten();
            files.for_each(|file| _ = delete::remove(&file.path()));
            if delete::remove(&path).or_else(|_| fs::remove_dir(&path)).is_ok() {
                let path = path.display();
                crate::log::notice(&format!(
                    "Deleted {path}: only the newest {KEPT} of its kind are kept."
                ));
            }
        }
        self.refresh();
    }
}

fn create_dir(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => sync_dir_of(dir),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_keeps_its_newest_two_and_a_loss_its_first_data() {
        let home = tempfile::tempdir().unwrap();
        runtime::Instance::new(home.path()).within(|| {
            let aside = SetAside::open("");
            let keep =
                |cause, text: &str| aside.keep_data(cause, |path| fs::write(path, text)).unwrap();
            for epoch in [8, 9, 10] {
                keep(Cause::Loss([5, epoch]), "before");
                keep(Cause::Differing, "");
                fs::write("votes", "").unwrap();
                aside.keep_damaged(&["votes".into()]).unwrap();
            }
            assert_eq!(fs::read(keep(Cause::Loss([5, 10]), "after")).unwrap(), b"before");
            assert!(
                aside
                    .keep_data(Cause::Loss([6, 1]), |_| Err(ErrorKind::StorageFull.into()))
                    .is_err()
            );
            let names =
                "loss-5-9.rdb loss-5-10.rdb differing-2.rdb differing-3.rdb damaged-2 damaged-3";
            let paths: Vec<_> = names.split(' ').map(|name| aside.dir.join(name)).collect();
            assert_eq!(SetAside::open("").listed(), paths);
        });
    }
}
