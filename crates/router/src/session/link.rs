//! A session's connections to nodes: which one a request takes, and when one is given up.

use super::ending::{End, Halt};
use super::lease::{Lease, Offer};
use super::resume::Broken;
use super::setup::{Gate, Setup};
use super::{Context, HIGH_WATER, Pace, Session};
use crate::buffer::Buffer;
use crate::frame::Framer;
use crate::replay::Status;
use keyspace::Database;
use std::collections::VecDeque;
use std::net::SocketAddr;
use stdx::MonoMs;

/// Time to connect and restore the client's state.
pub(super) const SETUP_MS: u64 = 5000;
/// If any node will do, another is tried after this time.
const HEDGE_MS: u64 = 100;
/// How long a former master may be silent while it owes replies. After a switchover they are on their way.
pub(super) const GRACE_MS: u64 = 2000;
/// The same if it was replaced because it is down.
const DOWN_GRACE_MS: u64 = 100;
/// The same if its successor can tell what became of the requests.
const RESUME_GRACE_MS: u64 = 30;

/// The reply that a link expects next.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Request { number: usize, frames_left: usize, sent: Sent },
    Setup(Setup),
}

/// Where a request lies on its link.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    /// Its start among all bytes of the output.
    pub offset: u64,
    /// The number of its first command in the link's session; 0 without one.
    pub number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Connecting,
    Serving,
    /// The node is reported down, but has no successor yet.
    Suspect {
        grace_ms: u64,
    },
    /// The link is dropped once no request is in flight on it.
    Retired {
        grace_ms: u64,
    },
    Broken,
}

pub struct Link {
    /// Unique within the session, and never 0.
    pub id: u32,
    pub node: SocketAddr,
    pub input: Buffer,
    pub output: Buffer,
    /// The driver ends the connection's output once it has written this one.
    pub end: Option<End>,
    /// The driver has given it a channel, so its node is Redoubt and may trust this router.
    pub is_channel: bool,
    /// Its node has been told that the client's bytes may pass through unread.
    pub(super) is_plain: bool,
    /// Its node has left the client's transaction, so that a tunnel can begin with CLIENT REPLY.
    pub(super) takes_reply_mode: bool,
    pub(super) health: Health,
    /// When the node last sent something, or the health changed.
    pub(super) heard_at: MonoMs,
    pub(super) expected: VecDeque<Expected>,
    pub(super) gate: Gate,
    pub(super) framer: Framer,
    /// How much of the input the framer has seen.
    pub(super) scanned: usize,
    /// The client has got the start of the current frame.
    pub(super) is_streaming: bool,
    pub(super) has_served: bool,
    /// It only finds out whether the node that closed the previous link is still the master, and never serves.
    pub(super) is_check: bool,
    pub(super) is_watching: bool,
    /// A command may have set state on it that no other link can be given.
    pub(super) has_unknown_state: bool,
    /// The slot of the last write to a key, or 0 over a Sentinel group.
    pub(super) written_slot: Option<u16>,
    /// A redirection may lead to a node that the topology does not list as a master yet.
    was_master: bool,
    /// Bytes that were ever added to the output.
    pub(super) output_end: u64,
    /// Present if the node keeps sessions.
    pub(super) offer: Option<Box<Offer>>,
    pub(super) lease: Option<Box<Lease>>,
    /// The next request starts a batch.
    pub(super) needs_header: bool,
    /// What the node was last told of the output that the client has not read.
    pub(super) unread_bytes: usize,
    pub(super) has_claimed_id: bool,
    /// The number of the last request that it has carried.
    pub(super) last_request: usize,
    /// What a cluster node was last told, and whether it understands that.
    pub(super) database: Database,
    /// Its number, or `None` if the node has to be told again.
    pub(super) database_number: Option<u16>,
    pub(super) knows_databases: bool,
    /// A busy node has refused a part of the setup, so the link is only good for ending the script.
    pub(super) lacks_state: bool,
    /// The node would serve without a login, and accept any password of the default user.
    pub(super) needs_no_login: bool,
}

