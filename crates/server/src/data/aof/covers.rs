//! The file `<appendfilename>.covers` beside the AOF's parts. It lists the RDB that the AOF's server has written or loaded, so that a
//! start can tell it from one that was saved without the AOF or restored. Its lock says that a server has the AOF.
//!
//! **A new RDB is listed before it gets its name.** The file has four lines of fixed length, which are overwritten in place: the
//! present RDB, the next one, the last one with another name or of another server, and the AOF's [`Extent`] when a shutdown last saved
//! an RDB. A machine has no such file.

use super::Files;
use os::fs::File;
use os::time::{Duration, Instant};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

const LINE: usize = 64;
const OTHERS_AT: u64 = 2 * LINE as u64;
const SAVED_AT: u64 = 3 * LINE as u64;
/// Bytes of each end of an RDB that identify it. They hold the time of the snapshot and the checksum.
const EDGE: u64 = 256;
/// How long a server that has closed its port may take to exit.
const EXITING: Duration = Duration::from_millis(200);

/// Identifies an RDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    len: u64,
    crc: u64,
}

impl Digest {
    pub fn of(path: &Path) -> io::Result<Digest> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let edge = len.min(EDGE);
        let mut bytes = vec![0; 2 * edge as usize];
        let (head, tail) = bytes.split_at_mut(edge as usize);
        file.read_exact_at(head, 0).and_then(|()| file.read_exact_at(tail, len - edge))?;
        // Bytes that are followed by their own CRC all have the same CRC.
        bytes.reverse();
        Ok(Digest { len, crc: structures::crc64::crc64(&bytes) })
    }

    fn text(&self) -> String {
        format!("{} {:016x} ", self.len, self.crc)
    }
}

/// An RDB, and the number of the first base with which the AOF has its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    pub digest: Digest,
    pub base_seq: i64,
}

fn padded(text: &str) -> String {
    format!("{text:0$}\n", LINE - 1)
}

fn line(listed: Option<Listed>) -> String {
    padded(&listed.map(|it| format!("{}{}", it.digest.text(), it.base_seq)).unwrap_or_default())
}

/// Identifies the content of an AOF, by its manifest and its size. Every write and every rewrite changes it.
pub struct Extent(String);

impl Extent {
    pub fn of(files: &Files) -> Option<Extent> {
        let manifest = Digest::of(&files.manifest()).ok()?;
        let size = files.size(&files.read_manifest().ok()?).ok()?;
        Some(Extent(padded(&format!("saved {}{size}", manifest.text()))))
    }
}

/// Records that an RDB has every write of the AOF up to `extent`.
pub fn write_saved(files: &Files, extent: &Extent) -> io::Result<()> {
    write_at(files, SAVED_AT, &extent.0)
}

/// Whether an RDB was saved with every write of the AOF.
pub fn is_saved(files: &Files) -> bool {
    let text = os::fs::read_to_string(files.covers()).unwrap_or_default();
    Extent::of(files).is_some_and(|extent| text.ends_with(&extent.0))
}

/// See [`Listed::base_seq`]. `None` for an RDB that is not listed.
pub fn find(files: &Files, digest: &Digest) -> Option<i64> {
    let text = os::fs::read_to_string(files.covers()).ok()?;
    text.lines().find_map(|line| line.strip_prefix(&digest.text())?.trim_end().parse().ok())
}

fn open(files: &Files) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(files.covers())
}

fn write_at(files: &Files, at: u64, text: &str) -> io::Result<()> {
    let mut file = open(files)?;
    file.seek(SeekFrom::Start(at))?;
    file.write_all(text.as_bytes())?;
    file.sync_data()
}

/// Lists the present RDB and the next one.
pub fn write(files: &Files, rdbs: [Option<Listed>; 2]) -> io::Result<()> {
    write_at(files, 0, &rdbs.map(line).concat())
}

/// Lists an RDB with another name, or of a server that shares the directory, so that no start takes it for a restored one.
pub fn write_other(files: &Files, rdb: Listed) -> io::Result<()> {
    write_at(files, OTHERS_AT, &line(Some(rdb)))
}

/// The lock of an AOF, held until it is dropped.
pub struct Claim(#[expect(dead_code)] File);

/// Takes the lock. `None` if another process has it.
pub fn claim(files: &Files) -> Result<Option<Claim>, String> {
    files.make_dir()?;
    let failed =
        |error| format!("Can't open {}: {}", files.covers().display(), os::sys::reason(&error));
    let file = open(files).map_err(failed)?;
    Ok(lock(&file).then_some(Claim(file)))
}

/// Whether another process has the lock.
pub fn is_claimed(files: &Files) -> bool {
    File::open(files.covers()).is_ok_and(|file| !lock(&file))
}

fn lock(file: &File) -> bool {
    let began = Instant::now();
    while !file.try_lock().unwrap_or(true) {
        if began.elapsed() > EXITING {
            return false;
        }
        os::thread::sleep(EXITING / 20);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use os::fs;

    #[test]
    fn an_rdb_is_listed_until_its_line_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        runtime::Instance::new(dir.path()).within(|| {
            let files = Files { dir: "aof".into(), filename: b"a".to_vec() };
            let [old, new, other] = ["old", "new", "other"].map(|text| {
                fs::write("rdb", text).unwrap();
                Digest::of("rdb".as_ref()).unwrap()
            });
            let held = claim(&files).unwrap().unwrap();
            assert!(is_claimed(&files) && claim(&files).unwrap().is_none());
            write_other(&files, Listed { digest: other, base_seq: 0 }).unwrap();
            let listed = |digest, base_seq| Some(Listed { digest, base_seq });
            write(&files, [listed(old, 1), listed(new, i64::MAX)]).unwrap();
            assert_eq!([old, new, other].map(|it| find(&files, &it)), [1, i64::MAX, 0].map(Some));
            write(&files, [listed(new, 2), None]).unwrap();
            assert_eq!([old, new, other].map(|it| find(&files, &it)), [None, Some(2), Some(0)]);
            drop(held);
            assert!(!is_claimed(&files));
        });
    }
}
