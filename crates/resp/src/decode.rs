//! Cuts requests out of a read buffer.
//!
//! Arguments are ranges of the buffer; nothing is copied. A request that has not arrived whole
//! keeps the progress made so far, so that a large request that comes in many pieces is scanned
//! once, and its buffer reaches the announced size in few steps ([`Decoder::make_room`]).
//!
//! Checked against redis-server 7.0.15.

use crate::args::Args;
use crate::inline::split_args;

/// What a connection may send; depends on who it is.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Largest bulk string, `proto-max-bulk-len` (unlimited on the link from the master).
    pub bulk_max: u64,
    /// False before authentication: at most 10 arguments of 16 KiB.
    pub authenticated: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { bulk_max: 512 << 20, authenticated: true }
    }
}

/// A request that breaks the protocol: the connection gets [`ProtocolError::text`] and is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtocolError(String);

impl ProtocolError {
    /// With these words behind `Protocol error: `.
    pub fn new(what: impl Into<String>) -> ProtocolError {
        ProtocolError(what.into())
    }

    /// The words after `Protocol error: `, as Redis prints them.
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Protocol error: {}", self.0)
    }
}

impl std::error::Error for ProtocolError {}

/// What the decoder found at the front of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// A whole request; its arguments are [`Decoder::args`]. The next call starts `consumed` bytes on.
    Request {
        /// Bytes that the request took.
        consumed: usize,
    },
    /// Nothing to run (an empty line, `*0`), but `consumed` bytes are done with.
    Nothing {
        /// Bytes to drop.
        consumed: usize,
    },
    /// More bytes are needed.
    Incomplete,
}

/// Longest line that holds an inline request or a length (Redis's `PROTO_INLINE_MAX_SIZE`).
const LINE_MAX: usize = 64 * 1024;

/// Bytes after which no request of a batch begins.
const BATCH_BYTES: usize = 64 * 1024;

/// A buffer grows by this factor towards an announced size. Redis takes all of it at once (7.0
/// `networking.c:processMultibulkBuffer`): there twenty bytes can cost 512 MB.
const GROWTH: usize = 16;

/// Room for so many arguments stays for the next request.
const RANGES_KEPT: usize = 4096;

/// Forgets what a request had; one with very many arguments leaves no room behind.
#[inline]
fn clear_ranges(ranges: &mut Vec<(u32, u32)>) {
    ranges.clear();
    if ranges.capacity() > RANGES_KEPT {
        *ranges = Vec::new();
    }
}

/// Requests that were cut ahead of being run, so that what they need can be fetched meanwhile.
#[derive(Default)]
pub struct Batch {
    ranges: Vec<(u32, u32)>,
    requests: Vec<Ahead>,
    /// The bytes of inline requests, unquoted.
    inline: Vec<u8>,
}

/// One request of a batch.
struct Ahead {
    /// End of its arguments in [`Batch::ranges`].
    ranges_end: usize,
    /// Its end in the buffer.
    end: usize,
    /// What was added to its ranges.
    shift: u32,
    form: Form,
}

/// How a request was written.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Form {
    /// As [`encode_command`](crate::encode_command) does it.
    Exact,
    /// With other bytes where those of a line's end are skipped. (Numbers are taken in one spelling only.)
    #[default]
    Loose,
    /// As words on a line.
    Inline,
}

impl Batch {
    /// How many requests there are.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// True without any.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The arguments of a request out of the buffer that the batch was cut from. They may be none:
    /// an empty line, which asks for nothing.
    #[inline]
    pub fn args<'a>(&'a self, index: usize, buffer: &'a [u8]) -> Args<'a> {
        let request = &self.requests[index];
        let start = if index == 0 { 0 } else { self.requests[index - 1].ranges_end };
        Args {
            buffer: if request.form == Form::Inline { &self.inline } else { buffer },
            ranges: &self.ranges[start..request.ranges_end],
            encoded_at: (request.form == Form::Exact).then_some(request.shift),
        }
    }

    /// Where the request ends in the buffer.
    #[inline]
    pub fn end(&self, index: usize) -> usize {
        self.requests[index].end
    }

    /// Forgets all requests.
    pub fn clear(&mut self) {
        clear_ranges(&mut self.ranges);
        self.requests.clear();
        self.inline.clear();
    }

