//! Commands and replies over a [`Stream`].

use crate::Stream;
use os::time::{Duration, Instant};
use proof::{Challenge, Verdict};
use resp::{ReplyParser, Value};
use std::io::{self, ErrorKind, Write};

const READ_BYTES: usize = 16 << 10;

/// A RESP client. An error reply is a [`Value`]; a closed connection is [`ErrorKind::UnexpectedEof`], and a malformed or
/// oversized reply is [`ErrorKind::InvalidData`].
pub struct Client {
    stream: Stream,
    parser: ReplyParser,
    reply_bytes_max: usize,
}

impl Client {
    /// A client that gives up on a reply that is still incomplete after `reply_bytes_max`.
    pub fn new(stream: Stream, reply_bytes_max: usize) -> Client {
        Client { stream, parser: ReplyParser::new(), reply_bytes_max }
    }

    /// Changes the stream's timeout.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.stream.set_timeout(timeout);
    }

    /// Changes the limit of [`Client::new`].
    pub fn set_reply_limit(&mut self, reply_bytes_max: usize) {
        self.reply_bytes_max = reply_bytes_max;
    }

    /// The connection, for a protocol other than RESP. Every reply must have been received.
    pub fn into_stream(self) -> Stream {
        self.stream
    }

    /// Sends a command and returns the next reply.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<Value> {
        self.send(words)?;
        self.receive()
    }

    /// As [`Client::call`], and fails with the text of an error reply.
    pub fn call_ok(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<Value> {
        match self.call(words)? {
            Value::Error(text) => Err(io::Error::other(String::from_utf8_lossy(&text))),
            value => Ok(value),
        }
    }

    /// Asks the peer to prove that it knows this password. The password itself is not sent.
    pub fn challenge(&mut self, user: &[u8], password: &[u8]) -> io::Result<Verdict> {
        let (dialled, mut seed) = (self.stream.peer().ok_or(ErrorKind::NotConnected)?, [0; 32]);
        os::sys::fill_random(&mut seed);
        let challenge = Challenge::new(user, password, dialled, &seed);
        Ok(challenge.check(self.call(&challenge.command())?.line()))
    }

    /// Sends a command.
    pub fn send(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<()> {
        let mut bytes = Vec::new();
        resp::encode_command(&mut bytes, words);
        self.send_raw(&bytes)
    }

    /// Sends encoded commands.
    pub fn send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// The next reply or push, which must arrive whole within the timeout. After a timeout the call may be repeated.
    pub fn receive(&mut self) -> io::Result<Value> {
        // Most replies of a pipeline are here already, and need no look at the clock.
        let mut began = None;
        loop {
            if let Some(value) = self.parse()? {
                return Ok(value);
            }
            let began = began.get_or_insert_with(Instant::now);
            self.fill(self.stream.timeout.saturating_sub(began.elapsed()))?;
        }
    }

    /// The bytes of the next reply, for relaying it. The timeout applies to each read, since it may be very large.
    pub fn receive_raw(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = self.parser.pending().to_vec();
        while self.parse()?.is_none() {
            self.fill(self.stream.timeout)?;
            bytes.extend_from_slice(&self.parser.pending()[bytes.len()..]);
        }
        bytes.truncate(bytes.len() - self.parser.pending().len());
        Ok(bytes)
    }

    fn parse(&mut self) -> io::Result<Option<Value>> {
        self.parser.next().map_err(|error| io::Error::new(ErrorKind::InvalidData, error.text()))
    }

    fn fill(&mut self, timeout: Duration) -> io::Result<()> {
        if self.parser.pending().len() > self.reply_bytes_max {
            return Err(io::Error::new(ErrorKind::InvalidData, "the reply is too long"));
        }
        let mut buffer = [0; READ_BYTES];
        let count = self.stream.read_within(&mut buffer, timeout)?;
        if count == 0 {
            return Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "the server closed the connection",
            ));
        }
        self.parser.feed(&buffer[..count]);
        Ok(())
    }
}
