//! Which logins may act as a sentinel.
//!
//! Invariant: a connection's name and its channels grant nothing. They count only for a user who could do the same
//! with ordinary commands, and every sentinel's user can: REPLICAOF or SLAVEOF on a data node, and a vote request on
//! a sentinel.

use crate::Node;
use crate::clients::user::UserCell;
use crate::command::pubsub::HELLO_CHANNEL;
use crate::exec::registry::CommandRef;
use acl::Denied;
use resp::Args;

/// A stopping master asks for a switchover on this channel, followed by a sentinel's ID.
const HANDOVER_CHANNEL: &[u8] = b"__sentinel__:handover:";

impl Node {
    /// Whether this user may do here what sentinels do.
    pub(crate) fn trusts_as_sentinel(&self, user: &UserCell) -> bool {
        if self.sentinel().is_some() {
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
        command: CommandRef,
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

#[cfg(test)]
mod tests {
    use crate::Session;
    use crate::testkit::Kit;

    const APPLICATION: &str = "~* &* +@all -@admin";
    const DENIED: &str = "-NOPERM No permissions to access a channel";

    fn login(kit: &mut Kit, rules: &str) -> Session {
        assert_eq!(kit.line(&format!("acl setuser u reset on >pw {rules}")), "+OK");
        let mut session = kit.connect();
        assert_eq!(
            kit.line_of(&mut session, "hello 2 auth u pw setname sentinel-x-cmd")[..1],
            *"*"
        );
        session
    }

    #[test]
    fn a_name_counts_only_while_the_user_may_change_roles() {
        let mut kit = Kit::default();
        let session = login(&mut kit, APPLICATION);
        assert!(!session.info.is_sentinel());
        for (change, expected) in [("+slaveof", true), ("-slaveof", false), ("+replicaof", true)] {
            assert_eq!(kit.line(&format!("acl setuser u {change}")), "+OK");
            assert_eq!(session.info.is_sentinel(), expected, "{change}");
        }
    }

    #[test]
    fn an_application_cannot_use_the_sentinels_channels() {
        let mut kit = Kit::default();
        let mut session = login(&mut kit, APPLICATION);
        for line in [
            "publish __sentinel__:hello x",
            "publish __sentinel__:handover:abc x",
            "subscribe news __sentinel__:handover:abc",
        ] {
            assert_eq!(kit.line_of(&mut session, line), DENIED, "{line}");
        }
        let script = "return redis.call('publish', '__sentinel__:hello', 'x')";
        let reply = kit.run(&mut session, &["eval", script, "0"]);
        assert!(reply.starts_with(b"-ERR ACL failure in script"), "{}", reply.escape_ascii());
        assert_eq!(kit.line_of(&mut session, "publish __sentinel__:other x"), ":0");
        assert!(kit.line_of(&mut session, "subscribe __sentinel__:hello").starts_with("*3"));
    }

    #[test]
    fn a_sentinels_user_can() {
        let mut kit = Kit::default();
        let mut session = login(&mut kit, "&__sentinel__:* +slaveof +publish +subscribe");
        assert_eq!(kit.line_of(&mut session, "publish __sentinel__:hello x"), ":0");
        assert!(kit.line_of(&mut session, "subscribe __sentinel__:handover:abc").starts_with("*3"));
    }
}