    /// Adds the bytes of an inline request; returns where they begin.
    fn add_inline(&mut self, bytes: &[u8]) -> usize {
        self.inline.extend_from_slice(bytes);
        self.inline.len() - bytes.len()
    }

    #[inline]
    fn push(&mut self, ranges: &[(u32, u32)], shift: usize, end: usize, form: Form) {
        let shift = shift as u32; // Batches do not begin a request beyond `BATCH_BYTES`.
        self.ranges.extend(ranges.iter().map(|&(start, end)| (start + shift, end + shift)));
        self.requests.push(Ahead { ranges_end: self.ranges.len(), end, shift, form });
    }
}

/// Cuts one request after the other out of the bytes of one connection.
///
/// The caller passes the unread bytes, always beginning at the same request until that one was
/// returned whole.
#[derive(Default)]
pub struct Decoder {
    ranges: Vec<(u32, u32)>,
    /// Arguments still missing of the request in progress; 0 between requests.
    missing: u64,
    /// Where in the request scanning goes on.
    position: usize,
    /// Where in the request the argument ends that was announced and has not arrived whole.
    announced: usize,
    /// The bytes of an inline request, unquoted; empty for the multibulk form.
    inline: Vec<u8>,
    form: Form,
}

impl Decoder {
    /// A decoder at the start of a connection.
    pub fn new() -> Decoder {
        Decoder::default()
    }

    /// The arguments of the request that [`Decoder::decode`] has just returned from `buffer`.
    #[inline]
    pub fn args<'a>(&'a self, buffer: &'a [u8]) -> Args<'a> {
        Args {
            buffer: if self.form == Form::Inline { &self.inline } else { buffer },
            ranges: &self.ranges,
            encoded_at: (self.form == Form::Exact).then_some(0),
        }
    }

