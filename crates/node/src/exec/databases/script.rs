//! What a script may call through the router on a cluster, and what it sees of the replies.

use crate::ClientInfo;
use commands::numbered::{KeyNames, is_about_database};
use commands::{CommandSpec, Group};
use keyspace::Database;
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

/// Why a script of this connection to a cluster node may not call a command.
pub(crate) fn refuse_in_script(
    client: &ClientInfo,
    spec: &CommandSpec,
    args: &Args<'_>,
) -> Option<&'static str> {
    if !client.is_router.load(Relaxed) {
        return None;
    }
    let is_pinned = client.databases.pinned().is_some();
    let leaves = match spec.name {
        "flushall" | "swapdb" | "move" => true,
        "copy" => (3..args.len()).any(|at| args.is(at, "db")),
        _ => is_pinned && spec.group == Group::Cluster,
    };
    if leaves {
        Some("ERR Through the router, a script on a cluster cannot reach beyond its database")
    } else if !is_pinned && is_about_database(spec) {
        Some(
            "ERR Through the router, a script on a cluster cannot list or flush a database that spans the shards",
        )
    } else {
        None
    }
}

/// Turns the stored names in the reply to a script's command into plain ones.
pub(crate) fn strip_reply(database: Database, spec: &CommandSpec, reply: &mut Reply) {
    let names = KeyNames::of(spec);
    if names != KeyNames::None || reply.bytes().starts_with(b"-") {
        let stored = std::mem::take(reply.buffer_mut());
        names.strip(database, &stored, reply.buffer_mut());
    }
}
