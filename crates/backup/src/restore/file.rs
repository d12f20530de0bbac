//! Writes a rebuilt moment as an RDB file.

use std::path::Path;

use anyhow::Result;
use indicatif::ProgressBar;
use persistence::rdb::{Access, EncodeOptions, RdbStream, VERSION_DEFAULT, version_for};

use super::state::{Item, State};

/// Replaces the file atomically, in the oldest format that can hold the data. Returns the number of keys.
pub fn write(state: &State, path: &Path, progress: &ProgressBar) -> Result<u64> {
    let (mut version, mut sizes) = (VERSION_DEFAULT, Vec::new());
    for db in state.databases() {
        let (mut keys, mut expiring) = (0, 0);
        for Item { entry, .. } in state.items_in(db) {
            version = version.max(version_for(entry.value()));
            keys += 1;
            expiring += u64::from(entry.stamp().is_some());
        }
        sizes.extend((keys > 0).then_some((db, keys, expiring)));
    }
    let total = sizes.iter().map(|size| size.1).sum();
    progress.set_length(total);
    let file = tempfile::NamedTempFile::new_in(directory_of(path))?;
    let mut rdb = RdbStream::new(file, EncodeOptions { version, compress: true }, true);
    rdb.aux_int(b"ctime", state.time.unwrap_or_else(crate::time::now) / 1000)?;
    for source in state.extras.libraries.values() {
        rdb.function(source)?;
    }
    for (db, keys, expiring) in sizes {
        rdb.select_db(db as u64)?;
        rdb.resize_db(keys, expiring)?;
        for Item { key, entry, .. } in progress.wrap_iter(state.items_in(db)) {
            rdb.key(&key, entry.value(), entry.stamp(), Access::None)?;
        }
    }
    let (file, _) = rdb.finish()?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    os::fs::File::open(directory_of(path))?.sync_dir()?;
    Ok(total)
}

pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
