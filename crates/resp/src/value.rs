//! Replies as a client sees them.
//!
//! The parser resumes where it stopped, so its time is linear in the length of a reply, however that arrives.

use crate::decode::ProtocolError;

/// One reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `+…`
    Simple(Vec<u8>),
    /// `-…` or `!…`, the code included.
    Error(Vec<u8>),
    /// `:…`
    Int(i64),
    /// `$…` or the text of `=…`
    Bulk(Vec<u8>),
    /// `$-1`, `*-1` or `_`
    Null,
    /// `*…`
    Array(Vec<Value>),
    /// `%…`, in the order sent
    Map(Vec<(Value, Value)>),
    /// `~…`
    Set(Vec<Value>),
    /// `>…`
    Push(Vec<Value>),
    /// `,…`
    Double(f64),
    /// `#t`, `#f`
    Bool(bool),
    /// `(…`, its digits
    BigNumber(Vec<u8>),
}

impl Value {
    /// The bytes of a simple or bulk string.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Simple(bytes) | Value::Bulk(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The text of a simple or bulk string, if it is UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(self.as_bytes()?).ok()
    }

    /// An integer, or a string that holds one.
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Value::Int(value) => Some(*value),
            other => stdx::parse_i64(other.as_bytes()?),
        }
    }

    /// The elements of an array, set or push.
    pub fn as_array(&self) -> Option<&[Value]> {
        match self {
            Value::Array(items) | Value::Set(items) | Value::Push(items) => Some(items),
            _ => None,
        }
    }

    /// The text of a status or an error. Any other value has none.
    pub fn line(&self) -> &[u8] {
        match self {
            Value::Simple(text) | Value::Error(text) => text,
            _ => &[],
        }
    }

    /// True for an error reply whose text begins with `code`.
    pub fn is_error(&self, code: &str) -> bool {
        matches!(self, Value::Error(text) if text.starts_with(code.as_bytes()))
    }
}

/// How deep replies may be nested before the peer is taken for broken.
const DEPTH_MAX: usize = 32;

/// Cuts replies out of the bytes of one link.
#[derive(Default)]
pub struct ReplyParser {
    buffer: Vec<u8>,
    start: usize,
    /// How many bytes of the next reply have been parsed, and how many after those hold no line feed.
    parsed: usize,
    searched: usize,
    /// Its unfinished aggregates, outermost first: the type byte, the number of elements, and those that are complete.
    open: Vec<(u8, u64, Vec<Value>)>,
}

impl ReplyParser {
    /// A parser without any bytes.
    pub fn new() -> ReplyParser {
        ReplyParser::default()
    }

