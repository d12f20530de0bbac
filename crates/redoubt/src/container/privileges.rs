//! `REDOUBT_RUN_AS`: start as root, take over the data directory, and drop privileges.

use super::volume;
use config::Config;
use rustix::fs::{Dir, FileType, Gid, Mode, OFlags, Uid, fchown, fstat, openat};
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The user and group of Bitnami's images, which can then still use the volume.
const BITNAMI_USER: (u32, u32) = (1001, 0);
/// Deep enough for the AOF files in a node's directory below a custom `dir`.
const DEPTH_MAX: usize = 8;

/// Sets umask 0077, and returns the IDs in `user` (`UID:GID`) if the process has to switch to them.
fn prepare(user: &str) -> Result<Option<(u32, u32)>, String> {
    let id = |text: &str| text.parse().ok().filter(|&id| id != u32::MAX);
    let user = user.split_once(':').and_then(|(uid, gid)| id(uid).zip(id(gid)));
    let user = user.ok_or("REDOUBT_RUN_AS must be a numeric UID:GID, such as 999:999.")?;
    rustix::process::umask(Mode::from_raw_mode(0o077));
    Ok((rustix::process::geteuid().is_root() && user.0 != 0).then_some(user))
}

/// [`drop_to`] for a server that stores nothing.
pub fn drop_without_volume(user: &str) -> Result<(), String> {
    prepare(user)?.map_or(Ok(()), |(uid, gid)| switch_user(uid, gid))
}

/// Sets umask 0077 and, if running as root, becomes `user` (`UID:GID`). `base` is the data volume.
pub fn drop_to(user: &str, base: &Path, config: &Config) -> Result<(), String> {
    let Some(user) = prepare(user)? else { return Ok(()) };
    // The server can rewrite its `dir`, so root only acts on paths that the image fixes.
    let (root, (uid, gid)) = match volume::bitnami_dirs(true).find(|dir| dir == base) {
        Some(dir) => (dir, BITNAMI_USER),
        None => (volume::working_dir(), user),
    };
    if root.parent().is_some() && root.canonicalize().is_ok_and(|real| real == root) {
        let files = [
            &config.dbfilename,
            &config.appenddirname,
            &config.appendfilename,
            &config.cluster_config_file,
            &config.aclfile,
            &config.logfile,
        ];
        let is_ours = |name: &OsStr| {
            ["node-", "redoubt-", ".redoubt-", "temp-", "sentinel.conf", "redis.conf"]
                .iter()
                .any(|start| name.as_bytes().starts_with(start.as_bytes()))
                || files.iter().any(|file| base.join(file.as_path()).starts_with(root.join(name)))
        };
        // A read-only mount stays as it is; claiming the directory reports what cannot be written.
        let _ = take_over(rustix::fs::CWD, root.as_os_str(), (uid, gid), &is_ours, DEPTH_MAX);
    }
    switch_user(uid, gid)
}

fn switch_user(uid: u32, gid: u32) -> Result<(), String> {
    // SAFETY: setgroups reads no memory for an empty list, and the other calls take only integers.
    let failed = unsafe {
        libc::setgroups(0, std::ptr::null()) != 0
            || libc::setgid(gid) != 0
            || libc::setuid(uid) != 0
    };
    if failed {
        return Err(format!(
            "Cannot switch to user {uid}:{gid} ({}). Allow the capabilities SETUID and SETGID, or set `user:`.",
            os::sys::reason(&io::Error::last_os_error())
        ));
    }
    // Changing the user hands /proc/self to root, and the server writes its OOM score there.
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::Dumpable);
    Ok(())
}

/// Changes the owner of a file, or of a directory and its `wanted` entries. It works on
/// descriptors and skips links, so nobody who shares the volume can redirect it elsewhere.
fn take_over(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    user: (u32, u32),
    wanted: &dyn Fn(&OsStr) -> bool,
    depth: usize,
) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = openat(parent, name, flags, Mode::empty())?;
    let stat = fstat(&file)?;
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory if depth > 0 => {
            for entry in Dir::read_from(&file)? {
                let entry = entry?;
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                if name != "." && name != ".." && wanted(name) {
                    let _ = take_over(file.as_fd(), name, user, &|_| true, depth - 1);
                }
            }
        }
        FileType::RegularFile if stat.st_nlink == 1 => {}
        _ => return Ok(()),
    }
    if stat.st_uid != user.0 {
        fchown(&file, Some(Uid::from_raw(user.0)), Some(Gid::from_raw(user.1)))?;
    }
    Ok(())
}
