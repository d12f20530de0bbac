//! Small files that are replaced whole and must survive a crash, and a thread that keeps one up to date.

mod copies;

pub use copies::{Copies, forget};

use os::privacy::Holds;
use os::sync::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

const EIO: i32 = 5;

/// Replaces a file: writes a new one, syncs it and renames it. Where a rename is impossible (a file
/// that is mounted by itself into a container) it is written in place, after a copy was kept.
/// Files that hold passwords are for their owner alone.
pub fn replace(path: &Path, text: &[u8], secret: bool) -> io::Result<()> {
    let mode = mode_for(path, secret);
    match copies::track(path, text, mode, rename_over) {
        Ok(()) => sync_dir_of(path),
        // On a failing disk, writing in place would only destroy the old contents.
        Err(error) if error.raw_os_error() == Some(EIO) => Err(error),
        Err(error) => copies::track(path, text, mode, in_place).map_err(|second| {
            io::Error::new(
                second.kind(),
                format!("{error}; writing in place failed as well: {second}"),
            )
        }),
    }
}

fn mode_for(path: &Path, secret: bool) -> u32 {
    match os::fs::metadata(path) {
        Ok(meta) if !secret => meta.permissions().mode() & 0o777,
        Ok(meta) => meta.permissions().mode() & 0o700,
        Err(_) if secret => Holds::Secrets.mode(),
        Err(_) => 0o644,
    }
}

/// Like [`replace`], for a file that must never be torn. It fails rather than write in place.
pub fn replace_atomically(path: &Path, text: &[u8]) -> io::Result<()> {
    copies::track(path, text, mode_for(path, false), rename_over).and_then(|()| sync_dir_of(path))
}

/// Like [`replace_atomically`], for a file that only its owner may read.
pub fn replace_secret_atomically(path: &Path, text: &[u8]) -> io::Result<()> {
    copies::track(path, text, Holds::Secrets.mode(), rename_over).and_then(|()| sync_dir_of(path))
}

/// Makes the file's name durable.
pub fn sync_dir_of(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    os::fs::File::open(dir)?.sync_dir()
}

/// Reads a file of [`replace_atomically`], and makes it durable: its writer may have been killed just after the rename.
pub fn read_durably(path: &Path) -> io::Result<Vec<u8>> {
    let text = os::fs::read(path)?;
    // A failing disk is no reason to stay down. The next save reports it.
    let _ = sync_dir_of(path);
    copies::note_read(path, &text);
    Ok(text)
}

fn rename_over(path: &Path, text: &[u8], mode: u32) -> io::Result<()> {
    let mut temp = path.as_os_str().to_owned();
    temp.push(format!(".{}.tmp", os::process::id()));
    let temp = PathBuf::from(temp);
    // A new file follows the umask, and any other keeps its mode.
    let written = write_synced(&temp, text, mode, os::fs::exists(path).unwrap_or(false));
    let renamed = written.and_then(|()| os::fs::rename(&temp, path));
    renamed.inspect_err(|_| _ = os::fs::remove_file(&temp))
}

fn write_synced(path: &Path, text: &[u8], mode: u32, ignores_umask: bool) -> io::Result<()> {
    // An old file would keep its mode.
    if os::fs::exists(path)? {
        os::fs::remove_file(path)?;
    }
    let mut file =
        os::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path)?;
    if ignores_umask {
        // This only adds what the umask has taken, so a file system without chmod does no harm.
        let _ = file.set_permissions(os::fs::Permissions::from_mode(mode));
    }
    file.write_all(text)?;
    file.sync_all()
}

fn in_place(path: &Path, text: &[u8], mode: u32) -> io::Result<()> {
    let mut file = os::fs::OpenOptions::new().write(true).open(path)?;
    // Only its owner can change the mode. Refusing the write would cost a sentinel its vote.
    let excess = file.metadata()?.permissions().mode() & 0o077 & !mode;
    if excess != 0
        && file.set_permissions(os::fs::Permissions::from_mode(mode)).is_err()
        && excess & 0o004 != 0
    {
        let path = path.display();
        crate::log::warning(&format!(
            "{path} holds passwords, and every local user can read it. Run chmod o-r on it."
        ));
    }
    let old = os::fs::read(path).unwrap_or_default();
    let copy = std::env::temp_dir().join(format!(
        "redoubt-{}-{}",
        os::process::id(),
        path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default()
    ));
    // Without a copy a crash in the next line would lose the file; with a read-only place for
    // copies we still have to try.
    let kept = write_synced(&copy, &old, mode & Holds::Secrets.mode(), false).is_ok();
    file.write_all(text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    if kept {
        let _ = os::fs::remove_file(&copy);
    }
    Ok(())
}

struct Slot<T> {
    next: Option<(T, Vec<u8>)>,
    busy: bool,
}

/// Writes a file in the background. A newer text replaces one that still waits, so the result for a token covers all earlier ones.
pub struct Writer<T> {
    path: PathBuf,
    slot: Mutex<Slot<T>>,
    changed: Condvar,
}

impl<T: Send + 'static> Writer<T> {
    /// Keeps the file at `path`.
    pub fn new(path: PathBuf) -> Arc<Writer<T>> {
        let slot = Mutex::new(Slot { next: None, busy: false });
        Arc::new(Writer { path, slot, changed: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, Slot<T>> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes this the file's text, soon.
    pub fn write(&self, token: T, text: Vec<u8>) {
        self.lock().next = Some((token, text));
        self.changed.notify_all();
    }

    /// Waits until nothing is left to be written, but not longer than this.
    pub fn settle(&self, timeout: Duration) {
        let slot = self.lock();
        // Either way the role ends next.
        let _ =
            self.changed.wait_timeout_while(slot, timeout, |slot| slot.busy || slot.next.is_some());
    }

    /// Starts the thread; `done` is told what has become of each text. A file that `is_secret` is
    /// for its owner alone.
    pub fn spawn(
        self: &Arc<Writer<T>>,
        is_secret: fn(&[u8]) -> bool,
        done: impl Fn(T, io::Result<()>) + Send + 'static,
    ) -> Result<(), String> {
        let writer = Arc::clone(self);
        crate::spawn("disk", move || {
            loop {
                let (token, text) = writer.take();
                done(token, replace(&writer.path, &text, is_secret(&text)));
                writer.lock().busy = false;
                writer.changed.notify_all();
            }
        })
    }

    fn take(&self) -> (T, Vec<u8>) {
        let mut slot = self.lock();
        loop {
            if let Some(next) = slot.next.take() {
                slot.busy = true;
                return next;
            }
            slot = self.changed.wait(slot).unwrap_or_else(PoisonError::into_inner);
        }
    }
}
