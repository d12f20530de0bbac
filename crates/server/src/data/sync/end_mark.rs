//! How far the AOF has been fsynced, stored beside it so that a start notices if it was cut.
//!
//! The line is overwritten after each fsync of the AOF, so it is never ahead. It is fsynced only once a second: it is exact
//! after a crash of the process, and may be that much behind after a power failure.

use os::fs::File;
use std::io::{ErrorKind, Seek, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, PoisonError};
use structures::crc64::Crc64;

/// How the file's name starts.
pub const NAME: &str = "redoubt-sync-end";

/// See the module's documentation.
pub struct EndMark {
    path: PathBuf,
    /// Used by whoever holds the AOF writer lock.
    file: Mutex<Option<File>>,
    is_dirty: AtomicBool,
    /// The open file has lost its name, so the next write creates another.
    is_deleted: AtomicBool,
}

fn line(owner: u64, offset: u64) -> String {
    let (text, mut crc) = (format!("{owner:020} {offset:020}"), Crc64::new());
    crc.update(text.as_bytes());
    format!("{text} {:016x}\n", crc.value())
}

fn parse(text: &str) -> Option<(u64, u64)> {
    let mut numbers = text.split(' ').map(str::parse);
    let (owner, offset) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    (line(owner, offset) == text).then_some((owner, offset))
}

impl EndMark {
    /// The file is created by the first write.
    pub fn new(path: PathBuf) -> EndMark {
        EndMark {
            path,
            file: Mutex::new(None),
            is_dirty: AtomicBool::new(false),
            is_deleted: AtomicBool::new(false),
        }
    }

    /// The incarnation and the offset, unless the file is missing or torn.
    pub fn read(&self) -> Option<(u64, u64)> {
        parse(&os::fs::read_to_string(&self.path).ok()?)
    }

    /// A failure leaves an older mark, which is still true.
    pub fn write(&self, owner: u64, offset: u64) {
        let open = || File::options().write(true).create(true).truncate(false).open(&self.path);
        // The lock is not held while the disk works.
        let slot = || self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = slot().take().filter(|_| !self.is_deleted.swap(false, SeqCst));
        let Some(mut file) = taken.or_else(|| open().ok()) else { return };
        let _ = file.rewind().and_then(|()| file.write_all(line(owner, offset).as_bytes()));
        self.is_dirty.store(true, SeqCst);
        *slot() = Some(file);
    }

    /// Makes the last write durable.
    pub fn sync(&self) {
        if self.is_dirty.swap(false, SeqCst) {
            let result = File::open(&self.path).and_then(|file| file.sync_data());
            self.is_deleted
                .store(result.is_err_and(|error| error.kind() == ErrorKind::NotFound), SeqCst);
        }
    }
}

/// Tells the next start that an AOF was repaired, if `path` is an end mark. The mark alone may be too old to show that.
pub fn note_aof_repair(path: PathBuf) {
    let name = path.file_name().and_then(|name| name.to_str());
    let is_mark = name.is_some_and(|name| name.starts_with(NAME));
    let mark = EndMark::new(path);
    if is_mark && let Some((owner, _)) = mark.read() {
        mark.write(owner, u64::MAX);
        mark.sync();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_was_torn_or_changed_is_ignored() {
        let text = line(u64::MAX, 500);
        assert_eq!(parse(&text), Some((u64::MAX, 500)));
        assert_eq!(parse(&text.replace("0500 ", "0900 ")), None);
        assert!((0..text.len()).all(|end| parse(&text[..end]).is_none()));
    }
}
