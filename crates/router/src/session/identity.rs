//! Keeps a client's ID in a sync group, the same on all its shards, and its cache valid while links come and go.
//!
//! Invariant: once invalidations may have been missed, the cache is flushed after they flow again, or its connection closes. With
//! REDIRECT the two connections may be on different routers, so each asks the node for that flush when it is restored.
//!
//! A cached read sends nothing, so it cannot wait for a master. The cache is therefore also flushed at each new sign of lost contact.

use super::ending::Halt;
use super::lease::{Offer, Step, command};
use super::setup::Setup;
use super::{Context, Session};
use crate::command::Topic;
use crate::frame;
use resp::Protocol;
use std::net::SocketAddr;
use stdx::MonoMs;

/// How long tracking with REDIRECT waits for its receiver to reach the new master.
const RECEIVER_MS: u64 = 5000;
const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
const FLUSH: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";
const FLUSH_MESSAGE: &[u8] = b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n$-1\r\n";
const LOST: &str = "CLIENT TRACKING REDIRECT depends on a client ID of the former master";

#[derive(Default)]
pub struct Identity {
    /// The node's name for the connection whose ID the client has, if a successor can take that over.
    connection: Option<Vec<u8>>,
    /// The client has asked for its ID, so others may name it while it is idle.
    pub is_known: bool,
    receiver_missing_since: Option<MonoMs>,
    /// The signs of lost contact at the last check.
    signs: [bool; 3],
}

impl Identity {
    /// False if the link has another ID than its client, because it was opened beside the first one.
    pub fn note_offer(&mut self, cx: &Context, offer: &Offer, has_claimed: bool) -> bool {
        let keeps_id = offer.keeps_state
            && offer.is_sync
            && (!cx.settings.is_cluster || cx.settings.spread.is_some());
        !keeps_id
            || *self.connection.get_or_insert_with(|| offer.connection.clone()) == offer.connection
            || has_claimed
    }
}

impl Session {
    fn redirects(&self) -> bool {
        self.state.tracking.as_ref().is_some_and(|tracking| tracking.is_redirected)
    }

    fn receives(&self) -> bool {
        self.state.subscriptions.of(Topic::Channel).contains_key(INVALIDATIONS)
    }

    /// Flushes the client's cache if invalidations may have stopped reaching this router. Returns whether it did.
    pub fn check_contact(
        &mut self,
        cx: &Context,
        is_cut_off: bool,
        is_silent: impl Fn(SocketAddr) -> bool,
    ) -> bool {
        if self.is_closed || (self.state.tracking.is_none() && !self.receives()) {
            return false;
        }
        let mut nodes = self.links.iter().filter(|link| link.has_served).map(|link| link.node);
        let signs = [
            is_cut_off,
            cx.topology.health() == topology::Health::NoSource,
            nodes.any(|node| is_silent(node) || cx.topology.is_down(node)),
        ];
        let before = std::mem::replace(&mut self.identity.signs, signs);
        if !signs.into_iter().zip(before).any(|(is_on, was_on)| is_on && !was_on) {
            return false;
        }
        match self.state.protocol {
            _ if !self.receives() => self.invalidate_cache(),
            Protocol::Resp3 => self.push(FLUSH),
            Protocol::Resp2 => self.push(FLUSH_MESSAGE),
        }
        true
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
            self.links[at].has_claimed_id = true;
        }
    }

    pub(super) fn on_id(&mut self, cx: &Context, reply: &[u8]) {
        self.identity.connection.take_if(|_| frame::integer(reply) != Some(1));
        self.close_if_id_is_lost(cx);
    }

    /// Clients flush their caches when either connection of a REDIRECT closes.
    pub(super) fn close_if_id_is_lost(&mut self, cx: &Context) {
        if self.identity.connection.is_none() && (self.receives() || self.redirects()) {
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
            self.push(FLUSH);
        }
    }
}
