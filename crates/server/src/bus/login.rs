//! The login on the bus of `redoubt node`. The bus carries votes and published messages, so only members may use it.
//!
//! Each side's first line is its member's login. The side that dialled goes first, and may send messages right after it. The other side
//! sends nothing until it has accepted that line. The cluster machine sees no byte of a side before then.

use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::MonoMs;

const PREFIX: &[u8] = b"LOGIN ";
const LINE_BYTES_MAX: usize = 256;
/// How long a connection may take to log in, and how many may be doing so.
const LOGIN_MS: u64 = 5000;
const WAITING_MAX: usize = 256;

/// The machines of a group.
pub trait Members: Send + Sync {
    /// This one's login, without a line end.
    fn own_login(&self) -> Vec<u8>;
    /// Whether this is a member's.
    fn admits(&self, login: &[u8]) -> bool;
    /// Changes whenever a login may have been revoked.
    fn version(&self) -> u64;
}

/// What received bytes amount to.
#[derive(Debug, PartialEq, Eq)]
pub enum Received<'a> {
    /// Messages of a member.
    Messages(&'a [u8]),
    /// The end of a member's login, and the messages after it.
    Admitted(&'a [u8]),
    /// A part of a login.
    Incomplete,
    /// The connection must close.
    Refused,
}

/// The logins of all connections.
pub struct Logins {
    members: Arc<dyn Members>,
    version: u64,
    /// Each connection's deadline, and its line so far.
    waiting: BTreeMap<u64, (MonoMs, Vec<u8>)>,
    admitted: BTreeMap<u64, Vec<u8>>,
}

impl Logins {
    /// Without connections.
    pub fn new(members: Arc<dyn Members>) -> Logins {
        Logins {
            version: members.version(),
            members,
            waiting: BTreeMap::new(),
            admitted: BTreeMap::new(),
        }
    }

    /// This side's first line.
    pub fn greeting(&self) -> Vec<u8> {
        [PREFIX, &self.members.own_login(), b"\n"].concat()
    }

    /// A connection begins.
    pub fn opened(&mut self, now: MonoMs, conn: u64) {
        self.waiting.insert(conn, (now + LOGIN_MS, Vec::new()));
    }

    /// A connection has ended.
    pub fn closed(&mut self, conn: u64) {
        self.waiting.remove(&conn);
        self.admitted.remove(&conn);
    }

    /// Takes a connection's next bytes.
    pub fn receive<'a>(&mut self, conn: u64, bytes: &'a [u8]) -> Received<'a> {
        if self.admitted.contains_key(&conn) {
            return Received::Messages(bytes);
        }
        let Some((deadline, mut line)) = self.waiting.remove(&conn) else {
            return Received::Refused;
        };
        let end = bytes.iter().position(|byte| *byte == b'\n');
        line.extend(&bytes[..end.unwrap_or(bytes.len())]);
        match (end, line.strip_prefix(PREFIX)) {
            _ if line.len() > LINE_BYTES_MAX => Received::Refused,
            (None, _) => {
                self.waiting.insert(conn, (deadline, line));
                Received::Incomplete
            }
            (Some(end), Some(login)) if self.members.admits(login) => {
                self.admitted.insert(conn, login.to_vec());
                Received::Admitted(&bytes[end + 1..])
            }
            _ => Received::Refused,
        }
    }

    /// The connections that must close: the late ones, the oldest of too many, and those whose login was revoked.
    pub fn expired(&mut self, now: MonoMs) -> Vec<u64> {
        let mut waiting: Vec<(MonoMs, u64)> =
            self.waiting.iter().map(|(conn, it)| (it.0, *conn)).collect();
        waiting.sort_unstable();
        let late = waiting
            .partition_point(|it| it.0 <= now)
            .max(waiting.len().saturating_sub(WAITING_MAX));
        let mut expired: Vec<u64> = waiting[..late].iter().map(|it| it.1).collect();
        if std::mem::replace(&mut self.version, self.members.version()) != self.version {
            expired.extend(
                self.admitted.iter().filter(|it| !self.members.admits(it.1)).map(|it| it.0),
            );
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    /// One member, whose secret is the number.
    impl Members for AtomicU64 {
        fn own_login(&self) -> Vec<u8> {
            format!("member {}", self.version()).into()
        }

        fn admits(&self, login: &[u8]) -> bool {
            login == self.own_login()
        }

        fn version(&self) -> u64 {
            self.load(Relaxed)
        }
    }

    #[test]
    fn only_a_current_login_lets_messages_through() {
        let secret = Arc::new(AtomicU64::new(7));
        let mut logins = Logins::new(secret.clone());
        (1..=4).for_each(|conn| logins.opened(MonoMs(0), conn));
        assert_eq!(logins.receive(1, b"LOGIN mem"), Received::Incomplete);
        assert_eq!(logins.receive(1, b"ber 7\nRC"), Received::Admitted(b"RC"));
        assert_eq!(logins.receive(1, b"mb"), Received::Messages(b"mb"));
        assert_eq!(logins.receive(2, b"LOGIN member 8\nRCmb"), Received::Refused);
        assert_eq!(logins.receive(3, &[0; 2256]), Received::Refused);
        assert!(logins.expired(MonoMs(LOGIN_MS - 1)).is_empty());
        secret.store(8, Relaxed);
        assert_eq!(logins.expired(MonoMs(LOGIN_MS)), [4, 1]);
    }
}
