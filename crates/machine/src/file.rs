//! A machine's directory: `redoubt-machine`, the lock, and an earlier server's files.

use crate::Options;
use config::Config;
use group::wire::{FILE_NAME, Saved};
use os::fs::{self, File, Permissions};
use runtime::state_file;
use server::io::sealed;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The file's name.
pub const NAME: &str = FILE_NAME;
/// With shards, the data node's `nodes.conf`.
pub(crate) const NODES_FILE: &str = "redoubt-cluster";
/// The way out for a machine that has lost its identity. Its directory may hold the only copy of the data.
pub(crate) const REJOIN: &str = "Move this directory away, and keep it. With an empty directory the machine rejoins its group as a new \
    one. If no other machine has the data, found a new group with --from and the old directory's appendonlydir.";
/// The sentinel's directory.
pub(crate) const SENTINEL_DIR: &str = "redoubt-sentinel";
/// Where the files of the server that had the directory go when a machine moves in.
pub(crate) const EARLIER_DIR: &str = "redoubt-before-node";
/// Where the copy of `--from`'s files lies until a group has taken it.
pub(crate) const STAGING_DIR: &str = "redoubt-import";

/// Reads the file in `dir`, if there is one.
pub fn read(dir: &Path) -> Result<Option<Saved>, String> {
    let path = dir.join(NAME);
    sealed::read(&path, Saved::parse)
        .map_err(|why| format!("Cannot read {}: {why}.", path.display()))
}

pub(crate) fn write(saved: &Saved, dir: &Path) -> io::Result<()> {
    state_file::replace_secret_atomically(
        &dir.join(NAME),
        &sealed::seal(&membership::encode(saved)),
    )
}

/// The machine's own login, and then its former ones.
pub(crate) fn logins(saved: &Saved) -> Vec<topology::Login> {
    let secrets = [&saved.secret].into_iter().chain(&saved.renewal.former);
    secrets.map(|it| topology::Login { password: it.clone().into(), ..login(saved) }).collect()
}

/// Creates a directory and its parents, durably.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    if fs::exists(dir)? {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), create_dir)?;
    fs::create_dir(dir).and_then(|()| state_file::sync_dir_of(dir))
}

/// Creates the directory, and keeps other processes out of it while the result is open.
pub(crate) fn claim(dir: &Path) -> Result<File, String> {
    let open = || {
        create_dir(&dir.join(SENTINEL_DIR))?;

        File::options().write(true).create(true).truncate(false).open(lock_path(dir))
    };
    let file = open().map_err(|error| {
        format!("Cannot write the directory {}: {}.", dir.display(), os::sys::reason(&error))
    })?;
    match file.try_lock() {
        Ok(true) => Ok(file),
        Err(error) => Err(format!("Cannot lock {}: {}.", dir.display(), os::sys::reason(&error))),
        Ok(false) => Err(format!(
            "Another `redoubt node` uses {}. Each machine needs its own directory.",
            dir.display()
        )),
    }
}

/// Closes the machine's files to other users, and the directory too unless it holds anything else. The files that it creates later
/// are private by the umask. A file system may refuse, or another user may own the directory.
pub(crate) fn make_private(options: &Options) {
    let close = |path: &Path| {
        let mode = fs::metadata(path)?.permissions().mode();
        // A directory with the sticky bit is meant for everybody.
        match mode & 0o077 != 0 && mode & 0o1000 == 0 {
            true => fs::set_permissions(path, Permissions::from_mode(mode & !0o077)),
            false => Ok(()),
        }
    };
    let (dir, config) = (options.dir(), &options.config);
    let data = server_files(&dir, config);
    let entries = fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let (own, others): (Vec<_>, Vec<_>) = entries.partition(|path| {
        data.contains(path)
            || path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"redoubt-"))
    });
    own.iter()
        .filter(|path| fs::metadata(path).is_ok_and(|it| it.is_file() || it.is_dir()))
        .for_each(|path| _ = close(path));
    let (archive, socket) =
        (options.backup_to.as_ref().map(PathBuf::from), config.unixsocket.as_path().to_owned());
    let mut shared = [options.client_socket.clone(), archive, Some(socket)]
        .into_iter()
        .flatten()
        .filter_map(|it| std::path::absolute(it).ok());
    if others.iter().all(|path| path.ends_with("lost+found"))
        && !shared.any(|path| path.starts_with(&dir))
    {
        _ = close(&dir);
    }
}

fn lock_path(dir: &Path) -> PathBuf {
    dir.join(NAME).with_extension("lock")
}

/// Creates again what [`claim`] has created, if that was deleted. Returns the new lock if one was needed.
pub(crate) fn renew_claim(dir: &Path) -> Result<Option<File>, String> {
    if fs::exists(lock_path(dir)).is_ok_and(|exists| !exists) {
        return claim(dir).map(Some);
    }
    create_dir(&dir.join(SENTINEL_DIR)).map(|()| None).map_err(|error| os::sys::reason(&error))
}

/// The files that a data server has left in `dir`.
pub(crate) fn server_files(dir: &Path, config: &Config) -> Vec<PathBuf> {
    let is_data = |name: &str| {
        let is_own = [NAME, SENTINEL_DIR, EARLIER_DIR].iter().any(|own| name.starts_with(own));
        let is_state =
            ["redoubt-sync", "redoubt-settings", "redoubt-role", "redoubt-id", NODES_FILE]
                .iter()
                .any(|start| name.starts_with(start));
        let files = [&config.dbfilename, &config.appenddirname, &config.appendfilename];
        !is_own && (is_state || files.iter().any(|file| file.to_str() == name))
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| is_data(&entry.file_name().to_string_lossy()));
    entries.map(|entry| entry.path()).collect()
}

/// Whether one of those is a state file of Redoubt, and no RDB or AOF.
pub(crate) fn is_state(path: &Path, config: &Config) -> bool {
    let files = [&config.dbfilename, &config.appenddirname, &config.appendfilename];
    files.iter().all(|file| path.file_name() != Some(file.as_path().as_os_str()))
}

/// Moves them out of the way.
pub(crate) fn set_aside(dir: &Path, files: &[PathBuf]) -> io::Result<()> {
    let aside = dir.join(EARLIER_DIR);
    create_dir(&aside)?;
    for path in files {
        let target = aside.join(path.file_name().unwrap_or_default());
        if fs::exists(&target)? {
            return Err(io::Error::other(format!("{} exists", target.display())));
        }
        state_file::forget(path);
        fs::rename(path, &target).and_then(|()| state_file::sync_dir_of(&target))?;
    }
    state_file::sync_dir_of(&aside)
}

/// Tells where [`set_aside`] has put the data files.
pub(crate) fn log_set_aside(dir: &Path) {
    let aside = dir.join(EARLIER_DIR);
    runtime::log::warning(&format!("The earlier server's files are now in {}.", aside.display()));
}

pub use topology::locate::login;
