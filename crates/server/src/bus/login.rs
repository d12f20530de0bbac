//! The login on the bus of `redoubt node`. The bus carries votes and published messages, so only members may use it.
//!
//! Each side's first line is its member's login. The side that dialled goes first, and may send messages right after it. The other side
//! sends nothing until it has accepted that line. The cluster machine sees no byte of a side before then.
//!
//! If the group requires [`proof`]s, the side that dialled begins with `PROVE` and a challenge. Its login and messages wait for the answer.

use proof::Challenge;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use stdx::MonoMs;

const PREFIX: &[u8] = b"LOGIN ";
const PROVE: &[u8] = b"PROVE ";
const LINE_BYTES_MAX: usize = 512;
/// How long a connection may take to log in, and how many may be doing so.
const LOGIN_MS: u64 = 5000;
const WAITING_MAX: usize = 256;

/// The machines of a group.
pub trait Members: Send + Sync {
    /// This one's login, without a line end.
    fn own_login(&self) -> Vec<u8>;
    /// The challenge for a peer at this address, if the group requires proofs.
    fn challenge(&self, dialled: SocketAddr) -> Option<Challenge>;
    /// The hashes of a member's secrets. The bus listens before the data node knows them.
    fn hashes(&self, name: &[u8]) -> Vec<String>;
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
    /// A challenge to answer. Its words are separated by blanks.
    Challenged(Vec<u8>),
    /// The peer's proof, and what to send it now.
    Proven(Vec<u8>),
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
    /// The connections that await a proof, each with the messages that it holds back.
    challenges: BTreeMap<u64, (Challenge, Vec<u8>)>,
}

impl Logins {
    /// Without connections.
    pub fn new(members: Arc<dyn Members>) -> Logins {
        Logins {
            version: members.version(),
            members,
            waiting: BTreeMap::new(),
            admitted: BTreeMap::new(),
            challenges: BTreeMap::new(),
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

    /// This side dials an address.
    pub fn dialling(&mut self, conn: u64, addr: SocketAddr) {
        self.challenges.extend(self.members.challenge(addr).map(|it| (conn, (it, Vec::new()))));
    }

    /// The first line of the side that dialled.
    pub fn opening(&self, conn: u64) -> Vec<u8> {
        match self.challenges.get(&conn) {
            Some((challenge, _)) => [PROVE, &challenge.arguments().join(&b' '), b"\n"].concat(),
            None => self.greeting(),
        }
    }

    /// The line that answers [`Received::Challenged`]. `None` if the connection must close.
    pub fn answer(&self, node: &node::Node, words: &[u8]) -> Option<Vec<u8>> {
        let words = Vec::from_iter(words.split(|byte| *byte == b' ')).try_into().ok()?;
        let request = proof::Request::parse(words)?;
        let answer =
            node.access.answer_challenge(&request, &self.members.hashes(request.user), None);
        Some(format!("{}\n", answer.ok()?).into())
    }

    /// Holds messages back while the connection awaits a proof. False if they may be sent.
    pub fn holds(&mut self, conn: u64, bytes: &[u8]) -> bool {
        self.challenges.get_mut(&conn).map(|(_, held)| held.extend(bytes)).is_some()
    }

    /// How many bytes it holds.
    pub fn held_bytes(&self, conn: u64) -> usize {
        self.challenges.get(&conn).map_or(0, |(_, held)| held.len())
    }

    /// A connection has ended.
    pub fn closed(&mut self, conn: u64) {
        self.challenges.remove(&conn);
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
        if line.len() > LINE_BYTES_MAX {
            return Received::Refused;
        }
        let Some(rest) = end.map(|end| &bytes[end + 1..]) else {
            self.waiting.insert(conn, (deadline, line));
            return Received::Incomplete;
        };
        let step = match (self.challenges.remove(&conn), line.strip_prefix(PREFIX)) {
            (Some((challenge, held)), _) => challenge
                .check(&line)
                .is_proven()
                .then(|| Received::Proven([self.greeting(), held].concat())),
            (None, Some(login)) if self.members.admits(login) => {
                self.admitted.insert(conn, login.to_vec());
                return Received::Admitted(rest);
            }
            (None, _) => line.strip_prefix(PROVE).map(|words| Received::Challenged(words.into())),
        };
        // Neither side says more before it has the other's next line.
        let Some(step) = step.filter(|_| rest.is_empty()) else { return Received::Refused };
        self.waiting.insert(conn, (deadline, Vec::new()));
        step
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

        fn challenge(&self, dialled: SocketAddr) -> Option<Challenge> {
            Some(Challenge::new(b"member", self.version().to_string().as_bytes(), dialled, b"1"))
        }

        fn hashes(&self, _: &[u8]) -> Vec<String> {
            vec![stdx::password_hash(self.version().to_string().as_bytes())]
        }

        fn admits(&self, login: &[u8]) -> bool {
            login == self.own_login()
        }

        fn version(&self) -> u64 {
            self.load(Relaxed)
        }
    }

    #[test]
    fn the_login_and_messages_wait_for_a_proof() {
        for (known, expected) in
            [(7, Received::Proven(b"LOGIN member 7\nRCmb".into())), (8, Received::Refused)]
        {
            let [mut dialler, mut acceptor] =
                [7; 2].map(|it| Logins::new(Arc::new(AtomicU64::new(it))));
            dialler.dialling(1, "10.0.0.3:16380".parse().unwrap());
            [&mut dialler, &mut acceptor].iter_mut().for_each(|it| it.opened(MonoMs(0), 1));
            assert!(dialler.holds(1, b"RCmb"));
            let opening = dialler.opening(1);
            let Received::Challenged(words) = acceptor.receive(1, &opening) else { panic!() };
            let words = Vec::from_iter(words.split(|it| *it == b' ')).try_into().unwrap();
            let hashes = AtomicU64::new(known).hashes(b"member");
            let answer = proof::Request::parse(words).unwrap().answer(&hashes, true, b"2").unwrap();
            assert_eq!(dialler.receive(1, format!("{answer}\n").as_bytes()), expected);
            assert_eq!(acceptor.receive(1, b"LOGIN member 7\nRC"), Received::Admitted(b"RC"));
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
