//! The configuration file on disk: reading it with its includes, replacing it.

use config::{Config, Included, LoadError, Loaded, Loader, Problem};
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// A configuration line and the variable that it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvLine {
    /// The variable's name, to be named in complaints.
    pub variable: String,
    /// The line, without its end.
    pub line: Vec<u8>,
}

/// The file's text with what the environment adds.
#[derive(Clone, Debug, Default)]
pub struct Composed {
    /// The text.
    pub text: Vec<u8>,
    /// The lines of the environment, which are its last ones.
    pub variables: Vec<EnvLine>,
    /// Number of the first of them.
    pub first: usize,
}

impl Composed {
    /// The variable that the redacted line of an error comes from.
    pub fn variable_of(&self, number: usize, line: &[u8]) -> Option<&str> {
        let given = self.variables.get(number.checked_sub(self.first)?)?;
        (config::redact(&given.line) == line).then_some(given.variable.as_str())
    }
}

/// What the container entry point tells the server that it starts.
#[derive(Clone, Debug, Default)]
pub struct Container {
    /// The id kept in the data directory. Sentinels have none.
    pub node_id: Option<String>,
}

/// Where the configuration came from.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    /// Absolute path; `None` without a file.
    pub path: Option<PathBuf>,
    /// The file's text as it was read, with what the environment adds.
    pub composed: Composed,
    /// See [`Loaded::shared_dir`].
    pub shared_dir: Option<config::Text>,
    /// Set when the process is a container's entry point.
    pub container: Option<Container>,
    /// CONFIG REWRITE can store the role in this file, and nothing overrides it at the next start.
    pub holds_role: bool,
    /// True if there was nothing but defaults.
    default: bool,
}

impl ConfigFile {
    /// A configuration from this file, if any; `options` tells whether anything else was given.
    pub fn new(path: Option<PathBuf>, composed: Composed, options: bool) -> ConfigFile {
        ConfigFile {
            default: path.is_none() && !options,
            holds_role: path.is_some(),
            path,
            composed,
            shared_dir: None,
            container: None,
        }
    }

    /// True if there was neither file nor options.
    pub fn is_default(&self) -> bool {
        self.default
    }

    /// What CONFIG REWRITE is to write of its text. Fails if the server starts from the `old` file, and would not from this one.
    pub fn fit_to_keep(&self, old: &[u8], text: &[u8]) -> Result<Vec<u8>, String> {
        let mut text = text.to_vec();
        if let Some(dir) = &self.shared_dir {
            // Other nodes may start from this file, too.
            let mut line = b"dir ".to_vec();
            config::push_quoted(&mut line, dir);
            let mut rewrite = config::Rewrite::new(&text);
            rewrite.put("dir", line, true);
            text = rewrite.finish();
        }
        let starts = |text| {
            load(text, false)
                .and_then(|loaded| node::check_user_lines(&loaded.users, &loaded.config))
        };
        match starts(&text) {
            Err(LoadError::General(why)) if text.contains(&0) => Err(why),
            Err(LoadError::Line { reason, .. }) if starts(old).is_ok() => {
                Err(format!("the server would not start from it: {reason}"))
            }
            _ => Ok(text),
        }
    }

    /// The path as INFO shows it.
    pub fn shown(&self) -> String {
        self.path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    }
}

/// Loads a whole configuration text.
pub fn load(text: &[u8], sentinel: bool) -> Result<Loaded, LoadError> {
    let mut loader = loader(sentinel);
    loader.load(text, &mut include)?;
    loader.finish()
}

/// What can be loaded of a configuration text, and everything that is wrong with it.
pub fn check(text: &[u8], sentinel: bool) -> (Loaded, Vec<Problem>) {
    let mut loader = loader(sentinel).collecting();
    if let Err(error) = loader.load(text, &mut include) {
        unreachable!("a collecting loader goes on: {error}");
    }
    loader.check()
}

fn loader(sentinel: bool) -> Loader {
    Loader::new(sentinel).with_commands(match sentinel {
        true => |name| node::is_command(name, true),
        false => |name| node::is_command(name, false),
    })
}

