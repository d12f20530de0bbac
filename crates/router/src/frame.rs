//! Finds the boundaries of RESP replies without decoding them, so that they are relayed byte for byte.
//!
//! A *frame* is one whole value with everything nested in it. [`resp::ReplyParser`] does not fit here: it allocates each value.

/// The peer does not speak RESP.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

/// The first line of a value.
pub struct Header {
    /// The length of the line.
    pub len: usize,
    /// How many bytes of a string follow, with their CRLF.
    pub payload: usize,
    /// How many nested values follow.
    pub children: u64,
}

/// The header at the start of `bytes`, if it is complete.
#[inline]
pub fn header(bytes: &[u8]) -> Result<Option<Header>, Malformed> {
    // Most lengths have one or two digits.
    let short = match *bytes {
        [mark, one @ b'0'..=b'9', b'\r', b'\n', ..] => Some((mark, 4, one - b'0')),
        [mark, ten @ b'1'..=b'9', one @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Some((mark, 5, (ten - b'0') * 10 + (one - b'0')))
        }
        _ => None,
    };
    match short {
        Some((b'$', len, count)) => {
            Ok(Some(Header { len, payload: usize::from(count) + 2, children: 0 }))
        }
        Some((b'*' | b'>', len, count)) => {
            Ok(Some(Header { len, payload: 0, children: count.into() }))
        }
        _ => any_header(bytes),
    }
}

fn any_header(bytes: &[u8]) -> Result<Option<Header>, Malformed> {
    // Most lines are too short for a vectorized search to pay off.
    let near = bytes.iter().take(8).position(|&byte| byte == b'\n');
    let Some(end) = near.or_else(|| memchr::memchr(b'\n', bytes)) else { return Ok(None) };
    let [mark, text @ .., b'\r'] = &bytes[..end] else { return Err(Malformed) };
    let count = || stdx::parse_u64(text).filter(|count| *count < 1 << 40).ok_or(Malformed);
    let (payload, children) = match mark {
        b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(' => (0, 0),
        b'$' | b'*' if text == b"-1" => (0, 0),
        b'$' | b'=' | b'!' => (count()? + 2, 0),
        b'*' | b'~' | b'>' => (0, count()?),
        b'%' => (0, count()? * 2),
        // An attribute belongs to the value that follows it.
        b'|' => (0, count()? * 2 + 1),
        _ => return Err(Malformed),
    };
    Ok(Some(Header { len: end + 1, payload: payload as usize, children }))
}

/// Scans frames that arrive in pieces.
#[derive(Default)]
pub struct Framer {
    values_left: u64,
    payload_left: usize,
    /// The length of an unfinished line that has been searched for its end already.
    searched: usize,
}

impl Framer {
    /// Whether the frame lacks only so many bytes of a string, with its line end.
    pub fn lacks_only(&self, bytes: usize) -> bool {
        (self.values_left, self.payload_left) == (0, bytes)
    }

    /// Returns how many of these bytes it has scanned, and whether they end a frame. The next call starts after them.
    #[inline]
    pub fn scan(&mut self, bytes: &[u8]) -> Result<(usize, bool), Malformed> {
        if self.values_left == 0 && self.payload_left == 0 {
            self.values_left = 1;
        }
        let mut at = 0;
        loop {
            let skipped = self.payload_left.min(bytes.len() - at);
            self.payload_left -= skipped;
            at += skipped;
            if self.payload_left > 0 || self.values_left == 0 {
                return Ok((at, self.payload_left == 0));
            }
            let (rest, searched) = (&bytes[at..], std::mem::take(&mut self.searched));
            let has_no_end = searched > 0 && memchr::memchr(b'\n', &rest[searched..]).is_none();
            let Some(header) = (if has_no_end { None } else { header(rest)? }) else {
                self.searched = rest.len();
                return Ok((at, false));
            };
            at += header.len;
            self.payload_left = header.payload;
            self.values_left = (self.values_left - 1).saturating_add(header.children);
        }
    }
}

/// The whole frames at the start of `bytes`.
pub fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || match Framer::default().scan(bytes) {
        Ok((len, true)) => bytes.split_off(..len),
        _ => None,
    })
}

/// The elements of an aggregate. A map yields keys and values in turn.
pub fn elements(frame: &[u8]) -> impl Iterator<Item = &[u8]> {
    frames(match header(frame) {
        Ok(Some(header)) if header.children > 0 => &frame[header.len..],
        _ => &[],
    })
}

