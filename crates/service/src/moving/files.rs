//! `--from FILE`: copies an RDB or AOF into the machine's directory, where its data node loads it like its own.

use super::choice;
use crate::Options;
use crate::file::{self, EARLIER_DIR};
use group::wire::Found;
use os::fs::{self, File};
use os::privacy::Holds;
use persistence::aof::Manifest;
use runtime::state_file;
use std::ffi::OsStr;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The files of a source, in the order in which they load.
struct Parts {
    paths: Vec<PathBuf>,
    begins_with_rdb: bool,
}

impl Parts {
    fn find(path: &Path, options: &Options) -> io::Result<Parts> {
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

fn chosen(path: &Path, options: &Options) -> io::Result<PathBuf> {
    choice::pick(&locate(path, options), &options.config, options.given.contains(&"appendonly"))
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
pub fn can_adopt(options: &Options, has_started: bool) -> bool {
    let has_data = |dir: PathBuf| choice::has_data(&dir, &options.config);
    has_data(options.dir()) || (has_started && has_data(options.dir().join(EARLIER_DIR)))
}

pub fn refusal(path: &Path, why: &str) -> String {
    format!(
        "Cannot use --from {}: {}.",
        topology::printable(&path.to_string_lossy()),
        why.trim_end_matches('.')
    )
}

/// Whether the source is among the files of a server that had this directory. Those are set aside before it is copied.
pub fn is_in_the_way(path: &Path, options: &Options) -> bool {
    let files = file::server_files(&options.dir(), &options.config);
    fs::canonicalize(path).is_ok_and(|path| {
        files
            .iter()
            .flat_map(fs::canonicalize)
            .any(|it| path.starts_with(&it) || it.parent() == Some(&path))
    })
}

/// Where the source is, in case it has been set aside.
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

pub fn examine(path: &Path, options: &Options) -> Found {
    let at = locate(path, options);
    if fs::metadata(&at).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Found::Absent(refusal(
            path,
            "there is no such file. A server is named as HOST:PORT",
        ));
    }
    let checksum = Parts::find(path, options).and_then(|parts| parts.checksum());
    checksum
        .map_or_else(|error| Found::Refused(refusal(path, &os::sys::reason(&error))), Found::File)
}

/// The copies to make.
pub struct Plan {
    copies: Vec<(PathBuf, PathBuf)>,
    /// Further files, with their contents.
    texts: Vec<(PathBuf, Vec<u8>)>,
}

impl Plan {
    /// The copy is of the kind that the node is configured for. It would start empty if one of the other kind failed to load.
    pub fn new(path: &Path, options: &Options) -> io::Result<Plan> {
        let (dir, config) = (options.dir(), &options.config);
        let earlier = file::server_files(&dir, config);
        if !earlier.is_empty() {
            file::set_aside(&dir, &earlier)?;
        }
        let Parts { paths, begins_with_rdb } = Parts::find(path, options)?;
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

/// Removes the copies of a founding that did not happen, and their node's state. Whatever stays counts as another server's data.
pub fn discard(copies: &[PathBuf], options: &Options) {
    let is_state =
        |path: &PathBuf| path.file_name().is_some_and(|it| it.as_bytes().starts_with(b"redoubt-"));
    let state = file::server_files(&options.dir(), &options.config).into_iter().filter(is_state);
    let copies = copies.iter().filter(|path| path.starts_with(options.dir())).cloned();
    for path in copies.chain(state) {
        state_file::forget(&path);
        _ = fs::remove_file(path);
    }
    _ = fs::remove_dir(options.dir().join(options.config.appenddirname.as_path()));
}
