//! DUMP and RESTORE: values as bytes.

use crate::args::{int, option_value};
use crate::family::common::*;
use crate::family::string::already_expired;
use crate::{
    AclCategories, Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Flags,
    Group, at,
};
use keyspace::{EventClass, SetTtl};
use persistence::dump::{dump_within, is_newer_than_needed, restore_within};
use persistence::rdb::{DecodeOptions, EncodeOptions};
use resp::{Args, NoMemory, OwnedArgs, Quota};
use structures::{Value, ValueRef};

/// DUMP key
pub const DUMP: Command<DataFn> = Command::new(
    CommandSpec::new("dump", 2, Group::Generic)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .since("2.6.0")
        .tips(&["nondeterministic_output"])
        .doc("O(n) for n elements", "Serializes a value for RESTORE."),
    dump,
);

fn payload_of(compress: bool, value: ValueRef<'_>, quota: &mut Quota) -> Result<Vec<u8>, NoMemory> {
    dump_within(value, &EncodeOptions { compress, ..EncodeOptions::default() }, quota)
}

fn dump(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    match ctx.keys.value(args.at(1)) {
        Some(value) => {
            let payload = payload_of(ctx.env.compress, value, ctx.reply.quota())?;
            ctx.reply.expect_result(|| payload.len());
            ctx.reply.bulk(&payload);
        }
        None => ctx.reply.null(),
    }
    Ok(Effect::None)
}

/// RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]
pub const RESTORE: Command<DataFn> = Command::new(
    CommandSpec::new("restore", -4, Group::Generic)
        .flags(GROW)
        .acl(AclCategories::DANGEROUS)
        .keys(&[at(1, OW_UPDATE)])
        .since("2.6.0")
        .doc("O(n) for n elements", "Creates a key from a DUMP payload."),
    restore,
);

/// RESTORE-ASKING key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]
pub const RESTORE_ASKING: Command<DataFn> = Command::new(
    CommandSpec::new("restore-asking", -4, Group::Server)
        .flags(GROW.union(Flags::ASKING))
        .acl(AclCategories::KEYSPACE.union(AclCategories::DANGEROUS))
        .keys(&[at(1, OW_UPDATE)])
        .since("3.0.0")
        .doc("O(n) for n elements", "RESTORE into a slot that is being imported."),
    restore,
);

#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absttl: bool,
    idle: Option<i64>,
    freq: Option<i64>,
}

impl RestoreOptions {
    fn parse(args: &Args<'_>) -> Result<RestoreOptions, CommandError> {
        let mut o = RestoreOptions::default();
        let mut index = 4;
        while index < args.len() {
            if args.is(index, "replace") {
                o.replace = true;
            } else if args.is(index, "absttl") {
                o.absttl = true;
            } else if let Some(value) = option_value(args, index, "idletime")
                && o.freq.is_none()
            {
                let error = CommandError::new("ERR Invalid IDLETIME value, must be >= 0");
                o.idle = Some(int(value).and_then(|v| if v >= 0 { Ok(v) } else { Err(error) })?);
                index += 1;
            } else if let Some(value) = option_value(args, index, "freq")
                && o.idle.is_none()
            {
                let error = CommandError::new("ERR Invalid FREQ value, must be >= 0 and <= 255");
                let in_range = |v| if (0..=255).contains(&v) { Ok(v) } else { Err(error) };
                o.freq = Some(int(value).and_then(in_range)?);
                index += 1;
            } else {
                return Err(CommandError::SYNTAX);
            }
            index += 1;
        }
        Ok(o)
    }
}

/// Source: redis 7.0 `cluster.c:restoreCommand`.
fn restore(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let key = args.at(1);
    let options = RestoreOptions::parse(args)?;
    if !options.replace && ctx.keys.exists(key) {
        return Err(CommandError::new("BUSYKEY Target key name already exists."));
    }
    let ttl = int(args.at(2))?;
    if ttl < 0 {
        return Err(CommandError::new("ERR Invalid TTL value, must be >= 0"));
    }
    let decode = DecodeOptions { limits: ctx.env.limits };
    // During a slot migration Redis 8.4 replicates payloads whose checksum is zero.
    let has_none = ctx.env.from_master && args.at(3).ends_with(&[0; 8]);
    let is_summed = !(ctx.env.skips_checksums || has_none);
    let value = restore_within(args.at(3), &decode, is_summed, ctx.reply.quota())
        .map_err(|error| CommandError::owned(error.to_string()).with_detail(error.detail()))?;
    // A payload may be compressed.
    crate::size::check_value(ctx.env, || crate::size::of_value(&value))?;
    match &value {
        Value::Json(_) | Value::Bloom(_) => ctx.admit_module_key()?,
        Value::Hash(hash) if hash.has_times() => ctx.admit_newer_write()?,
        Value::Stream(stream) if stream.is_extended() => ctx.admit_newer_write()?,
        _ => {}
    }
    let at = match (ttl, options.absttl) {
        (0, _) => None,
        (ttl, true) => Some(ttl),
        (ttl, false) => Some(ttl.saturating_add(ctx.env.now.0)),
    };
    let before = ctx.keys.type_before(key);
    let replaced = ctx.keys.remove(key);
    ctx.reply.ok();
    if at.is_some_and(|at| already_expired(ctx, at)) {
        if !replaced {
            return Ok(Effect::None);
        }
        ctx.keys.modified(EventClass::GENERIC, "del", key);
        return Ok(ctx.env.removal(key));
    }
    ctx.keys.put(key, value, at.map_or(SetTtl::Clear, SetTtl::At));
    set_access(ctx, key, &options);
    ctx.keys.modified(EventClass::GENERIC, "restore", key);
    ctx.keys.notify_overwritten(key, before);
    // Older servers would refuse it in the stream and in the append-only file.
    let stored = ctx.keys.view(key).map(|entry| entry.value());
    let older = stored
        .filter(|value| ctx.env.recorded && is_newer_than_needed(args.at(3), *value))
        // Too late to refuse. It is about as long as the request, for which there was memory.
        .and_then(|value| payload_of(ctx.env.compress, value, &mut Quota::default()).ok());
    let absolute = at.filter(|_| !options.absttl).map(|at| at.to_string());
    if absolute.is_none() && older.is_none() {
        return Ok(Effect::Verbatim);
    }
    let ttl = absolute.as_ref().map_or(args.at(2), |at| at.as_bytes());
    let payload = older.as_deref().unwrap_or(args.at(3));
    let mut parts = OwnedArgs::from_parts(&[args.at(0), key, ttl, payload]);
    args.tail(4).iter().for_each(|arg| parts.push(arg));
    if absolute.is_some() {
        parts.push(b"ABSTTL");
    }
    Ok(Effect::Replace(vec![parts]))
}

/// Gives the key the access history of the options, where the policy in force has a use for it.
fn set_access(ctx: &mut Ctx<'_, '_>, key: &[u8], options: &RestoreOptions) {
    let idle = options.idle.map(|idle| idle as u64);
    let frequency = options.freq.map(|freq| freq as u8);
    let policy = ctx.keys.options.policy;
    let Some(access) = policy.given(ctx.env.now, idle, frequency) else { return };
    if let Some(entry) = ctx.keys.write(key) {
        entry.set_access(access);
    }
}
