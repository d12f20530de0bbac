//! The end of the replication stream in a base of commands, which has no auxiliary field to hold it.
//!
//! The field's value is spread over lines of the form `#STREAM:<base64>`. They precede the base's only checksum, where Redis
//! and older releases skip any annotation.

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

#[cfg(test)]
mod tests {
    use super::*;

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
