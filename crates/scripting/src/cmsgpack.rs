//! The library `cmsgpack`: MessagePack both ways.
//! Source: behaviour of lua-cmsgpack 0.4.0 as Redis has it; the MessagePack specification.

use crate::stack::{self, Item, Slot, Stack, whole};
use crate::{current, raise};
use mlua::{Lua, Table};

/// Tables nested deeper than this are packed as nil.
const NESTING_MAX: usize = 16;
/// Nesting beyond this is not unpacked.
const DEPTH_MAX: usize = 2000;
/// The most bytes that are packed.
const BYTES_MAX: usize = 512 << 20;
/// The most values that one call returns.
const RESULTS_MAX: usize = 7900;

fn integer(out: &mut Vec<u8>, value: i64) {
    match value {
        0..=127 => out.push(value as u8),
        128..=0xff => out.extend([0xcc, value as u8]),
        0x100..=0xffff => {
            out.push(0xcd);
            out.extend((value as u16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(0xce);
            out.extend((value as u32).to_be_bytes());
        }
        0x1_0000_0000.. => {
            out.push(0xcf);
            out.extend((value as u64).to_be_bytes());
        }
        -32..=-1 => out.push(value as u8),
        -128..=-33 => out.extend([0xd0, value as u8]),
        -32768..=-129 => {
            out.push(0xd1);
            out.extend((value as i16).to_be_bytes());
        }
        -0x8000_0000..=-32769 => {
            out.push(0xd2);
            out.extend((value as i32).to_be_bytes());
        }
        _ => {
            out.push(0xd3);
            out.extend(value.to_be_bytes());
        }
    }
}

fn float(out: &mut Vec<u8>, value: f64) {
    if f64::from(value as f32) == value {
        out.push(0xca);
        out.extend((value as f32).to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend(value.to_be_bytes());
    }
}

fn text(out: &mut Vec<u8>, bytes: &[u8]) {
    match bytes.len() {
        length @ 0..=31 => out.push(0xa0 | length as u8),
        length @ 32..=0xff => out.extend([0xd9, length as u8]),
        length @ 0x100..=0xffff => {
            out.push(0xda);
            out.extend((length as u16).to_be_bytes());
        }
        length => {
            out.push(0xdb);
            out.extend((length as u32).to_be_bytes());
        }
    }
    out.extend_from_slice(bytes);
}

fn head(out: &mut Vec<u8>, length: usize, fix: u8, long: u8) {
    match length {
        0..=15 => out.push(fix | length as u8),
        16..=0xffff => {
            out.push(long);
            out.extend((length as u16).to_be_bytes());
        }
        _ => {
            out.push(long + 1);
            out.extend((length as u32).to_be_bytes());
        }
    }
}

/// Whether the keys are 1 to the number of entries, and that number.
fn shape(stack: &mut Stack<'_>, table: Slot) -> mlua::Result<(bool, usize)> {
    let (mut highest, mut count, mut array) = (0i64, 0usize, true);
    stack.for_each(table, |stack, key, _| {
        count += 1;
        let index = if let Item::Number(number) = stack.get(key) { whole(number) } else { None };
        match index {
            Some(index) if index > 0 && index <= i64::from(i32::MAX) => {
                highest = highest.max(index)
            }
            _ => array = false,
        }
        Ok(true)
    })?;
    Ok((array && highest == count as i64, count))
}

fn pack_value(
    stack: &mut Stack<'_>,
    out: &mut Vec<u8>,
    value: Slot,
    level: usize,
) -> mlua::Result<()> {
    current::step()?;
    if out.len() > BYTES_MAX {
        return Err(raise::text(stack.lua, "resulting string too large"));
    }
    crate::memory::check_text(stack.lua, out.len())?;
    match stack.get(value) {
        Item::Text(bytes) => text(out, bytes),
        Item::Boolean(value) => out.push(if value { 0xc3 } else { 0xc2 }),
        // Adding zero turns minus zero into zero.
        Item::Number(number) => match whole(number + 0.0) {
            Some(number) => integer(out, number),
            None => float(out, number),
        },
        Item::Table if level < NESTING_MAX => {
            let (array, count) = shape(stack, value)?;
            if array {
                head(out, count, 0x90, 0xdc);
                for index in 1..=count as i32 {
                    let element = stack.push_element(value, index)?;
                    pack_value(stack, out, element, level + 1)?;
                    stack.pop();
                }
            } else {
                head(out, count, 0x80, 0xde);
                stack.for_each(value, |stack, key, value| {
                    pack_value(stack, out, key, level + 1)?;
                    pack_value(stack, out, value, level + 1).map(|()| true)
                })?;
            }
        }
        _ => out.push(0xc0),
    }
    Ok(())
}

fn pack(stack: &mut Stack<'_>) -> mlua::Result<()> {
    if stack.args().len() == 0 {
        return Err(stack.argv("pack")?.bad(0, "MessagePack pack needs input."));
    }
    let mut out = Vec::with_capacity(256);
    for value in stack.args() {
        pack_value(stack, &mut out, value, 0)?;
    }
    stack.push_text(&out).map(drop)
}

struct Cursor<'a> {
    lua: &'a Lua,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn left(&self) -> usize {
        self.bytes.len() - self.at
    }

    fn take(&mut self, length: usize) -> mlua::Result<&'a [u8]> {
        if length > self.left() {
            return Err(raise::text(self.lua, "Missing bytes in input."));
        }
        let taken = &self.bytes[self.at..self.at + length];
        self.at += length;
        Ok(taken)
    }

    fn unsigned(&mut self, size: usize) -> mlua::Result<u64> {
        Ok(self.take(size)?.iter().fold(0, |value, &byte| value << 8 | u64::from(byte)))
    }

    fn signed(&mut self, size: usize) -> mlua::Result<f64> {
        let shift = 64 - 8 * size as u32;
        Ok(((self.unsigned(size)? << shift) as i64 >> shift) as f64)
    }

    fn string(&mut self, stack: &mut Stack<'_>, length: u64) -> mlua::Result<Slot> {
        stack.push_text(self.take(usize::try_from(length).unwrap_or(usize::MAX))?)
    }

    fn value(&mut self, stack: &mut Stack<'_>, depth: usize) -> mlua::Result<Slot> {
        if depth > DEPTH_MAX {
            let what = "stack overflow (in function mp_decode_to_lua_type)";
            return Err(raise::text(self.lua, what));
        }
        let mark = self.take(1)?[0];
        let number = match mark {
            0..=0x7f => f64::from(mark),
            0xe0..=0xff => f64::from(mark as i8),
            0xca => f64::from(f32::from_bits(self.unsigned(4)? as u32)),
            0xcb => f64::from_bits(self.unsigned(8)?),
            0xcc..=0xcf => self.unsigned(1 << (mark - 0xcc))? as f64,
            0xd0..=0xd3 => self.signed(1 << (mark - 0xd0))?,
            0xc0 => return stack.push_nil(),
            0xc2 | 0xc3 => return stack.push_boolean(mark == 0xc3),
            0x80..=0x8f => return self.map(stack, u64::from(mark & 0xf), depth),
            0x90..=0x9f => return self.array(stack, u64::from(mark & 0xf), depth),
            0xa0..=0xbf => return self.string(stack, u64::from(mark & 0x1f)),
            0xc4..=0xc6 | 0xd9..=0xdb => {
                let length = self.unsigned(1 << (mark - if mark < 0xd9 { 0xc4 } else { 0xd9 }))?;
                return self.string(stack, length);
            }
            0xdc | 0xdd => {
                let count = self.unsigned(2 << (mark - 0xdc))?;
                return self.array(stack, count, depth);
            }
            0xde | 0xdf => {
                let count = self.unsigned(2 << (mark - 0xde))?;
                return self.map(stack, count, depth);
            }
            _ => return Err(raise::text(self.lua, "Bad data format in input.")),
        };
        stack.push_number(number)
    }

    fn array(&mut self, stack: &mut Stack<'_>, count: u64, depth: usize) -> mlua::Result<Slot> {
        // Room is not reserved by the announced count: it may be a lie, and `#` of an array with holes would differ.
        let table = stack.push_table(0, 0)?;
        for index in 1..=count {
            self.value(stack, depth + 1)?;
            stack.set_element(table, index as i32)?;
        }
        Ok(table)
    }

    fn map(&mut self, stack: &mut Stack<'_>, count: u64, depth: usize) -> mlua::Result<Slot> {
        let table = stack.push_table(0, 0)?;
        for _ in 0..count {
            self.value(stack, depth + 1)?;
            self.value(stack, depth + 1)?;
            stack.set(table)?;
        }
        Ok(table)
    }
}

