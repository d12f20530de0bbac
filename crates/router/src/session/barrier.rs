//! Pipelines blocking commands, WATCH and UNWATCH, although the requests after them depend on their outcome.
//!
//! Such a *barrier* travels with other requests only in a replay session, whose node runs nothing after a refusal. A pop is then
//! only tried: if it would have to block, the node refuses it and everything after it.
//!
//! Invariant: while a barrier is in flight beside other requests, all of them are on its link, and it does not block. Any other
//! barrier runs alone: it is first in the queue when it is sent, and the next request waits for its reply.

use super::link::Link;
use super::{Context, Session};
use crate::command::{Command, Kind};
use crate::replay::{self, NotRun, Status};

/// Why the requests after this one must not run if it does not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Barrier {
    /// It may have to block.
    Pop,
    /// It changes which keys are watched.
    Watch,
}

/// The last barrier that was sent beside other requests.
#[derive(Default)]
pub struct Sharing {
    /// The number after its own.
    end: usize,
    link: u32,
}

/// The bytes of a pop that must not block.
pub fn attempt(request: &[u8]) -> Vec<u8> {
    let words = crate::frame::elements(request).filter_map(crate::frame::string);
    crate::frame::command([&b"ROUTER"[..], b"TRY"].into_iter().chain(words))
}

impl Link {
    fn takes_barriers(&self) -> bool {
        self.offer.as_ref().is_some_and(|offer| offer.takes_barriers)
    }
}

impl Session {
    /// What a command becomes if it may have other requests before and after it.
    pub(super) fn barrier(
        &self,
        cx: &Context,
        command: &Command,
        may_block: bool,
    ) -> Option<Barrier> {
        let barrier = match command.kind {
            Kind::Plain if may_block => Barrier::Pop,
            Kind::Watch | Kind::Unwatch if self.watches_on_one_link(cx) => Barrier::Watch,
            _ => return None,
        };
        let is_plain = self.state.transaction.is_none() && !self.state.is_resp2_subscriber();
        (is_plain && self.may_pipeline_state(cx) && self.links.iter().any(Link::takes_barriers))
            .then_some(barrier)
    }

    /// Whether the present watch and any new one concern the same master as the selected database.
    pub(super) fn watches_on_one_link(&self, cx: &Context) -> bool {
        let slot = self.database(cx).slot();
        !cx.settings.shape.is_cluster()
            || (slot.is_some() && self.state.watch.as_ref().is_none_or(|it| it.slot == slot))
    }

    /// Whether no barrier that runs alone holds up this request. A pop begins to block when its turn has come.
    #[inline]
    pub(super) fn has_turn(&mut self, cx: &Context, number: usize) -> bool {
        let first = self.queue.numbers().start;
        if number > first {
            // A request in flight has had its turn, so no earlier one matters.
            let mut earlier = (first..=number).rev().map(|number| &self.queue[number]);
            let deciding = earlier.find(|it| it.is_alone || it.status() == Status::InFlight);
            return !deciding.is_some_and(|it| it.is_alone);
        }
        let request = &mut self.queue[number];
        if request.is_alone && request.traits.barrier == Some(Barrier::Pop) {
            (request.traits.barrier, request.traits.may_block) = (None, true);
            self.blocking.begin(cx.now);
        }
        true
    }

    /// Whether a request that has its turn may go to this link now. A barrier that cannot share it runs alone from here on.
    #[inline]
    pub(super) fn may_share(&mut self, number: usize, at: usize) -> bool {
        let (link, request) = (&self.links[at], &self.queue[number]);
        if self.queue.numbers().start < self.sharing.end.min(number) && link.id != self.sharing.link
        {
            return false;
        }
        let Some(barrier) = request.traits.barrier.filter(|_| !request.is_alone) else {
            return true;
        };
        let is_watched_elsewhere =
            || self.state.watch.as_ref().is_some_and(|it| it.node != Some(link.node));
        let shares = link.lease.is_some()
            && link.takes_barriers()
            && self.links.iter().all(|other| other.id == link.id || other.is_idle())
            && !(barrier == Barrier::Watch && is_watched_elsewhere());
        match shares {
            true => self.sharing = Sharing { end: number + 1, link: link.id },
            false => self.queue[number].is_alone = true,
        }
        shares
    }

    /// After an interruption all barriers in the queue run alone, so no request is refused twice for the sake of a pop.
    pub(super) fn separate_barriers(&mut self) {
        self.sharing = Sharing::default();
        for number in self.queue.numbers() {
            let request = &mut self.queue[number];
            request.is_alone |= request.traits.barrier.is_some();
        }
    }

    /// Whether the first request was refused only because it has to block. The node has then run none of the others.
    pub(super) fn has_to_block(&self) -> bool {
        !self.queue.is_empty()
            && replay::not_run(self.queue[self.queue.numbers().start].reply())
                == Some(NotRun::WouldBlock)
    }
}
