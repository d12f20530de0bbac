//! Byte order marks, UTF-16 and line endings.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use crate::words::quote_end;

/// A line has a zero byte, which could hide the rest of the file. The error holds none of the file's contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError {
    line: usize,
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cause = "contains a zero byte, as UTF-16 without a byte order mark does";
        write!(f, "line {} {cause}; save the whole file as UTF-8", self.line)
    }
}

impl std::error::Error for DecodeError {}

/// Honours a byte order mark, and drops it. Without one, the bytes pass unchanged.
fn as_utf8(input: impl Read) -> impl Read {
    encoding_rs_io::DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

fn refuse_zeros(text: &[u8]) -> Result<(), DecodeError> {
    let at = text.split(|&byte| byte == b'\n').position(|line| line.contains(&0));
    at.map_or(Ok(()), |at| Err(DecodeError { line: at + 1 }))
}

/// Returns a file's text as UTF-8, with LF line endings.
///
/// # Errors
/// The text has a zero byte.
pub fn decode(bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut text = Vec::new();
    as_utf8(bytes).read_to_end(&mut text).expect("reading from memory cannot fail");
    refuse_zeros(&text)?;
    Ok(lines(&text).join(&b'\n'))
}

/// Decodes a stream of commands. Only its first line is checked, so binary RESP is safe. Text with CR line endings is all one such line.
pub fn decode_stream(input: impl Read) -> io::Result<impl BufRead> {
    let (mut input, mut head) = (BufReader::new(as_utf8(input)), Vec::new());
    while input.read_until(b'\n', &mut head)? > 0 && head.trim_ascii().is_empty() {}
    refuse_zeros(&head).map_err(io::Error::other)?;
    if !head.ends_with(b"\n") {
        head = lines(&head).join(&b'\n');
    }
    Ok(Cursor::new(head).chain(input))
}

/// Splits text at LF, CRLF and CR. As with `split`, text that ends in a line ending yields a last, empty line.
///
/// A CR stays in its line where a variable from a CRLF `.env` file puts it: inside quotes, or
/// before a space in a line that ends in LF.
pub fn lines(text: &[u8]) -> Vec<&[u8]> {
    let mut lines = Vec::new();
    let mut chunks = text.split(|&byte| byte == b'\n').peekable();
    while let Some(mut rest) = chunks.next() {
        let ends_in_lf = chunks.peek().is_some();
        while ends_in_lf && let Some(shorter) = rest.strip_suffix(b"\r") {
            rest = shorter;
        }
        while let Some(end) = cr_line_end(rest, ends_in_lf) {
            lines.push(&rest[..end]);
            rest = &rest[end + 1..];
        }
        lines.push(rest);
    }
    lines
}

fn cr_line_end(text: &[u8], ends_in_lf: bool) -> Option<usize> {
    let (mut at, mut in_comment) = (0, false);
    loop {
        let starts_word = at == 0 || text[at - 1].is_ascii_whitespace();
        match *text.get(at)? {
            b'\r' if in_comment || !ends_in_lf || text.get(at + 1) != Some(&b' ') => {
                return Some(at);
            }
            b'#' if starts_word => in_comment = true,
            b'"' | b'\'' if starts_word && !in_comment => at = quote_end(text, at).unwrap_or(at),
            _ => {}
        }
        at += 1;
    }
}
