//! A connection to one member, and the rule for who gets a login.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use net::{Client, Stream};
use resp::Value;

use crate::{Address, Info, Instance, Proofs, Resolve, text};

const REPLY_BYTES_MAX: usize = 16 << 20;

/// Starts TLS towards a host. It is called for each connection, so it can follow renewed certificates.
pub type Tls = Arc<dyn Fn(&str) -> io::Result<tls::Channel> + Send + Sync>;

/// The arguments of AUTH.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// `None` is the default user.
    pub user: Option<String>,
    /// That user's password.
    pub password: Vec<u8>,
}

impl Login {
    /// A login of the default user.
    pub fn password(password: impl Into<Vec<u8>>) -> Login {
        Login { user: None, password: password.into() }
    }

    /// The user's name.
    pub fn user_name(&self) -> &[u8] {
        self.user.as_deref().unwrap_or("default").as_bytes()
    }

    /// The AUTH command.
    pub fn command(&self) -> Vec<&[u8]> {
        let user = self.user.as_deref().map(str::as_bytes);
        [Some(&b"AUTH"[..]), user, Some(&self.password)].into_iter().flatten().collect()
    }
}

/// How to connect and log in.
#[derive(Clone)]
pub struct Options {
    /// For data nodes.
    pub login: Option<Login>,
    /// For sentinels. Without it, those that ask for a login get that of the data nodes.
    pub sentinel_login: Option<Login>,
    /// Act only as the given users: log in even where nobody asks for it, and try no other combination.
    pub is_strict: bool,
    /// `None` for plain TCP.
    pub tls: Option<Tls>,
    /// For connecting, and for each reply.
    pub timeout: Duration,
    /// The local address to connect from.
    pub source: Option<IpAddr>,
    /// Whether a peer must prove that it knows a password before it gets it.
    pub proofs: Proofs,
}

impl Default for Options {
    fn default() -> Options {
        let timeout = Duration::from_secs(3);
        Options {
            login: None,
            sentinel_login: None,
            is_strict: false,
            tls: None,
            timeout,
            source: None,
            proofs: Proofs::default(),
        }
    }
}

impl Options {
    /// A connection that has not logged in, and the address that it reached.
    pub fn connect(&self, address: &Address) -> io::Result<(Client, SocketAddr)> {
        let addrs = address.literal().map_or_else(|| address.resolve(), |addr| Ok(vec![addr]))?;
        let mut stream = Stream::connect_from(self.source, addrs, self.timeout)?;
        let peer = stream.peer().ok_or(io::ErrorKind::NotConnected)?;
        if let Some(tls) = &self.tls {
            stream.start_tls(tls(&address.host)?)?;
        }
        Ok((Client::new(stream, REPLY_BYTES_MAX), peer))
    }

    /// Connects and sends [`Options::login`] at once. The address must come from the user, not from a peer.
    pub fn log_in(&self, address: &Address) -> io::Result<Client> {
        let (mut client, _) = self.connect(address)?;
        if let Some(login) = &self.login {
            let reply = self.authenticate(&mut client, login)?;
            if let Value::Error(_) = reply {
                return Err(io::Error::other(text(&reply)));
            }
        }
        Ok(client)
    }

    /// The logins to try, in order. `kind` is `None` for a member that answers nothing before a login.
    pub(crate) fn logins(&self, kind: Option<Kind>, trust: Trust, needs_login: bool) -> Vec<Login> {
        let (login, own) = (self.login.clone(), self.sentinel_login.clone());
        let mut logins = match (trust, kind) {
            (Trust::Hearsay, _) => vec![],
            _ if !needs_login && !self.is_strict => vec![],
            (Trust::Peer, _) => vec![own.or(login).filter(|login| {
                needs_login && login.user.as_deref().is_none_or(|user| user == "default")
            })],
            // A node that needs no login already treats us as its default user.
            (_, Some(Kind::Node)) => {
                vec![login.filter(|login| needs_login || login.user.is_some())]
            }
            _ if !needs_login => vec![own.filter(|login| login.user.is_some())],
            (_, Some(Kind::Sentinel)) if self.is_strict => vec![own.or(login)],
            _ if self.is_strict => vec![own, login],
            _ => {
                let user = login.as_ref().and_then(|login| login.user.clone());
                let bare = login.clone().map(|login| Login { user: None, ..login });
                vec![own.clone(), login, bare, own.map(|own| Login { user, ..own })]
            }
        };
        logins.retain(Option::is_some);
        logins.dedup();
        logins.into_iter().flatten().collect()
    }
}

/// What a member is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A data node.
    Node,
    /// A sentinel.
    Sentinel,
}

/// Which logins a member may get. It depends on who named the member, never on what the member says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// None: anybody could have supplied its address.
    Hearsay,
    /// Only the sentinels' plain password, which the sentinel that lists it sends there itself.
    Peer,
    /// All: the user or a fully trusted member has named it.
    Full,
}

impl Trust {
    /// The trust in a data node that a member with this trust names.
    pub fn for_node(self) -> Trust {
        if self == Trust::Full { Trust::Full } else { Trust::Hearsay }
    }

