//! Pipelines whole transactions, so that they share rounds with their neighbors.
//!
//! That needs a replay session, in which a node runs nothing after a refusal. Without one, MULTI goes alone: if the master has already
//! failed, the transaction is then known not to have run, and can be sent to the next.
//!
//! A node that refuses MULTI runs the following commands one by one, as it would for a direct client. So in a group each counts as what
//! it is, perhaps a write, until MULTI has succeeded. From then on the session is in the same state as if MULTI had gone alone.

use super::ARGUMENT_BYTES;
use crate::cluster::{self, transaction};
use crate::command::{self, Command, Kind};
use crate::frame;
use crate::replay::Status;
use crate::session::link::Expected;
use crate::session::queue::{Finish, Traits, WINDOW};
use crate::session::state::ReplyMode;
use crate::session::{Context, HIGH_WATER, Session};
use resp::{Args, Decoded, Decoder, Limits};

/// Calls `each` for the commands from MULTI to EXEC, and returns their length. `None` if one is missing, or needs its own turn.
fn walk(
    decoder: &mut Decoder,
    input: &[u8],
    mut each: impl FnMut(&'static Command, &Args<'_>) -> bool,
) -> Option<usize> {
    let (input, mut end) = (&input[..input.len().min(HIGH_WATER)], 0);
    let limits = Limits { authenticated: true, ..Limits::default() };
    for _ in 0..WINDOW {
        let Ok(Decoded::Request { consumed }) = decoder.decode(&input[end..], &limits) else {
            break;
        };
        let args = decoder.args(&input[end..]);
        let command = command::find(&args);
        let is_simple = match command.kind {
            Kind::Multi => end == 0 && args.len() == 1,
            Kind::Exec => args.len() == 1,
            Kind::Plain | Kind::Script => !command.may_block(&args) && !command.tells_id(),
            _ => false,
        };
        if !is_simple || !each(command, &args) {
            break;
        }
        end += consumed;
        if command.kind == Kind::Exec {
            return Some(end);
        }
    }
    decoder.start_over();
    None
}

impl Session {
    /// Whether a command that changes the state may have others before and after it.
    pub(in crate::session) fn may_pipeline_state(&self, cx: &Context) -> bool {
        !self.needs_login() && self.links.iter().any(|link| link.protects_writes(cx))
    }

    /// Whether such a command has yet to be delivered. The node's state may then be ahead of the session's.
    #[inline]
    pub(in crate::session) fn has_pending_state(&self) -> bool {
        self.queue.numbers().start < self.state_settled_at
    }

    /// Whether this request is an EXEC that may end a transaction.
    #[inline]
    pub(in crate::session) fn commits(&self, number: usize) -> bool {
        let traits = &self.queue[number].traits;
        traits.kind == Kind::Exec
            && (self.state.transaction.is_some()
                || traits.ends_watch
                || (self.queue.numbers().start + 1..self.state_settled_at).contains(&number))
    }

    /// `input` starts with MULTI. Queues the transaction if all of it is there, and returns its length.
    pub(super) fn take_transaction(
        &mut self,
        cx: &Context,
        decoder: &mut Decoder,
        input: &[u8],
    ) -> Option<usize> {
        let is_plain = !self.is_tunnel
            && self.state.transaction.is_none()
            && self.state.reply_mode == ReplyMode::On
            && !self.state.is_resp2_subscriber();
        if !is_plain || !self.may_pipeline_state(cx) {
            return None;
        }
        let mut exec = Traits { kind: Kind::Exec, uses_database: true, ..Traits::LOCAL };
        let (mut count, mut changes_scripts) = (0, false);
        let len = walk(decoder, input, |command, args| {
            count += 1;
            exec.is_write |= command.is_write();
            exec.publishes |= command.publishes();
            exec.runs_script |= command.kind == Kind::Script;
            command.kind != Kind::Script
                || self.prepare_scripts(cx, command, args).map(|it| changes_scripts |= it).is_some()
        })?;
        match (cx.settings.shape.is_cluster(), changes_scripts) {
            (false, false) => self.queue_for_group(decoder, input, exec, count),
            (false, true) => {
                self.queue_for_group(decoder, input, exec, 0);
                self.scripts.settled_at = self.state_settled_at;
            }
            (true, false) if self.state.watch.is_none() || self.watches_on_one_link(cx) => {
                exec.ends_watch = self.state.watch.is_some() || self.has_pending_state();
                self.queue_for_shard(cx, decoder, input, exec)?
            }
            (true, _) => return None,
        }
        cx.stats.requests.set(cx.stats.requests.get() + count as u64);
        Some(len)
    }