    /// Cuts whole requests off the front of `buffer`, at most `most` of them; none if the first
    /// has not arrived whole. A protocol error shows only when nothing is left before it.
    ///
    /// The next call starts behind the last of them, unless [`Decoder::start_over`] was called.
    pub fn decode_ahead(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        most: usize,
        batch: &mut Batch,
    ) -> Result<(), ProtocolError> {
        batch.clear();
        let mut start = 0;
        while batch.len() < most && start < buffer.len().min(BATCH_BYTES) {
            match self.decode(&buffer[start..], limits) {
                Ok(Decoded::Incomplete) => break,
                Ok(Decoded::Nothing { consumed }) => {
                    start += consumed;
                    batch.push(&[], 0, start, Form::Loose);
                }
                // Ranges end at 4 GiB; counted from its own start the request fits.
                Ok(Decoded::Request { consumed })
                    if start > 0 && start + consumed > u32::MAX as usize =>
                {
                    break;
                }
                Ok(Decoded::Request { consumed }) => {
                    let shift = match self.form {
                        Form::Inline => batch.add_inline(&self.inline),
                        Form::Exact | Form::Loose => start,
                    };
                    start += consumed;
                    batch.push(&self.ranges, shift, start, self.form);
                    clear_ranges(&mut self.ranges);
                }
                Err(_) if !batch.is_empty() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Adds the request at `start` to `batch`, if it is whole and [encoded](Args::encoded) as usual, and returns where it ends.
    /// No other request may be in progress, and none is afterwards.
    #[inline]
    pub fn decode_at(
        &mut self,
        buffer: &[u8],
        start: usize,
        limits: &Limits,
        batch: &mut Batch,
    ) -> Option<usize> {
        let rest = buffer[..buffer.len().min(BATCH_BYTES)].get(start..)?;
        match self.decode(rest, limits) {
            Ok(Decoded::Request { consumed }) if self.form == Form::Exact => {
                batch.push(&self.ranges, start, start + consumed, Form::Exact);
                Some(start + consumed)
            }
            _ => {
                self.start_over();
                None
            }
        }
    }

    /// Forgets the part of a request that was seen: the next call starts at another place.
    pub fn start_over(&mut self) {
        self.missing = 0;
    }

    /// True while a request has arrived in part.
    pub fn in_progress(&self) -> bool {
        self.missing > 0
    }

    /// Makes room for `more` bytes behind `buffer`, in which the request in progress begins at `start`. Each growth copies the
    /// buffer into pages that the kernel has to supply: so a long argument gets its room in few steps, and many short ones
    /// a quarter more each time.
    pub fn make_room(&self, buffer: &mut Vec<u8>, start: usize, more: usize) {
        let have = buffer.len();
        if buffer.capacity() >= have + more {
            return;
        }
        let mut size = if self.in_progress() { start + self.announced } else { 0 };
        while size > have.max(more) * GROWTH {
            size /= GROWTH;
        }
        buffer.reserve_exact(size.saturating_sub(have).max(have / 4) + more);
    }

    /// Looks for one request at the start of `buffer`.
    pub fn decode(&mut self, buffer: &[u8], limits: &Limits) -> Result<Decoded, ProtocolError> {
        if self.missing == 0 {
            match buffer.first() {
                None => return Ok(Decoded::Incomplete),
                Some(b'*') => {}
                Some(_) => return self.decode_inline(buffer),
            }
            let (count, next) = match short_length(buffer, 0) {
                Some((count, next)) => (i64::from(count), next),
                None => {
                    let Some((line, next)) = line_at(buffer, 1) else {
                        return too_long(buffer.len(), "too big mbulk count string");
                    };
                    let count = stdx::parse_i64(line).filter(|&n| n <= i64::from(i32::MAX));
                    (count.ok_or_else(|| ProtocolError::new("invalid multibulk length"))?, next)
                }
            };
            if count > 10 && !limits.authenticated {
                return Err(ProtocolError::new("unauthenticated multibulk length"));
            }
            if count <= 0 {
                return Ok(Decoded::Nothing { consumed: next });
            }
            self.ranges.clear();
            self.form = if buffer[next - 1] == b'\n' { Form::Exact } else { Form::Loose };
            self.missing = count as u64;
            (self.position, self.announced) = (next, 0);
        }
        while self.missing > 0 {
            let (length, start) = match short_length(buffer, self.position) {
                Some((length, start)) if buffer[self.position] == b'$' => {
                    (u64::from(length), start)
                }
                _ => match long_length(buffer, self.position)? {
                    Some((length, start)) => (length, start),
                    None => {
                        return too_long(buffer.len() - self.position, "too big bulk count string");
                    }
                },
            };
            if length > limits.bulk_max {
                return Err(ProtocolError::new("invalid bulk length"));
            }
            if length > 16_384 && !limits.authenticated {
                return Err(ProtocolError::new("unauthenticated bulk length"));
            }
            let end = start + length as usize;
            // The two bytes after a bulk string are skipped, whatever they are, as Redis does.
            if buffer.len() < end + 2 {
                self.announced = end + 2;
                return Ok(Decoded::Incomplete);
            }
            let range = (u32::try_from(start), u32::try_from(end));
            let (Ok(from), Ok(to)) = range else {
                return Err(ProtocolError::new("request beyond 4 GiB"));
            };
            if buffer[start - 1] != b'\n' || buffer[end..end + 2] != *b"\r\n" {
                self.form = Form::Loose;
            }
            self.ranges.push((from, to));
            self.missing -= 1;
            self.position = end + 2;
        }
        Ok(Decoded::Request { consumed: self.position })
    }

    fn decode_inline(&mut self, buffer: &[u8]) -> Result<Decoded, ProtocolError> {
        let Some(newline) = memchr::memchr(b'\n', buffer) else {
            return too_long(buffer.len(), "too big inline request");
        };
        let line = &buffer[..newline];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let words =
            split_args(line).map_err(|_| ProtocolError::new("unbalanced quotes in request"))?;
        if words.is_empty() {
            return Ok(Decoded::Nothing { consumed: newline + 1 });
        }
        self.form = Form::Inline;
        self.inline.clear();
        self.ranges.clear();
        for word in &words {
            let start = self.inline.len() as u32; // A line has at most 64 KiB and a bit.
            self.inline.extend_from_slice(word);
            self.ranges.push((start, self.inline.len() as u32));
        }
        Ok(Decoded::Request { consumed: newline + 1 })
    }
}

/// The number of a line that begins at `at` with a mark (not looked at) and has few digits, and
/// where the next line begins. Nothing for lines that need a closer look.
#[inline]
fn short_length(buffer: &[u8], at: usize) -> Option<(u32, usize)> {
    let line = buffer.get(at..)?.first_chunk::<8>()?;
    let mut value = 0;
    for (digits, &byte) in line[1..7].iter().enumerate() {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            let canonical = digits == 1 || (digits > 1 && line[1] != b'0');
            return (byte == b'\r' && canonical).then_some((value, at + digits + 3));
        }
        value = value * 10 + u32::from(digit);
    }
    None
}

/// The length on a bulk string's line, and where its bytes begin; nothing if the line is not whole.
fn long_length(buffer: &[u8], at: usize) -> Result<Option<(u64, usize)>, ProtocolError> {
    let Some((line, start)) = line_at(buffer, at) else { return Ok(None) };
    let (mark, digits) = match line.split_first() {
        Some((&mark, digits)) => (mark, digits),
        None => (b'\r', &[][..]),
    };
    if mark != b'$' {
        return Err(ProtocolError::new(format!("expected '$', got '{}'", char::from(mark))));
    }
    let length = stdx::parse_i64(digits).and_then(|n| u64::try_from(n).ok());
    match length.filter(|&n| n < u64::from(u32::MAX) / 2) {
        Some(length) => Ok(Some((length, start))),
        None => Err(ProtocolError::new("invalid bulk length")),
    }
}

/// The line from `start` to its CRLF, and where the next one begins.
#[inline]
fn line_at(buffer: &[u8], start: usize) -> Option<(&[u8], usize)> {
    let rest = buffer.get(start..)?;
    // Lengths are short: a plain loop beats a vectorised search.
    let short = rest.iter().take(16).position(|&b| b == b'\r');
    let end = match short {
        Some(at) => at,
        None if rest.len() <= 16 => return None,
        None => memchr::memchr(b'\r', rest)?,
    };
    // The byte after CR is taken for LF without a look, as Redis does.
    (rest.len() > end + 1).then(|| (&rest[..end], start + end + 2))
}

fn too_long(have: usize, what: &str) -> Result<Decoded, ProtocolError> {
    if have > LINE_MAX { Err(ProtocolError::new(what)) } else { Ok(Decoded::Incomplete) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OwnedArgs;

    /// Bytes that growing copies while `request` arrives, and the most room for each byte that has arrived.
    fn cost_of_growth(request: &[u8]) -> (usize, usize) {
        const READ: usize = 1000;
        let (mut decoder, mut buffer) = (Decoder::new(), Vec::new());
        let (mut copied, mut most) = (0, 0);
        for piece in request.chunks(READ) {
            let before = buffer.capacity();
            decoder.make_room(&mut buffer, 0, READ);
            copied += if buffer.capacity() == before { 0 } else { buffer.len() };
            assert!(buffer.capacity() >= buffer.len() + READ);
            buffer.extend_from_slice(piece);
            most = most.max(buffer.capacity() / buffer.len());
            decoder.decode(&buffer, &Limits::default()).unwrap();
        }
        (copied, most)
    }

    #[test]
    fn room_follows_what_has_arrived_and_little_is_copied() {
        for (count, len) in [(1, 70_000), (1, 1 << 20), (1, 5_000_001), (100, 50_000), (9999, 9)] {
            let mut request = Vec::new();
            crate::encode_command(&mut request, &vec![vec![b'x'; len]; count]);
            let (copied, most) = cost_of_growth(&request);
            let bound = if count == 1 { request.len() / 10 } else { request.len() * 5 };
            assert!(copied < bound && most <= GROWTH, "{count} of {len}: {copied}, {most}");
        }
    }

    /// Runs all requests of `input`, which arrives in pieces of `step` bytes.
    fn run(input: &[u8], step: usize) -> Result<Vec<Vec<Vec<u8>>>, ProtocolError> {
        let (mut decoder, mut buffer, mut out) = (Decoder::new(), Vec::new(), Vec::new());
        for piece in input.chunks(step) {
            buffer.extend_from_slice(piece);
            loop {
                match decoder.decode(&buffer, &Limits::default())? {
                    Decoded::Request { consumed } => {
                        out.push(decoder.args(&buffer).iter().map(<[u8]>::to_vec).collect());
                        buffer.drain(..consumed);
                    }
                    Decoded::Nothing { consumed } => {
                        buffer.drain(..consumed);
                    }
                    Decoded::Incomplete => break,
                }
            }
        }
        Ok(out)
    }

    #[test]
    fn a_request_with_very_many_arguments_leaves_no_room_behind() {
        let many = 10 * RANGES_KEPT;
        let bytes = [format!("*{many}\r\n"), "$1\r\na\r\n".repeat(many)].concat().into_bytes();
        let (mut decoder, mut batch) = (Decoder::new(), Batch::default());
        decoder.decode_ahead(&bytes, &Limits::default(), 1, &mut batch).unwrap();
        assert_eq!(batch.args(0, &bytes).len(), many);
        batch.clear();
        assert!(batch.ranges.capacity() <= RANGES_KEPT && decoder.ranges.capacity() <= RANGES_KEPT);
    }

    #[test]
    fn every_split_gives_the_same_requests() {
        let input = b"*2\r\n$3\r\nGET\r\n$5\r\nk\r\ney\r\n\r\n*0\r\n*-1\r\nPING\r\n set \"a \\x41\" 'b'\n*1\r\n$0\r\n\r\n";
        let whole = run(input, input.len()).unwrap();
        assert_eq!(whole.len(), 4);
        assert_eq!(whole[0], [b"GET".to_vec(), b"k\r\ney".to_vec()]);
        assert_eq!(whole[2], [b"set".to_vec(), b"a A".to_vec(), b"b".to_vec()]);
        assert_eq!(whole[3], [b"".to_vec()]);
        for step in 1..input.len() {
            assert_eq!(run(input, step).unwrap(), whole, "pieces of {step}");
        }
    }

    /// The bytes around the arguments, where there are such, are what encoding gives.
    #[test]
    fn a_request_is_its_own_encoding_or_none() {
        let number = |n: usize| format!("*2\r\n$3\r\nGET\r\n${n}\r\n{}\r\n", "x".repeat(n));
        let mut good: Vec<String> = [0, 9, 10, 99, 100, 123, 70_000].map(number).into();
        good.push(format!("*120\r\n{}", "$1\r\na\r\n".repeat(120)));
        for text in &good {
            let mut decoder = Decoder::new();
            decoder.decode(text.as_bytes(), &Limits::default()).unwrap();
            assert_eq!(decoder.args(text.as_bytes()).encoded(), Some(text.as_bytes()));
        }
        let odd = [
            "*1\rX$1\r\na\r\n",
            "*1\r\n$1\rXa\r\n",
            "*1\r\n$-0\r\n\r\n",
            "*1\r\n$+1\r\na\r\n",
            "GET a\r\n",
            "*1\r\n$1\r\naXY",
            "*01\r\n$1\r\na\r\n",
            "*1\r\n$01\r\na\r\n",
            "*2\r\n$1\r\naXY$1\r\nb\r\n",
            "*2\r\n$1\r\na\r\n$01\r\nb\r\n",
            "*2\r\n$1\r\na\r\n$010\r\n0123456789\r\n",
            "*2\r\n$1\r\naXY$10\r\n0123456789\r\n",
            "*2\r\n$1\r\naXY$100\r\n0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789\r\n",
        ];
        for text in odd {
            let mut decoder = Decoder::new();
            if let Ok(Decoded::Request { .. }) = decoder.decode(text.as_bytes(), &Limits::default())
            {
                assert_eq!(decoder.args(text.as_bytes()).encoded(), None, "{text:?}");
            }
        }
        let owned = OwnedArgs::from_parts(&["*2\r\n$3\r\n", "GET", "\r\n$1\r\n", "k", "\r\n"]);
        assert_eq!(owned.as_args().encoded(), None);
        assert_eq!(owned.as_args().tail(1).encoded(), None);
    }

    #[test]
    fn each_request_of_a_batch_has_its_own_encoding() {
        let exact = "*2\r\n$1\r\na\r\n$1\r\nb\r\n";
        let requests = [exact, "GET a\r\n", exact, "*0\r\n", "*1\r\n$1\r\naXY", exact];
        let (bytes, mut batch) = (requests.concat().into_bytes(), Batch::default());
        Decoder::new().decode_ahead(&bytes, &Limits::default(), 9, &mut batch).unwrap();
        for (at, request) in requests.into_iter().enumerate() {
            let args = batch.args(at, &bytes);
            assert_eq!(args.encoded(), (request == exact).then_some(exact.as_bytes()));
            assert_eq!(args.tail(1).encoded(), None);
            assert_eq!(args.head(1).and_then(|head| head.encoded()), None);
        }
    }

    /// As `run`, a batch at a time.
    fn run_ahead(
        input: &[u8],
        step: usize,
        most: usize,
    ) -> Result<Vec<Vec<Vec<u8>>>, ProtocolError> {
        let (mut decoder, mut buffer, mut out) = (Decoder::new(), Vec::new(), Vec::new());
        let mut batch = Batch::default();
        for piece in input.chunks(step) {
            buffer.extend_from_slice(piece);
            loop {
                decoder.decode_ahead(&buffer, &Limits::default(), most, &mut batch)?;
                if batch.is_empty() {
                    break;
                }
                assert!(batch.len() <= most);
                // Every third batch is left half done.
                let take = if out.len() % 3 == 2 { batch.len().div_ceil(2) } else { batch.len() };
                for index in 0..take {
                    let args = batch.args(index, &buffer);
                    if !args.is_empty() {
                        out.push(args.iter().map(<[u8]>::to_vec).collect());
                    }
                }
                if take < batch.len() {
                    decoder.start_over();
                }
                buffer.drain(..batch.end(take - 1));
            }
        }
        Ok(out)
    }

    #[test]
    fn a_batch_holds_what_single_steps_give() {
        let input = b"*2\r\n$3\r\nGET\r\n$5\r\nk\r\ney\r\n\r\nPING\r\n*0\r\n set \"a \\x41\" 'b'\n*1\r\n$0\r\n\r\n\
            *3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\n012345678901\r\necho 'x y'\r\n*1\r\n$4\r\nQUIT\r\n";
        for step in 1..=input.len() {
            let single = run(input, step).unwrap();
            for most in 1..8 {
                assert_eq!(
                    run_ahead(input, step, most).unwrap(),
                    single,
                    "pieces of {step}, {most} at once"
                );
            }
        }
    }

    #[test]
    fn an_error_comes_after_the_requests_before_it() {
        let input = b"PING\r\n*1\r\n$4\r\nPING\r\n*1\r\n+4\r\n";
        let (mut decoder, mut batch) = (Decoder::new(), Batch::default());
        decoder.decode_ahead(input, &Limits::default(), 8, &mut batch).unwrap();
        assert_eq!(batch.len(), 2);
        let rest = &input[batch.end(1)..];
        let error = decoder.decode_ahead(rest, &Limits::default(), 8, &mut batch).unwrap_err();
        assert_eq!(error.text(), "expected '$', got '+'");
    }

    #[test]
    fn errors_have_the_texts_of_redis() {
        for (input, text) in [
            (&b"*2147483648\r\n"[..], "invalid multibulk length"),
            (b"*x\r\n", "invalid multibulk length"),
            (b"*1\r\nPING\r\n", "expected '$', got 'P'"),
            (b"*1\r\n$-1\r\n", "invalid bulk length"),
            (b"*1\r\n$007\r\n0123456\r\n", "invalid bulk length"),
            (b"*01\r\n$1\r\n0\r\n", "invalid multibulk length"),
            (b"*1\r\n$536870913\r\n", "invalid bulk length"),
            (b"set \"a\r\n", "unbalanced quotes in request"),
        ] {
            assert_eq!(run(input, input.len()).unwrap_err().text(), text);
        }
        let long = vec![b'a'; LINE_MAX + 1];
        assert_eq!(run(&long, long.len()).unwrap_err().text(), "too big inline request");
    }

    #[test]
    fn strangers_get_small_limits() {
        let limits = Limits { authenticated: false, ..Limits::default() };
        let mut decoder = Decoder::new();
        assert_eq!(
            decoder.decode(b"*11\r\n", &limits).unwrap_err().text(),
            "unauthenticated multibulk length"
        );
        let mut decoder = Decoder::new();
        let error = decoder.decode(b"*1\r\n$16385\r\n", &limits).unwrap_err();
        assert_eq!(error.text(), "unauthenticated bulk length");
    }

    #[test]
    fn mutated_bytes_never_panic() {
        let seed = b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$10\r\n0123456789\r\nGET 'a'\r\n";
        let mut prng = stdx::Prng::new(3);
        for _ in 0..100_000 {
            let mut bytes = seed.to_vec();
            for _ in 0..prng.between(1, 6) {
                let at = prng.below(bytes.len() as u64) as usize;
                match prng.below(3) {
                    0 => bytes[at] = prng.next_u64() as u8,
                    1 => bytes.insert(at, b"*$\r\n0919-"[prng.below(9) as usize]),
                    _ => {
                        bytes.remove(at);
                    }
                }
            }
            let step = prng.between(1, bytes.len() as u64) as usize;
            let single = run(&bytes, step);
            assert_eq!(run_ahead(&bytes, step, prng.between(1, 5) as usize), single);
        }
    }
}
