//! Where a group's first data comes from, as machines compare it and as the roster keeps it.

use super::Id;
use serde::{Deserialize, Serialize};
use std::fmt;
use stdx::{Address, printable};

/// A running server to move in from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Server {
    /// A name or an IP address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// It uses TLS, whether or not the group does.
    pub is_tls: bool,
}

impl Server {
    /// Its host and port.
    pub fn address(&self) -> Address {
        Address::new(&self.host, self.port)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&stdx::show_host_port(&self.host, self.port))
    }
}

/// What a machine without a group has found at its `--from`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// It has no such option.
    #[default]
    Nothing,
    /// Why it does not know yet.
    Pending(String),
    /// Why the source is unusable.
    Refused(String),
    /// The same, where that is normal in a group that exists: the file is not on this machine, or a cutover has fenced the server.
    Absent(String),
    /// A usable server, and its run ID.
    Server(Server, String),
    /// Files with this checksum.
    File(u64),
}

impl Found {
    /// Whether both are the same source, under any name.
    pub(crate) fn is_same(&self, other: &Found) -> bool {
        matches!((self, other), (Found::Server(_, own), Found::Server(_, its)) if own == its)
            || self == other
    }

    /// A usable source, in words.
    pub(crate) fn describe(&self) -> Option<String> {
        match self {
            Found::Server(server, run_id) => {
                Some(printable(&format!("{server} (run ID {run_id})")))
            }
            Found::File(checksum) => Some(format!("a file with the checksum {checksum:016x}")),
            _ => None,
        }
    }
}

/// What a group was founded from. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Origin {
    /// The machines follow this server until the cutover.
    Server(Server),
    /// This machine has loaded a file, and only it may be the first master.
    File(Id),
}

impl Origin {
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Origin::Server(server) => stdx::is_host(&server.host),
            Origin::File(_) => true,
        }
    }
}

/// A source as a machine has last reached it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownSource {
    /// The machine's own spelling, which may differ from the roster's.
    pub server: Server,
    /// Where that has led.
    pub address: Option<std::net::SocketAddr>,
    /// The process there.
    pub run_id: String,
}

/// What a machine remembers about its own `--from`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceNotes {
    /// See [`KnownSource`].
    pub known: Option<KnownSource>,
    /// For an option that came after the founding: whether the group had no keys then.
    pub was_empty: Option<bool>,
    /// Why the file that it has loaded may be outdated.
    pub warning: Option<String>,
    /// What that file has and the group lacks, as the rest of a sentence about the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_behind: Option<String>,
}

impl SourceNotes {
    pub(super) fn is_empty(&self) -> bool {
        *self == SourceNotes::default()
    }
}
