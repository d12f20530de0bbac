//! What only a store in a directory needs: noticing an unmounted share, file modes, and temporary files.

use os::privacy::Holds;
use std::fs::{self, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use super::Inode;

pub struct Directory {
    root: PathBuf,
    /// The device and inode of the directory that is known to hold the archive.
    attached: Mutex<Option<Inode>>,
}

/// The mount point of the file system that a path is on, or would be created on.
fn mount_point(path: &Path) -> Option<&Path> {
    let mut devices = path.ancestors().filter_map(|at| Some((at, fs::metadata(at).ok()?.dev())));
    let (nearest, device) = devices.next()?;
    Some(devices.take_while(|(_, other)| *other == device).last().map_or(nearest, |(at, _)| at))
}

/// Keeps a machine that starts without its share from beginning an archive on the disk below. `note` names the mount point.
pub fn check_mounted(archive: &Path, note: &Path) -> Result<()> {
    let archive = std::path::absolute(archive)?;
    let Some(present) = mount_point(&archive) else { return Ok(()) };
    let noted = fs::read_to_string(note).map_or(PathBuf::from("/"), PathBuf::from);
    ensure!(
        !archive.starts_with(&noted)
            || present.starts_with(&noted)
            || archive.join("index").exists(),
        "{} is not mounted. Mount it, or delete {} to begin a new archive",
        noted.display(),
        note.display()
    );
    if noted != present {
        // A full data disk must not stop the backup.
        _ = fs::write(note, present.as_os_str().as_encoded_bytes());
    }
    Ok(())
}

impl Directory {
    pub fn new(root: &Path) -> Directory {
        Directory { root: root.into(), attached: Mutex::default() }
    }

    pub fn inode(&self) -> Option<Inode> {
        fs::metadata(&self.root).ok().map(|found| (found.dev(), found.ino()))
    }

    pub fn attach(&self, inode: Inode) {
        *self.attached.lock() = Some(inode);
    }

    pub fn check_attached(&self) -> Result<()> {
        let inode = self.inode();
        ensure!(
            *self.attached.lock() == inode,
            "{} was unmounted or removed. Mount it, or restart the follower to begin a new archive",
            self.root.display()
        );
        Ok(())
    }

    /// Follows every attempt to write `name`; `is_made` says that the attempt created it. A share can be unmounted after the check
    /// that precedes a write. What the write then left on the disk below is removed, because an index there would pass for the archive.
    pub fn end_write(&self, name: &str, is_made: bool) -> Result<()> {
        let attached = self.check_attached();
        if attached.is_ok() {
            self.restrict(name);
            return attached;
        }
        let path = self.root.join(name);
        let mut indexes = fs::read_dir(self.root.join("index")).into_iter().flatten().flatten();
        // A share that was mounted again has an index of its own, and keeps the object.
        if !indexes.any(|index| !is_made || index.path() != path) {
            if is_made {
                _ = fs::remove_file(&path);
            }
            _ = fs::remove_dir(self.root.join(name.split('/').next().unwrap_or(name)));
        }
        attached
    }

    pub fn make_private(&self, directory: &str) -> Result<()> {
        self.check_attached()?;
        let path = self.root.join(directory);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        self.end_write(directory, false)?;
        if !self.is_private(directory) {
            fs::set_permissions(&path, Permissions::from_mode(0o700))?;
            for file in fs::read_dir(path)?.flatten() {
                self.restrict(&format!("{directory}/{}", file.file_name().display()));
            }
        }
        Ok(())
    }

    fn is_private(&self, directory: &str) -> bool {
        fs::metadata(self.root.join(directory)).is_ok_and(|it| it.mode() & 0o077 == 0)
    }

    /// Gives a file the mode that keeps copies of it private too. Its directory protects it if that fails.
    fn restrict(&self, name: &str) {
        if name.split_once('/').is_some_and(|(directory, _)| self.is_private(directory)) {
            _ = fs::set_permissions(
                self.root.join(name),
                Permissions::from_mode(Holds::Secrets.mode()),
            );
        }
    }

    /// In a directory, removes the temporary files that a killed process left for objects that are `unwanted`.
    pub fn remove_unfinished(&self, directory: &str, unwanted: impl Fn(&str) -> bool) {
        for file in fs::read_dir(self.root.join(directory)).into_iter().flatten().flatten() {
            if let Some((name, _)) = file.file_name().to_string_lossy().split_once('#')
                && unwanted(&format!("{directory}/{name}"))
            {
                // The next sweep tries again.
                _ = fs::remove_file(file.path());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Attaches to an archive, puts a directory with `files` in its place, and ends a write of `name`.
    fn left_after(files: &[&str], name: &str, is_made: bool) -> Vec<bool> {
        let base = tempfile::tempdir().unwrap();
        let root = base.path().join("archive");
        fs::create_dir(&root).unwrap();
        let directory = Directory::new(&root);
        directory.attach(directory.inode().unwrap());
        fs::rename(&root, base.path().join("share")).unwrap();
        let paths: Vec<PathBuf> = files.iter().map(|file| root.join(file)).collect();
        for path in &paths {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        let error = directory.end_write(name, is_made).unwrap_err();
        assert!(error.to_string().contains("was unmounted"), "{error}");
        paths.iter().map(|path| path.exists() || path.parent().unwrap().exists()).collect()
    }

    #[test]
    fn a_write_that_an_unmount_overtook_leaves_nothing_in_the_mount_point() {
        assert_eq!(left_after(&["index/2"], "index/2", true), [false]);
        assert_eq!(left_after(&["log/7"], "log/7", true), [false]);
    }

    #[test]
    fn a_share_that_was_mounted_again_loses_nothing() {
        assert_eq!(left_after(&["index/1", "log/7"], "log/7", true), [true, true]);
        assert_eq!(left_after(&["index/2"], "index/2", false), [true]);
    }
}
