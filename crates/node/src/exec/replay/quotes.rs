//! Finds the long strings in a write's reply that the replicas have too, and reads them there. See [`replay::Quote`].

use crate::{CommandRef, Node, Worker};
use keyspace::{Keys, StripeMask};
use replay::{Quote, Text, copied};
use resp::{Args, Reply, ReplyMark};
use std::sync::Arc;
use structures::{Entry, StrRef, ValueRef};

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
    let own = reply.since(start.reply);
    let at = reply.len_since(request) - own.len() + head + 1;
    let is_unchanged = matches!(command.spec.name, "get" | "getex");
    let text = keys.view(args.at(1)).filter(|_| is_unchanged).and_then(text_of);
    let text = text.unwrap_or_else(|| copied(&own[head + 1..own.len() - 2]));
    worker.record.replies.quote(Quote { db: keys.db, key: args.at(1).into(), at, text });
}

/// The string under a key, even if it has expired. The caller holds no stripe.
pub(crate) fn read(node: &Node, db: usize, key: &[u8]) -> Option<Text> {
    let place = Some(node.keyspace.place_of(key)).filter(|_| db < node.keyspace.databases())?;
    let mut held = node.keyspace.hold(StripeMask::of(place.stripe));
    text_of(held.stripe(place.stripe).db(db).table().get(place.hash, key)?)
}

fn text_of(entry: &Entry) -> Option<Text> {
    match entry.value() {
        ValueRef::Str(text @ StrRef::Int(_)) => Some(text.with(copied)),
        ValueRef::Str(_) => Some(Arc::new(entry.clone())),
        _ => None,
    }
}
