//! The two steps that make a write safe. Single commands, EXEC and a master's stream take `begin` and `commit`. A blocked
//! client's command runs inside another request's commit, and takes `resume` and `append`.
//!
//! Invariants:
//!
//! 1. A request runs only if its role, pause, slot and router's session still hold once it has its stripes.
//! 2. Its effects, its reply for a router and the clients that it serves are in the log before it releases those stripes.

use super::block::Blocked;
use super::connection::HoldReason;
use super::registry::CommandRef;
use super::session::{Caller, Multi};
use super::{Admission, Next, replay};
use crate::command::transactions;
use crate::memory::requests;
use crate::messages::tracking::Own;
use crate::{Mode, Node, Session, Worker};
use commands::{CommandError, Flags};
use keyspace::Keys;
use replication::Position;
use resp::{Args, Reply, ReplyMark};
use std::sync::atomic::Ordering::Relaxed;

/// A request that may run. It must be committed or cancelled before its stripes are released.
#[must_use]
pub(super) struct Request {
    /// Present for a write that a router has numbered.
    permit: Option<replay::Write>,
    /// Where its reply begins.
    pub mark: ReplyMark,
    /// The end of the connection's earlier writes in the AOF.
    written_before: u64,
}

/// Why a request does not run although it has its stripes.
pub(super) enum Stop {
    /// The role or the routes have changed, or a pause has begun. It must be admitted again.
    Readmit,
    /// The connection is killed, or this node no longer takes its commands.
    Close,
    /// MIGRATE is sending one of its keys.
    KeyMigration,
    /// Its keys have left with their slot.
    Redirect(CommandError),
    /// A router has resumed the session elsewhere, or must keep its order.
    Refuse(CommandError),
    /// A watched key has changed.
    Aborted,
}

impl Request {
    #[inline]
    fn new(worker: &mut Worker, reply: &Reply, permit: Option<::replay::Permit>) -> Request {
        let permit = permit.map(|permit| replay::Write::begin(worker, permit, reply.mark()));
        Request { permit, mark: reply.mark(), written_before: worker.needs.write }
    }

