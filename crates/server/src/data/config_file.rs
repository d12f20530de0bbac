//! The configuration file on disk: reading it with its includes, and what CONFIG REWRITE may write.

use config::{Config, Included, LoadError, Loaded, Loader, Problem};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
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
