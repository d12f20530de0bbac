//! Learns what became of the writes on a lost link, from the master that now has their session.
//!
//! That master fences the lost link and returns the replies up to the last request with an effect. The requests after it have not
//! run and never will, so they count as refused. Any other outcome is a doubt, which closes the client.
//!
//! Invariant: a request waits only for a shard that can still answer. A failover brings a successor for every shard with slots. A
//! shard without slots gets none that the router could find, so only its last known master is asked.

mod crashes;

pub use crashes::{Losses, bound_count};

use super::lease::{Lease, Pool, Step};
use super::link::{Expected, Health, Link, SETUP_MS};
use super::setup::Setup;
use super::{Context, Session};
use crate::command::Kind;
use crate::frame;
use crate::replay::Status;
use std::net::SocketAddr;
use stdx::MonoMs;

/// The requests of a lost link. They stay in flight.
pub struct Orphan {
    pub lease: Lease,
    node: SocketAddr,
    pub requests: Vec<usize>,
    /// The number of the last command that was answered.
    answered: u64,
    deadline: MonoMs,
    /// The link on which the resume is under way.
    asked: Option<u32>,
    /// Nodes of other shards.
    foreign: Vec<SocketAddr>,
    /// Since when all slots are known to belong to other shards.
    drained_since: Option<MonoMs>,
}

impl Orphan {
    /// When to stop asking the former master, if the session's shard has no slots left.
    fn drained_deadline(&mut self, cx: &Context) -> Option<MonoMs> {
        let is_drained = cx.topology.health() == topology::Health::Up
            && cx.topology.masters().iter().all(|master| self.foreign.contains(&master.1));
        self.drained_since = is_drained.then(|| self.drained_since.unwrap_or(cx.now));
        let wait_ms = if self.foreign.contains(&self.node) { 0 } else { SETUP_MS };
        Some(self.drained_since? + wait_ms)
    }

    /// A node has named its shard. A former master may do so as a replica or spare, whose link never gets ready for a resume.
    pub fn note_shard(&mut self, cx: &Context, node: SocketAddr, shard: &[u8]) {
        let has_left = node == self.node && shard != self.lease.shard;
        if has_left && !cx.topology.is_master(node) && !self.foreign.contains(&node) {
            self.foreign.push(node);
        }
    }
}

/// A link that has ended while its node seemed well. The node tells whether it meant to disconnect the client.
pub struct Broken {
    pub node: SocketAddr,
    pub connection: Vec<u8>,
    /// False if the client has since turned to another shard, so that only a kill concerns it.
    pub was_in_use: bool,
    /// A link was opened to ask. If it fails, the client's next link asks.
    pub was_tried: bool,
}

impl Session {
    /// Decides what is known of the requests on a link that has been removed.
    pub(super) fn interrupt_requests(&mut self, cx: &Context, link: &mut Link) {
        self.orphans.iter_mut().for_each(|orphan| _ = orphan.asked.take_if(|id| *id == link.id));
        let (mut lost, mut first, written) = (Vec::new(), None, link.written());
        for expected in &link.expected {
            match *expected {
                Expected::Request { number, sent, .. } if sent.offset < written => {
                    first.get_or_insert(sent.number);
                    lost.push(number);
                    if link.has_served {
                        self.queue.losses.note(number, link);
                    }
                }
                Expected::Request { number, .. } => self.interrupt(cx, number, Status::Refused),
                Expected::Setup(_) => {}
            }
        }
        let has_write = lost.iter().any(|number| self.queue[*number].traits.is_write);
        let status =
            if has_write && link.lease.is_some() { Status::InFlight } else { Status::Lost };
        lost.iter().for_each(|number| self.interrupt(cx, *number, status));
        match (link.lease.take(), first) {
            (Some(mut lease), Some(first)) if has_write => {
                lease.needs_fence = true;
                let since = match link.health {
                    Health::Suspect { .. } => link.heard_at,
                    _ => cx.now,
                };
                self.orphans.push(Orphan {
                    lease: *lease,
                    node: link.node,
                    requests: lost,
                    answered: first - 1,
                    deadline: since + cx.settings.hold_timeout_ms,
                    asked: None,
                    foreign: Vec::new(),
                    drained_since: None,
                });
            }
            (Some(lease), _) => Pool::put(cx, *lease),
            (None, _) => {}
        }
    }

    /// Sends the resumes that can be sent.
    pub(super) fn resume(&mut self, cx: &Context) {
        for index in 0..self.orphans.len() {
            if self.is_closed {
                return;
            }
            if self.is_due(cx, self.orphans[index].deadline) {
                return self.doubt(cx, "no master resumed its session within the hold timeout");
            }
            while self.orphans[index].asked.is_none()
                && let Some(node) = self.successor(cx, &self.orphans[index])
                && let Some(at) = self.link_to(cx, node)
                && self.links[at].is_ready()
                && self.is_due(cx, self.backoff.until)
            {
                let (orphan, link) = (&mut self.orphans[index], &mut self.links[at]);
                match link.offer.as_deref().filter(|offer| offer.allows(cx.settings.replay)) {
                    None => return self.doubt(cx, "the new master keeps no sessions"),
                    Some(offer) if offer.shard == orphan.lease.shard => {
                        orphan.asked = Some(link.id);
                        let resume = orphan.lease.resume(orphan.answered);
                        link.send_setup(Setup::Replay(Step::Resume), &resume);
                    }
                    Some(_) if cx.settings.shape.is_cluster() => orphan.foreign.push(node),
                    Some(_) => return self.doubt(cx, "the new master belongs to a cluster"),
                }
            }
            if self.orphans[index].drained_deadline(cx).is_some_and(|time| self.is_due(cx, time)) {
                return self.doubt(cx, "the shard that had its session no longer exists");
            }
        }
    }