    /// The trust in a sentinel that a sentinel with this trust lists for `master`.
    ///
    /// Sentinels learn of each other from hellos. On Redis and Valkey, any client that may publish can forge one. Redoubt refuses
    /// that, and only it shows `node-id`. The peers of a sentinel that needs no login need none either.
    pub fn for_peer(self, needs_login: bool, master: &Instance) -> Trust {
        match needs_login {
            false => Trust::Hearsay,
            true if master.has("node-id") => self,
            true => self.min(Trust::Peer),
        }
    }
}

/// Somebody to ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Where it listens.
    pub address: Address,
    /// Unknown for a seed.
    pub kind: Option<Kind>,
    /// Which logins it may get.
    pub trust: Trust,
}

impl Member {
    /// A member that the user has named.
    pub fn seed(address: Address) -> Member {
        Member { address, kind: None, trust: Trust::Full }
    }
}

/// Why a member gave no report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It refuses the login, or the command to this user.
    Denied(String),
    /// It asks for a login that its [`Trust`] does not allow.
    Untrusted,
    /// It gives no proof, although every machine of the group does.
    Unproven,
    /// Its protected mode keeps us out.
    Protected,
    /// It does not answer, or answers with another error.
    Unreachable(Cause),
}

/// Why a member is [unreachable](Failure::Unreachable).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Nothing listens at its address.
    Refused,
    /// It has not answered in time.
    Silent,
    /// It has closed the connection, as a TLS port does for a plain client.
    Closed,
    /// It has answered a TLS handshake with something else.
    NotTls(String),
    /// It has answered with this error.
    Reply(String),
    /// Any other error.
    Other(String),
}

impl Cause {
    /// The cause in words.
    pub fn as_str(&self) -> &str {
        match self {
            Cause::Refused => "connection refused",
            Cause::Silent => "no answer",
            Cause::Closed => "connection closed",
            Cause::NotTls(text) | Cause::Reply(text) | Cause::Other(text) => text,
        }
    }
}

impl Failure {
    /// Turns an error reply into a failure.
    pub fn check(reply: Value) -> Result<Value, Failure> {
        match reply {
            _ if is_denial(&reply) => Err(Failure::Denied(text(&reply))),
            _ if reply.is_error("DENIED") => Err(Failure::Protected),
            Value::Error(_) => Err(Failure::Unreachable(Cause::Reply(text(&reply)))),
            _ => Ok(reply),
        }
    }

    /// A failure that no caller needs to tell from others.
    pub fn other(why: impl Into<String>) -> Failure {
        Failure::Unreachable(Cause::Other(why.into()))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Failure::Denied(text) => text,
Failure::Unreachable(cause) => cause.as_str(),
            Failure::Untrusted => {
                "it asks for a login, but no trusted member names it; pass its address to allow that"
            }
            Failure::Unproven => "it is no machine of the group, so it gets no login",
            Failure::Protected => "it is in protected mode",
        })
    }
}

impl std::error::Error for Failure {}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        use io::ErrorKind::*;
        Failure::Unreachable(match error.kind() {
            ConnectionRefused => Cause::Refused,
            TimedOut | WouldBlock => Cause::Silent,
            UnexpectedEof | ConnectionReset | BrokenPipe => Cause::Closed,
            _ if tls::is_other_protocol(&error) => Cause::NotTls(tls::error_text(&error)),
            _ => Cause::Other(tls::error_text(&error)),
        })
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> io::Error {
        io::Error::other(failure)
    }
}

/// Whether a reply says that the login or its rights do not suffice.
pub fn is_denial(reply: &Value) -> bool {
    ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|code| reply.is_error(code))
}

/// A connection that has logged in as far as needed.
pub struct Link {
    /// For any command.
    pub client: Client,
    /// What has answered.
    pub kind: Kind,
    /// The member would not have answered without the login.
    pub needs_login: bool,
    /// The address that was reached.
    pub peer: SocketAddr,
    refused: Vec<(String, Value)>,
    /// The accepted login, until the member has told whether its group requires proofs.
    unasked: Option<Login>,
    /// The data nodes' login, if the member may have it.
    data_login: Option<Login>,
}

impl Link {
    /// Connects, logs in, and finds out with INFO what the member is.
    pub fn open(member: &Member, options: &Options) -> Result<Link, Failure> {
        let mut is_redoubt = false;
        let mut link = Link::open_with(member, options, &["INFO", "server"], |reply| {
            let info = Info::parse(&text(reply));
            is_redoubt = info.has("redoubt_version");
            if info.is_sentinel() { Kind::Sentinel } else { Kind::Node }
        })?;
        if is_redoubt {
            link.learn_about_proofs(&options.proofs)?;
        }
        Ok(link)
    }

    /// Asks whether the member's group requires proofs. Only a group that is being upgraded or moving in is asked again.
    pub(crate) fn learn_about_proofs(&mut self, proofs: &Proofs) -> io::Result<()> {
        if let Some(login) = self.unasked.take().filter(|_| !proofs.are_required()) {
            self.unasked = proofs.ask(&mut self.client, &login)?.is_proven().then_some(login);
        }
        Ok(())
    }

