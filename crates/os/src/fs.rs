//! Files, as in `std::fs` with its Unix extensions. A simulated disk has no permissions or links.

use crate::context::locate;
#[cfg(feature = "sim")]
use crate::sim::fs as sim;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use std::ffi::OsString;
pub use std::fs::Permissions;
use std::fs::TryLockError;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

handle! {
    /// An open file or directory.
    File(std::fs::File, sim::File)
}
read_and_write!(File);

impl File {
    /// Opens for reading.
    pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
        File::options().read(true).open(path)
    }

    /// Creates or truncates, and opens for writing.
    pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
        File::options().write(true).create(true).truncate(true).open(path)
    }

    /// Options with nothing set.
    pub fn options() -> OpenOptions {
        OpenOptions::new()
    }

    /// A second handle that shares the position.
    pub fn try_clone(&self) -> io::Result<File> {
        on_backend!(self, real => real.try_clone().map(File::Real), sim => Ok(File::Sim(sim.clone())))
    }

    /// Kind, length and permissions.
    pub fn metadata(&self) -> io::Result<Metadata> {
        on_backend!(self, real => real.metadata().map(Metadata::from), sim => sim.metadata())
    }

    /// Changes the permissions.
    pub fn set_permissions(&self, permissions: Permissions) -> io::Result<()> {
        on_backend!(self, real => real.set_permissions(permissions), _ => Ok(()))
    }

    /// Takes an exclusive `flock` without waiting; see [`try_lock`]. A simulated host has no other process to hold it.
    pub fn try_lock(&self) -> io::Result<bool> {
        on_backend!(self, real => try_lock(real), _ => Ok(true))
    }

    /// Syncs a directory. Some file systems, such as shared folders of virtual machines, have nothing to sync there.
    ///
    /// Source: redis 7.0 `util.c:fsyncFileDir`.
    pub fn sync_dir(&self) -> io::Result<()> {
        match self.sync_all() {
            Err(error) if is_one_of(&error, &[Errno::INVAL, Errno::BADF]) => Ok(()),
            result => result,
        }
    }

    /// Syncs the contents and the length.
    pub fn sync_data(&self) -> io::Result<()> {
        on_backend!(self, real => real.sync_data(), sim => sim.sync_all())
    }

    forward! {
        fn sync_all(&self) -> io::Result<()>;
        fn set_len(&self, len: u64) -> io::Result<()>;
        fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()>;
    }

    pub(crate) fn real(&self) -> Option<&std::fs::File> {
        on_backend!(self, real => Some(real), _ => None)
    }
}

fn is_one_of(error: &io::Error, numbers: &[Errno]) -> bool {
    Errno::from_io_error(error).is_some_and(|number| numbers.contains(&number))
}

/// Takes an exclusive `flock` without waiting. False if another process has it. On a file system without locks, nobody has.
pub fn try_lock(file: &std::fs::File) -> io::Result<bool> {
    let unsupported = [Errno::NOTSUP, Errno::NOLCK, Errno::NOSYS, Errno::INVAL];
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) if !is_one_of(&error, &unsupported) => Err(error),
        _ => Ok(true),
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        on_backend!(self, file => file.seek(to))
    }
}

/// How to open a file.
#[derive(Clone, Debug, Default)]
pub struct OpenOptions {
    read: bool,
    write: bool,
    pub(crate) append: bool,
    pub(crate) create: bool,
    pub(crate) truncate: bool,
    mode: Option<u32>,
    custom_flags: i32,
}

macro_rules! setters {
    ($($name:ident: $kind:ty),*) => {$(
        #[doc = concat!("See `", stringify!($name), "` of [`std::fs::OpenOptions`].")]
        pub fn $name(&mut self, value: $kind) -> &mut OpenOptions {
            self.$name = value.into();
            self
        }
    )*};
}

impl OpenOptions {
    /// Options with nothing set.
    pub fn new() -> OpenOptions {
        OpenOptions::default()
    }

    setters!(read: bool, write: bool, append: bool, create: bool, truncate: bool, mode: u32, custom_flags: i32);

    /// Opens the file.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let path = locate(path.as_ref());
        if_simulated!(sim::File::open(path.as_ref(), self).map(File::Sim));
        std::fs::OpenOptions::new()
            .read(self.read)
            .write(self.write)
            .append(self.append)
            .create(self.create)
            .truncate(self.truncate)
            .mode(self.mode.unwrap_or(0o666))
            .custom_flags(self.custom_flags)
            .open(path)
            .map(File::Real)
    }
}

/// Kind, length and permissions of a file.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub(crate) len: u64,
    pub(crate) is_file: bool,
    pub(crate) is_dir: bool,
    pub(crate) permissions: Permissions,
    pub(crate) modified: Option<std::time::Duration>,
    pub(crate) changed: Option<std::time::Duration>,
}

