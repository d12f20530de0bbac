//! Sends queued requests, holds them while there is no master, and replays them after a failure.

use super::barrier::{self, Barrier};
use super::link::{Expected, Sent};
use super::outage::Held;
use super::queue::{Finish, Request};
use super::setup::Setup;
use super::watch::Watch;
use super::{Context, Pace, Session, source};
use crate::cluster::{Layout, UNCONFINED, guard};
use crate::command::Kind;
use crate::replay::{self, Attempt, Status};
use crate::{cluster, frame, lock};
use stdx::MonoMs;

const BACKOFF_MS_MAX: u64 = 200;
/// Failures that are further apart than this are separate incidents.
const INCIDENT_MS: u64 = 1000;
/// Where subscribers cannot resume, publishing waits this long after a failover, so that they reach the new master first. So do
/// commands that name other clients, and those that count them unless the master itself waits for the routers.
pub const RESUBSCRIBE_MS: u64 = 250;

/// The pause before the next connection attempt or replay.
#[derive(Default)]
pub struct Backoff {
    pub failures: u32,
    pub until: MonoMs,
}

impl Backoff {
    pub fn fail(&mut self, now: MonoMs) {
        if !self.is_active(now) {
            self.failures = if now.since(self.until) > INCIDENT_MS {
                1
            } else {
                self.failures.saturating_add(1)
            };
            self.until = now + (1 << self.failures.min(16)).min(BACKOFF_MS_MAX);
        }
    }

    pub fn is_active(&self, now: MonoMs) -> bool {
        now < self.until
    }
}

impl Session {
    pub(super) fn send(&mut self, cx: &Context) {
        self.links.iter_mut().for_each(|link| link.needs_header = true);
        while self.pace != Pace::Draining
            && !self.is_closed
            && self.halted.is_none()
            && let Some(number) = self.queue.next_unsent()
            && !self.must_await_earlier(cx, number)
            && self.has_turn(cx, number)
            && !self.is_abandoned(number)
        {
            if let Some(reply) = self.own_answer(cx, number) {
                if number != self.queue.numbers().start {
                    return;
                }
                self.end_transaction_on_node(cx);
                return self.queue.settle(number, &reply);
            }
            let subscriber = &self.state.subscriber;
            let link = match subscriber.requests().filter(|changes| changes.0 == number) {
                None => self.ready_link(cx, number),
                Some(_)
                    if number == self.queue.numbers().start
                        && subscriber.is_held(cx, &self.links) =>
                {
                    None
                }
                Some(_) => return,
            };
            let may_time_out = link.is_none() || self.queue[number].is_replay;
            if may_time_out && self.has_pending_state() && number != self.queue.numbers().start {
                // What a timeout means for it depends on the earlier replies.
                return;
            }
            if may_time_out {
                let (request, since) =
                    (&self.queue[number], *self.held_since.get_or_insert(cx.now));
                let held = Held { request, since, home: self.home, backoff: &self.backoff };
                if held.has_expired(cx, &mut self.alarm) {
                    match held.may_skip(cx) {
                        true => self.queue.settle(number, cluster::SKIPPED),
                        false if self.time_out(cx, number) => {}
                        false => return,
                    }
                    if self.queue.can_deliver() { return } else { continue }
                }
            }
            let Some(at) = link else { return };
            if !self.may_share(number, at) {
                // It may have just become a barrier that runs alone.
                if number == self.queue.numbers().start { continue } else { return }
            }
            let (kind, bytes) = (self.queue[number].traits.kind, self.queue.bytes(number));
            let refusal = source::refusal(cx, kind, bytes, self.state.login.is_none());
            let is_needless = self.queue[number].is_correction && self.links[at].knows_databases;
            match refusal.or_else(|| is_needless.then(|| b"*0\r\n".into())) {
                Some(reply) => self.queue.settle(number, &reply),
                None => self.transmit(cx, number, at),
            }
        }
    }