/// The contents of a bulk or verbatim string.
pub fn string(frame: &[u8]) -> Option<&[u8]> {
    let header = header(frame).ok()??;
    frame[header.len..].get(..header.payload.checked_sub(2)?)
}

pub fn integer(frame: &[u8]) -> Option<i64> {
    stdx::parse_i64(frame.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

/// The text of an error reply.
pub fn error(frame: &[u8]) -> Option<&[u8]> {
    frame.strip_prefix(b"-")?.strip_suffix(b"\r\n")
}

pub fn is_error(frame: &[u8]) -> bool {
    frame.first() == Some(&b'-')
}

pub fn is_null(frame: &[u8]) -> bool {
    matches!(frame, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n")
}

/// The value of a field in a map or a flat array of pairs.
pub fn field<'a>(frame: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut items = elements(frame);
    std::iter::from_fn(|| items.next().zip(items.next()))
        .find_map(|(key, value)| (string(key)? == name.as_bytes()).then_some(value))
}

/// Appends a frame, replacing each bulk string for which `map` returns another.
pub fn map_strings(mut rest: &[u8], out: &mut Vec<u8>, map: impl Fn(&[u8]) -> Option<&[u8]>) {
    while let Ok(Some(header)) = header(rest)
        && let Some(token) = rest.split_off(..header.len + header.payload)
    {
        match string(token).filter(|_| token[0] == b'$').and_then(&map) {
            Some(text) => resp::push_bulk(out, text),
            None => out.extend_from_slice(token),
        }
    }
}

pub const OK: &[u8] = b"+OK\r\n";
pub const QUEUED: &[u8] = b"+QUEUED\r\n";

/// Encodes a reply.
pub fn reply(protocol: resp::Protocol, write: impl FnOnce(&mut resp::Reply)) -> Vec<u8> {
    let mut reply = resp::Reply::new(protocol);
    write(&mut reply);
    reply.into_bytes()
}

pub fn error_reply(text: impl AsRef<[u8]>) -> Vec<u8> {
    reply(resp::Protocol::Resp2, |reply| reply.error_bytes(text.as_ref()))
}

/// Encodes a command.
pub fn command<T: AsRef<[u8]>>(words: impl IntoIterator<Item = T>) -> Vec<u8> {
    let words = Vec::from_iter(words);
    let mut bytes = Vec::with_capacity(words.iter().map(|word| word.as_ref().len() + 16).sum());
    resp::encode_command(&mut bytes, &words);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_headers_read_as_all_others() {
        let parts = |it: Header| (it.len, it.payload, it.children);
        for mark in "$*>~%=:+\n".chars() {
            for count in (-1..120).map(|it| it.to_string()).chain(["00".into(), "07".into()]) {
                let line = format!("{mark}{count}\r\nx").into_bytes();
                let [short, any] = [header, any_header].map(|it| it(&line).map(|it| it.map(parts)));
                assert_eq!(short, any, "{mark}{count}");
            }
        }
    }

    #[test]
    fn a_frame_ends_at_the_same_byte_however_it_arrives() {
        for frame in [
            "+OK\r\n",
            "$-1\r\n",
            "$0\r\n\r\n",
            "$4\r\n\r\n\r\n\r\n",
            "*0\r\n",
            "*3\r\n*-1\r\n%1\r\n,1.5\r\n~1\r\n#t\r\n=5\r\ntxt:a\r\n",
            "|1\r\n+ttl\r\n:3\r\n$1\r\nv\r\n",
        ] {
            let bytes = format!("{frame}+next\r\n").into_bytes();
            for cut in 0..frame.len() {
                let mut framer = Framer::default();
                let (first, is_whole) = framer.scan(&bytes[..cut]).unwrap();
                assert!(!is_whole, "{frame:?} at {cut}");
                assert_eq!(framer.scan(&bytes[first..]), Ok((frame.len() - first, true)));
            }
        }
    }

    #[test]
    fn a_long_line_is_not_searched_again() {
        let mut framer = Framer::default();
        assert_eq!(framer.scan(b"+abc"), Ok((0, false)));
        // A second search of the first bytes would find this line feed.
        assert_eq!(framer.scan(b"+a\r\ndef"), Ok((0, false)));
        assert_eq!(framer.scan(b"+abcdef\r\n"), Ok((9, true)));
    }

    #[test]
    fn other_protocols_are_malformed() {
        for text in ["HTTP/1.1 400\r\n", "\r\n", "+OK\n", "$-2\r\n", "*99999999999999999\r\n"] {
            assert_eq!(Framer::default().scan(text.as_bytes()), Err(Malformed), "{text:?}");
        }
    }
}
