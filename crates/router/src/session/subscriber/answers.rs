//! What a node's replies and pushes mean for a subscriber.

use super::feed::{Listening, Mirror, Purpose, Question};
use super::order::{Inbox, Item, Ring, number};
use super::wanted::Verb;
use super::{Action, Gap, Subscriber};
use crate::command::{Kind, Topic};
use crate::frame;
use crate::replay::{self, Refusal};
use crate::session::Context;
use crate::session::ending::Halt;

const UNSUPPORTED: &[u8] = b"-ERR Keyspace notifications through the router need every master of the cluster to be a Redoubt node\r\n";
/// How soon a command is sent again that a node has refused for now.
const RETRY_MS: u64 = 20;

fn string_at(frame: &[u8], index: usize) -> &[u8] {
    frame::elements(frame).nth(index).and_then(frame::string).unwrap_or_default()
}

impl Subscriber {
    /// Whether a frame that looks like a push with this first word confirms the next command on the link.
    pub fn is_confirmation(&self, link: u32, word: &[u8], frame: &[u8]) -> bool {
        let feed = self.feeds.iter().find(|feed| feed.link == link);
        feed.and_then(|feed| feed.questions.front()).is_some_and(|question| {
            question.verb.is_some_and(|verb| verb.word().as_bytes() == word)
                && question.shard_channel.as_deref().is_none_or(|it| it == string_at(frame, 1))
        })
    }

    /// Takes a push with this first word. False if it does not concern subscriptions.
    pub fn on_push(&mut self, cx: &Context, link: u32, word: &[u8], push: &[u8]) -> bool {
        let at = self.feeds.iter().position(|feed| feed.link == link && !feed.has_ended);
        let item = match word {
            b"position" => Item::parse(push),
            b"event" => Some(Item::unnumbered(string_at(push, 1))),
            b"message" | b"pmessage" | b"smessage" => Some(Item::unnumbered(push)),
            b"sunsubscribe" if cx.settings.shape.is_cluster() => {
                if self.unplace_channel(link, string_at(push, 1)) && !self.follows_shards(cx) {
                    self.report_gap(cx, Gap::Uncovered);
                }
                None
            }
            _ => return false,
        };
        let Some((mut item, at)) = item.zip(at) else { return true };
        let feed = &mut self.feeds[at];
        item.serial = feed.answered;
        let inbox = match &mut feed.listening {
            Listening::Asked(missed) if word == b"position" => Some(missed),
            Listening::Yes if word == b"position" => {
                feed.has_fresh_position = item.frames.is_empty();
                self.inboxes.iter_mut().find(|inbox| inbox.is_of(&feed.shard))
            }
            _ => {
                if self.inboxes.iter().all(|inbox| inbox.ring.is_some()) {
                    self.inboxes.push(Inbox::default());
                }
                self.inboxes.iter_mut().find(|inbox| inbox.ring.is_none())
            }
        };
        if let Some(inbox) = inbox {
            inbox.add(item);
        }
        true
    }

    /// The slot of a shard channel is not on this link's node. True if the client was subscribed there, and still wants to be.
    fn unplace_channel(&mut self, link: u32, name: &[u8]) -> bool {
        self.actions.push(Action::Refresh);
        let confirmed = self.wanted.confirmed;
        let Some(entry) = self.wanted.get_mut(Topic::Shard, name) else { return false };
        let was_placed = entry.link.take_if(|it| *it == link).is_some();
        self.own.has_unplaced |= was_placed;
        was_placed && entry.unsubscribed_by <= confirmed
    }

    /// Takes a frame that answers a command of an [`Action::Send`]. True if it is the last one for that action.
    pub fn on_answer(&mut self, cx: &Context, link: u32, reply: &[u8]) -> bool {
        let Some(at) = self.feeds.iter().position(|feed| feed.link == link) else { return true };
        let (feed, is_error) = (&mut self.feeds[at], frame::is_error(reply));
        let Some(question) = feed.questions.front_mut() else { return true };
        if question.purpose == Purpose::Fence && is_error && !reply.starts_with(b"-ERR unknown") {
            return false;
        }
        if let (Some(Verb::Subscribe(topic)), false) = (question.verb, is_error)
            && let Some(entry) = self.wanted.get_mut(topic, string_at(reply, 1))
        {
            entry.was_accepted = true;
        }
        question.frames_left -= 1;
        let is_whole = |question: &mut Question| is_error || question.frames_left == 0;
        let Some(question) = feed.questions.pop_front_if(is_whole) else { return false };
        if !feed.has_ended && !self.was_refused(cx, at, &question, reply) {
            self.on_reply(cx, at, &question, reply);
        }
        question.ends_batch
    }

    /// If the node cannot run the command now, prepares another attempt.
    fn was_refused(&mut self, cx: &Context, at: usize, question: &Question, reply: &[u8]) -> bool {
        let refusal = replay::refusal(Kind::Plain, reply);
        let is_own = matches!(question.purpose, Purpose::Own { .. });
        // The client's own command gets BUSY, as from any server.
        if refusal.is_none() && (is_own || !reply.starts_with(b"-BUSY ")) {
            return false;
        }
        if let Some(name) = &question.shard_channel {
            self.unplace_channel(self.feeds[at].link, name);
            self.own.place_at = cx.now + RETRY_MS;
        } else if !is_own || refusal == Some(Refusal::NotMaster) {
            self.give_up_feed(cx, at);
        }
        if matches!(question.purpose, Purpose::Own { round, .. } if round == self.own.round) {
            self.own.rewind(&self.wanted, false);
            self.own.send_at = cx.now + RETRY_MS;
        }
        true
    }