    /// Adds bytes that have arrived.
    pub fn feed(&mut self, bytes: &[u8]) {
        if self.start > 0 {
            self.buffer.drain(..self.start);
            self.start = 0;
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Bytes that have arrived but are not part of a reply handed out yet.
    pub fn pending(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// Takes the bytes that follow the last reply (the link changes its protocol there).
    pub fn take_pending(&mut self) -> Vec<u8> {
        let rest = self.buffer.split_off(self.start);
        *self = ReplyParser::default();
        rest
    }

    /// The next whole reply, if it has arrived. After an error the link is of no more use.
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> Result<Option<Value>, ProtocolError> {
        while let Some(mut value) = self.element()? {
            loop {
                let Some((_, count, items)) = self.open.last_mut() else {
                    self.start += std::mem::take(&mut self.parsed);
                    return Ok(Some(value));
                };
                items.push(value);
                let is_whole = items.len() as u64 == *count;
                let Some((mark, _, items)) = self.open.pop_if(|_| is_whole) else { break };
                value = aggregate(mark, items);
            }
        }
        Ok(None)
    }

    /// The next value without nested ones. The aggregates that start before it are opened.
    fn element(&mut self) -> Result<Option<Value>, ProtocolError> {
        loop {
            let bytes = &self.buffer[self.start + self.parsed..];
            let Some(found) = memchr::memchr(b'\n', &bytes[self.searched..]) else {
                self.searched = bytes.len();
                return Ok(None);
            };
            let (line, body) =
                (&bytes[..self.searched + found], &bytes[self.searched + found + 1..]);
            let Some((token, used)) = token(line.strip_suffix(b"\r").unwrap_or(line), body)? else {
                return Ok(None);
            };
            (self.parsed, self.searched) = (self.parsed + line.len() + 1 + used, 0);
            match token {
                Token::Value(value) => return Ok(Some(value)),
                Token::Open(mark, 0) => return Ok(Some(aggregate(mark, Vec::new()))),
                Token::Open(..) if self.open.len() >= DEPTH_MAX => {
                    return Err(ProtocolError::new("reply nested too deep"));
                }
                // Nothing is reserved by the announced length: it may be a lie.
                Token::Open(mark, count) => self.open.push((mark, count, Vec::new())),
            }
        }
    }
}

enum Token {
    Value(Value),
    /// An aggregate's type byte and number of elements.
    Open(u8, u64),
}

/// Reads a line, and for a string its `body`. Also returns how many bytes of that it has used.
fn token(line: &[u8], body: &[u8]) -> Result<Option<(Token, usize)>, ProtocolError> {
    let mut used = 0;
    let Some((&mark, rest)) = line.split_first() else {
        return Err(ProtocolError::new("empty line where a reply was expected"));
    };
    let length =
        || stdx::parse_i64(rest).ok_or_else(|| ProtocolError::new("invalid length in reply"));
    let value = match mark {
        b'+' => Value::Simple(rest.to_vec()),
        b'-' => Value::Error(rest.to_vec()),
        b':' => Value::Int(length()?),
        b'_' => Value::Null,
        b'#' => Value::Bool(rest == b"t"),
        b'(' => Value::BigNumber(rest.to_vec()),
        b',' => Value::Double(match rest {
            b"nan" | b"-nan" => f64::NAN,
            _ => stdx::parse_f64(rest).ok_or_else(|| ProtocolError::new("invalid double"))?,
        }),
        b'$' | b'=' | b'!' | b'*' | b'~' | b'>' | b'%' | b'|' if length()? < 0 => Value::Null,
        b'$' | b'=' | b'!' => {
            used = length()? as usize + 2;
            let Some(bytes) = body.get(..used).map(|bytes| &bytes[..used - 2]) else {
                return Ok(None);
            };
            match mark {
                b'=' => Value::Bulk(bytes.get(4..).unwrap_or_default().to_vec()),
                b'!' => Value::Error(bytes.to_vec()),
                _ => Value::Bulk(bytes.to_vec()),
            }
        }
        b'*' | b'~' | b'>' => return Ok(Some((Token::Open(mark, length()? as u64), 0))),
        // An attribute includes the reply that follows it.
        b'%' | b'|' => {
            let count = length()? as u64 * 2 + u64::from(mark == b'|');
            return Ok(Some((Token::Open(mark, count), 0)));
        }
        other => return Err(ProtocolError::new(format!("unexpected byte {other} in reply"))),
    };
    Ok(Some((Token::Value(value), used)))
}

fn aggregate(mark: u8, mut items: Vec<Value>) -> Value {
    match mark {
        b'*' => Value::Array(items),
        b'~' => Value::Set(items),
        b'>' => Value::Push(items),
        // No reply that we ask for needs its attributes.
        b'|' => items.pop().unwrap_or(Value::Null),
        _ => {
            let mut items = items.into_iter();
            Value::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_split_gives_the_same_replies() {
        let input = b"+OK\r\n$3\r\na\r\n\r\n*2\r\n:1\r\n*-1\r\n%1\r\n$1\r\nk\r\n,0.5\r\n_\r\n>2\r\n+a\r\n#t\r\n=6\r\ntxt:hi\r\n-ERR x\r\n";
        let parse = |step: usize| {
            let (mut parser, mut out) = (ReplyParser::new(), Vec::new());
            for piece in input.chunks(step) {
                parser.feed(piece);
                while let Some(value) = parser.next().unwrap() {
                    out.push(value);
                }
            }
            assert!(parser.pending().is_empty());
            out
        };
        let whole = parse(input.len());
        assert_eq!(whole.len(), 8);
        assert_eq!(whole[2], Value::Array(vec![Value::Int(1), Value::Null]));
        for step in 1..input.len() {
            assert_eq!(parse(step), whole);
        }
    }

    #[test]
    fn no_byte_of_a_long_reply_is_read_twice() {
        let mut parser = ReplyParser::new();
        for piece in ["|1\r\n+a\r\n*0\r\n", "*2\r\n:1\r\n", "+long", " line"] {
            parser.feed(piece.as_bytes());
            assert_eq!(parser.next(), Ok(None));
            assert_eq!(parser.parsed + parser.searched, parser.pending().len());
        }
        parser.feed(b"\r\n");
        let items = vec![Value::Int(1), Value::Simple(b"long line".to_vec())];
        assert_eq!(parser.next(), Ok(Some(Value::Array(items))));
    }

    #[test]
    fn a_liar_gets_an_error_or_waits() {
        for input in [&b"x\r\n"[..], b"$a\r\n", b"\r\n", b",zz\r\n"] {
            let mut parser = ReplyParser::new();
            parser.feed(input);
            assert!(parser.next().is_err());
        }
        let mut parser = ReplyParser::new();
        parser.feed(b"*9000000000000000000\r\n:1\r\n");
        assert_eq!(parser.next(), Ok(None));
        let mut parser = ReplyParser::new();
        parser.feed(&b"*1\r\n".repeat(100));
        assert!(parser.next().is_err());
    }
}
