//! A host and a port, as people and servers write them.

use std::fmt;
use std::io;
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

    /// All socket addresses, in the resolver's order.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        Ok(os::net::resolve(&self.host, self.port)?.collect())
    }

    /// One address for each machine behind this name. A name of one machine, or one that does not resolve, stays as it is.
    pub fn expand(&self) -> Vec<Address> {
        let mut all = self.resolve().unwrap_or_default();
        all.sort();
        all.dedup();
        // A machine may have an address of each family.
        all.truncate(all.iter().take_while(|addr| addr.is_ipv4() == all[0].is_ipv4()).count());
        if all.len() < 2 { vec![self.clone()] } else { all.into_iter().map(Into::into).collect() }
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
