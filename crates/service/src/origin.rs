//! Where a group's first data comes from: `--from` as it is written, as machines compare it, and as the roster keeps it.

use crate::roster::{self, Id};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use topology::{Address, Login, printable};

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

/// The value of `--from`.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// A server, with the login of its URL.
    Server(Server, Option<Login>),
    /// An RDB file, an AOF file or an AOF directory.
    File(PathBuf),
}

impl Source {
    /// No error repeats a text that may hold a password.
    pub fn parse(text: &str) -> Result<Source, String> {
        const FORMS: &str = "from takes HOST:PORT, redis://[[USER]:PASSWORD@]HOST[:PORT], the same with rediss://, or a path.";
        let server = |text: &str, is_tls| {
            let Address { host, port } = crate::options::parse_peer(text, 6379).or(Err(FORMS))?;
            Ok::<_, &str>(Server { host, port, is_tls })
        };
        if !text.contains("://") {
            let is_path = text.starts_with(['/', '.']) || !text.contains(':');
            return Ok(match is_path {
                true => Source::File(os::folder().join(text)),
                false => Source::Server(server(text, false)?, None),
            });
        }
        let url = topology::Url::parse(text).ok_or(FORMS)?;
        if !["", "0"].contains(&url.path) || url.address.contains('?') {
            return Err("from: all databases move, so the URL must end after its port. In a password, write / as %2F.".into());
        }
        let user = url.user.map(String::from_utf8).transpose().or(Err(FORMS))?;
        let login = url.password.map(|password| Login { user, password });
        Ok(Source::Server(server(url.address, url.is_tls)?, login))
    }

    /// The server, if it is one.
    pub fn server(&self) -> Option<&Server> {
        match self {
            Source::Server(server, _) => Some(server),
            Source::File(_) => None,
        }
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
            Origin::Server(server) => roster::is_host(&server.host),
            Origin::File(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_an_address_a_url_or_a_path() {
        let server = |host: &str, port, is_tls| Server { host: host.into(), port, is_tls };
        let login = Login { user: Some("me".into()), password: "p@/w".into() };
        for (text, expected) in [
            ("old:7000", Source::Server(server("old", 7000, false), None)),
            ("redis://[::1]/0", Source::Server(server("::1", 6379, false), None)),
            ("rediss://me:p@%2Fw@old:1", Source::Server(server("old", 1, true), Some(login))),
            ("/backup/12:00.rdb", Source::File("/backup/12:00.rdb".into())),
        ] {
            assert!(Source::parse(text) == Ok(expected), "{text}");
        }
        for text in
            ["old:0", "old:x", "me:secret@old:1", "ftp://:secret@old", "redis://:secret@old/2"]
        {
            assert!(Source::parse(text).is_err_and(|why| !why.contains("secret")), "{text}");
        }
    }
}
