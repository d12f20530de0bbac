//! Sends single-key commands to the masters of a target, pipelined, and follows a cluster's redirections.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use net::Client;
use resp::Value;
use stdx::key_hash_slot;
use topology::{Address, Master, Options, SLOTS, printable, text};

use super::plan::show_key;

const BATCH_BYTES: usize = 64 << 10;
/// Batches that a master may have unanswered, so that neither side waits for the other.
const WINDOW: usize = 4;
const REDIRECTS_MAX: usize = 8;
/// After so many bytes of large values, the replicas get time to catch up.
const PACE_BYTES: usize = 4 << 20;
/// A large value can take long to load.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Refusals that a failover ends.
const TRANSIENT: [&str; 8] = [
    "READONLY",
    "LOADING",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "NOREPLICAS",
    "MASTERDOWN",
    "BUSY ",
    "UNBLOCKED",
];

/// A failure after which the masters should be looked up again.
#[derive(Debug)]
pub struct Interruption(pub String);

impl std::fmt::Display for Interruption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Interruption {}

/// An error reply.
#[derive(Debug)]
pub struct Refused(pub String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

#[derive(Default)]
struct Batch {
    db: usize,
    bytes: Vec<u8>,
    /// The end of each command in `bytes`, and its tag.
    commands: Vec<(usize, usize)>,
}

/// A connection to one master.
pub struct Lane {
    pub master: Master,
    client: Client,
    db: usize,
    filling: Batch,
    sent: VecDeque<Batch>,
    /// The replicas that keep up, and the bytes sent since they last had everything.
    replicas: i64,
    unpaced: usize,
}

impl Lane {
    fn broken(&self, error: std::io::Error) -> anyhow::Error {
        Interruption(format!("{}: {}", self.master.address, topology::Failure::from(error))).into()
    }

    /// Fails for an error reply that a failover would end, and returns any other reply.
    fn receive(&mut self) -> Result<Value> {
        let reply = self.client.receive().map_err(|error| self.broken(error))?;
        if matches!(reply, Value::Error(_)) && TRANSIENT.iter().any(|code| reply.is_error(code)) {
            bail!(Interruption(format!("{}: {}", self.master.address, printable(&text(&reply)))));
        }
        Ok(reply)
    }

    /// One command, while nothing else is under way. An error reply is returned as a value.
    pub fn try_call(&mut self, words: &[&[u8]]) -> Result<Value> {
        self.client.send(words).map_err(|error| self.broken(error))?;
        self.receive()
    }

    /// The same, and an error reply fails.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Value> {
        let reply = self.try_call(words)?;
        check(reply)
            .with_context(|| format!("{} refuses {}", self.master.address, words[0].escape_ascii()))
    }

    /// Sends `count` encoded commands at once. Error replies are returned as values.
    fn replies(&mut self, commands: &[u8], count: usize) -> Result<Vec<Value>> {
        self.client.send_raw(commands).map_err(|error| self.broken(error))?;
        (0..count).map(|_| self.receive()).collect()
    }

    /// The same for commands that are not encoded yet.
    pub fn call_each<'a>(&mut self, commands: &[impl AsRef<[&'a [u8]]>]) -> Result<Vec<Value>> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| resp::encode_command(&mut bytes, words.as_ref()));
        self.replies(&bytes, commands.len())
    }

    /// Sends `count` encoded commands, and fails if any of them does.
    pub fn call_all(&mut self, commands: &[u8], count: usize) -> Result<()> {
        self.replies(commands, count)?.into_iter().try_for_each(|reply| check(reply).map(drop))
    }

    /// Runs `count` encoded commands in a transaction, and returns the reply of EXEC. If one is [`Refused`], none has run.
    pub fn transact(&mut self, commands: &[u8], count: usize) -> Result<Value> {
        if let Err(error) = self.call(&[b"MULTI"]) {
            return self.try_call(&[b"UNWATCH"]).and(Err(error));
        }
        let commands = [commands, b"*1\r\n$4\r\nEXEC\r\n"].concat();
        self.replies(&commands, count + 1)?.into_iter().try_fold(Value::Null, |_, it| check(it))
    }

    /// Keeps what was sent from filling the replicas' output buffers. A replica that is stuck is waited for only once.
    pub fn pace(&mut self, sent_bytes: usize) -> Result<()> {
        self.unpaced += sent_bytes;
        if self.unpaced >= PACE_BYTES && self.replicas > 0 {
            let reply =
                self.try_call(&[b"WAIT", self.replicas.to_string().as_bytes(), b"10000"])?;
            (self.replicas, self.unpaced) = (reply.as_i64().unwrap_or(0), 0);
        }
        Ok(())
    }

    pub fn select(&mut self, db: usize) -> Result<()> {
        if self.db != db {
            self.call(&[b"SELECT", db.to_string().as_bytes()])?;
            self.db = db;
        }
        Ok(())
    }
}

