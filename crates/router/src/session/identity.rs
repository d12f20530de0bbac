//! Keeps a client's ID in a sync group, the same on all its shards, and its cache valid while links come and go.
//!
//! Invariant: once invalidations may have been missed, the cache is flushed after they flow again, or its connection closes. With
//! REDIRECT the two connections may be on different routers, so each asks the node for that flush when it is restored.
//!
//! A cached read sends nothing, so it cannot wait for a master. The cache is therefore also flushed at each new sign of lost contact.

use super::ending::Halt;
use super::lease::{Offer, Step, command};
use super::link::Link;
use super::setup::Setup;
use super::state::{ReplyMode, State};
use super::{Context, Session, Shape};
use crate::command::Topic;
use crate::frame;
use resp::Protocol;
use std::net::SocketAddr;
use stdx::MonoMs;

/// How long tracking with REDIRECT waits for its receiver to reach the new master.
const RECEIVER_MS: u64 = 5000;
pub const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
const FLUSH: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";
const FLUSH_MESSAGE: &[u8] = b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n$-1\r\n";
/// How the error starts with which a node refuses a REDIRECT to a client that it lacks.
pub const NO_RECEIVER: &str = "ERR The client ID you want redirect to";
const LOST: &str = "CLIENT TRACKING REDIRECT depends on a client ID of the former master";

/// A connection's part in client-side caching.
#[derive(Clone, Copy, Default)]
pub struct Cache {
    protocol: Protocol,
    tracks: bool,
    is_broadcast: bool,
    redirects: bool,
    is_subscriber: bool,
    /// It has subscribed to the invalidations of other connections.
    receives: bool,
}

impl State {
    pub fn cache(&self) -> Cache {
        let tracking = self.tracking.as_ref();
        Cache {
            protocol: self.protocol,
            tracks: tracking.is_some(),
            is_broadcast: tracking.is_some_and(|it| it.is_broadcast),
            redirects: tracking.is_some_and(|it| it.is_redirected),
            is_subscriber: !self.subscriber.is_empty(),
            receives: self.subscriber.has(Topic::Channel, INVALIDATIONS),
        }
    }
}

#[derive(Default)]
pub struct Identity {
    /// The node's name for the connection whose ID the client has, if a successor can take that over.
    connection: Option<Vec<u8>>,
    /// The user that the client's verified certificate names.
    certificate: Option<String>,
    /// The client has asked for its ID, so others may name it while it is idle.
    pub is_known: bool,
    receiver_missing_since: Option<MonoMs>,
    /// The signs of lost contact at the last check.
    signs: [bool; 3],
}

impl Session {
    /// Logs the client in as the user that its certificate names, as if it had sent AUTH and skipped the reply. Call it before
    /// the first step with input.
    pub fn take_certificate(&mut self, name: String) {
        let login = frame::command([&b"AUTH"[..], name.as_bytes(), resp::BY_CERTIFICATE]);
        let sent = std::mem::take(&mut self.input);
        self.input.extend(&login);
        self.input.extend(&sent);
        (self.state.reply_mode, self.identity.certificate) = (ReplyMode::Skip, Some(name));
        self.links.iter_mut().for_each(|link| self.identity.show_certificate(link));
    }
}

impl Identity {
    fn show_certificate(&self, link: &mut Link) {
        if let Some(name) = &self.certificate {
            link.send_setup(Setup::Ignore, &frame::command(["ROUTER", "CERTIFICATE", name]));
        }
    }

    /// False if the link has another ID than its client, because it was opened beside the first one.
    pub fn note_offer(&mut self, cx: &Context, offer: &Offer, has_claimed: bool) -> bool {
        let keeps_id = offer.is_sync && cx.settings.shape != Shape::Cluster;
        !keeps_id
            || *self.connection.get_or_insert_with(|| offer.connection.clone()) == offer.connection
            || has_claimed
    }

    /// Whether the client needs a link even while it is idle, for the sake of its ID or its receiver.
    pub fn must_be_listed(&self, cache: Cache) -> bool {
        self.connection.is_some() && (self.is_known || cache.redirects)
    }

    /// Part of a link's setup, right after the first HELLO.
    pub fn claim(&self, link: &mut Link) {
        if let Some(connection) = &self.connection {
            let claim = frame::command([&b"ROUTER"[..], b"ID", connection]);
            link.send_setup(Setup::Replay(Step::Id), &claim);
            link.has_claimed_id = true;
        }
        self.show_certificate(link);
    }

    pub fn on_claimed(&mut self, cache: Cache, reply: &[u8]) -> Result<(), Halt> {
        self.connection.take_if(|_| frame::integer(reply) != Some(1));
        self.check(cache)
    }

