//! Commands that walk over a whole database.
//!
//! KEYS, DBSIZE and RANDOMKEY hold every stripe, so they see one moment. SCAN holds one stripe at a time, and sees every key that
//! exists from its first call to its last.

use crate::args::{ScanKind, ScanOptions};
use crate::cursors::Cursors;
use crate::family::common::*;
use crate::{
    AclCategories, Command, CommandResult, CommandSpec, Ctx, DataFn, Effect, Flags, Group,
};
use keyspace::DbStripe;
use resp::Args;
use stdx::Glob;
use structures::{Entry, prefetched};

const ONE_MOMENT: Flags = Flags::WALKS.union(Flags::ALL_STRIPES);

/// Whether an entry belongs to one of the router's databases that this walk may see.
fn visible(ctx: &Ctx<'_, '_>, pattern: &[u8]) -> impl Fn(&Entry) -> bool + use<> {
    let shown = ctx.env.shown_pinned.clone().filter(|_| !crate::numbered::spells_prefix(pattern));
    move |entry| shown.as_ref().is_none_or(|shown| crate::numbered::is_shown(entry.key(), shown))
}

fn size(db: &DbStripe, shown: Option<&[u16]>) -> usize {
    let Some(shown) = shown else { return db.len() };
    db.len() - db.pinned().filter(|it| !shown.contains(&it.0)).map(|it| it.1).sum::<usize>()
}

/// KEYS pattern
pub const KEYS: Command<DataFn> = Command::new(
    CommandSpec::new("keys", 2, Group::Generic)
        .flags(READ.union(ONE_MOMENT))
        .acl(AclCategories::DANGEROUS)
        .tips(&["request_policy:all_shards", "nondeterministic_output_order"])
        .doc("O(n) for n keys of the database", "Returns all keys whose names match a pattern."),
    keys,
);

fn keys(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let pattern = args.at(1);
    let (db, visible, reply) = (ctx.keys.db, visible(ctx, pattern), &mut *ctx.reply);
    let mark = reply.mark();
    let (mut count, mut filter) = (0, ctx.keys.begin_walk());
    let glob = Glob::new(pattern);
    for entry in ctx.keys.held().each().flat_map(|stripe| prefetched(stripe.db(db).table().iter()))
    {
        if glob.matches(entry.key()) && visible(entry) && filter.shows(entry) {
            reply.bulk(entry.key());
            count += 1;
        }
    }
    reply.array_at(mark, count);
    ctx.keys.end_walk(filter);
    Ok(Effect::None)
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]
pub const SCAN: Command<DataFn> = Command::new(
    CommandSpec::new("scan", -2, Group::Generic)
        .flags(READ.union(Flags::WALKS))
        .since("2.8.0")
        .tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"])
        .doc(
            "O(1) for a call, O(n) for all n keys",
            "Iterates the keys of a database with a cursor.",
        ),
    scan,
);

/// The position is the stripe's table cursor times the number of stripes, plus the stripe's index: 0
/// at the start and the end only, and no state here between two calls.
fn scan(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let cursors = Cursors::new(ctx.env);
    let start = cursors.position(args.at(1))?;
    let options = ScanOptions::parse(args, 2, ScanKind::Keys)?;
    let (db, visible) = (ctx.keys.db, visible(ctx, options.pattern.unwrap_or_default()));
    let stripes = ctx.keys.space().stripes() as u64;
    let (mut stripe, mut place) = (start % stripes, start / stripes);
    let (mark, items) = (ctx.reply.mark(), &mut *ctx.reply);
    let (mut seen, mut found, mut filter) = (0, 0, ctx.keys.begin_walk());
    // Empty places count too, so that a sparse table can't make one call long.
    let mut steps_left = options.count.saturating_mul(10);
    while steps_left > 0 && seen < options.count && stripe < stripes {
        ctx.keys.with_stripe(stripe as usize, |data| {
            let table = data.db(db).table();
            while steps_left > 0 && seen < options.count {
                steps_left -= 1;
                place = table.scan(place, &mut |entry| {
                    seen += 1;
                    let matches = options.matches(entry.key()) && of_type(entry, &options);
                    if matches && visible(entry) && filter.shows(entry) {
                        items.bulk(entry.key());
                        found += 1;
                    }
                });
                if place == 0 {
                    break;
                }
            }
        });
        if place == 0 {
            stripe += 1;
        }
    }
    ctx.keys.end_walk(filter);
    let next = if stripe == stripes { 0 } else { place.wrapping_mul(stripes) + stripe };
    scan_reply(ctx.reply, mark, cursors.cursor(next), found);
    Ok(Effect::None)
}

fn of_type(entry: &Entry, options: &ScanOptions<'_>) -> bool {
    options.of_type.is_none_or(|name| name.eq_ignore_ascii_case(entry.type_name().as_bytes()))
}

/// RANDOMKEY
pub const RANDOMKEY: Command<DataFn> = Command::new(
    CommandSpec::new("randomkey", 1, Group::Generic)
        .flags(READ.union(ONE_MOMENT))
        .tips(&["request_policy:all_shards", "response_policy:special", "nondeterministic_output"])
        .doc("O(1)", "Returns a random key of the database."),
    randomkey,
);

/// Draws before all keys are looked at; needed where nearly all have expired.
const RANDOM_TRIES: u32 = 100;

fn randomkey(ctx: &mut Ctx<'_, '_>, _: &Args<'_>) -> CommandResult {
    let (db, visible, rng) = (ctx.keys.db, visible(ctx, b""), &mut *ctx.rng);
    let (shown, mut filter) = (ctx.env.shown_pinned.as_deref(), ctx.keys.begin_walk());
    let parts = ctx.keys.held().each().map(|stripe| stripe.db(db));
    let parts = Vec::from_iter(parts.map(|it| (it.table(), size(it, shown))).filter(|it| it.1 > 0));
    let total: usize = parts.iter().map(|(_, size)| size).sum();
    // Each key of any stripe has the same chance.
    let mut draw = || {
        let (nth, mut before) = (rng.below(total as u64) as usize, 0);
        let (table, _) = parts.iter().find(|(_, size)| {
            before += size;
            nth < before
        })?;
        table.random(rng)
    };
    let drawn = (0..if total > 0 { RANDOM_TRIES } else { 0 }).filter_map(|_| draw());
    let all = parts.iter().flat_map(|(table, _)| table.iter());
    match drawn.chain(all).find(|entry| visible(entry) && filter.shows(entry)) {
        Some(entry) => ctx.reply.bulk(entry.key()),
        None => ctx.reply.null(),
    }
    ctx.keys.end_walk(filter);
    Ok(Effect::None)
}

/// DBSIZE
pub const DBSIZE: Command<DataFn> = Command::new(
    CommandSpec::new("dbsize", 1, Group::Server)
        .flags(READ_FAST.union(ONE_MOMENT))
        .acl(AclCategories::KEYSPACE)
        .tips(&["request_policy:all_shards", "response_policy:agg_sum"])
        .doc("O(1)", "Returns the number of keys of the database."),
    dbsize,
);

fn dbsize(ctx: &mut Ctx<'_, '_>, _: &Args<'_>) -> CommandResult {
    let (db, mut count) = (ctx.keys.db, 0);
    ctx.keys.each_stripe(|stripe| count += size(stripe.db(db), ctx.env.shown_pinned.as_deref()));
    ctx.reply.count(count);
    Ok(Effect::None)
}
