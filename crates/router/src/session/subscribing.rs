//! Connects the [`Subscriber`](super::subscriber::Subscriber) to a session's input, queue and links.
//!
//! A run of changes has one request in the queue, which is never sent. It keeps the place of their confirmations, and later requests
//! wait for it.
//!
//! A subscriber's unread messages do not hold up its requests. The session then reads on, and tells the nodes how much it has buffered,
//! so that `client-output-buffer-limit` still applies.

use super::link::Link;
use super::queue::{Finish, Queue, Request, Traits};
use super::setup::Setup;
use super::state::{ReplyMode, State};
use super::subscriber::{Action, Change, Verb};
use super::{Context, HIGH_WATER, Session, lease};
use crate::command::{self, Command, Kind, Topic};
use resp::{Args, Decoded, Decoder, Limits, Protocol};

const CHANGES: Traits = Traits { kind: Kind::Subscribe(Topic::Channel), ..Traits::LOCAL };

impl State {
    /// What a command does to the subscriptions, if it is the subscriber's to run.
    #[inline]
    pub fn verb_of(&self, command: &Command, args: &Args<'_>) -> Option<Verb> {
        Verb::of(command, args).filter(|verb| {
            self.transaction.is_none() && (*verb != Verb::Ping || self.subscriber.is_active())
        })
    }

    /// Whether the input starts with such a command. Other requests may be large, so their first bytes decide.
    pub fn has_change_next(&self, input: &[u8]) -> bool {
        let head = &input[..input.len().min(32)];
        let has = |word: &[u8]| head.windows(word.len()).any(|it| it.eq_ignore_ascii_case(word));
        (has(b"subscribe") || has(b"ping")) && {
            let (mut decoder, limits) =
                (Decoder::new(), Limits { authenticated: true, ..Limits::default() });
            matches!(decoder.decode(input, &limits), Ok(Decoded::Request { .. })) && {
                let args = decoder.args(input);
                self.verb_of(command::find(&args), &args).is_some()
            }
        }
    }

    /// Whether another command has to stay in the input until the changes are confirmed. In RESP2 they decide whether it is allowed.
    #[inline]
    pub fn awaits_changes(&self, command: &Command) -> bool {
        self.subscriber.is_changing()
            && (self.protocol == Protocol::Resp2 || command.kind != Kind::Plain)
    }

    /// Whether a change may run before the requests in the queue have their replies. After a failure, those run again behind it.
    fn may_pass(&self, queue: &Queue, change: &Change) -> bool {
        let has_events = self.subscriber.hears_events() || change.adds_events();
        let is_change = |it: &Request| it.traits.kind == CHANGES.kind && it.replies == 0;
        let is_independent = |Request { traits, .. }: &Request| {
            self.protocol == Protocol::Resp3
                && traits.kind == Kind::Plain
                && traits.uses_database
                && traits.barrier.is_none()
                && !(traits.may_block || (traits.is_write && has_events))
        };
        let earlier = queue.numbers().rev().map(|number| &queue[number]);
        earlier
            .take_while(|it| has_events || !is_change(it))
            .all(|it| is_change(it) || is_independent(it))
    }
}

impl Link {
    /// Whether subscribers resume on this node, so that publishers need not wait for them.
    pub(super) fn resumes_subscribers(&self, cx: &Context) -> bool {
        !cx.settings.shape.is_cluster() && self.offer.as_ref().is_some_and(|offer| offer.is_sync)
    }

    /// Tells the node roughly how much of its output the client has not read.
    #[inline]
    pub(super) fn report_unread(&mut self, bytes: usize, may_grow: bool) {
        let bytes = bytes - bytes % HIGH_WATER;
        if (bytes < self.unread_bytes || (may_grow && bytes > self.unread_bytes))
            && self.has_served
            && self.offer.is_some()
        {
            self.unread_bytes = bytes;
            self.send_setup(Setup::Ignore, &lease::command("UNREAD", &[bytes as u64]));
        }
    }
}

impl Session {
    /// False if the command has to stay in the input for now.
    pub(super) fn take_change(&mut self, cx: &Context, verb: Verb, args: &Args<'_>) -> bool {
        let (state, end) = (&mut self.state, self.queue.numbers().end);
        let run = state.subscriber.requests().map(|it| it.1).filter(|last| last + 1 == end);
        let is_silent = state.reply_mode != ReplyMode::On;
        let change = Change::new(verb, args, run.unwrap_or(end), is_silent, cx.now);
        self.has_waiting_change =
            !state.subscriber.has_room(cx) || !state.may_pass(&self.queue, &change);
        if self.has_waiting_change {
            return false;
        }
        if run.is_none() {
            self.queue.push(CHANGES, None, &[], 0, Finish::Relay);
        }
        if state.reply_mode == ReplyMode::Skip {
            state.reply_mode = ReplyMode::On;
        }
        state.caching.take_if(|_| self.queue.numbers().len() == 1);
        state.subscriber.change(change);
        cx.stats.requests.increment();
        true
    }

    /// Whether the links are read although the client does not read.
    #[inline]
    pub(super) fn reads_ahead(&self) -> bool {
        (self.has_waiting_change || self.state.subscriber.is_active())
            && !self.queue.is_empty()
            && !self.queue.may_block()
    }

    #[inline]
    pub(super) fn advance_subscriber(&mut self, cx: &Context) {
        if self.state.subscriber.is_unused() || self.is_closed || self.is_tunnel {
            return;
        }
        let home = match self.state.subscriber.needs_home() {
            false => None,
            // A group's link to a former master ends before the next one begins.
            true if !cx.settings.shape.is_cluster() && !self.links.is_empty() => Some(0),
            true => self.link_for(cx, None),
        };
        let (home, is_reading) =
            (home.map(|at| self.links[at].id), self.reads_ahead() || !self.is_congested());
        self.state.subscriber.advance(cx, &self.links, home, is_reading, &mut self.alarm);
        self.serve_subscriber(cx);
    }

    /// Follows each event of the subscriber: delivers what is due, and runs its actions.
    pub(super) fn serve_subscriber(&mut self, cx: &Context) {
        let may_deliver = self.halted.is_none() && !self.is_closed && !self.is_streaming();
        let (State { subscriber, protocol, .. }, turn) =
            (&mut self.state, self.queue.numbers().start);
        if may_deliver && subscriber.deliver(cx, turn, *protocol, &mut self.output) {
            self.held_since = None;
            match subscriber.requests() {
                // The next change may have a deadline of its own.
                Some((next, _)) if next == turn => _ = self.alarm.is_due(cx, cx.now + 1),
                _ => self.queue.settle(turn, &[]),
            }
        }
        for action in std::mem::take(&mut self.state.subscriber.actions) {
            match action {
                Action::Open(node) => _ = self.link_to(cx, node),
                Action::Send(id, setup, bytes) => {
                    let (database, number) = (self.database(cx), self.state.database);
                    for link in self.links.iter_mut().filter(|link| link.id == id) {
                        link.follow_database(cx, database, number);
                        link.send_setup(setup, &bytes);
                    }
                }
                Action::Retire(id) => self
                    .links
                    .iter_mut()
                    .filter(|link| link.id == id)
                    .for_each(|link| link.retire(cx)),
                Action::BackOff => self.backoff.fail(cx.now),
                Action::Refresh => self.wants_refresh = true,
                Action::Halt(why) => self.halt(cx, why),
            }
        }
    }
}
