//! Passes requests and replies through unmatched, after a command such as MONITOR. A tunnel ends with its link.
//!
//! If the node refuses that first command, the connection has not changed, and the session goes back to matching replies.

use super::intake::{LOCAL_ONLY, may_change_one_node};
use super::lease::{self, Pool};
use super::setup::Setup;
use super::state::ReplyMode;
use super::{Context, Session, source};
use crate::buffer::Buffer;
use crate::command::{Command, Kind};
use crate::frame;
use resp::Args;

impl Session {
    /// Whether replies can no longer be counted after this command.
    #[inline]
    pub(super) fn needs_tunnel(&self, command: &Command, args: &Args<'_>) -> bool {
        match command.kind {
            Kind::Tunnel if self.needs_login() || self.state.is_resp2_subscriber() => false,
            Kind::Tunnel => {
                command.spec.name != "script|debug" || args.is(2, "yes") || args.is(2, "sync")
            }
            _ if self.state.transaction.is_none() => false,
            // Inside MULTI, these add elements to EXEC's reply or omit some.
            Kind::Subscribe(_) => args.len() > 1,
            Kind::Unsubscribe(_) => args.len() > 2 || !self.state.subscriber.is_empty(),
            Kind::Reply => args.is(2, "off") || args.is(2, "skip"),
            _ => false,
        }
    }

    /// False if the command has to stay in the input for now.
    pub(super) fn tunnel(&mut self, cx: &Context, command: &Command, args: &Args<'_>) -> bool {
        if self.is_tunnel_pending {
            return false;
        }
        if !self.is_tunnel {
            if !self.queue.is_empty() {
                return false;
            }
            let Some(link) = self.links.first_mut().filter(|link| link.is_ready()) else {
                self.await_link();
                return false;
            };
            // The node must stop trusting the link, because the client can now send commands in the router's name.
            let is_trusted = link.is_channel && !std::mem::replace(&mut link.is_plain, true);
            if self.state.subscriber.end_positions() || link.lease.is_some() || is_trusted {
                link.end_lease().into_iter().for_each(|lease| Pool::put(cx, lease));
                link.send_setup(Setup::Ignore, &lease::command("PLAIN", &[]));
                self.await_link();
                return false;
            }
            (link.framer, link.scanned) = Default::default();
            self.is_tunnel = true;
            // A node does not answer a replica's acknowledgements.
            self.is_tunnel_pending = !args.iter().any(|word| {
                command.spec.name == "replconf" && word.to_ascii_lowercase().ends_with(b"ack")
            });
            if !self.is_tunnel_pending {
                cx.stats.tunnels.increment();
            }
            if self.state.watch.as_ref().is_some_and(|watch| watch.node.is_none())
                || self.state.transaction.as_ref().is_some_and(|open| open.is_doomed)
            {
                self.disconnect("its transaction can no longer be aborted");
            }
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
        let bytes = frame::command(args.iter());
        let changed = source::translate(cx, &self.links[0], Kind::Tunnel, &bytes);
        self.links[0].write(&changed.unwrap_or(bytes));
        true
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
            if mark == b'>' || self.state.reply_mode == ReplyMode::On {
                self.output.extend(&input[..len]);
            }
            input.consume(len);
            if mark == b'-' {
                (self.is_tunnel, self.is_tunnel_pending) = (false, false);
                self.state.transaction.iter_mut().for_each(|open| open.has_error = true);
                if self.state.reply_mode == ReplyMode::Skip {
                    self.state.reply_mode = ReplyMode::On;
                }
                return;
            }
        }
        self.output.extend(input);
        input.consume(input.len());
    }
}
