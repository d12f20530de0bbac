//! A connection to one member, logged in as the session's user.

use std::io;
use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use resp::Value;
use serde::Deserialize;

use crate::replies::{Record, text};

pub const TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_BYTES_MAX: usize = 16 << 20;

/// The fields of the login form. All are empty in an anonymous session.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// An ACL user of the data nodes; empty means `default`.
    pub user: String,
    /// That user's password.
    pub password: String,
    /// The user of the sentinels.
    pub sentinel_user: String,
    /// If empty, sentinels that ask for a login get that of the data nodes.
    pub sentinel_password: String,
}

impl Credentials {
    pub(super) fn is_anonymous(&self) -> bool {
        *self == Credentials::default()
    }
}

pub fn user_or_default(user: &str) -> &str {
    if user.is_empty() { "default" } else { user }
}

/// The host and port of `host:port`. An IPv6 address may have brackets or, as in Redis's replies, none.
pub fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse().ok().filter(|&port| port != 0 && !host.is_empty())?;
    Some((host.trim_matches(['[', ']']), port))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Node,
    Sentinel,
}

#[derive(Clone, Debug)]
pub enum Failure {
    /// The member refuses this login, or does not let it run INFO.
    Denied(String),
    Unreachable(String),
}

impl Failure {
    pub fn text(&self) -> &str {
        let (Failure::Denied(text) | Failure::Unreachable(text)) = self;
        text
    }

    /// Turns an error reply into a failure.
    pub fn check(reply: Value) -> Result<Value, Failure> {
        match reply {
            _ if is_denial(&reply) => Err(Failure::Denied(text(&reply))),
            Value::Error(_) => Err(Failure::Unreachable(text(&reply))),
            _ => Ok(reply),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Unreachable(match error.kind() {
            io::ErrorKind::ConnectionRefused => "connection refused".into(),
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => "no answer".into(),
            io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe => "connection closed".into(),
            _ => tls::error_text(&error),
        })
    }
}

pub fn is_denial(reply: &Value) -> bool {
    ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|code| reply.is_error(code))
}

pub struct Link {
    pub client: net::Client,
    pub kind: Kind,
    /// The member would not have answered without the login.
    pub needs_login: bool,
    pub opened: Instant,
    refused: Vec<(String, Value)>,
}

impl Link {
    pub fn open(
        address: &str,
        expected: Option<Kind>,
        credentials: &Credentials,
        tls: Option<&tls::ClientSettings>,
    ) -> Result<Link, Failure> {
        let (host, port) = split_address(address).ok_or(io::Error::other("invalid address"))?;
        let mut stream = net::Stream::connect((host, port).to_socket_addrs()?, TIMEOUT)?;
        if let Some(settings) = tls {
            stream.start_tls(tls::Channel::connect(settings, host)?)?;
        }
        let mut client = net::Client::new(stream, REPLY_BYTES_MAX);
        let mut info = client.call(&["INFO", "server"])?;
        let needs_login = is_denial(&info);
        let kind =
            if needs_login { expected } else { Some(kind_of(Failure::check(info.clone())?)) };

        let of_nodes = (&credentials.user, &credentials.password);
        let of_sentinels = (&credentials.sentinel_user, &credentials.sentinel_password);
        let logins = match (kind, !credentials.sentinel_password.is_empty()) {
            _ if credentials.is_anonymous() => vec![],
            (Some(Kind::Sentinel), true) => vec![of_sentinels],
            (Some(Kind::Sentinel), false) if !needs_login => vec![],
            (None, true) => vec![of_sentinels, of_nodes],
            _ => vec![of_nodes],
        };
        for (user, password) in logins {
            info = client.call(&["AUTH", user_or_default(user), password])?;
            if !matches!(info, Value::Error(_)) {
                info = client.call(&["INFO", "server"])?;
                break;
            }
        }
        let kind = kind_of(Failure::check(info)?);
        Ok(Link { client, kind, needs_login, opened: Instant::now(), refused: Vec::new() })
    }

    /// Runs a command that must succeed.
    pub fn require(&mut self, words: &[&str]) -> Result<Value, Failure> {
        Failure::check(self.client.call(words)?)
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

fn kind_of(info: Value) -> Kind {
    let info = Record::from_info(&text(&info));
    // Valkey has renamed the field.
    let is_sentinel = [info.get("redis_mode"), info.get("server_mode")].contains(&"sentinel");
    if is_sentinel { Kind::Sentinel } else { Kind::Node }
}
