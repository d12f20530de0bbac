//! Which logins may act as a sentinel.
//!
//! Invariant: a connection's name and its channels grant nothing. They count only for a user who could do the same
//! with ordinary commands, and every sentinel's user can: REPLICAOF or SLAVEOF on a data node, and a vote request on
//! a sentinel.

use crate::access::Access;
use crate::base::command_table::CommandId;
use crate::clients::user::UserCell;
use acl::Denied;
use resp::Args;

/// Where Sentinels speak: a node on which one does is watched.
pub(crate) const HELLO_CHANNEL: &[u8] = ::replay::HELLO_CHANNEL;

/// A stopping master asks for a switchover on this channel, followed by a sentinel's ID.
const HANDOVER_CHANNEL: &[u8] = b"__sentinel__:handover:";

impl Access {
    /// Whether this user may do here what sentinels do.
    pub(crate) fn trusts_as_sentinel(&self, user: &UserCell) -> bool {
        if self.base.is_sentinel() {
            user.may_ask_for_votes()
        } else {
            user.may_change_roles() && self.may_name_servers(user)
        }
    }

    /// Keeps other users from publishing on the sentinels' channels, and from posing as a sentinel that can lead a
    /// switchover. Anyone whose rules allow it may listen to hellos.
    pub(super) fn check_sentinel_channels(
        &self,
        user: &UserCell,
        command: &CommandId,
        args: &Args<'_>,
    ) -> Result<(), Denied> {
        let is_handover = |at: &usize| args.at(*at).starts_with(HANDOVER_CHANNEL);
        let reserved = match command.spec.name {
            "publish" => Some(1).filter(|at| args.at(*at) == HELLO_CHANNEL || is_handover(at)),
            "subscribe" => (1..args.len()).find(is_handover),
            _ => None,
        };
        match reserved {
            Some(at) if !self.trusts_as_sentinel(user) => Err(Denied::Channel(at)),
            _ => Ok(()),
        }
    }
}
