//! `--from`, as it is written.

use group::formation::SourceKind;
use group::wire::Server;
use std::path::PathBuf;
use topology::{Address, Login};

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

    /// What a founding needs to know of it.
    pub(crate) fn kind(&self) -> SourceKind {
        self.server().cloned().map_or(SourceKind::File, SourceKind::Server)
    }

    /// The server, if it is one.
    pub fn server(&self) -> Option<&Server> {
        match self {
            Source::Server(server, _) => Some(server),
            Source::File(_) => None,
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
