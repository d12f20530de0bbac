//! A snapshot that must leave disk space for the node's own files.

use super::sink::Outlet;
use super::{RdbOf, temp_file, write_rdb};
use crate::data::cache::{SyncedFile, Wanted};
use crate::data::delete;
use node::Node;
use std::io::{self, Write};
use std::path::Path;

struct Limited {
    file: SyncedFile,
    left: u64,
}

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() as u64 > self.left {
            let why = "it needs more than half of the free disk space";
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        self.file.write(bytes).inspect(|written| self.left -= *written as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Outlet for Limited {}

/// Writes an RDB to `path`, unless it needs more than half of the free space.
pub fn save(node: &Node, path: &Path) -> io::Result<()> {
    let (temp, left) = (temp_file(), os::sys::free_bytes_here()? / 2);
    let file = SyncedFile::create(node, &temp, true, Wanted::SomeDay)?;
    write_rdb(node, Limited { file, left }, &RdbOf::default(), &|| false, &mut |_| {})
        .and_then(|output| output.file.finish())
        .and_then(|()| delete::replace(&temp, path))
        .inspect_err(|_| _ = delete::remove(&temp))
}
