//! Storing and deleting values.

use super::{
    BY_PATH, WRONG_TYPE, document_mut, limited, logged, logged_with, path_at, spec, with_document,
};
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, Ctx, DataFn, Effect, at, span};
use json::{Condition, Document, Error, Kind, Merged, Path, Target, Value, Width};
use keyspace::{EventClass, SetTtl};
use resp::Args;
use std::collections::BTreeMap;

const NOT_AT_ROOT: CommandError = CommandError::new("ERR new objects must be created at the root");
const NOT_STORED: CommandError = CommandError::new(
    "ERR Path does not exist, or an earlier value of the command has changed it; nothing was set",
);

/// JSON.SET key path value [NX | XX] [FPHA FP16 | BF16 | FP32 | FP64]
pub const SET: Command<DataFn> = Command::new(
    spec("json.set", -4)
        .flags(GROW)
        .keys(&[at(1, RW_UPDATE)])
        .doc(BY_PATH, "Sets the values at a path of a JSON document, creating it if needed."),
    set,
);

/// JSON.MERGE key path value
pub const MERGE: Command<DataFn> = Command::new(
    spec("json.merge", -4)
        .flags(GROW)
        .keys(&[at(1, RW_UPDATE)])
        .doc(BY_PATH, "Applies a merge patch to the values at a path of a JSON document."),
    |ctx, args| {
        for at in (4..args.len()).step_by(2) {
            args.is(at, "format")
                .then(|| check_format(args, at + 1))
                .ok_or(CommandError::SYNTAX)??;
        }
        write(ctx, args, None, None)
    },
);

/// Redis accepts these formats, and reads JSON text in any case.
fn check_format(args: &Args<'_>, at: usize) -> Result<(), CommandError> {
    let is_known = at < args.len() && (args.is(at, "json") || args.is(at, "string"));
    if is_known { Ok(()) } else { Err(CommandError::new("ERR wrong format")) }
}

fn set(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let (mut condition, mut width, mut at) = (Condition::Always, None, 4);
    while at < args.len() {
        if condition == Condition::Always && (args.is(at, "nx") || args.is(at, "xx")) {
            condition = if args.is(at, "nx") { Condition::IfAbsent } else { Condition::IfPresent };
        } else if args.is(at, "format") {
            at += 1;
            check_format(args, at)?;
        } else if args.is(at, "fpha") {
            at += 1;
            let name = args.get(at).ok_or_else(|| CommandError::arity("json.set"))?;
            width = Some(Width::named(name).ok_or(CommandError::new("ERR invalid FPHA type"))?);
        } else {
            return Err(CommandError::SYNTAX);
        }
        at += 1;
    }
    write(ctx, args, Some(condition), width)
}

/// Without a condition it merges.
#[inline]
fn write(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    condition: Option<Condition>,
    width: Option<Width>,
) -> CommandResult {
    let (key, path) = (args.at(1), path_at(args, 2)?);
    let value = limited(ctx.env, ctx.reply, |budget| Value::parse(args.at(3), width, budget))?;
    // Release 0.5.0 merged only into the outermost of nested matches, and logged such commands as they came.
    let merges_inner = !ctx.env.from_master || ctx.keys.space().log_origin().is_redis();
    let mut whole = None;
    let has_written = match document_mut(ctx.keys, key)? {
        Some(document) => limited(ctx.env, ctx.reply, |budget| {
            budget.allow_for(document.view());
            match condition {
                Some(condition) => document.set(&path, &value, condition, budget),
                None => Ok(match document.merge(&path, &value, merges_inner, budget)? {
                    Merged::Nothing => false,
                    Merged::Separate => true,
                    Merged::Nested { text } => {
                        whole = Some(text);
                        true
                    }
                }),
            }
        })?,
        None if condition == Some(Condition::IfPresent) => false,
        None if path.is_root() => {
            ctx.admit_module_key()?;
            ctx.keys.put(key, structures::Value::Json(value.into()), SetTtl::Clear);
            true
        }
        None => return Err(NOT_AT_ROOT),
    };
    if has_written {
        ctx.keys.modified(
            EventClass::MODULE,
            if condition.is_some() { "json.set" } else { "json.merge" },
            key,
        );
        ctx.reply.ok();
    } else {
        ctx.reply.null();
    }
    Ok(match whole {
        // The command would mean different things to different servers.
        Some(text) => Effect::replace(&[b"JSON.SET", key, b"$", &text]),
        None => logged_with(ctx, args, &path),
    })
}

/// JSON.MSET key path value [key path value …]
pub const MSET: Command<DataFn> = Command::new(
    spec("json.mset", -4).flags(GROW).keys(&[span(1, -1, 3, RW_UPDATE)]).doc(
        "That of JSON.SET for each value",
        "Sets values in several JSON documents, all or none.",
    ),
    mset,
);

