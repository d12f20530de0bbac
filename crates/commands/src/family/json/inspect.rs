//! Reads that tell something about each match.

use super::{
    BY_PATH, NO_ARRAY, NO_KEY, NO_OBJECT, NO_PATH, NO_STRING, document, from_either_end, integer,
    limited, operand, path_at, select, spec,
};
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, Ctx, DataFn, Effect, at};
use json::{Kind, Path, Step, View};
use resp::{Args, Reply};

/// What a command answers when it has nothing to tell. `None` is a null.
struct Otherwise {
    /// The key is missing, and the path is a JSONPath.
    no_key: Option<CommandError>,
    /// A legacy path has no match.
    no_match: Option<CommandError>,
    /// Its first match is of the wrong kind.
    wrong_kind: CommandError,
}

fn null_or(reply: &mut Reply, error: Option<CommandError>) -> CommandResult {
    reply.null();
    error.map_or(Ok(Effect::None), Err)
}

/// `write` answers for one match, unless that is of the wrong kind.
fn tell(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    otherwise: Otherwise,
    write: fn(&mut Reply, View<'_>) -> Option<()>,
) -> CommandResult {
    let path = path_at(args, 2)?;
    let Some(document) = document(ctx.keys, args.at(1))? else {
        return null_or(ctx.reply, otherwise.no_key.filter(|_| !path.is_legacy()));
    };
    let matches = select(ctx.env, ctx.reply, document, &path)?;
    if path.is_legacy() {
        let Some(first) = matches.first() else { return null_or(ctx.reply, otherwise.no_match) };
        return write(ctx.reply, *first).map(|()| Effect::None).ok_or(otherwise.wrong_kind);
    }
    let start = ctx.reply.len();
    ctx.reply.array(matches.len());
    for value in matches {
        write(ctx.reply, value).unwrap_or_else(|| ctx.reply.null());
        ctx.reply.check()?;
        if (ctx.reply.len() - start) as u64 > ctx.env.bulk_max {
            return Err(super::get::TOO_LONG);
        }
    }
    Ok(Effect::None)
}

/// JSON.TYPE key [path]
pub const TYPE: Command<DataFn> = Command::new(
    spec("json.type", -2)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc(BY_PATH, "Names the kind of each value at a path."),
    |ctx, args| {
        crate::protocol::either(ctx.reply, |_| (), |reply| reply.array(1));
        let otherwise = Otherwise { no_key: None, no_match: None, wrong_kind: NO_PATH };
        tell(ctx, args, otherwise, |reply, value| {
            reply.text(value.kind().name());
            Some(())
        })
    },
);

/// JSON.STRLEN key [path]
pub const STRLEN: Command<DataFn> = Command::new(
    spec("json.strlen", -2)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc(BY_PATH, "Counts the bytes of each string at a path."),
    |ctx, args| {
        let otherwise =
            Otherwise { no_key: Some(NO_KEY), no_match: Some(NO_PATH), wrong_kind: NO_STRING };
        tell(ctx, args, otherwise, |reply, value| {
            let Kind::Text(text) = value.kind() else { return None };
            reply.count(text.len());
            Some(())
        })
    },
);

/// JSON.ARRLEN key [path]
pub const ARRLEN: Command<DataFn> = Command::new(
    spec("json.arrlen", -2)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc(BY_PATH, "Counts the elements of each array at a path."),
    |ctx, args| {
        let otherwise =
            Otherwise { no_key: Some(NO_KEY), no_match: Some(NO_PATH), wrong_kind: NO_ARRAY };
        tell(ctx, args, otherwise, |reply, value| {
            let Kind::Array(len) = value.kind() else { return None };
            reply.count(len);
            Some(())
        })
    },
);

/// JSON.OBJLEN key [path]
pub const OBJLEN: Command<DataFn> = Command::new(
    spec("json.objlen", -2)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc(BY_PATH, "Counts the members of each object at a path."),
    |ctx, args| {
        let wrong_kind = CommandError::new("WRONGTYPE wrong type of path value - expected object");
        tell(
            ctx,
            args,
            Otherwise { no_key: Some(NO_OBJECT), no_match: None, wrong_kind },
            |reply, value| {
                let Kind::Object(len) = value.kind() else { return None };
                reply.count(len);
                Some(())
            },
        )
    },
);

/// JSON.OBJKEYS key [path]
pub const OBJKEYS: Command<DataFn> = Command::new(
    spec("json.objkeys", -2)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc("O(n) for n names", "Lists the names in each object at a path."),
    |ctx, args| {
        tell(
            ctx,
            args,
            Otherwise { no_key: Some(NO_KEY), no_match: None, wrong_kind: NO_OBJECT },
            |reply, value| {
                let Kind::Object(len) = value.kind() else { return None };
                reply.array(len);
                for (step, _) in value.children() {
                    if let Step::Member(name) = step {
                        reply.bulk(name);
                    }
                }
                Some(())
            },
        )
    },
);

/// JSON.ARRINDEX key path value [start [stop]]
pub const ARRINDEX: Command<DataFn> = Command::new(
    spec("json.arrindex", -4)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc("O(n) for n elements", "Finds a value in each array at a path."),
    arrindex,
);

fn arrindex(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 6 {
        return Err(CommandError::arity("json.arrindex"));
    }
    let (path, wanted) = (path_at(args, 2)?, operand(ctx, args.at(3))?);
    let (start, stop) = (args.get(4).map_or(Ok(0), integer)?, args.get(5).map_or(Ok(0), integer)?);
    let document = document(ctx.keys, args.at(1))?.ok_or(NO_PATH)?;
    let found = limited(ctx.env, ctx.reply, |budget| {
        budget.allow_for(document.view());
        let matches = path.select(document.view(), budget)?;
        let search = |array: View<'_>| {
            let Kind::Array(len) = array.kind() else { return Ok(None) };
            budget.spend(array.size().data.min(len.saturating_mul(wanted.size().data)))?;
            // The stop is exclusive, and 0 means the end. A start beyond the end means the last element.
            let start = from_either_end(start, len).min(len.saturating_sub(1));
            let count =
                if stop == 0 { len } else { from_either_end(stop, len).saturating_sub(start) };
            let at =
                array.children_from(start).take(count).position(|(_, it)| it.equals(wanted.view()));
            Ok(Some(at.map_or(-1, |at| (start + at) as i64)))
        };
        let count = if path.is_legacy() { 1 } else { matches.len() };
        matches.into_iter().take(count).map(search).collect::<Result<Vec<_>, json::Error>>()
    })?;
    match found[..] {
        _ if !path.is_legacy() => ctx.reply.array(found.len()),
        [] => return Err(NO_PATH),
        [None] => {
            return Err(CommandError::new("WRONGTYPE wrong type of path value - expected array"));
        }
        _ => {}
    }
    for index in found {
        match index {
            Some(index) => ctx.reply.integer(index),
            None => ctx.reply.null(),
        }
    }
    Ok(Effect::None)
}

