//! `string.find`, `match`, `gmatch` and `gsub` on our own matcher, which a kill can reach.

use crate::args::{Argv, as_bytes, type_name};
use crate::current;
use crate::memory::{Copies, check_text, making};
use crate::pattern::{Capture, Matcher, Stop};
use crate::raise;
use mlua::{BorrowedBytes, Function, Lua, LuaString, MultiValue, Table, Value};

/// The most bytes that `gsub` and `rep` make.
const BYTES_MAX: usize = 512 << 20;

fn stopped(lua: &Lua, stop: Stop) -> mlua::Error {
    match stop {
        Stop::Bad(text) => raise::text(lua, text),
        Stop::Killed => raise::kill(current::kill_text()),
    }
}

fn captured(lua: &Lua, text: &[u8], capture: Capture) -> mlua::Result<Value> {
    match capture {
        Capture::Piece(start, end) => {
            making(lua, end - start, || lua.create_string(&text[start..end])).map(Value::String)
        }
        Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
        Capture::Open(_) => Err(raise::text(lua, "unfinished capture")),
    }
}

/// Where a search begins: from 1, from the end if negative, within the text.
fn start_of(argv: &Argv<'_>, at: usize, length: usize) -> mlua::Result<usize> {
    let init = argv.integer_or(at, 1)?;
    let init = if init < 0 { init.saturating_add(length as i64 + 1) } else { init };
    Ok((init.max(1) as u64 - 1).min(length as u64) as usize)
}

fn is_plain(pattern: &[u8]) -> bool {
    // As a C string: what follows a NUL is not looked at.
    !crate::convert::up_to_nul(pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte))
}

fn find_plain(text: &[u8], needle: &[u8], start: usize) -> Option<usize> {
    let rest = &text[start..];
    if needle.is_empty() {
        return Some(start);
    }
    memchr::memmem::find(rest, needle).map(|at| at + start)
}

fn find(lua: &Lua, args: MultiValue, is_find: bool) -> mlua::Result<MultiValue> {
    let argv = Argv::new(lua, if is_find { "find" } else { "match" }, args);
    let (text, pattern) = (argv.text(1)?, argv.text(2)?);
    let mut at = start_of(&argv, 3, text.len())?;
    let flag =
        matches!(argv.get(4), Some(value) if !matches!(value, Value::Nil | Value::Boolean(false)));
    if is_find && (flag || is_plain(&pattern)) {
        let Some(found) = find_plain(&text, &pattern, at) else {
            return Ok(MultiValue::from_vec(vec![Value::Nil]));
        };
        return Ok(MultiValue::from_vec(vec![
            Value::Number((found + 1) as f64),
            Value::Number((found + pattern.len()) as f64),
        ]));
    }
    let anchored = pattern.first() == Some(&b'^');
    let mut go_on = current::tick;
    let mut matcher = Matcher::new(&text, &pattern, &mut go_on);
    loop {
        let found = matcher.run(at, usize::from(anchored)).map_err(|stop| stopped(lua, stop))?;
        if let Some(end) = found {
            let mut out = Vec::new();
            let mut captures = matcher.captures(at, end);
            if is_find {
                out.push(Value::Number((at + 1) as f64));
                out.push(Value::Number(end as f64));
                if captures == [Capture::Piece(at, end)] && !pattern.contains(&b'(') {
                    captures.clear();
                }
            }
            for capture in captures {
                out.push(captured(lua, &text, capture)?);
            }
            return Ok(MultiValue::from_vec(out));
        }
        at += 1;
        if anchored || at > text.len() {
            return Ok(MultiValue::from_vec(vec![Value::Nil]));
        }
    }
}

/// The first match at or behind `from`: start, end, captures.
fn first_match(
    lua: &Lua,
    text: &[u8],
    pattern: &[u8],
    from: usize,
    anchored: bool,
) -> mlua::Result<Option<(usize, usize, MultiValue)>> {
    let mut go_on = current::tick;
    let mut matcher = Matcher::new(text, pattern, &mut go_on);
    for start in (from..=text.len()).take(if anchored { 1 } else { usize::MAX }) {
        let found = matcher.run(start, usize::from(anchored)).map_err(|stop| stopped(lua, stop))?;
        if let Some(end) = found {
            let captures =
                matcher.captures(start, end).into_iter().map(|one| captured(lua, text, one));
            return Ok(Some((
                start,
                end,
                MultiValue::from_vec(captures.collect::<mlua::Result<_>>()?),
            )));
        }
    }
    Ok(None)
}

fn gmatch(lua: &Lua, args: MultiValue, copies: &Copies) -> mlua::Result<Function> {
    let argv = Argv::new(lua, "gmatch", args);
    let (text, pattern) = (copies.keep(lua, argv.bytes(1)?)?, copies.keep(lua, argv.bytes(2)?)?);
    let mut at = 0;
    lua.create_function_mut(move |lua, ()| {
        let found = first_match(lua, text.bytes(), pattern.bytes(), at, false)?;
        at = found.as_ref().map_or(usize::MAX, |&(start, end, _)| end.max(start + 1));
        Ok(found.map(|(.., captures)| captures).unwrap_or_default())
    })
}

