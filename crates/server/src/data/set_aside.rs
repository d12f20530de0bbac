//! The directory `set-aside`: data and files that a node gives up, kept for the operator. The server never loads them.
//!
//! An entry is named after its cause and numbers that grow. The newest [`KEPT`] of each cause stay, so that routine repairs never
//! displace the data of a loss. So does the largest entry of [`Cause::Diverged`], which a master that keeps coming back empty would
//! otherwise displace. A machine keeps the data of every loss and of every move, and every file that somebody else has put in its way.
//! A separate server keeps every file that a start has passed over, unless an RDB was saved with its data.

use super::delete;
use os::fs;
use runtime::state_file::{self, sync_dir_of};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, PoisonError};

const KEPT: usize = 2;
const LOSS: &str = "loss";
const DIFFERING: &str = "differing";
const DIVERGED: &str = "diverged";
const DAMAGED: &str = "damaged";
const FOUND: &str = "found";
const SOURCE: &str = "source";
const UNLOADED: &str = "unloaded";
const SAVED: &str = "saved";

/// Why a full sync must not simply overwrite the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The group went on without it, in this generation and epoch.
    Loss([u64; 2]),
    /// It differs from most copies.
    Differing,
    /// It came from the source of a move, and the next master has another history. This is its replication ID and offset.
    Source(replication::ReplId, u64),
    /// It may have writes that its next master lacks, and no sync record vouches for that master. The fields are the same.
    Diverged(replication::ReplId, u64),
}

/// See the module's documentation.
#[derive(Default)]
pub struct SetAside {
    dir: PathBuf,
    /// See [`SetAside::open`].
    suffix: String,
    /// The entries at the last look.
    listed: Mutex<Vec<PathBuf>>,
    /// See [`SetAside::guard_history`].
    guards_history: AtomicBool,
    /// The last entry of [`Cause::Source`] or [`Cause::Diverged`], so that a sync that is tried again makes no second one.
    last_of_history: Mutex<Option<(Cause, PathBuf)>>,
}

impl SetAside {
    /// That of the current directory, for a node whose files end in `suffix`.
    pub fn open(suffix: &str) -> SetAside {
        let dir = os::folder().join(format!("set-aside{suffix}"));
        let aside = SetAside { dir, suffix: suffix.to_owned(), ..SetAside::default() };
        aside.refresh();
        aside
    }

    /// Says whether a full sync from another history must keep the data, although no sync record tells of a loss.
    pub fn guard_history(&self, is_on: bool) {
        self.guards_history.store(is_on, SeqCst);
    }

    pub(super) fn guards_history(&self) -> bool {
        self.guards_history.load(SeqCst)
    }

    /// The entries, without waiting for the disk.
    pub fn listed(&self) -> Vec<PathBuf> {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Looks at the directory again.
    pub fn refresh(&self) {
        let entries = [LOSS, DIVERGED, DIFFERING, DAMAGED, FOUND, SOURCE]
            .into_iter()
            .flat_map(|cause| self.entries(cause));
        let paths = entries.map(|(_, path)| path).collect();
        *self.listed.lock().unwrap_or_else(PoisonError::into_inner) = paths;
    }

    /// The directory of a cause's entries, and how their names begin. Every kind of server keeps diverged data in the same place,
    /// where an operator will look for it. The name then tells servers apart that share a directory.
    fn place(&self, cause: &str) -> (PathBuf, String) {
        match cause {
            DIVERGED => (
                self.dir.with_file_name("set-aside"),
                cause.to_owned() + &self.suffix.replace('-', "_"),
            ),
            _ => (self.dir.clone(), cause.to_owned()),
        }
    }

    /// Oldest first. A file that the operator has renamed is no entry.
    fn entries(&self, cause: &str) -> Vec<(Vec<u64>, PathBuf)> {
        let (dir, prefix) = self.place(cause);
        let numbers = |name: &str| -> Option<Vec<u64>> {
            let name = name.strip_suffix(".rdb").unwrap_or(name);
            name.strip_prefix(&prefix)?
                .strip_prefix('-')?
                .split('-')
                .map(|it| it.parse().ok())
                .collect()
        };
        let all = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut entries: Vec<_> =
            all.filter_map(|it| Some((numbers(it.file_name().to_str()?)?, it.path()))).collect();
        entries.sort();
        entries
    }

    fn next(&self, cause: &str) -> PathBuf {
        let last = self.entries(cause).pop().map_or(0, |(numbers, _)| numbers[0]);
        let (dir, prefix) = self.place(cause);
        dir.join(format!("{prefix}-{}", last.saturating_add(1)))
    }

    /// Has `write` put an RDB at a path, or a directory at that path without its extension. Returns which. Only the first entry of
    /// a loss counts: later data is the new master's.
    pub fn keep_data(
        &self,
        cause: Cause,
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let (name, path) = match cause {
            Cause::Loss([generation, epoch]) => {
                (LOSS, self.dir.join(format!("{LOSS}-{generation}-{epoch}.rdb")))
            }
            Cause::Source(..) | Cause::Diverged(..) => {
                let name = if matches!(cause, Cause::Source(..)) { SOURCE } else { DIVERGED };
                let mut last = self.last_of_history.lock().unwrap_or_else(PoisonError::into_inner);
                last.take_if(|(earlier, _)| *earlier != cause);
                (
                    name,
                    last.get_or_insert_with(|| (cause, self.next(name).with_extension("rdb")))
                        .1
                        .clone(),
                )
            }
            Cause::Differing => (DIFFERING, self.next(DIFFERING).with_extension("rdb")),
        };
        let dir = path.with_extension("");
        if !fs::exists(&path)? && size_of(&dir) == 0 {
            create_dir(&self.place(name).0).and_then(|()| write(&path))?;
            if matches!(name, DIFFERING | DIVERGED)
                || runtime::Instance::current().copies().is_none()
            {
                self.prune(name, &path);
            }
        }
        self.refresh();
        Ok(if fs::exists(&path)? { path } else { dir })
    }

    /// Moves files that cannot be read, in this order. Returns their new directory.
    pub fn keep_damaged(&self, files: &[PathBuf]) -> io::Result<PathBuf> {
        let dir = self.next(DAMAGED);
        files.iter().for_each(|file| state_file::forget(file));
        create_dir(&self.dir).and_then(|()| move_into(&dir, files))?;
        self.prune(DAMAGED, &dir);
        Ok(dir)
    }

    /// Moves data files that a start has passed over, and would overwrite. Returns their new directory. They may be the only copy
    /// of a write, and are never deleted.
    pub fn keep_unloaded(&self, files: &[PathBuf]) -> io::Result<PathBuf> {
        self.move_to_next(UNLOADED, files).map(|(_, dir)| dir)
    }

    /// The same for an AOF whose every write was saved in an RDB. Only the newest of these stay.
    pub fn keep_saved(&self, files: &[PathBuf]) -> io::Result<PathBuf> {
        let (aside, dir) = self.move_to_next(SAVED, files)?;
        aside.prune(SAVED, &dir);
        Ok(dir)
    }

    /// Makes a new entry of files. It is beside them if they are on another disk, as the AOF's directory may be.
    fn move_to_next(&self, cause: &str, files: &[PathBuf]) -> io::Result<(SetAside, PathBuf)> {
        let keep_in = |dir: PathBuf| {
            let aside = SetAside { dir, ..SetAside::default() };
            let entry = aside.next(cause);
            create_dir(&aside.dir).and_then(|()| move_into(&entry, files)).map(|()| (aside, entry))
        };
        match keep_in(self.dir.clone()) {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                keep_in(files[0].with_file_name("set-aside"))
            }
            result => result,
        }
    }

