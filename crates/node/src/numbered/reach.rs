//! Which pinned databases a command reaches that walks or empties a node's database 0, where their keys are stored too.
//!
//! Invariant: what a connection calls itself can only narrow that. The user's rights are the outer bound.

use super::patterns;
use crate::registry::CommandRef;
use crate::{ClientInfo, Node, Session};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

/// The only databases in which the user may run this command. `None` if it may do so in all.
pub(crate) fn permitted_pinned(
    node: &Node,
    session: &Session,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<Vec<u16>> {
    if session.user.is_free() || session.db != 0 || !node.has_pinned_for(&session.info) {
        return None;
    }
    let (user, count) = (session.user.rules(), databases(node));
    let is_permitted = |db: usize| {
        user.all_selectors().any(|it| it.check(db, command.spec, command.index, args).is_ok())
    };
    // No configuration has this database, so only a rule for all of them permits it.
    if is_permitted(usize::MAX) {
        return None;
    }
    Some((0..count).filter(|db| is_permitted(*db)).map(|db| db as u16).collect())
}

fn databases(node: &Node) -> usize {
    node.settings().config.databases as usize
}

/// For a walk or a count: see [`commands::Env::shown_pinned`].
pub(crate) fn shown_pinned(
    node: &Node,
    config: &config::Config,
    session: &Session,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<Vec<u16>> {
    if is_cluster_client(node, session) && !walks_everything(config, &session.info) {
        return Some(Vec::new());
    }
    permitted_pinned(node, session, command, args)
}

/// Whether a FLUSHDB must leave the pinned databases alone.
pub(crate) fn spares_pinned(
    node: &Node,
    session: &Session,
    command: CommandRef,
    args: &Args<'_>,
) -> bool {
    let owns_some_only = || {
        session.db == 0
            && node.has_pinned_for(&session.info)
            && patterns::names_databases(&session.user)
    };
    let lacks_one = |permitted: Vec<u16>| permitted.len() < databases(node);
    is_cluster_client(node, session)
        || permitted_pinned(node, session, command, args).is_some_and(lacks_one)
        || owns_some_only()
}

/// Whether this is a cluster client in a spread database 0.
fn is_cluster_client(node: &Node, session: &Session) -> bool {
    session.db == 0 && node.managed.spreads(0) && !session.info.is_router.load(Relaxed)
}

/// Whether such a client asks for the keys of whole databases too.
fn walks_everything(config: &config::Config, client: &ClientInfo) -> bool {
    config.walk_whole_databases || crate::lock(&client.names).name == stdx::STORED_NAMES_CLIENT
}
