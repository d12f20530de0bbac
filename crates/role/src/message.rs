//! What sentinels tell data nodes, as the argument of PING.
//!
//! Every sentinel user may run PING, and other servers only echo it. A message names the node that
//! it is for, so it does nothing at a node that has taken over the address.

use crate::Endpoint;

const PREFIX: &str = "__sentinel__:";
/// A node in sync mode publishes this on the hello channel to ask for a [`Message::Poll`].
pub const SYNC_BELL: &str = "sync";
/// A node remembers at most this many other nodes.
const PEERS_MAX: usize = 16;

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// This master may have a successor: keep holding writes if they are held.
    Replaced,
    /// The master with this id has a successor: hold writes.
    Stop(String),
    /// A majority of the sentinels still has the node with this id as its master.
    Confirm(String),
    /// The sender is shutting down, so the node with this id should expect to lose its link.
    Goodbye(String),
    /// A voter's poll in sync mode. The reply is the node's report instead of the echo.
    Poll(String),
    /// The sender watches this node.
    Watch {
        /// The node's id.
        node: String,
        /// The id of its group, if there is one yet.
        group: Option<String>,
        /// The longest time to hold writes after losing every link at once; 0 for no hold.
        hold_ms: u64,
        /// The group's other nodes.
        peers: Vec<Endpoint>,
    },
}

/// Whether this is a node id or a group id.
pub fn is_id(text: &str) -> bool {
    text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl Message {
    /// Reads an argument of PING.
    pub fn parse(bytes: &[u8]) -> Option<Message> {
        let text = str::from_utf8(bytes.strip_prefix(PREFIX.as_bytes())?).ok()?;
        let mut words = text.split(' ');
        let id = |word: &str| is_id(word).then(|| word.to_owned());
        match words.next()? {
            "replaced" => Some(Message::Replaced),
            "poll" => Some(Message::Poll(text.split_once(' ')?.1.to_owned())),
            "stop" => id(words.next()?).map(Message::Stop),
            "confirm" => id(words.next()?).map(Message::Confirm),
            "goodbye" => id(words.next()?).map(Message::Goodbye),
            "watch" => Some(Message::Watch {
                node: id(words.next()?)?,
                group: id(words.next()?),
                hold_ms: words.next()?.parse().ok()?,
                peers: words.take(PEERS_MAX).filter_map(Endpoint::parse).collect(),
            }),
            _ => None,
        }
    }

    /// The argument of PING.
    pub fn text(&self) -> String {
        match self {
            Message::Replaced => format!("{PREFIX}replaced"),
            Message::Poll(poll) => format!("{PREFIX}poll {poll}"),
            Message::Stop(node) => format!("{PREFIX}stop {node}"),
            Message::Confirm(node) => format!("{PREFIX}confirm {node}"),
            Message::Goodbye(node) => format!("{PREFIX}goodbye {node}"),
            Message::Watch { node, group, hold_ms, peers } => {
                let group = group.as_deref().unwrap_or("-");
                let head = format!("{PREFIX}watch {node} {group} {hold_ms}");
                peers.iter().fold(head, |text, peer| format!("{text} {peer}"))
            }
        }
    }
}

/// A node that no sentinel has contacted says where it is now. Another node of its group publishes
/// this on the hello channel, where other makes of sentinel ignore it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    /// The node's id.
    pub node: String,
    /// Its address.
    pub at: Endpoint,
}

impl Moved {
    /// Reads a message of the hello channel.
    pub fn parse(text: &str) -> Option<Moved> {
        let (node, at) = text.strip_prefix("moved ")?.split_once(' ')?;
        is_id(node).then_some(Moved { node: node.to_owned(), at: Endpoint::parse(at)? })
    }

    /// The message.
    pub fn text(&self) -> String {
        format!("moved {} {}", self.node, self.at)
    }
}

impl Endpoint {
    /// Reads `host:port`. An IPv6 address has no brackets.
    pub fn parse(text: &str) -> Option<Endpoint> {
        let (host, port) = text.rsplit_once(':')?;
        stdx::is_host(host).then_some(Endpoint { host: host.to_owned(), port: port.parse().ok()? })
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
