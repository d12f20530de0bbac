//! Serves blocked clients under the stripes of the write that has brought their elements.

use super::request::Request;
use crate::base::stats::bump;
use crate::exec::block::{Blocked, WaitFor};
use crate::exec::registry::{CommandRef, Run};
use crate::exec::session::Caller;
use crate::memory::requests;
use crate::messages::tracking::Own;
use crate::{Node, Worker};
use acl::Context;
use commands::{CommandError, Ctx, Effect, Group};
use keyspace::Keys;
use replication::Position;
use resp::{Args, Reply};
use std::sync::atomic::Ordering;

impl Node {
    /// Runs a blocked client's command, and logs its effects. Also returns their end in the log.
    fn run_served(
        &self,
        worker: &mut Worker,
        keys: &mut Keys<'_>,
        blocked: &Blocked,
        reply: &mut Reply,
    ) -> (Served, Option<Position>) {
        let WaitFor::Keys { command, args, is_tracked, .. } = &blocked.what else {
            return (Served::Not, None);
        };
        let Run::Data(run) = command.run else { return (Served::Not, None) };
        let args = args.as_args();
        let request = match Request::resume(self, worker, blocked, (command, &args), keys, reply) {
            Ok(request) => request,
            Err(error) => {
                bump(&worker.stats.commands[command.index].rejected, 1);
                self.base.stats.count_error(error.text());
                reply.error_bytes(error.bytes());
                return (Served::Refused, None);
            }
        };
        let start = request.mark;
        self.memory.begin_served(reply);
        requests::begin_command(command.spec, reply);
        let env = &mut worker.env;
        env.now = worker.now.unix();
        env.from_master = false;
        env.may_block = true;
        env.recorded = true;
        let result = {
            let rng = &mut worker.rng;
            let mut ctx = Ctx { keys: &mut *keys, reply: &mut *reply, rng, env };
            run(&mut ctx, &args)
        };
        let result = reply.end_command(start).map_err(CommandError::from).and(result);
        // Whoever waited gets messages of what it changes behind its reply.
        let mut after = Vec::new();
        let own = Own { id: blocked.client, after: &mut after };
        let ran = (*command, &args);
        match result {
            Ok(Effect::Block(block)) => {
                self.settle(worker, own, keys, ran, &Effect::of(block.done), Caller::Client, false);
                // It may have found a key that has expired.
                return (Served::Not, request.append(self, worker, None, None, None));
            }
            Ok(effect) => self.settle(worker, own, keys, ran, &effect, Caller::Client, false),
            Err(error) => {
                self.settle(worker, own, keys, ran, &Effect::None, Caller::Client, false);
                reply.rewind(start);
                self.base.stats.count_error(error.text());
                reply.error_bytes(error.bytes());
            }
        }
        let position = request.append(self, worker, None, None, Some(reply));
        if *is_tracked {
            self.messages.tracking.remember_reads(blocked.client, keys, command, &args);
        }
        reply.buffer_mut().extend_from_slice(&after);
        (Served::Ran, position)
    }

    /// Rights are asked for again when a wait ends: they may have changed since.
    pub(super) fn refuse_served(
        &self,
        worker: &Worker,
        blocked: &Blocked,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Option<CommandError> {
        let user = blocked.user.as_ref().filter(|user| !user.is_free())?;
        // A connection that is just going is not answered anyway.
        let client = self.clients.get(blocked.client)?;
        let denied = self.check_client(&client, user, blocked.db, command, args).err()?;
        let now = worker.now;
        let context = Context::Toplevel;
        let text = self.access.note_denied(now, &client, user, context, denied, command, args);
        Some(CommandError::quoting(&[b"NOPERM ", &text]))
    }

    /// Serves those who wait for the keys in `worker.ready`, oldest first, as long as there is
    /// something for them. Runs under the locks of the push; what they take is appended behind it.
    pub(crate) fn serve_blocked(&self, worker: &mut Worker, keys: &mut Keys<'_>) {
        let own_db = keys.db;
        // The transaction that has brought something may have taken long.
        keys.options.now = worker.now.unix();
        while let Some((db, key)) = worker.ready.pop_front() {
            let stripe = self.keyspace.stripe_of(&key);
            if !keys.held().mask().has(stripe) {
                continue;
            }
            let tickets = keys.held().stripe(stripe).waiters_of(db, &key);
            for ticket in tickets {
                keys.db = db;
                let Some(blocked) = self.blocking.get(ticket) else {
                    keys.held().stripe(stripe).stop_waiting(db, &key, ticket);
                    continue;
                };
                let WaitFor::Keys { command, block, mask, .. } = &blocked.what else { continue };
                if !keys.held().mask().covers(*mask)
                    || !(block.on_removal || right_type(keys, &key, command.spec.group))
                {
                    continue;
                }
                let client = self.clients.get(blocked.client);
                if client.is_some_and(|client| client.killed.load(Ordering::Relaxed))
                    || !blocked.claim.acquire()
                {
                    continue;
                }
                let mut reply = Reply::new(blocked.protocol);
                let (served, position) = self.run_served(worker, keys, &blocked, &mut reply);
                if served == Served::Not {
                    blocked.claim.release();

                    continue;
                }
                for name in &block.keys {
                    let at = self.keyspace.stripe_of(name);
                    keys.held().stripe(at).stop_waiting(db, name, ticket);
                }
                self.blocking.remove(ticket);
                let position = position.unwrap_or(Position::START);
                self.blocking.answer(
                    &blocked,
                    reply.into_bytes(),
                    position,
                    served == Served::Refused,
                );
                let is_emptied = !block.on_removal && keys.view(&key).is_none();
                if is_emptied && self.blocking.told_of_removal(db, &key).is_empty() {
                    break;
                }
            }
        }
        keys.db = own_db;
    }
}

/// A key that has become something else serves nobody, nor does one whose time has come.
fn right_type(keys: &Keys<'_>, key: &[u8], group: Group) -> bool {
    match keys.view(key).map(structures::Entry::value) {
        Some(structures::ValueRef::List(_)) => group == Group::List,
        Some(structures::ValueRef::Zset(_)) => group == Group::SortedSet,
        Some(structures::ValueRef::Stream(_)) => group == Group::Stream,
        _ => false,
    }
}

/// What came of the command of somebody who waited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Served {
    /// It ran.
    Ran,
    /// It would wait again.
    Not,
    /// Its user may not run it any more.
    Refused,
}
