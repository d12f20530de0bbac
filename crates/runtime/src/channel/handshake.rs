//! How a new connection becomes a trunk.
//!
//! The router sends `ROUTER CHANNELS version heartbeat-timeout-ms node-ids` and waits. A node that has one of these IDs answers with a
//! [`Welcome`], and frames follow. After any other reply the router uses a socket for each client.

/// The version of the frames.
pub const VERSION: &str = "1";

/// A node's consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome<'a> {
    /// Tells the router whether the node is in its own process.
    pub run_id: &'a str,
    /// The login with which the router finds this node is meant for the node too.
    pub shares_login: bool,
    /// The size of the node's [pool](super::Pool). Release 0.3.0 has none.
    pub pool_bytes: Option<usize>,
    /// It takes a router's ID and its reports, as releases since 0.5.0 do. Such a node has a pool.
    pub knows_routers: bool,
}

impl<'a> Welcome<'a> {
    /// The reply.
    pub fn encode(self) -> String {
        let pool = self.pool_bytes.map(|bytes| format!(" {bytes}")).unwrap_or_default();
        let routers = if self.knows_routers { " routers" } else { "" };
        format!("+CHANNELS {} {}{pool}{routers}\r\n", self.run_id, u8::from(self.shares_login))
    }

    /// Reads the reply. Later versions may add words.
    pub fn parse(line: &'a [u8]) -> Option<Welcome<'a>> {
        let text = std::str::from_utf8(line).ok()?.strip_prefix("+CHANNELS ")?;
        let mut words = text.strip_suffix("\r\n")?.split(' ');
        let (run_id, shares_login) = (words.next()?, words.next()? == "1");
        let pool_bytes = words.next().and_then(|word| word.parse().ok());
        let knows_routers = pool_bytes.is_some() && words.next() == Some("routers");
        Some(Welcome { run_id, shares_login, pool_bytes, knows_routers })
    }
}
