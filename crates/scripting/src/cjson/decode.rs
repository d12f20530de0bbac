//! JSON as Lua values.

use super::{ARRAY_MARK, DEPTH_MAX, Options};
use crate::number::strtod;
use crate::raise;
use crate::stack::{Slot, Stack};
use mlua::Lua;
use std::borrow::Cow;

enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Text(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Wrong(&'static str),
}

impl Token<'_> {
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Wrong(what) => what,
        }
    }
}

struct Parser<'a> {
    lua: &'a Lua,
    options: &'a Options,
    bytes: &'a [u8],
    at: usize,
    /// Where the last token began, or where it went wrong.
    index: usize,
    depth: i64,
}

/// Reads a whole document, and pushes its value.
pub(super) fn document(stack: &mut Stack<'_>, options: &Options, bytes: &[u8]) -> mlua::Result<()> {
    let lua = stack.lua;
    if bytes.len() >= 2 && (bytes[0] == 0 || bytes[1] == 0) {
        return Err(raise::text(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut parser = Parser { lua, options, bytes, at: 0, index: 0, depth: 0 };
    let token = parser.next();
    parser.value(stack, token)?;
    match parser.next() {
        Token::End => Ok(()),
        other => Err(parser.expected("the end", &other)),
    }
}

impl<'a> Parser<'a> {
    fn expected(&self, what: &str, found: &Token<'_>) -> mlua::Error {
        let place = self.index + 1;
        let text = format!("Expected {what} but found {} at character {place}", found.name());
        raise::text(self.lua, text)
    }

    /// The byte here; 0 at the end, as a C string has it.
    fn byte(&self, ahead: usize) -> u8 {
        self.bytes.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn wrong(&mut self, what: &'static str) -> Token<'a> {
        self.index = self.at;
        Token::Wrong(what)
    }

    fn one(&mut self, token: Token<'a>) -> Token<'a> {
        self.at += 1;
        token
    }

    fn next(&mut self) -> Token<'a> {
        while matches!(self.byte(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.index = self.at;
        match self.byte(0) {
            b'{' => self.one(Token::ObjectBegin),
            b'}' => self.one(Token::ObjectEnd),
            b'[' => self.one(Token::ArrayBegin),
            b']' => self.one(Token::ArrayEnd),
            b',' => self.one(Token::Comma),
            b':' => self.one(Token::Colon),
            0 => Token::End,
            b'"' => self.text(),
            b'-' | b'0'..=b'9' => {
                if !self.options.decode_invalid && self.is_invalid_number() {
                    return self.wrong("invalid number");
                }
                self.number()
            }
            _ if self.rest().starts_with(b"true") => self.word(4, Token::Boolean(true)),
            _ if self.rest().starts_with(b"false") => self.word(5, Token::Boolean(false)),
            _ if self.rest().starts_with(b"null") => self.word(4, Token::Null),
            b'+' | b'i' | b'I' | b'n' | b'N'
                if self.options.decode_invalid && self.is_invalid_number() =>
            {
                self.number()
            }
            _ => self.wrong("invalid token"),
        }
    }

    fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    fn word(&mut self, length: usize, token: Token<'a>) -> Token<'a> {
        self.at += length;
        token
    }

    /// Hexadecimal, with leading zeros, not finite, or with a plus.
    fn is_invalid_number(&self) -> bool {
        if self.byte(0) == b'+' {
            return true;
        }
        let ahead = usize::from(self.byte(0) == b'-');
        match self.byte(ahead) {
            b'0' => matches!(self.byte(ahead + 1), b'x' | b'X' | b'0'..=b'9'),
            byte if byte <= b'9' => false,
            _ => {
                let word = self.bytes.get(self.at + ahead..).unwrap_or_default();
                word.len() >= 3
                    && (word[..3].eq_ignore_ascii_case(b"inf")
                        || word[..3].eq_ignore_ascii_case(b"nan"))
            }
        }
    }

    fn number(&mut self) -> Token<'a> {
        match strtod(self.rest()) {
            Some((number, used)) => {
                self.at += used;
                Token::Number(number)
            }
            None => self.wrong("invalid number"),
        }
    }

    fn text(&mut self) -> Token<'a> {
        self.at += 1;
        let rest = self.rest();
        if let Some(end) = memchr::memchr3(b'"', b'\\', 0, rest).filter(|end| rest[*end] == b'"') {
            return self.word(end + 1, Token::Text(Cow::Borrowed(&rest[..end])));
        }
        let mut out = Vec::new();
        loop {
            match self.byte(0) {
                b'"' => break,
                0 => return self.wrong("unexpected end of string"),
                b'\\' => {
                    let plain = match self.byte(1) {
                        same @ (b'"' | b'\\' | b'/') => same,
                        b'b' => 8,
                        b't' => 9,
                        b'n' => 10,
                        b'f' => 12,
                        b'r' => 13,
                        b'u' => match self.unicode(&mut out) {
                            Some(used) => {
                                self.at += used;
                                continue;
                            }
                            None => return self.wrong("invalid unicode escape code"),
                        },
                        _ => return self.wrong("invalid escape code"),
                    };
                    out.push(plain);
                    self.at += 2;
                }
                _ => {
                    let rest = self.rest();
                    let plain = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
                    out.extend_from_slice(&rest[..plain]);
                    self.at += plain;
                }
            }
        }
        self.at += 1;
        Token::Text(Cow::Owned(out))
    }

    fn hex4(&self, ahead: usize) -> Option<u32> {
        let digits = self.bytes.get(self.at + ahead..self.at + ahead + 4)?;
        digits.iter().try_fold(0, |value, &digit| Some(value * 16 + (digit as char).to_digit(16)?))
    }

    /// `\uXXXX`, or two of them that are a pair. Returns how many bytes it was.
    fn unicode(&self, out: &mut Vec<u8>) -> Option<usize> {
        let mut code = self.hex4(2)?;
        let mut used = 6;
        if code & 0xF800 == 0xD800 {
            // The first half of a pair must be followed by the second.
            if code & 0x400 != 0 || self.byte(6) != b'\\' || self.byte(7) != b'u' {
                return None;
            }
            let low = self.hex4(8)?;
            if low & 0xFC00 != 0xDC00 {
                return None;
            }
            code = ((code & 0x3FF) << 10 | low & 0x3FF) + 0x10000;
            used = 12;
        }
        let mut buffer = [0; 4];
        out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut buffer).as_bytes());
        Some(used)
    }

    fn descend(&mut self) -> mlua::Result<()> {
        self.depth += 1;
        if self.depth <= self.options.decode_max_depth.min(DEPTH_MAX) {
            return Ok(());
        }
        let text = format!(
            "Found too many nested data structures ({}) at character {}",
            self.depth, self.at
        );
        Err(raise::text(self.lua, text))
    }

    fn value(&mut self, stack: &mut Stack<'_>, token: Token<'a>) -> mlua::Result<Slot> {
        match token {
            Token::Text(text) => stack.push_text(&text),
            Token::Number(number) => stack.push_number(number),
            Token::Boolean(value) => stack.push_boolean(value),
            Token::Null => stack.push_null(),
            Token::ObjectBegin => self.object(stack),
            Token::ArrayBegin => self.array(stack),
            other => Err(self.expected("value", &other)),
        }
    }

    fn object(&mut self, stack: &mut Stack<'_>) -> mlua::Result<Slot> {
        self.descend()?;
        let table = stack.push_table(0, 0)?;
        let mut token = self.next();
        if matches!(token, Token::ObjectEnd) {
            self.depth -= 1;
            return Ok(table);
        }
        loop {
            let Token::Text(key) = token else {
                return Err(self.expected("object key string", &token));
            };
            stack.push_text(&key)?;
            match self.next() {
                Token::Colon => {}
                other => return Err(self.expected("colon", &other)),
            }
            let inner = self.next();
            self.value(stack, inner)?;
            stack.set(table)?;
            match self.next() {
                Token::ObjectEnd => break,
                Token::Comma => token = self.next(),
                other => return Err(self.expected("comma or object end", &other)),
            }
        }
        self.depth -= 1;
        Ok(table)
    }

    // Not inlined, to keep the frames of the recursion small.
    #[inline(never)]
    fn new_array(&self, stack: &mut Stack<'_>) -> mlua::Result<Slot> {
        let table = stack.push_table(0, 0)?;
        if self.options.marks_arrays {
            // Each has its own, so that a script which changes one affects no other.
            let metatable = stack.push_table(0, 1)?;
            stack.push_text(ARRAY_MARK.as_bytes())?;
            stack.push_boolean(true)?;
            stack.set(metatable)?;
            stack.set_metatable(table);
        }
        Ok(table)
    }

    fn array(&mut self, stack: &mut Stack<'_>) -> mlua::Result<Slot> {
        self.descend()?;
        let table = self.new_array(stack)?;
        let mut token = self.next();
        if matches!(token, Token::ArrayEnd) {
            self.depth -= 1;
            return Ok(table);
        }
        for index in 1.. {
            self.value(stack, token)?;
            stack.set_element(table, index)?;
            match self.next() {
                Token::ArrayEnd => break,
                Token::Comma => token = self.next(),
                other => return Err(self.expected("comma or array end", &other)),
            }
        }
        self.depth -= 1;
        Ok(table)
    }
}