    fn queue_for_group(
        &mut self,
        decoder: &mut Decoder,
        input: &[u8],
        exec: Traits,
        mut span: usize,
    ) {
        walk(decoder, input, |command, args| {
            let traits = if command.kind == Kind::Exec { exec } else { self.traits(command, args) };
            let finish = Finish::Step { command, span: std::mem::take(&mut span) };
            match args.encoded() {
                Some(bytes) => self.queue.push(traits, None, bytes, 1, finish),
                None => self.queue.push(traits, None, &frame::command(args.iter()), 1, finish),
            }
            true
        });
        self.state_settled_at = self.queue.numbers().end;
    }

    /// The transaction becomes one request, and never enters the state. `None` if it has an error or needs several shards.
    fn queue_for_shard(
        &mut self,
        cx: &Context,
        decoder: &mut Decoder,
        input: &[u8],
        exec: Traits,
    ) -> Option<()> {
        let (database, mut queued) = (self.database(cx), Vec::new());
        walk(decoder, input, |command, args| {
            if command.kind.is_queued() {
                queued.push((command, args.to_owned_args()));
            }
            args.len() * ARGUMENT_BYTES <= cx.settings.held_bytes_max
                && cluster::check(database, command, args).is_ok()
        })?;
        let scope = cluster::Scope { splits_writes: false, ..self.scope(cx) };
        let plan =
            transaction::plan(scope, &queued, database.slot().filter(|_| exec.ends_watch)).ok()?;
        let opening = [frame::OK, &frame::QUEUED.repeat(queued.len())].concat();
        self.queue.push_reply(Traits::LOCAL, &opening, Finish::Relay);
        self.enqueue(exec, plan, None);
        Some(())
    }

    /// MULTI has succeeded, so the node only queues the commands that came with it.
    pub(in crate::session) fn mark_queued(&mut self) {
        for number in self.queue.numbers() {
            let traits = &mut self.queue[number].traits;
            if traits.kind == Kind::Exec {
                return;
            }
            if traits.kind.is_queued() {
                *traits = Traits { kind: Kind::Plain, ..Traits::LOCAL };
            }
        }
    }

    /// If `input` starts with all replies of the next transaction, and none is an error, delivers them and returns their length.
    /// That saves building up a state which EXEC ends at once.
    #[inline]
    pub(in crate::session) fn relay_transaction(
        &mut self,
        cx: &Context,
        at: usize,
        input: &[u8],
    ) -> Option<usize> {
        let first = self.has_pending_state().then_some(self.queue.numbers().start)?;
        let Finish::Step { span: span @ 2.., .. } = self.queue[first].finish else { return None };
        let (link, last) = (&mut self.links[at], first + span - 1);
        let awaits = |index| matches!(link.expected.get(index), Some(Expected::Request { number, .. }) if *number == first + index);
        let rest = input.strip_prefix(frame::OK).filter(|_| awaits(0) && awaits(span - 1))?;
        let rest = (2..span).try_fold(rest, |rest, _| rest.strip_prefix(frame::QUEUED))?;
        let results = frame::frames(rest).next().filter(|results| results[0] == b'*')?;
        let len = input.len() - rest.len() + results.len();
        self.output.extend(&input[..len]);
        link.expected.drain(..span);
        link.lease.iter_mut().for_each(|lease| lease.received += len);
        (link.framer, link.is_watching, self.state.watch, self.held_since) = Default::default();
        self.interrupted_since = None;
        for number in first..=last {
            self.queue[number].finish = Finish::Relay;
            self.queue.set_status(number, Status::Answered);
        }
        self.answered(cx, at, last);
        Some(len)
    }
}
