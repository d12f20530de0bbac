//! What the console remembers: samples for the charts, and finished failovers. With a directory, it keeps them in one file.
//!
//! Nothing depends on that file. One that cannot be used is set aside and reported.

mod series;

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

pub use series::{Sample, Series};

use super::timeline::{Failover, Outcome};
use super::{lock, unix_ms};

const FILE_NAME: &str = "redoubt-console";
const FORMAT: u32 = 1;
const FILE_BYTES_MAX: usize = 8 << 20;
const FAILOVERS_MAX: usize = 50;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Contents {
    format: u32,
    series: Series,
    /// Newest first.
    failovers: Vec<Failover>,
}

/// The charts and failovers that all sessions share.
#[derive(Default)]
pub struct History {
    /// Locked while the file is written.
    path: Mutex<Option<PathBuf>>,
    contents: Mutex<Contents>,
    read_error: Option<String>,
    write_error: Mutex<Option<String>>,
}

impl History {
    /// Loads the file in `dir`, if there is one. It never fails: see [`History::problem`].
    pub fn open(dir: &Path) -> Arc<History> {
        let path = dir.join(FILE_NAME);
        // A process that ends while it saves leaves its temporary file.
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&format!("{FILE_NAME}.")) && name.ends_with(".tmp") {
                _ = fs::remove_file(entry.path());
            }
        }
        let mut history = History::default();
        match read(&path) {
            Ok(contents) => history.contents = Mutex::new(contents),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let moved = match fs::rename(&path, path.with_extension("bad")) {
                    Ok(()) => format!(" The file is now {FILE_NAME}.bad."),
                    Err(_) => String::new(),
                };
                history.read_error = Some(format!(
                    "The console's history starts empty, because {} cannot be read: {error}.{moved}",
                    path.display()
                ));
            }
        }
        history.path = Mutex::new(Some(path));
        Arc::new(history)
    }

    /// Why the file could not be written last time, or read at the start.
    pub fn problem(&self) -> Option<String> {
        lock(&self.write_error).clone().or_else(|| self.read_error.clone())
    }

    /// Replaces the file atomically. It waits for the disk, but delays no request.
    pub fn save(&self) {
        let Some(path) = &*lock(&self.path) else { return };
        let contents = Contents { format: FORMAT, ..lock(&self.contents).clone() };
        *lock(&self.write_error) = write(path, &contents).err().map(|error| {
            format!("The console's history cannot be saved to {}: {error}.", path.display())
        });
    }

    pub(super) fn series<T>(&self, work: impl FnOnce(&mut Series) -> T) -> T {
        work(&mut lock(&self.contents).series)
    }

    /// Stores those that have ended.
    pub(super) fn remember(&self, failovers: &[Failover]) {
        let ended = failovers.iter().filter(|failover| failover.outcome != Outcome::Unfinished);
        merge(&mut lock(&self.contents).failovers, ended.cloned());
    }

    /// The stored failovers, newest first.
    pub(super) fn failovers(&self) -> Vec<Failover> {
        lock(&self.contents).failovers.clone()
    }
}

/// Of two accounts of one incident the fuller one stays, since a sentinel that restarts forgets its part.
pub fn merge(known: &mut Vec<Failover>, news: impl IntoIterator<Item = Failover>) {
    for new in news {
        let fullest = known.iter().filter(|old| old.is_same(&new)).map(Failover::step_count).max();
        if fullest <= Some(new.step_count()) {
            known.retain(|old| !old.is_same(&new));
            known.push(new);
        }
    }
    known.sort_by_key(|failover| std::cmp::Reverse(failover.started));
    known.truncate(FAILOVERS_MAX);
}

fn too_large() -> io::Error {
    io::Error::other(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20))
}

fn read(path: &Path) -> io::Result<Contents> {
    #[derive(Deserialize)]
    struct Header {
        format: u32,
    }
    let mut text = Vec::new();
    if fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text)?
        > FILE_BYTES_MAX
    {
        return Err(too_large());
    }
    let Header { format } = serde_json::from_slice(&text)?;
    if format != FORMAT {
        let why = format!("it has format {format}, and this release reads {FORMAT}");
        return Err(io::Error::other(why));
    }
    let mut contents: Contents = serde_json::from_slice(&text)?;
    contents.series.compact(unix_ms());
    contents.failovers.truncate(FAILOVERS_MAX);
    Ok(contents)
}

fn write(path: &Path, contents: &Contents) -> io::Result<()> {
    let text = serde_json::to_vec(contents)?;
    if text.len() > FILE_BYTES_MAX {
        return Err(too_large());
    }
    runtime::state_file::replace_secret_atomically(path, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_survives_a_restart_and_a_bad_one_is_set_aside() {
        let dir = std::env::temp_dir().join(format!("redoubt-history-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let (path, now) = (dir.join(FILE_NAME), unix_ms());
        let points =
            |history: &History| history.series(|series| series.chart(0, |_| true, true).len());
        let history = History::open(&dir);
        history.series(|series| {
            series.push(now - 5000, [("a:1".into(), Sample::default())].into(), [].into())
        });
        history.save();
        let (good, reopened) = (fs::read(&path).unwrap(), History::open(&dir));
        assert_eq!((points(&reopened), reopened.problem()), (1, None));

        for (text, why) in [
            (&good[..good.len() / 2], "EOF"),
            (b"\xff\0", "expected value"),
            (br#"{"format":2,"other":[]}"#, "it has format 2"),
            (&vec![b' '; FILE_BYTES_MAX + 1], "larger than"),
        ] {
            fs::write(&path, text).unwrap();
            let history = History::open(&dir);
            assert!(history.problem().unwrap().contains(why), "{:?}", history.problem());
            assert_eq!(points(&history), 0);
            assert!(fs::read(path.with_extension("bad")).unwrap() == text && !path.exists());
        }
        fs::remove_dir_all(&dir).unwrap();
        history.save();
        assert!(history.problem().unwrap().contains("cannot be saved"));
    }
}
