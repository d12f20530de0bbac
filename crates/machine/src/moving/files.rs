//! `--from FILE`: finds the RDB or AOF that the option means, and checks it.

use super::choice;
use crate::Options;
use crate::file::{self, EARLIER_DIR};
use group::wire::Found;
use os::fs::{self, File};
use persistence::aof::{AofEvent, AofReader, Manifest};
use persistence::rdb::{RdbReader, ReadOptions};
use std::ffi::OsStr;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The files of a source, in the order in which they load.
pub(super) struct Parts {
    pub paths: Vec<PathBuf>,
    pub begins_with_rdb: bool,
}

impl Parts {
    pub fn find(path: &Path, options: &Options) -> io::Result<Parts> {
        let is_manifest = |path: &Path| path.extension().is_some_and(|it| it == "manifest");
        let path = chosen(path, options)?;
        let mut paths = vec![path.clone()];
        if is_manifest(&path) {
            let manifest =
                Manifest::parse(&fs::read(&path)?).map_err(|it| io::Error::other(it.what))?;
            paths = manifest
                .files()
                .map(|it| path.with_file_name(OsStr::from_bytes(&it.name)))
                .collect();
        }
        let mut head = Vec::new();
        File::open(paths.first().unwrap_or(&path))?.take(6).read_to_end(&mut head)?;
        let begins_with_rdb = head.starts_with(b"REDIS") || head == b"VALKEY";
        let is_aof = head.first().map_or(paths.len() > 1, |byte| b"*#".contains(byte));
        match (begins_with_rdb || is_aof) && !paths.is_empty() {
            true => Ok(Parts { paths, begins_with_rdb }),
            false => Err(io::Error::other("it is neither an RDB nor an AOF")),
        }
    }

    /// Fails for an RDB that does not load, and returns what a load leaves behind. A data node judges the commands of an AOF
    /// before there is a group, except with shards.
    fn check(&self, options: &Options) -> io::Result<Option<String>> {
        let mut left_behind = None;
        for (at, path) in self.paths.iter().enumerate() {
            let invalid = |why: String| {
                io::Error::other(format!(
                    "{} does not load: {}",
                    path.display(),
                    topology::printable(&why)
                ))
            };
            let mut commands = if at == 0 && self.begins_with_rdb {
                let read =
                    ReadOptions { checksum: options.config.rdbchecksum, ..Default::default() };
                let mut rdb = RdbReader::new(File::open(path)?, read);
                rdb.skip_to_end().map_err(|error| invalid(error.to_string()))?;
                rdb.refuse_module_data(options.config.drop_module_data).map_err(invalid)?;
                left_behind =
                    rdb.module_data().map(|what| format!("has {what}. Only the keys are loaded."));
                let (offset, (file, ahead)) = (rdb.offset(), rdb.into_parts());
                AofReader::behind(file, ahead, offset)
            } else {
                AofReader::new(File::open(path)?)
            };
            if options.sharding.is_some() && path.extension().is_none_or(|it| it != "rdb") {
                check_commands(&mut commands).map_err(invalid)?;
            }
        }
        Ok(left_behind)
    }

    fn checksum(&self) -> io::Result<u64> {
        let mut sum = 0_u64;
        for path in &self.paths {
            let mut file = File::open(path)?;
            loop {
                let mut block = sum.to_le_bytes().to_vec();
                if (&mut file).take(1 << 20).read_to_end(&mut block)? == 0 {
                    break;
                }
                sum = structures::crc64::crc64(&block);
            }
        }
        Ok(sum)
    }
}

/// Damage is left to the restore, which can tell it from what a crash leaves at the end.
fn check_commands(reader: &mut AofReader<File>) -> Result<(), String> {
    loop {
        match reader.next_event() {
            Ok(AofEvent::Command(args)) => {
                if let Some(feature) = commands::unsupported_feature(args.at(0)) {
                    let name = args.at(0).escape_ascii();
                    return Err(format!(
                        "it has the command {name}, and {feature} are not supported"
                    ));
                }
            }
            Ok(AofEvent::Annotation(_)) => {}
            Ok(AofEvent::Eof) | Err(_) => return Ok(()),
        }
    }
}

/// The RDB, AOF or manifest that `--from` means.
pub fn chosen(path: &Path, options: &Options) -> io::Result<PathBuf> {
    choice::pick(&locate(path, options), &options.config)
}

/// Why the source may lack the newest data of the server that wrote it.
pub fn why_outdated(path: &Path, options: &Options) -> Option<String> {
    let why = choice::why_outdated(&chosen(path, options).ok()?, &options.config)?;
    Some(if is_in_the_way(path, options) {
        format!("{why} Both are now in {EARLIER_DIR}.")
    } else {
        why
    })
}

/// Whether `adopt` finds something. After `has_started`, an earlier attempt may have set the files aside.
pub fn can_adopt(options: &Options, has_started: bool) -> Result<bool, String> {
    let (dir, config) = (options.dir(), &options.config);
    if let Some(other) = choice::newer_subdirectory(&dir, config) {
        let [own, other] = [&dir, &other].map(|it| topology::printable(&it.to_string_lossy()));
        let why = format!(
            "{other} holds the data of another node that shared this volume, which may be newer. If that node was the last \
             master, add --dir {other}. Otherwise replace --adopt with --from {own}"
        );
        return Err(refusal(&dir, &why, options));
    }
    let has_data = |dir: &Path| choice::has_data(dir, config);
    Ok(has_data(&dir) || (has_started && has_data(&dir.join(EARLIER_DIR))))
}

pub fn refusal(path: &Path, why: &str, options: &Options) -> String {
    let what = if options.adopts { "adopt the files in" } else { "use --from" };
    let (path, why) = (topology::printable(&path.to_string_lossy()), why.trim_end_matches('.'));
    format!("Cannot {what} {path}: {why}.")
}

/// Whether the source is among the files of a server that had this directory. Those are set aside once a group has the data.
pub fn is_in_the_way(path: &Path, options: &Options) -> bool {
    let files = file::server_files(&options.dir(), &options.config);
    fs::canonicalize(path).is_ok_and(|path| {
        files
            .iter()
            .flat_map(fs::canonicalize)
            .any(|it| path.starts_with(&it) || it.parent() == Some(&path))
    })
}

/// Where the source is. Releases before 0.5.0 set it aside before they knew that it loads.
fn locate(path: &Path, options: &Options) -> PathBuf {
    let dir = fs::canonicalize(options.dir()).ok();
    let parent = path.ancestors().find(|it| fs::canonicalize(it).ok() == dir);
    let aside = parent.and_then(|it| Some(it.join(EARLIER_DIR).join(path.strip_prefix(it).ok()?)));
    let is_emptied = |aside: &Path| {
        parent == Some(path)
            && fs::metadata(aside).is_ok()
            && file::server_files(path, &options.config).is_empty()
    };
    aside.filter(|aside| fs::metadata(path).is_err() || is_emptied(aside)).unwrap_or(path.into())
}

/// Reads the source without changing anything. Also returns what no load will keep of it.
pub fn examine(path: &Path, options: &Options) -> (Found, Option<String>) {
    let at = locate(path, options);
    if fs::metadata(&at).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        let why = "there is no such file. A server is named as HOST:PORT";
        return (Found::Absent(refusal(path, why, options)), None);
    }
    let read = |parts: Parts| Ok((Found::File(parts.checksum()?), parts.check(options)?));
    let found = Parts::find(path, options).and_then(read);
    found.unwrap_or_else(|error| {
        (Found::Refused(refusal(path, &os::sys::reason(&error), options)), None)
    })
}
