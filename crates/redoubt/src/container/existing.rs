//! Keeps a container from starting empty, or from older data, beside existing data files.
//!
//! Redis loads only the AOF with `appendonly yes` and only the RDB without it, so a change of
//! image or of its defaults can hide the data. `basic` is the configuration without imported settings.

use super::folder::{OWNER_FILE, has_data, has_owner};
use config::{Config, Loaded};
use persistence::rdb::{RdbReader, ReadOptions};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The AOF's manifest, or the single file of Redis 6 and older.
fn find_aof(dir: &Path, config: &Config) -> Option<PathBuf> {
    let manifest = config.appendfilename.as_path().with_added_extension("manifest");
    let paths = [
        dir.join(config.appenddirname.as_path()).join(manifest),
        dir.join(config.appendfilename.as_path()),
    ];
    paths.into_iter().find(|path| path.try_exists().unwrap_or(true))
}

fn has_aof(dir: &Path, config: &Config) -> bool {
    find_aof(dir, config).is_some()
}

fn has_rdb(dir: &Path, config: &Config) -> bool {
    dir.join(config.dbfilename.as_path()).is_file()
}

/// Refuses to start a master empty on another image's AOF, unless `appendonly no` asks for that.
pub fn refuse_unread_aof(loaded: &Loaded, base: &Path) -> Result<(), String> {
    let config = &loaded.config;
    let is_decided = config.appendonly || loaded.given.contains_key("appendonly");
    if is_decided || has_owner(base) || has_rdb(base, config) || !has_aof(base, config) {
        return Ok(());
    }
    Err(format!(
        "{} holds an AOF, but `appendonly` is not set, so this node would start empty. Set \
         REDIS_AOF_ENABLED=yes to load it, or REDIS_AOF_ENABLED=no to ignore it.",
        base.display()
    ))
}

/// Undoes imported settings that would hide the files in the node's directory `dir`.
pub fn keep_existing_files(loaded: &mut Loaded, basic: &Config, dir: &Path) {
    let config = &mut loaded.config;
    let mut keep = |setting: &str| {
        loaded.warnings.push(format!(
            "Ignoring {setting}: the data in {} was written without it.",
            dir.display()
        ));
    };
    if has_rdb(dir, basic) && !has_rdb(dir, config) {
        config.dbfilename = basic.dbfilename.clone();
        keep("the `dbfilename` of the extra flags or mounted file");
    }
    if basic.appendonly && has_aof(dir, basic) && !has_aof(dir, config) {
        config.appenddirname = basic.appenddirname.clone();
        config.appendfilename = basic.appendfilename.clone();
        keep("the AOF name of the extra flags or mounted file");
    }
    let is_standalone = has_data(dir) && !dir.join(config.cluster_config_file.as_path()).exists();
    if config.cluster_enabled && !basic.cluster_enabled && is_standalone {
        config.cluster_enabled = false;
        keep("cluster mode (REDIS_NODES, extra flags or mounted file)");
    }
    if !config.appendonly && has_aof(dir, config) {
        loaded.warnings.push(format!(
            "The AOF in {} is not loaded, because `appendonly` is off.",
            dir.display()
        ));
    }
}

/// With `appendonly yes`, makes sure that the AOF to be loaded holds the data of the RDB.
pub fn prepare_aof(loaded: &mut Loaded, basic: &Config, dir: &Path) -> Result<(), String> {
    let config = &loaded.config;
    let rdb = dir.join(config.dbfilename.as_path());
    if let Some(aof) = find_aof(dir, config) {
        // Each start with the AOF on touches it, so one that predates the claim was never loaded.
        let modified = |path: &Path| path.metadata().and_then(|meta| meta.modified()).ok();
        let claimed = modified(&dir.join(OWNER_FILE));
        if !basic.appendonly && modified(&aof) < claimed && claimed < modified(&rdb) {
            return Err(format!(
                "The extra flags, a mounted file or Bitnami's defaults turn the AOF on, but {} seems newer \
                 than the AOF. Move the AOF away to load the RDB, or set REDIS_AOF_ENABLED=yes to load the AOF.",
                rdb.display()
            ));
        }
        let _ = File::open(aof).and_then(|file| file.set_modified(SystemTime::now()));
        return Ok(());
    }
    // AOF parts without a manifest are for the loader to judge.
    let has_parts = fs::read_dir(dir.join(config.appenddirname.as_path()))
        .is_ok_and(|mut entries| entries.next().is_some());
    if rdb.is_file() && !has_parts {
        // A copy that does not load would hide the RDB from every later start.
        let check = |file| {
            RdbReader::new(file, ReadOptions { checksum: config.rdbchecksum, ..Default::default() })
                .skip_to_end()
        };
        let checked = File::open(&rdb)
            .map_err(|it| it.to_string())
            .and_then(|file| check(file).map_err(|it| it.to_string()));
        checked.map_err(|why| format!("Cannot load {}: {why}", rdb.display()))?;
        // An RDB is a valid single-file AOF, which the loader converts.
        let temp = dir.join("temp-from-rdb");
        copy_synced(&rdb, &temp)
            .and_then(|()| fs::rename(&temp, dir.join(config.appendfilename.as_path())))
            .map_err(|error| format!("Cannot create the AOF from {}: {error}", rdb.display()))?;
        loaded.notices.push(format!("There is no AOF yet; it starts from {}.", rdb.display()));
    }
    Ok(())
}

/// Copies another image's data files for a replica. It may have been the master last, but the
/// originals stay for a configured master that may share the volume.
pub fn copy_data(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (source, target) = (from.join(&name), to.join(&name));
        match source.extension().and_then(|extension| extension.to_str()) {
            // An RDB is replaced, never changed.
            Some("rdb") => {
                fs::hard_link(&source, &target).or_else(|_| copy_synced(&source, &target))?
            }
            Some("aof" | "manifest") => copy_synced(&source, &target)?,
            _ if name == "appendonlydir" => {
                fs::create_dir(&target)?;
                copy_data(&source, &target)?;
            }
            _ => {}
        }
    }
    File::open(to)?.sync_all()
}

fn copy_synced(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}
