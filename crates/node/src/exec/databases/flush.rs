//! FLUSHDB on a cluster node, whose database 0 also holds the pinned databases.
//!
//! A shard logs the flush of a pinned database as one command, `FLUSHDB PREFIX`. Everywhere else the log gets the removed keys' names,
//! which Redis can apply too.
//!
//! Invariant: that command reaches no replica or follower that has not announced [`replication::PREFIX_FLUSH_CAPA`]. While such a
//! reader is attached, the log gets names. One that attaches later gets a full sync.

use super::reach::spares_pinned;
use crate::exec::propagate::Record;
use crate::exec::registry::CommandRef;
use crate::{Node, Session};
use commands::numbered::{FLUSH_MARK, FLUSH_PROBE, check_flush, flush_pinned, flushed_by_prefix};
use commands::{CommandError, CommandResult, Ctx, DataFn, Effect};
use keyspace::{Database, ExpireRule, SLOTS};
use resp::{Args, NoMemory, OwnedArgs};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// Keys in each UNLINK that stands for a FLUSHDB in the log.
const UNLINK_KEYS: usize = 1000;
/// Keys after which a step of a cluster client's FLUSHDB ends.
const FLUSHED_KEYS: usize = 10_000;
/// What a copy of a name takes besides its bytes.
const NAME_BYTES: usize = 16;

/// Runs a FLUSHDB. `flush_all` empties the node's real database. `is_atomic` in a transaction or script.
#[cold]
pub(crate) fn run(
    node: &Node,
    (session, record): (&mut Session, &mut Record),
    (command, flush_all): (CommandRef, DataFn),
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    is_atomic: bool,
) -> CommandResult {
    if ctx.env.from_master {
        return match flushed_by_prefix(args) {
            Some(number) => pinned(node, ctx, number),
            None => flush_all(ctx, args),
        };
    }
    let (selected, begins) = (session.info.databases.database(), session.flush_slot == 0);
    // A backup returns to the moment before this mark.
    let (db, marks) = (session.db, begins && ctx.env.recorded);
    let mut mark = |database: Database| {
        if marks {
            record.push_removal(db, &database.stored(FLUSH_MARK), true);
        }
    };
    if selected == Some(Database::Spread) && args.iter().eq(FLUSH_PROBE.map(str::as_bytes)) {
        mark(Database::Spread);
    }
    check_flush(args)?;
    match selected {
        Some(database @ Database::Pinned(number)) => {
            pinned(node, ctx, number).inspect(|_| mark(database))
        }
        _ if spares_pinned(node, session, command, args) => {
            spread(ctx, args, &mut session.flush_slot, is_atomic, flush_all)
                .inspect(|_| mark(Database::Spread))
        }
        _ => flush_all(ctx, args),
    }
}

fn pinned(node: &Node, ctx: &mut Ctx<'_, '_>, number: u16) -> CommandResult {
    let needs_names = || {
        !node.slots.shard_group.is_on()
            || node.clients.all().iter().any(|it| it.databases.needs_flushed_names.load(Relaxed))
    };
    if ctx.env.recorded && needs_names() {
        let database = Database::Pinned(number);
        let slots = database.slot().map_or(0..0, |slot| slot..slot + 1);
        return by_name(ctx, database, slots, usize::MAX).map(|it| it.0);
    }
    node.routed.note_prefix_flush();
    Ok(flush_pinned(ctx, number))
}

/// A cluster client's FLUSHDB of the spread database, from `next_slot` on. Unless it `is_atomic`, it stops after some keys, so
/// that other commands get the stripes. `next_slot` is 0 at the end.
fn spread(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    next_slot: &mut u16,
    is_atomic: bool,
    flush_all: DataFn,
) -> CommandResult {
    let (first, mut has_pinned) = (std::mem::take(next_slot), false);
    ctx.keys.each_stripe(|stripe| has_pinned |= stripe.db(0).pinned().next().is_some());
    if first == 0 && !has_pinned {
        return flush_all(ctx, args);
    }
    let enough = if is_atomic { usize::MAX } else { FLUSHED_KEYS };
    let (effect, end) = by_name(ctx, Database::Spread, first..SLOTS, enough)?;
    (ctx.keys.changes.flushed, *next_slot) = (true, end % SLOTS);
    Ok(effect)
}

fn names(ctx: &mut Ctx<'_, '_>, database: Database, slot: u16) -> Result<Vec<Box<[u8]>>, NoMemory> {
    let (mut names, mut fits) = (Vec::<Box<[u8]>>::new(), Ok(()));
    let (stripe, db) = (ctx.keys.space().stripe_of_slot(slot), ctx.keys.db);
    ctx.keys.held().stripe(stripe).db(db).walk_in(database, slot, &mut |entry| {
        let copied = if names.len() == names.capacity() { size_of_val(&names[..]) } else { 0 };
        fits = ctx.reply.quota().take(entry.key().len() + NAME_BYTES + copied);
        names.extend(fits.map(|()| Box::from(entry.key())));
        fits.is_ok()
    });
    fits.map(|()| names)
}

/// Removes keys and logs their names. Like a real FLUSHDB it publishes no events. It takes no further slot once it has `enough` keys,
/// and also returns the first slot that it has left.
fn by_name(
    ctx: &mut Ctx<'_, '_>,
    database: Database,
    mut slots: Range<u16>,
    enough: usize,
) -> Result<(Effect, u16), CommandError> {
    ctx.reply.quota().uses_reserve = true;
    let (mut by_slot, mut count) = (Vec::new(), 0);
    while count < enough
        && let Some(slot) = slots.next()
    {
        let names = names(ctx, database, slot)?;
        count += names.len();
        by_slot.push(names);
    }
    let (names, keys) = (|| by_slot.iter().flatten(), &mut *ctx.keys);
    // The names go into the effect, its record and the log, once their keys are freed.
    ctx.reply.quota().take_with(|| {
        let logged: usize = names().map(|name| 3 * (name.len() + NAME_BYTES)).sum();
        let entries = names().filter_map(|name| keys.view(name));
        logged.saturating_sub(entries.map(|entry| commands::mem::usage(entry, 1)).sum())
    })?;
    let expire = std::mem::replace(&mut keys.options.expire, ExpireRule::Ignore);
    for name in names() {
        keys.remove(name);
        keys.signal(name);
    }
    keys.options.expire = expire;
    keys.dirty(count as u64);
    ctx.reply.ok();
    let unlink = |names: &[Box<[u8]>]| {
        let mut command = OwnedArgs::from_parts(&["UNLINK"]);
        names.iter().for_each(|name| command.push(name));
        command
    };
    // A migration assigns each logged command to one slot.
    let unlinks = by_slot.iter().flat_map(|names| names.chunks(UNLINK_KEYS)).map(unlink);
    Ok((Effect::of(unlinks.collect()), slots.start))
}