fn unpack_from<'l>(
    stack: &mut Stack<'l>,
    name: &'l str,
    limit: i64,
    offset: i64,
) -> mlua::Result<()> {
    let lua = stack.lua;
    let bytes = stack.text_arg(name, 1)?;
    let all = limit == 0 && offset == 0;
    let shown = offset as i32;
    if limit < 0 || offset < 0 {
        let text = format!(
            "Invalid request to unpack with offset of {shown} and limit of {}.",
            bytes.len()
        );
        return Err(raise::text(lua, text));
    }
    if offset as usize > bytes.len() {
        let length = bytes.len();
        let text = format!("Start offset {shown} greater than input length {length}.");
        return Err(raise::text(lua, text));
    }
    let limit = if all { usize::MAX } else { limit as usize };
    let mut cursor = Cursor { lua, bytes: &bytes, at: offset as usize };
    let (mut first, mut count) = (None, 0);
    while cursor.left() > 0 && count < limit {
        if count >= RESULTS_MAX {
            return Err(raise::text(lua, "stack overflow (too many results)"));
        }
        first.get_or_insert(cursor.value(stack, 0)?);
        count += 1;
    }
    if !all {
        let next = stack.push_number(if cursor.left() == 0 { -1.0 } else { cursor.at as f64 })?;
        stack.insert(first.unwrap_or(next));
    }
    Ok(())
}

/// The library.
pub(crate) fn library(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("pack", stack::function(lua, pack)?)?;
    table.raw_set("unpack", stack::function(lua, |stack| unpack_from(stack, "unpack", 0, 0))?)?;
    let one = stack::function(lua, |stack| {
        let offset = stack.argv("unpack_one")?.integer_or(2, 0)?;
        unpack_from(stack, "unpack_one", 1, offset)
    })?;
    table.raw_set("unpack_one", one)?;
    let some = stack::function(lua, |stack| {
        let argv = stack.argv("unpack_limit")?;
        unpack_from(stack, "unpack_limit", argv.integer(2)?, argv.integer_or(3, 0)?)
    })?;
    table.raw_set("unpack_limit", some)?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(table)
}