    /// Fixes the request's time, and repeats the checks whose answer is certain only under its stripes. `queue` is that of an EXEC.
    #[inline(always)]
    pub fn begin(
        node: &Node,
        worker: &mut Worker,
        session: &mut Session,
        (command, args): (CommandRef, &Args<'_>),
        queue: Option<&Multi>,
        keys: &mut Keys<'_>,
        reply: &Reply,
    ) -> Result<Request, Stop> {
        node.take_time(worker, keys);
        let flags = if queue.is_some() { Flags::WRITE } else { command.spec.flags };
        let is_current = match session.caller {
            Caller::Client if session.is_killed() => return Err(Stop::Close),
            Caller::Import if node.ha.is_replica() => return Err(Stop::Close),
            Caller::Client => node.ha.role().era() == worker.era,
            Caller::Master => {
                node.log.tenure() == worker.tenure && !node.pause_holds(worker, flags)
            }
            Caller::File => node.log.tenure() == worker.tenure,
            Caller::Import => true,
        };

        if !is_current {
            return Err(Stop::Readmit);
        }
        if session.caller.is_client() {
            if let Some(error) = node.redirect_holding(worker, session, queue, command, args, keys)
            {
                return Err(Stop::Redirect(error));
            }
            if any_command(command, args, queue, |it, args| {
                node.blocking.migrations.holds(session, it, args)
            }) {
                return Err(Stop::KeyMigration);
            }
        }
        if queue.is_some() && transactions::watched_key_changed(session, keys) {
            return Err(Stop::Aborted);
        }
        let is_write = || any_command(command, args, queue, replay::may_write);
        let permit = session.routed.permit(&node.routed.replay, is_write).map_err(Stop::Refuse)?;
        Ok(Request::new(worker, reply, permit))
    }

    /// The same for a blocked client's command, which runs under the stripes and at the time of the write that serves it.
    pub fn resume(
        node: &Node,
        worker: &mut Worker,
        blocked: &Blocked,
        (command, args): (CommandRef, &Args<'_>),
        keys: &Keys<'_>,
        reply: &Reply,
    ) -> Result<Request, CommandError> {
        let refusal = node.refuse_served(worker, blocked, command, args);
        if let Some(error) = refusal.or_else(|| node.redirect_served(worker, keys, blocked)) {
            return Err(error);
        }
        let slip = blocked.slip.filter(|_| replay::may_write(command, args));
        let permit = slip
            .map(|slip| node.routed.replay.permit_slip(slip))
            .transpose()
            .map_err(CommandError::new)?;
        Ok(Request::new(worker, reply, permit))
    }

    /// Logs the request, serves the clients that it has woken, and notes what its reply waits for. `reply` is `None` if the command
    /// goes on later. `alone` is the command, unless the request has run several.
    #[inline(always)]
    pub fn commit(
        self,
        node: &Node,
        worker: &mut Worker,
        session: &mut Session,
        alone: Option<(CommandRef, &Args<'_>)>,
        keys: &mut Keys<'_>,
        reply: Option<&mut Reply>,
    ) {
        let before = self.written_before;
        if !session.caller.is_replay() {
            let (numbering, args) = (session.routed.numbering.as_deref_mut(), alone.map(|it| it.1));
            if let Some(position) = self.append(node, worker, numbering, args, reply) {
                session.last_write = position;
            }
        } else if session.multi.is_none() {
            node.append_verbatim(worker, session.db);
        }
        if session.caller == Caller::File {
            // The AOF has the effects of the clients that were served.
            worker.ready.clear();
        }
        node.serve_and_gate(
            worker,
            keys,
            before,
            alone.map_or(Flags::empty(), |it| it.0.spec.flags),
        );
        worker.end_request(before);
    }

    /// Appends the request's effects, and with them the reply that a router may ask for again.
    #[inline(always)]
    pub fn append(
        self,
        node: &Node,
        worker: &mut Worker,
        numbering: Option<&mut replay::Numbering>,
        alone: Option<&Args<'_>>,
        reply: Option<&mut Reply>,
    ) -> Option<Position> {
        if let Some(permit) = self.permit {
            let reply = reply.map(|reply| requests::storable(reply, self.mark));
            replay::conclude(node, worker, numbering, permit, reply);
        }
        node.append_record(worker, alone)
    }

    /// The request has had no effect.
    pub fn cancel(self, node: &Node, worker: &mut Worker) {
        if let Some(permit) = self.permit {
            replay::conclude(node, worker, None, permit, None);
        }
    }
}

#[inline(always)]
fn any_command(
    command: CommandRef,
    args: &Args<'_>,
    queue: Option<&Multi>,
    test: impl Fn(CommandRef, &Args<'_>) -> bool,
) -> bool {
    match queue {
        Some(multi) => multi.queue.iter().any(|(command, args)| test(command, &args.as_args())),
        None => test(command, args),
    }
}

impl Node {
    /// The end of a commit, and all that a timed retry of blocked clients needs of one.
    #[inline(always)]
    pub(super) fn serve_and_gate(
        &self,
        worker: &mut Worker,
        keys: &mut Keys<'_>,
        written_before: u64,
        flags: Flags,
    ) {
        if !worker.ready.is_empty() {
            self.serve_blocked(worker, keys);
        }
        if worker.gates_reads {
            self.note_gate(worker, keys, written_before, flags);
        }
    }

    /// Does what had to wait until a request released its stripes.
    #[inline(always)]
    pub(super) fn after_unlock(&self, worker: &mut Worker, own: &mut Own<'_>) {
        self.after_pushes(worker);
        if worker.mode != Mode::EventLoop {
            worker.stats.locked_at_us.store(0, Relaxed);
            self.clients.finish_cleanup();
        }
        if !worker.changed.is_empty() {
            self.messages.tracking.broadcast(&mut worker.changed, own);
        }
    }

    /// Answers or holds a request that has not begun. `None` if it must take its stripes again. No stripe is held.
    #[cold]
    pub(super) fn stop(
        &self,
        why: Stop,
        worker: &mut Worker,
        session: &mut Session,
        (command, args): (CommandRef, &Args<'_>),
        reply: &mut Reply,
    ) -> Option<Next> {
        worker.script = None;
        Some(match why {
            Stop::Readmit if session.caller.is_replay() => match self.log.tenure() == worker.tenure
            {
                true => Next::Hold(HoldReason::Pause),
                false => Next::Close,
            },
            Stop::Readmit => {
                self.note_era(worker);
                match self.admit(worker, session, command, args) {
                    Admission::Run => return None,
                    Admission::Held(reason) => Next::Hold(reason),
                    Admission::Refuse(error) => self.refuse(session, Some(command), &error, reply),
                }
            }
            Stop::Close => Next::Close,
            Stop::KeyMigration => Next::Hold(HoldReason::KeyMigration),
            Stop::Redirect(error) if command.spec.name != "exec" => {
                self.reject(worker, session, command, &error, reply)
            }
            Stop::Redirect(error) | Stop::Refuse(error) => {
                self.refuse(session, Some(command), &error, reply)
            }
            Stop::Aborted => {
                transactions::end(self, session);
                reply.null_array();
                Next::Continue
            }
        })
    }
}
