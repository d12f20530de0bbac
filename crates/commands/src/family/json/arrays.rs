//! Changing arrays.

use super::get::{Format, REPLY_BYTES};
use super::{
    BY_PATH, NO_ARRAY, change_each, count, from_either_end, integer, limited, logged_with, path_at,
    spec,
};
use crate::family::common::*;
use crate::{Command, CommandResult, Ctx, DataFn, Effect, at};
use json::{DEPTH_MAX, Error, Growth, Kind, Size, Step, Value};
use keyspace::EventClass;
use resp::Args;
use smallvec::SmallVec;

/// JSON.ARRAPPEND key path value [value …]
pub const ARRAPPEND: Command<DataFn> = Command::new(
    spec("json.arrappend", -4)
        .flags(GROW)
        .keys(&[at(1, RW_ACCESS_UPDATE)])
        .doc(BY_PATH, "Appends values to each array at a path."),
    |ctx, args| insert(ctx, args, None, "json.arrappend"),
);

/// JSON.ARRINSERT key path index value [value …]
pub const ARRINSERT: Command<DataFn> = Command::new(
    spec("json.arrinsert", -5)
        .flags(GROW)
        .keys(&[at(1, RW_ACCESS_UPDATE)])
        .doc(BY_PATH, "Inserts values into each array at a path."),
    |ctx, args| insert(ctx, args, Some(integer(args.at(3))?), "json.arrinsert"),
);

/// Without an index it appends.
fn insert(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    index: Option<i64>,
    event: &'static str,
) -> CommandResult {
    let (path, texts) = (path_at(args, 2)?, args.tail(3 + usize::from(index.is_some())));
    let values: SmallVec<[Value; 2]> = limited(ctx.env, ctx.reply, |budget| {
        texts.iter().map(|text| Value::parse(text, None, budget)).collect::<Result<_, _>>()
    })?;
    let size = values.iter().map(Size::of_element).fold(Size::default(), |sum, size| sum + size);
    let growth = Growth { size, applies: |kind| matches!(kind, Kind::Array(_)) };
    let depth = 1 + values.iter().map(|value| value.view().depth()).max().unwrap_or(0);
    let mut is_first = true;
    let changed = change_each(ctx, args, (&path, growth), |array, location, budget| {
        let Kind::Array(len) = array.view().kind() else { return Ok(None) };
        let at =
            index.map_or(len as i64, |index| if index < 0 { index + len as i64 } else { index });
        let at = usize::try_from(at).ok().filter(|at| *at <= len).ok_or(Error::OutOfBounds)?;
        if location.len() + depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        budget.spend(4 * values.len())?;
        let copy = if std::mem::take(&mut is_first) { Value::clone } else { Value::unshared };
        (at..).zip(&values).for_each(|(at, value)| array.insert(at, copy(value)));
        Ok(Some(len + values.len()))
    })?;
    changed.announce(ctx, args, event).answer(ctx.reply, NO_ARRAY, count)?;
    Ok(logged_with(ctx, args, &path))
}

/// JSON.ARRPOP key [FORMAT format] [path [index]]
pub const ARRPOP: Command<DataFn> = Command::new(
    spec("json.arrpop", -2)
        .flags(WRITE)
        .keys(&[at(1, RW_ACCESS_DELETE)])
        .doc(BY_PATH, "Removes and returns an element of each array at a path."),
    arrpop,
);

fn arrpop(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let has_format = args.len() > 3 && args.is(2, "format");
    let (format, at) =
        if has_format { (Format::parse(ctx, args, 3)?, 4) } else { (Format::Text, 2) };
    // As in Redis, an index that is no integer means the last element.
    let (path, index) =
        (path_at(args, at)?, args.get(at + 1).and_then(stdx::parse_i64).unwrap_or(-1));
    // A full server must be able to drain a queue.
    ctx.reply.quota().uses_reserve = true;
    let mut bytes = 0;
    let changed = change_each(ctx, args, (&path, Growth::NONE), |array, _, budget| {
        let Kind::Array(len) = array.view().kind() else { return Ok(None) };
        let at = from_either_end(index, len).min(len.saturating_sub(1));
        let element = array.view().child(Step::Element(at)).map(|element| element.to_value());
        // The reply is written after all changes, so each request is for the sum so far.
        let more = REPLY_BYTES * element.as_ref().map_or(0, |element| element.size().data);
        budget.allocate(if (bytes + more) >> 16 == bytes >> 16 { 0 } else { bytes + more })?;
        bytes += more;
        array.remove(at..at + 1);
        Ok(Some(element))
    })?;
    let has_popped = changed.results.iter().flatten().any(Option::is_some);
    if has_popped {
        ctx.keys.modified(EventClass::MODULE, "json.arrpop", args.at(1));
    }
    let is_read = !ctx.env.from_master;
    changed.answer(ctx.reply, NO_ARRAY, |reply, element| match element {
        Some(element) if is_read => format.write(reply, element.view()),
        _ => reply.null(),
    })?;
    if !(has_format && has_popped) {
        return Ok(logged_with(ctx, args, &path));
    }
    let text = path.plain_text().or(args.get(at)).unwrap_or(b".");
    // Without the dot, a member of this name would be read as the option.
    let dot: &[u8] = if text.eq_ignore_ascii_case(b"format") { b"." } else { b"" };
    let (text, index) = ([dot, text].concat(), index.to_string());
    Ok(Effect::replace(&[args.at(0), args.at(1), &text, index.as_bytes()]))
}

/// JSON.ARRTRIM key path start stop
pub const ARRTRIM: Command<DataFn> = Command::new(
    spec("json.arrtrim", 5)
        .flags(WRITE)
        .keys(&[at(1, RW_ACCESS_DELETE)])
        .doc("O(n) for n elements that are removed", "Keeps only a range of each array at a path."),
    |ctx, args| {
        let (path, start, stop) = (path_at(args, 2)?, integer(args.at(3))?, integer(args.at(4))?);
        let changed = change_each(ctx, args, (&path, Growth::NONE), |array, _, _| {
            let Kind::Array(len) = array.view().kind() else { return Ok(None) };
            let end = from_either_end(stop, len).saturating_add(1).min(len);
            let start = from_either_end(start, len).min(end);
            array.remove(end..len);
            array.remove(0..start);
            Ok(Some(end - start))
        })?;
        changed.announce(ctx, args, "json.arrtrim").answer(ctx.reply, NO_ARRAY, count)?;
        Ok(logged_with(ctx, args, &path))
    },
);
