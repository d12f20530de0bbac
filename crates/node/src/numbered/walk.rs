//! KEYS, SCAN, DBSIZE, RANDOMKEY and FLUSHDB, confined to one of the router's databases. Patterns and replies have stored names.
//!
//! SCAN goes slot by slot, so its cursor stays valid when a slot moves. Within a slot the order depends on the process: that part of a
//! cursor carries a mark of the process, and another one starts the slot again.

use crate::registry::CommandRef;
use crate::{ClientInfo, Node};
use cluster::{Redirect, Routes};
use commands::args::{ScanKind, ScanOptions, cursor};
use commands::numbered::{Sweep, is_about_database, unwrap_cursor, wrap_cursor};
use commands::{CommandError, CommandResult, Ctx, Effect, Flags};
use keyspace::{Database, DbStripe, ExpireRule, KeyOptions, SLOTS};
use resp::{Args, NoMemory, OwnedArgs, Reply, ReplyMark};
use structures::Entry;

const SLOT_BITS: u32 = SLOTS.ilog2();
const MARK_BITS: u32 = 16;
/// Keys in each UNLINK that stands for a FLUSHDB in the log.
const UNLINK_KEYS: usize = 1000;
/// Keys after which a step of a cluster client's FLUSHDB ends.
const FLUSHED_KEYS: usize = 10_000;
/// Keys that one step of a sweep for FLUSHDB looks at. KEYS and DBSIZE take a whole run of slots in one step, to see one moment.
const SWEPT_KEYS: usize = 1000;
/// What a copy of a name takes besides its bytes.
const NAME_BYTES: usize = 16;

/// The cursor of `SCAN @cursor`, by which a router asks for the spread database slot by slot.
pub(super) fn spread_cursor(command: CommandRef, args: &Args<'_>) -> Option<u64> {
    let text = args.get(1).filter(|_| command.spec.name == "scan")?;
    stdx::parse_u64(text.strip_prefix(b"@")?).map(|it| unwrap_cursor(it).unwrap_or(0))
}

/// The place in a router's `KEYS pattern @@cursor`, `DBSIZE @@cursor` or `SCAN @@cursor`.
pub(crate) fn sweep(client: &ClientInfo, command: CommandRef, args: &Args<'_>) -> Option<Sweep> {
    let fits = matches!((command.spec.name, args.len()), ("keys", 3) | ("dbsize" | "scan", 2));
    sweep_in(args).filter(|_| fits && client.numbered.database() == Some(Database::Spread))
}

fn sweep_in(args: &Args<'_>) -> Option<Sweep> {
    stdx::parse_u64(args.at(args.len() - 1).strip_prefix(Sweep::MARK.as_bytes())?).map(Sweep::of)
}

pub(super) fn slot_of(spread_cursor: u64) -> u16 {
    (spread_cursor % u64::from(SLOTS)) as u16
}

