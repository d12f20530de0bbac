//! A subscriber's use of one link: the commands that it sends there, and the replies that it expects.

use super::Action;
use super::order::Inbox;
use super::wanted::{Verb, may_be_notified};
use crate::command::Topic;
use crate::session::link::Link;
use crate::session::setup::Setup;
use keyspace::KeyEvent;
use std::collections::VecDeque;
use std::net::SocketAddr;
use stdx::MonoMs;

/// On a cluster, the client's own subscription lives on one node. The router *mirrors* it on every master, for the messages that the
/// bus does not carry reliably. Mirrored subscriptions leave a link in its ordinary mode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mirror {
    /// In a group.
    Nothing,
    /// Keyspace notifications, with `ROUTER EVENTS`.
    Events,
    /// All messages that a shard logs, with `ROUTER FEED`.
    Ring,
}

/// Whether messages come with positions.
pub enum Listening {
    No,
    /// With the missed messages, which count once the reply to LISTEN names their ring.
    Asked(Inbox),
    Yes,
}

/// Why a command was sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It is the client's own command, in this round of attempts.
    Own {
        serial: u64,
        round: u32,
    },
    /// It mirrors a change. An error fails the change only if it `is_required`.
    Mirror {
        serial: u64,
        is_required: bool,
        is_last: bool,
    },
    /// It renews confirmed subscriptions, and must succeed.
    Restore,
    /// The node may deny it.
    Attempt,
    /// The subscriptions up to this serial number precede it.
    Listen {
        serial: u64,
    },
    Missed,
    /// It follows the last message of a shard that has no slots left.
    Last,
    /// It follows a SUNSUBSCRIBE on a cluster. The notice that a slot has left looks like that command's confirmation, so the real
    /// reply may still come before this one's.
    Fence,
}

/// A command whose reply is not complete.
pub struct Question {
    pub purpose: Purpose,
    /// Present if confirmations answer it.
    pub verb: Option<Verb>,
    pub frames_left: usize,
    /// The only name of a command about a shard channel on a cluster.
    pub shard_channel: Option<Box<[u8]>>,
    /// It is the last command of an [`Action::Send`].
    pub ends_batch: bool,
}

pub struct Feed {
    pub link: u32,
    pub node: SocketAddr,
    /// Empty in a group.
    pub shard: Vec<u8>,
    pub mirror: Mirror,
    pub listening: Listening,
    /// The node's clock, and the router's when that reading arrived.
    clock: Option<(u64, MonoMs)>,
    pub knows_databases: bool,
    /// It has carried subscriptions of the client's own.
    pub has_own: bool,
    /// The node has accepted a command, so messages may have flowed.
    pub has_accepted: bool,
    /// Its changes may have run on a serving master.
    pub may_have_run: bool,
    /// Whatever still arrives is dropped.
    pub has_ended: bool,
    /// The serial numbers of the last change that it has mirrored, and of the last that its node has answered.
    pub mirrored: u64,
    pub answered: u64,
    /// The node has told its position since its last answer.
    pub has_fresh_position: bool,
    pub questions: VecDeque<Question>,
    unsent: Vec<u8>,
    /// The unsent commands have to succeed before the link carries requests.
    is_setup: bool,
}

impl Feed {
    /// `serial` is that of the last change which the feed need not be told.
    pub fn new(link: &Link, mirror: Mirror, serial: u64) -> Feed {
        let offer = link.offer.as_deref();
        Feed {
            link: link.id,
            node: link.node,
            shard: offer.map(|it| it.shard.clone()).unwrap_or_default(),
            mirror,
            listening: Listening::No,
            clock: offer.and_then(|it| it.clock),
            knows_databases: link.knows_databases,
            has_own: false,
            has_accepted: false,
            may_have_run: link.has_served,
            has_ended: false,
            mirrored: serial,
            answered: serial,
            has_fresh_position: false,
            questions: VecDeque::new(),
            unsent: Vec::new(),
            is_setup: false,
        }
    }

    pub fn has_positions(&self) -> bool {
        !matches!(self.listening, Listening::No)
    }

