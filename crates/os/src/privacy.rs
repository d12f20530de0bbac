//! The one rule for who may read a file: only its owner, if it can hold a password or a password's hash.

use crate::fs::File;
use std::io;
use std::path::Path;

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    /// Passwords or their hashes, or whatever passes through a temporary file.
    Secrets,
    /// A master's replication stream, or a snapshot that was made for its replicas.
    Stream {
        /// The master replicates its users.
        has_users: bool,
        /// It keeps replies for routers, such as those of ACL LIST and CONFIG GET.
        has_replies: bool,
    },
    /// A copy of a file with this mode.
    CopyOf(u32),
}

impl Holds {
    /// Whether only its owner may read it.
    pub const fn is_private(self) -> bool {
        match self {
            Holds::Secrets => true,
            Holds::Stream { has_users, has_replies } => has_users || has_replies,
            Holds::CopyOf(mode) => mode & 0o044 == 0,
        }
    }

    /// Its mode, before the umask.
    pub const fn mode(self) -> u32 {
        if self.is_private() { 0o600 } else { 0o666 }
    }

    /// Creates such a file, or empties it.
    pub fn create(self, path: impl AsRef<Path>) -> io::Result<File> {
        File::options().write(true).create(true).truncate(true).mode(self.mode()).open(path)
    }
}
