//! Plays one conversation with one side, and records what its clients see.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::wire::{Client, Value, render};

/// Only a conversation that has gone wrong waits so long.
const TIMEOUT: Duration = Duration::from_secs(40);
const CLIENTS: usize = 3;

/// What a client does with a step's words. `<id>` among them stands for the ID of client 0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    /// Sends them and records the reply.
    Call,
    /// Only sends them.
    Send,
    /// Records the next reply, or the end of the connection.
    Read,
    /// As `Call`. After the change, PUBLISH does not count subscribers that have yet to resume, so any count passes.
    Publish,
    /// Repeats a command that names client 0 until it succeeds, because that client may be on its way.
    Reach,
    /// Records the messages up to the one with this payload.
    Hear,
    /// Records whether the reply is the ID that client 0 first had.
    Id,
    /// Takes the invalidations so far, and puts a key in its cache.
    Cache,
    /// Waits until a key has left its cache. A flush counts too, since a successor cannot know what was read.
    Evicted,
    /// Reads a page of a set.
    Page,
    /// Reads the other pages, and records the distinct members. A walk starts again after the change.
    LastPages,
}

pub struct Conversation {
    pub topic: &'static str,
    /// The client, and what it does.
    pub steps: Vec<(usize, Action, String)>,
    /// The master changes before this step.
    pub cut: usize,
    /// Client 0 uses this machine, and the others the following ones.
    pub machine: usize,
}

struct Peer {
    client: Client,
    messages: Vec<Value>,
    cache: BTreeSet<Value>,
}

impl Peer {
    /// Reads one frame, and returns it if it is a reply.
    fn next(&mut self) -> Result<Option<Value>> {
        let Some(value) = self.client.read_or_eof()? else {
            return Ok(Some(Value::Simple(b"(closed)".into())));
        };
        let items = value.elements().unwrap_or_default();
        match [0, 1].map(|at| items.get(at).and_then(Value::bytes).unwrap_or_default()) {
            [b"invalidate", _] | [b"message", b"__redis__:invalidate"] => {
                let keys = items[items.len() - 1].elements();
                self.cache.retain(|key| keys.is_some_and(|keys| !keys.contains(key)));
            }
            [b"message" | b"pmessage" | b"smessage", _] => self.messages.push(value),
            _ => return Ok(Some(value)),
        }
        Ok(None)
    }

    fn read(&mut self) -> Result<Value> {
        loop {
            if let Some(reply) = self.next()? {
                return Ok(reply);
            }
        }
    }

    fn send(&mut self, line: &str) -> Result<()> {
        self.client.push(&line.split(' ').collect::<Vec<_>>());
        self.client.flush()
    }

    fn call(&mut self, line: &str) -> Result<Value> {
        self.send(line)?;
        self.read()
    }

    fn listen_until(&mut self, is_done: impl Fn(&Peer) -> bool) -> Result<()> {
        while !is_done(self) {
            let reply = self.next()?.map(|reply| render(&reply, 200));
            ensure!(reply.is_none(), "unexpected {reply:?}");
        }
        Ok(())
    }
}

pub struct Player<'a> {
    conversation: &'a Conversation,
    peers: Vec<Peer>,
    id: Option<i64>,
    /// The cursor and members of a walk.
    walk: (String, BTreeSet<Value>),
    /// One for each step that was played. An error ends the conversation.
    seen: Vec<Result<Value, String>>,
    /// How long each of those steps took, which shows whether a timeout had a part in a mismatch.
    took: Vec<Duration>,
}