/// The database to which this data command is confined.
#[inline]
pub(crate) fn confinement(
    client: &ClientInfo,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<Database> {
    client.numbered.database().filter(|database| match database {
        Database::Spread => {
            command.spec.name == "dbsize"
                || spread_cursor(command, args).is_some()
                || sweep(client, command, args).is_some()
        }
        Database::Pinned(_) => is_about_database(command.spec),
    })
}

/// The only slot that this command reads, if it walks a pinned database. It need not hold up the other stripes.
#[inline]
pub(crate) fn walked_slot(client: &ClientInfo, command: CommandRef) -> Option<u16> {
    let walks = command.spec.flags.contains(Flags::WALKS) && is_about_database(command.spec);
    if walks { client.numbered.database()?.slot() } else { None }
}

/// Runs such a command. It was admitted under these routes, in this era.
#[cold]
pub(crate) fn run(
    node: &Node,
    (routes, era): (Option<&Routes>, u64),
    database: Database,
    command: CommandRef,
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
) -> CommandResult {
    let mark = structures::hash::hash_bytes(node.run_id.as_bytes()) % (1 << MARK_BITS);
    let options = ctx.keys.options;
    let skips_unassigned = !node.settings().config.cluster_require_full_coverage;
    let mut walk = Walk { ctx, view: View { database, options }, mark, skips_unassigned };
    match (command.spec.name, database.slot()) {
        ("flushdb", Some(slot)) => {
            return walk.flush(slot..slot + 1, usize::MAX, args).map(|it| it.0);
        }
        ("keys", Some(slot)) => walk.keys(slot, args.at(1)),
        ("dbsize", Some(slot)) => walk.size(slot),
        ("dbsize", None) if args.len() == 1 => walk.spread_size(),
        ("randomkey", Some(slot)) => walk.random(slot)?,
        (_, Some(slot)) => walk.scan_pinned(slot, args)?,
        (name, None) if spread_cursor(command, args).is_none() => {
            let (start, routes) = sweep_in(args).zip(routes).ok_or(CommandError::SYNTAX)?;
            walk.sweep(routes, start, name, args)?;
        }
        (_, None) => {
            let (start, routes) =
                spread_cursor(command, args).zip(routes).ok_or(CommandError::SYNTAX)?;
            walk.scan_spread(routes, start, args)?;
        }
    }
    // Without a stripe from the start, keys may have left since the admission.
    if ctx.keys.held().mask().0 == 0 && node.role().era() != era {
        return Err(CommandError::owned(Redirect::TryAgain.to_string()));
    }
    Ok(Effect::None)
}

/// A cluster client's FLUSHDB of the spread database, from `next_slot` on. Unless it `is_atomic`, it stops after some keys, so
/// that other commands get the stripes. `next_slot` is 0 at the end. `flush_all` empties the node's database 0.
#[cold]
pub(crate) fn flush_spread(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    next_slot: &mut u16,
    is_atomic: bool,
    flush_all: commands::DataFn,
) -> CommandResult {
    let (first, mut has_pinned) = (std::mem::take(next_slot), false);
    ctx.keys.each_stripe(|stripe| has_pinned |= stripe.db(0).pinned().next().is_some());
    if first == 0 && !has_pinned {
        return flush_all(ctx, args);
    }
    let view = View { database: Database::Spread, options: ctx.keys.options };
    let mut walk = Walk { ctx, view, mark: 0, skips_unassigned: false };
    let (effect, end) =
        walk.flush(first..SLOTS, if is_atomic { usize::MAX } else { FLUSHED_KEYS }, args)?;
    (ctx.keys.changes.flushed, *next_slot) = (true, end % SLOTS);
    Ok(effect)
}

#[derive(Clone, Copy)]
struct View {
    database: Database,
    options: KeyOptions,
}

impl View {
    fn has(self, entry: &Entry) -> bool {
        self.database.visible(entry.key()).is_some()
    }

    /// Expired keys are left to the expiry cycle.
    fn shows(self, entry: &Entry) -> bool {
        let KeyOptions { expire, now, .. } = self.options;
        self.has(entry)
            && (expire == ExpireRule::Ignore || entry.stamp().is_none_or(|at| at > now.0))
    }
}

/// The reply to one SCAN.
struct Page<'a> {
    options: ScanOptions<'a>,
    start: ReplyMark,
    seen: usize,
    found: usize,
}

impl<'a> Page<'a> {
    fn new(args: &Args<'a>, reply: &Reply) -> Result<Page<'a>, CommandError> {
        let options = ScanOptions::parse(args, 2, ScanKind::Keys)?;
        Ok(Page { options, start: reply.mark(), seen: 0, found: 0 })
    }

    fn is_full(&self) -> bool {
        self.seen >= self.options.count
    }

    fn write(self, next: u64, reply: &mut Reply) {
        commands::scan_reply(reply, self.start, next, self.found);
    }
}

struct Walk<'c, 'a, 'k> {
    ctx: &'c mut Ctx<'a, 'k>,
    view: View,
    mark: u64,
    /// Otherwise a slot without an owner is between two, and is waited for.
    skips_unassigned: bool,
}

