//! Plays one conversation with one side, and records what its clients see.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::SILENCE;
use super::peer::{CLOSED, Peer, TIMEOUT, ends_with};
use crate::wire::{Value, render};

const CLIENTS: usize = 3;

/// What a client does with a step's words. `<id>` among them stands for the ID of client 0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    /// Sends them and records the reply.
    Call,
    /// Only sends them. `, ` separates the commands of a pipeline.
    Send,
    /// Records the next reply, or the end of the connection.
    Read,
    /// Records the replies up to that of a PING with this word.
    Drain,
    /// Waits until this channel has a subscriber.
    Subscribed,
    /// Records the reply to XPENDING without its idle times.
    Pending,
    /// As `Call`, but any count passes after a change, since a router may be late. The workloads judge those counts.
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

pub struct Player<'a> {
    conversation: &'a Conversation,
    peers: Vec<Peer>,
    id: Option<i64>,
    has_changed: bool,
    /// The cursor and members of a walk.
    walk: (String, BTreeSet<Value>),
    /// One for each step that was played. An error ends the conversation.
    seen: Vec<Result<Value, String>>,
    /// How long each of those steps took, which shows whether a timeout had a part in a mismatch.
    took: Vec<Duration>,
    /// When the oldest unread request was sent. A `Drain` counts from then.
    unread_since: Option<Instant>,
}

impl<'a> Player<'a> {
    pub fn new(conversation: &'a Conversation, ports: &[u16]) -> Result<Player<'a>> {
        let ports = ports.iter().cycle().skip(conversation.machine).take(CLIENTS);
        let peers = ports.copied().map(Peer::connect).collect::<Result<_>>()?;
        Ok(Player {
            conversation,
            peers,
            id: None,
            has_changed: false,
            walk: ("0".into(), BTreeSet::new()),
            seen: Vec::new(),
            took: Vec::new(),
            unread_since: None,
        })
    }

    pub fn play_to_cut(&mut self) {
        self.play(self.conversation.cut);
    }

    pub fn play_to_end(&mut self, has_changed: bool) {
        self.has_changed = has_changed;
        self.play(self.conversation.steps.len());
    }

    fn play(&mut self, end: usize) {
        while self.seen.len() < end && self.seen.last().is_none_or(Result::is_ok) {
            let (client, action, line) = &self.conversation.steps[self.seen.len()];
            let line = line.replace("<id>", &self.id.unwrap_or(0).to_string());
            let mut began = Instant::now();
            match action {
                Action::Send => _ = self.unread_since.get_or_insert(began),
                Action::Drain => began = self.unread_since.take().unwrap_or(began),
                _ => {}
            }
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
                    (Action::Publish, Value::Int(_)) if self.has_changed => Value::Null,
                    // It describes the server.
                    (_, Value::Map(_)) if line.starts_with("HELLO") => Value::Null,
                    (_, reply) => reply,
                });
            }
            Action::Send => peer.send(line)?,
            Action::Read => return peer.read(),
            Action::Drain => return peer.drain(line).map(Value::Array),
            Action::Subscribed => {
                let (began, one) = (Instant::now(), Value::Array(vec![word, Value::Int(1)]));
                while peer.call(&format!("PUBSUB NUMSUB {line}"))? != one {
                    ensure!(began.elapsed() < TIMEOUT, "the subscription does not take effect");
                    std::thread::sleep(Duration::from_millis(10));
                }
            }
            Action::Pending => {
                let reply = peer.call(line)?;
                let Some(entries) = reply.elements() else { return Ok(reply) };
                let fields = entries.iter().filter_map(Value::elements);
                let kept = fields.flat_map(|it| [0, 1, 3].map(|at| it.get(at).cloned()));
                return Ok(Value::Array(kept.flatten().collect()));
            }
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
                let is_last = |it: &Value| ends_with(it, line);
                peer.listen_until(|peer| peer.messages.iter().any(is_last))?;
                let last = peer.messages.iter().position(is_last).unwrap_or(0);
                let mut heard: Vec<_> = peer.messages.drain(..=last).collect();
                // Redis walks the patterns that match a message in the order of a hash table.
                heard.chunk_by_mut(differ_only_in_pattern).for_each(<[_]>::sort);
                return Ok(Value::Array(heard));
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

    /// Forgets the differences from `redis` that the manual allows once a shard has been silent, and returns whether there were any.
    /// PUBLISH on that shard may count old subscriptions, and an UNSUBSCRIBE may end in a gap.
    pub fn excuse_silent_shard(&mut self, redis: &Player<'_>) -> bool {
        let Some(first) = self.took.iter().position(|it| *it >= SILENCE) else { return false };
        let (steps, mut is_excused) = (&self.conversation.steps, false);
        for (at, expected) in redis.seen.iter().enumerate().take(self.seen.len()).skip(first) {
            let is_closed = self.seen[at]
                .as_ref()
                .map_or_else(|it| it.contains(CLOSED), |it| ends_with(it, CLOSED));
            let has_sent = |command| steps[..=at].iter().any(|it| it.2.contains(command));
            if is_closed && has_sent("UNSUBSCRIBE") && has_sent("PUBLISH") {
                self.seen.truncate(at);
                return true;
            }
            let has_counts = match steps[at].1 {
                Action::Drain => {
                    steps[at - 1].1 == Action::Send && steps[at - 1].2.contains("PUBLISH")
                }
                action => action == Action::Publish,
            };
            if let (Ok(a), Ok(b)) = (expected, &mut self.seen[at])
                && has_counts
                && a != b
                && without_counts(a) == without_counts(b)
            {
                (*b, is_excused) = (a.clone(), true);
            }
        }
        is_excused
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
            text += if at == *cut && group.has_changed { "  (the master changes)\n" } else { "" };
            text += &format!("  {client}: {action:?} {line:.1000} -> {}\n", show(&self.seen[at]));
        }
        text += &format!("  (the group's steps took {:.0?})\n", &group.took[..=last]);
        if let (Ok(Value::Array(a)), Ok(Value::Array(b))) = (&self.seen[last], &group.seen[last]) {
            let at = a.iter().zip(b).take_while(|(a, b)| a == b).count();
            let [a, b] = [a, b].map(|it| it.get(at).map_or("nothing".into(), |it| render(it, 200)));
            text += &format!("  (element {at} should be {a}, and is {b})\n");
        }
        Some(format!("{text}  but from the group: {}", show(&group.seen[last])))
    }
}

/// One reply or the replies of a `Drain`, with `None` for each integer.
fn without_counts(seen: &Value) -> Vec<Option<&Value>> {
    let replies = seen.elements().unwrap_or(std::slice::from_ref(seen));
    replies.iter().map(|it| (!matches!(it, Value::Int(_))).then_some(it)).collect()
}

fn differ_only_in_pattern(a: &Value, b: &Value) -> bool {
    matches!((a.elements(), b.elements()), (Some(a @ [_, _, _, _]), Some(b)) if a.get(2..) == b.get(2..))
}
