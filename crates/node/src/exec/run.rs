//! Runs one command under its stripes: a single command, one of a transaction, or one that a script calls.

use super::{databases, replay};
use crate::exec::session::Caller;
use crate::memory::requests;
use crate::messages::tracking::Own;
use crate::{After, CommandRef, Mode, Node, NodeCtx, Run, Session, Worker};
use commands::{CommandError, Ctx, Effect, Flags, ForeignCursor};
use keyspace::{ExpireRule, KeyOptions, Keys};
use replication::Targets;
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// How a command of this connection looks at keys.
    pub(crate) fn key_options(&self, worker: &Worker, session: &Session) -> KeyOptions {
        let now = worker.now.unix();
        let expire = if !session.caller.is_client() || self.storage.persistence.is_loading() {
            ExpireRule::Ignore
        } else if self.ha.is_replica()
            || (self.ha.paused(now, true) && !self.expires_while_paused())
        {
            ExpireRule::Hide
        } else {
            ExpireRule::Remove
        };
        KeyOptions {
            now,
            expire,
            notify: if session.caller == Caller::Import { 0 } else { worker.settings.notify },
            touch: !session.info.no_touch.load(Relaxed),
            policy: worker.settings.policy,
        }
    }

    /// The stripes of a command are held: this is its moment.
    #[inline]
    pub(super) fn take_time(&self, worker: &mut Worker, keys: &mut Keys<'_>) {
        let mono_us = keys.held().time_of_command(worker.now.mono_us, || self.base.host.mono_us());
        if mono_us > worker.now.mono_us {
            worker.now = worker.now.moved_to(mono_us);
            keys.options.now = worker.now.unix();
        }
        if worker.mode != Mode::EventLoop && keys.held().mask().0 != 0 {
            worker.stats.locked_at_us.store(mono_us, Relaxed);
        }
    }

    /// Runs one command under held stripes, and collects what it did.
    #[allow(clippy::too_many_arguments)]
    pub(super) fn run_one(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        args: &Args<'_>,
        keys: &mut Keys<'_>,
        reply: &mut Reply,
        in_exec: bool,
    ) -> Result<Outcome, CommandError> {
        worker.ran_write |= command.spec.flags.contains(Flags::WRITE);
        let (start, is_container) = (reply.mark(), worker.settings.memory.is_container);
        let (caller, effect_bytes) = (session.caller, worker.record.effect_bytes());
        if caller.is_client() {
            if in_exec {
                reply.quota().for_log = worker.record.bytes_to_append();
            } else {
                self.memory.begin_request(reply);
            }
            requests::begin_command(command.spec, reply);
        }
        let (mut result, outcome) = match command.run {
            Run::Data(run) => {
                // CLIENT NO-TOUCH does not take TOUCH its meaning.
                // Source: redis 7.2 `db.c:lookupKey`.
                keys.options.touch =
                    !session.info.no_touch.load(Relaxed) || command.spec.name == "touch";
                let env = &mut worker.env;
                env.now = worker.now.unix();
                env.from_master = !caller.is_client();
                env.is_import = caller == Caller::Import;
                let is_replica = self.ha.is_replica();
                env.foreign_cursor = match session.info.is_router.load(Relaxed) {
                    // The router scales a cluster node's SCAN cursor, and restarts the walk itself.
                    true if worker.routes.is_some() && command.spec.name == "scan" => {
                        ForeignCursor::Trust
                    }
                    false if is_replica && caller.is_client() => ForeignCursor::Refuse,
                    _ => ForeignCursor::Restart,
                };
                env.tenure = if is_replica { 0 } else { self.ha.in_sync().tenure() };
                env.shares_idle_times = self.shares_idle_times();
                env.may_block = !in_exec && !caller.is_replay();
                env.recorded = self.records_for(caller);
                env.reads_every_key = caller.is_replay()
                    || session.user.is_free()
                    || !matches!(command.spec.name, "sort" | "sort_ro")
                    || session.may_read_every_key(command, args);
                // Nobody reads this reply, so a pop must not need memory for it.
                let omits_strings = is_container && !caller.is_client() && !env.in_script;
                if omits_strings {
                    reply.set_limit(Some(reply.len()));
                }
                let is_routed = worker.routes.is_some() && caller.is_client();
                env.shown_pinned = if is_routed && command.spec.flags.contains(Flags::WALKS) {
                    databases::shown_pinned(self, &worker.settings.config, session, command, args)
                } else {
                    None
                };
                let names = match is_routed && databases::is_astray(self, session) {
                    true => databases::check_names(keys, command, args),
                    false => Ok(()),
                };
                let rng = &mut worker.rng;
                let mut ctx = Ctx { keys: &mut *keys, reply, rng, env };
                let result = match databases::confinement(&session.info, command, args) {
                    None if names.is_err() => names.map(|()| Effect::None),
                    _ if command.spec.name == "flushdb" => {
                        let own = (&mut *session, &mut worker.record);
                        databases::run_flush(self, own, (command, run), &mut ctx, args, in_exec)
                    }
                    None => run(&mut ctx, args),
                    Some(database) => {
                        let admitted = (worker.routes.as_deref(), worker.era);
                        databases::run_confined(self, admitted, database, command, &mut ctx, args)
                    }
                };
                if omits_strings {
                    reply.set_limit(None);
                }
                match result {
                    Ok(Effect::Block(mut block)) => {
                        let done = std::mem::take(&mut block.done);
                        (Ok(Effect::of(done)), Outcome::Wait(block))
                    }
                    Ok(Effect::Sort(sort)) => (Ok(Effect::None), Outcome::Sort(sort)),
                    Ok(effect) if session.flush_slot != 0 => (Ok(effect), Outcome::Step),
                    Ok(effect) => (Ok(effect), Outcome::Done),
                    Err(error) => {
                        if let Some(detail) = error.detail() {
                            self.base.host.log(3, detail);
                        }
                        (Err(error), Outcome::Done)
                    }
                }
            }
            Run::Node(run) => {
                let after = run(
                    &mut NodeCtx {
                        node: self,
                        worker: &mut *worker,
                        session: &mut *session,
                        keys: &mut *keys,
                        reply,
                        in_exec,
                    },
                    args,
                );
                match after {
                    Ok(After::Done) => (Ok(Effect::None), Outcome::Done),
                    Ok(After::Propagate) => {
                        if self.records_for(caller) && worker.targets != Targets::NONE {
                            // Messages are for replicas alone.
                            match command.spec.group {
                                commands::Group::Pubsub => {
                                    let is_numbered = replay::is_numbered_message(self, args.at(1));
                                    worker.record.push_message(args, is_numbered);
                                }
                                _ => worker.record.push_args(None, worker.targets, args),
                            }
                        }
                        (Ok(Effect::None), Outcome::Done)
                    }
                    Ok(After::Blocked) => (Ok(Effect::None), Outcome::Waiting),
                    Ok(After::Close) => (Ok(Effect::None), Outcome::Close),
                    Ok(After::Again) => (Ok(Effect::None), Outcome::Again),
                    Err(error) => (Err(error), Outcome::Done),
                }
            }
        };
        if reply.end_command(start).is_err() {
            result = Err(requests::cut_error(command.spec));
        }
        if reply.len_since(start) >= ::replay::QUOTED_BYTES_MIN && result.is_ok() {
            let start = replay::quotes::Start { reply: start, effect_bytes };
            replay::quotes::note(worker, keys, (command, args), reply, start);
        }
        if caller.is_replay()
            && let Err(error) = &result
        {
            worker.replay_errors.push((command.spec.name, error.text().to_owned()));
        }
        let effect = result.as_ref().map_or(&Effect::None, |effect| effect);
        let own = Own { id: session.info.id, after: &mut session.after };
        self.settle(worker, own, keys, (command, args), effect, caller, !in_exec);
        // Of a script the keys count that its commands read, not those that it declares.
        let reads = command.spec.flags & (Flags::READONLY | Flags::NO_MANDATORY_KEYS);
        if session.tracks_reads() && reads == Flags::READONLY {
            self.messages.tracking.remember_reads(session.id(), keys, command, args);
        }
        result.map(|_| outcome)
    }
}

/// How a command has ended.
pub(super) enum Outcome {
    Done,
    Close,
    /// A data command wants to wait.
    Wait(commands::Block),
    /// A command of the node has arranged a wait itself.
    Waiting,
    /// The second half of a long SORT is still to be done.
    Sort(Box<commands::LongSort>),
    /// A FLUSHDB has more slots to empty.
    Step,
    /// Nothing was done; it is to start again.
    Again,
}