    fn give_up_feed(&mut self, cx: &Context, at: usize) {
        let feed = &mut self.feeds[at];
        if matches!(feed.listening, Listening::Asked(_)) {
            (feed.may_have_run, feed.has_accepted) = (false, false);
        }
        self.actions.extend([Action::Retire(feed.link), Action::BackOff, Action::Refresh]);
        self.end_feed(cx, at, false);
    }

    fn on_reply(&mut self, cx: &Context, at: usize, question: &Question, reply: &[u8]) {
        let feed = &mut self.feeds[at];
        let mut error = Some(reply).filter(|reply| frame::is_error(reply));
        let is_own = matches!(question.purpose, Purpose::Own { .. }) || question.verb.is_some();
        if feed.mirror == Mirror::Events && !feed.knows_databases && !is_own {
            error = error.and(Some(UNSUPPORTED));
        }
        feed.has_accepted |= error.is_none();
        feed.may_have_run |= error.is_none();
        match question.purpose {
            Purpose::Own { serial, round } => {
                if let Some(change) =
                    self.wanted.change_mut(serial).filter(|_| round == self.own.round)
                {
                    change.unanswered = change.unanswered.saturating_sub(1);
                    change.error = change.error.take().or(error.map(Box::from));
                }
                if feed.mirror == Mirror::Nothing {
                    self.note_answered(at, serial);
                }
            }
            Purpose::Mirror { serial, is_required, is_last } => {
                if let Some(change) = self.wanted.change_mut(serial) {
                    match error {
                        None => change.is_mirrored = true,
                        Some(error) if is_required => change.mirror_error = Some(error.into()),
                        Some(_) => {}
                    }
                }
                if is_last {
                    self.note_answered(at, serial);
                }
            }
            Purpose::Restore => match error.and_then(frame::error) {
                Some(text) => self.halt(Halt::Fail(String::from_utf8_lossy(text).into())),
                None if feed.mirror == Mirror::Nothing && !feed.has_positions() => {
                    self.forget_position(cx, at)
                }
                None => {}
            },
            Purpose::Listen { serial } => self.on_listen(cx, at, serial, reply),
            Purpose::Missed if number(reply) == Some(1) => self.report_gap(cx, Gap::Uncovered),
            Purpose::Missed if error.is_some_and(|it| !it.starts_with(b"-NOPERM")) => {
                self.give_up_feed(cx, at)
            }
            Purpose::Last => {
                self.actions.push(Action::Retire(feed.link));
                self.end_feed(cx, at, false);
            }
            Purpose::Missed | Purpose::Attempt | Purpose::Fence => {}
        }
    }

    fn note_answered(&mut self, at: usize, serial: u64) {
        let feed = &mut self.feeds[at];
        feed.answered = feed.answered.max(serial);
        let has_fresh_position = std::mem::take(&mut feed.has_fresh_position);
        let inbox = self.inboxes.iter_mut().find(|inbox| inbox.is_of(&feed.shard));
        if let (Listening::Yes, Some(Inbox { ring: Some(ring), .. })) = (&feed.listening, inbox) {
            ring.answered = feed.answered;
            // A former master still confirms a SUBSCRIBE, but tells no position before it.
            if has_fresh_position {
                ring.serial = ring.serial.max(serial);
            }
        }
    }

    /// The feed cannot continue from the position that the client has, if it has one.
    fn forget_position(&mut self, cx: &Context, at: usize) {
        let shard = &self.feeds[at].shard;
        if let Some(index) = self.inboxes.iter().position(|inbox| inbox.is_of(shard)) {
            self.inboxes.remove(index);
            if !self.is_empty() {
                self.report_gap(cx, Gap::Uncovered);
            }
        }
    }

    fn on_listen(&mut self, cx: &Context, at: usize, serial: u64, reply: &[u8]) {
        let feed = &mut self.feeds[at];
        if reply.starts_with(b"-GAP ") {
            return self.report_gap(cx, Gap::Overrun);
        }
        let [id, position] = Vec::from_iter(frame::elements(reply).filter_map(number))[..] else {
            if feed.mirror == Mirror::Ring {
                return self.give_up_feed(cx, at);
            }
            feed.listening = Listening::No;
            return self.forget_position(cx, at);
        };
        let Listening::Asked(mut missed) = std::mem::replace(&mut feed.listening, Listening::Yes)
        else {
            return;
        };
        let wanted = &self.wanted;
        missed.date(|time| {
            wanted.confirmed
                + wanted.changes.partition_point(|it| feed.node_time(it.arrived) <= time) as u64
        });
        let (node, answered) = (feed.node, feed.answered);
        let (shard, serial) = (feed.shard.clone(), serial.max(answered));
        let known = self.inboxes.iter().position(|it| it.is_of(&shard) && it.has_id(id));
        self.late.retain(|other| *other != node);
        self.ended.settle(&shard);
        if self.hears_every_shard(cx) {
            self.ended = Default::default();
        }
        let index = known.unwrap_or_else(|| {
            self.forget_position(cx, at);
            self.inboxes.reserve_exact(1);
            self.inboxes.push(Inbox::default());
            self.inboxes.len() - 1
        });
        let ring = Ring { id, shard, node, serial, answered };
        self.inboxes[index].resume(ring, missed, position);
        if known.is_some() {
            cx.stats.subscriber_resumes.increment();
        }
    }
}