    /// The master to ask. A slot may have migrated, so on a cluster its owner is only the best guess.
    fn successor(&self, cx: &Context, orphan: &Orphan) -> Option<SocketAddr> {
        let topology = &cx.topology;
        let owner = topology.owner(self.queue[orphan.requests[0]].slot.unwrap_or(0));
        if !cx.settings.shape.is_cluster() {
            return owner;
        }
        // A master that has given its last slot away is no longer listed.
        let same = Some(orphan.node);
        let listed = same.filter(|node| topology.is_master(*node));
        let mut candidates =
            listed.into_iter().chain(owner).chain(topology.live_masters()).chain(same);
        candidates.find(|node| !orphan.foreign.contains(node))
    }

    pub(super) fn on_resume(&mut self, cx: &Context, at: usize, is_refused: bool, reply: &[u8]) {
        let id = self.links[at].id;
        let Some(index) = self.orphans.iter().position(|orphan| orphan.asked == Some(id)) else {
            return;
        };
        if is_refused || reply.starts_with(b"-BUSY ") {
            self.orphans[index].asked = None;
            return self.backoff.fail(cx.now);
        }
        let Orphan { mut lease, requests, .. } = self.orphans.remove(index);
        if reply[0] != b'*' {
            let why = String::from_utf8_lossy(frame::error(reply).unwrap_or_default());
            return self.doubt(cx, &format!("its session could not be resumed ({why})"));
        }
        lease.needs_fence = false;
        self.links[at].release_resumed(cx, self.state.user(), lease, reply.len());
        cx.stats.resumes.increment();
        let stored: Vec<_> = frame::elements(reply).filter_map(frame::string).collect();
        if stored.iter().any(|reply| frame::frames(reply).next() != Some(reply)) {
            return self.doubt(cx, "the stored replies are malformed");
        }
        let sets = |number: &usize| {
            matches!(self.queue[*number].traits.kind, Kind::Select | Kind::Setting)
        };
        let is_open = self.state.transaction.is_some() || self.state.caching.is_some();
        if !stored.is_empty()
            && !cx.settings.shape.is_cluster()
            && (is_open || requests.iter().take(stored.len()).any(sets))
        {
            // This link has restored a state that these replies are about to change.
            self.links[at].retire(cx);
        }
        self.scripts.is_recovering = true;
        self.settle_orphans(cx, at, &requests, &stored);
        self.scripts.is_recovering = false;
    }

    fn settle_orphans(
        &mut self,
        cx: &Context,
        at: usize,
        requests: &[usize],
        mut stored: &[&[u8]],
    ) {
        let has_replies = !stored.is_empty();
        for &number in requests {
            self.queue.take_reply(number);
            let request = &mut self.queue[number];
            if let Some(replies) = stored.split_off(..request.replies) {
                replies.iter().for_each(|reply| self.queue.extend_reply(number, reply));
                cx.stats.recovered_replies.increment();
                if self.queue[number].traits.kind == Kind::Watch {
                    // The marks are valid, but it was the lost link that watched the keys.
                    self.note_node_state(cx, at, number);
                    self.state.watch.iter_mut().for_each(|watch| watch.leave(self.links[at].node));
                }
                self.answered(cx, at, number);
            } else if !stored.is_empty() {
                return self.doubt(cx, "only a part of a transaction has run");
            } else if request.traits.is_unlogged {
                return self.doubt(cx, "the log does not show whether its command has run");
            } else if request.traits.runs_script && std::mem::replace(&mut request.was_lost, true) {
                return self.doubt(cx, "its script was lost twice, and may be the cause");
            } else {
                self.queue.set_status(number, Status::Refused);
            }
        }
        if has_replies {
            // This master does not know that the client has read these keys.
            self.invalidate_cache();
            self.identity.invalidate_redirected(self.state.cache(), &mut self.links[at]);
        }
    }

    pub(super) fn doubt(&mut self, cx: &Context, reason: &str) {
        cx.stats.unknown_outcomes.increment();
        self.disconnect(&format!("a write may have run, and {reason}"));
    }

    /// Opens a link to a node that has closed one, although the client may be idle.
    pub(super) fn check_broken_link(&mut self, cx: &Context) {
        self.broken.retain(|broken| cx.topology.is_master(broken.node));
        while let Some(broken) = self.broken.iter_mut().find(|broken| !broken.was_tried) {
            broken.was_tried = true;
            let node = broken.node;
            if self.links.iter().all(|link| link.node != node) {
                self.open_link(cx, node);
            }
        }
    }
}
