//! The router's own commands on a link: checking the node, and restoring the client's state.
//!
//! The checks use HELLO, which every user may run.

use super::link::{Expected, Health, Link};
use super::{Context, Session};
use crate::command::{Kind, Topic};
use crate::{frame, replay};
use resp::Protocol;

const DENIED: &str = "DENIED The router is running in protected mode and the node needs no password, so only clients on the \
    loopback interface are accepted. Set a password on the nodes, or start the router with --protected-mode no.";

/// What the reply to one of these commands is good for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    /// Identifies the router to a Redoubt node. Other servers answer with a syntax error.
    Announce,
    /// Shows whether the node needs a login, or else its role.
    Probe,
    /// Selects the protocol and shows the role.
    Verify,
    /// Must succeed.
    Restore,
    Subscribe(Topic),
    Ignore,
}

impl Link {
    pub(super) fn send_setup(&mut self, setup: Setup, bytes: &[u8]) {
        self.output.extend(bytes);
        self.expected.push_back(Expected::Setup(setup));
    }

    pub(super) fn verify(&mut self, protocol: Protocol) {
        let version = if protocol == Protocol::Resp3 { "3" } else { "2" };
        self.send_setup(Setup::Verify, &frame::command(["HELLO", version]));
    }
}

impl Session {
    pub(super) fn start_setup(&mut self, cx: &Context, at: usize) {
        let (link, state) = (&mut self.links[at], &self.state);
        link.send_setup(Setup::Announce, &frame::command(["HELLO", "2", "ROUTER"]));
        link.send_setup(Setup::Probe, &frame::command(["HELLO", "2"]));
        if link.is_check && self.nodes_need_login == Some(false) {
            return;
        }
        for command in state.login.iter().chain(state.settings()) {
            link.send_setup(Setup::Restore, command);
        }
        if state.login.is_some() || state.protocol == Protocol::Resp3 {
            link.verify(state.protocol);
        }
        if cx.settings.is_cluster {
            return;
        }
        for (topic, name) in self.state.subscriptions.on(None) {
            self.resubscribe(at, topic, &name);
        }
        let link = &mut self.links[at];
        if let Some(command) = &self.state.caching {
            link.send_setup(Setup::Restore, command);
        }
        if self.state.transaction.is_some() {
            link.send_setup(Setup::Restore, &frame::command(["MULTI"]));
        }
    }

    fn resubscribe(&mut self, at: usize, topic: Topic, name: &[u8]) {
        let link = &mut self.links[at];
        link.send_setup(
            Setup::Subscribe(topic),
            &frame::command([topic.verb(true).as_bytes(), name]),
        );
        self.state.subscriptions.insert(topic, name, Some(link.node));
    }

    /// Opens the links that a client needs even while it sends nothing.
    pub(super) fn restore(&mut self, cx: &Context) {
        let has_old_link = || !cx.settings.is_cluster && !self.links.is_empty();
        if !self.needs_restore || self.is_closed || has_old_link() {
            return;
        }
        self.closed_by.take_if(|node| !cx.topology.is_master(*node));
        if let Some(node) = self.closed_by {
            self.open_link(cx, node);
        }
        let mut is_complete = true;
        if self.state.tracking.as_ref().is_some_and(|tracking| tracking.is_broadcast) {
            for node in cx.topology.live_masters() {
                is_complete &= self.link_to(cx, node).is_some();
            }
        }
        for (topic, name) in self.state.subscriptions.on(None) {
            match self.link_for(cx, (topic == Topic::Shard).then(|| stdx::key_hash_slot(&name))) {
                Some(at) if cx.settings.is_cluster => self.resubscribe(at, topic, &name),
                Some(_) => {}
                None => is_complete = false,
            }
        }
        self.needs_restore = !is_complete;
    }

    pub(super) fn on_setup_reply(&mut self, cx: &Context, at: usize, setup: Setup, reply: &[u8]) {
        let is_check = self.links[at].is_check;
        let error = frame::error(reply).map(String::from_utf8_lossy);
        let is_transient = |error: &str| {
            replay::refusal(Kind::Plain, reply).is_some()
                || error.starts_with("BUSY ")
                || (error.starts_with("ERR max number of clients")
                    && self.nodes_need_login.is_some())
        };
        let mut is_usable = true;
        match (setup, error.as_deref()) {
            (Setup::Ignore, _) => {}
            (_, Some(error)) if is_transient(error) => is_usable = false,
            (Setup::Announce, Some(error))
                if error.starts_with("NOAUTH") || error.starts_with("ERR Syntax") => {}
            (Setup::Probe, Some(error)) if error.starts_with("NOAUTH") => {
                self.nodes_need_login = Some(true)
            }
            (_, Some(_)) if is_check => self.is_closed = true,
            (_, Some(error)) => self.fail(error.to_owned()),
            (Setup::Probe, None) if self.is_guarded => self.fail(DENIED.into()),
            (Setup::Probe | Setup::Verify, None) => {
                is_usable = frame::field(reply, "role").and_then(frame::string) == Some(b"master");
                if setup == Setup::Probe {
                    self.nodes_need_login = Some(false);
                }
            }
            (_, None) => {}
        }
        let link = &mut self.links[at];
        if !is_usable {
            (link.health, self.wants_refresh) = (Health::Broken, true);
        } else if link.health == Health::Connecting && link.expected.is_empty() {
            (link.health, link.has_served) = (Health::Serving, true);
            self.is_closed |= is_check;
            // Only now is it certain that the node will queue these, and not run them.
            let transaction = self.state.transaction.iter().filter(|_| !cx.settings.is_cluster);
            for (_, args) in transaction.flat_map(|transaction| &transaction.queued) {
                link.send_setup(Setup::Restore, &frame::command(args.as_args().iter()));
            }
        }
    }
}
