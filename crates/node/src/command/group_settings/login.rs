//! Who is served by a node that may have missed a change.
//!
//! Such a node cannot tell a valid login from a revoked one. Replicas and sentinels must get in all the same, or no master could
//! be appointed. So these *peers* log in *early*: they run only commands without data, and their login is checked again once the
//! node has the group's image.

use super::shards;
use crate::exec::Admission;
use crate::exec::connection::HoldReason;
use crate::{CommandRef, Node, Session, Worker};
use commands::{CommandError, Flags, Group};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

/// How long a command waits for the image before it is refused.
const HOLD_MS: u64 = 2000;

/// A replica recognises this error by its end.
pub(super) const WAITING: CommandError = CommandError::new(
    "LOADING This node is waiting for its group's users and settings. Until then it serves only group-settings-peers.",
);

/// The user that AUTH or HELLO names.
fn login_name<'a>(command: &str, args: &Args<'a>) -> Option<&'a [u8]> {
    match command {
        "auth" => Some(if args.len() == 2 { b"default" } else { args.at(1) }),
        "hello" => {
            let is_option = |at: &usize| args.is(*at, "auth") && !args.is(at - 1, "setname");
            args.get((2..args.len()).find(is_option)? + 1)
        }
        _ => None,
    }
}

/// Whether a command reveals or changes what clients have stored or sent.
fn has_data(command: CommandRef, args: &Args<'_>) -> bool {
    let spec = command.spec;
    let is_sentinels = |channel: &[u8]| channel.starts_with(b"__sentinel__:");
    match spec.name {
        "publish" => !is_sentinels(args.at(1)),
        "subscribe" => !args.iter().skip(1).all(is_sentinels),
        "unsubscribe" | "script|kill" => false,
        "monitor" | "debug" | "client|tracking" => true,
        "slowlog|get" | "commandlog|get" | "hotkeys|get" => true,
        _ => {
            spec.flags.intersects(Flags::WRITE | Flags::READONLY | Flags::MAY_REPLICATE)
                || matches!(spec.group, Group::Pubsub | Group::Scripting)
        }
    }
}

impl Node {
    /// Whether this node's users and settings are known to be its group's or its cluster's.
    pub fn has_group_settings(&self) -> bool {
        let is_current = || self.access.group_settings.shards().is_current(self.base.now().mono());
        !self.access.group_settings.is_on()
            || (self.access.has_shard_settings() && (!self.slots.cluster.is_on() || is_current()))
    }

    /// Whether this is a login of anybody but a peer. A master in sync mode answers it like a read.
    pub(crate) fn is_client_login(&self, command: CommandRef, args: &Args<'_>) -> bool {
        self.access.group_settings.is_on()
            && login_name(command.spec.name, args).is_some_and(|name| !self.access.is_peer(name))
    }

    /// Runs `authenticate` for a user and password, and remembers whether that was early.
    pub(crate) fn log_in(
        &self,
        session: &mut Session,
        (user, password): (&[u8], &[u8]),
        authenticate: impl FnOnce(&mut Session) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let is_early = !self.has_group_settings();
        if is_early && !self.access.is_peer(user) {
            return Err(WAITING);
        }
        authenticate(session)?;
        session.early_password = is_early.then(|| password.into());
        Ok(())
    }

    /// Checks an early login again, if the image is here. One that has been revoked ends as after RESET.
    #[cold]
    pub(crate) fn confirm_login(&self, session: &mut Session) {
        if !self.has_group_settings() {
            return;
        }
        let password = session.early_password.take().unwrap_or_default();
        if *password == *resp::BY_CERTIFICATE && session.certificate_name.is_some() {
            if !session.log_in_by_certificate(&self.access) {
                session.set_default_user(&self.access);
            }
            return;
        }
        if !self.access.group_settings.is_on() {
            return;
        }
        if session.authenticated && !session.user.rules().admits(&password) {
            session.set_default_user(&self.access);
        }
        session.early_password = session.must_authenticate(&self.access).then(Box::default);
    }

    /// The rules of `group-settings`; `None` if they let the command run.
    pub(crate) fn admit_with_group_settings(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Option<Admission> {
        let needs_image = if command.spec.flags.contains(Flags::NO_AUTH) {
            self.is_client_login(command, args) && !self.has_group_settings()
        } else {
            let is_unconfirmed = session.early_password.is_some()
                && (has_data(command, args) || !self.access.is_peer(session.user.name()));
            let is_change = self.changes_group(command, args);
            (is_unconfirmed && !session.info.replica.load(Relaxed))
                || (is_change && (session.early_password.is_some() || !self.has_group_settings()))
        };
        let waited_ms =
            || worker.now.mono().0.saturating_sub(session.info.last_active.load(Relaxed));
        let needs_root = self.slots.cluster.is_on()
            && self.changes_group(command, args)
            && shards::root_master(self).is_none();
        (needs_image || needs_root).then(|| match waited_ms() < HOLD_MS {
            true => Admission::Held(HoldReason::Loading),
            false if needs_root => Admission::Refuse(shards::NO_ROOT),
            false => Admission::Refuse(WAITING),
        })
    }
}