    /// Moves files that somebody else has put in place of this node's.
    pub fn keep_found(&self, files: &[PathBuf]) -> io::Result<()> {
        let (_, dir) = self.move_to_next(FOUND, files)?;
        self.refresh();
        let names = Vec::from_iter(files.iter().map(|path| path.display().to_string())).join(", ");
        crate::log::warning(&format!(
            "Another program has replaced or changed this machine's files, so these are now in {}: {names}. To restore data, use `redoubt backup restore`.",
            dir.display()
        ));
        Ok(())
    }

    /// What cannot be deleted is tried again with the next entry.
    fn prune(&self, cause: &str, new: &Path) {
        let paths = Vec::from_iter(self.entries(cause).into_iter().map(|(_, path)| path));
        let largest = paths.iter().filter(|_| cause == DIVERGED).max_by_key(|path| size_of(path));
        let older = paths.iter().rev().filter(|path| *path != new).skip(KEPT - 1);
        for path in older.filter(|path| Some(*path) != largest) {
            let files = fs::read_dir(path).into_iter().flatten().flatten();
            files.for_each(|file| _ = delete::remove(&file.path()));
            if delete::remove(path).or_else(|_| fs::remove_dir(path)).is_ok() {
                let path = path.display();
                crate::log::notice(&format!(
                    "Deleted {path}: only the newest {KEPT} of its kind are kept."
                ));
            }
        }
        self.refresh();
    }
}

/// The bytes of a file, or of all files below a directory.
pub fn size_of(path: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(path) else {
        return fs::metadata(path).map_or(0, |it| it.len());
    };
    let size = |entry: fs::DirEntry| {
        entry.metadata().map_or(0, |it| if it.is_dir() { size_of(&entry.path()) } else { it.len() })
    };
    entries.flatten().map(size).sum()
}

/// Moves files into a new directory, in this order. After an error they are back in their places.
pub(super) fn move_into(dir: &Path, files: &[PathBuf]) -> io::Result<()> {
    create_dir(dir)?;
    let moved = |file: &PathBuf| dir.join(file.file_name().unwrap_or_default());
    let move_one = |file| {
        fs::rename(file, moved(file))
            .and_then(|()| sync_dir_of(&moved(file)))
            .and_then(|()| sync_dir_of(file))
    };
    files.iter().try_for_each(move_one).inspect_err(|_| {
        files.iter().rev().for_each(|file| _ = fs::rename(moved(file), file));
        let _ = fs::remove_dir(dir);
    })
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
    fn small_diverged_copies_do_not_displace_the_largest() {
        let home = tempfile::tempdir().unwrap();
        runtime::Instance::new(home.path()).within(|| {
            let aside = SetAside::open("");
            for (offset, text) in (0..).zip(["a", "all the data", "b", "c", "d"]) {
                let cause = Cause::Diverged(replication::ReplId::NONE, offset);
                aside.keep_data(cause, |path| fs::write(path, text)).unwrap();
            }
            let kept = [2, 4, 5].map(|number| aside.dir.join(format!("diverged-{number}.rdb")));
            assert_eq!(aside.listed(), kept);
        });
    }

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