impl Link {
    pub(super) fn new(cx: &Context, id: u32, node: SocketAddr, database: Database) -> Link {
        Link {
            id,
            node,
            input: Buffer::default(),
            output: Buffer::default(),
            end: None,
            is_channel: false,
            is_plain: false,
            takes_reply_mode: false,
            health: Health::Connecting,
            heard_at: cx.now,
            expected: VecDeque::new(),
            gate: Gate::default(),
            framer: Framer::default(),
            scanned: 0,
            is_streaming: false,
            has_served: false,
            is_check: false,
            is_watching: false,
            has_unknown_state: false,
            written_slot: None,
            was_master: cx.topology.is_master(node),
            output_end: 0,
            offer: None,
            lease: None,
            needs_header: true,
            unread_bytes: 0,
            has_claimed_id: false,
            last_request: 0,
            database,
            database_number: None,
            knows_databases: false,
            lacks_state: false,
            needs_no_login: false,
        }
    }

    #[inline]
    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.output.extend(bytes);
        self.output_end += bytes.len() as u64;
    }

    /// Bytes of the output that the driver has taken.
    pub(super) fn written(&self) -> u64 {
        self.output_end - self.output.len() as u64
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.health, Health::Serving | Health::Suspect { .. })
            && !matches!(self.awaited().next_back(), Some(Expected::Setup(_)))
    }

    /// The expected replies, without those to changes of subscriptions, which may never pause.
    #[inline]
    pub(super) fn awaited(&self) -> impl DoubleEndedIterator<Item = &Expected> {
        self.expected.iter().filter(|it| !matches!(it, Expected::Setup(Setup::Changes)))
    }

    pub(super) fn requests(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.expected.iter().filter_map(|expected| match expected {
            Expected::Request { number, .. } => Some(*number),
            Expected::Setup(_) => None,
        })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests().next().is_none()
    }

    /// When it is dropped unless the node speaks.
    pub(super) fn deadline(&self) -> Option<MonoMs> {
        let grace_ms = match self.health {
            Health::Serving => return None,
            Health::Connecting => SETUP_MS,
            Health::Broken => 0,
            Health::Retired { .. } if self.is_idle() => 0,
            Health::Suspect { grace_ms } | Health::Retired { grace_ms } => grace_ms,
        };
        Some(self.heard_at + grace_ms)
    }

    pub(super) fn retire(&mut self, cx: &Context) {
        // The report that a master is down may come after the name of its successor, or never.
        let is_sync = self.offer.as_ref().is_some_and(|offer| offer.is_sync);
        let can_resume = is_sync && self.lease.is_some() && !self.is_streaming;
        let grace_ms = match can_resume {
            true => RESUME_GRACE_MS,
            false if cx.topology.is_down(self.node) => DOWN_GRACE_MS,
            false => GRACE_MS,
        };
        match &mut self.health {
            Health::Broken => {}
            Health::Retired { grace_ms: earlier } => *earlier = grace_ms.min(*earlier),
            _ => (self.health, self.heard_at) = (Health::Retired { grace_ms }, cx.now),
        }
    }

    pub(super) fn trim(&mut self) {
        self.input.trim();
        self.output.trim();
        self.expected.shrink_to(4);
    }
}

impl Session {
    /// The link for a slot, or for a command without keys. It may have just been opened.
    #[inline]
    pub(super) fn link_for(&mut self, cx: &Context, slot: Option<u16>) -> Option<usize> {
        let node = match slot {
            None if cx.settings.shape.is_cluster() => self.find_home(cx),
            _ => cx.topology.owner(slot.unwrap_or(0)),
        };
        self.link_to(cx, node?)
    }

    #[inline]
    pub(super) fn link_to(&mut self, cx: &Context, node: SocketAddr) -> Option<usize> {
        let existing = self.links.iter().position(|link| link.node == node);
        existing.or_else(|| self.is_due(cx, self.backoff.until).then(|| self.open_link(cx, node)))
    }

    pub(super) fn open_link(&mut self, cx: &Context, node: SocketAddr) -> usize {
        self.last_link_id = self.last_link_id.wrapping_add(1).max(1);
        self.links.reserve_exact(1);
        let is_check = self.closed_by.take_if(|closer| *closer == node).is_some();
        self.links
            .push(Link { is_check, ..Link::new(cx, self.last_link_id, node, self.database(cx)) });
        self.start_setup(cx, self.links.len() - 1);
        self.links.len() - 1
    }

