//! The leader must select the best replica among those whose state it could certainly know.

use crate::{HostId, World};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A state that has lasted this long is known to a leader that can reach the node.
const KNOWN_AFTER_US: u64 = 1_000_000;

#[derive(Default)]
pub struct Sample {
    position: Option<(String, u64)>,
    changed_us: u64,
    linked_us: u64,
    /// Until then, the replica's link has not been down long enough to disqualify it.
    eligible_until_us: u64,
}

pub type Samples = BTreeMap<HostId, Sample>;

impl World {
    /// Checks selections from now on.
    pub(crate) fn watch_selections(&mut self, down_after_ms: u64) {
        self.every(100, move |world| {
            for node in world.nodes() {
                let (now_us, position, link_up) =
                    (world.now_us(), world.position(node), world.link_up(node));
                let is_blocked = world.machines[node].refuses_until_us > now_us
                    || world.sim.may_hold_locks(node)
                    || world.sim.disk(node).faults.stalled_until_us > now_us;
                let sample = world.checks.samples.entry(node).or_default();
                if sample.position != position || is_blocked {
                    (sample.position, sample.changed_us) = (position, now_us);
                }
                if link_up {
                    sample.linked_us = now_us;
                    sample.eligible_until_us = now_us + 5 * down_after_ms * 1000;
                } else if sample.position.is_none() {
                    sample.eligible_until_us = 0;
                }
            }
        });
    }

    /// Describes a replica that the leader should have preferred to the one at `address`.
    pub(super) fn better_candidate(&mut self, leader: HostId, address: &str) -> Option<String> {
        let (chosen, view) = (self.host_at(address)?, self.view(leader)?);
        let chosen_rank = self.known_rank(leader, chosen)?;
        self.report.count("selections checked", 1);
        // A switchover considers only replicas with a link.
        let needs_link = !matches!(view.failover_state, "send_slaveof_noone" | "wait_promotion");
        view.replicas.iter().filter(|known| known.connected && !known.s_down).find_map(|known| {
            let other = self.host_at(&known.addr.ip_text())?;
            let rank = self.known_rank(leader, other)?;
            // Before `down-after`, only a replica that had kept up with the master qualifies.
            let has_kept_up = rank.1 <= chosen_rank.1
                && self.checks.samples[&other].linked_us >= self.checks.samples[&chosen].linked_us;
            let is_eligible = rank.0 != 0
                && rank.2 == known.runid
                && has_kept_up
                && self.position(other)?.0 == self.position(chosen)?.0
                && self.now_us() < self.checks.samples[&other].eligible_until_us
                && (!needs_link || self.link_up(other));
            (is_eligible && rank < chosen_rank)
                .then(|| format!("sentinel{leader} selected node{chosen} {chosen_rank:?} over node{other} {rank:?}"))
        })
    }

    /// Priority, offset and run id of a replica. Lower is better.
    fn known_rank(&self, leader: HostId, replica: HostId) -> Option<(u64, Reverse<u64>, String)> {
        let sample = self.checks.samples.get(&replica)?;
        let since_us = sample
            .changed_us
            .max(self.machines[leader].disturbed_us)
            .max(self.machines[replica].disturbed_us);
        let is_known = self.now_us() > since_us + KNOWN_AFTER_US
            && sample.position == self.position(replica)
            && self.sim.is_running(replica)
            && self.sim.can_talk(leader, replica)
            && self.sim.extra_delay_us(leader) + self.sim.extra_delay_us(replica) < 5000
            && self
                .sim
                .connections()
                .iter()
                .all(|link| (link.client, link.server) != (leader, replica) || link.is_flowing);
        let offset = sample.position.as_ref().filter(|_| is_known && !self.is_master(replica))?.1;
        self.node(replica, |node| {
            (
                node.base.settings().config.replica_priority.into(),
                Reverse(offset),
                node.base.run_id.to_owned(),
            )
        })
    }
}
