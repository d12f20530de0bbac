//! `redoubt-machine`: a machine's identity, secret and roster. Also the other things in its directory.

use crate::roster::{self, Id, Roster};
use config::Config;
use os::fs::{self, File};
use runtime::state_file;
use serde::{Deserialize, Serialize};
use server::io::sealed;
use std::io;
use std::path::{Path, PathBuf};

/// The file's name.
pub const NAME: &str = "redoubt-machine";
/// The sentinel's directory.
pub(crate) const SENTINEL_DIR: &str = "redoubt-sentinel";
/// Where the files of the server that had the directory go when a machine moves in.
pub(crate) const EARLIER_DIR: &str = "redoubt-before-node";
const FORMAT: u32 = 1;
/// That of a machine with shards, which releases before 0.3.0 must refuse.
pub(crate) const SHARDS_FORMAT: u32 = 2;

/// The file's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Saved {
    /// The version of this format.
    pub format: u32,
    /// The machine's ID.
    pub id: Id,
    /// The password of its own login.
    pub secret: String,
    /// How far it is in replacing that.
    pub renewal: Renewal,
    /// The founder that it has accepted, and where that takes messages.
    pub promise: Option<(Id, String, u16)>,
    /// `None` until it is a member.
    pub roster: Option<Roster>,
    /// The group was last seen in sync mode.
    pub is_sync: bool,
    /// The last known master.
    pub master: Option<(String, u16)>,
    /// Its data node has held the group's data or record, so it may start in the role of a master.
    pub has_served: bool,
    /// The newest comparison of the copies.
    pub verification: Option<crate::verify::Verification>,
    /// The copies that it has made of its `--from`. They are the group's data once there is a roster, and garbage until then.
    pub imported: Option<Vec<PathBuf>>,
    /// It has stopped for an older group, and listens for that before it serves again.
    pub was_displaced: bool,
    /// How a tool on this machine connects.
    pub local: Local,
}

/// The replacement of a machine's secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renewal {
    /// The last [`Roster::renewal_round`] that it has completed.
    pub round: u64,
    /// The step under way.
    pub phase: Phase,
    /// Its earlier secrets, newest first. Only a machine that was away still accepts one.
    pub former: Vec<String>,
}

/// A step of a [`Renewal`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// One secret is valid.
    #[default]
    Idle,
    /// The other machines are learning the hash of the next secret.
    Offering {
        /// The round that it is for.
        round: u64,
        /// That secret.
        next: String,
    },
    /// The new secret is in use, and the newest former one is still valid.
    Retiring {
        /// The round that it is for.
        round: u64,
    },
}

/// How to reach a machine's sentinel from the machine itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Local {
    /// An address that it listens on.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The tools' options for TLS; none without it.
    pub tls_args: Vec<String>,
}

impl Saved {
    /// For a machine that starts for the first time.
    pub(crate) fn new(id: Id, secret: String) -> Saved {
        Saved { format: FORMAT, id, secret, ..Saved::default() }
    }

    /// Reads the file's text.
    pub fn parse(text: &[u8]) -> Result<Saved, String> {
        let saved: Saved = membership::decode(text)?;
        if !(FORMAT..=SHARDS_FORMAT).contains(&saved.format) {
            return Err(format!(
                "it has format {}, and this release reads {FORMAT} and {SHARDS_FORMAT}",
                saved.format
            ));
        }
        let is_valid = saved.roster.as_ref().is_none_or(Roster::is_valid)
            && saved.master.as_ref().is_none_or(|(host, _)| roster::is_host(host))
            && !saved.secret.is_empty();
        if is_valid { Ok(saved) } else { Err("it has an invalid name, address or hash".into()) }
    }

    /// Reads the file in `dir`, if there is one.
    pub fn read(dir: &Path) -> Result<Option<Saved>, String> {
        let path = dir.join(NAME);
        sealed::read(&path, Saved::parse)
            .map_err(|why| format!("Cannot read {}: {why}.", path.display()))
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        state_file::replace_secret_atomically(
            &dir.join(NAME),
            &sealed::seal(&membership::encode(self)),
        )
    }

    /// The machine's own login, and then its former ones.
    pub(crate) fn logins(&self) -> Vec<topology::Login> {
        let secrets = [&self.secret].into_iter().chain(&self.renewal.former);
        secrets.map(|it| topology::Login { password: it.clone().into(), ..self.login() }).collect()
    }

    /// The machine's own login.
    pub fn login(&self) -> topology::Login {
        let password = self.secret.clone().into_bytes();
        topology::Login { user: Some(roster::login_name(self.id)), password }
    }
}

/// Creates a directory and its parents, durably.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    if fs::exists(dir)? {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), create_dir)?;
    fs::create_dir(dir).and_then(|()| state_file::sync_dir_of(dir))
}

/// Creates the directory, and keeps other processes out of it while the result is open.
pub(crate) fn claim(dir: &Path) -> Result<File, String> {
    let open = || {
        create_dir(&dir.join(SENTINEL_DIR))?;
        let path = dir.join(NAME).with_extension("lock");
        File::options().write(true).create(true).truncate(false).open(path)
    };
    let file = open().map_err(|error| {
        format!("Cannot write the directory {}: {}.", dir.display(), os::sys::reason(&error))
    })?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(_) => Err(format!(
            "Another `redoubt node` uses {}. Each machine needs its own directory.",
            dir.display()
        )),
    }
}

/// The files that a data server has left in `dir`.
pub(crate) fn server_files(dir: &Path, config: &Config) -> Vec<PathBuf> {
    let is_data = |name: &str| {
        let is_own = [NAME, SENTINEL_DIR, EARLIER_DIR].iter().any(|own| name.starts_with(own));
        let is_state = [
            "redoubt-sync",
            "redoubt-settings",
            "redoubt-role",
            "redoubt-id",
            crate::shards::setup::NODES_FILE,
        ]
        .iter()
        .any(|start| name.starts_with(start));
        let files = [&config.dbfilename, &config.appenddirname, &config.appendfilename];
        !is_own && (is_state || files.iter().any(|file| file.to_str() == name))
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| is_data(&entry.file_name().to_string_lossy()));
    entries.map(|entry| entry.path()).collect()
}

/// Moves them out of the way.
pub(crate) fn set_aside(dir: &Path, files: &[PathBuf]) -> io::Result<()> {
    let aside = dir.join(EARLIER_DIR);
    create_dir(&aside)?;
    for path in files {
        let target = aside.join(path.file_name().unwrap_or_default());
        if fs::exists(&target)? {
            return Err(io::Error::other(format!("{} exists", target.display())));
        }
        fs::rename(path, &target).and_then(|()| state_file::sync_dir_of(&target))?;
    }
    state_file::sync_dir_of(&aside)
}
