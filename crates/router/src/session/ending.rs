//! Ends a session so that its client learns the outcome of every request that has run.
//!
//! Whatever the cause, a session first *halts*: it sends nothing more. It closes once nothing is in flight. Only a reply that is
//! unknown, or too large to hold, closes it sooner.
//!
//! A blocked pop may be served at any moment, so closing its link could lose an element. Instead the router *recalls* it, by ending
//! only the link's output. The node then sends the reply, or refuses the command, or closes the link, which a resume settles.
//! A client that has only closed its sending side still reads, so its pop gets one attempt, which ends if it has to block.

use super::{Context, Session};
use crate::buffer::Buffer;
use stdx::MonoMs;

/// A client whose input has ended may have given up on a request that has waited this long, and repeated it elsewhere.
const GIVEN_UP_MS: u64 = 1000;

/// Why a session has halted.
pub enum Halt {
    /// Its client may repeat the unsent requests elsewhere, so they must not run later.
    InputEnded,
    /// The router disconnects the client for this reason.
    Disconnect(&'static str),
    /// The same, with this error as the last reply.
    Fail(String),
}

/// How a link's output ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    AfterRequests,
    /// What the node has not read need not run.
    Recall,
}

impl Session {
    pub(super) fn halt(&mut self, cx: &Context, why: Halt) {
        self.halted.get_or_insert(why);
        self.end_input(cx.now);
        self.close_if_settled();
    }

    fn close_if_settled(&mut self) {
        match self.halted.take_if(|_| self.queue.in_flight() == 0) {
            None => {}
            Some(Halt::InputEnded) => self.is_closed = true,
            Some(Halt::Disconnect(reason)) => self.disconnect(reason),
            Some(Halt::Fail(error)) => self.fail(error),
        }
    }

    /// Its requests cannot proceed at once. If the client has ended its input, they wait for [`GIVEN_UP_MS`] in all.
    /// During a shutdown the client still waits, and they go on only while others are in flight.
    pub(super) fn halt_if_input_ended(&mut self, cx: &Context) {
        let halts = match self.is_stopping {
            true => self.queue.in_flight() == 0,
            false => self.input_ended_at.is_some() && self.has_waited_too_long(cx),
        };
        if halts {
            self.halt(cx, Halt::InputEnded);
        }
    }

    fn has_waited_too_long(&mut self, cx: &Context) -> bool {
        let held_since = self.held_since.filter(|_| self.queue.next_unsent().is_some());
        let since = held_since.into_iter().chain(self.interrupted_since).min();
        since.is_some_and(|since| self.alarm.is_due(cx, since + GIVEN_UP_MS))
    }

    /// Whether a request may block, and is not to be sent because the input has ended.
    #[inline]
    pub(super) fn is_abandoned(&self, number: usize) -> bool {
        self.input_ended_at.is_some() && {
            let request = &self.queue[number];
            let has_had_attempt = request.is_replay && request.redirect.is_none();
            request.traits.may_block
                && (self.is_stopping || self.halted.is_some() || has_had_attempt)
        }
    }

    /// The start of a step after the input has ended.
    pub(super) fn give_up_held_requests(&mut self, cx: &Context) {
        if self.has_waited_too_long(cx) {
            self.halt_if_input_ended(cx);
        }
    }

    /// The end of such a step.
    pub(super) fn wind_down(&mut self, cx: &Context, ended_at: MonoMs) {
        if self.queue.may_block() {
            let is_late = self.queue.in_flight() > 0 && cx.now.since(self.sent_at) >= GIVEN_UP_MS;
            let recalls = is_late || self.is_abandoned(self.queue.numbers().start);
            if recalls {
                self.halt(cx, Halt::InputEnded);
            }
            // A reply that has begun to arrive needs no recall.
            let blocked = self
                .links
                .iter_mut()
                .filter(|link| !link.is_idle() && !link.is_streaming && link.input.is_empty());
            for link in blocked {
                link.end = Some(if recalls { End::Recall } else { End::AfterRequests });
                link.retire(cx);
            }
        }
        if self.has_waited_too_long(cx)
            || self.backoff.is_active(cx.now)
            || cx.topology.masters().is_empty()
        {
            self.halt_if_input_ended(cx);
        }
        if self.halted.is_some() {
            (self.input, self.scout) = (Buffer::default(), None);
            self.close_if_settled();
        }
        if self.queue.is_empty() && (self.is_starved || self.input.is_empty()) {
            match self.links.first_mut().filter(|_| self.is_tunnel) {
                Some(link) => link.end = Some(End::AfterRequests),
                None => self.is_closed = true,
            }
        }
        let progress_at = self.links.iter().map(|link| link.heard_at).fold(ended_at, MonoMs::max);
        self.is_closed |= self.is_due(cx, progress_at + cx.settings.hold_timeout_ms);
    }
}
