//! What holds after each step of a session. Builds with debug assertions check it, the simulator and the fuzz targets among them.

use super::link::{Health, Link};
use super::{Pace, Session};
use crate::replay::Status;

impl Session {
    /// # Panics
    /// If one is broken.
    pub(super) fn invariants(&self) {
        let queue = &self.queue;
        let in_flight: Vec<_> =
            queue.numbers().filter(|number| queue[*number].status() == Status::InFlight).collect();
        let orphaned = self.orphans.iter().flat_map(|orphan| orphan.requests.iter().copied());
        let mut awaited: Vec<_> =
            self.links.iter().flat_map(Link::requests).chain(orphaned).collect();
        awaited.sort_unstable();
        assert_eq!(in_flight, awaited, "exactly one link or resume awaits each request in flight");
        assert_eq!(in_flight.len(), queue.in_flight());
        assert!(!queue.can_deliver(), "no reply waits without a reason");
        assert!(
            self.orphans.is_empty() || self.pace == Pace::Draining,
            "nothing overtakes an unknown outcome"
        );
        assert!(
            self.halted.is_none() || !in_flight.is_empty(),
            "a halted session only waits for outcomes"
        );
        assert!(
            !self.is_tunnel || (self.links.len() == 1 && in_flight.is_empty()),
            "a tunnel is tied to one link"
        );
        for (at, link) in self.links.iter().enumerate() {
            assert!(
                self.links[..at].iter().all(|other| other.node != link.node),
                "a node has one link"
            );
            assert!(link.requests().is_sorted(), "requests are sent in order");
            assert!(
                link.health != Health::Connecting || link.is_idle() || link.gate.is_confirmed(),
                "requests follow the setup"
            );
            let is_first = link.requests().next() == Some(queue.numbers().start);
            assert!(!link.is_streaming || is_first, "only the client's next reply is streamed");
        }
    }
}
