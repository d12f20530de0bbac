//! Protected mode of a sentinel that needs no login.
//!
//! Whoever can change such a sentinel can make it send the data nodes' password anywhere. Clients and other sentinels know no password
//! for it, so lookups and votes stay open. Any other administrative command needs a local connection, or a login with that password.

use crate::{Node, Session, lock};
use commands::CommandError;

const DENIED: CommandError = CommandError::new(
    "DENIED This sentinel has no password of its own, and holds that of the data nodes. To change it, connect from the loopback interface, or log in with the data nodes' password. `protected-mode no` allows changes from anywhere.",
);

/// The administrative commands that change nothing and show no password, and those that sentinels send each other.
const OPEN: &str = "client|list role sentinel sentinel|ckquorum sentinel|flushconfig sentinel|get-master-addr-by-name \
    sentinel|get-primary-addr-by-name sentinel|help sentinel|history sentinel|info-cache sentinel|is-master-down-by-addr \
    sentinel|is-primary-down-by-addr sentinel|master sentinel|masters sentinel|myid sentinel|pending-scripts sentinel|primaries \
    sentinel|primary sentinel|replicas sentinel|sentinels sentinel|slaves";

impl Node {
    /// Whether this is a password of the data nodes that this sentinel guards.
    pub(crate) fn guards_password(&self, password: &[u8]) -> bool {
        self.sentinel().is_some_and(|it| it.guarded_passwords().contains(&acl::hash(password)))
    }

    /// The refusal of an administrative command, if this is such a sentinel.
    pub(crate) fn refuse_on_open_sentinel(
        &self,
        session: &Session,
        command: &str,
    ) -> Option<CommandError> {
        let sentinel = self.sentinel()?;
        if OPEN.split(' ').any(|open| open == command)
            || !session.user.rules().needs_no_password()
            || crate::exec::command_allowed(config::Allowed::Local, session)
        {
            return None;
        }
        let (guarded, given) =
            (sentinel.guarded_passwords(), lock(&session.info.names).password_hash.clone());
        (!guarded.is_empty() && given.is_none_or(|hash| !guarded.contains(&hash))).then_some(DENIED)
    }
}