impl<'a> Player<'a> {
    pub fn new(conversation: &'a Conversation, ports: &[u16]) -> Result<Player<'a>> {
        let connect = |port: &u16| {
            Ok(Peer {
                client: Client::connect(*port, TIMEOUT)?,
                messages: Vec::new(),
                cache: BTreeSet::new(),
            })
        };
        let ports = ports.iter().cycle().skip(conversation.machine).take(CLIENTS);
        let peers = ports.map(connect).collect::<Result<_>>()?;
        Ok(Player {
            conversation,
            peers,
            id: None,
            walk: ("0".into(), BTreeSet::new()),
            seen: Vec::new(),
            took: Vec::new(),
        })
    }

    pub fn play_to_cut(&mut self) {
        self.play(self.conversation.cut);
    }

    pub fn play_to_end(&mut self) {
        self.play(self.conversation.steps.len());
    }

    fn play(&mut self, end: usize) {
        while self.seen.len() < end && self.seen.last().is_none_or(Result::is_ok) {
            let (client, action, line) = &self.conversation.steps[self.seen.len()];
            let line = line.replace("<id>", &self.id.unwrap_or(0).to_string());
            let began = Instant::now();
            let seen = self.step(*client, *action, &line);
            self.took.push(began.elapsed());
            self.seen.push(seen.map_err(|error| format!("{error:#}")));
        }
    }

    fn step(&mut self, client: usize, action: Action, line: &str) -> Result<Value> {
        let (peer, word) = (&mut self.peers[client], Value::Bulk(line.into()));
        match action {
            Action::Call | Action::Publish | Action::Id => {
                return Ok(match (action, peer.call(line)?) {
                    (Action::Id, Value::Int(id)) => Value::Bool(id == *self.id.get_or_insert(id)),
                    (Action::Publish, Value::Int(_))
                        if self.seen.len() >= self.conversation.cut =>
                    {
                        Value::Null
                    }
                    // It describes the server.
                    (_, Value::Map(_)) if line.starts_with("HELLO") => Value::Null,
                    (_, reply) => reply,
                });
            }
            Action::Send => peer.send(line)?,
            Action::Read => return peer.read(),
            Action::Reach => {
                // Sent to a master that has just died, such a command would have an unknown outcome.
                peer.call("EXISTS nothing")?;
                let began = Instant::now();
                while ![Value::Int(1), Value::Simple(b"OK".into())].contains(&peer.call(line)?) {
                    ensure!(began.elapsed() < TIMEOUT, "it finds no client");
                    std::thread::sleep(Duration::from_millis(10));
                }
            }
            Action::Hear => {
                let is_last = |it: &Value| it.elements().and_then(<[_]>::last) == Some(&word);
                peer.listen_until(|peer| peer.messages.iter().any(is_last))?;
                let last = peer.messages.iter().position(is_last).unwrap_or(0);
                return Ok(Value::Array(peer.messages.drain(..=last).collect()));
            }
            Action::Cache => {
                let pong = peer.call("PING");
                peer.cache.insert(word);
                return pong;
            }
            Action::Evicted => peer.listen_until(|peer| !peer.cache.contains(&word))?,
            Action::Page | Action::LastPages => loop {
                let reply = peer.call(&format!("SSCAN {line} {} COUNT 30", self.walk.0))?;
                let Some([cursor, Value::Array(members)]) = reply.elements() else {
                    return Ok(reply);
                };
                self.walk.0 = String::from_utf8_lossy(cursor.bytes().context("no cursor")?).into();
                self.walk.1.extend(members.iter().cloned());
                if action == Action::Page {
                    break;
                } else if self.walk.0 == "0" {
                    return Ok(Value::Array(self.walk.1.iter().cloned().collect()));
                }
            },
        }
        Ok(Value::Null)
    }

    /// The conversation up to the first step that has failed, or that `group` has seen differently.
    pub fn difference(&self, group: &Player<'_>) -> Option<String> {
        let last = self.seen.iter().zip(&group.seen).position(|(a, b)| a != b || a.is_err())?;
        let show = |seen: &Result<Value, String>| {
            seen.as_ref().map_or_else(String::clone, |it| render(it, 1000))
        };
        let Conversation { topic, steps, cut, .. } = self.conversation;
        let mut text = format!("mismatch in a conversation about {topic}:\n");
        for (at, (client, action, line)) in steps[..=last].iter().enumerate() {
            text += if at == *cut { "  (the master changes)\n" } else { "" };
            text += &format!("  {client}: {action:?} {line:.100} -> {}\n", show(&self.seen[at]));
        }
        text += &format!("  (the group's steps took {:.0?})\n", &group.took[..=last]);
        Some(format!("{text}  but from the group: {}", show(&group.seen[last])))
    }
}
