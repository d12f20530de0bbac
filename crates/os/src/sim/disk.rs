//! A disk: files in memory, of which only what was synced survives a loss of power for certain.
//!
//! What was written and not synced is lost, kept, or torn: at a byte where it made a file longer, by sectors
//! elsewhere. Names in a directory survive once the directory is synced; of the changes since then some first ones do. After a
//! sync that failed, what it should have brought to disk never gets there, though later syncs succeed (as on Linux).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};
use stdx::Prng;

/// What is written as a whole, or not at all.
const SECTOR: usize = 512;

/// A file's number.
pub type Ino = u64;

#[derive(Clone, Debug, Default)]
struct Inode {
    data: Vec<u8>,
    durable: Vec<u8>,
    /// Outside this range `data` has not changed since the last sync.
    dirty: Option<(usize, usize)>,
    /// Bytes that a failed sync has lost for good, unless they are written again.
    lost: Option<(usize, usize)>,
}

impl Inode {
    fn touch(&mut self, from: usize, to: usize) {
        self.dirty = Some(self.dirty.map_or((from, to), |(a, b)| (a.min(from), b.max(to))));
    }
}

#[derive(Clone, Debug)]
enum Change {
    Link(PathBuf, Ino),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf),
    Dir(PathBuf),
}

impl Change {
    fn directory(&self) -> &Path {
        let (Change::Link(path, _)
        | Change::Unlink(path)
        | Change::Rename(_, path)
        | Change::Dir(path)) = self;
        path.parent().unwrap_or(Path::new(""))
    }
}

#[derive(Clone, Debug, Default)]
struct Names {
    files: BTreeMap<PathBuf, Ino>,
    directories: BTreeSet<PathBuf>,
}

impl Names {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Link(path, ino) => drop(self.files.insert(path.clone(), *ino)),
            Change::Unlink(path) => drop(self.files.remove(path)),
            Change::Rename(from, to) => {
                if let Some(ino) = self.files.remove(from) {
                    self.files.insert(to.clone(), ino);
                }
            }
            Change::Dir(path) => drop(self.directories.insert(path.clone())),
        }
    }
}

/// What is wrong with a disk.
#[derive(Clone, Debug, Default)]
pub struct DiskFaults {
    /// So many more bytes fit.
    pub free_bytes: Option<u64>,
    /// Syncs fail.
    pub sync_fails: bool,
    /// Every call takes until then, microseconds.
    pub stalled_until_us: u64,
    /// It says that it has synced and has not: nothing may rest on such a disk, so the checks must
    /// find out.
    pub lies: bool,
    /// Overrides [`super::Options::sync_us`].
    pub sync_us: Option<(u64, u64)>,
}

/// A disk.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    inodes: BTreeMap<Ino, Inode>,
    numbers: Ino,
    names: Names,
    durable: Names,
    /// Changes of names since their directories were synced.
    pending: Vec<Change>,
    /// What is wrong with it.
    pub faults: DiskFaults,
}

/// Much faster than `Vec::resize` in a build without full optimisation.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.extend_from_slice(&vec![0; len - bytes.len()]);
}

fn not_found() -> io::Error {
    io::Error::from_raw_os_error(libc::ENOENT)
}

/// Of what was written over durable bytes any sectors are there; what made the file longer is there up to some byte,
/// with or without zeros for the rest.
fn tear(inode: &mut Inode, prng: &mut Prng) {
    for (old, new) in inode.durable.chunks(SECTOR).zip(inode.data.chunks_mut(SECTOR)) {
        if prng.chance(50) {
            new[..old.len()].copy_from_slice(old);
        }
    }
    let more = (inode.data.len() - inode.durable.len()) as u64;
    let arrived = inode.durable.len() + prng.below(more + 1) as usize;
    match prng.chance(50) {
        true => inode.data.truncate(arrived),
        false => inode.data[arrived..].fill(0),
    }
}

/// The working directory is the root, so `./x` and `/x` are both `x`.
fn plain(path: &Path) -> PathBuf {
    path.components()
        .filter(|part| !matches!(part, Component::CurDir | Component::RootDir))
        .collect()
}