    /// What is known of the layout that a request depends on.
    fn layout<'a>(&self, cx: &'a Context, number: usize) -> &'a Layout {
        let is_concerned = self.queue[number].traits.uses_database && self.state.database == 0;
        if is_concerned { &cx.layout } else { &Layout::Agreed }
    }

    fn must_await_earlier(&self, cx: &Context, number: usize) -> bool {
        // As in SET followed by PUBLISH, where the second must not overtake the first on another node.
        let follows_keys = || {
            let earlier =
                (self.queue.numbers().start..number).rev().map(|number| &self.queue[number]);
            let mut in_flight = earlier.filter(|request| request.status() == Status::InFlight);
            let Request { slot, traits, .. } = self.queue[number];
            // A session keeps the order of its own link.
            let is_ordered = |node| {
                self.links
                    .iter()
                    .all(|link| link.is_idle() || (Some(link.node) == node && link.lease.is_some()))
            };
            match slot {
                None => {
                    in_flight.next().is_some_and(|request| request.slot.is_some())
                        && !is_ordered(self.home)
                }
                Some(slot) => {
                    (traits.kind == Kind::Exec || cx.settings.shape.has_shards())
                        && traits.publishes
                        && !is_ordered(cx.topology.owner(slot))
                }
            }
        };
        let follows_large_read = || {
            let is_read = |request: &Request| {
                !request.traits.is_write && request.status() == Status::InFlight
            };
            cx.now < self.holds_writes_until
                && self.queue[number].traits.is_write
                && number > self.queue.numbers().start
                && is_read(&self.queue[number - 1])
        };
        // While its slot migrates, a node refuses the script and runs the write. In a session it refuses both.
        let follows_script = || {
            let mut earlier =
                (self.queue.numbers().start..number).rev().map(|number| &self.queue[number]);
            let traits = self.queue[number].traits;
            traits.is_write
                && !traits.runs_script
                && self.database(cx) != keyspace::Database::Spread
                && self.links.iter().any(|link| link.lease.is_none() && !link.is_idle())
                && (earlier.find(|it| it.traits.is_write || it.traits.runs_script))
                    .is_some_and(|it| it.traits.runs_script && it.status() == Status::InFlight)
        };
        self.queue.in_flight() > 0
            && (self.pace == Pace::Serial
                || (cx.settings.shape.is_cluster() && (follows_keys() || follows_script()))
                || follows_large_read())
    }

    /// The reply to a request that its node would answer wrongly, not knowing what happened on another link.
    fn own_answer(&mut self, cx: &Context, number: usize) -> Option<Vec<u8>> {
        if let Layout::Refused(why) = self.layout(cx, number) {
            return Some(frame::error_reply(format!("ERR The router refuses database 0: {why}")));
        }
        let commits = self.commits(number);
        let (request, state) = (&self.queue[number], &mut self.state);
        match request.traits.kind {
            Kind::Exec if commits => {
                let is_lost = state.watch.as_mut().is_some_and(|watch| watch.is_lost(cx));
                if state
                    .transaction
                    .as_ref()
                    .is_some_and(|it| it.is_doomed || (is_lost && it.has_error))
                {
                    return Some(frame::error_reply(
                        "EXECABORT Transaction discarded because of previous errors.",
                    ));
                }
                if is_lost && number == self.queue.numbers().start {
                    cx.stats.lost_watches.increment();
                }
                is_lost.then(|| frame::reply(state.protocol, resp::Reply::null_array))
            }
            Kind::Wait if state.writes.report_doubt() => {
                let is_waitaof = frame::elements(self.queue.bytes(number)).count() == 4;
                Some(if is_waitaof { "*2\r\n:0\r\n:0\r\n" } else { ":0\r\n" }.into())
            }
            _ => None,
        }
    }

    pub(super) fn end_transaction_on_node(&mut self, cx: &Context) {
        if !cx.settings.shape.is_cluster() && self.state.transaction.is_some() {
            for link in &mut self.links {
                // An arity error makes EXEC abort. The user may lack the permission for DISCARD.
                link.send_setup(Setup::Ignore, &frame::command(["GET"]));
                link.send_setup(Setup::Ignore, &frame::command(["EXEC"]));
            }
        }
    }

    fn ready_link(&mut self, cx: &Context, number: usize) -> Option<usize> {
        if cx.topology.is_paused() {
            return None;
        }
        let request = &self.queue[number];
        let traits = request.traits;
        let after_failure = request.is_replay.then_some(self.backoff.until);
        let commits = self.commits(number);
        let watcher = self.state.watch.as_ref().filter(|_| commits).and_then(|it| it.node);
        let at = match request.redirect.as_ref().map(|redirect| redirect.node).or(watcher) {
            Some(node) => self.link_to(cx, node)?,
            None => self.link_for(cx, request.slot)?,
        };
        if self.links[at].lacks_state && !traits.kills {
            self.links[at].retire(cx);
        }
        if *self.layout(cx, number) == Layout::Unknown {
            return None;
        }
        let after_failover = cx.failover_at.filter(|_| {
            let link = &self.links[at];
            let counts =
                traits.counts_clients || (traits.publishes && !link.resumes_subscribers(cx));
            traits.names_clients
                || (counts && !link.offer.as_ref().is_some_and(|it| it.awaits_routers))
        });
        let not_before = after_failover.map(|time| time + RESUBSCRIBE_MS).max(after_failure);
        // A client's own later changes are confirmed after this request, so it cannot wait for any.
        if cx.common.precedence.is_in_use() && !self.state.subscriber.is_changing() {
            let (since, bytes) = (self.held_since.unwrap_or(cx.now), self.queue.bytes(number));
            if cx.common.precedence.holds(
                cx,
                since,
                traits,
                bytes,
                self.links[at].resumes_subscribers(cx),
            ) {
                self.alarm.is_due(cx, cx.now + 1);
                return None;
            }
        }
        let is_ready = (self.links[at].is_ready() || self.may_follow_setup(number, at))
            && not_before.is_none_or(|time| self.is_due(cx, time));
        let needs_lease = traits.is_write && self.links[at].lease.is_none() && !self.needs_login();
        let (link, state) = (&mut self.links[at], &mut self.state);
        let mut may_ask = || self.alarm.is_due(cx, self.backoff.until);
        (is_ready
            && (traits.kind != Kind::Wait || state.writes.move_to(cx, link, &mut may_ask))
            && (!commits || state.watch.as_mut().is_none_or(|it| it.move_to(link, &mut may_ask)))
            && (!needs_lease || link.lease_for_write(cx, state, &self.broken, may_ask)))
        .then_some(at)
    }

    fn transmit(&mut self, cx: &Context, number: usize, at: usize) {
        let Request { traits, replies, .. } = self.queue[number];
        if replies == 0 {
            return self.queue.settle(number, &[]);
        }
        let (database, link) = (self.database(cx), &mut self.links[at]);
        link.follow_database(cx, database, self.state.database);
        link.database_number
            .take_if(|_| traits.kind == Kind::Reset && cx.settings.shape.has_shards());
        let is_unguarded = traits.runs_script
            && cx.settings.shape.is_cluster()
            && database == keyspace::Database::Spread
            && !(link.knows_databases || cx.settings.allows_unconfined_scripts);
        if is_unguarded && {
            let scripts = lock(&cx.common.scripts);
            guard::walks_database(self.queue.bytes(number), |hash| scripts.source(hash))
        } {
            return self.queue.settle(number, &frame::error_reply(guard::WALK_REFUSED));
        }
        let changed = if self.queue[number].needs_help && !link.knows_databases {
            let scripts = lock(&cx.common.scripts);
            let guarded = guard::rewrite(database, self.queue.bytes(number), |hash| {
                scripts.source(hash).or_else(|| self.state.transaction.as_ref()?.source(hash))
            });
            if guarded.is_none() {
                return self.queue.settle(number, &frame::error_reply(UNCONFINED));
            }
            guarded
        } else if traits.kind == Kind::Watch {
            Watch::ask_for_marks(link, self.queue.bytes(number))
        } else if traits.barrier == Some(Barrier::Pop) {
            Some(barrier::attempt(self.queue.bytes(number)))
        } else if traits.may_block {
            let (request, bytes) = (&self.queue[number], self.queue.bytes(number));
            match self.blocking.prepare(cx.now, link, request, bytes, self.state.caching.is_some())
            {
                Ok(changed) => changed,
                Err(reason) => return self.disconnect(reason),
            }
        } else {
            source::translate(cx, link, traits.kind, self.queue.bytes(number))
        };
        let (request, link) = (&self.queue[number], &mut self.links[at]);
        if request.redirect.as_ref().is_some_and(|redirect| redirect.is_ask) {
            link.send_own(Setup::Ignore, &frame::command(["ASKING"]), 0);
        }
        if request.is_own {
            link.mark_own(0);
        }
        let sent = Sent { number: link.number(replies, traits.is_write), offset: link.output_end };
        link.write(changed.as_deref().unwrap_or(self.queue.bytes(number)));
        link.last_request = number;
        link.expected.push_back(Expected::Request { number, frames_left: replies, sent });
        if matches!(traits.kind, Kind::Auth | Kind::Hello)
            && self.state.login.is_none()
            && self.nodes_need_login != Some(false)
        {
            link.ask_role();
        }
        if link.lacks_state {
            link.retire(cx);
        }
        if request.is_replay {
            cx.stats.replays.increment();
        }
        self.queue.take_reply(number);
        self.queue.set_status(number, Status::InFlight);
        self.sent_at = cx.now;
    }

    /// False if the request stays in the queue.
    fn time_out(&mut self, cx: &Context, number: usize) -> bool {
        cx.stats.timeouts.increment();
        let request = &mut self.queue[number];
        let mut text = format!(
            "MASTERDOWN No master accepted the command within the router's hold timeout of {} ms.",
            cx.settings.hold_timeout_ms
        );
        if let Some(refusal) = frame::frames(request.reply()).find_map(frame::error) {
            text += &format!(" The last reply was: {}", String::from_utf8_lossy(refusal));
        }
        let subscriber = &mut self.state.subscriber;
        if subscriber.requests().is_some_and(|changes| changes.0 == number) {
            match subscriber.end_ping(Some(&frame::error_reply(&text))) {
                true => _ = self.alarm.is_due(cx, cx.now + 1),
                false => self.fail(text),
            }
            return false;
        }
        // What follows in a pipeline would run in the wrong database, or outside its transaction.
        let kind = request.traits.kind;
        let is_fatal = match cx.settings.shape.is_cluster() {
            true => kind.changes_state() && kind != Kind::Exec,
            false => kind.changes_state() || self.state.transaction.is_some(),
        };
        if is_fatal || request.replies == 0 || self.nodes_need_login.is_none() {
            request.finish = Finish::Close;
        }
        self.queue.settle(number, &frame::error_reply(text));
        true
    }

    /// A request that was in flight has got no usable reply.
    pub(super) fn interrupt(&mut self, cx: &Context, number: usize, status: Status) {
        self.queue.set_status(number, status);
        self.pace = Pace::Draining;
        self.interrupted_since.get_or_insert(self.sent_at);
        // A node had accepted this command, so the time for which it was held before that no longer counts.
        if self.queue[number].traits.may_block && cx.now.since(self.sent_at) > BACKOFF_MS_MAX {
            self.held_since = None;
        }
    }

    /// Ends draining.
    pub(super) fn recover(&mut self, cx: &Context) {
        if self.pace != Pace::Draining || self.queue.in_flight() > 0 || self.is_closed {
            return;
        }
        let (queue, first) = (&self.queue, self.queue.numbers().start);
        let attempts = queue.numbers().map(|number| &queue[number]).map(|request| {
            let was_aborted =
                request.traits.kind == Kind::Exec && request.reply().starts_with(b"-EXECABORT");
            Attempt {
                status: request.status(),
                is_write: request.traits.is_write && !was_aborted,
                slot: request.slot,
            }
        });
        let Some(replayed) =
            replay::select(attempts, |index| cluster::keys_in(queue.bytes(first + index)))
        else {
            return self.doubt(cx, "its requests cannot be replayed");
        };
        let has_changed_state = |index: &usize| {
            let request = &queue[first + index];
            request.status() == Status::Answered && request.traits.kind.changes_state()
        };
        let is_ahead = replayed.iter().any(has_changed_state);
        let has_failed = is_ahead || !self.has_to_block();
        self.separate_barriers();
        for index in &replayed {
            self.queue[first + index].is_replay |= has_failed;
            // A refused EXEC has ended the watch on its node.
            if has_failed
                && self.queue[first + index].traits.kind == Kind::Exec
                && let Some(watch) = &mut self.state.watch
            {
                watch.node = None;
            }
            self.queue.set_status(first + index, Status::Unsent);
        }
        for number in self.queue.numbers() {
            if self.queue[number].status() == Status::Answered {
                self.queue.set_status(number, Status::Settled);
            }
        }
        self.pace = if has_failed { Pace::Serial } else { Pace::Pipelined };
        self.interrupted_since.take_if(|_| !has_failed);
        self.queue.seal();
        // The refusal has spoiled these on the node. A new link starts from the state that the client knows.
        let is_spoiled =
            is_ahead || self.state.transaction.is_some() || self.state.caching.is_some();
        while is_spoiled
            && !replayed.is_empty()
            && !cx.settings.shape.is_cluster()
            && !self.links.is_empty()
        {
            self.drop_link(cx, 0);
        }
    }
}
