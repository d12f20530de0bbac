//! The stream beside the data.
//!
//! While a full synchronization brings the data set over the link, a second connection brings what the
//! master writes meanwhile, and it is kept here ([`super::ahead`]). So the master need not keep it, and a fast writer does not make it
//! drop a slow replica again and again. When the data are loaded the link goes on over the second
//! connection. Between two nodes of our kind only ([`ReplicaOutput::Beside`](replication::ReplicaOutput)).

use super::ahead::Ahead;
use super::{BESIDE, Connected, Connection, LINK, LinkDriver};
use crate::log::{NOTICE, VERBOSE};
use node::Node;
use replication::LinkId;
use stdx::MonoMs;

/// How often the master hears that this end lives.
const NEWLINE_PERIOD_MS: u64 = 1000;
/// Longest answer line.
const LINE_MAX: usize = 4096;

/// What is said on the second connection.
#[derive(Clone)]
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

    /// The stream has begun.
    fn streams(&self) -> bool {
        self.connection.ahead.is_some()
    }

    /// Takes answers, and the first bytes of the stream behind them. An error is what the master has answered.
    fn take_answers(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        while let Some(end) = bytes.iter().position(|&b| b == b'\n') {
            self.line.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end + 1..];
            let line = std::mem::take(&mut self.line);
            self.answered(line.trim_ascii_end())?;
            if let Some(ahead) = &mut self.connection.ahead {
                ahead.push(bytes);
                return Ok(());
            }
        }
        self.line.extend_from_slice(bytes);
        match self.line.len() > LINE_MAX {
            true => Err("line too long".into()),
            false => Ok(()),
        }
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
            [b'+', b'C', b'O', b'N', b'T', ..] => self.connection.ahead = Some(Ahead::default()),
            other => return Err(String::from_utf8_lossy(other).into_owned()),
        }
        Ok(())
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
                let (line, is_full) = (Vec::new(), false);
                self.beside =
                    Some(Beside { connection, replies, ask, line, is_full, next_newline });
            }
            Err(error) => give_up(&error.to_string()),
        }
    }

    /// Reads what the master writes while the data come.
    pub(super) fn read_beside(&mut self, node: &Node) {
        let Some(beside) = &mut self.beside else { return };
        if !node.ha.repl().link().is_syncing(beside.connection.link) {
            // A small data set is there before the connection is.
            return self.drop_beside();
        }
        while beside.connection.readable && !beside.streams() {
            let bytes = beside.connection.read(&mut self.buffer, &self.worker);
            if let Err(why) = bytes.and_then(|bytes| beside.take_answers(bytes)) {
                give_up(if why.is_empty() { "the connection ended" } else { &why });
                return self.drop_beside();
            }
        }
        let now = self.worker.now.mono();
        if beside.streams() && beside.next_newline <= now {
            beside.next_newline = now + NEWLINE_PERIOD_MS;
            beside.connection.output.push(b'\n');
            beside.connection.flush();
        }
        beside.is_full = !beside.connection.read_ahead(&mut self.buffer, &self.worker, node);
    }

    fn drop_beside(&mut self) {
        if let Some(mut beside) = self.beside.take() {
            beside.connection.stream.deregister(self.poll.registry());
        }
    }

    /// The data are loaded: the link goes on over the connection that has the stream, if there is one.
    pub(super) fn go_on_beside(&mut self, node: &Node, link: LinkId) {
        let Some(beside) = self.beside.take_if(|b| b.streams() && b.connection.link == link) else {
            return self.drop_beside();
        };
        let mut connection = beside.connection;
        let kept = connection.waiting_bytes();
        connection.stream.deregister(self.poll.registry());
        if let Err(error) = connection.stream.register(self.poll.registry(), LINK) {
            return give_up(&error.to_string());
        }
        self.close_connection(node);
        connection.readable = true;
        self.connection = Some(connection);
        let text = format!(
            "MASTER <-> REPLICA sync: {kept} bytes of the stream were buffered during the transfer"
        );
        crate::log::write(NOTICE, &text);
    }
}

/// It comes behind the data then.
fn give_up(why: &str) {
    let text =
        format!("MASTER <-> REPLICA sync: dual-channel sync unavailable: {}", why.escape_debug());
    crate::log::write(VERBOSE, &text);
}
