//! Sends MULTI to EXEC in one round trip when all of it has arrived, over a Sentinel group.
//!
//! That needs a replay session. Without one, MULTI goes alone: if the master has already failed, the transaction is then known not to
//! have run, and can be sent to the next.
//!
//! A node that refuses MULTI runs the following commands one by one, as it would for a direct client. So each counts as what it is,
//! perhaps a write, until MULTI has succeeded. From then on the session is in the same state as if MULTI had gone alone.

use super::publishes;
use crate::cluster::Merge;
use crate::command::{self, Command, Kind};
use crate::frame;
use crate::session::queue::{Completion, Finish, Traits, WINDOW};
use crate::session::state::ReplyMode;
use crate::session::{Context, HIGH_WATER, Session};
use resp::{Args, Decoded, Decoder, Limits};

/// Calls `each` for the commands up to EXEC, and returns their length. `None` if one is missing, or needs its own turn.
fn walk(
    decoder: &mut Decoder,
    input: &[u8],
    mut each: impl FnMut(&'static Command, &Args<'_>) -> bool,
) -> Option<usize> {
    let (input, mut end) = (&input[..input.len().min(HIGH_WATER)], 0);
    let limits = Limits { authenticated: true, ..Limits::default() };
    for _ in 1..WINDOW {
        let Ok(Decoded::Request { consumed }) = decoder.decode(&input[end..], &limits) else {
            break;
        };
        let args = decoder.args(&input[end..]);
        let command = command::find(&args);
        let is_simple = matches!(command.kind, Kind::Plain | Kind::Script | Kind::Exec);
        if !is_simple || command.may_block(&args) || !each(command, &args) {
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
    /// Whether the first request is a MULTI that has yet to open a transaction.
    #[inline]
    pub(in crate::session) fn is_opening_transaction(&self) -> bool {
        !self.queue.is_empty()
            && self.queue[self.queue.numbers().start].traits.kind == Kind::Multi
            && self.state.transaction.is_none()
    }

    /// Such a MULTI was just queued. Queues the rest of its transaction if `input` starts with it, and returns its length.
    pub(super) fn take_transaction(
        &mut self,
        cx: &Context,
        decoder: &mut Decoder,
        input: &[u8],
    ) -> usize {
        let is_plain = !cx.settings.is_cluster
            && self.links.first().is_some_and(|link| link.lease.is_some())
            && self.state.reply_mode == ReplyMode::On
            && self.state.caching.is_none();
        let mut exec = Traits { kind: Kind::Exec, uses_database: true, ..Traits::LOCAL };
        let survey = |command: &Command, args: &Args<'_>| {
            exec.is_write |= command.is_write();
            exec.publishes |= publishes(command);
            exec.runs_script |= command.kind == Kind::Script;
            command.kind != Kind::Script || self.prepare_scripts(cx, command, args).is_some()
        };
        if !is_plain || walk(decoder, input, survey).is_none() {
            return 0;
        }
        let taken = walk(decoder, input, |command, args| {
            cx.stats.requests.increment();
            let traits = if command.kind == Kind::Exec { exec } else { self.traits(command, args) };
            let change = Some((command, args.to_owned_args()));
            let finish = Finish::Complete(Box::new(Completion { merge: Merge::First, change }));
            match args.encoded() {
                Some(bytes) => self.queue.push(traits, None, bytes, 1, finish),
                None => self.queue.push(traits, None, &frame::command(args.iter()), 1, finish),
            }
            true
        });
        taken.unwrap_or(0)
    }

    /// MULTI has succeeded, so the node only queues the commands that came with it.
    pub(in crate::session) fn mark_queued(&mut self) {
        for number in self.queue.numbers() {
            let traits = &mut self.queue[number].traits;
            if traits.kind.is_queued() {
                *traits = Traits { kind: Kind::Plain, ..Traits::LOCAL };
            }
        }
    }
}
