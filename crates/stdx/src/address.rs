//! A host and a port, as people and servers write them.

use std::fmt;

use std::net::{IpAddr, SocketAddr};

/// Where a member listens. It displays as in Redis's replies, where an IPv6 address has no brackets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The port for clients.
    pub port: u16,
}

impl Address {
    /// Joins the two parts.
    pub fn new(host: impl Into<String>, port: u16) -> Address {
        Address { host: host.into(), port }
    }

    /// The socket address, if the host is an IP address.
    pub fn literal(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.parse::<IpAddr>().ok()?, self.port))
    }
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Address {
        Address::new(addr.ip().to_string(), addr.port())
    }
}

impl std::str::FromStr for Address {
    type Err = &'static str;

    /// Reads `host:port`. An IPv6 address may have brackets or none.
    fn from_str(text: &str) -> Result<Address, &'static str> {
        let parse = || {
            let (host, port) = text.trim().rsplit_once(':')?;
            let host = host.trim_matches(['[', ']']);
            let is_foreign = |c: char| c.is_control() || "/@ []".contains(c);
            let port = port.parse().ok().filter(|&port| port != 0)?;
            (!host.is_empty() && !host.contains(is_foreign)).then(|| Address::new(host, port))
        };
        parse().ok_or("expected HOST:PORT")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Whether a text is a host that is safe in a command or a configuration line.
pub fn is_host(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".:-_%".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_and_a_port_are_an_address() {
        for text in ["[::1]:7", "::1:7"] {
            assert_eq!(text.parse(), Ok(Address::new("::1", 7)));
        }
        for text in ["host", ":7", "host:0", "redis://host:7", "me:secret@host:7", "a\x1b:7"] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
