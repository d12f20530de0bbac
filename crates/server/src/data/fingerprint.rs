//! Recognizes a data file by its last bytes, which hold a checksum.
//!
//! An inode number would miss a file that is overwritten in place. On some network file systems it also changes by itself, as
//! does the modification time.

use os::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

const BYTES: u64 = 64;

/// The bytes of a file that precede an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    end: u64,
    bytes: Vec<u8>,
}

impl Fingerprint {
    /// `None` if the file is shorter than `end`.
    pub fn at(file: &File, end: u64) -> io::Result<Option<Fingerprint>> {
        let mut bytes = vec![0; end.min(BYTES) as usize];
        match file.read_exact_at(&mut bytes, end.saturating_sub(BYTES)) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            result => result.map(|()| Some(Fingerprint { end, bytes })),
        }
    }

    /// That of a whole file; `None` if it does not exist.
    pub fn of(path: &Path) -> io::Result<Option<Fingerprint>> {
        let Some(file) = open(path)? else { return Ok(None) };
        Fingerprint::at(&file, file.metadata()?.len())
    }

    /// A form for storing, which reveals no data.
    pub fn text(&self) -> String {
        format!("{} {:016x}\n", self.end, structures::crc64::crc64(&self.bytes))
    }

    /// Whether a file has the same bytes at the same place. It may have grown.
    pub fn is_in(&self, file: &File) -> io::Result<bool> {
        Ok(Fingerprint::at(file, self.end)?.as_ref() == Some(self))
    }
}

/// `None` if the file does not exist.
pub fn open(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
