//! Which of a Redis directory's files hold its newest data.

use config::Config;
use os::fs;
use server::data::newest::{self, Kind, Stored};
use std::io;
use std::path::{Path, PathBuf};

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

fn aof_in(dir: &Path, config: &Config) -> Option<PathBuf> {
    let (parts, single) =
        (dir.join(config.appenddirname.as_path()), dir.join(config.appendfilename.as_path()));
    let is_part = |it: fs::DirEntry| !has_extension(&it.path(), "covers");
    let has_parts = fs::read_dir(&parts).is_ok_and(|entries| entries.flatten().any(is_part))
        || (fs::read_dir(&parts).is_err() && fs::metadata(&parts).is_ok());
    has_parts.then_some(parts).or(fs::metadata(&single).ok().map(|_| single))
}

/// Whether a directory has anything that looks like a server's data, under any name.
pub fn has_data(dir: &Path, config: &Config) -> bool {
    aof_in(dir, config).is_some()
        || fs::metadata(dir.join(config.dbfilename.as_path())).is_ok()
        || ["rdb", "aof"].into_iter().any(|extension| !listed(dir, extension).is_empty())
}

/// The file or manifest to load for `path`: the newer one, unless the machine keeps no AOF.
pub fn pick(path: &Path, config: &Config) -> io::Result<PathBuf> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(path.into());
    }
    drop(fs::read_dir(path)?);
    if let [manifest] = &listed(path, "manifest")[..] {
        return Ok(manifest.clone());
    }
    let rdb = Some(path.join(config.dbfilename.as_path())).filter(|rdb| fs::metadata(rdb).is_ok());
    let prefers_rdb =
        || !config.appendonly || Stored::in_dir(path, config).newest_with_aof() == Kind::Rdb;
    match (aof_in(path, config), rdb) {
        (Some(aof), rdb) if rdb.is_none() || !prefers_rdb() => pick(&aof, config),
        (_, Some(rdb)) => Ok(rdb),
        (_, None) => Err(io::Error::other(format!(
            "it holds neither {} nor exactly one AOF manifest. Name the file in --from, or set dbfilename",
            config.dbfilename
        ))),
    }
}

/// A container that shares its volume keeps its files in `node-N`. Returns such a directory if its data may be newer than that of
/// `dir` itself.
pub fn newer_subdirectory(dir: &Path, config: &Config) -> Option<PathBuf> {
    let is_nodes =
        |name: &str| name.strip_prefix("node-").is_some_and(|n| n.parse::<u32>().is_ok());
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let others = entries.filter(|it| it.file_name().to_str().is_some_and(is_nodes));
    let is_newer = |other: &PathBuf| !newest::has_all_of(dir, other, config);
    let others = others.map(|it| it.path()).filter(|it| has_data(it, config)).filter(is_newer);
    others.max_by_key(|it| newest::last_write(it, config))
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
                && is_older_than_aof(file, dir, config) =>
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

fn is_older_than_aof(rdb: &Path, dir: &Path, config: &Config) -> bool {
    let dbfilename = rdb.file_name().unwrap_or_default().as_encoded_bytes().into();
    Stored::in_dir(dir, &Config { dbfilename, ..config.clone() }).has_later_aof()
}
