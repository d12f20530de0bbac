//! Safety rules that hold in every world, whatever the faults.

mod bus;
pub mod loss;
mod selection;
mod sentinels;

use crate::{HostId, Program, World};
use os::sim::Sent;
use std::collections::BTreeMap;

/// What the checkers remember.
#[derive(Default)]
pub struct Checks {
    pub bus: bus::Bus,
    sentinels: sentinels::Sentinels,
    samples: selection::Samples,
    /// By host, the run ID of its node and what that last permitted.
    permits: BTreeMap<HostId, (String, Option<ha::Permit>)>,
}

impl Checks {
    /// A process starts. It may have forgotten what it only heard, but not what it promised.
    pub fn started(&mut self, host: HostId) {
        self.bus.started(host);
        self.sentinels.started(host);
    }
}

impl World {
    /// The invariants of a node's role, gate and proposer.
    pub(crate) fn check_invariants(&mut self, host: HostId) {
        if self.sim.may_hold_locks(host) {
            return;
        }
        let (run_id, permit) = self.checks.permits.entry(host).or_default();
        let result = self.sim.inspect(host, |shared: &server::io::worker::Shared| {
            if *run_id != shared.node.base.run_id {
                (*run_id, *permit) = (shared.node.base.run_id.to_owned(), None);
            }
            shared.node.ha().invariants(permit)
        });
        if let Some(Err(rule)) = result {
            self.violation(format!("{} broke an invariant: {rule}", self.sim.name(host)));
        }
    }

    pub(crate) fn check_line(&mut self, host: HostId, text: &str) {
        if self.machines[host].program == Program::Sentinel
            && !self.machines[host].is_outsider
            && let Err(why) = self.check_sentinel_line(host, text)
        {
            self.violation(why);
        }
    }

    pub(crate) fn check_sent(&mut self, sent: &Sent) {
        let result = match self.machines[sent.from].program {
            _ if self.machines[sent.from].is_outsider => Ok(()),
            Program::Sentinel => self.check_sentinel_sent(sent),
            _ => self.checks.bus.sent(sent, &mut self.report),
        };
        if let Err(why) = result {
            self.violation(why);
        }
    }

    /// Nodes with the same replication id and offset have the same data.
    pub(crate) fn compare_replicas(&mut self) {
        let mut nodes: Vec<_> = self
            .nodes()
            .into_iter()
            .filter_map(|node| Some((self.position(node)?, node)))
            .collect();
        nodes.sort();
        for same in nodes.chunk_by(|a, b| a.0 == b.0).filter(|same| same.len() > 1) {
            let digests: Vec<_> = same.iter().filter_map(|(_, node)| self.digest(*node)).collect();
            self.report.count("comparisons of replicas", digests.len().saturating_sub(1) as u64);
            if digests.iter().any(|digest| *digest != digests[0]) {
                self.violation(format!("different data at the same position: {same:?}"));
            }
        }
    }
}
