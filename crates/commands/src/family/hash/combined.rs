//! Commands that read or set fields and do something about their times in one step.
//!
//! On the log they become HDEL, HSET, HPEXPIREAT and HPERSIST, which every version that knows times
//! of fields takes.
//!
//! Source: what redis-server 8.8 answers.

use super::expire::{
    check_hash, delete_command, expire_command, field_time, fields_at, persist_command, set_times,
    times_changed,
};
use super::field::remove_fields;
use crate::args::{TimeForm, int_between_or};
use crate::family::common::*;
use crate::family::string::already_expired;
use crate::size;
use crate::{Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Group, at};
use keyspace::EventClass;
use resp::{Args, OwnedArgs};

/// HGETDEL key FIELDS numfields field [field …]
pub const HGETDEL: Command<DataFn> = Command::new(
    CommandSpec::new("hgetdel", -5, Group::Hash)
        .flags(WRITE_FAST)
        .keys(&[at(1, RW_ACCESS_DELETE)])
        .since("8.0.0")
        .doc("O(n) for n fields", "Returns the values of fields of a hash and removes the fields."),
    hgetdel,
);

fn hgetdel(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let key = args.at(1);
    check_hash(ctx, key)?;
    take_fields(ctx, key, fields_at(args, 2)?)
}

/// Answers the values and removes the fields, one after the other: one that is named twice is not there the second time.
fn take_fields(ctx: &mut Ctx<'_, '_>, key: &[u8], fields: Args<'_>) -> CommandResult {
    ctx.keys.expire_fields(key, fields.iter());
    ctx.reply.array(fields.len());
    let mut removed: Vec<&[u8]> = Vec::new();
    let now = ctx.keys.fields_now();
    if let Some(hash) = ctx.keys.hash_mut(key)? {
        ctx.reply.make_room(|| reply_bytes(hash, fields, now))?;
        for field in fields.iter() {
            let value = hash.get_at(field, now);
            bulk_elem_or_null(ctx.reply, value);
            if value.is_some() {
                hash.remove(field);
                removed.push(field);
            }
        }
    } else {
        fields.iter().for_each(|_| ctx.reply.null());
    }
    if removed.is_empty() {
        return Ok(Effect::None);
    }
    ctx.keys.fields_changed(key);
    ctx.keys.modified(EventClass::HASH, "hdel", key);
    ctx.keys.name_fields(&removed);
    ctx.keys.dirty(removed.len() as u64 - 1);
    ctx.keys.remove_if_empty(key);
    Ok(Effect::Replace(vec![delete_command(key, &removed)]))
}

/// HGETEX key [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | PERSIST]
/// FIELDS numfields field [field …]
pub const HGETEX: Command<DataFn> = Command::new(
    CommandSpec::new("hgetex", -5, Group::Hash)
        .flags(WRITE_FAST)
        .keys(&[at(1, RW_ACCESS_UPDATE)])
        .since("8.0.0")
        .doc("O(n) for n fields", "Returns the values of fields and sets or removes their TTLs."),
    hgetex,
);

fn hgetex(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let key = args.at(1);
    check_hash(ctx, key)?;
    let Options { time, keep_or_persist: persist, listed: fields, .. } =
        Options::parse(ctx, args, &GET)?;
    if time.is_some_and(|time| already_expired(ctx, time)) {
        return take_fields(ctx, key, fields);
    }
    ctx.keys.expire_fields(key, fields.iter());
    let now = ctx.keys.fields_now();
    ctx.reply.array(fields.len());
    let hash = ctx.keys.hash(key)?;
    ctx.reply.make_room(|| hash.map_or(0, |hash| reply_bytes(hash, fields, now)))?;
    for field in fields.iter() {
        bulk_elem_or_null(ctx.reply, hash.and_then(|hash| hash.get_at(field, now)));
    }
    if let Some(time) = time {
        let changed = set_times(ctx, key, fields, time)?;
        return Ok(times_changed(ctx, key, time, false, &changed));
    }
    if persist { take_times_away(ctx, key, fields) } else { Ok(Effect::None) }
}

