//! Replies of commands as Lua values, and what a script returns as a reply.
//! Source: redis 7.0 `script_lua.c:redisProtocolToLuaType*`, `luaReplyToRedisReply`.

use crate::args::to_integer;
use crate::engine::Failure;
use crate::memory::MEMORY_MAX;
use crate::stack::{Item, Slot, Stack};
use crate::{current, raise};
use mlua::Result;
use resp::Reply;

/// Nesting beyond this is refused.
const DEPTH_MAX: usize = 1000;

/// Pushes one reply as a value; an error reply is `Err` with its text.
pub(crate) fn to_lua(
    stack: &mut Stack<'_>,
    bytes: &[u8],
) -> Result<std::result::Result<(), Vec<u8>>> {
    if let [b'-', text @ ..] = bytes {
        let end = text.iter().position(|&b| b == b'\r').unwrap_or(text.len());
        return Ok(Err(text[..end].to_vec()));
    }
    Cursor { bytes, at: 0 }.value(stack).map(Ok)
}

/// Pushes a table with one field, whose value `push` pushes.
fn push_wrapped<'l, T>(
    stack: &mut Stack<'l>,
    name: &str,
    push: impl FnOnce(&mut Stack<'l>) -> Result<T>,
) -> Result<()> {
    let table = stack.push_table(0, 1)?;
    stack.push_text(name.as_bytes())?;
    push(stack)?;
    stack.set(table)
}

/// Pushes what [`raise::error_table`] makes.
pub(crate) fn push_error(stack: &mut Stack<'_>, text: &[u8], counted: bool) -> Result<()> {
    let table = stack.push_table(0, 2)?;
    stack.push_text(b"err")?;
    stack.push_text(text)?;
    stack.set(table)?;
    if counted {
        stack.push_text(b"ignore_error_stats_update")?;
        stack.push_boolean(true)?;
        stack.set(table)?;
    }
    Ok(())
}

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn line(&mut self) -> &'a [u8] {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let end = rest.iter().position(|&byte| byte == b'\n').unwrap_or(rest.len());
        self.at += (end + 1).min(rest.len());
        let line = &rest[..end];
        line.strip_suffix(b"\r").unwrap_or(line)
    }

    fn bulk(&mut self, length: i64) -> Option<&'a [u8]> {
        let length = usize::try_from(length).ok()?;
        let bytes = self.bytes.get(self.at..self.at.checked_add(length)?)?;
        self.at += length + 2;
        Some(bytes)
    }

    /// Pushes a table of `count` keys, each with the value that follows it or with true.
    fn entries(&mut self, stack: &mut Stack<'_>, count: i64, has_values: bool) -> Result<()> {
        let table = stack.push_table(0, 0)?;
        (0..count).try_for_each(|_| {
            self.value(stack)?;
            if has_values {
                self.value(stack)?;
            } else {
                stack.push_boolean(true)?;
            }
            stack.set(table)
        })
    }

    /// Replies are our own: they are whole, and nested as deep as commands nest them.
    fn value(&mut self, stack: &mut Stack<'_>) -> Result<()> {
        let (mark, rest) = self.line().split_first().unwrap_or((&b'_', &[]));
        let number = || stdx::parse_i64(rest).unwrap_or(0);
        match mark {
            b':' => stack.push_number(number() as f64).map(drop),
            b'+' => push_wrapped(stack, "ok", |stack| stack.push_text(rest)),
            b'-' => push_error(stack, rest, true),
            b'$' => match self.bulk(number()) {
                Some(bytes) => stack.push_text(bytes).map(drop),
                None => stack.push_boolean(false).map(drop),
            },
            b'#' => stack.push_boolean(rest == b"t").map(drop),
            b',' => {
                let value = crate::number::strtod(rest).map_or(0.0, |(value, _)| value);
                push_wrapped(stack, "double", |stack| stack.push_number(value))
            }
            b'(' => push_wrapped(stack, "big_number", |stack| stack.push_text(rest)),
            b'=' => push_wrapped(stack, "verbatim_string", |stack| {
                let (bytes, table) =
                    (self.bulk(number()).unwrap_or_default(), stack.push_table(0, 0)?);
                let fields = [(b"string", bytes.get(4..)), (b"format", bytes.get(..3))];
                fields.into_iter().try_for_each(|(name, text)| {
                    stack.push_text(name)?;
                    stack.push_text(text.unwrap_or_default())?;
                    stack.set(table)
                })
            }),
            b'*' | b'>' => match i32::try_from(number()) {
                Ok(count @ 0..) => {
                    let table = stack.push_table(count, 0)?;
                    (1..=count).try_for_each(|index| {
                        self.value(stack)?;
                        stack.set_element(table, index)
                    })
                }
                _ => stack.push_boolean(false).map(drop),
            },
            b'~' => push_wrapped(stack, "set", |stack| self.entries(stack, number(), false)),
            b'%' => push_wrapped(stack, "map", |stack| self.entries(stack, number(), true)),
            b'|' => {
                // An attribute says something about the reply behind it; scripts do not see it.
                self.entries(stack, number(), true)?;
                stack.pop();
                self.value(stack)
            }
            _ => stack.push_nil().map(drop),
        }
    }
}