impl From<std::fs::Metadata> for Metadata {
    fn from(real: std::fs::Metadata) -> Metadata {
        use std::os::unix::fs::MetadataExt;
        let changed = u64::try_from(real.ctime()).ok();
        Metadata {
            changed: changed.map(|secs| std::time::Duration::new(secs, real.ctime_nsec() as u32)),
            len: real.len(),
            is_file: real.is_file(),
            is_dir: real.is_dir(),
            permissions: real.permissions(),
            modified: real
                .modified()
                .ok()
                .and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok()),
        }
    }
}

#[expect(clippy::len_without_is_empty)] // As in `std`.
impl Metadata {
    /// The length in bytes.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// True for a regular file.
    pub fn is_file(&self) -> bool {
        self.is_file
    }

    /// True for a directory.
    pub fn is_dir(&self) -> bool {
        self.is_dir
    }

    /// The Unix time of the last write, if the file system keeps it.
    pub fn modified(&self) -> Option<std::time::Duration> {
        self.modified
    }

    /// The Unix time of the last change of its contents, name, owner or mode. No copy can preserve it.
    pub fn changed(&self) -> Option<std::time::Duration> {
        self.changed
    }

    /// The mode bits.
    pub fn permissions(&self) -> Permissions {
        self.permissions.clone()
    }
}

/// A name in a directory.
#[derive(Debug)]
pub struct DirEntry(PathBuf);

impl DirEntry {
    /// The directory's path joined with the name.
    pub fn path(&self) -> PathBuf {
        self.0.clone()
    }

    /// The name alone.
    pub fn file_name(&self) -> OsString {
        self.0.file_name().unwrap_or_default().to_owned()
    }

    /// Metadata of the entry itself, also if it is a symbolic link.
    pub fn metadata(&self) -> io::Result<Metadata> {
        if_simulated!(metadata(&self.0));
        std::fs::symlink_metadata(locate(&self.0)).map(Metadata::from)
    }
}

/// Lists a directory.
pub fn read_dir(
    path: impl AsRef<Path>,
) -> io::Result<Box<dyn Iterator<Item = io::Result<DirEntry>>>> {
    let (dir, located) = (path.as_ref().to_owned(), locate(path.as_ref()));
    if_simulated!(Ok(Box::new(
        sim::inspect(|disk| disk.list(&located))?.into_iter().map(DirEntry).map(Ok)
    )));
    let entries = std::fs::read_dir(located)?;
    Ok(Box::new(entries.map(move |entry| Ok(DirEntry(dir.join(entry?.file_name()))))))
}

/// Metadata of the file that a path leads to.
pub fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    let path = locate(path.as_ref());
    if_simulated!(sim::metadata(path.as_ref()));
    std::fs::metadata(path).map(Metadata::from)
}

/// Whether a path leads to a file or directory.
pub fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    if_simulated!(Ok(metadata(path).is_ok()));
    std::fs::exists(locate(path.as_ref()))
}

/// The absolute path without symbolic links.
pub fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    if_simulated!(metadata(&path).map(|_| crate::folder().join(path)));
    std::fs::canonicalize(locate(path.as_ref()))
}

/// Fails unless this process may write to the file or directory.
pub fn check_writable(path: impl AsRef<Path>) -> io::Result<()> {
    if_simulated!(metadata(path).map(drop));
    Ok(access(&*locate(path.as_ref()), Access::WRITE_OK)?)
}

/// Fails unless this process may execute the file.
pub fn check_executable(path: impl AsRef<Path>) -> io::Result<()> {
    if_simulated!(metadata(path).map(drop));
    Ok(access(&*locate(path.as_ref()), Access::EXEC_OK)?)
}

/// Reads a whole file.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let path = locate(path.as_ref());
    if_simulated!(sim::call(path.as_ref(), |disk| disk
        .read_file(path.as_ref())
        .map(<[u8]>::to_vec)));
    std::fs::read(path)
}

/// Reads a whole UTF-8 file.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(File::open(path)?)
}

/// Overwrites a file in place, without a sync.
pub fn write(path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) -> io::Result<()> {
    File::create(path)?.write_all(bytes.as_ref())
}

/// Changes the permissions.
pub fn set_permissions(path: impl AsRef<Path>, permissions: Permissions) -> io::Result<()> {
    if_simulated!(metadata(path).map(drop));
    std::fs::set_permissions(locate(path.as_ref()), permissions)
}

/// Creates a directory.
pub fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    let path = locate(path.as_ref());
    if_simulated!(sim::call(path.as_ref(), |disk| disk.create_dir(path.as_ref())));
    std::fs::create_dir(path)
}

/// Renames a file, replacing `to`.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (from, to) = (locate(from.as_ref()), locate(to.as_ref()));
    if_simulated!(sim::call(to.as_ref(), |disk| disk.rename(from.as_ref(), to.as_ref())));
    std::fs::rename(from, to)
}

/// Removes a file.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    let path = locate(path.as_ref());
    if_simulated!(sim::call(path.as_ref(), |disk| disk.remove(path.as_ref())));
    std::fs::remove_file(path)
}

/// Removes an empty directory. A simulated one stays.
pub fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    if_simulated!(Ok(()));
    std::fs::remove_dir(locate(path.as_ref()))
}