/// A command that a master has sent elsewhere.
struct Redirected {
    db: usize,
    command: Vec<u8>,
    tag: usize,
    reply: Value,
}

/// Gets the tag and the final reply of each command.
pub type Answered<'a> = &'a mut dyn FnMut(usize, Value) -> Result<()>;

pub struct Pipeline {
    pub lanes: Vec<Lane>,
    /// The lane of each slot.
    owners: Vec<Option<usize>>,
    /// One lane has them all.
    is_single: bool,
    redirected: Vec<Redirected>,
}

impl Pipeline {
    pub fn open(masters: Vec<Master>, options: &Options) -> Result<Pipeline> {
        let (mut lanes, mut owners) = (Vec::new(), vec![None; SLOTS.into()]);
        for master in masters {
            let link = master.open(options);
            let mut client =
                link.map_err(|why| Interruption(format!("{}: {why}", master.address)))?.client;
            client.set_timeout(TIMEOUT);
            // A payload of DUMP is as large as its value.
            client.set_reply_limit(usize::MAX);
            let slots = master.slots.iter().cloned().flatten();
            slots.for_each(|slot| owners[usize::from(slot)] = Some(lanes.len()));
            lanes.push(Lane {
                replicas: master
                    .report
                    .info
                    .replicas()
                    .filter(|it| it.is_online && it.address.port != 0)
                    .count() as i64,
                unpaced: 0,
                master,
                client,
                db: 0,
                filling: Batch::default(),
                sent: VecDeque::new(),
            });
        }
        let is_single = lanes.len() == 1 && owners.iter().all(Option::is_some);
        Ok(Pipeline { lanes, owners, is_single, redirected: Vec::new() })
    }

    pub fn lane_of(&self, key: &[u8]) -> Result<usize> {
        if self.is_single {
            return Ok(0);
        }
        let slot = key_hash_slot(key);
        self.owners[usize::from(slot)]
            .ok_or_else(|| anyhow!("no master of the target has slot {slot}"))
    }

    /// The connection for a key, while nothing is under way.
    pub fn lane_for(&mut self, db: usize, key: &[u8]) -> Result<&mut Lane> {
        let at = self.lane_of(key)?;
        self.lanes[at].select(db)?;
        Ok(&mut self.lanes[at])
    }

    /// Queues `name key arguments…`. Replies to earlier commands may be passed on meanwhile.
    pub fn send(
        &mut self,
        db: usize,
        (name, key): (&str, &[u8]),
        arguments: &[&[u8]],
        tag: usize,
        answered: Answered<'_>,
    ) -> Result<()> {
        let at = self.lane_of(key)?;
        if self.lanes[at].db != db {
            self.finish(answered)?;
            self.lanes[at].select(db)?;
        }
        let batch = &mut self.lanes[at].filling;
        resp::push_array_len(&mut batch.bytes, 2 + arguments.len());
        resp::push_bulk(&mut batch.bytes, name.as_bytes());
        resp::push_bulk(&mut batch.bytes, key);
        arguments.iter().for_each(|argument| resp::push_bulk(&mut batch.bytes, argument));
        batch.commands.push((batch.bytes.len(), tag));
        batch.db = db;
        if batch.bytes.len() >= BATCH_BYTES {
            self.flush(at, WINDOW, answered)?;
            if !self.redirected.is_empty() {
                self.finish(answered)?;
            }
        }
        Ok(())
    }

