//! Half-written snapshots of processes that were killed.
//!
//! Each snapshot has the number of its process in its name, so no later one writes over it. Redis leaves them, and a server that is
//! killed during every save, for want of memory, fills its disk.

use crate::log::NOTICE;
use os::fs::File;
use std::path::Path;

/// Removes those in a folder. For a start, before this process has written any.
pub fn remove(folder: &Path) {
    for entry in os::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let bytes = entry.metadata().map_or(0, |metadata| metadata.len());
        if is_left_over(&path) && os::fs::remove_file(&path).is_ok() {
            let path = path.display();
            let text = format!("Removed {path}: {bytes} bytes left by a crashed process");
            crate::log::write(NOTICE, &text);
        }
    }
}

fn is_left_over(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some(pid) = process_of(name) else { return false };
    let is_gone = pid == os::process::id() || !os::process::is_running(pid);
    // Somebody may have called a copy so, or the data file itself.
    let may_be_wanted = || name == format!("temp-{pid}.rdb") && ends_as_rdb(path).unwrap_or(true);
    is_gone && !may_be_wanted()
}

/// The names are those of `server::snapshot`, `server::link` and `server::aof`, and Redis's.
fn process_of(name: &str) -> Option<u32> {
    let number = |text: &str| stdx::parse_u64(text.as_bytes());
    let name = name.strip_prefix("temp-")?;
    let pid = match name.strip_suffix(".rdb").map(|name| (name, name.split_once('.'))) {
        Some((_, Some((unix, pid)))) => {
            (unix.len() == 10 && number(unix).is_some()).then_some(pid)?
        }
        Some((name, None)) if name.starts_with("flush-") => name.rsplit('-').next()?,
        Some((name, None)) => name.strip_prefix("repl-").unwrap_or(name),
        None => name.strip_prefix("rewriteaof-bg-")?.strip_suffix(".aof")?,
    };
    u32::try_from(number(pid)?).ok()
}

/// An RDB ends with the byte 0xff and eight bytes of checksum.
fn ends_as_rdb(path: &Path) -> std::io::Result<bool> {
    let (file, mut byte) = (File::open(path)?, [0]);
    if let Some(at) = file.metadata()?.len().checked_sub(9) {
        file.read_exact_at(&mut byte, at)?;
    }
    Ok(byte == [0xff])
}

#[cfg(test)]
mod tests {
    #[test]
    fn names() {
        for name in [
            "temp-7.rdb",
            "temp-1700000000.7.rdb",
            "temp-repl-7.rdb",
            "temp-flush-1f-7.rdb",
            "temp-rewriteaof-bg-7.aof",
        ] {
            assert_eq!(super::process_of(name), Some(7), "{name}");
        }
        for name in [
            "dump.rdb",
            "temp-mine.rdb",
            "temp-1.7.rdb",
            "temp-007.rdb",
            "temp-7.aof",
            "temp-appendonly.aof.incr",
        ] {
            assert_eq!(super::process_of(name), None, "{name}");
        }
    }
}