    /// The same for a user who may lack INFO: `probe` is a command that the user must be able to run.
    pub(crate) fn open_with(
        member: &Member,
        options: &Options,
        probe: &[&str],
        mut kind_of: impl FnMut(&Value) -> Kind,
    ) -> Result<Link, Failure> {
        let (mut client, peer) = options.connect(&member.address)?;
        // A server that refuses us may have closed already, and its reply says why.
        let sent = client.send(probe);
        let mut reply = client.receive().map_err(|error| sent.err().unwrap_or(error))?;
        let needs_login = is_denial(&reply);
        let kind =
            if needs_login { member.kind } else { Some(kind_of(&Failure::check(reply.clone())?)) };
        let logins = options.logins(kind, member.trust, needs_login);
        let has_login = options.login.is_some() || options.sentinel_login.is_some();
        if needs_login && has_login && logins.is_empty() && member.trust != Trust::Full {
            return Err(Failure::Untrusted);
        }
        let mut unasked = None;
        for login in logins {
            reply = options.authenticate(&mut client, &login)?;
            if !matches!(reply, Value::Error(_)) {
                (reply, unasked) = (client.call(probe)?, Some(login));
                break;
            }
        }
        // Old servers refuse a login with a plain ERR.
        if reply.is_error("ERR") && text(&reply).contains("password") {
            return Err(Failure::Denied(text(&reply)));
        }
        let kind = kind_of(&Failure::check(reply)?);
        let data_login = options.login.clone().filter(|_| member.trust == Trust::Full);
        Ok(Link { client, kind, needs_login, peer, refused: Vec::new(), unasked, data_login })
    }

    /// Runs a command that must succeed.
    pub fn require(&mut self, words: &[&str]) -> Result<Value, Failure> {
        Failure::check(self.client.call(words)?)
    }

    /// Runs a command for which a sentinel without a password wants that of the data nodes. An error reply is a reply.
    pub fn change_sentinel(&mut self, words: &[&str]) -> Result<Value, Failure> {
        let reply = self.client.call(words)?;
        let Some(login) = self.data_login.take_if(|_| reply.is_error("DENIED")) else {
            return Ok(reply);
        };
        self.client.call(&Login::password(login.password).command())?;
        Ok(self.client.call(words)?)
    }

    /// Sends the commands at once, and returns a reply for each. An error reply is a reply.
    pub fn pipeline(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Value>, Failure> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| resp::encode_command(&mut bytes, words));
        self.client.send_raw(&bytes)?;
        commands.iter().map(|_| Ok(self.client.receive()?)).collect()
    }

    /// Runs a command that the member may lack or forbid. A refusal is remembered, to spare its error counters.
    pub fn optional(&mut self, words: &[&str]) -> io::Result<Value> {
        let command = words.join(" ");
        if let Some((_, refusal)) = self.refused.iter().find(|(known, _)| *known == command) {
            return Ok(refusal.clone());
        }
        let reply = self.client.call(words)?;
        if reply.is_error("NOPERM") || reply.is_error("ERR") {
            self.refused.push((command, reply.clone()));
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(text: &str) -> Option<Login> {
        let (user, password) = text.split_once(':')?;
        Some(Login { user: (!user.is_empty()).then(|| user.into()), password: password.into() })
    }

    #[test]
    fn a_member_that_is_not_fully_trusted_gets_at_most_the_sentinels_plain_password() {
        for (of_nodes, of_sentinels, expected) in [
            ("admin:a", "", None),
            ("admin:a", "watch:w", None),
            (":a", "watch:w", None),
            ("admin:a", ":w", login(":w")),
            (":shared", "", login(":shared")),
        ] {
            for kind in [None, Some(Kind::Node), Some(Kind::Sentinel)] {
                for is_strict in [false, true] {
                    let (login, sentinel_login) = (login(of_nodes), login(of_sentinels));
                    let options =
                        Options { login, sentinel_login, is_strict, ..Options::default() };
                    assert!(options.logins(kind, Trust::Hearsay, true).is_empty());
                    assert!(options.logins(kind, Trust::Peer, false).is_empty());
                    assert!(options.logins(kind, Trust::Peer, true) == expected.as_slice());
                }
            }
        }
    }

    #[test]
    fn trust_never_grows_along_a_chain() {
        let (plain, guarded) =
            (Instance::default(), Instance([("node-id", "n")].into_iter().collect()));
        assert_eq!(Trust::Full.for_peer(false, &guarded), Trust::Hearsay);
        assert_eq!(Trust::Full.for_peer(true, &plain), Trust::Peer);
        assert_eq!(Trust::Full.for_peer(true, &guarded), Trust::Full);
        assert_eq!(Trust::Hearsay.for_peer(true, &guarded), Trust::Hearsay);
        assert_eq!(Trust::Peer.for_node(), Trust::Hearsay);
    }
}
