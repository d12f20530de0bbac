//! The copy of `--from`'s files, which the data node loads from a subdirectory.
//!
//! Invariant: until the machine has saved a roster, the data files of the server that had the directory stay unchanged and in
//! place. Only [`commit`] moves them, and it can be repeated after a crash.

use super::files::Parts;
use crate::Options;
use crate::file::{self, EARLIER_DIR, STAGING_DIR};
use group::ops::show_bytes;
use os::fs::{self, File};
use os::privacy::Holds;
use persistence::aof::Manifest;
use runtime::state_file;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The copies to make.
pub struct Plan {
    copies: Vec<(PathBuf, PathBuf)>,
    /// Further files, with their contents.
    texts: Vec<(PathBuf, Vec<u8>)>,
}

impl Plan {
    /// The copy is of the kind that the node is configured for. It would start empty if one of the other kind failed to load.
    pub fn new(path: &Path, options: &Options) -> io::Result<Plan> {
        let Parts { paths, begins_with_rdb } = Parts::find(path, options)?;
        check_space(&paths, options)?;
        clear_state(options)?;
        let (dir, config) = (options.dir().join(STAGING_DIR), &options.config);
        if !config.appendonly {
            return match &paths[..] {
                [rdb] if begins_with_rdb && rdb.extension().is_some_and(|it| it == "rdb") => {
                    Ok(Plan {
                        copies: vec![(rdb.clone(), dir.join(config.dbfilename.as_path()))],
                        texts: Vec::new(),
                    })
                }
                _ => Err(io::Error::other(
                    "with `appendonly no`, only a file that ends in .rdb can be loaded",
                )),
            };
        }
        let (name, mut manifest) = (config.appendfilename.as_bytes(), Manifest::default());
        manifest.replace_base(name, begins_with_rdb, 0);
        for _ in 1..paths.len() {
            manifest.push_incr(manifest.next_incr(name));
        }
        let target =
            |name: &[u8]| dir.join(config.appenddirname.as_path()).join(OsStr::from_bytes(name));
        let copies = paths.into_iter().zip(manifest.files().map(|it| target(&it.name))).collect();
        let mut texts = vec![(target(&[name, b".manifest"].concat()), manifest.to_bytes())];
        if manifest.incrs.is_empty() {
            // The node will append to this one.
            texts.push((target(&manifest.next_incr(name).name), Vec::new()));
        }
        Ok(Plan { copies, texts })
    }

    pub fn targets(&self) -> Vec<PathBuf> {
        self.copies
            .iter()
            .map(|it| &it.1)
            .chain(self.texts.iter().map(|it| &it.0))
            .cloned()
            .collect()
    }

    pub fn copy(&self) -> io::Result<()> {
        let write = |target: &Path, mode: u32, from: &mut dyn Read| {
            target.parent().map_or(Ok(()), file::create_dir)?;
            let mut file = Holds::CopyOf(mode).create(target)?;
            io::copy(from, &mut file)?;
            file.sync_all().and_then(|()| state_file::sync_dir_of(target))
        };
        for (path, target) in &self.copies {
            let mode =
                std::os::unix::fs::PermissionsExt::mode(&os::fs::metadata(path)?.permissions());
            write(target, mode, &mut io::BufReader::with_capacity(1 << 20, File::open(path)?))?;
        }
        let mut texts = self.texts.iter().filter(|(_, text)| !text.is_empty());
        texts.try_for_each(|(target, text)| write(target, 0o666, &mut &text[..]))
    }
}

fn check_space(paths: &[PathBuf], options: &Options) -> io::Result<()> {
    let needed = paths.iter().map(|it| Ok(fs::metadata(it)?.len())).sum::<io::Result<u64>>()?;
    match os::sys::free_bytes_at(&options.dir()) {
        Ok(free) if free < needed => Err(io::Error::other(format!(
            "its copy needs {}, and the disk has only {} free",
            show_bytes(needed),
            show_bytes(free)
        ))),
        _ => Ok(()),
    }
}

/// The data files and the state files in the machine's directory.
fn server_files(options: &Options) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let all = file::server_files(&options.dir(), &options.config);
    all.into_iter().partition(|path| !file::is_state(path, &options.config))
}

/// Makes sure that [`commit`] will find its names free, and sets aside the state of an earlier Redoubt server, which the data
/// node would take for its own.
fn clear_state(options: &Options) -> io::Result<()> {
    let (dir, (data, state)) = (options.dir(), server_files(options));
    let mut targets =
        data.iter().flat_map(|it| it.file_name()).map(|it| dir.join(EARLIER_DIR).join(it));
    if let Some(taken) = targets.find(|it| fs::metadata(it).is_ok()) {
        return Err(io::Error::other(format!("{} exists. Move it away", taken.display())));
    }
    if state.is_empty() { Ok(()) } else { file::set_aside(&dir, &state) }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Finishes a [`commit`] that a crash has interrupted, unless the earlier server has written to its files since the copy.
pub fn resume(options: &Options) -> Result<(), String> {
    let (staging, modified) =
        (options.dir().join(STAGING_DIR), |it: &Path| fs::metadata(it).ok()?.modified());
    let copied_at = modified(&staging).filter(|_| !entries(&staging).is_empty());
    let files =
        server_files(options).0.into_iter().flat_map(|it| [entries(&it), vec![it]].concat());
    match copied_at.and_then(|at| files.into_iter().find(|it| modified(it) > Some(at))) {
        None => commit(options),
        Some(newer) => Err(format!(
            "{} has changed since an interrupted start copied it. To begin with its newer data, move all that is named \
             redoubt-* out of this directory. To go on with the copy, move the earlier server's files out instead.",
            newer.display()
        )),
    }
}

/// Puts the copy in the place of the earlier server's files. It does nothing without a copy.
pub fn commit(options: &Options) -> Result<(), String> {
    let (dir, config) = (options.dir(), &options.config);
    let staging = dir.join(STAGING_DIR);
    let swap = |copy: &PathBuf| {
        let (data, _) = server_files(options);
        if !data.is_empty() {
            file::set_aside(&dir, &data)?;
            file::log_set_aside(&dir);
        }
        let target = dir.join(copy.file_name().unwrap_or_default());
        fs::rename(copy, &target).and_then(|()| state_file::sync_dir_of(&target))
    };
    // There is at most one: the AOF's directory or the RDB.
    let copies = entries(&staging).into_iter().filter(|path| !file::is_state(path, config));
    Vec::from_iter(copies).iter().try_for_each(swap).map_err(|error| {
        format!(
            "Cannot move the group's data out of {}: {}.",
            staging.display(),
            os::sys::reason(&error)
        )
    })?;
    _ = fs::remove_dir(&staging);
    Ok(())
}

/// Removes the copies of a founding that did not happen, and their node's state. Whatever stays counts as another server's data.
pub fn discard(copies: &[PathBuf], options: &Options) {
    let (dir, aof) = (options.dir(), options.config.appenddirname.as_path());
    let staging = dir.join(STAGING_DIR);
    // Releases before 0.5.0 made their copies outside that directory.
    let copies = copies.iter().filter(|path| path.starts_with(&dir)).cloned();
    let staged = [entries(&staging.join(aof)), entries(&staging)].concat();
    for path in copies.chain(staged).chain(server_files(options).1) {
        state_file::forget(&path);
        _ = fs::remove_file(path);
    }
    for emptied in [staging.join(aof), staging, dir.join(aof)] {
        _ = fs::remove_dir(emptied);
    }
}
