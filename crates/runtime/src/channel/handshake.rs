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
    /// The size of the node's [pool](super::Pool).
    pub pool_bytes: usize,
}

impl<'a> Welcome<'a> {
    /// The reply. Without its last word, a router of 0.5.0 sends neither its ID nor its reports.
    pub fn encode(self) -> String {
        let Welcome { run_id, shares_login, pool_bytes } = self;
        format!("+CHANNELS {run_id} {} {pool_bytes} routers\r\n", u8::from(shares_login))
    }

    /// Reads the reply. Later versions may add words.
    pub fn parse(line: &'a [u8]) -> Option<Welcome<'a>> {
        let text = std::str::from_utf8(line).ok()?.strip_prefix("+CHANNELS ")?;
        let mut words = text.strip_suffix("\r\n")?.split(' ');
        let (run_id, shares_login) = (words.next()?, words.next()? == "1");
        Some(Welcome { run_id, shares_login, pool_bytes: words.next()?.parse().ok()? })
    }
}