/// For `gsub` with a function: the next match from a position on (from 1), as its start, its end and its captures; or nil.
/// The replacing is done by Lua code, so that errors of a script's own function pass through unchanged.
fn next_match(
    lua: &Lua,
    (text, pattern, at, anchored): (BorrowedBytes, BorrowedBytes, usize, bool),
) -> mlua::Result<(Option<usize>, usize, MultiValue)> {
    let found = first_match(lua, &text, &pattern, at.saturating_sub(1), anchored)?;
    Ok(found.map(|(start, end, captures)| (Some(start + 1), end, captures)).unwrap_or_default())
}

/// Text, pattern, and the most replacements.
fn gsub_arguments(argv: &Argv<'_>) -> mlua::Result<(BorrowedBytes, BorrowedBytes, i32)> {
    let (text, pattern) = (argv.text(1)?, argv.text(2)?);
    let most = argv.integer_or(4, text.len() as i64 + 1)? as i32;
    Ok((text, pattern, most))
}

/// What takes the place of a match.
enum Replacement<'a> {
    Text(Vec<u8>),
    Table(&'a Table),
}

fn gsub(lua: &Lua, args: MultiValue) -> mlua::Result<(LuaString, f64)> {
    let argv = Argv::new(lua, "gsub", args);
    let (text, pattern, most) = gsub_arguments(&argv)?;
    let replacement = match argv.get(3) {
        Some(Value::Table(table)) => Replacement::Table(table),
        Some(value) if as_bytes(value).is_some() => Replacement::Text(argv.bytes(3)?),
        _ => return Err(argv.bad(3, "string/function/table expected")),
    };
    let anchored = pattern.first() == Some(&b'^');
    let mut go_on = current::tick;
    let mut matcher = Matcher::new(&text, &pattern, &mut go_on);
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < most {
        let found = matcher.run(at, usize::from(anchored)).map_err(|stop| stopped(lua, stop))?;
        if let Some(end) = found {
            count += 1;
            let captures = matcher.captures(at, end);
            replace(lua, &replacement, &text, &text[at..end], &captures, &mut out)?;
            if out.len() > BYTES_MAX {
                return Err(raise::text(lua, "resulting string too large"));
            }
            check_text(lua, out.len())?;
        }
        match found {
            Some(end) if end > at => at = end,
            _ if at < text.len() => {
                out.push(text[at]);
                at += 1;
            }
            _ => break,
        }
        if anchored {
            break;
        }
    }
    out.extend_from_slice(text.get(at..).unwrap_or_default());
    Ok((lua.create_string(out)?, f64::from(count)))
}

fn replace(
    lua: &Lua,
    replacement: &Replacement<'_>,
    text: &[u8],
    whole: &[u8],
    captures: &[Capture],
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    match replacement {
        Replacement::Text(template) => {
            let mut bytes = template.iter();
            while let Some(&byte) = bytes.next().filter(|_| out.len() <= BYTES_MAX) {
                check_text(lua, out.len())?;
                current::step()?;
                if byte != b'%' {
                    out.push(byte);
                    continue;
                }
                match bytes.next() {
                    Some(b'0') => out.extend_from_slice(whole),
                    Some(digit) if digit.is_ascii_digit() => {
                        let index = usize::from(digit - b'1');
                        let Some(&capture) = captures.get(index) else {
                            return Err(raise::text(lua, "invalid capture index"));
                        };
                        let value = captured(lua, text, capture)?;
                        out.extend(as_bytes(&value).unwrap_or_default());
                    }
                    Some(other) => out.push(*other),
                    // Lua reads the NUL behind the text.
                    None => out.push(0),
                }
            }
        }
        Replacement::Table(table) => {
            let Some(&first) = captures.first() else { return Ok(()) };
            let value: Value = table.get(captured(lua, text, first)?)?;
            match &value {
                Value::Nil | Value::Boolean(false) => out.extend_from_slice(whole),
                other => match as_bytes(other) {
                    Some(bytes) => out.extend(bytes),
                    None => {
                        let text = format!("invalid replacement value (a {})", type_name(other));
                        return Err(raise::text(lua, text));
                    }
                },
            }
        }
    }
    Ok(())
}

fn repeat(lua: &Lua, args: MultiValue) -> mlua::Result<LuaString> {
    let argv = Argv::new(lua, "rep", args);
    let (text, times) = (argv.bytes(1)?, (argv.integer(2)? as i32).max(0) as usize);
    if text.len().checked_mul(times).is_none_or(|length| length > BYTES_MAX) {
        return Err(raise::text(lua, "resulting string too large"));
    }
    check_text(lua, text.len() * times)?;
    lua.create_string(text.repeat(times))
}

/// Puts our functions into `string`, and into `glue` what those need that are Lua.
pub(crate) fn install(lua: &Lua, string: &Table, glue: &Table) -> mlua::Result<()> {
    let of =
        |is_find: bool| lua.create_function(move |lua, args: MultiValue| find(lua, args, is_find));
    string.raw_set("find", of(true)?)?;
    string.raw_set("match", of(false)?)?;
    let copies = Copies::default();
    let gmatch = lua.create_function(move |lua, args| gmatch(lua, args, &copies))?;
    string.raw_set("gmatch", &gmatch)?;
    string.raw_set("gfind", gmatch)?;
    string.raw_set("rep", lua.create_function(repeat)?)?;
    string.raw_set("gsub", lua.create_function(gsub)?)?;
    glue.raw_set("next_match", lua.create_function(next_match)?)?;
    let arguments = |lua: &Lua, args| gsub_arguments(&Argv::new(lua, "gsub", args));
    glue.raw_set("gsub_arguments", lua.create_function(arguments)?)
}
