//! Whether a starting node continues the replication history in which its RDB or AOF ends.

use crate::RoleMachine;

/// The file, and the role in which the node loads it.
#[derive(Clone, Copy, Debug)]
pub struct HistoryFacts {
    /// The node starts as a replica.
    pub is_replica: bool,
    /// The AOF has data after the last offset that it names.
    pub is_torn: bool,
    /// All keys belong to slots of another shard.
    pub has_only_foreign_keys: bool,
}

/// What the node does with the file's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// It starts without one.
    Nothing,
    /// It branches off at the file's end. Replicas may have more than the file, and only the others may continue.
    AsMaster,
    /// It remembers where its data came from, but no replica may continue.
    AsAncestor,
    /// It asks its master to continue from the file's end.
    AsReplica {
        /// It accepts no full sync until a sentinel has picked the master.
        keeps_data: bool,
    },
}

impl RoleMachine {
    /// Decides what becomes of the history of a file that is being loaded.
    pub fn restore_history(&self, facts: HistoryFacts) -> Restore {
        match (facts.is_replica, facts.is_torn) {
            (false, false) => Restore::AsMaster,
            (false, true) => Restore::AsAncestor,
            (true, true) => Restore::Nothing,
            // With another shard's history it would take its own master for one that came back empty, or take its place.
            (true, false) if facts.has_only_foreign_keys => Restore::Nothing,
            (true, false) => Restore::AsReplica { keeps_data: self.awaits_decision() },
        }
    }
}