/// Writes what a script returned. `script_resp3` says whether the script asked for RESP3: then
/// booleans are written as such. An error table as the whole result is a failure.
pub(crate) fn to_reply(
    stack: &mut Stack<'_>,
    value: Slot,
    script_resp3: bool,
    reply: &mut Reply,
) -> Result<std::result::Result<(), Failure>> {
    if matches!(stack.get(value), Item::Table) && stack.may_have_fields(value) {
        // The names that it is asked for are all the strings that are made.
        stack.ignore_limit()?;
        let err = stack.push_field(value, "err")?;
        let mark = stack.push_field(value, "ignore_error_stats_update")?;
        if let Item::Text(text) = stack.get(err) {
            let (text, counted) = (up_to_nul(text).to_vec(), stack.get(mark).is_true());
            return Ok(Err(Failure { text, counted }));
        }
    }
    Writer { reply, script_resp3, depth: 0 }.value(stack, value).map(Ok)
}

struct Writer<'r> {
    reply: &'r mut Reply,
    script_resp3: bool,
    depth: usize,
}

impl Writer<'_> {
    fn value(&mut self, stack: &mut Stack<'_>, value: Slot) -> Result<()> {
        if self.depth > 0 {
            // Tables may hold the same value many times, and themselves.
            current::step()?;
            if self.reply.bytes().len() > MEMORY_MAX || self.reply.check().is_err() {
                return Err(raise::bare("the result is too large"));
            }
        }
        match stack.get(value) {
            Item::Text(text) => self.reply.bulk(text),
            Item::Boolean(value) if self.script_resp3 => self.reply.boolean(value),
            Item::Boolean(true) => self.reply.integer(1),
            Item::Number(number) => self.reply.integer(to_integer(number)),
            Item::Table if self.depth >= DEPTH_MAX => {
                self.reply.error("ERR reached lua stack limit")
            }
            Item::Table => {
                let before = stack.top();
                self.depth += 1;
                if !(stack.may_have_fields(value) && self.typed(stack, value)?) {
                    self.array(stack, value)?;
                }
                self.depth -= 1;
                stack.pop_to(before);
            }
            _ => self.reply.null(),
        }
        Ok(())
    }

    fn array(&mut self, stack: &mut Stack<'_>, table: Slot) -> Result<()> {
        let (mark, mut count) = (self.reply.mark(), 0);
        loop {
            let element = stack.push_element(table, count + 1)?;
            if matches!(stack.get(element), Item::Nil) {
                self.reply.array_at(mark, count as usize);
                return Ok(());
            }
            self.value(stack, element)?;
            stack.pop();
            count += 1;
        }
    }

    /// Writes a table that has a field which names a type of reply. False if it has none.
    fn typed(&mut self, stack: &mut Stack<'_>, table: Slot) -> Result<bool> {
        stack.ignore_limit()?;
        for name in ["err", "ok", "double", "map", "set", "big_number", "verbatim_string"] {
            let field = stack.push_field(table, name)?;
            match (name, stack.get(field)) {
                ("err", Item::Text(text)) => self.reply.error_bytes(up_to_nul(text)),
                ("ok", Item::Text(text)) => simple(text, self.reply),
                ("double", Item::Number(number)) => self.reply.double(number),
                ("map" | "set", Item::Table) => self.entries(stack, field, name == "map")?,
                ("big_number", Item::Text(digits)) => {
                    self.reply
                        .big_number(&String::from_utf8_lossy(digits).replace(['\r', '\n'], " "));
                }
                ("verbatim_string", Item::Table) => return self.verbatim(stack, field),
                _ => {
                    stack.pop();
                    continue;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn entries(&mut self, stack: &mut Stack<'_>, table: Slot, has_values: bool) -> Result<()> {
        let (mark, mut count) = (self.reply.mark(), 0);
        stack.for_each(table, |stack, key, value| {
            count += 1;
            self.value(stack, key)?;
            if has_values {
                self.value(stack, value)?;
            }
            Ok(true)
        })?;
        if has_values {
            self.reply.map_at(mark, count)
        } else {
            self.reply.set_at(mark, count)
        }
        Ok(())
    }

    fn verbatim(&mut self, stack: &mut Stack<'_>, table: Slot) -> Result<bool> {
        let (text, format) =
            (stack.push_field(table, "string")?, stack.push_field(table, "format")?);
        let (Item::Text(text), Item::Text(format)) = (stack.get(text), stack.get(format)) else {
            return Ok(false);
        };
        let mut shown = String::from_utf8_lossy(format).into_owned();
        shown.retain(|c| c.is_ascii() && !c.is_ascii_control());
        shown.push_str("   ");
        shown.truncate(3);
        self.reply.verbatim(&shown, text);
        Ok(true)
    }
}

/// Status and error texts end at a NUL: Redis reads them as C strings.
pub(crate) fn up_to_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

fn simple(text: &[u8], reply: &mut Reply) {
    let text = up_to_nul(text);
    let buffer = reply.buffer_mut();
    buffer.push(b'+');
    buffer.extend(text.iter().map(|&b| if matches!(b, b'\r' | b'\n') { b' ' } else { b }));
    buffer.extend_from_slice(b"\r\n");
}
