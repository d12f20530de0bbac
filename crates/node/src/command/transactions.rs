//! MULTI, EXEC, DISCARD, WATCH, UNWATCH. EXEC itself runs in `exec`, where the locks are.

use crate::exec::session::{Multi, NAME_BYTES, Watch};
use crate::{After, Node, NodeCtx, NodeFn, Session, Worker, lock};
use commands::{Command, CommandError, CommandSpec, Flags, Group, KeyFlags, each};
use keyspace::{Keys, WatchFlag};
use resp::Args;
use std::sync::Arc;

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&MULTI, &EXEC, &DISCARD, &WATCH, &UNWATCH];

const ALWAYS: Flags = Flags::NOSCRIPT
    .union(Flags::LOADING)
    .union(Flags::STALE)
    .union(Flags::FAST)
    .union(Flags::ALLOW_BUSY);

/// MULTI
pub const MULTI: Command<NodeFn> = Command::new(
    CommandSpec::new("multi", 1, Group::Transactions)
        .flags(ALWAYS)
        .since("1.2.0")
        .doc("O(1)", "Begins queueing commands for EXEC."),
    |cx, _| {
        if cx.session.multi.is_some() {
            return Err(CommandError::new("ERR MULTI calls can not be nested"));
        }
        cx.session.multi = Some(Multi::default());
        cx.session.publish_state();
        cx.reply.ok();
        Ok(After::Done)
    },
);

/// EXEC
pub const EXEC: Command<NodeFn> = Command::new(
    CommandSpec::new("exec", 1, Group::Transactions)
        .flags(Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE).union(Flags::SKIP_SLOWLOG))
        .since("1.2.0")
        .doc("The sum of the queued commands.", "Runs the commands of a transaction."),
    // Only reached outside MULTI; inside, `exec` runs the queue.
    |_, _| Err(CommandError::new("ERR EXEC without MULTI")),
);

/// DISCARD
pub const DISCARD: Command<NodeFn> = Command::new(
    CommandSpec::new("discard", 1, Group::Transactions)
        .flags(ALWAYS)
        .since("2.0.0")
        .doc("O(n) for n queued commands", "Drops the queued commands and leaves the transaction."),
    |cx, _| {
        if cx.session.multi.is_none() {
            return Err(CommandError::new("ERR DISCARD without MULTI"));
        }
        end(cx.node, cx.session);
        cx.reply.ok();
        Ok(After::Done)
    },
);

/// WATCH key [key ...]
pub const WATCH: Command<NodeFn> = Command::new(
    CommandSpec::new("watch", -2, Group::Transactions)
        .flags(ALWAYS)
        .keys(&[each(1, KeyFlags::RO)])
        .since("2.2.0")
        .doc("O(1) per key", "Aborts the next transaction if one of the keys changes first."),
    watch,
);

fn watch(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.session.multi.is_some() {
        return Err(CommandError::new("ERR WATCH inside MULTI is not allowed"));
    }
    let (db, names) = (cx.session.db, args.tail(1));
    add_watches(cx.node, cx.worker, cx.session, cx.keys, names.iter().map(|key| (db, key)))?;
    match cx.session.routed.wants_marks {
        true => crate::exec::replay::mark_watched(cx, &names)?,
        false => cx.reply.ok(),
    }
    Ok(After::Done)
}

/// Watches keys, each in its database. Their stripes are held. Returns the connection's flag.
pub(crate) fn add_watches<'a>(
    node: &Node,
    worker: &Worker,
    session: &mut Session,
    keys: &mut Keys<'_>,
    names: impl Iterator<Item = (usize, &'a [u8])>,
) -> std::result::Result<Arc<WatchFlag>, CommandError> {
    let slot = session.info.databases.pinned().and_then(keyspace::Database::slot);
    let has_claim = session.watch.as_ref().is_some_and(|watch| watch.claim.is_some());
    let begin = |slot| node.routed.watches.begin(slot, worker.now.mono());
    let claim = slot.filter(|_| !has_claim).map(begin).transpose()?;
    let watch = session.watch.get_or_insert_with(Watch::default);
    watch.claim = claim.or(watch.claim.take());
    for (db, key) in names {
        if !watch.keys.entry(db).or_default().insert(key.to_vec()) {
            continue;
        }
        let (stripe, now) = (keys.space().stripe_of(key), keys.options.now.0);
        keys.held().stripe(stripe).watch(db, key, &watch.flag, now);
        watch.bytes += key.len() + NAME_BYTES;
    }
    let flag = Arc::clone(&watch.flag);
    lock(&session.info.names).watch = Some(Arc::clone(&flag));
    session.publish_state();
    Ok(flag)
}

/// UNWATCH
pub const UNWATCH: Command<NodeFn> = Command::new(
    CommandSpec::new("unwatch", 1, Group::Transactions)
        .flags(ALWAYS)
        .since("2.2.0")
        .doc("O(1)", "Forgets the watched keys."),
    |cx, _| {
        // Inside EXEC the stripes are held, and the watch ends with the transaction anyway.
        if !cx.in_exec {
            unwatch(cx.node, cx.session);
            cx.session.publish_state();
        }
        cx.reply.ok();
        Ok(After::Done)
    },
);

/// Ends MULTI and WATCH. Call it without stripes held.
pub fn end(node: &Node, session: &mut Session) {
    session.multi = None;
    unwatch(node, session);
    session.publish_state();
}

fn unwatch(node: &Node, session: &mut Session) {
    let Some(watch) = session.watch.take() else { return };
    lock(&session.info.names).watch = None;
    for (db, key) in watch.all() {
        node.clients.clean_up(crate::clients::cleanup::Cleanup::Unwatch {
            db,
            key: Box::from(key),
            flag: Arc::clone(&watch.flag),
        });
    }
}

/// True if a watched key has changed, or its time has come since. The stripes of all of them are held.
/// Source: redis 7.0 `multi.c:isWatchedKeyExpired`.
pub(crate) fn watched_key_changed(session: &Session, keys: &mut Keys<'_>) -> bool {
    let Some(watch) = &session.watch else { return false };
    let now = keys.options.now.0;
    let mut came_due = |db, key| {
        let stripe = keys.space().stripe_of(key);
        keys.held().stripe(stripe).came_due(db, key, &watch.flag, now)
    };
    watch.flag.is_set() || watch.all().any(|(db, key)| came_due(db, key))
}
