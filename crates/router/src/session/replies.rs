//! Matches what a node sends with the requests on its link, and passes on what answers none.

use super::link::{Expected, Health};
use super::queue::{Finish, Redirect, Traits};
use super::send::RESUBSCRIBE_MS;
use super::setup::Setup;
use super::state::Transaction;
use super::watch::Watch;
use super::{Context, Session};
use crate::buffer::Buffer;
use crate::cluster::transaction;
use crate::command::Kind;
use crate::frame::{self, Malformed, map_strings};
use crate::replay::{self, NotRun, Refusal, Status};
use keyspace::Database;
use resp::Protocol;

/// A longer reply is passed on while it arrives. Its request can then no longer be replayed.
const STREAM_BYTES: usize = 64 << 10;
/// The same for the reply to a numbered write, which its node stores up to about this size.
const STORED_BYTES: usize = 16 << 20;
/// For how long writes wait for earlier reads, once the node has found their replies too large to keep.
const HOLD_WRITES_MS: u64 = 10_000;

impl Session {
    /// Handles what the driver has added to a link's input.
    pub fn receive(&mut self, cx: &Context, at: usize) {
        self.links[at].heard_at = cx.now;
        let mut input = std::mem::take(&mut self.links[at].input);
        if self.is_tunnel {
            self.receive_in_tunnel(cx, &mut input);
        }
        if !self.is_tunnel && self.read_frames(cx, at, &mut input).is_err() {
            self.warning = Some(format!("{} does not answer in RESP", self.links[at].node));
            self.links[at].health = Health::Broken;
        }
        self.links[at].input = input;
    }

    /// Handles a reply that shares a string with the node's data. If that string is for the client as it is, `write` gets the output and
    /// the slices that follow it, and has to append what it does not send.
    pub fn receive_shared(
        &mut self,
        cx: &Context,
        at: usize,
        reply: &stdx::Spliced,
        write: impl FnOnce(&mut Buffer, &[&[u8]]),
    ) {
        let (head, rest) = reply.bytes.split_at(reply.at);
        let (line_end, tail) = rest.split_at(2);
        let (body, len) = ([reply.body.slices(), vec![line_end]].concat(), reply.body_len + 2);
        self.links[at].input.extend(head);
        self.receive(cx, at);
        let link = &self.links[at];
        let is_next = !(self.is_tunnel
            || self.is_closed
            || link.is_streaming
            || link.health == Health::Broken)
            && link.input.first() == Some(&b'$')
            && link.input.len() == link.scanned
            && link.framer.lacks_only(len);
        if is_next && self.is_direct(at, b'$') {
            let link = &mut self.links[at];
            self.output.move_from(&mut link.input, std::mem::take(&mut link.scanned));
            write(&mut self.output, &body);
            link.framer = frame::Framer::default();
            link.lease.iter_mut().for_each(|lease| lease.received += len);
            link.expected.pop_front();
            self.answered(cx, at, self.queue.numbers().start);
        } else {
            stdx::extend_after(self.links[at].input.tail(), &body, 0);
        }
        self.links[at].input.extend(tail);
        self.receive(cx, at);
    }

    fn read_frames(
        &mut self,
        cx: &Context,
        at: usize,
        input: &mut Buffer,
    ) -> Result<(), Malformed> {
        while !input.is_empty() && !self.is_closed && self.links[at].health != Health::Broken {
            if let Some(len) = self.relay_transaction(cx, at, input) {
                input.consume(len);
                continue;
            }
            let link = &mut self.links[at];
            let (count, is_whole) = link.framer.scan(&input[link.scanned..])?;
            link.scanned += count;
            let (len, is_streaming) = (link.scanned, link.is_streaming);
            if let Some(lease) = &mut link.lease {
                lease.received += count;
            }
            let is_short = !is_streaming && lacks_memory(len - count, len);
            let is_long =
                || len >= STREAM_BYTES && (is_short || !self.awaits_whole_reply(cx, at, len));
            if is_streaming
                || ((is_whole || is_long()) && self.is_direct(at, input[0]))
                || (is_short && self.begins_to_stream_exec(cx, at, input[0]))
            {
                self.output.move_from(input, len);
                self.links[at].is_streaming = !is_whole;
                if is_whole {
                    self.links[at].expected.pop_front();
                    self.answered(cx, at, self.queue.numbers().start);
                }
            } else if is_whole {
                self.on_frame(cx, at, &input[..len]);
                input.consume(len);
            } else {
                break;
            }
            self.links[at].scanned = 0;
            if !is_whole {
                break;
            }
        }
        Ok(())
    }

    /// Whether the next reply could be recovered from another node, if its start stays here.
    fn awaits_whole_reply(&self, cx: &Context, at: usize, len: usize) -> bool {
        let link = &self.links[at];
        link.lease.is_some()
            && link.requests().next().is_some_and(|number| self.queue[number].traits.is_write)
            && len < STORED_BYTES.min(cx.settings.reply_bytes_max / 2)
    }

