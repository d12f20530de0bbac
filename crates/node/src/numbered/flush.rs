//! Marks in the log where one of the router's databases was flushed, so that a backup can return to the moment before.

use crate::Session;
use crate::propagate::Record;
use commands::numbered::{FLUSH_MARK, FLUSH_PROBE};
use keyspace::Database;
use resp::Args;

/// Call it after the first step of a client's FLUSHDB, and before its effects are added.
#[cold]
pub(crate) fn mark(
    session: &Session,
    args: &Args<'_>,
    is_ok: bool,
    spares_pinned: bool,
    record: &mut Record,
) {
    let (database, begins) = match session.info.numbered.database() {
        Some(pinned @ Database::Pinned(_)) => (pinned, is_ok),
        Some(_) if args.iter().eq(FLUSH_PROBE.map(str::as_bytes)) => (Database::Spread, true),
        _ => (Database::Spread, is_ok && spares_pinned),
    };
    if begins {
        record.push_removal(session.db, &database.stored(FLUSH_MARK), true);
    }
}