    /// A pinned database uses its own shard. Otherwise the first master that answers will do, so a dead one delays nobody.
    fn find_home(&mut self, cx: &Context) -> Option<SocketAddr> {
        if self.queue.in_flight() == 0 && self.state.subscriber.is_empty() {
            self.home.take_if(|node| cx.avoids(*node));
        }
        if self.home.is_some() {
            return self.home;
        }
        let serving = || {
            self.links.iter().find(|link| link.health == Health::Serving && !cx.avoids(link.node))
        };
        // Each connection begins in database 0, whose lost shard must not keep it from logging in and selecting another.
        let is_usable = |slot: &u16| {
            !cx.settings.shape.has_shards()
                || cx
                    .topology
                    .owner(*slot)
                    .is_some_and(|node| !cx.topology.is_down(node) && !cx.avoids(node))
        };
        match self.database(cx).slot().filter(is_usable) {
            Some(slot) => {
                let at = self.link_to(cx, cx.topology.owner(slot)?)?;
                self.home = Some(self.links[at].node);
            }
            None => self.home = serving().map(|link| link.node),
        }
        let hedge_at = self.links.last().map_or(cx.now, |link| link.heard_at + HEDGE_MS);
        if self.home.is_none() && self.is_due(cx, hedge_at) {
            let is_untried = |node: &SocketAddr| {
                !cx.avoids(*node) && self.links.iter().all(|link| link.node != *node)
            };
            let untried: Vec<_> = cx.topology.live_masters().filter(is_untried).collect();
            self.link_to(cx, untried[(self.backoff.failures as usize).checked_rem(untried.len())?]);
            self.is_due(cx, cx.now + HEDGE_MS);
        }
        self.home
    }

    /// Whether the driver should read from this link.
    pub fn wants_replies(&self, at: usize) -> bool {
        let (link, first) = (&self.links[at], self.queue.numbers().start);
        let is_awaited = || {
            self.queue.is_empty()
                || self.queue[first].status() != Status::InFlight
                || link.requests().next() == Some(first)
        };
        link.health != Health::Serving
            || !self.orphans.is_empty()
            || self.state.subscriber.is_changing()
            || ((self.output.len() < HIGH_WATER || self.reads_ahead())
                && (self.queue.reply_bytes() < HIGH_WATER || is_awaited()))
    }

    /// The context has a new topology.
    pub fn topology_changed(&mut self, cx: &Context, has_new_owners: bool) {
        for link in &mut self.links {
            let (is_master, is_down) =
                (cx.topology.is_master(link.node), cx.topology.is_down(link.node));
            match link.health {
                // A shard that has given its last slot away may still owe messages.
                Health::Serving
                    if !is_down
                        && self.state.subscriber.follows_shard_on(link.id)
                        && link.is_idle() => {}
                _ if !is_master && (link.was_master || is_down) => link.retire(cx),
                _ if is_down && cx.settings.shape.is_cluster() && link.is_idle() => link.retire(cx),
                Health::Serving if is_down => {
                    link.health = Health::Suspect { grace_ms: cx.settings.hold_timeout_ms };
                    link.heard_at = cx.now;
                }
                Health::Suspect { .. } if !is_down => link.health = Health::Serving,
                _ => {}
            }
            link.was_master = is_master;
        }
        if has_new_owners {
            (self.pace, self.needs_restore) = (Pace::Draining, true);
            self.backoff = Default::default();
            cx.outages.clear();
            if cx.settings.shape.is_cluster() {
                // The new owner of a slot does not know who has cached its keys.
                self.invalidate_cache();
                self.state.subscriber.owners_changed(cx);
            }
        }
    }