    /// Without the memory to hold EXEC's reply, passes it on too, unless the connection's state depends on its elements.
    fn begins_to_stream_exec(&mut self, cx: &Context, at: usize, mark: u8) -> bool {
        let (link, first) = (&mut self.links[at], self.queue.numbers().start);
        let is_plain =
            |open: &Transaction| open.queued.iter().all(|(it, _)| !it.kind.changes_state());
        let begins = mark == b'*'
            && !cx.settings.shape.is_cluster()
            && matches!(link.expected.front(), Some(Expected::Request { number, .. }) if *number == first)
            && self.queue[first].traits.kind == Kind::Exec
            && !self.queue[first].traits.is_silent
            && self.state.transaction.as_ref().is_some_and(is_plain);
        if begins {
            // Delivery ends the transaction with this stand-in, which the client does not get.
            link.is_watching = false;
            self.queue[first].traits.is_silent = true;
            self.queue.extend_reply(first, b"*0\r\n");
        }
        begins
    }

    /// Whether a frame that starts with `mark` is the client's next reply, and needs no closer look.
    fn is_direct(&self, at: usize, mark: u8) -> bool {
        let Some(&Expected::Request { number, .. }) = self.links[at].expected.front() else {
            return false;
        };
        let request = &self.queue[number];
        number == self.queue.numbers().start
            && matches!(request.finish, Finish::Relay)
            && !request.traits.is_silent
            && !matches!(mark, b'-' | b'>')
            && !self.state.is_resp2_subscriber()
    }

    fn on_frame(&mut self, cx: &Context, at: usize, frame: &[u8]) {
        if let Some(word) = self.push_kind(at, frame) {
            return self.on_push(cx, at, word, frame);
        }
        let link = &mut self.links[at];
        match link.expected.pop_front() {
            Some(Expected::Setup(setup @ (Setup::Feed | Setup::Changes))) => {
                let is_last = self.state.subscriber.on_answer(cx, link.id, frame);
                if !is_last {
                    link.expected.push_front(Expected::Setup(setup));
                }
                self.serve_subscriber(cx);
                if is_last {
                    self.on_setup_reply(cx, at, setup, frame::OK);
                }
            }
            None if frame::is_error(frame) => link.health = Health::Broken,
            None => self.push(frame),
            Some(Expected::Setup(setup)) => self.on_setup_reply(cx, at, setup, frame),
            Some(Expected::Request { number, frames_left, sent }) => {
                self.queue.extend_reply(number, frame);
                let is_rejected =
                    frame::is_error(frame) && self.queue[number].traits.kind != Kind::Exec;
                if frames_left > 1 && !is_rejected {
                    let frames_left = frames_left - 1;
                    link.expected.push_front(Expected::Request { number, frames_left, sent });
                } else if !self.was_refused(cx, at, number, sent.number != 0) {
                    self.note_node_state(cx, at, number);
                    self.answered(cx, at, number);
                }
            }
        }
    }

