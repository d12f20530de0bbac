//! One connection, which keeps messages and invalidations apart from replies.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::wire::{Client, Value, render};

/// Only a client for which something has gone wrong waits so long.
pub const TIMEOUT: Duration = Duration::from_secs(40);
/// The end of the connection, as a reply.
pub const CLOSED: &str = "(closed)";

pub struct Peer {
    pub client: Client,
    pub messages: Vec<Value>,
    pub cache: BTreeSet<Value>,
    /// The confirmed subscriptions: `p`, `s` or nothing, and the name.
    subscriptions: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

impl Peer {
    pub fn connect(port: u16) -> Result<Peer> {
        Ok(Peer {
            client: Client::connect(port, TIMEOUT)?,
            messages: Vec::new(),
            cache: BTreeSet::new(),
            subscriptions: BTreeSet::new(),
        })
    }

    /// Reads one frame, and returns it if it is a reply.
    fn next(&mut self) -> Result<Option<Value>> {
        let value = match self.client.read_or_eof()? {
            None => Value::Simple(CLOSED.into()),
            // The wording depends on the version of Redis.
            Some(Value::Error(text)) if text.starts_with(b"NOPERM") => {
                Value::Error("NOPERM".into())
            }
            Some(value) => value,
        };
        let items = value.elements().unwrap_or_default();
        let [kind, name] =
            [0, 1].map(|at| items.get(at).and_then(Value::bytes).unwrap_or_default());
        let subscription = |verb: &[u8]| Some((kind.strip_suffix(verb)?.to_vec(), name.to_vec()));
        if matches!([kind, name], [b"invalidate", _] | [b"message", b"__redis__:invalidate"]) {
            let keys = items[items.len() - 1].elements();
            self.cache.retain(|key| keys.is_some_and(|keys| !keys.contains(key)));
            return Ok(None);
        }
        if let Some(source) = subscription(b"message") {
            let is_confirmed = self.subscriptions.contains(&source);
            ensure!(is_confirmed, "{} is outside its subscription", render(&value, 200));
            self.messages.push(value);
            return Ok(None);
        }
        match subscription(b"unsubscribe") {
            Some(ended) => _ = self.subscriptions.remove(&ended),
            None => self.subscriptions.extend(subscription(b"subscribe")),
        }
        Ok(Some(value))
    }

    pub fn read(&mut self) -> Result<Value> {
        loop {
            if let Some(reply) = self.next()? {
                return Ok(reply);
            }
        }
    }

    /// Sends commands that are separated by `, ` in one write.
    pub fn send(&mut self, line: &str) -> Result<()> {
        for command in line.split(", ") {
            self.client.push(&command.split(' ').collect::<Vec<_>>());
        }
        self.client.flush()
    }

    pub fn call(&mut self, line: &str) -> Result<Value> {
        self.send(line)?;
        self.read()
    }

    /// The replies before that to `PING word`.
    pub fn drain(&mut self, word: &str) -> Result<Vec<Value>> {
        let mut replies = Vec::new();
        loop {
            let reply = self.read()?;
            ensure!(!ends_with(&reply, CLOSED), "{CLOSED} after {} replies", replies.len());
            if ends_with(&reply, word) {
                return Ok(replies);
            }
            replies.push(reply);
        }
    }

    /// Sends a pipeline, and returns all unread replies, none of which may be an error.
    pub fn run(&mut self, line: &str) -> Result<Vec<Value>> {
        self.send(&format!("{line}, PING done"))?;
        let replies = self.drain("done")?;
        let error = replies.iter().find(|it| it.is_error()).map(|it| render(it, 200));
        ensure!(error.is_none(), "{line:.100}: {error:?}");
        Ok(replies)
    }

    pub fn listen_until(&mut self, is_done: impl Fn(&Peer) -> bool) -> Result<()> {
        while !is_done(self) {
            let reply = self.next()?.map(|reply| render(&reply, 200));
            ensure!(reply.is_none(), "unexpected {reply:?}");
        }
        Ok(())
    }
}

/// Whether a value, or its last element, is this word.
pub fn ends_with(value: &Value, word: &str) -> bool {
    value.elements().and_then(<[_]>::last).unwrap_or(value).bytes() == Some(word.as_bytes())
}
