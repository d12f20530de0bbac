//! What the HTTP endpoint needs beyond the status snapshot. Nothing here takes a stripe.

use crate::Node;
use role::{Hold, Refusal, Writes};

impl Node {
    /// Why clients should not be sent here, whatever the role.
    pub fn why_unavailable(&self) -> Option<&'static str> {
        Some(match self.ha.role().writes() {
            _ if self.storage.persistence.is_loading() => "loading",
            _ if self.slots.cluster.routes().is_some_and(|routes| routes.down) => "cluster-down",
            Writes::Hold(Hold::Unconfirmed) => "unconfirmed",
            Writes::Refuse(Refusal::CameBackEmpty) => "came-back-empty",
            Writes::Refuse(Refusal::Outdated) => "outdated",
            Writes::Refuse(Refusal::Replaced) => "replaced",
            _ => return None,
        })
    }

    /// Why this master holds or refuses writes.
    pub fn why_writes_held(&self) -> Option<&'static str> {
        if self.ha.is_replica() {
            return None;
        }
        let now = self.base.now();
        Some(if let Some(why) = self.why_unavailable() {
            why
        } else if let Some(fault) = ha::DataPlane::write_fault(self) {
            fault.reason()
        } else if self.ha.role().writes() != Writes::Serve {
            "switchover"
        } else if self.ha.paused(now.unix(), true) {
            "paused"
        } else if self.scripts.is_busy() {
            "busy-script"
        } else if self.memory.is_out_of_memory() {
            "out-of-memory"
        } else {
            return None;
        })
    }
}
