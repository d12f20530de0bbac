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

    pub fn make_private(&self, directory: &str) -> Result<()> {
        self.check_attached()?;
        let path = self.root.join(directory);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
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
    pub(super) fn restrict(&self, name: &str) {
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