/// Every path is resolved in the documents as they were before the command. The changes go to clones, which are stored at the end.
///
/// Redis skips a value that has no place, and logs the command. So only a client gets an error for that.
fn mset(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    if args.len() % 3 != 1 {
        return Err(CommandError::arity("json.mset"));
    }
    let (keys, mut changed) = (&mut *ctx.keys, BTreeMap::<&[u8], Document>::new());
    let (mut is_creating, mut plain_paths) = (false, Vec::new());
    limited(ctx.env, ctx.reply, |budget| {
        for at in (1..args.len()).step_by(3) {
            let (key, path) = (args.at(at), Path::parse(args.at(at + 1))?);
            let value = Value::parse(args.at(at + 2), None, budget)?;
            plain_paths.extend(path.plain_text().map(|text| (at + 1, text.to_vec())));
            keys.note_module_write(key);
            match keys.before_write(key).map(|entry| entry.value()) {
                Some(structures::ValueRef::Json(before)) => {
                    budget.allow_for(before.view());
                    let target = Target::find(before.view(), &path, Condition::Always, budget)?;
                    let mut document = changed.get(key).unwrap_or(before).clone();
                    let memory = document.root().size().memory;
                    if document.set_at(&target, &value, budget)? {
                        budget.store(document.root().size().memory.saturating_sub(memory))?;
                        changed.insert(key, document);
                    } else if !ctx.env.from_master {
                        return Err(NOT_STORED);
                    }
                }
                Some(_) => return Err(WRONG_TYPE),
                None if path.is_root() => {
                    is_creating = true;
                    budget.store(value.size().memory)?;
                    changed.insert(key, value.into());
                }
                None => return Err(NOT_AT_ROOT),
            }
        }
        Ok(())
    })?;
    if is_creating {
        ctx.admit_module_key()?;
    }
    for key in (1..args.len()).step_by(3).map(|at| args.at(at)) {
        let Some(new) = changed.remove(key) else { continue };
        match document_mut(ctx.keys, key)? {
            Some(document) => *document = new,
            None => ctx.keys.put(key, structures::Value::Json(new), SetTtl::Clear),
        }
        ctx.keys.modified(EventClass::MODULE, "json.mset", key);
    }
    ctx.reply.ok();
    Ok(logged(ctx, args, plain_paths.iter().map(|(at, text)| (*at, &text[..]))))
}

/// JSON.DEL key [path]
pub const DEL: Command<DataFn> = Command::new(
    spec("json.del", -2)
        .flags(WRITE)
        .keys(&[at(1, RW_DELETE)])
        .doc(BY_PATH, "Deletes the values at a path of a JSON document."),
    del,
);

/// JSON.FORGET key [path]
pub const FORGET: Command<DataFn> = Command::new(
    spec("json.forget", -2)
        .flags(WRITE)
        .keys(&[at(1, RW_DELETE)])
        .doc(BY_PATH, "Does the same as JSON.DEL."),
    del,
);

/// As in Redis 8, the key goes with the last child of its root.
fn del(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let (key, path) = (args.at(1), path_at(args, 2)?);
    let (count, is_empty) = match ctx.keys.before_write(key).map(|entry| entry.value()) {
        None => (0, false),
        Some(structures::ValueRef::Json(_)) if path.is_root() => (1, true),
        Some(_) => with_document(ctx, key, |document, budget| {
            let count = document.delete(&path, budget)?;
            Ok::<_, Error>((
                count,
                matches!(document.view().kind(), Kind::Array(0) | Kind::Object(0)),
            ))
        })?,
    };
    if count > 0 {
        if is_empty {
            ctx.keys.remove(key);
        }
        ctx.keys.modified(EventClass::MODULE, "json.del", key);
    }
    ctx.reply.count(count);
    Ok(logged_with(ctx, args, &path))
}

/// JSON.CLEAR key [path]
pub const CLEAR: Command<DataFn> = Command::new(
    spec("json.clear", -2)
        .flags(WRITE)
        .keys(&[at(1, RW_DELETE)])
        .doc(BY_PATH, "Empties the arrays and objects at a path, and sets its numbers to zero."),
    |ctx, args| {
        if args.len() > 3 {
            return Err(CommandError::arity("json.clear"));
        }
        let (key, path) = (args.at(1), path_at(args, 2)?);
        let count = with_document(ctx, key, |document, budget| document.clear(&path, budget))?;
        if count > 0 {
            ctx.keys.modified(EventClass::MODULE, "json.clear", key);
        }
        ctx.reply.count(count);
        Ok(logged_with(ctx, args, &path))
    },
);