/// Files that an `include` names: a path, or a pattern. No match of a pattern is no error.
fn include(pattern: &[u8], so_far: &Config) -> Included {
    let (pattern, base) = (Path::new(OsStr::from_bytes(pattern)), so_far.dir.as_path());
    if !has_wildcards(pattern.as_os_str()) {
        return read(&base.join(pattern)).map(|bytes| vec![bytes]);
    }
    let mut found = vec![Path::new(".").join(base)];
    for part in pattern {
        found = found.iter().flat_map(|folder| matching(folder, part)).collect();
    }
    found.sort();
    found
        .iter()
        .filter(|path| os::fs::exists(path).unwrap_or(false))
        .map(|path| read(path))
        .collect()
}

fn has_wildcards(pattern: &OsStr) -> bool {
    pattern.as_bytes().iter().any(|byte| b"*?[".contains(byte))
}

/// What one part of a pattern stands for in a folder. As in glob(3), only a dot matches a leading dot.
fn matching(folder: &Path, part: &OsStr) -> Vec<PathBuf> {
    if !has_wildcards(part) {
        return vec![folder.join(part)];
    }
    let fits = |name: &[u8]| {
        (part.as_bytes().starts_with(b".") || !name.starts_with(b"."))
            && stdx::glob_match(part.as_bytes(), name, false)
    };
    let entries = os::fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|entry| fits(entry.file_name().as_encoded_bytes()))
        .map(|entry| entry.path())
        .collect()
}

fn read(path: &Path) -> Result<Vec<u8>, LoadError> {
    os::fs::read(path).map_err(|error| LoadError::Unreadable {
        path: path.display().to_string().into_bytes().into(),
        reason: os::sys::reason(&error),
    })
}

const EIO: i32 = 5;

/// Replaces a configuration file: beside it, synced, renamed. Where a rename is impossible (a file
/// that is mounted by itself into a container) it is written in place, after a copy was kept.
/// Files that hold passwords are for their owner alone.
pub fn replace(path: &Path, text: &[u8], secret: bool) -> io::Result<()> {
    let mode = match os::fs::metadata(path) {
        Ok(meta) if !secret => meta.permissions().mode() & 0o777,
        Ok(meta) => meta.permissions().mode() & 0o700,
        Err(_) if secret => 0o600,
        Err(_) => 0o644,
    };
    match rename_over(path, text, mode) {
        Ok(()) => super::snapshot::sync_folder_of(path),
        // On a failing disk, writing in place would only destroy the old contents.
        Err(error) if error.raw_os_error() == Some(EIO) => Err(error),
        Err(error) => in_place(path, text, mode).map_err(|second| {
            io::Error::new(
                second.kind(),
                format!("{error}; writing in place failed as well: {second}"),
            )
        }),
    }
}

/// Like [`replace`], for a file that must never be torn. It fails rather than write in place.
pub fn replace_atomically(path: &Path, text: &[u8]) -> io::Result<()> {
    rename_over(path, text, 0o644).and_then(|()| super::snapshot::sync_folder_of(path))
}

/// Reads such a file, and makes it durable: its writer may have been killed just after the rename.
pub fn read_durably(path: &Path) -> io::Result<Vec<u8>> {
    let text = os::fs::read(path)?;
    // A failing disk is no reason to stay down. The next save reports it.
    let _ = super::snapshot::sync_folder_of(path);
    Ok(text)
}

fn rename_over(path: &Path, text: &[u8], mode: u32) -> io::Result<()> {
    let mut temp = path.as_os_str().to_owned();
    temp.push(format!(".{}.tmp", os::process::id()));
    let temp = PathBuf::from(temp);
    let renamed = write_synced(&temp, text, mode).and_then(|()| os::fs::rename(&temp, path));
    renamed.inspect_err(|_| _ = os::fs::remove_file(&temp))
}

fn write_synced(path: &Path, text: &[u8], mode: u32) -> io::Result<()> {
    let mut file =
        os::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path)?;
    // An old file keeps its mode when it is opened: set it in any case.
    file.set_permissions(os::fs::Permissions::from_mode(mode))?;
    file.write_all(text)?;
    file.sync_all()
}

fn in_place(path: &Path, text: &[u8], mode: u32) -> io::Result<()> {
    let mut file = os::fs::OpenOptions::new().write(true).open(path)?;
    let old = os::fs::read(path).unwrap_or_default();
    let copy = std::env::temp_dir().join(format!(
        "redoubt-{}-{}",
        os::process::id(),
        path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default()
    ));
    // Without a copy a crash in the next line would lose the file; with a read-only place for
    // copies we still have to try.
    let kept = write_synced(&copy, &old, mode & 0o600).is_ok();
    file.write_all(text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    if kept {
        let _ = os::fs::remove_file(&copy);
    }
    Ok(())
}
