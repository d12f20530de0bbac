//! Big files that go: old parts of the append-only file, an RDB that is replaced.
//!
//! The system frees a file's pages and blocks in the call that takes its last name, or closes it last: a second for 2 GiB, and
//! with `discard` the disk does little else meanwhile. So the file is kept open while its name goes, and a thread of its own
//! frees it piece by piece, with turns for the syncs that clients wait for.
//!
//! Source: redis 7.0 `replication.c:bg_unlink` (the close in the background; the pieces are our own).

use os::fs::{self, File};
use os::sys;
use os::time::Instant;
use std::io::Result;
use std::path::Path;

/// Bytes that are freed at once: a millisecond or two.
const PIECE: u64 = 2 << 20;

/// Removes a file.
pub fn remove(path: &Path) -> Result<()> {
    let old = hold(path);
    fs::remove_file(path)?;
    old.into_iter().for_each(free);
    Ok(())
}

/// Gives a file that is on disk the name of another one, in a way that outlasts a power failure.
pub fn replace(new: &Path, path: &Path) -> Result<()> {
    let old = hold(path);
    fs::rename(new, path)?;
    // Until then the name may come back to the old one, which has to be whole.
    runtime::state_file::sync_dir_of(path)?;
    old.into_iter().for_each(free);
    Ok(())
}

/// `None` if it is small, or can't be opened: then it goes with its name.
fn hold(path: &Path) -> Option<File> {
    fs::metadata(path).ok().filter(|facts| facts.is_file() && facts.len() > PIECE)?;
    File::open(path).ok()
}

fn free(file: File) {
    // Without a thread it is closed here.
    let _ = runtime::spawn("delete", move || {
        // A backup may have linked it, or be reading it: then it is just closed.
        if let Some(file) = sys::reopen_if_ours_alone(file) {
            // The close frees what is left.
            let _ = shrink(&file);
        }
    });
}

fn shrink(file: &File) -> Result<()> {
    for pieces in (0..file.metadata()?.len().div_ceil(PIECE)).rev() {
        let begun = Instant::now();
        file.set_len(pieces * PIECE)?;
        os::thread::sleep(begun.elapsed());
    }
    Ok(())
}