/// JSON.DEBUG subcommand
pub const DEBUG: Command<DataFn> = Command::container(
    spec("json.debug", -2).doc("Varies by subcommand.", "Inspects JSON documents."),
    |_, _| Err(CommandError::new("ERR unknown subcommand - try `JSON.DEBUG HELP`")),
    &[&DEBUG_HELP, &DEBUG_MEMORY],
);

const DEBUG_HELP: Command<DataFn> = Command::new(
    spec("json.debug|help", 2).flags(READ).doc("O(1)", "Lists the subcommands."),
    |ctx, _| {
        ctx.reply.array(2);
        ctx.reply.text("MEMORY <key> [path] - reports memory usage");
        ctx.reply.text("HELP                - this message");
        Ok(Effect::None)
    },
);

const DEBUG_MEMORY: Command<DataFn> = Command::new(
    spec("json.debug|memory", -3)
        .flags(READ)
        .keys(&[at(2, RO_ACCESS)])
        .doc(BY_PATH, "Estimates the memory of each value at a path."),
    |ctx, args| {
        let path: Path<'_> = path_at(args, 3)?;
        let document = document(ctx.keys, args.at(2))?;
        let matches = document.map(|it| select(ctx.env, ctx.reply, it, &path)).transpose()?;
        let bytes = |value: &View<'_>| size_of::<json::Value>() + value.size().memory;
        match matches {
            None if path.is_legacy() => ctx.reply.count(0),
            Some(matches) if path.is_legacy() => {
                ctx.reply.count(matches.first().map(bytes).ok_or(NO_PATH)?)
            }
            matches => {
                ctx.reply.array(matches.as_ref().map_or(0, |all| all.len()));
                matches.iter().flatten().for_each(|value| ctx.reply.count(bytes(value)));
            }
        }
        Ok(Effect::None)
    },
);
