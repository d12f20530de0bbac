//! EXEC: all queued commands under all their stripes, as one record.

use super::request::Request;
use super::{Next, Outcome, Unavailable, cost};
use crate::base::stats::bump;
use crate::exec::registry::CommandRef;
use crate::exec::session::Multi;
use crate::memory::requests;
use crate::{Mode, Node, Session, Stray, Worker};
use commands::{Flags, keys_of};
use keyspace::{KeyOptions, Keys, StripeMask};
use resp::{Args, Reply};

impl Node {
    /// EXEC: all queued commands under all their stripes, as one record.
    pub(super) fn execute_transaction(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        exec: CommandRef,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        let caller = session.caller;
        let Some(multi) = session.multi.take() else {
            reply.error("ERR EXEC without MULTI");
            self.base.stats.count_error("ERR");
            return Next::Continue;
        };
        if multi.aborted {
            crate::command::transactions::end(self, session);
            let text = "EXECABORT Transaction discarded because of previous errors.";
            self.base.stats.count_error(text);
            reply.error(text);
            return Next::Continue;
        }
        worker.script = None;
        let options = self.key_options(worker, session);
        let mut keys = match self.hold_for_transaction(worker, session, &multi, options) {
            Ok(keys) => keys,
            Err(Unavailable::Busy) => {
                return self.refuse(session, Some(exec), &self.scripts.busy_error(), reply);
            }
            Err(Unavailable::Taken(obstacle)) => {
                session.multi = Some(multi);
                return Next::Park(obstacle);
            }
        };
        if worker.mode == Mode::EventLoop && is_long(&multi, &keys) {
            session.multi = Some(multi);
            return Next::Long;
        }
        let begun =
            Request::begin(self, worker, session, (exec, args), Some(&multi), &mut keys, reply);
        let request = match begun {
            Ok(request) => request,
            Err(why) => {
                drop(keys);
                session.multi = Some(multi);
                return self.stop(why, worker, session, (exec, args), reply).unwrap_or_else(|| {
                    self.await_members(worker, session, exec, args);
                    self.execute_transaction(worker, session, exec, args, reply)
                });
            }
        };
        let is_bounded = caller.is_client();
        // Admission has promised this to the writes, so no read before them may take it.
        let promised =
            |command: CommandRef, args: &Args<'_>| 2 * requests::written_bytes(command.spec, args);
        if is_bounded {
            self.memory.begin_request(reply);
            reply.quota().for_queue =
                multi.queue.iter().map(|(command, args)| promised(command, &args.as_args())).sum();
        }
        reply.array(multi.queue.len());

        let (mut next, mut is_replica) = (Next::Continue, self.ha.is_replica());
        for (command, args) in &multi.queue {
            let args = args.as_args();
            if is_bounded {
                reply.quota().for_queue -= promised(command, &args);
            }
            let mark = reply.mark();
            let start_us = worker.now.mono_us;
            keys.db = session.db;
            if std::mem::replace(&mut is_replica, self.ha.is_replica()) != is_replica {
                // Behind a REPLICAOF: only a master removes what has expired, and it has to.
                keys.options.expire = self.key_options(worker, session).expire;
            }
            if caller.is_client()
                && let Some(error) = self.refuse_queued(worker, session, command, &args)
            {
                self.base.stats.count_error(error.text());
                bump(&worker.stats.commands[command.index].rejected, 1);
                reply.error_bytes(error.bytes());
                continue;
            }
            self.tell_monitors(worker, session, command, &args);
            let outcome = self.run_one(worker, session, command, &args, &mut keys, reply, true);
            let failed = outcome.is_err();
            match outcome {
                Ok(Outcome::Close) => next = Next::Close,
                Ok(_) => {}
                Err(error) => {
                    reply.rewind(mark);
                    self.count_failure(worker, &error);
                    reply.error_bytes(error.bytes());
                    if caller.is_replay() {
                        let to = if self.storage.persistence.is_loading() {
                            Stray::File
                        } else {
                            Stray::Master
                        };
                        self.note_stray_error(to, reply.since(mark), command.spec.name);
                    }
                }
            }
            self.account(
                worker,
                session,
                command,
                &args,
                start_us,
                (failed, reply.since(mark).len()),
            );
        }
        request.commit(self, worker, session, None, &mut keys, Some(reply));
        drop(keys);
        worker.killed.drain(..).for_each(|client| self.clients.kill(&client));
        if caller.is_client()
            && multi.queue.iter().any(|(command, _)| command.spec.name == "flushall")
        {
            self.storage.save_emptied(&worker.settings.config);
        }
        crate::command::transactions::end(self, session);
        next
    }

    /// Takes the stripes of all queued commands, and of the blocked clients that they may serve.
    fn hold_for_transaction(
        &self,
        worker: &Worker,
        session: &Session,
        multi: &Multi,
        options: KeyOptions,
    ) -> Result<Keys<'_>, Unavailable> {
        let mut mask = self.transaction_mask(session, multi);
        loop {
            let mut keys =
                Keys::new(self.lock_stripes(worker, mask, session.caller)?, session.db, options);
            if self.blocking.is_empty() || mask == self.keyspace.all() {
                return Ok(keys);
            }
            for (command, args) in &multi.queue {
                if matches!(command.spec.name, "select" | "move" | "copy") {
                    mask = self.keyspace.all();
                } else if command.spec.flags.contains(Flags::WRITE) {
                    let args = args.as_args();
                    for (at, _) in keys_of(command.spec, &args).unwrap_or_default() {
                        let dbs = session.db..session.db + 1;
                        mask.0 |= self.blocking.mask_with_waiters(&mut keys, dbs, &[args.at(at)]).0;
                    }
                }
            }
            if keys.held().mask().covers(mask) {
                return Ok(keys);
            }
        }
    }

    fn transaction_mask(&self, session: &Session, multi: &Multi) -> StripeMask {
        let mut mask = StripeMask::default();
        // What is watched is looked at, too: its time may have come unnoticed.
        for (_, key) in session.watch.iter().flat_map(|watch| watch.all()) {
            mask.add(self.keyspace.stripe_of(key));
        }
        for (command, args) in &multi.queue {
            let flags = command.spec.flags;
            // Those that walk the keyspace must not take stripes out of order.
            if flags.intersects(Flags::WALKS | Flags::ALL_STRIPES) {
                return self.keyspace.all();
            }
            let args = args.as_args();
            mask.0 |= self.mask_of(command, &args).0 | self.mask_of_message(command, &args).0;
        }
        mask
    }
}

fn is_long(multi: &Multi, keys: &Keys<'_>) -> bool {
    let estimates =
        multi.queue.iter().map(|(command, args)| cost::estimate(command, &args.as_args(), keys));
    // The estimates do not follow a SELECT.
    multi.db.is_some() || estimates.sum::<usize>() >= cost::LONG
}