    /// One command, while nothing else is under way. An error reply fails.
    pub fn call(&mut self, db: usize, head: (&str, &[u8]), arguments: &[&[u8]]) -> Result<Value> {
        let mut found = Value::Null;
        let mut answered = |_, reply| {
            found = reply;
            Ok(())
        };
        self.send(db, head, arguments, 0, &mut answered)?;
        self.finish(&mut answered)?;
        check(found).with_context(|| format!("{} {} is refused", head.0, show_key(head.1)))
    }

    /// Sends a lane's batch, and reads replies until at most `window` batches are unanswered.
    fn flush(&mut self, at: usize, window: usize, answered: Answered<'_>) -> Result<()> {
        let lane = &mut self.lanes[at];
        if !lane.filling.commands.is_empty() {
            let batch = std::mem::take(&mut lane.filling);
            lane.client.send_raw(&batch.bytes).map_err(|error| lane.broken(error))?;
            lane.sent.push_back(batch);
        }
        while lane.sent.len() > window
            && let Some(Batch { db, mut bytes, mut commands }) = lane.sent.pop_front()
        {
            let mut start = 0;
            for (end, tag) in commands.drain(..) {
                let reply = lane.receive()?;
                if is_redirection(&reply) {
                    let command = bytes[start..end].to_vec();
                    self.redirected.push(Redirected { db, command, tag, reply });
                } else {
                    answered(tag, reply)?;
                }
                start = end;
            }
            if bytes.len() < 2 * BATCH_BYTES {
                bytes.clear();
                lane.filling = Batch { db, bytes, commands };
            }
        }
        Ok(())
    }

    /// Waits for every reply.
    pub fn finish(&mut self, answered: Answered<'_>) -> Result<()> {
        for at in 0..self.lanes.len() {
            self.flush(at, 0, answered)?;
        }
        for Redirected { db, command, tag, mut reply } in std::mem::take(&mut self.redirected) {
            for _ in 0..REDIRECTS_MAX {
                if is_redirection(&reply) {
                    reply = self.redirect(db, &command, &text(&reply))?;
                }
            }
            if is_redirection(&reply) {
                bail!(Interruption("the masters disagree about a slot".into()));
            }
            answered(tag, reply)?;
        }
        Ok(())
    }

    fn redirect(&mut self, db: usize, command: &[u8], order: &str) -> Result<Value> {
        let slot = order.split(' ').nth(1).and_then(|word| word.parse().ok());
        let named = order.rsplit(' ').next().and_then(|word| word.parse::<Address>().ok());
        let is_named = |lane: &Lane| {
            let own = lane.master.report.myself();
            named.as_ref().is_some_and(|at| {
                *at == lane.master.address
                    || own.is_some_and(|own| {
                        at.port == own.port && [&own.host, &own.hostname].contains(&&at.host)
                    })
            })
        };
        let Some(at) = self.lanes.iter().position(is_named) else {
            bail!(Interruption(format!("a slot has a new master: {}", printable(order))));
        };
        let lane = &mut self.lanes[at];
        lane.select(db)?;
        if order.starts_with("ASK") {
            lane.call(&[b"ASKING"])?;
        } else if let Some(owner) = slot.and_then(|slot: usize| self.owners.get_mut(slot)) {
            *owner = Some(at);
        }
        lane.client.send_raw(command).map_err(|error| lane.broken(error))?;
        lane.receive()
    }
}

/// Fails for an error reply.
pub fn check(reply: Value) -> Result<Value> {
    match reply {
        _ if reply.is_error("MOVED ") => bail!(Interruption("a slot has a new master".into())),
        Value::Error(_) => bail!(Refused(printable(&text(&reply)))),
        _ => Ok(reply),
    }
}

pub fn is_redirection(reply: &Value) -> bool {
    reply.is_error("MOVED ") || reply.is_error("ASK ")
}