    /// Fails if a REDIRECT depends on an ID that a new link cannot have. Clients flush their caches when either connection closes.
    pub fn check(&self, cache: Cache) -> Result<(), Halt> {
        match self.connection.is_none() && (cache.receives || cache.redirects) {
            true => Err(Halt::Disconnect(LOST)),
            false => Ok(()),
        }
    }

    /// A link's setup has got [`NO_RECEIVER`]. Fails once further attempts are no longer worth waiting for.
    pub fn await_receiver(&mut self, now: MonoMs) -> Result<(), Halt> {
        match now.since(*self.receiver_missing_since.get_or_insert(now)) >= RECEIVER_MS {
            true => Err(Halt::Disconnect(LOST)),
            false => Ok(()),
        }
    }

    /// Has the node flush the caches that depend on this connection through REDIRECT.
    pub fn invalidate_redirected(&self, cache: Cache, link: &mut Link) {
        let may_receive = cache.protocol == Protocol::Resp3 || cache.is_subscriber;
        if self.connection.is_some() && (may_receive || cache.redirects) {
            link.send_setup(Setup::Ignore, &command("INVALIDATE", &[]));
        }
    }

    /// A link now tracks as the client has asked. True if the cache needs a flush: with BCAST, other connections may have filled it
    /// while no link heard of changes.
    pub fn resume_tracking(&mut self, cache: Cache) -> bool {
        self.receiver_missing_since = None;
        cache.is_broadcast
    }

    /// Whether one of these signs of lost contact was absent at the last check.
    fn has_new_sign(&mut self, signs: [bool; 3]) -> bool {
        let before = std::mem::replace(&mut self.signs, signs);
        signs.into_iter().zip(before).any(|(is_on, was_on)| is_on && !was_on)
    }
}

impl Session {
    /// Flushes the client's cache if invalidations may have stopped reaching this router. Returns whether it did.
    pub fn check_contact(
        &mut self,
        cx: &Context,
        is_cut_off: bool,
        is_silent: impl Fn(SocketAddr) -> bool,
    ) -> bool {
        let cache = self.state.cache();
        if self.is_closed || !(cache.tracks || cache.receives) {
            return false;
        }
        let mut nodes = self.links.iter().filter(|link| link.has_served).map(|link| link.node);
        let signs = [
            is_cut_off,
            cx.topology.health() == topology::Health::NoSource,
            nodes.any(|node| is_silent(node) || cx.topology.is_down(node)),
        ];
        if !self.identity.has_new_sign(signs) {
            return false;
        }
        match cache.protocol {
            _ if !cache.receives => self.invalidate_cache(),
            Protocol::Resp3 => self.push(FLUSH),
            Protocol::Resp2 => self.push(FLUSH_MESSAGE),
        }
        true
    }

    pub(super) fn invalidate_cache(&mut self) {
        let cache = self.state.cache();
        if cache.tracks && !cache.redirects && cache.protocol == Protocol::Resp3 && !self.is_closed
        {
            self.push(FLUSH);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::testing::{link, sent};

    #[test]
    fn only_a_redirect_ends_with_the_id() {
        let cx = context(&[1]);
        let (mut identity, mut link) = (Identity::default(), link(&cx, 1));
        let redirecting = Cache { tracks: true, redirects: true, ..Cache::default() };
        assert!(identity.note_offer(&cx, link.offer.as_ref().unwrap(), false));
        assert!(identity.must_be_listed(redirecting) && !identity.must_be_listed(Cache::default()));
        identity.claim(&mut link);
        identity.invalidate_redirected(redirecting, &mut link);
        assert_eq!(sent(&mut link), ["ROUTER ID 1", "ROUTER INVALIDATE"]);
        assert!(identity.on_claimed(redirecting, b":1\r\n").is_ok());
        assert!(identity.on_claimed(redirecting, b":0\r\n").is_err());
        assert!(identity.check(Cache::default()).is_ok());
    }

    #[test]
    fn each_absence_of_the_receiver_gets_the_whole_wait() {
        let mut identity = Identity::default();
        assert!(identity.await_receiver(MonoMs(0)).is_ok());
        identity.resume_tracking(Cache::default());
        assert!(identity.await_receiver(MonoMs(RECEIVER_MS)).is_ok());
        assert!(identity.await_receiver(MonoMs(2 * RECEIVER_MS)).is_err());
    }

    #[test]
    fn a_lasting_sign_of_lost_contact_counts_once() {
        let mut identity = Identity::default();
        let checks = [[true, false, false], [true, false, false], [true, true, false], [false; 3]];
        assert_eq!(checks.map(|signs| identity.has_new_sign(signs)), [true, false, true, false]);
    }
}
