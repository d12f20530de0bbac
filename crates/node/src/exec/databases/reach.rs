//! Which pinned databases a command reaches that walks or empties a node's database 0, where their keys are stored too.
//!
//! Invariant: what a connection calls itself can only narrow that. The user's rights are the outer bound.
//!
//! With shards, a cluster client sees a database that is not spread as empty, and may not use it.

use super::patterns;
use crate::exec::registry::CommandRef;
use crate::{ClientInfo, Node, Session};
use commands::{CommandError, keys_of};
use keyspace::{Database, Keys};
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
    node.base.settings().config.databases as usize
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
pub(super) fn spares_pinned(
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
    (session.db == 0 && node.slots.shard_group.is_on())
        || permitted_pinned(node, session, command, args).is_some_and(lacks_one)
        || owns_some_only()
}

/// Whether this connection to a shard has selected a database that is not spread, and is no router's.
#[inline]
pub(crate) fn is_astray(node: &Node, session: &Session) -> bool {
    node.slots.shard_group.is_on()
        && session.info.databases.database().is_none()
        && !node.slots.shard_group.spreads(session.db)
}

/// Refuses such a connection a plain name, under which the client port would not see what it writes, nor it what the client port has.
/// Keys that exist under such names can still be read and removed.
#[cold]
pub(crate) fn check_names(
    keys: &Keys<'_>,
    command: CommandRef,
    args: &Args<'_>,
) -> Result<(), CommandError> {
    let is_stored = |name| keys.db == 0 && Database::split(name).0 != Database::Spread;
    let mut names = keys_of(command.spec, args).into_iter().flatten().map(|(at, _)| args.at(at));
    if names.all(|name| is_stored(name) || keys.view(name).is_some()) {
        return Ok(());
    }
    Err(CommandError::owned(format!(
        "ERR Database {} is not spread, so cluster clients cannot use it. Connect to the client port, or select a database that --spread names",
        keys.db
    )))
}

/// Whether this is a cluster client in a shard's database 0.
fn is_cluster_client(node: &Node, session: &Session) -> bool {
    session.db == 0 && node.slots.shard_group.is_on() && !session.info.is_router.load(Relaxed)
}

/// Whether such a client asks for the keys of whole databases too.
fn walks_everything(config: &config::Config, client: &ClientInfo) -> bool {
    config.walk_whole_databases || {
        let name = &crate::lock(&client.names).name;
        *name == stdx::STORED_NAMES_CLIENT || *name == stdx::CONSOLE_CLIENT
    }
}
