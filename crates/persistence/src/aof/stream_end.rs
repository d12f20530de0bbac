//! What a base tells of the replication stream before it: the stream's end, and [`Note`]s about that.
//!
//! A base in RDB format has each in an auxiliary field. A base of commands spreads the end over lines of the form
//! `#STREAM:<base64>`. Those and the notes precede the base's only checksum, where Redis and older releases skip any annotation.

use super::history::{ID_LEN, parse_place};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

const PREFIX: &str = "#STREAM:";
/// Bytes in one line. Redis reads an annotation of at most 1,023 characters.
const LINE_BYTES: usize = 750;

/// The lines for a value that is given in parts.
pub fn lines<'a>(parts: &'a [&'a [u8]]) -> impl Iterator<Item = String> + 'a {
    let pieces = parts.iter().flat_map(|part| part.chunks(LINE_BYTES));
    pieces.map(|piece| format!("{PREFIX}{}\r\n", STANDARD.encode(piece)))
}

/// The part of the value in a whole line, its end included.
pub fn parse(line: &[u8]) -> Option<Vec<u8>> {
    STANDARD.decode(line.strip_prefix(PREFIX.as_bytes())?.strip_suffix(b"\r\n")?).ok()
}

/// What a backup needs to know beside the stream's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// `#EARLIER:<id> <offset>`: up to this offset, the stream is that of the history with this ID. The oldest comes first.
    Earlier([u8; ID_LEN], u64),
    /// `#ARCHIVED:<offset>`: the archive has the stream up to this offset.
    Archived(u64),
}

impl Note {
    /// The line, with its end.
    pub fn line(&self) -> Vec<u8> {
        match self {
            Note::Earlier(id, end) => {
                [b"#EARLIER:", &id[..], format!(" {end}\r\n").as_bytes()].concat()
            }
            Note::Archived(offset) => format!("#ARCHIVED:{offset}\r\n").into_bytes(),
        }
    }

    /// Reads a whole line, its end included.
    pub fn parse(line: &[u8]) -> Option<Note> {
        let text = line.strip_suffix(b"\r\n")?;
        match text.strip_prefix(b"#EARLIER:") {
            Some(place) => parse_place(place).map(|(id, end)| Note::Earlier(id, end)),
            None => stdx::parse_u64(text.strip_prefix(b"#ARCHIVED:")?).map(Note::Archived),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_come_back_from_their_lines() {
        for note in [Note::Earlier([b'a'; ID_LEN], 17), Note::Archived(0)] {
            let line = note.line();
            assert_eq!(Note::parse(&line), Some(note));
            assert_eq!(Note::parse(&line[..line.len() - 1]), None);
        }
        assert_eq!([&b"#EARLIER:a 1\r\n"[..], b"#ARCHIVED:-1\r\n"].map(Note::parse), [None, None]);
    }

    #[test]
    fn any_bytes_come_back_from_lines_that_redis_can_read() {
        let long = Vec::from_iter((0..=255u8).cycle().take(5000));
        let parts: [&[u8]; 3] = [b"\0#REPL:x\r\n", b"", &long];
        let lines = Vec::from_iter(lines(&parts));
        assert!(lines.iter().all(|line| line.len() < 1024));
        let value = Vec::from_iter(lines.iter().flat_map(|line| parse(line.as_bytes()).unwrap()));
        assert_eq!(value, parts.concat());
        assert_eq!(
            [&b"#STREAM:A\r\n"[..], b"#STREAM:AAAA", b"#TS:1\r\n"].map(parse),
            [None, None, None]
        );
    }
}
