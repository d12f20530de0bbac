//! The file calls of a simulated process. They take time, so a crash can fall between any two.

use super::disk::{Disk, Ino};
use super::kernel::with;
use super::task;
use crate::fs::{Metadata, OpenOptions, Permissions};
use std::io::{Error, ErrorKind, Result, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Bounds on the duration of a call other than a sync.
const CALL_US: (u64, u64) = (0, 15);
/// How often a thread checks whether a stalled disk works again.
const STALL_CHECK_US: u64 = 1000;

/// A call that is answered from the kernel's caches. Destructors of a killed process get an error.
pub fn inspect<R>(f: impl FnOnce(&mut Disk) -> Result<R>) -> Result<R> {
    with(|kernel| match kernel.process() {
        Some(_) => f(&mut kernel.here().disk),
        None => Err(Error::other("the process has ended")),
    })
}

/// A call that needs the disk.
pub fn call<R>(path: &Path, f: impl FnOnce(&mut Disk) -> Result<R>) -> Result<R> {
    wait_for_disk(path, CALL_US);
    inspect(f)
}

fn wait_for_disk(path: &Path, (low_us, high_us): (u64, u64)) {
    let wait = || {
        task::sleep_between(low_us, high_us);
        while with(|kernel| kernel.now_us < kernel.here().disk.faults.stalled_until_us) {
            task::sleep_between(STALL_CHECK_US, STALL_CHECK_US);
        }
    };
    let is_concurrent = with(|kernel| {
        Some((kernel.options.is_concurrent_io)(&kernel.tasks[kernel.task?.0].name, path))
    });
    match is_concurrent.filter(|_| !std::thread::panicking()) {
        Some(true) => wait(),
        Some(false) => task::exclusively(wait),
        None => {}
    }
}

pub fn metadata(path: &Path) -> Result<Metadata> {
    inspect(|disk| Ok(describe(if disk.is_dir(path) { None } else { Some(disk.read_file(path)?) })))
}

fn describe(contents: Option<&[u8]>) -> Metadata {
    Metadata {
        modified: None,
        changed: None,
        len: contents.map_or(0, |bytes| bytes.len() as u64),
        is_file: contents.is_some(),
        is_dir: contents.is_none(),
        permissions: Permissions::from_mode(0o644),
    }
}

/// An open simulated file or directory.
#[derive(Clone, Debug)]
pub struct File {
    path: PathBuf,
    /// `None` for a directory.
    ino: Option<Ino>,
    position: Arc<AtomicUsize>,
    append: bool,
}

impl File {
    pub(crate) fn open(path: &Path, options: &OpenOptions) -> Result<File> {
        let ino = call(path, |disk| {
            (!disk.is_dir(path))
                .then(|| disk.open(path, options.create, options.truncate))
                .transpose()
        })?;
        Ok(File { path: path.into(), ino, position: Arc::default(), append: options.append })
    }

    fn call<R>(&self, f: impl FnOnce(&mut Disk, Ino) -> Result<R>) -> Result<R> {
        call(&self.path, |disk| f(disk, self.ino.ok_or(ErrorKind::IsADirectory)?))
    }

    pub(crate) fn metadata(&self) -> Result<Metadata> {
        inspect(|disk| Ok(describe(self.ino.map(|ino| disk.data(ino)))))
    }

    pub(crate) fn set_len(&self, len: u64) -> Result<()> {
        self.call(|disk, ino| {
            disk.set_len(ino, len as usize);
            Ok(())
        })
    }

    pub(crate) fn sync_all(&self) -> Result<()> {
        wait_for_disk(
            &self.path,
            with(|kernel| kernel.here().disk.faults.sync_us.unwrap_or(kernel.options.sync_us)),
        );
        inspect(|disk| match self.ino {
            Some(ino) => disk.sync(ino),
            None => disk.sync_dir(&self.path),
        })
    }

    fn read_at(&self, out: &mut [u8], offset: usize) -> Result<usize> {
        self.call(|disk, ino| {
            std::io::Read::read(&mut disk.data(ino).get(offset..).unwrap_or_default(), out)
        })
    }

    pub(crate) fn read_exact_at(&self, out: &mut [u8], offset: u64) -> Result<()> {
        let count = self.read_at(out, offset as usize)?;
        if count == out.len() { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
    }

    pub(crate) fn read(&self, out: &mut [u8]) -> Result<usize> {
        let count = self.read_at(out, self.position.load(Relaxed))?;
        self.position.fetch_add(count, Relaxed);
        Ok(count)
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> Result<usize> {
        self.call(|disk, ino| {
            let at = if self.append { disk.data(ino).len() } else { self.position.load(Relaxed) };
            disk.write(ino, at, bytes).inspect(|count| self.position.store(at + count, Relaxed))
        })
    }

    pub(crate) fn seek(&self, to: SeekFrom) -> Result<u64> {
        let (base, offset) = match to {
            SeekFrom::Start(at) => (at, 0),
            SeekFrom::Current(offset) => (self.position.load(Relaxed) as u64, offset),
            SeekFrom::End(offset) => (self.metadata()?.len, offset),
        };
        let at = base.checked_add_signed(offset).ok_or(ErrorKind::InvalidInput)?;
        self.position.store(at as usize, Relaxed);
        Ok(at)
    }
}
