//! The path of a client's request: admission, locks, the command itself, the log and the reply.

mod account;
mod admit;
pub(crate) mod block;
pub mod connection;
mod cost;
pub(crate) mod databases;
mod effects;
pub(crate) mod gate;
pub(crate) mod key_migration;
mod locks;
mod login;
mod long_sort;
pub(crate) mod notify;
pub(crate) mod open_sentinel;
mod output_limit;
pub(crate) mod prepare;
pub(crate) mod propagate;
mod redirect_blocked;
pub(crate) mod registry;
pub mod replay;
mod request;
pub(crate) mod reserved;
mod retry;
mod route;
mod run;
pub(crate) mod script;
mod scripts;
pub(crate) mod sentinel_mode;
mod served;
pub(crate) mod session;
mod stream_writes;
mod sync_mode;
mod transaction;
pub(crate) mod worker;

pub(crate) use self::account::{Timing, is_slow};
pub(crate) use self::admit::Admission;
pub(crate) use self::admit::{LOADING, command_allowed};
pub(crate) use self::cost::Cost;
use self::locks::Unavailable;
pub(crate) use self::long_sort::HalfSorted;
use self::request::{Request, Stop};
pub(crate) use self::route::NOT_LOCAL;
use self::run::Outcome;
pub(crate) use self::sync_mode::NOT_APPOINTED;
use crate::base::stats::bump;
use crate::exec::connection::{HoldReason, State};
use crate::exec::prepare::Prepared;
use crate::exec::registry::CommandRef;
use crate::exec::session::{Caller, ReplyMode};
use crate::messages::tracking::Own;
use crate::{Mode, Node, Session, Worker};
use commands::{CommandError, Flags};
use keyspace::{Keys, Obstacle, Place, StripeMask};
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

/// What the connection does after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Goes on with the next request.
    Continue,
    /// Waits: no request is read until a message answers.
    Blocked,
    /// The request may take long and was not run, or only a part of a SORT or FLUSHDB was. It is to be
    /// given again outside the event loop.
    Long,
    /// The request was not run because a lock is taken. It is to be given again.
    Park(Obstacle),
    /// The request was not run; it is to be given again after [`crate::Message::Resume`].
    Hold(HoldReason),
    /// Ends when the replies are sent.
    Close,
}

