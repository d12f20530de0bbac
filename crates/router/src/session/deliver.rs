//! Hands replies to the client in order, and updates the connection's state with them.

use super::link::{Expected, Health};
use super::queue::{Completion, Finish, Traits};
use super::setup::Setup;
use super::state::ReplyMode;
use super::{Context, Pace, Session};
use crate::cluster::Merged;
use crate::command::{Command, Kind};
use crate::frame;
use resp::{Args, OwnedArgs};

impl Session {
    pub(super) fn deliver(&mut self, cx: &Context) {
        while !self.is_closed
            && let Some((traits, finish, reply)) = self.queue.pop()
        {
            if self.state.transaction.is_none() && !matches!(traits.kind, Kind::Multi | Kind::Local)
            {
                self.state.caching = None;
            }
            match finish {
                Finish::Part => self.queue.keep_part(reply),
                Finish::Complete(completion) => {
                    self.queue.keep_part(reply);
                    self.complete(cx, traits, *completion);
                }
                Finish::Relay | Finish::Step { .. } | Finish::Close => {
                    if !traits.is_silent && !reply.is_empty() {
                        self.output.extend(&reply);
                    }
                    self.is_closed = matches!(finish, Finish::Close);
                }
            }
        }
        self.end_replay();
    }

    fn end_replay(&mut self) {
        if self.queue.is_empty() {
            self.pace = Pace::Pipelined;
        }
    }

    fn complete(&mut self, cx: &Context, mut traits: Traits, completion: Completion) {
        let (replies, random) = (self.queue.take_parts(), cx.stats.requests.get());
        let reply = match completion.merge.apply(self.scope(cx), replies, traits.is_write, random) {
            Merged::Reply(reply) => reply,
            Merged::Continue(plan) => {
                // The step that was replayed has ended, so the next may run at full speed.
                self.end_replay();
                self.queue.carry(plan.merge.held_bytes());
                self.enqueue(traits, plan, completion.change);
                return self.queue.seal();
            }
            Merged::Amend(reply, plan) => {
                if let Some((command, args)) = completion.change {
                    self.change_state(cx, command, args, &reply);
                }
                self.queue.carry(reply.len());
                self.enqueue(
                    Traits { kind: Kind::Global, is_silent: traits.is_silent, ..Traits::LOCAL },
                    plan,
                    None,
                );
                return self.queue.seal();
            }
            Merged::Unknown => return self.disconnect("a node's replies do not fit its command"),
        };
        if let Some((command, args)) = completion.change {
            match traits.kind {
                _ if frame::is_error(&reply) => {}
                Kind::Reply => traits.is_silent = !args.as_args().is(2, "on"),
                // RESET ends CLIENT REPLY OFF before its reply, but not SKIP.
                Kind::Reset if self.state.reply_mode == ReplyMode::Off => traits.is_silent = false,
                _ => {}
            }
            self.change_state(cx, command, args, &reply);
        }
        if traits.ends_watch {
            self.state.watch = None;
            self.end_watches_on_nodes(cx);
        }
        if !traits.is_silent {
            self.output.extend(&reply);
        }
    }

    fn change_state(
        &mut self,
        cx: &Context,
        command: &'static Command,
        args: OwnedArgs,
        reply: &[u8],
    ) {
        match (&mut self.state.transaction, frame::error(reply)) {
            (Some(transaction), _) if command.kind == Kind::Exec => {
                let queued = std::mem::take(&mut transaction.queued);
                (self.state.transaction, self.state.watch, self.state.caching) = (None, None, None);
                for ((command, args), result) in queued.iter().zip(frame::elements(reply)) {
                    self.scripts.settle(cx, &mut self.links, command, &args.as_args(), result);
                    if command.kind.changes_state() && !frame::is_error(result) {
                        self.apply(cx, command.kind, &args.as_args());
                    }
                }
            }
            (Some(transaction), None) if command.kind.is_queued() => {
                transaction.push(command, args)
            }
            (Some(transaction), Some(error)) => {
                let is_harmless =
                    error.starts_with(b"ERR MULTI calls") || error.starts_with(b"ERR WATCH inside");
                transaction.has_error |= !is_harmless;
            }
            (None, _) if !command.kind.changes_state() => {
                self.scripts.settle(cx, &mut self.links, command, &args.as_args(), reply)
            }
            (None, Some(_)) => {}
            (_, None) => self.apply(cx, command.kind, &args.as_args()),
        }
        self.end_watches_on_nodes(cx);
    }

    /// A cluster's node may not have seen the command that has ended the client's watch.
    fn end_watches_on_nodes(&mut self, cx: &Context) {
        for link in self.links.iter_mut().filter(|_| self.state.watch.is_none()) {
            if std::mem::take(&mut link.is_watching) && cx.settings.shape.is_cluster() {
                link.send_own(Setup::Ignore, &frame::command(["UNWATCH"]), 0);
            }
        }
    }

    /// A command has succeeded on the home link, and the others follow.
    fn apply(&mut self, cx: &Context, kind: Kind, args: &Args<'_>) {
        if kind == Kind::Select && cx.settings.shape.is_cluster() {
            let database = stdx::parse_u64(&args[1]).unwrap_or(0) as u16;
            if database != self.state.database && self.state.subscriber.is_empty() {
                self.home = None;
            }
            self.state.database = database;
            return;
        }
        let needed_login = self.needs_login();
        self.state.apply(kind, args);
        if kind == Kind::Reset {
            self.state.subscriber.reset(cx);
            self.links.iter_mut().for_each(|link| link.has_unknown_state = false);
        }
        if kind == Kind::Multi {
            self.mark_queued();
        }
        self.needs_restore |= kind == Kind::Tracking;
        if matches!(kind, Kind::Auth | Kind::Hello | Kind::Reset) {
            self.links.iter_mut().for_each(|link| link.follow_user(cx, self.state.user()));
        }
        for link in &mut self.links {
            match kind {
                _ if !cx.settings.shape.is_cluster() || Some(link.node) == self.home => {}
                Kind::Auth | Kind::Hello => {
                    link.send_setup(Setup::Login, &frame::command(args.iter()))
                }
                Kind::Tracking => link.send_setup(Setup::Tracking, &frame::command(args.iter())),
                Kind::Setting => {
                    link.send_setup(Setup::Restore, &frame::command(args.iter()));
                }
                Kind::Reset => link.health = Health::Broken,
                _ => {}
            }
            // A node tells its role only after a login.
            let is_asked = matches!(link.expected.front(), Some(Expected::Setup(Setup::Role)));
            if needed_login && self.state.login.is_some() && !is_asked {
                link.verify(self.state.protocol);
            }
        }
    }
}
