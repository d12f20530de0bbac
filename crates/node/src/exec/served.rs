//! The commands of those who have waited for elements of a key, once there may be some.

use super::request::Request;
use crate::base::stats::bump;
use crate::exec::block::{Blocked, Served, WaitFor};
use crate::exec::registry::{CommandRef, Run};
use crate::exec::session::Caller;
use crate::memory::requests;
use crate::messages::tracking::Own;
use crate::{Node, Worker};
use acl::Context;
use commands::{CommandError, Ctx, Effect};
use keyspace::Keys;
use replication::Position;
use resp::{Args, Reply};

impl Node {
    /// Runs a blocked client's command, and logs its effects. Also returns their end in the log.
    pub(crate) fn run_served(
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
}
