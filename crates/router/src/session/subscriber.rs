//! Keeps a subscriber's place in the messages of a group in sync mode, and reports a gap wherever that is impossible.

use super::ending::Halt;
use super::events::may_be_notified;
use super::lease::{Replay, Step, command};
use super::link::{GRACE_MS, Link};
use super::setup::Setup;
use super::{Context, Session};
use crate::command::Topic;
use crate::frame;

/// The last message that the client has got or does not subscribe to.
#[derive(Clone, Copy)]
pub struct Place {
    ring: u64,
    position: u64,
    /// The master that gave it logs keyspace events too.
    has_events: bool,
}

/// How long after a failover other clients wait for held subscriptions, at most. A subscriber may first wait for the
/// former master, and must still have time to reach the new one.
const PRECEDENCE_MS: u64 = GRACE_MS + 2000;

fn subscribers_go_first(cx: &Context) -> bool {
    cx.failover_at.is_some_and(|time| cx.now < time + PRECEDENCE_MS)
}

fn hears_events(subscriptions: &[(Topic, Vec<u8>)]) -> bool {
    subscriptions.iter().any(|(topic, name)| may_be_notified(*topic, name))
}

impl Link {
    /// Whether subscribers resume on this node, so that publishers need not wait for them.
    pub(super) fn resumes_subscribers(&self, cx: &Context) -> bool {
        !cx.settings.shape.is_cluster() && self.offer.as_ref().is_some_and(|offer| offer.is_sync)
    }
}

impl Session {
    /// Brackets the subscriptions that `subscribe` restores on a link, so that the messages continue from the client's place.
    pub(super) fn listen(&mut self, cx: &Context, at: usize, subscribe: impl FnOnce(&mut Session)) {
        if cx.settings.replay == Replay::No {
            return subscribe(self);
        }
        self.links[at].is_subscriber = true;
        self.links[at].send_setup(Setup::Ignore, &command("SUBSCRIBER", &[]));
        subscribe(self);
        let listen = match self.place {
            Some(Place { ring, position, .. }) => command("LISTEN", &[ring, position]),
            None => command("LISTEN", &[]),
        };
        self.links[at].send_setup(Setup::Replay(Step::Listen), &listen);
    }

    /// A command enters the queue. Nobody waits for a session that has already caught up on the new master.
    pub(super) fn note_subscribing(&mut self, cx: &Context, command: &crate::command::Command) {
        if !command.is_for_subscribers() {
            self.subscribing = None;
        } else if !subscribers_go_first(cx) || !self.links.iter().any(Link::is_ready) {
            self.subscribing = Some(cx.common.subscribing.clone());
        }
    }

    /// After a failover, a held SUBSCRIBE goes first. Its client may have gone on to check, on another connection, that the message is
    /// still to come.
    #[inline]
    pub(super) fn yields_to_subscribers(&mut self, cx: &Context, at: usize) -> bool {
        subscribers_go_first(cx)
            && self.subscribing.is_none()
            && std::sync::Arc::strong_count(&cx.common.subscribing) > 1
            && self.links[at].resumes_subscribers(cx)
            && !self.is_due(cx, cx.now + 1)
    }

    /// A SUBSCRIBE is about to be sent.
    pub(super) fn before_subscribing(&mut self, cx: &Context, at: usize) {
        self.withhold_logged_messages(at);
        let link = &self.links[at];
        if link.resumes_subscribers(cx)
            && !link.is_subscriber
            && self.state.subscriptions.is_empty()
            && !self.needs_login()
        {
            self.place = None;
            self.listen(cx, at, |_| {});
        }
    }

    /// False if the link is unusable.
    pub(super) fn on_listen(
        &mut self,
        cx: &Context,
        at: usize,
        is_refused: bool,
        reply: &[u8],
    ) -> bool {
        if is_refused || reply.starts_with(b"-BUSY ") {
            return false;
        }
        let number = |frame| u64::try_from(frame::integer(frame)?).ok();
        let has_events = self.links[at].offer.as_ref().is_some_and(|offer| offer.keeps_state);
        let place = match frame::elements(reply).filter_map(number).collect::<Vec<_>>()[..] {
            [ring, position] => Some(Place { ring, position, has_events }),
            _ => None,
        };
        match (std::mem::replace(&mut self.place, place), place) {
            (None, _) => {}
            (Some(old), Some(_))
                if old.has_events
                    && !has_events
                    && hears_events(&self.state.subscriptions.on(Some(self.links[at].node))) =>
            {
                self.note_gap(cx)
            }
            (Some(_), Some(_)) => cx.stats.subscriber_resumes.increment(),
            // In sync mode, a connection that stays open has missed nothing.
            (Some(_), None) if reply.starts_with(b"-GAP ") => {
                cx.stats.subscriber_gaps.increment();
                self.halt(
                    cx,
                    Halt::Disconnect("the master no longer has the messages that it missed"),
                );
            }
            (Some(_), None) => self.note_gap(cx),
        }
        true
    }

    /// Takes a push with a position, and the frames of that message if the client subscribes to it.
    pub(super) fn on_position(&mut self, push: &[u8]) {
        let mut fields = frame::elements(push).skip(1);
        let position = fields.next().and_then(frame::integer).and_then(|n| u64::try_from(n).ok());
        if let Some(place) = &mut self.place {
            place.position = place.position.max(position.unwrap_or(0));
        }
        if let Some(frames) = fields.next().and_then(frame::string).filter(|it| !it.is_empty()) {
            self.push(frames);
        }
    }

    /// A link with these subscriptions is gone.
    pub(super) fn interrupt_subscriptions(&mut self, cx: &Context, lost: &[(Topic, Vec<u8>)]) {
        let misses_events = || !self.place.is_some_and(|it| it.has_events) && hears_events(lost);
        let can_resume = self.place.is_some() || self.moves_without_gap(cx);
        if self.state.subscriptions.is_empty() {
            self.place = None;
        } else if !lost.is_empty() && !self.feeds.is_on && (!can_resume || misses_events()) {
            self.note_gap(cx);
        }
    }

    /// A master of the cluster is gone, perhaps before it passed a message on to the other nodes.
    pub(super) fn note_lost_publisher(&mut self, cx: &Context) {
        let subscriptions = &self.state.subscriptions;
        if [Topic::Channel, Topic::Pattern].iter().any(|it| !subscriptions.of(*it).is_empty()) {
            self.note_gap(cx);
        }
    }

    /// The client may have missed a message.
    pub(super) fn note_gap(&mut self, cx: &Context) {
        if !self.is_closed && self.halted.is_none() {
            cx.stats.subscriber_gaps.increment();
            if cx.settings.closes_on_gap {
                self.halt(cx, Halt::Disconnect("it may have missed a message"));
            }
        }
    }
}
