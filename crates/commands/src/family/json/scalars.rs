//! Changing booleans, numbers and strings.

use super::get::write_scalar;
use super::{BY_PATH, NO_STRING, change_each, count, logged_with, operand, path_at, spec};
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, Ctx, DataFn, at, protocol};
use json::{Growth, Kind, Number, Operation, Path, Size, Step};
use resp::{Args, Reply};

/// JSON.TOGGLE key path
pub const TOGGLE: Command<DataFn> = Command::new(
    spec("json.toggle", 3)
        .flags(WRITE)
        .keys(&[at(1, RW_ACCESS_UPDATE)])
        .doc(BY_PATH, "Inverts each boolean at a path."),
    |ctx, args| {
        let path = path_at(args, 2)?;
        let changed = change_each(ctx, args, (&path, Growth::NONE), |value, _, _| {
            let Kind::Bool(flag) = value.view().kind() else { return Ok(None) };
            *value = (!flag).into();
            Ok(Some(!flag))
        })?;
        let none = CommandError::new("ERR Path does not exist or not a bool");
        let write = |reply: &mut Reply, flag: &bool| match path.is_legacy() {
            true => reply.text(if *flag { "true" } else { "false" }),
            false => reply.integer((*flag).into()),
        };
        changed.announce(ctx, args, "json.toggle").answer(ctx.reply, none, write)?;
        Ok(logged_with(ctx, args, &path))
    },
);

const fn arithmetic(name: &'static str, summary: &'static str) -> crate::CommandSpec {
    spec(name, 4).flags(WRITE).keys(const { &[at(1, RW_ACCESS_UPDATE)] }).doc(BY_PATH, summary)
}

/// JSON.NUMINCRBY key path value
pub const NUMINCRBY: Command<DataFn> =
    Command::new(arithmetic("json.numincrby", "Adds to each number at a path."), |ctx, args| {
        calculate(ctx, args, Operation::Add, "json.numincrby")
    });

/// JSON.NUMMULTBY key path value
pub const NUMMULTBY: Command<DataFn> =
    Command::new(arithmetic("json.nummultby", "Multiplies each number at a path."), |ctx, args| {
        calculate(ctx, args, Operation::Multiply, "json.nummultby")
    });

/// JSON.NUMPOWBY key path value
pub const NUMPOWBY: Command<DataFn> = Command::new(
    arithmetic("json.numpowby", "Raises each number at a path to a power."),
    |ctx, args| calculate(ctx, args, Operation::Power, "json.numpowby"),
);

fn calculate(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    operation: Operation,
    event: &'static str,
) -> CommandResult {
    let path = path_at(args, 2)?;
    let Kind::Number(operand) = operand(ctx, args.at(3))?.view().kind() else {
        return Err(CommandError::new("bad input number"));
    };
    let size = Size { data: 8, memory: 0 };
    let growth = Growth { size, applies: |kind| matches!(kind, Kind::Number(_)) };
    let changed = change_each(ctx, args, (&path, growth), |value, location, _| {
        let Kind::Number(old) = value.view().kind() else { return Ok(None) };
        let new = old.apply(operation, operand, matches!(location, [.., Step::Element(_)]))?;
        *value = new.into();
        Ok(Some(new))
    })?;
    let changed = changed.announce(ctx, args, event);
    if changed.is_legacy && changed.last().is_none() {
        // Nothing has changed, so nothing is logged.
        let none = CommandError::new("ERR Path does not exist or does not contains a number");
        protocol::refuse_resp2(ctx.env, ctx.reply, || none)?;
    }
    let number = |reply: &mut Reply, number: &Number| write_scalar(reply, Kind::Number(*number));
    protocol::either(
        ctx.reply,
        |reply| reply.bulk(&numbers_as_text(&changed)),
        |reply| changed.write_all(reply, number),
    );
    Ok(logged_with(ctx, args, &path))
}

fn numbers_as_text(changed: &super::Changed<Number>) -> Vec<u8> {
    let mut text = Vec::new();
    if let Some(last) = changed.last().filter(|_| changed.is_legacy) {
        last.print(&mut text);
    } else {
        text.push(b'[');
        for (at, result) in changed.results.iter().enumerate() {
            text.extend((at > 0).then_some(b','));
            match result {
                Some(number) => number.print(&mut text),
                None => text.extend_from_slice(b"null"),
            }
        }
        text.push(b']');
    }
    text
}

/// JSON.STRAPPEND key [path] value
pub const STRAPPEND: Command<DataFn> = Command::new(
    spec("json.strappend", -3)
        .flags(GROW)
        .keys(&[at(1, RW_ACCESS_UPDATE)])
        .doc(BY_PATH, "Appends to each string at a path."),
    |ctx, args| {
        let (path, more) =
            if args.len() == 3 { (&b"."[..], args.at(2)) } else { (args.at(2), args.at(3)) };
        let (path, value) = (Path::parse(path)?, operand(ctx, more)?);
        let Kind::Text(more) = value.view().kind() else { return Err(NO_STRING) };
        let size = Size { data: more.len() + 2, memory: more.len() };
        let growth = Growth { size, applies: |kind| matches!(kind, Kind::Text(_)) };
        let changed = change_each(ctx, args, (&path, growth), |value, _, budget| {
            let Kind::Text(old) = value.view().kind() else { return Ok(None) };
            let len = old.len() + more.len();
            // Growing may copy the string.
            budget.allocate(len)?;
            value.append_text(more);
            Ok(Some(len))
        })?;
        let none = CommandError::new("ERR Path does not exist or not a string");
        changed.announce(ctx, args, "json.strappend").answer(ctx.reply, none, count)?;
        Ok(logged_with(ctx, args, &path))
    },
);
