//! The folder of the append-only file: where its parts and its manifest lie, and changing them so
//! that a crash at any moment leaves a whole set.

use crate::log::{DEBUG, NOTICE, WARNING};
use config::Config;
use os::fs::File;
use os::sys;
use persistence::aof::{History, Manifest, history, is_name_of_part};
use std::io::{ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use stdx::Routine;

/// Names of the append-only file.
#[derive(Clone, Debug)]
pub struct Files {
    /// `appenddirname`, in the folder in which the server works.
    pub dir: PathBuf,
    /// `appendfilename`
    pub filename: Vec<u8>,
}

/// A name as a path, byte for byte.
pub fn path_of(name: &[u8]) -> PathBuf {
    PathBuf::from(std::ffi::OsStr::from_bytes(name))
}

impl Files {
    /// As configured.
    pub fn new(config: &Config) -> Files {
        Files {
            dir: path_of(config.appenddirname.as_bytes()),
            filename: config.appendfilename.as_bytes().to_vec(),
        }
    }

    /// The path of a part.
    pub fn part(&self, name: &[u8]) -> PathBuf {
        self.dir.join(path_of(name))
    }

    /// The path of the manifest.
    pub fn manifest(&self) -> PathBuf {
        self.part(&[&self.filename[..], b".manifest"].concat())
    }

    /// The path of the [list of RDBs](super::covers).
    pub fn covers(&self) -> PathBuf {
        self.part(&[&self.filename[..], b".covers"].concat())
    }

    /// The paths of all files that have the name of a base or of an incremental file.
    pub fn parts(&self) -> Vec<PathBuf> {
        let names = os::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let names = names.map(|entry| entry.file_name().into_encoded_bytes());
        names
            .filter(|name| is_name_of_part(name, &self.filename))
            .map(|it| self.part(&it))
            .collect()
    }

    /// The path of a temporary file.
    pub fn temp(&self, suffix: &str) -> PathBuf {
        self.part(&[b"temp-", &self.filename[..], suffix.as_bytes()].concat())
    }

    /// Where a rewrite puts the base until it is whole.
    pub fn temp_base(&self) -> PathBuf {
        self.dir.join(format!("temp-rewriteaof-bg-{}.aof", os::process::id()))
    }

    /// Makes the folder.
    pub fn make_dir(&self) -> Result<(), String> {
        match os::fs::create_dir(&self.dir) {
            Ok(()) => runtime::state_file::sync_dir_of(&self.dir),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            Err(_) if os::fs::metadata(&self.dir).is_ok_and(|m| m.is_dir()) => Ok(()),
            Err(_) => Err(ErrorKind::NotADirectory.into()),
        }
        .map_err(|error| {
            format!(
                "Can't open or create append-only dir {}: {}",
                self.dir.display(),
                sys::reason(&error)
            )
        })
    }

    /// Whether a new part could be made now. It is gone again.
    pub fn try_new_part(&self) -> Result<(), String> {
        self.make_dir()?;
        let path = self.temp(".try");
        // Another thread that tries the same may have removed it.
        File::create(&path).map(|_| _ = os::fs::remove_file(&path)).map_err(|error| {
            format!("Can't open the append-only file {}: {}", path.display(), sys::reason(&error))
        })
    }

    /// Reads the manifest; an empty one if there is none.
    pub fn read_manifest(&self) -> Result<Manifest, String> {
        let path = self.manifest();
        let text = match os::fs::read(&path) {
            Ok(text) => text,
            // Where the folder should be there may be a file: who needs no folder need not know.
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                if os::fs::metadata(&self.dir).is_ok_and(|m| m.is_dir()) {
                    crate::log::write(
                        DEBUG,
                        &format!("The AOF manifest file {} doesn't exist", file_name(&path)),
                    );
                } else {
                    crate::log::write(
                        DEBUG,
                        &format!("The AOF directory {} doesn't exist", self.dir.display()),
                    );
                }
                return Ok(Manifest::default());
            }
            Err(error) => {
                return Err(format!(
                    "Fatal error: can't open the AOF manifest file {} for reading: {}",
                    file_name(&path),
                    sys::reason(&error)
                ));
            }
        };
        Manifest::parse(&text).map_err(|error| {
            crate::log::write(WARNING, "*** FATAL AOF MANIFEST FILE ERROR ***");
            if error.line_number > 0 {
                crate::log::write(
                    WARNING,
                    &format!("Reading the manifest file, at line {}", error.line_number),
                );
                crate::log::write(
                    WARNING,
                    &format!(">>> '{}'", String::from_utf8_lossy(&error.line)),
                );
            }
            error.what.to_string()
        })
    }

    /// Puts a manifest in force: beside the old one, synced, renamed, the folder synced.
    pub fn write_manifest(&self, manifest: &Manifest) -> std::io::Result<()> {
        self.put_manifest(manifest)?;
        self.sync_dir()
    }

    /// The same without the last step: it is in force if this succeeds, and only then.
    pub fn put_manifest(&self, manifest: &Manifest) -> std::io::Result<()> {
        let temp = self.temp(".manifest");
        write_synced(&temp, manifest)?;
        os::fs::rename(&temp, self.manifest())
    }

    /// Lays the next manifest beside the one in force. Only [`Files::sync_dir`] makes its name durable.
    pub fn lay_manifest(&self, manifest: &Manifest) -> std::io::Result<()> {
        write_synced(&self.temp(".next"), manifest)
    }

    /// Puts the manifest in force that was laid beside it. Only [`Files::sync_dir`] makes that durable.
    pub fn adopt_manifest(&self) -> std::io::Result<()> {
        os::fs::rename(self.temp(".next"), self.manifest())
    }

    /// Makes renames and new files in the folder durable.
    pub fn sync_dir(&self) -> std::io::Result<()> {
        self.open_dir()?.sync_dir()
    }

    /// The folder, to be synced later.
    pub fn open_dir(&self) -> std::io::Result<File> {
        File::open(&self.dir)
    }

    /// Removes what the manifest calls history, and forgets it. What can't be removed stays listed.
    pub fn remove_history(&self, manifest: &mut Manifest) -> std::io::Result<()> {
        if manifest.history.is_empty() {
            return Ok(());
        }
        manifest.history.retain(|info| {
            let name = String::from_utf8_lossy(&info.name).into_owned();
            crate::log::routine(
                NOTICE,
                Routine::AtStart,
                &format!("Removing the history file {name} in the background"),
            );
            match crate::data::delete::remove(&self.part(&info.name)) {
                Ok(()) => false,
                Err(error) => error.kind() != std::io::ErrorKind::NotFound,
            }
        });
        // A power failure may bring the last manifest back, which differs only in its history.
        self.put_manifest(manifest)
    }

    /// The replication position at which the parts end, if they say so.
    pub fn end(&self, manifest: &Manifest) -> Option<History> {
        let mut parts = manifest.incrs.iter().rev().flat_map(|it| File::open(self.part(&it.name)));
        let mut last = parts.find(|file| file.metadata().is_ok_and(|it| it.len() > 0))?;
        history::end_of(&mut last).ok()?
    }

    /// Bytes of all parts; an error names the one that is missing.
    pub fn size(&self, manifest: &Manifest) -> Result<u64, String> {
        let mut total = 0;
        for info in manifest.files() {
            let path = self.part(&info.name);
            let size = os::fs::metadata(&path).map(|meta| meta.len()).map_err(|error| {
                format!(
                    "Unable to obtain the AOF file {} length. stat: {}",
                    String::from_utf8_lossy(&info.name),
                    sys::reason(&error)
                )
            })?;
            total += size;
        }
        Ok(total)
    }
}

fn write_synced(path: &Path, manifest: &Manifest) -> std::io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(&manifest.to_bytes())?;
    file.sync_all()
}

/// The last part of a path, for log lines.
pub fn file_name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}
