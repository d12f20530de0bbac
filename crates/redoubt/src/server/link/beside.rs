//! The stream beside the data.
//!
//! While a full synchronization brings the data set over the link, a second connection brings what the
//! master writes meanwhile, and it is kept here. So the master need not keep it, and a fast writer does not make it
//! drop a slow replica again and again. When the data are loaded the link goes on over the second
//! connection. Between two nodes of our kind only ([`ReplicaOutput::Beside`](replication::ReplicaOutput)).

use super::{BESIDE, Connected, Connection, LINK, LinkDriver, READ_TURN};
use crate::log::{NOTICE, VERBOSE};
use node::Node;
use replication::{LinkId, LinkState};
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use stdx::MonoMs;

/// A piece that is kept is filled up to so many bytes.
const PIECE: usize = 256 << 10;
/// How often the master hears that this end lives.
const NEWLINE_PERIOD_MS: u64 = 1000;
/// Longest answer line.
const LINE_MAX: usize = 4096;

/// What is said on the second connection.
pub struct Request {
    /// Commands.
    pub hello: Vec<u8>,
    /// How many they are.
    pub replies: usize,
    /// PSYNC, once all of them are answered.
    pub ask: Vec<u8>,
}

/// See the head of this file.
pub struct Beside {
    connection: Connection,
    /// Answers to come before the stream may be asked for.
    replies: usize,
    ask: Vec<u8>,
    line: Vec<u8>,
    /// The stream has begun; it is kept in the connection's `early`.
    streams: bool,
    kept: u64,
    is_full: bool,
    next_newline: MonoMs,
}

impl Beside {
    pub(super) fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// There may be more to read now.
    pub fn may_have_more(&self) -> bool {
        self.connection.readable && !self.is_full
    }

    /// Takes what came. An error is what the master has answered.
    fn take(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut rest = bytes;
        while !self.streams {
            let Some(end) = rest.iter().position(|&b| b == b'\n') else {
                self.line.extend_from_slice(rest);
                return match self.line.len() > LINE_MAX {
                    true => Err("an endless line".into()),
                    false => Ok(()),
                };
            };
            self.line.extend_from_slice(&rest[..end]);
            rest = &rest[end + 1..];
            let line = std::mem::take(&mut self.line);
            self.answered(line.trim_ascii_end())?;
        }
        self.keep(rest);
        Ok(())
    }

    fn answered(&mut self, line: &[u8]) -> Result<(), String> {
        match line {
            b"" => {}
            [b'+', ..] if self.replies > 0 => {
                self.replies -= 1;
                if self.replies == 0 {
                    self.connection.output.append(&mut self.ask);
                    self.connection.flush();
                }
            }
            [b'+', b'C', b'O', b'N', b'T', ..] => self.streams = true,
            other => return Err(String::from_utf8_lossy(other).into_owned()),
        }
        Ok(())
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.kept += bytes.len() as u64;
        let early = &mut self.connection.early;
        match early.back_mut() {
            Some(last) if last.len() + bytes.len() <= PIECE => last.extend_from_slice(bytes),
            _ if bytes.is_empty() => {}
            _ => early.push_back(bytes.to_vec()),
        }
    }
}

impl LinkDriver {
    /// The second connection stands, or does not: then the master keeps the stream, as for any other replica.
    pub(super) fn begin_beside(
        &mut self,
        link: LinkId,
        request: Request,
        result: std::io::Result<Box<Connected>>,
    ) {
        match result.and_then(|connected| self.open(link, *connected, BESIDE)) {
            Ok((mut connection, _)) => {
                let Request { hello, replies, ask } = request;
                connection.output = hello;
                connection.flush();
                let next_newline = self.worker.now.mono() + NEWLINE_PERIOD_MS;
                let line = Vec::new();
                let (streams, kept, is_full) = (false, 0, false);
                self.beside = Some(Beside {
                    connection,
                    replies,
                    ask,
                    line,
                    streams,
                    kept,
                    is_full,
                    next_newline,
                });
            }
            Err(error) => give_up(&error.to_string()),
        }
    }

    /// Reads what the master writes while the data come.
    pub(super) fn read_beside(&mut self, node: &Node) {
        let Some(beside) = &mut self.beside else { return };
        let is_wanted = {
            let link = node.repl.link();
            link.link() == beside.connection.link && link.link_state() == LinkState::Sync
        };
        if !is_wanted {
            // A small data set is there before the connection is.
            return self.drop_beside();
        }
        // As much as a master would keep for it.
        let limit = match node.settings.load().config.client_output_buffer_limit.replica.hard_bytes
        {
            0 => u64::MAX,
            bytes => bytes,
        };
        let now = self.worker.now.mono();
        if beside.streams && beside.next_newline <= now {
            beside.next_newline = now + NEWLINE_PERIOD_MS;
            beside.connection.output.push(b'\n');
            beside.connection.flush();
        }
        let mut total = 0;
        while beside.connection.readable && total < READ_TURN {
            beside.is_full = beside.kept >= limit;
            if beside.is_full {
                return;
            }
            let end = match beside.connection.stream.read(&mut self.buffer) {
                Ok(0) => Some("the connection ended".to_string()),
                Ok(n) => {
                    total += n;
                    let counter = &self.worker.stats.repl_input;
                    counter.store(counter.load(Ordering::Relaxed) + n as u64, Ordering::Relaxed);
                    beside.take(&self.buffer[..n]).err()
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    beside.connection.readable = false;
                    None
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => None,
                Err(error) => Some(tls::error_text(&error)),
            };
            match end {
                // What has come is applied; behind it the link finds the end again.
                Some(_) if beside.streams => beside.connection.readable = false,
                Some(why) => {
                    give_up(&why);
                    return self.drop_beside();
                }
                None => {}
            }
        }
    }

    fn drop_beside(&mut self) {
        if let Some(mut beside) = self.beside.take() {
            beside.connection.stream.deregister(self.poll.registry());
        }
    }

    /// The data are loaded: the link goes on over the connection that has the stream, if there is one.
    pub(super) fn go_on_beside(&mut self, node: &Node, link: LinkId) {
        let Some(beside) = self.beside.take_if(|b| b.streams && b.connection.link == link) else {
            return self.drop_beside();
        };
        let Beside { mut connection, kept, .. } = beside;
        connection.stream.deregister(self.poll.registry());
        if let Err(error) = connection.stream.register(self.poll.registry(), LINK) {
            return give_up(&error.to_string());
        }
        self.close_connection(node);
        connection.readable = true;
        self.connection = Some(connection);
        let text =
            format!("MASTER <-> REPLICA sync: {kept} bytes of the stream came beside the data");
        crate::log::write(NOTICE, &text);
    }
}

/// It comes behind the data then.
fn give_up(why: &str) {
    let text =
        format!("MASTER <-> REPLICA sync: no stream beside the data: {}", why.escape_debug());
    crate::log::write(VERBOSE, &text);
}
