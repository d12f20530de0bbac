//! KEYS, SCAN, DBSIZE and RANDOMKEY, confined to one of the router's databases. Patterns and replies have stored names.
//!
//! SCAN goes slot by slot, so its cursor stays valid when a slot moves. Within a slot the order depends on the process: that part of a
//! cursor carries a mark of the process, and another one starts the slot again.

use crate::exec::registry::CommandRef;
use crate::{ClientInfo, Node};
use cluster::{Redirect, Routes};
use commands::args::{ScanKind, ScanOptions, cursor};
use commands::numbered::{Sweep, is_about_database, unwrap_cursor, wrap_cursor};
use commands::{CommandError, CommandResult, Ctx, Effect, Flags};
use keyspace::{Database, DbStripe, SLOTS, WalkFilter};
use resp::{Args, OwnedArgs, Reply, ReplyMark};
use structures::Entry;

const SLOT_BITS: u32 = SLOTS.ilog2();
const MARK_BITS: u32 = 16;
/// Keys that one step of a sweep for FLUSHDB looks at. KEYS and DBSIZE take a whole run of slots in one step, to see one moment.
const SWEPT_KEYS: usize = 1000;

/// The cursor of `SCAN @cursor`, by which a router asks for the spread database slot by slot.
pub(super) fn spread_cursor(command: CommandRef, args: &Args<'_>) -> Option<u64> {
    let text = args.get(1).filter(|_| command.spec.name == "scan")?;
    stdx::parse_u64(text.strip_prefix(b"@")?).map(|it| unwrap_cursor(it).unwrap_or(0))
}

/// The place in a router's `KEYS pattern @@cursor`, `DBSIZE @@cursor` or `SCAN @@cursor`.
pub(crate) fn sweep(client: &ClientInfo, command: CommandRef, args: &Args<'_>) -> Option<Sweep> {
    let fits = matches!((command.spec.name, args.len()), ("keys", 3) | ("dbsize" | "scan", 2));
    sweep_in(args).filter(|_| fits && client.databases.database() == Some(Database::Spread))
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
    client.databases.database().filter(|database| match database {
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
    if walks { client.databases.database()?.slot() } else { None }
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
    let mark = structures::hash::hash_bytes(node.base.run_id.as_bytes()) % (1 << MARK_BITS);
    let filter = ctx.keys.begin_walk();
    let skips_unassigned = !node.base.settings().config.cluster_require_full_coverage;
    let mut walk = Walk { ctx, database, filter, mark, skips_unassigned };
    match (command.spec.name, database.slot()) {
        ("keys", Some(slot)) => walk.keys(slot, args.at(1)),
        ("dbsize", Some(slot)) => walk.size(slot),
        ("dbsize", None) if args.len() == 1 => walk.spread_size(),
        ("randomkey", Some(slot)) => walk.random(slot),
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
    let filter = walk.filter;
    ctx.keys.end_walk(filter);
    // Without a stripe from the start, keys may have left since the admission.
    if ctx.keys.held().mask().0 == 0 && node.ha.role().era() != era {
        return Err(CommandError::owned(Redirect::TryAgain.to_string()));
    }
    Ok(Effect::None)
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
    database: Database,
    filter: WalkFilter,
    mark: u64,
    /// Otherwise a slot without an owner is between two, and is waited for.
    skips_unassigned: bool,
}

impl Walk<'_, '_, '_> {
    fn in_slot<R>(
        &mut self,
        slot: u16,
        look: impl FnOnce(&DbStripe, &mut WalkFilter, &mut Reply) -> R,
    ) -> R {
        let stripe = self.ctx.keys.space().stripe_of_slot(slot);
        let db = self.ctx.keys.db;
        self.ctx
            .keys
            .with_stripe(stripe, |data| look(data.db(db), &mut self.filter, self.ctx.reply))
    }

    fn keys(&mut self, slot: u16, pattern: &[u8]) {
        let (database, start, mut count) = (self.database, self.ctx.reply.mark(), 0);
        let glob = stdx::Glob::new(pattern);
        self.in_slot(slot, |db, filter, reply| {
            db.walk_in(database, slot, &mut |entry| {
                if glob.matches(entry.key()) && filter.shows(entry) {
                    reply.bulk(entry.key());
                    count += 1;
                }
                true
            });
        });
        self.ctx.reply.array_at(start, count);
    }

    fn size(&mut self, slot: u16) {
        let count = self.len(slot);
        self.ctx.reply.count(count);
    }

    fn len(&mut self, slot: u16) -> usize {
        let database = self.database;
        self.in_slot(slot, |db, _, _| db.len_in(database, slot))
    }

    fn spread_size(&mut self) {
        let (mut count, db) = (0, self.ctx.keys.db);
        self.ctx.keys.each_stripe(|data| {
            count += data.db(db).len() - data.db(db).pinned().map(|counts| counts.1).sum::<usize>();
        });
        self.ctx.reply.count(count);
    }

    fn random(&mut self, slot: u16) {
        let (database, start, mut names) =
            (self.database, self.ctx.rng.below(1 << 32) as u32, Vec::new());
        self.in_slot(slot, |db, filter, _| {
            let mut add = |entry: &Entry| {
                names.extend(filter.shows(entry).then(|| Box::<[u8]>::from(entry.key())));
                names.is_empty()
            };
            let mut has_none = true;
            db.scan_in(database, slot, start, &mut |entry| has_none = add(entry));
            if has_none {
                db.walk_in(database, slot, &mut add);
            }
        });
        match names.len() {
            0 => self.ctx.reply.null(),
            len => self.ctx.reply.bulk(&names[self.ctx.rng.below(len as u64) as usize]),
        }
    }

    /// Fills the page from a place in the slot. Returns the next place, or 0 at the slot's end.
    fn scan_slot(&mut self, slot: u16, place: u64, page: &mut Page<'_>) -> u64 {
        let (database, mark) = (self.database, self.mark);
        let mut at = if place % (1 << MARK_BITS) == mark { (place >> MARK_BITS) as u32 } else { 0 };
        self.in_slot(slot, |db, filter, reply| {
            loop {
                at = db.scan_in(database, slot, at, &mut |entry| {
                    page.seen += 1;
                    let is_of =
                        |name: &[u8]| name.eq_ignore_ascii_case(entry.type_name().as_bytes());
                    let ScanOptions { of_type, .. } = page.options;
                    if page.options.matches(entry.key())
                        && of_type.is_none_or(is_of)
                        && filter.shows(entry)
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
                counted += self.len(slot);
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
