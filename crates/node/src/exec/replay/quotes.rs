//! Finds the long strings in a write's reply that the replicas have too, and reads them there. See [`replay::Quote`].

use crate::{CommandRef, Node, Worker};
use keyspace::{Keys, StripeMask};
use replay::Quote;
use resp::{Args, Reply, ReplyMark};
use structures::ValueRef;

/// Where a command began.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    pub reply: ReplyMark,
    /// The length of the request's effects before it.
    pub effect_bytes: usize,
}

/// Notes the long reply of a command if it is the key's value from before the request. Only then have the replicas the same.
#[cold]
pub(crate) fn note(
    worker: &mut Worker,
    keys: &mut Keys<'_>,
    (command, args): (CommandRef, &Args<'_>),
    reply: &Reply,
    start: Start,
) {
    let Some(request) = worker.record.replies.reply_start() else { return };
    let is_quoted = matches!(command.spec.name, "get" | "getex" | "getdel" | "getset" | "set")
        && !(worker.env.in_script || reply.is_shared())
        // Such a transaction may have swapped databases.
        && (start.effect_bytes == 0 || keys.held().mask() != keys.space().all())
        && !worker.record.mentions(args.at(1), start.effect_bytes);
    let Some(head) = is_quoted.then(|| memchr::memchr(b'\n', reply.since(start.reply))).flatten()
    else {
        return;
    };
    let end = reply.len_since(request);
    let place = end - reply.len_since(start.reply) + head + 1..end - 2;
    worker.record.replies.quote(Quote { db: keys.db, key: args.at(1).into(), place });
}

/// Appends the string under a key, even if it has expired. The caller holds no stripe.
pub(crate) fn read(node: &Node, db: usize, key: &[u8], out: &mut Vec<u8>) {
    let place = node.keyspace.place_of(key);
    if db >= node.keyspace.databases() {
        return;
    }
    let mut held = node.keyspace.hold(StripeMask::of(place.stripe));
    let entry = held.stripe(place.stripe).db(db).table().get(place.hash, key);
    if let Some(ValueRef::Str(text)) = entry.map(|it| it.value()) {
        // What follows the string in a record is usually short.
        out.reserve(text.len() + 256);
        text.push_to(out);
    }
}
