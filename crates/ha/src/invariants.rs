//! What must hold whenever no thread of the node is running. The simulator and the unit tests check it.

use crate::{Access, State};
use role::Writes;

/// What clients were allowed at the last check of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Permit {
    era: u64,
    reads: bool,
    writes: bool,
    paused_until: i64,
}

impl State {
    /// Checks this crate's invariants, and those of the role machine and the proposer.
    ///
    /// # Errors
    /// The one that is broken.
    pub fn invariants(&self, last: &mut Option<Permit>) -> Result<(), &'static str> {
        let Some(role) = self.role.invariants() else { return Ok(()) };
        role.and(self.sync.invariants())?;
        let now = Permit {
            era: self.role.era(),
            reads: self.sync_allows_reads(),
            writes: self.role.writes() == Writes::Serve && self.sync_allows_writes(),
            paused_until: self.pauses.writes_until(),
        };
        let old = last.replace(now).unwrap_or(now);
        let is_narrower = (old.reads && !now.reads)
            || (old.writes && !now.writes)
            || now.paused_until > old.paused_until;
        let gate = self.in_sync();
        let admits = gate.is_on() && matches!(self.access(), Access::Serve | Access::ServeReads);
        let rules = [
            (!self.is_replica() || !now.writes, "a replica permits no client's write"),
            (!self.is_replica() || !gate.is_serving(), "a replica's gate is closed"),
            (!admits || gate.is_serving(), "commands are admitted only while the gate serves"),
            (!is_narrower || now.era > old.era, "a narrower permit moves the era"),
        ];
        rules.into_iter().try_for_each(|(holds, rule)| holds.then_some(()).ok_or(rule))
    }
}
