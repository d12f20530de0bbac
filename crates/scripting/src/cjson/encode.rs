//! Lua values as JSON.

use super::{ARRAY_MARK, DEPTH_MAX, Invalid, Options};
use crate::memory::{UNCHECKED_BYTES, check_text};
use crate::number::format_g;
use crate::stack::{Item, Slot, Stack};
use crate::{current, raise};

/// The most bytes that are written: a string cannot be longer.
const BYTES_MAX: usize = 512 << 20;

#[cold]
fn cannot(stack: &Stack<'_>, value: Slot, why: &str) -> mlua::Error {
    raise::text(stack.lua, format!("Cannot serialise {}: {why}", stack.get(value).type_name()))
}

/// Appends a value.
pub(super) fn value(
    stack: &mut Stack<'_>,
    options: &Options,
    value: Slot,
    depth: i64,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    current::step()?;
    if out.len() > BYTES_MAX {
        return Err(raise::text(stack.lua, "resulting string too large"));
    }
    check_text(stack.lua, out.len())?;
    match stack.get(value) {
        Item::Text(text) => {
            if text.len() > UNCHECKED_BYTES {
                let long_escapes =
                    text.iter().filter(|byte| matches!(byte, 0..=7 | 11 | 14..=31 | 127));
                check_text(stack.lua, out.len() + text.len() + 5 * long_escapes.count())?;
            }
            string(text, out);
        }
        Item::Number(number) if number.is_finite() || options.encode_invalid == Invalid::Write => {
            out.extend(format_g(number, options.precision as usize));
        }
        Item::Number(_) if options.encode_invalid == Invalid::Refuse => {
            return Err(cannot(stack, value, "must not be NaN or Inf"));
        }
        Item::Boolean(true) => out.extend_from_slice(b"true"),
        Item::Boolean(false) => out.extend_from_slice(b"false"),
        Item::Nil | Item::Null | Item::Number(_) => out.extend_from_slice(b"null"),
        Item::Table => table(stack, options, value, depth + 1, out)?,
        Item::Other(_) => return Err(cannot(stack, value, "type not supported")),
    }
    Ok(())
}

fn string(text: &[u8], out: &mut Vec<u8>) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    let plain = text.iter().take_while(|byte| !matches!(byte, 0..=31 | 127 | b'"' | b'\\' | b'/'));
    let (plain, rest) = text.split_at(plain.count());
    out.extend_from_slice(plain);
    for &byte in rest {
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'/' => out.extend_from_slice(b"\\/"),
            8 => out.extend_from_slice(b"\\b"),
            9 => out.extend_from_slice(b"\\t"),
            10 => out.extend_from_slice(b"\\n"),
            12 => out.extend_from_slice(b"\\f"),
            13 => out.extend_from_slice(b"\\r"),
            0..=31 | 127 => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

/// The highest index if the table can be an array.
// Not inlined, to keep the frames of the recursion small.
#[inline(never)]
fn array_length(
    stack: &mut Stack<'_>,
    options: &Options,
    table: Slot,
) -> mlua::Result<Option<i64>> {
    let before = stack.top();
    if let Some(metatable) = stack.push_metatable(table)? {
        let mark = stack.push_field(metatable, ARRAY_MARK)?;
        let is_marked = stack.get(mark).is_true();
        stack.pop_to(before);
        if is_marked {
            return Ok(Some(stack.length(table).into()));
        }
    }
    let (mut highest, mut items) = (0i64, 0i64);
    stack.for_each(table, |stack, key, _| {
        (highest, items) = match stack.get(key) {
            // In Redis a larger index makes the table an object, as with IDs or times for keys.
            Item::Number(index)
                if (1.0..=i32::MAX.into()).contains(&index) && index.floor() == index =>
            {
                (highest.max(index as i64), items + 1)
            }
            _ => (0, 0),
        };
        Ok(items > 0)
    })?;
    let sparse = options.sparse_ratio > 0
        && highest > items.saturating_mul(options.sparse_ratio)
        && highest > options.sparse_safe;
    if sparse {
        if !options.sparse_convert {
            return Err(cannot(stack, table, "excessively sparse array"));
        }
        return Ok(None);
    }
    Ok((items > 0).then_some(highest))
}

fn table(
    stack: &mut Stack<'_>,
    options: &Options,
    table: Slot,
    depth: i64,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    if depth > options.encode_max_depth.min(DEPTH_MAX) {
        let text = format!("Cannot serialise, excessive nesting ({depth})");
        return Err(raise::text(stack.lua, text));
    }
    if let Some(length) = array_length(stack, options, table)? {
        out.push(b'[');
        // The output is too large long before the index is.
        for index in 1..=i32::try_from(length).unwrap_or(i32::MAX) {
            if index > 1 {
                out.push(b',');
            }
            let element = stack.push_element(table, index)?;
            value(stack, options, element, depth, out)?;
            stack.pop();
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    let start = out.len();
    stack.for_each(table, |stack, key, inner| {
        if out.len() > start {
            out.push(b',');
        }
        match stack.get(key) {
            Item::Number(_) => {
                out.push(b'"');
                value(stack, options, key, depth, out)?;
                out.push(b'"');
            }
            Item::Text(text) => string(text, out),
            _ => return Err(cannot(stack, key, "table key must be a number or string")),
        }
        out.push(b':');
        value(stack, options, inner, depth, out).map(|()| true)
    })?;
    out.push(b'}');
    Ok(())
}