/// Commands that are run, not queued, inside MULTI.
pub(crate) fn runs_inside_multi(name: &str) -> bool {
    matches!(name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
}

/// EXEC is shown to monitors behind its commands, SELECT with the database that it has selected, and RESET to those that
/// are monitors still.
fn is_shown_behind(command: CommandRef) -> bool {
    matches!(command.spec.name, "exec" | "select" | "reset")
}

impl Node {
    /// Runs one request of a connection and writes its reply.
    pub fn handle(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        let prepared = self.prepare(session.db, args, session.last_command());
        self.handle_prepared(worker, session, prepared, args, reply)
    }

    /// As [`Node::handle`], with what [`Node::prepare_batch`] has found for these arguments.
    pub fn handle_prepared(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        prepared: Prepared,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        worker.follow_settings(self);
        if prepared.command.is_none()
            && session.info.is_router.load(Relaxed)
            && args.is(0, "router")
        {
            return crate::command::router::run(self, worker, session, args, reply);
        }
        if self.messages.tracking.is_active() {
            // Who asks hears of keys that go for lack of room before the reply. Source: redis 7.2 `server.c:processCommand`.
            let mut before = Vec::new();
            let mut own = Own { id: session.info.id, after: &mut before };
            self.messages.tracking.limit_tracking(worker.settings.memory.tracking_keys, &mut own);
            reply.buffer_mut().extend_from_slice(&before);
        }
        let mark = reply.mark();
        let asked =
            match worker.routes.is_some() && worker.settings.config.cluster_slot_stats_enabled {
                true => account::slot_asked(session, prepared.command, args),
                false => None,
            };
        let start_us = worker.now.mono_us;
        let next = match worker.settings.config.client_output_buffer_limit.normal.hard_bytes {
            0 => self.process(worker, session, prepared, args, reply),
            bytes => self.within_limit(bytes, session, reply, |session, reply| {
                self.process(worker, session, prepared, args, reply)
            }),
        };
        self.after_unlock(worker, &mut Own { id: session.info.id, after: &mut session.after });
        session.routed.count(|| replay::ending(next), reply, mark, session.multi.is_some());

        if let Some(asked) = asked
            && next == Next::Continue
        {
            let usec = worker.now.mono_us.saturating_sub(start_us);
            self.slots.cluster.slot_stats.note(asked, usec, reply.len_since(mark));
        }

        let is_put_off = matches!(next, Next::Long | Next::Park(_));
        session.was_monitored &= is_put_off;
        if is_put_off || matches!(next, Next::Hold(_)) {
            // It comes again: what counts for one command is still to count for it.
            session.info.set_held(!is_put_off);
            return next;
        }
        (session.flush_slot, session.routed.own_command) = (0, None);
        if session.asking && session.multi.is_none() {
            // It counts for one command. Source: redis 7.0 `networking.c:resetClient`.
            session.asking = prepared.command.is_some_and(|command| command.spec.name == "asking");
        }
        if session.caching && session.multi.is_none() {
            // CLIENT CACHING counts for the next command, or transaction; other words of CLIENT
            // do not use it up. Source: redis 7.0 `networking.c:resetClient`.
            session.caching =
                prepared.command.is_some_and(|command| command.spec.name.starts_with("client|"));
        }
        if next == Next::Blocked
            && session.is_silenced()
            && let State::Blocked(waiting) = &mut session.state
        {
            waiting.is_silenced = true;
        }
        match session.reply_mode {
            ReplyMode::On => {}
            ReplyMode::Off => reply.rewind(mark),
            ReplyMode::Skip => {
                reply.rewind(mark);
                session.reply_mode = ReplyMode::On;
            }
            ReplyMode::SkipNext => session.reply_mode = ReplyMode::Skip,
        }
        // Messages are no replies: CLIENT REPLY does not silence them.
        if !session.pushes.is_empty() {
            self.wait_as_push(worker);
            let pushes = std::mem::take(&mut session.pushes);
            reply.unshare();
            let own: Vec<u8> = reply.since(mark).to_vec();
            reply.rewind(mark);
            reply.buffer_mut().extend_from_slice(&pushes);
            reply.buffer_mut().extend_from_slice(&own);
        }
        if !session.after.is_empty() {
            reply.buffer_mut().extend_from_slice(&std::mem::take(&mut session.after));
        }
        next
    }

    fn process(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        prepared: Prepared,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        // Monitors would see a command twice if it were tried.
        let is_untried = session.routed.is_tried && self.clients.monitors.any();
        if let Some(text) =
            session.routed.refusal_of_all().or(is_untried.then_some(::replay::WOULD_BLOCK))
        {
            reply.error(text);
            return Next::Continue;
        }
        let Some(command) = prepared.command else {
            session.info.last_command.store(u32::MAX, Relaxed);
            return self.refuse(session, None, &self.no_command(args), reply);
        };
        session.info.last_command.store(command.index as u32, Relaxed);
        if session.half_sorted.is_some() {
            return match worker.mode {
                Mode::EventLoop => Next::Long,
                _ => self.end_sort(worker, session, command, args, reply),
            };
        }
        if !command.spec.arity_fits(args.len())
            && (session.multi.is_some() || databases::sweep(&session.info, command, args).is_none())
        {
            let error = CommandError::arity(command.spec.name);
            return self.reject(worker, session, command, &error, reply);
        }
        let caller = session.caller;
        if caller == Caller::Master {
            if self.holds_stream(worker, session, command, args) {
                return Next::Hold(HoldReason::Pause);
            }
        } else if caller.is_client() {
            self.note_era(worker);
            self.look_for_room(worker);
            if session.early_password.is_some() {
                self.confirm_login(session);
            }
            match self.admit(worker, session, command, args) {
                Admission::Run => {
                    // The invalidation of a key evicted for this command precedes its reply.
                    if worker.settings.memory.data != 0
                        && !session.info.track().is_empty()
                        && let Some(mailbox) = self.base.mailboxes.get(worker.index)
                        && mailbox.is_signalled()
                    {
                        session.pushes.extend(mailbox.take_pushes(session.id()));
                    }
                }
                Admission::Held(reason) => return Next::Hold(reason),
                Admission::Refuse(error) => {
                    return self.reject(worker, session, command, &error, reply);
                }
            }
        }
        if let Some(multi) = &mut session.multi
            && !runs_inside_multi(command.spec.name)
        {
            multi.push(command, args);
            let limit = worker.settings.config.client_query_buffer_limit;
            if multi.bytes as u64 > limit && caller.is_client() {
                self.clients.note_over_query_limit(&session.info);
                return Next::Close;
            }
            session.publish_state();
            reply.simple("QUEUED");
            return Next::Continue;
        }
        if worker.mode == Mode::EventLoop && self.is_always_long(command, args) {
            return Next::Long;
        }
        if self.clients.monitors.any()
            && !is_shown_behind(command)
            && !std::mem::replace(&mut session.was_monitored, true)
        {
            self.tell_monitors(worker, session, command, args);
        }
        let mut next = self.execute(worker, session, command, prepared.place, args, reply);
        while next == Next::Long && session.flush_slot != 0 && worker.mode != Mode::EventLoop {
            self.storage.write_file();
            self.storage.wake_streams(usize::MAX);
            self.base.host.give_way();
            next = self.execute(worker, session, command, prepared.place, args, reply);
        }
        if !worker.skipped.is_empty() {
            self.expire_skipped(std::mem::take(&mut worker.skipped), worker.now.unix());
        }
        if worker.needs.copies.is_some() {
            self.await_own_keys(worker, command, prepared.place, args);
        }
        match next {
            Next::Long if worker.mode != Mode::EventLoop => {
                self.end_sort(worker, session, command, args, reply)
            }
            next => next,
        }
    }

    /// Refuses a command, and counts that in its statistics.
    fn reject(
        &self,
        worker: &Worker,
        session: &mut Session,
        command: CommandRef,
        error: &CommandError,
        reply: &mut Reply,
    ) -> Next {
        bump(&worker.stats.commands[command.index].rejected, 1);
        self.refuse(session, Some(command), error, reply)
    }

    /// Answers with an error; a transaction in progress is spoilt.
    fn refuse(
        &self,
        session: &mut Session,
        command: Option<CommandRef>,
        error: &CommandError,
        reply: &mut Reply,
    ) -> Next {
        let is_exec = command.is_some_and(|command| command.spec.name == "exec");
        if is_exec {
            crate::command::transactions::end(self, session);
            let text = match route::is_redirection(error) {
                true => error.text().to_string(),
                false => {
                    let why = error.text().trim_start_matches("ERR ");
                    format!("EXECABORT Transaction discarded because of: {why}")
                }
            };
            self.base.stats.count_error(&text);
            reply.error(&text);
            return Next::Continue;
        }
        if let Some(multi) = &mut session.multi {
            multi.aborted = true;
        }
        self.base.stats.count_error(error.text());
        reply.error_bytes(error.bytes());
        Next::Continue
    }

    fn execute(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        place: Option<Place>,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        let start_us = worker.now.mono_us;
        let caller = session.caller;
        if caller.is_client() {
            self.await_members(worker, session, command, args);
        }
        if command.spec.name == "exec" {
            let mark = reply.mark();
            let next = self.execute_transaction(worker, session, command, args, reply);
            if !matches!(next, Next::Hold(_) | Next::Long | Next::Park(_)) {
                let failed = reply.since(mark).first() == Some(&b'-');
                self.tell_monitors(worker, session, command, args);
                self.account(
                    worker,
                    session,
                    command,
                    args,
                    start_us,
                    (failed, reply.len_since(mark)),
                );
            }
            return next;
        }
        let options = self.key_options(worker, session);
        let locked =
            if let Some(held) = place.and_then(|place| self.hold_single(command, place.stripe)) {
                Ok(held)
            } else if command.spec.flags.contains(Flags::NO_MANDATORY_KEYS) {
                self.hold_for_script(worker, session, command, args, options)
            } else if let Some(slot) = databases::walked_slot(&session.info, command) {
                self.lock_stripes(
                    worker,
                    StripeMask::of(self.keyspace.stripe_of_slot(slot)),
                    Caller::Client,
                )
            } else {
                self.hold_for(worker, session.db, command, args, options, caller)
            };
        let stripes = match locked {
            Ok(stripes) => stripes,
            Err(why) => {
                worker.script = None;
                if let Unavailable::Taken(obstacle) = why {
                    return Next::Park(obstacle);
                }
                return self.reject(worker, session, command, &self.scripts.busy_error(), reply);
            }
        };
        let known = place.map(|place| (args.at(command.single_key), place.hash));
        // Built in place: each move would copy some hundred bytes.
        let mut held = Keys::knowing(stripes, session.db, options, known);
        let keys = &mut held;
        if worker.mode == Mode::EventLoop && cost::estimate(command, args, keys) >= cost::LONG {
            return Next::Long;
        }
        let request =
            match Request::begin(self, worker, session, (command, args), None, keys, reply) {
                Ok(request) => request,
                Err(why) => {
                    drop(held);
                    return self.stop_or_repeat(
                        why,
                        worker,
                        session,
                        (command, args),
                        place,
                        reply,
                    );
                }
            };
        let mark = request.mark;
        let outcome = self.run_one(worker, session, command, args, keys, reply, false);
        let mut failed = false;
        let next = match outcome {
            Ok(Outcome::Done) => Next::Continue,
            Ok(Outcome::Close) => Next::Close,
            Ok(Outcome::Wait(_)) if session.routed.is_tried => {
                // As for a command that blocks, what it has prepared is logged without a reply.
                request.commit(self, worker, session, Some((command, args)), keys, None);
                reply.error(::replay::WOULD_BLOCK);
                return Next::Continue;
            }
            Ok(Outcome::Wait(mut block)) => {
                let owned = block.rerun.take().unwrap_or_else(|| args.to_owned_args());
                self.blocking.block_on_keys(worker, keys, session, command, owned, block);
                Next::Blocked
            }
            Ok(Outcome::Waiting) => Next::Blocked,
            Ok(Outcome::Step) => {
                reply.rewind(mark);
                Next::Long
            }
            Ok(Outcome::Sort(sort)) => {
                session.half_sorted = Some(HalfSorted::new(sort, start_us));
                Next::Long
            }
            Ok(Outcome::Again) => {
                reply.rewind(mark);
                request.cancel(self, worker);
                drop(held);
                return self.stop_or_repeat(
                    Stop::Readmit,
                    worker,
                    session,
                    (command, args),
                    place,
                    reply,
                );
            }
            Err(error) => {
                failed = true;
                reply.rewind(mark);
                self.count_failure(worker, &error);
                reply.error_bytes(error.bytes());
                Next::Continue
            }
        };
        let ended = matches!(next, Next::Continue | Next::Close).then_some(&mut *reply);
        request.commit(self, worker, session, Some((command, args)), keys, ended);
        drop(held);
        if command.spec.name == "flushall" && !failed && caller.is_client() {
            self.storage.save_emptied(&worker.settings.config);
        }
        if is_shown_behind(command) {
            self.tell_monitors(worker, session, command, args);
        }
        if next != Next::Long {
            self.account(worker, session, command, args, start_us, (failed, reply.len_since(mark)));
        }
        next
    }

    /// Deals with a command that did not begin, or with a script that needs more stripes. No stripe is held.
    #[cold]
    fn stop_or_repeat(
        &self,
        why: Stop,
        worker: &mut Worker,
        session: &mut Session,
        (command, args): (CommandRef, &Args<'_>),
        place: Option<Place>,
        reply: &mut Reply,
    ) -> Next {
        let next = self.stop(why, worker, session, (command, args), reply);
        next.unwrap_or_else(|| self.execute(worker, session, command, place, args, reply))
    }
}