impl Walk<'_, '_, '_> {
    fn in_slot<R>(&mut self, slot: u16, look: impl FnOnce(&DbStripe) -> R) -> R {
        let stripe = self.ctx.keys.space().stripe_of_slot(slot);
        let db = self.ctx.keys.db;
        self.ctx.keys.with_stripe(stripe, |data| look(data.db(db)))
    }

    /// The same with the reply.
    fn with_reply(&mut self, slot: u16, look: impl FnOnce(&DbStripe, &mut Reply)) {
        let stripe = self.ctx.keys.space().stripe_of_slot(slot);
        let db = self.ctx.keys.db;
        self.ctx.keys.with_stripe(stripe, |data| look(data.db(db), self.ctx.reply));
    }

    fn names(
        &mut self,
        slot: u16,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Vec<Box<[u8]>>, NoMemory> {
        let (mut names, mut fits) = (Vec::<Box<[u8]>>::new(), Ok(()));
        self.with_reply(slot, |db, reply| {
            db.walk_slot(slot, &mut |entry| {
                if wanted(entry) {
                    let copied =
                        if names.len() == names.capacity() { size_of_val(&names[..]) } else { 0 };
                    fits = reply.quota().take(entry.key().len() + NAME_BYTES + copied);
                    names.extend(fits.map(|()| Box::from(entry.key())));
                }
                fits.is_ok()
            });
        });
        fits.map(|()| names)
    }

    fn keys(&mut self, slot: u16, pattern: &[u8]) {
        let (view, start, mut count) = (self.view, self.ctx.reply.mark(), 0);
        self.with_reply(slot, |db, reply| {
            db.walk_slot(slot, &mut |entry| {
                if view.shows(entry) && stdx::glob_match(pattern, entry.key(), false) {
                    reply.bulk(entry.key());
                    count += 1;
                }
                true
            });
        });
        self.ctx.reply.array_at(start, count);
    }

    fn size(&mut self, slot: u16) {
        let number = self.view.database.number();
        let counts = self.in_slot(slot, |db| db.pinned().find(|counts| counts.0 == number));
        self.ctx.reply.count(counts.map_or(0, |counts| counts.1));
    }

    fn spread_size(&mut self) {
        let (mut count, db) = (0, self.ctx.keys.db);
        self.ctx.keys.each_stripe(|data| {
            count += data.db(db).len() - data.db(db).pinned().map(|counts| counts.1).sum::<usize>();
        });
        self.ctx.reply.count(count);
    }

    fn random(&mut self, slot: u16) -> Result<(), NoMemory> {
        let (view, start, mut names) = (self.view, self.ctx.rng.below(1 << 32) as u32, Vec::new());
        self.in_slot(slot, |db| {
            db.scan_slot(slot, start, &mut |entry| {
                names.extend(view.shows(entry).then(|| Box::from(entry.key())));
            })
        });
        if names.is_empty() {
            names = self.names(slot, |entry| view.shows(entry))?;
        }
        match names.len() {
            0 => self.ctx.reply.null(),
            len => self.ctx.reply.bulk(&names[self.ctx.rng.below(len as u64) as usize]),
        }
        Ok(())
    }

    /// Replicas of any version get the names. Like a real FLUSHDB it publishes no events. It takes no further slot
    /// once it has `enough` keys, and also returns the first slot that it has left.
    fn flush(
        &mut self,
        mut slots: std::ops::Range<u16>,
        enough: usize,
        args: &Args<'_>,
    ) -> Result<(Effect, u16), CommandError> {
        if args.len() > 1 + usize::from(args.is(1, "sync") || args.is(1, "async")) {
            return Err(CommandError::SYNTAX);
        }
        let view = self.view;
        self.ctx.reply.quota().uses_reserve = true;
        let (mut by_slot, mut count) = (Vec::new(), 0);
        while count < enough
            && let Some(slot) = slots.next()
        {
            let names = self.names(slot, |entry| view.has(entry))?;
            count += names.len();
            by_slot.push(names);
        }
        let (names, keys) = (|| by_slot.iter().flatten(), &mut *self.ctx.keys);
        // The names go into the effect, its record and the log, once their keys are freed.
        self.ctx.reply.quota().take_with(|| {
            let logged: usize = names().map(|name| 3 * (name.len() + NAME_BYTES)).sum();
            let entries = names().filter_map(|name| keys.view(name));
            logged.saturating_sub(entries.map(|entry| commands::mem::usage(entry, 1)).sum())
        })?;
        keys.options.expire = ExpireRule::Ignore;
        for name in names() {
            keys.remove(name);
            keys.signal(name);
        }
        keys.options.expire = view.options.expire;
        keys.dirty(count as u64);
        self.ctx.reply.ok();
        let unlink = |names: &[Box<[u8]>]| {
            let mut command = OwnedArgs::from_parts(&["UNLINK"]);
            names.iter().for_each(|name| command.push(name));
            command
        };
        // A migration assigns each logged command to one slot.
        let unlinks = by_slot.iter().flat_map(|names| names.chunks(UNLINK_KEYS)).map(unlink);
        Ok((Effect::of(unlinks.collect()), slots.start))
    }

    /// Fills the page from a place in the slot. Returns the next place, or 0 at the slot's end.
    fn scan_slot(&mut self, slot: u16, place: u64, page: &mut Page<'_>) -> u64 {
        let (view, mark) = (self.view, self.mark);
        let mut at = if place % (1 << MARK_BITS) == mark { (place >> MARK_BITS) as u32 } else { 0 };
        self.with_reply(slot, |db, reply| {
            loop {
                at = db.scan_slot(slot, at, &mut |entry| {
                    page.seen += 1;
                    let is_of =
                        |name: &[u8]| name.eq_ignore_ascii_case(entry.type_name().as_bytes());
                    let ScanOptions { of_type, .. } = page.options;
                    if view.shows(entry)
                        && page.options.matches(entry.key())
                        && of_type.is_none_or(is_of)
                    {
                        reply.bulk(entry.key());
                        page.found += 1;
                    }
                });
                if at == 0 || page.is_full() {
                    break;
                }
            }
        });
        if at == 0 { 0 } else { u64::from(at) << MARK_BITS | mark }
    }

    fn scan_pinned(&mut self, slot: u16, args: &Args<'_>) -> Result<(), CommandError> {
        let (start, mut page) = (cursor(args.at(1))?, Page::new(args, self.ctx.reply)?);
        let next = self.scan_slot(slot, unwrap_cursor(start).unwrap_or(0), &mut page);
        page.write(wrap_cursor(next), self.ctx.reply);
        Ok(())
    }

    fn next_slot(&self, routes: &Routes, slot: u16) -> u16 {
        (slot + 1..SLOTS)
            .find(|next| !self.skips_unassigned || routes.place(*next).is_some())
            .unwrap_or(SLOTS)
    }

    /// Answers with a page as SCAN does, and the number of further keys. DBSIZE lists only those that it may see twice.
    fn sweep(
        &mut self,
        routes: &Routes,
        mut at: Sweep,
        name: &str,
        args: &Args<'_>,
    ) -> Result<(), CommandError> {
        let pattern = if name == "keys" { args.at(1) } else { b"*" };
        let words = OwnedArgs::from_parts(&[b"SCAN", &b"0"[..], b"MATCH", pattern]);
        self.ctx.reply.array(2);
        let (mut page, mut counted) = (Page::new(&words.as_args(), self.ctx.reply)?, 0);
        page.options.count = if name == "scan" { SWEPT_KEYS } else { usize::MAX };
        // Admission has judged the first slot.
        loop {
            let (slot, is_open) = (at.slot, routes.moving(at.slot));
            if name == "dbsize" && !is_open && at.place == 0 && !at.is_at_target {
                counted += self.in_slot(slot, |db| {
                    let pinned = db
                        .pinned()
                        .filter(|counts| Database::Pinned(counts.0).slot() == Some(slot));
                    db.slot_len(slot) - pinned.map(|counts| counts.1).sum::<usize>()
                });
            } else {
                at.place = self.scan_slot(slot, at.place, &mut page);
            }
            if at.place == 0 {
                at.is_at_target = is_open && !at.is_at_target;
                at.slot = if at.is_at_target { slot } else { self.next_slot(routes, slot) };
            }
            if page.is_full()
                || at.is_at_target
                || !routes.is_mine(at.slot)
                || routes.is_held(at.slot)
            {
                break;
            }
        }
        page.write(if at.slot == SLOTS { 0 } else { at.cursor() }, self.ctx.reply);
        self.ctx.reply.count(counted);
        Ok(())
    }

    /// Goes on until the page is full, or a slot is not wholly here. The cursor is the slot, and above it the place in that slot.
    fn scan_spread(
        &mut self,
        routes: &Routes,
        start: u64,
        args: &Args<'_>,
    ) -> Result<(), CommandError> {
        let mut page = Page::new(args, self.ctx.reply)?;
        let (mut slot, mut place) = (slot_of(start), start >> SLOT_BITS);
        let is_whole = |slot| routes.is_mine(slot) && !routes.moving(slot) && !routes.is_held(slot);
        while slot < SLOTS && !page.is_full() && is_whole(slot) {
            place = self.scan_slot(slot, place, &mut page);
            if place == 0 {
                slot = self.next_slot(routes, slot);
            }
        }
        let next = if slot == SLOTS { 0 } else { place << SLOT_BITS | u64::from(slot) };
        // Only a replica that serves reads gets here with a slot that is not its own.
        if next == start && page.seen == 0 && slot < SLOTS {
            return Err(CommandError::owned(Redirect::TryAgain.to_string()));
        }
        page.write(wrap_cursor(next), self.ctx.reply);
        Ok(())
    }
}
