//! Keeps a client's ID in a sync group, and its cache valid while links come and go.
//!
//! Invariant: once invalidations may have been missed, the cache is flushed after they flow again, or its connection closes. With
//! REDIRECT the two connections may be on different routers, so each asks the node for that flush when it is restored.

use super::ending::Halt;
use super::lease::{Offer, Step, command};
use super::setup::Setup;
use super::{Context, Session};
use crate::command::Topic;
use crate::frame;
use resp::Protocol;
use stdx::MonoMs;

/// How long tracking with REDIRECT waits for its receiver to reach the new master.
const RECEIVER_MS: u64 = 5000;
const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
const LOST: &str = "CLIENT TRACKING REDIRECT depends on a client ID of the former master";

#[derive(Default)]
pub struct Identity {
    /// The node's name for the connection whose ID the client has, if a successor can take that over.
    connection: Option<Vec<u8>>,
    /// The client has asked for its ID, so others may name it while it is idle.
    pub is_known: bool,
    receiver_missing_since: Option<MonoMs>,
}

impl Identity {
    pub fn note_offer(&mut self, cx: &Context, offer: &Offer) {
        if offer.keeps_state && offer.is_sync && !cx.settings.is_cluster {
            self.connection.get_or_insert_with(|| offer.connection.clone());
        }
    }
}

impl Session {
    fn redirects(&self) -> bool {
        self.state.tracking.as_ref().is_some_and(|tracking| tracking.is_redirected)
    }

    /// Whether the client needs a link even while it is idle, for the sake of its ID or its receiver.
    pub(super) fn must_be_listed(&self) -> bool {
        self.identity.connection.is_some() && (self.identity.is_known || self.redirects())
    }

    /// Part of a link's setup, right after the first HELLO.
    pub(super) fn claim_id(&mut self, at: usize) {
        if let Some(connection) = &self.identity.connection {
            let claim = frame::command([&b"ROUTER"[..], b"ID", connection]);
            self.links[at].send_setup(Setup::Replay(Step::Id), &claim);
        }
    }

    pub(super) fn on_id(&mut self, cx: &Context, reply: &[u8]) {
        self.identity.connection.take_if(|_| frame::integer(reply) != Some(1));
        self.close_if_id_is_lost(cx);
    }

    /// Clients flush their caches when either connection of a REDIRECT closes.
    pub(super) fn close_if_id_is_lost(&mut self, cx: &Context) {
        let receives = self.state.subscriptions.of(Topic::Channel).contains_key(INVALIDATIONS);
        if self.identity.connection.is_none() && (receives || self.redirects()) {
            self.halt(cx, Halt::Disconnect(LOST));
        }
    }

    /// Whether this error of the setup says that the receiver is missing. The link is then tried again for a while.
    pub(super) fn lacks_receiver(&mut self, cx: &Context, error: &str) -> bool {
        let lacks = error.starts_with("ERR The client ID you want redirect to");
        if lacks
            && cx.now.since(*self.identity.receiver_missing_since.get_or_insert(cx.now))
                >= RECEIVER_MS
        {
            self.halt(cx, Halt::Disconnect(LOST));
        }
        lacks
    }

    /// Has the node flush the caches that depend on this connection through REDIRECT.
    pub(super) fn invalidate_redirected(&mut self, at: usize) {
        let may_receive =
            self.state.protocol == Protocol::Resp3 || !self.state.subscriptions.is_empty();
        if self.identity.connection.is_some() && (may_receive || self.redirects()) {
            self.links[at].send_setup(Setup::Ignore, &command("INVALIDATE", &[]));
        }
    }

    /// A link now tracks as the client has asked. With BCAST, other connections may have filled the cache while no link heard of changes.
    pub(super) fn resume_tracking(&mut self) {
        self.identity.receiver_missing_since = None;
        if self.state.tracking.as_ref().is_some_and(|tracking| tracking.is_broadcast) {
            self.invalidate_cache();
        }
    }

    pub(super) fn invalidate_cache(&mut self) {
        if self.state.tracking.is_some()
            && !self.redirects()
            && self.state.protocol == Protocol::Resp3
            && !self.is_closed
        {
            self.push(b">2\r\n$10\r\ninvalidate\r\n_\r\n");
        }
    }
}