/// HGETEX with PERSIST.
fn take_times_away(ctx: &mut Ctx<'_, '_>, key: &[u8], fields: Args<'_>) -> CommandResult {
    let now = ctx.keys.fields_now();
    let Some(hash) = ctx.keys.hash_mut(key)?.filter(|hash| hash.knows_times()) else {
        return Ok(Effect::None);
    };
    let mut changed: Vec<&[u8]> = Vec::new();
    for field in fields.iter() {
        if hash.time_of(field).flatten().is_some_and(|time| time > now) {
            hash.set_time(field, None);
            changed.push(field);
        }
    }
    if changed.is_empty() {
        return Ok(Effect::None);
    }
    ctx.keys.fields_changed(key);
    ctx.keys.modified(EventClass::HASH, "hpersist", key);
    ctx.keys.name_fields(&changed);
    ctx.keys.dirty(changed.len() as u64 - 1);
    Ok(Effect::Replace(vec![persist_command(key, &changed)]))
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds
/// | KEEPTTL] FIELDS numfields field value [field value …]
pub const HSETEX: Command<DataFn> = Command::new(
    CommandSpec::new("hsetex", -6, Group::Hash)
        .flags(GROW_FAST)
        .keys(&[at(1, RW_UPDATE)])
        .since("8.0.0")
        .doc("O(n) for n fields", "Sets hash fields and their TTLs."),
    hsetex,
);

/// In what the arguments of HGETEX and HSETEX differ.
struct Syntax {
    name: &'static str,
    /// The word that may stand in the place of a time.
    no_time: &'static str,
    /// A value follows each field, and there are FNX and FXX.
    sets: bool,
}

const GET: Syntax = Syntax { name: "hgetex", no_time: "persist", sets: false };
const SET: Syntax = Syntax { name: "hsetex", no_time: "keepttl", sets: true };

/// What HGETEX or HSETEX is asked for.
struct Options<'a> {
    /// Only if none (true) or all (false) of the fields are there.
    only_new: Option<bool>,
    /// Only if the key is missing (true) or exists (false).
    only_new_key: Option<bool>,
    time: Option<i64>,
    keep_or_persist: bool,
    /// Fields; for HSETEX fields and values in turn.
    listed: Args<'a>,
}

impl<'a> Options<'a> {
    /// Options and FIELDS may come in any order.
    fn parse(
        ctx: &Ctx<'_, '_>,
        args: &Args<'a>,
        syntax: &Syntax,
    ) -> Result<Options<'a>, CommandError> {
        let (mut only_new, mut time, mut keep_or_persist, mut listed) = (None, None, false, None);
        let (mut only_new_key, mut index) = (None, 2);
        while let Some(arg) = args.get(index) {
            let form = TimeForm::parse(arg);
            if args.is(index, "fields") {
                if listed.is_some() {
                    return Err(CommandError::new("ERR FIELDS keyword specified multiple times"));
                }
                index += 1 + listed.insert(Self::list(args, index + 1, syntax)?).len();
            } else if syntax.sets && (args.is(index, "fnx") || args.is(index, "fxx")) {
                if only_new.replace(args.is(index, "fnx")).is_some() {
                    return Err(CommandError::new(
                        "ERR Only one of FXX or FNX arguments can be specified",
                    ));
                }
            } else if syntax.sets && (args.is(index, "nx") || args.is(index, "xx")) {
                let nx = args.is(index, "nx");
                if only_new_key.replace(nx) == Some(!nx) {
                    return Err(CommandError::SYNTAX);
                }
            } else if form.is_none() && !args.is(index, syntax.no_time) {
                return Err(CommandError::quoting(&[b"ERR unknown argument: ", arg]));
            } else if keep_or_persist || time.is_some() {
                return Err(CommandError::quoting(&[
                    b"ERR Only one of EX, PX, EXAT, PXAT or ",
                    syntax.no_time.to_uppercase().as_bytes(),
                    b" arguments can be specified",
                ]));
            } else if let Some(form) = form {
                index += 1;
                let text = args.get(index).ok_or(CommandError::new("ERR missing expire time"))?;
                time = Some(field_time(ctx, text, form, syntax.name)?);
            } else {
                keep_or_persist = true;
            }
            index += 1;
        }
        let listed = listed.ok_or_else(|| CommandError::arity(syntax.name))?;
        Ok(Options { only_new, only_new_key, time, keep_or_persist, listed })
    }

    /// What stands behind FIELDS: as much as the number at `from` says.
    fn list(args: &Args<'a>, from: usize, syntax: &Syntax) -> Result<Args<'a>, CommandError> {
        let count = args.get(from).ok_or_else(|| CommandError::arity(syntax.name))?;
        let error = CommandError::new("ERR invalid number of fields");
        let count = int_between_or(count, 1, i64::from(i32::MAX), error)? as usize;
        let words = if syntax.sets { count * 2 } else { count };
        args.tail(from + 1).head(words).ok_or(CommandError::new("ERR wrong number of arguments"))
    }

    /// The fields that HSETEX sets.
    fn fields(&self) -> impl Iterator<Item = &'a [u8]> {
        self.listed.iter().step_by(2)
    }
}