impl Disk {
    fn change(&mut self, change: Change) {
        self.names.apply(&change);
        self.pending.push(change);
    }

    /// The file of that name.
    pub(crate) fn find(&self, path: &Path) -> Option<Ino> {
        self.names.files.get(&plain(path)).copied()
    }

    /// True for the root and directories that were made.
    pub(crate) fn is_dir(&self, path: &Path) -> bool {
        let path = plain(path);
        path.as_os_str().is_empty() || self.names.directories.contains(&path)
    }

    fn make(&mut self, path: &Path) -> io::Result<Ino> {
        let path = plain(path);
        if !self.is_dir(path.parent().unwrap_or(Path::new(""))) {
            return Err(not_found());
        }
        self.numbers += 1;
        self.inodes.insert(self.numbers, Inode::default());
        self.change(Change::Link(path, self.numbers));
        Ok(self.numbers)
    }

    /// Opens a file.
    pub(crate) fn open(&mut self, path: &Path, create: bool, truncate: bool) -> io::Result<Ino> {
        let ino = match self.find(path) {
            Some(ino) => ino,
            None if create => self.make(path)?,
            None => return Err(not_found()),
        };
        if truncate {
            self.set_len(ino, 0);
        }
        Ok(ino)
    }

    /// Makes a directory.
    pub(crate) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        if self.is_dir(path) {
            return Err(io::Error::from_raw_os_error(libc::EEXIST));
        }
        self.change(Change::Dir(plain(path)));
        Ok(())
    }

    /// Renames a file.
    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.find(from).ok_or_else(not_found)?;
        self.change(Change::Rename(plain(from), plain(to)));
        Ok(())
    }

    /// Removes a file's name.
    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.find(path).ok_or_else(not_found)?;
        self.change(Change::Unlink(plain(path)));
        Ok(())
    }

    /// The bytes of a file.
    pub(crate) fn data(&self, ino: Ino) -> &[u8] {
        self.inodes.get(&ino).map_or(&[], |inode| &inode.data)
    }

    /// Writes as much as fits.
    pub(crate) fn write(&mut self, ino: Ino, at: usize, bytes: &[u8]) -> io::Result<usize> {
        let free_bytes = self.faults.free_bytes.unwrap_or(u64::MAX);
        let n = bytes.len().min(usize::try_from(free_bytes).unwrap_or(usize::MAX));
        if n == 0 && !bytes.is_empty() {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        let Some(inode) = self.inodes.get_mut(&ino) else { return Err(not_found()) };
        inode.touch(at.min(inode.data.len()), at + n);
        if inode.data.len() < at + n {
            resize(&mut inode.data, at + n);
        }
        inode.data[at..at + n].copy_from_slice(&bytes[..n]);
        if let Some(free_bytes) = &mut self.faults.free_bytes {
            *free_bytes -= n as u64;
        }
        Ok(n)
    }

    /// Cuts a file, or makes it longer.
    pub(crate) fn set_len(&mut self, ino: Ino, len: usize) {
        if let Some(inode) = self.inodes.get_mut(&ino) {
            inode.touch(len.min(inode.data.len()), len);
            resize(&mut inode.data, len);
            inode.lost = inode.lost.filter(|(from, _)| *from < len).map(|(a, b)| (a, b.min(len)));
        }
    }

    /// Brings a file's bytes to disk.
    pub(crate) fn sync(&mut self, ino: Ino) -> io::Result<()> {
        let Some(inode) = self.inodes.get_mut(&ino) else { return Ok(()) };
        if self.faults.sync_fails {
            let same = inode.durable.iter().zip(&inode.data).take_while(|(old, new)| old == new);
            let (from, to) = (same.count(), inode.data.len());
            if from < to {
                inode.lost = Some(inode.lost.map_or((from, to), |(a, b)| (a.min(from), b.max(to))));
            }
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        if self.faults.lies {
            return Ok(());
        }
        let len = inode.data.len();
        resize(&mut inode.durable, len);
        if let Some((from, to)) = inode.dirty.take() {
            let range = from.min(len)..to.min(len);
            inode.durable[range.clone()].copy_from_slice(&inode.data[range]);
        }
        if let Some((from, to)) = inode.lost {
            let to = to.min(inode.durable.len());
            inode.durable[from.min(to)..to].fill(0);
        }
        Ok(())
    }

    /// Brings the names in a directory to disk.
    pub(crate) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        if self.faults.sync_fails {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        if self.faults.lies {
            return Ok(());
        }
        let directory = plain(path);
        let durable = &mut self.durable;
        self.pending.retain(|change| {
            let mine = change.directory() == directory;
            if mine {
                durable.apply(change);
            }
            !mine
        });
        Ok(())
    }

    /// Power fails: what is left is what comes back.
    pub(crate) fn lose_power(&mut self, prng: &mut Prng) {
        let kept = prng.below(self.pending.len() as u64 + 1) as usize;
        for change in self.pending.drain(..).take(kept) {
            self.durable.apply(&change);
        }
        self.names = self.durable.clone();
        for inode in self.inodes.values_mut() {
            match prng.below(3) {
                0 => inode.data = inode.durable.clone(),
                1 if inode.lost.is_none() && inode.data.len() >= inode.durable.len() => {
                    tear(inode, prng);
                }
                _ if inode.lost.is_some() => inode.data = inode.durable.clone(),
                _ => {}
            }
            inode.durable = inode.data.clone();
            inode.lost = None;
        }
        let named: BTreeSet<Ino> = self.names.files.values().copied().collect();
        self.inodes.retain(|ino, _| named.contains(ino));
        self.faults = DiskFaults {
            lies: self.faults.lies,
            sync_us: self.faults.sync_us,
            ..DiskFaults::default()
        };
    }

    /// The process ends and the machine goes on: nothing is lost, names of removed files are gone.
    pub(crate) fn close_files(&mut self) {
        // A name that was not synced may come back with its file, should the power fail.
        let linked = self.pending.iter().filter_map(|change| match change {
            Change::Link(_, ino) => Some(ino),
            _ => None,
        });
        let named = self.names.files.values().chain(self.durable.files.values());
        let named: BTreeSet<Ino> = named.chain(linked).copied().collect();
        self.inodes.retain(|ino, _| named.contains(ino));
    }

    /// The contents of a file, including unsynced writes.
    pub fn read_file(&self, path: impl AsRef<Path>) -> io::Result<&[u8]> {
        Ok(self.data(self.find(path.as_ref()).ok_or_else(not_found)?))
    }

    /// Replaces a file in the root directory durably, whatever faults the disk has.
    pub fn write_file(&mut self, name: &str, bytes: &[u8]) {
        let faults = std::mem::take(&mut self.faults);
        let ino = self.make(name.as_ref()).expect("the root exists");
        let written =
            self.write(ino, 0, bytes).and(self.sync(ino)).and(self.sync_dir("/".as_ref()));
        written.expect("a healthy disk does not fail");
        self.faults = faults;
    }

    /// Durably removes the files in and below a directory. Open ones can still be written.
    pub fn empty(&mut self, dir: &str) {
        let dir = plain(dir.as_ref());
        self.names.files.retain(|path, _| !path.starts_with(&dir));
        self.names.directories.retain(|path| *path == dir || !path.starts_with(&dir));
        (self.durable, self.pending) = (self.names.clone(), Vec::new());
    }

    /// The paths of a directory's entries.
    pub(crate) fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        if !self.is_dir(dir) {
            return Err(not_found());
        }
        let all = self.names.files.keys().chain(&self.names.directories);
        let inside = all.filter(|path| path.parent() == Some(&plain(dir)));
        Ok(inside.filter_map(|path| Some(dir.join(path.file_name()?))).collect())
    }

    /// Names and lengths, for the log of a failure.
    pub fn listing(&self) -> String {
        let shown =
            |(path, ino): (&PathBuf, &Ino)| format!("{} {}", path.display(), self.data(*ino).len());
        self.names.files.iter().map(shown).collect::<Vec<_>>().join(", ")
    }
}
