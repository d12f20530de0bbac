//! Which of a Redis directory's files hold its newest data.

use config::Config;
use os::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// An AOF whose last write precedes a snapshot by more may have been turned off. If it was not, the RDB has the same data.
const ABANDONED: Duration = Duration::from_secs(60);

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

/// The files with this extension, without those of unfinished saves.
fn listed(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"temp-"));
    entries.map(|entry| entry.path()).filter(|path| has_extension(path, extension)).collect()
}

fn modified(path: &Path) -> Option<Duration> {
    fs::metadata(path).ok()?.modified()
}

fn last_write(aof: &Path) -> Option<Duration> {
    let parts = [listed(aof, "aof"), listed(aof, "rdb")].concat();
    parts.iter().filter_map(|part| modified(part)).max().or(modified(aof))
}

/// When a snapshot began, at the latest. The file's own time changes when it is copied.
fn snapshot_time(rdb: &Path) -> Option<Duration> {
    const FIELD: &[u8] = b"\x05ctime\xc2";
    let mut head = Vec::new();
    File::open(rdb).ok()?.take(512).read_to_end(&mut head).ok()?;
    let stored =
        head.windows(FIELD.len() + 4).find_map(|it| it.strip_prefix(FIELD)?.try_into().ok());
    let began = stored.map(|bytes| Duration::from_secs(u64::from(u32::from_le_bytes(bytes)) + 1));
    began.into_iter().chain(modified(rdb)).min()
}

fn aof_in(dir: &Path, config: &Config) -> Option<PathBuf> {
    let (parts, single) =
        (dir.join(config.appenddirname.as_path()), dir.join(config.appendfilename.as_path()));
    let has_parts = fs::read_dir(&parts).is_ok_and(|mut entries| entries.next().is_some())
        || (fs::read_dir(&parts).is_err() && fs::metadata(&parts).is_ok());
    has_parts.then_some(parts).or(fs::metadata(&single).ok().map(|_| single))
}

/// Whether a directory has anything that looks like a server's data, under any name.
pub fn has_data(dir: &Path, config: &Config) -> bool {
    aof_in(dir, config).is_some()
        || fs::metadata(dir.join(config.dbfilename.as_path())).is_ok()
        || ["rdb", "aof"].into_iter().any(|extension| !listed(dir, extension).is_empty())
}

/// The file or manifest to load for `path`. `is_aof_given`: the options say whether there is an AOF, as they would to Redis.
pub fn pick(path: &Path, config: &Config, is_aof_given: bool) -> io::Result<PathBuf> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(path.into());
    }
    drop(fs::read_dir(path)?);
    if let [manifest] = &listed(path, "manifest")[..] {
        return Ok(manifest.clone());
    }
    let rdb = Some(path.join(config.dbfilename.as_path())).filter(|rdb| fs::metadata(rdb).is_ok());
    let prefers_rdb = |aof: &Path, rdb: &Path| {
        if is_aof_given { !config.appendonly } else { is_abandoned(aof, rdb) }
    };
    match (aof_in(path, config), rdb) {
        (Some(aof), rdb) if rdb.as_ref().is_none_or(|rdb| !prefers_rdb(&aof, rdb)) => {
            pick(&aof, config, is_aof_given)
        }
        (_, Some(rdb)) => Ok(rdb),
        (_, None) => Err(io::Error::other(format!(
            "it holds neither {} nor exactly one AOF manifest. Name the file in --from, or set dbfilename",
            config.dbfilename
        ))),
    }
}

fn is_abandoned(aof: &Path, rdb: &Path) -> bool {
    last_write(aof).is_some_and(|written| Some(written + ABANDONED) < snapshot_time(rdb))
}

/// Why the file that [`pick`] has returned may lack the newest data.
pub fn why_outdated(file: &Path, config: &Config) -> Option<String> {
    let (dir, name) = (file.parent()?, file.file_name()?.to_string_lossy());
    let names_it = |manifest: &PathBuf| {
        fs::read(manifest).is_ok_and(|text| {
            String::from_utf8_lossy(&text).split_whitespace().any(|word| word == name)
        })
    };
    let (what, better) = match aof_in(dir, config) {
        _ if listed(dir, "manifest").iter().any(names_it) => {
            ("is only one part of the AOF", dir.to_owned())
        }
        Some(aof)
            if aof != file
                && !has_extension(file, "manifest")
                && last_write(&aof) > snapshot_time(file) =>
        {
            ("is older than the AOF", aof)
        }
        _ => return None,
    };
    let [file, better] = [file, &better].map(|path| topology::printable(&path.to_string_lossy()));
    Some(format!(
        "It has loaded {file}, which {what} {better}, so WRITES MAY BE MISSING. To load that AOF, found the group again in empty \
         directories, with the AOF in --from."
    ))
}