    /// A master that is not reported down has been out of this router's reach `since` then, which is at least the hold timeout.
    pub fn give_up_on(&mut self, cx: &Context, node: SocketAddr, since: MonoMs) {
        let link = self.links.iter_mut().find(|link| link.node == node);
        if link.as_ref().is_some_and(|link| link.has_served && link.heard_at > since) {
            return;
        }
        let is_concerned = link.is_some() || !cx.settings.shape.is_cluster();
        if let Some(link) = link.filter(|link| link.health == Health::Serving) {
            (link.health, link.heard_at) = (Health::Suspect { grace_ms: 0 }, since);
        }
        // A client that only listens has no request that could time out.
        if is_concerned && (!self.state.subscriber.is_empty() || self.state.tracking.is_some()) {
            self.disconnect("the router cannot reach the master, which others can");
        }
    }

    /// The connection has failed or the node has closed it. All its input has been received.
    pub fn link_closed(&mut self, cx: &Context, at: usize) {
        let link = &self.links[at];
        // A cluster node's idle timeout says nothing about a client that is busy on other shards.
        let was_in_use = !cx.settings.shape.is_cluster()
            || !link.is_idle()
            || self.state.subscriber.uses(link.id)
            || (cx.settings.shape.has_shards()
                && self.links.iter().all(|it| it.last_request <= link.last_request));
        let (node, was_serving) = (link.node, link.health == Health::Serving);
        match &link.offer {
            Some(offer) if was_serving && (was_in_use || cx.settings.shape.has_shards()) => {
                let connection = offer.connection.clone();
                self.broken.retain(|broken| broken.node != node);
                self.broken.push(Broken { node, connection, was_in_use, was_tried: false });
            }
            None if was_serving && was_in_use => self.closed_by = Some(node),
            _ => {}
        }
        self.drop_link(cx, at);
    }

    pub(super) fn drop_due_links(&mut self, cx: &Context) {
        let is_due = |link: &Link| link.deadline().is_some_and(|deadline| deadline <= cx.now);
        while let Some(at) = self.links.iter().position(is_due) {
            let link = &self.links[at];
            let silent_since =
                matches!(link.health, Health::Suspect { .. }).then_some(link.heard_at);
            self.drop_link(cx, at);
            self.held_since = silent_since.or(self.held_since);
        }
    }

    pub(super) fn drop_link(&mut self, cx: &Context, at: usize) {
        let mut link = self.links.remove(at);
        self.interrupt_requests(cx, &mut link);
        for number in self.queue.numbers() {
            self.queue[number].redirect.take_if(|redirect| redirect.node == link.node);
        }
        if !matches!(link.health, Health::Retired { .. }) {
            self.backoff.fail(cx.now);
            self.wants_refresh |= link.has_served;
        }
        self.home.take_if(|node| *node == link.node);

        self.is_closed |= self.is_tunnel;
        if link.is_streaming {
            self.disconnect("the node's connection was lost in the middle of a reply");
        }
        // A blocking command that has its reply lets the rest of the pipeline run.
        match link.end {
            None => self.halt_if_input_ended(cx),
            Some(_) if link.is_idle() => {}
            Some(_) if self.is_stopping => self.halt_if_input_ended(cx),
            Some(_) => self.halt(cx, Halt::InputEnded),
        }
        self.forget_state_on(cx, &link);
    }

    fn forget_state_on(&mut self, cx: &Context, link: &Link) {
        // Between the stages of a move, a client that keeps up has all its messages.
        let is_seamless = cx.topology.stage.as_deref() == Some(&topology::Stage::Arriving)
            && !self.is_congested();
        self.state.subscriber.link_lost(cx, link.id, is_seamless);
        self.serve_subscriber(cx);
        let state = &mut self.state;
        self.needs_restore = true;
        self.has_lost_link |= link.has_served;
        if let Some(watch) = &mut state.watch {
            watch.leave(link.node);
        }
        if let Some(transaction) = &mut state.transaction {
            transaction.is_doomed |= transaction.has_error;
        }
        state.writes.add(link);
        if !link.has_served {
            return;
        }
        if link.has_unknown_state {
            self.halt(
                cx,
                Halt::Disconnect("an unknown command may have set state that is now lost"),
            );
        }
        if let Err(why) = self.identity.check(self.state.cache()) {
            self.halt(cx, why);
        }
        self.invalidate_cache();
    }
}
