//! Keyspace notifications on a cluster. A node publishes only its own, so the router subscribes to them on every master.
//!
//! These subscriptions are the router's (`ROUTER EVENTS`), beside the client's on its home node. They leave a link in its ordinary mode,
//! and their messages have the client's database numbers and plain names.

use super::link::Link;
use super::setup::Setup;
use super::{Context, Session};
use crate::command::{Kind, Topic};
use crate::frame;
use keyspace::KeyEvent;
use resp::{Args, Protocol};
use std::collections::BTreeSet;

const UNSUPPORTED: &str = "ERR Keyspace notifications through the router need Redoubt 0.2.0 or later on every master of the cluster";

type Name = (Topic, Vec<u8>);

#[derive(Default)]
pub struct Events {
    /// Every link has these, or will get them with its setup.
    names: BTreeSet<Name>,
    /// The SUBSCRIBE in the queue has added some, and waits until every master has answered.
    is_pending: bool,
    /// Its reply, if one has refused.
    refusal: Option<Vec<u8>>,
}

/// Whether a channel or pattern can match nothing but keyspace notifications.
fn is_for_notifications(name: &[u8]) -> bool {
    KeyEvent::may_match(name, false)
}

/// Whether it can match them at all.
pub fn may_be_notified(topic: Topic, name: &[u8]) -> bool {
    topic != Topic::Shard && KeyEvent::may_match(name, topic == Topic::Pattern)
}

impl Link {
    fn send_events(&mut self, (topic, name): &Name, subscribes: bool) {
        // A pattern such as `*` has other uses, so it is not refused where the events are incomplete.
        let setup =
            if subscribes && is_for_notifications(name) { Setup::Events } else { Setup::Ignore };
        let verb = topic.verb(subscribes).as_bytes();
        self.send_setup(setup, &frame::command([&b"ROUTER"[..], b"EVENTS", verb, name]));
    }
}

impl Events {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Part of a link's setup, after the login.
    pub fn restore(&self, link: &mut Link) {
        self.names.iter().for_each(|name| link.send_events(name, true));
    }

    /// The names that the client may lack once this command has its reply.
    pub fn concerned_by(&self, kind: Kind, args: &Args<'_>) -> Vec<Name> {
        match kind {
            _ if self.is_empty() => Vec::new(),
            Kind::Subscribe(topic) | Kind::Unsubscribe(topic) if args.len() > 1 => {
                args.tail(1).iter().map(|name| (topic, name.to_vec())).collect()
            }
            Kind::Unsubscribe(_) | Kind::Reset => self.names.iter().cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// The error for the SUBSCRIBE that is about to be sent.
    pub fn take_refusal(&mut self) -> Option<Vec<u8>> {
        self.refusal.take()
    }
}

impl Session {
    /// A SUBSCRIBE or PSUBSCRIBE enters the queue.
    pub(super) fn subscribe_to_events(&mut self, topic: Topic, args: &Args<'_>) {
        for name in args.tail(1).iter() {
            self.events.is_pending |= !self.feeds.is_on && self.add_event_name(topic, name);
        }
    }

    /// False if no link needs to be told.
    pub(super) fn add_event_name(&mut self, topic: Topic, name: &[u8]) -> bool {
        let name = (topic, name.to_vec());
        let is_new = may_be_notified(topic, &name.1) && self.events.names.insert(name.clone());
        self.links.iter_mut().filter(|_| is_new).for_each(|link| link.send_events(&name, true));
        is_new
    }

    /// Whether that SUBSCRIBE may be sent: no event after its confirmation will be missed.
    pub(super) fn has_events_everywhere(&mut self, cx: &Context) -> bool {
        let (mut is_ready, is_pending) = (true, self.events.is_pending);
        for node in cx.topology.live_masters().filter(|_| is_pending) {
            is_ready &= self.link_to(cx, node).is_some_and(|at| self.links[at].is_ready());
        }
        is_ready
    }

    /// Ends those of these subscriptions that the client does not have.
    pub(super) fn forget_events(&mut self, names: Vec<Name>) {
        (self.events.is_pending, self.events.refusal) = (false, None);
        for name in names {
            if !self.state.subscriptions.of(name.0).contains_key(&name.1)
                && self.events.names.remove(&name)
            {
                self.links.iter_mut().for_each(|link| link.send_events(&name, false));
            }
        }
    }

    pub(super) fn on_events_refused(&mut self, at: usize, error: &str) {
        let error = if self.links[at].knows_databases { error } else { UNSUPPORTED };
        match self.events.is_pending {
            true => self.events.refusal = Some(frame::error_reply(error)),
            false => self.fail(error.into()),
        }
    }

    /// Takes a push with the messages of one event.
    pub(super) fn on_event(&mut self, push: &[u8]) {
        self.push_messages(
            frame::elements(push).nth(1).and_then(frame::string).unwrap_or_default(),
        );
    }

    /// Passes on those of these messages that the client subscribes to.
    pub(super) fn push_messages(&mut self, messages: &[u8]) {
        for message in frame::frames(messages) {
            if self.state.subscriptions.wants(message) {
                let mark = if self.state.protocol == Protocol::Resp3 { b">" } else { b"*" };
                self.push(&[&mark[..], &message[1..]].concat());
            }
        }
    }
}
