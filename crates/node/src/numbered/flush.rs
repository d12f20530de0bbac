//! Marks in the log where one of the router's databases was flushed, so that a backup can return to the moment before.

use crate::propagate::Record;
use crate::{Node, Session};
use commands::numbered::{FLUSH_MARK, FLUSH_PROBE};
use keyspace::Database;
use resp::Args;

/// Call it after the first step of a client's FLUSHDB, and before its effects are added.
#[cold]
pub(crate) fn mark(
    node: &Node,
    session: &Session,
    args: &Args<'_>,
    is_ok: bool,
    record: &mut Record,
) {
    let (database, begins) = match session.info.numbered.database() {
        Some(Database::Spread) => {
            (Database::Spread, args.iter().eq(FLUSH_PROBE.map(str::as_bytes)))
        }
        Some(pinned) => (pinned, is_ok),
        None => (Database::Spread, is_ok && super::is_cluster_client(node, session)),
    };
    if begins {
        record.push_removal(session.db, &database.stored(FLUSH_MARK), true);
    }
}
