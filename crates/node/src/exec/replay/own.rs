//! `ROUTER OWN`: the next command is the router's own work, not its client's.
//!
//! A router restores what its client has set up, perhaps as another user, and loads the scripts that others have loaded.
//!
//! Invariants:
//!
//! 1. ACL LOG never blames the client for such a command.
//! 2. The command runs without the client's permission only if it is in [`ALLOWED`], and the node trusts the router: the router may
//!    vouch for its clients, and has never passed this client's bytes on unread.
//! 3. That trust does not bring back a script that the router knows only from before a SCRIPT FLUSH.

use crate::{CommandRef, Node, Session};

/// None of these changes data, and their replies stay in the router.
const ALLOWED: [&str; 14] = [
    "asking",
    "client|caching",
    "client|no-evict",
    "client|no-touch",
    "client|setinfo",
    "client|setname",
    "client|tracking",
    "cluster|nodes",
    "multi",
    "script|load",
    "script|show",
    "select",
    "unwatch",
    "xrevrange",
];

/// What becomes of a command that the connection's user may not run.
pub(crate) enum Excuse {
    /// It is the client's.
    None,
    /// It is refused, and nobody is blamed.
    Unlogged,
    Allowed,
}

/// A connection without a router's ID may be a tunnel, which passes on any command, `ROUTER OWN` included.
pub(crate) fn is_trusted(session: &Session) -> bool {
    session.info.is_vouched_for
        && session.info.router_id != replay::UNNAMED
        && !session.routed.is_plain
}

#[cold]
pub(crate) fn excuse(node: &Node, session: &Session, command: CommandRef) -> Excuse {
    let name = command.spec.name;
    match session.routed.own_command.filter(|_| ALLOWED.contains(&name) && session.multi.is_none())
    {
        None => Excuse::None,
        Some(seen) if name == "script|load" && node.scripts.flushed_at() >= Some(seen) => {
            Excuse::Unlogged
        }
        Some(_) if is_trusted(session) => Excuse::Allowed,
        Some(_) => Excuse::Unlogged,
    }
}