    /// The first word of a frame that answers no command.
    fn push_kind<'a>(&self, at: usize, frame: &'a [u8]) -> Option<&'a [u8]> {
        let (link, subscriber, is_push) =
            (&self.links[at], &self.state.subscriber, frame[0] == b'>');
        let awaits_feed =
            matches!(link.expected.front(), Some(Expected::Setup(Setup::Feed | Setup::Changes)));
        let may_be_message =
            self.state.protocol == Protocol::Resp2 && (awaits_feed || subscriber.is_active());
        if !is_push && !may_be_message {
            return None;
        }
        let word = frame::elements(frame).next().and_then(frame::string).unwrap_or_default();
        let is_push =
            is_push || matches!(word, b"message" | b"pmessage" | b"smessage" | b"sunsubscribe");
        (is_push && !(awaits_feed && subscriber.is_confirmation(link.id, word, frame)))
            .then_some(word)
    }

    fn on_push(&mut self, cx: &Context, at: usize, word: &[u8], frame: &[u8]) {
        if self.state.subscriber.on_push(cx, self.links[at].id, word, frame) {
            self.serve_subscriber(cx);
        } else if word == b"invalidate" && cx.settings.shape.is_cluster() {
            let mut visible = Vec::new();
            map_strings(frame, &mut visible, |name| Some(Database::split(name).1));
            self.push(&visible);
        } else {
            self.push(frame);
        }
    }

    /// Passes a push to the client. It never overtakes a reply that arrived earlier, which it may invalidate.
    pub(super) fn push(&mut self, frame: &[u8]) {
        if self.halted.is_some() {
            // Earlier ones may be missing.
            return;
        }
        if self.queue.has_undelivered_reply() || self.is_streaming() {
            self.queue.push_reply(Traits::LOCAL, frame, Finish::Relay);
        } else {
            self.output.extend(frame);
        }
    }

    /// If the request's reply is a refusal, prepares its replay.
    fn was_refused(&mut self, cx: &Context, at: usize, number: usize, is_numbered: bool) -> bool {
        let (request, link) = (&self.queue[number], &mut self.links[at]);
        let kind = request.traits.kind;
        let outcome = if kind == Kind::Exec {
            transaction::outcome(request.reply())
        } else {
            Some(request.reply())
        };
        if let Some(why) = outcome.filter(|_| is_numbered).and_then(replay::not_run) {
            match why {
                NotRun::AfterRefusal | NotRun::WouldBlock => {}
                NotRun::AfterLargeReply => self.holds_writes_until = cx.now + HOLD_WRITES_MS,
                NotRun::NoSession => link.abandon_lease(),
            }
            self.interrupt(cx, number, Status::Refused);
            return true;
        }
        let (status, redirect) = match outcome.and_then(|reply| replay::refusal(kind, reply)) {
            None => return false,
            Some(Refusal::Redirect { is_ask, slot, host, port }) => {
                let node = cx.topology.find(host, port, link.node);
                let is_plausible =
                    node != Some(link.node) && (kind != Kind::Script || request.slot == Some(slot));
                if !cx.settings.shape.is_cluster() || !is_plausible {
                    return false;
                }
                self.wants_refresh |= !is_ask || node.is_none();
                if request.traits.publishes && !is_ask {
                    // This may be the first sign of a failover, after which subscribers are about to move.
                    self.backoff.until = cx.now + RESUBSCRIBE_MS;
                }
                let status = if is_ask { Status::Migrated } else { Status::Refused };
                (status, node.map(|node| Box::new(Redirect { node, is_ask })))
            }
            Some(Refusal::Migrating) if !cx.settings.shape.is_cluster() => return false,
            // Nothing in the slot may overtake a script that can use any of its keys, or a WATCH.
            Some(Refusal::Migrating)
                if (request.traits.runs_script || kind == Kind::Watch)
                    && link.database != Database::Spread =>
            {
                (Status::Refused, None)
            }
            Some(Refusal::Migrating) => (Status::Migrated, None),
            Some(Refusal::Unavailable) => (Status::Refused, None),
            Some(Refusal::NotMaster) => {
                // The node may be about to exit, which would leave the outcome of another attempt unknown.
                link.retire(cx);
                self.wants_refresh = true;
                (Status::Refused, None)
            }
        };
        if redirect.is_none() || request.redirect.is_some() {
            self.backoff.fail(cx.now);
        }
        self.queue[number].redirect = redirect;
        self.interrupt(cx, number, status);
        true
    }

    /// Records the state that belongs to one node.
    pub(super) fn note_node_state(&mut self, cx: &Context, at: usize, number: usize) {
        let (request, link) = (&self.queue[number], &mut self.links[at]);
        match request.traits.kind {
            _ if frame::is_error(request.reply()) => {}
            Kind::Watch => {
                let watch =
                    self.state.watch.get_or_insert_with(|| Watch::new(cx, request.slot, link.node));
                watch.add(link, self.queue.bytes(number), request.reply());
                self.queue.take_reply(number);
                self.queue.extend_reply(number, frame::OK);
            }
            Kind::Exec | Kind::Unwatch => link.is_watching = false,
            // A node with `cluster-databases` has really selected one, and the user may lack the permission to go back.
            Kind::Select if cx.settings.shape.is_cluster() && !link.knows_databases => {
                let number =
                    frame::elements(self.queue.bytes(number)).nth(1).and_then(frame::string);
                if number != Some(b"0") {
                    link.retire(cx);
                }
            }
            _ => {}
        }
    }

    pub(super) fn answered(&mut self, cx: &Context, at: usize, number: usize) {
        let request = &self.queue[number];
        if !request.traits.kind.changes_state() || request.traits.is_write {
            cx.outages.end(self.links[at].node, request.traits.is_write);
        }
        if request.traits.is_write && (request.slot.is_some() || !cx.settings.shape.is_cluster()) {
            self.links[at].written_slot = request.slot.or(Some(0));
            self.state.writes.note_write();
        }
        self.links[at].has_unknown_state |=
            request.traits.may_set_unknown_state && !frame::is_error(request.reply());
        if number == self.queue.numbers().start {
            (self.held_since, self.interrupted_since) = (None, None);
        }
        if let Some(error) = replay::unescape(request.traits.kind, request.reply()) {
            self.queue.take_reply(number);
            self.queue.extend_reply(number, &error);
        }
        self.queue.set_status(number, Status::Answered);
        // At once, because the state decides how the next frame is read.
        self.deliver(cx);
    }
}

/// Whether a reply that has grown from `before` to `len` bytes should be held no longer. That is well before the memory guard would
/// disconnect its client, because the reply may hold what a write has removed.
#[inline]
fn lacks_memory(before: usize, len: usize) -> bool {
    const LOOK_BYTES: usize = 512 << 10;
    const MARGIN_BYTES: usize = 16 << 20;
    len / LOOK_BYTES > before / LOOK_BYTES
        && os::memory::available().is_some_and(|free| free < (MARGIN_BYTES + 6 * len) as u64)
}
