//! Keeps imported settings and shared volumes from hiding a container's data files.
//!
//! `basic` is the configuration without imported settings.

use super::folder::has_data;
use config::{Config, Loaded};
use server::data::newest::{Kind, Stored};
use std::fs::{self, File};
use std::io;
use std::path::Path;

fn has_aof(dir: &Path, config: &Config) -> bool {
    Stored::in_dir(dir, config).has(Kind::Aof)
}

fn has_rdb(dir: &Path, config: &Config) -> bool {
    dir.join(config.dbfilename.as_path()).is_file()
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
    if has_aof(dir, basic) && !has_aof(dir, config) {
        config.appenddirname = basic.appenddirname.clone();
        config.appendfilename = basic.appendfilename.clone();
        keep("the AOF name of the extra flags or mounted file");
    }
    let is_standalone = has_data(dir) && !dir.join(config.cluster_config_file.as_path()).exists();
    if config.cluster_enabled && !basic.cluster_enabled && is_standalone {
        config.cluster_enabled = false;
        keep("cluster mode (REDIS_NODES, extra flags or mounted file)");
    }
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
            Some("aof" | "manifest" | "covers") => copy_synced(&source, &target)?,
            _ if name == "appendonlydir" => {
                fs::create_dir(&target)?;
                copy_data(&source, &target)?;
            }
            _ => {}
        }
    }
    os::fs::File::open(to)?.sync_dir()
}

/// The copy keeps the time of the last write, by which a start tells the newer file.
fn copy_synced(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    let copy = File::open(to)?;
    copy.set_modified(from.metadata()?.modified()?)?;
    copy.sync_all()
}
