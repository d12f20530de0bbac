//! Passes requests and replies through unmatched, after a command such as MONITOR. A tunnel ends with its link.
//!
//! If the node refuses that first command, the connection has not changed, and the session goes back to matching replies.
//!
//! Outside a tunnel the node always replies, and the router applies CLIENT REPLY. A tunnel begins by giving the node that mode.

use super::intake::{LOCAL_ONLY, may_change_one_node};
use super::lease::{self, Pool};
use super::setup::Setup;
use super::state::ReplyMode;
use super::{Context, Link, Session, source};
use crate::buffer::Buffer;
use crate::command::{Command, Kind};
use crate::frame;
use resp::Args;

impl Session {
    /// Whether replies can no longer be counted after this command.
    #[inline]
    pub(super) fn needs_tunnel(&self, command: &Command, args: &Args<'_>) -> bool {
        let is_silent = self.state.reply_mode != ReplyMode::On;
        match command.kind {
            Kind::Tunnel if self.needs_login() || self.state.is_resp2_subscriber() => false,
            Kind::Tunnel => {
                command.spec.name != "script|debug" || args.is(2, "yes") || args.is(2, "sync")
            }
            _ if self.state.transaction.is_none() => false,
            // Inside MULTI, these add elements to EXEC's reply or omit some.
            Kind::Subscribe(_) => args.len() > 1,
            Kind::Unsubscribe(_) => {
                is_silent || args.len() > 2 || !self.state.subscriber.is_empty()
            }
            Kind::Reply => is_silent || args.is(2, "off") || args.is(2, "skip"),
            _ => false,
        }
    }

    /// False if the command has to stay in the input for now.
    pub(super) fn tunnel(&mut self, cx: &Context, command: &Command, args: &Args<'_>) -> bool {
        if self.is_tunnel_pending || !(self.is_tunnel || self.begin_tunnel(cx, command, args)) {
            return false;
        }
        if self.is_guarded && command.is_protected(args) {
            self.disconnect(LOCAL_ONLY);
        }
        if may_change_one_node(cx, command, args) {
            self.disconnect(
                "it tried to change users on a connection whose replies the router cannot match",
            );
            return true;
        }
        if command.kind == Kind::Reset && source::is_open(cx, &self.links[0]) {
            self.disconnect("RESET would log it in to the source as the default user");
            return true;
        }
        pass_on(cx, &mut self.links[0], args);
        true
    }

    /// False if the link is not prepared yet, or the client is disconnected.
    fn begin_tunnel(&mut self, cx: &Context, command: &Command, args: &Args<'_>) -> bool {
        if !self.queue.is_empty() {
            return false;
        }
        let (state, is_silent) = (&self.state, self.state.reply_mode != ReplyMode::On);
        // Handing over the mode restarts an open transaction, which would end the watch.
        let loses_watch = is_silent && state.transaction.is_some();
        if state.watch.as_ref().is_some_and(|watch| watch.node.is_none() || loses_watch)
            || state.transaction.as_ref().is_some_and(|open| open.is_doomed)
        {
            self.disconnect("its transaction can no longer be aborted");
            return false;
        }
        if !self.prepare_link(cx, is_silent) {
            self.await_link();
            return false;
        }
        (self.links[0].framer, self.links[0].scanned) = Default::default();
        self.is_tunnel = true;
        // A node does not answer a replica's acknowledgements.
        let is_ack = command.spec.name == "replconf"
            && args.iter().any(|word| word.to_ascii_lowercase().ends_with(b"ack"));
        self.is_tunnel_pending = !(is_silent || is_ack);
        if !self.is_tunnel_pending {
            cx.stats.tunnels.increment();
        }
        if is_silent {
            self.hand_over_reply_mode(cx);
        }
        true
    }

    /// Sends the router's last commands of its own. True once they are answered.
    fn prepare_link(&mut self, cx: &Context, is_silent: bool) -> bool {
        let Some(link) = self.links.first_mut().filter(|link| link.is_ready()) else {
            return false;
        };
        // The node must stop trusting the link, because the client can now send commands in the router's name.
        let is_redoubt = link.is_channel || link.offer.is_some();
        let is_trusted = is_redoubt && !std::mem::replace(&mut link.is_plain, true);
        if self.state.subscriber.end_positions() || link.lease.is_some() || is_trusted {
            link.end_lease().into_iter().for_each(|lease| Pool::put(cx, lease));
            link.send_setup(Setup::Ignore, &lease::command("PLAIN", &[]));
        }
        if is_silent && !std::mem::replace(&mut link.takes_reply_mode, true) {
            // Inside MULTI the node would only queue CLIENT REPLY. The client may also have lost the permission for it.
            self.end_transaction_on_node(cx);
            self.links[0].send_setup(Setup::Restore, &frame::command(["CLIENT", "REPLY", "ON"]));
        }
        self.links[0].is_ready()
    }

    /// Turns the node's replies off, and then queues the client's open transaction again.
    fn hand_over_reply_mode(&mut self, cx: &Context) {
        let (link, state) = (&mut self.links[0], &self.state);
        let mode = if state.reply_mode == ReplyMode::Off { "OFF" } else { "SKIP" };
        link.write(&frame::command(["CLIENT", "REPLY", mode]));
        let Some(open) = &state.transaction else { return };
        link.write(state.caching.as_deref().unwrap_or_default());
        link.write(&frame::command(["MULTI"]));
        open.queued.iter().for_each(|(_, args)| pass_on(cx, link, &args.as_args()));
        if open.has_error {
            // An arity error makes EXEC abort.
            link.write(&frame::command(["GET"]));
        }
    }

    /// Passes on what the node has sent. If that ends the tunnel, the rest stays in `input`.
    pub(super) fn receive_in_tunnel(&mut self, cx: &Context, input: &mut Buffer) {
        while self.is_tunnel_pending
            && let Some(&mark) = input.first()
        {
            if !matches!(mark, b'-' | b'>') {
                self.is_tunnel_pending = false;
                cx.stats.tunnels.increment();
                break;
            }
            let Some(len) = frame::frames(input).next().map(<[u8]>::len) else { return };
            self.output.extend(&input[..len]);
            input.consume(len);
            if mark == b'-' {
                (self.is_tunnel, self.is_tunnel_pending) = (false, false);
                self.state.transaction.iter_mut().for_each(|open| open.has_error = true);
                return;
            }
        }
        self.output.extend(input);
        input.consume(input.len());
    }
}

fn pass_on(cx: &Context, link: &mut Link, args: &Args<'_>) {
    let bytes = frame::command(args.iter());
    let changed = source::translate(cx, link, Kind::Tunnel, &bytes);
    link.write(&changed.unwrap_or(bytes));
}
