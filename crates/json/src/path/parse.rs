//! The syntax of paths.

use super::filter::{Comparison, Term, Test};
use super::{Path, Segment, Segments, Selector};
use crate::{Error, Number, Value};
use std::borrow::Cow;
use std::ops::Range;

/// The longest path.
const BYTES_MAX: usize = 64 << 10;
/// The most filters and parentheses within each other.
const NESTING_MAX: usize = 16;

const COMPARISONS: [(&str, Comparison); 7] = [
    ("==", Comparison::Equal),
    ("!=", Comparison::Unequal),
    ("<=", Comparison::AtMost),
    (">=", Comparison::AtLeast),
    ("=~", Comparison::Matches),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

#[inline]
pub(super) fn path(text: &[u8], is_legacy: bool) -> Result<Path<'_>, Error> {
    if text.len() > BYTES_MAX {
        return Err(Error::LargePath);
    }
    if !text.is_ascii() && std::str::from_utf8(text).is_err() {
        return Err(Error::Encoding);
    }
    let at = usize::from(!is_legacy || text == b".");
    let mut parser = Parser { text, at, nesting: 0, edits: Vec::new() };
    let (mut segments, lacks_dot) = (Segments::new(), is_legacy && !text.starts_with(b"."));
    if lacks_dot {
        segments.push(Segment { descends: false, selector: parser.after_dot()? });
    }
    parser.segments(&mut segments)?;
    if parser.at < text.len() {
        return Err(parser.error("'.', '[' or the end"));
    }
    let plain_text =
        (!parser.edits.is_empty()).then(|| parser.plain_text(lacks_dot)).transpose()?;
    Ok(Path { segments, is_legacy, plain_text })
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    nesting: usize,
    /// The replacements that give [`Path::plain_text`], in order.
    edits: Vec<(Range<usize>, &'static str)>,
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-$+#%/:^`~".contains(&byte)
}

/// Removes the backslash before a quote or another backslash.
fn unescape(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !raw.contains(&b'\\') {
        return Some(raw.into());
    }
    let (mut out, mut bytes) = (Vec::new(), raw.iter().copied());
    while let Some(byte) = bytes.next() {
        out.push(if byte == b'\\' {
            bytes.next().filter(|it| b"\\'\"".contains(it))?
        } else {
            byte
        });
    }
    Some(out.into())
}

impl<'a> Parser<'a> {
    fn error(&self, expected: &'static str) -> Error {
        Error::Path { at: self.at, expected }
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    #[inline]
    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.text[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    #[inline]
    fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = rest.iter().take_while(|byte| belongs(**byte)).count();
        self.at += len;
        &rest[..len]
    }

    fn skip_blanks(&mut self) -> &mut Self {
        self.take_while(|byte| byte.is_ascii_whitespace());
        self
    }

    /// The next byte that is no space.
    fn peek_past_spaces(&self) -> Option<u8> {
        self.text[self.at..].iter().copied().find(|byte| *byte != b' ')
    }

    /// Skips any spaces. The plain text has `plain` in their place.
    #[cold]
    fn replace_spaces(&mut self, plain: &'static str) {
        let start = self.at;
        self.take_while(|byte| byte == b' ');
        self.edits.push((start..self.at, plain));
    }

    /// The dot keeps a legacy path that begins with the name `$` from becoming a JSONPath.
    #[cold]
    fn plain_text(&self, lacks_dot: bool) -> Result<Box<[u8]>, Error> {
        let (mut out, mut at) = (Vec::from_iter(lacks_dot.then_some(b'.')), 0);
        for (range, plain) in &self.edits {
            out.extend_from_slice(&self.text[at..range.start]);
            out.extend_from_slice(plain.as_bytes());
            at = range.end;
        }
        out.extend_from_slice(&self.text[at..]);
        if out.len() > BYTES_MAX { Err(Error::LargePath) } else { Ok(out.into()) }
    }

    fn expect(&mut self, token: &str, expected: &'static str) -> Result<(), Error> {
        if self.skip_blanks().eat(token) { Ok(()) } else { Err(self.error(expected)) }
    }

    #[inline]
    fn segments(&mut self, out: &mut Segments<'a>) -> Result<(), Error> {
        loop {
            if self.peek() == Some(b' ')
                && matches!(self.peek_past_spaces(), None | Some(b'.' | b'['))
            {
                self.replace_spaces("");
            }
            let descends = self.eat("..");
            if !(descends || self.eat(".") || self.peek() == Some(b'[')) {
                return Ok(());
            }
            out.push(Segment { descends, selector: self.after_dot()? });
        }
    }

    #[inline]
    fn after_dot(&mut self) -> Result<Selector<'a>, Error> {
        if self.peek() == Some(b' ') {
            self.replace_spaces("");
        }
        if self.eat("[") {
            let selector = self.skip_blanks().in_brackets()?;
            return self.expect("]", "']'").map(|()| selector);
        }
        if self.eat("*") {
            return Ok(Selector::All);
        }
        match self.take_while(is_in_name) {
            [] => Err(self.error("'*' or a name; write an unusual name as [\"name\"]")),
            name => Ok(Selector::Name(name.into())),
        }
    }

    fn in_brackets(&mut self) -> Result<Selector<'a>, Error> {
        if self.eat("*") {
            return Ok(Selector::All);
        }
        if self.eat("?") {
            return Ok(Selector::Filter(Box::new(self.any()?)));
        }
        if let Some(b'"' | b'\'') = self.peek() {
            let first = Selector::Name(self.string()?);
            return self.union(first, |parser| parser.string().map(Selector::Name));
        }
        let start = self.integer()?;
        if self.skip_blanks().eat(":") {
            return self.slice(start);
        }
        let first = start.ok_or(self.error("a quoted name, an index, a slice, '*' or a filter"))?;
        self.union(Selector::Index(first), |parser| {
            parser.integer()?.map(Selector::Index).ok_or(parser.error("an index"))
        })
    }

    fn union(
        &mut self,
        first: Selector<'a>,
        next: fn(&mut Self) -> Result<Selector<'a>, Error>,
    ) -> Result<Selector<'a>, Error> {
        if self.skip_blanks().peek() != Some(b',') {
            return Ok(first);
        }
        let mut all = vec![first];
        while self.skip_blanks().eat(",") {
            all.push(next(self.skip_blanks())?);
        }
        Ok(Selector::Union(all))
    }

    fn slice(&mut self, start: Option<i64>) -> Result<Selector<'a>, Error> {
        let end = self.skip_blanks().integer()?;
        let step = if self.skip_blanks().eat(":") { self.skip_blanks().integer()? } else { None };
        match step.unwrap_or(1) {
            step @ 1.. => Ok(Selector::Slice { start, end, step: step as usize }),
            _ => Err(self.error("a positive step")),
        }
    }

    fn integer(&mut self) -> Result<Option<i64>, Error> {
        match self.take_while(|byte| byte.is_ascii_digit() || byte == b'-') {
            [] => Ok(None),
            b"-0" => {
                self.edits.push((self.at - 2..self.at, "0"));
                Ok(Some(0))
            }
            digits => stdx::parse_i64(digits)
                .map(Some)
                .ok_or(self.error("an integer of 64 bits without leading zeros")),
        }
    }

    /// What stands between quotes, with its backslashes.
    fn quoted(&mut self) -> Result<&'a [u8], Error> {
        let quote =
            self.peek().filter(|it| b"'\"".contains(it)).ok_or(self.error("a quoted name"))?;
        self.at += 1;
        let start = self.at;
        loop {
            match self.peek().ok_or(self.error("a closing quote"))? {
                byte if byte == quote => break,
                b'\\' => self.at = self.text.len().min(self.at + 2),
                _ => self.at += 1,
            }
        }
        self.at += 1;
        Ok(&self.text[start..self.at - 1])
    }

    fn string(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        let error = self.error("a string in which only quotes and backslashes are escaped");
        unescape(self.quoted()?).ok_or(error)
    }

    /// Alternatives with `||`, which binds less than `&&`.
    fn any(&mut self) -> Result<Test<'a>, Error> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(Error::LargePath);
        }
        let test =
            self.joined("||", Test::Any, |parser| parser.joined("&&", Test::All, Self::single))?;
        self.nesting -= 1;
        Ok(test)
    }

    fn joined(
        &mut self,
        operator: &str,
        join: fn(Vec<Test<'a>>) -> Test<'a>,
        next: fn(&mut Self) -> Result<Test<'a>, Error>,
    ) -> Result<Test<'a>, Error> {
        let mut all = vec![next(self)?];
        while self.skip_blanks().eat(operator) {
            all.push(next(self)?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { join(all) })
    }

    fn single(&mut self) -> Result<Test<'a>, Error> {
        if self.skip_blanks().eat("(") {
            let test = self.any()?;
            return self.expect(")", "')', '&&', '||' or a comparison").map(|()| test);
        }
        let left = self.term(false)?;
        self.skip_blanks();
        let Some((_, comparison)) = COMPARISONS.into_iter().find(|(token, _)| self.eat(token))
        else {
            return Ok(Test::Exists(left));
        };
        let right = self.skip_blanks().term(comparison == Comparison::Matches)?;
        Ok(Test::Compare(left, comparison, right))
    }

    /// A pattern keeps its backslashes.
    fn term(&mut self, is_pattern: bool) -> Result<Term<'a>, Error> {
        let value = match self.peek() {
            Some(start @ (b'@' | b'$')) => {
                self.at += 1;
                let mut segments = Segments::new();
                if self.peek_past_spaces().is_some_and(|byte| byte == b'*' || is_in_name(byte)) {
                    self.replace_spaces(".");
                    segments.push(Segment { descends: false, selector: self.after_dot()? });
                }
                self.segments(&mut segments)?;
                return Ok(Term::Query {
                    is_absolute: start == b'$',
                    segments: segments.into_vec(),
                });
            }
            Some(b'"' | b'\'') if is_pattern => Value::text(&[self.quoted()?]),
            Some(b'"' | b'\'') => Value::text(&[&self.string()?]),
            _ if self.eat("true") => true.into(),
            _ if self.eat("false") => false.into(),
            _ if self.eat("null") => Value::null(),
            _ => self.number()?.into(),
        };
        Ok(Term::Literal(value))
    }

    fn number(&mut self) -> Result<Number, Error> {
        let error = self.error("'@', '$', a number, a string, true, false or null");
        let digits = self.take_while(|byte| byte.is_ascii_digit() || b"-.".contains(&byte));
        let text = String::from_utf8_lossy(digits);
        let float = || text.parse().ok().filter(|it: &f64| it.is_finite()).map(Number::Float);
        let int = text.parse().map(Number::Int).or_else(|_| text.parse().map(Number::Unsigned));
        int.ok().or_else(float).ok_or(error)
    }
}