fn hsetex(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let key = args.at(1);
    let options = Options::parse(ctx, args, &SET)?;
    check_hash(ctx, key)?;
    ctx.keys.clear_due_fields(key, options.fields());
    if options.only_new_key.is_some_and(|only_new| ctx.keys.exists(key) == only_new) {
        ctx.reply.integer(0);
        return Ok(Effect::None);
    }
    let now = ctx.keys.fields_now();
    if let Some(only_new) = options.only_new {
        let hash = ctx.keys.hash_mut(key)?;
        let there = |field: &[u8]| hash.as_ref().is_some_and(|hash| hash.contains_at(field, now));
        if options.fields().any(|field| there(field) == only_new) {
            ctx.reply.integer(0);
            return Ok(Effect::None);
        }
    }
    let count = options.listed.len() / 2;
    let limits = &ctx.env.limits;
    let hash = ctx.keys.hash_or_new(key)?;
    hash.reserve(count, limits);
    for at in 0..count {
        let (field, value) = (options.listed.at(at * 2), options.listed.at(at * 2 + 1));
        if options.keep_or_persist && !hash.is_due(field, now) {
            hash.set_keep_time(field, value, limits);
        } else {
            hash.set(field, value, limits);
        }
    }
    ctx.keys.fields_changed(key);
    ctx.keys.modified(EventClass::HASH, "hset", key);
    ctx.keys.name_fields(options.fields());
    ctx.keys.dirty(count as u64 - 1);
    ctx.reply.integer(1);
    set_ex_times(ctx, key, &options)
}

/// The times that HSETEX gives to fields that it has just set, and its effect.
fn set_ex_times(ctx: &mut Ctx<'_, '_>, key: &[u8], options: &Options<'_>) -> CommandResult {
    let mut set = OwnedArgs::from_parts(&[b"HSET", key]);
    options.listed.iter().for_each(|arg| set.push(arg));
    let fields: Vec<&[u8]> = options.fields().collect();
    let Some(time) = options.time else {
        let mut commands = vec![set];
        if let Some(hash) = ctx.keys.hash_mut(key)?.filter(|hash| hash.knows_times()) {
            // HSET takes times away: those that stayed are set again.
            for field in fields {
                let time = hash.time_of(field).flatten();
                commands.extend(time.map(|time| expire_command(key, time, &[field])));
            }
        }
        return Ok(Effect::Replace(commands));
    };
    if already_expired(ctx, time) {
        let mut names = OwnedArgs::from_parts::<&[u8]>(&[]);
        fields.iter().for_each(|field| names.push(field));
        remove_fields(ctx, key, names.as_args())?;
        ctx.keys.notify(EventClass::HASH, "hdel", key);
        ctx.keys.name_fields(&fields);
        ctx.keys.remove_if_empty(key);
        return Ok(Effect::Replace(vec![delete_command(key, &fields)]));
    }
    let hash = ctx.keys.hash_or_new(key)?;
    fields.iter().for_each(|field| {
        hash.set_time(field, Some(time));
    });
    ctx.keys.fields_changed(key);
    ctx.keys.notify(EventClass::HASH, "hexpire", key);
    ctx.keys.name_fields(&fields);
    Ok(Effect::Replace(vec![set, expire_command(key, time, &fields)]))
}

/// What the values of these fields take in a reply.
fn reply_bytes(hash: &structures::Hash, fields: Args<'_>, now: i64) -> usize {
    fields.iter().filter_map(|field| hash.get_at(field, now)).map(size::in_reply).sum()
}