    /// Whether its node has accepted all that it was started with.
    pub fn is_established(&self) -> bool {
        self.has_accepted && !matches!(self.listening, Listening::Asked(_))
    }

    pub fn is_restoring(&self) -> bool {
        self.questions.iter().any(|it| it.purpose == Purpose::Restore)
    }

    pub fn follows_shard(&self) -> bool {
        self.mirror == Mirror::Ring && matches!(self.listening, Listening::Yes)
    }

    /// Whether its node can send the messages since a time.
    pub fn has_clock(&self) -> bool {
        self.clock.is_some()
    }

    /// A time by the node's clock. It errs on the early side, by the delay of the offer.
    pub fn node_time(&self, time: MonoMs) -> u64 {
        self.clock.map_or(0, |(theirs, ours)| (theirs + time.0).saturating_sub(ours.0 + 1))
    }

    /// Sends an encoded command that has one reply.
    pub fn ask_encoded(&mut self, purpose: Purpose, command: &[u8]) {
        self.unsent.extend_from_slice(command);
        self.expect(purpose, None, 1, None);
    }

    /// Sends a command that has one reply.
    pub fn ask(&mut self, purpose: Purpose, words: &[&str], names: &[&[u8]]) {
        self.write(words, names);
        self.expect(purpose, None, 1, None);
    }

    /// Sends a command as the client's own. On a cluster, one about shard channels must have a single name.
    pub fn ask_own(&mut self, purpose: Purpose, verb: Verb, names: &[&[u8]]) {
        let has_slot = self.mirror != Mirror::Nothing && verb.topic() == Some(Topic::Shard);
        let shard_channel = names.first().filter(|_| has_slot).map(|name| Box::from(*name));
        self.has_own = true;
        self.write(&[verb.word()], names);
        self.expect(purpose, verb.topic().and(Some(verb)), names.len().max(1), shard_channel);
        if has_slot && matches!(verb, Verb::Unsubscribe(_)) {
            self.ask(Purpose::Fence, &["ROUTER", "HELLO"], &[]);
        }
    }

    /// Mirrors a command on a shard. Of the messages that LISTEN makes up for, the names get those from `since` on.
    pub fn ask_ring(&mut self, purpose: Purpose, since: u64, verb: Verb, names: &[&[u8]]) {
        self.ask(purpose, &["ROUTER", "FEED", &since.to_string(), verb.word()], names);
    }

    /// Mirrors a name that can match keyspace notifications. `purpose` learns whether it matches nothing else: a pattern such as `*`
    /// has other uses, so it is not refused where the notifications are incomplete.
    pub fn ask_events(&mut self, verb: Verb, name: &[u8], purpose: impl FnOnce(bool) -> Purpose) {
        if verb.topic().is_some_and(|topic| may_be_notified(topic, name)) {
            let purpose = purpose(KeyEvent::may_match(name, false));
            self.ask(purpose, &["ROUTER", "EVENTS", verb.word()], &[name]);
        }
    }

    fn write(&mut self, words: &[&str], names: &[&[u8]]) {
        resp::push_array_len(&mut self.unsent, words.len() + names.len());
        for word in words.iter().map(|word| word.as_bytes()).chain(names.iter().copied()) {
            resp::push_bulk(&mut self.unsent, word);
        }
    }

    fn expect(
        &mut self,
        purpose: Purpose,
        verb: Option<Verb>,
        frames_left: usize,
        shard_channel: Option<Box<[u8]>>,
    ) {
        self.is_setup |= matches!(purpose, Purpose::Restore | Purpose::Listen { .. });
        let ends_batch = false;
        self.questions.push_back(Question {
            purpose,
            verb,
            frames_left,
            shard_channel,
            ends_batch,
        });
    }

    /// The action that sends the new commands, if there are any.
    pub fn flush(&mut self) -> Option<Action> {
        self.questions.back_mut().filter(|_| !self.unsent.is_empty())?.ends_batch = true;
        let setup = if std::mem::take(&mut self.is_setup) { Setup::Feed } else { Setup::Changes };
        Some(Action::Send(self.link, setup, std::mem::take(&mut self.unsent)))
    }

    pub fn trim(&mut self) {
        self.questions.shrink_to_fit();
    }
}
