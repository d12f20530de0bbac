//! Decides whether a reply may leave.
//!
//! **The release rule:** output leaves when every watermark that its [`Policy`] names has reached its log position.
//!
//! | output | local watermark | replica watermark |
//! |---|---|---|
//! | reply to a write | committed | in sync mode, [`InSync`] |
//! | reply to a read, push | committed, waived while the disk fails | in sync mode, [`InSync`] |
//! | WAIT | | applied by n |
//! | WAITAOF | fsynced, if requested | fsynced by n |
//!
//! *Committed* follows *fsynced* under `appendfsync always` and *written* otherwise, so a killed process loses no
//! acknowledged write. It is unlimited while there is no complete AOF.
//!
//! A command publishes events before it appends its record, so a push cannot carry that position. The command holds a
//! *ticket* in between; a push waits for the tickets that were outstanding, then for the end of the log at that time.
//!
//! Source: redis 7.2 `server.c:beforeSleep`, `replication.c:processClientsWaitingReplicas`.

mod distance;
mod gate;
mod in_sync;
mod lag;
mod replicas;
mod rounds;
mod stamps;
#[cfg(test)]
mod tests;

pub use distance::RoundTrips;
pub use gate::Commit;
pub use in_sync::{Copies, InSync};
pub use lag::Behind;
pub use replicas::Watermarks;
pub use rounds::Rounds;
pub use stamps::Stamps;
// The tests compile `gate` a second time, with loom's types under this name.
use std::sync;

/// The local watermark that a policy names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Local {
    /// As durable as `appendfsync` promises.
    Committed,
    /// The same, but waived while the AOF cannot be written, so that reads continue.
    Readable,
    /// Fsynced in a complete AOF.
    Fsynced,
}

/// The replica watermark that a policy names, and how many replicas must reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Replicas {
    /// Applied in memory.
    Applied(usize),
    /// Fsynced to their AOF.
    Fsynced(usize),
}

/// The watermarks that must reach a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Policy {
    /// On this node.
    pub local: Option<Local>,
    /// On replicas.
    pub replicas: Option<Replicas>,
}

impl Policy {
    /// The reply to a write.
    pub const WRITE: Policy = Policy { local: Some(Local::Committed), replicas: None };
    /// A reply or push that reveals a write.
    pub const READ: Policy = Policy { local: Some(Local::Readable), replicas: None };

    /// WAIT.
    pub fn wait(replicas: usize) -> Policy {
        Policy { local: None, replicas: Some(Replicas::Applied(replicas)) }
    }

    /// WAITAOF.
    pub fn waitaof(local: bool, replicas: usize) -> Policy {
        Policy {
            local: local.then_some(Local::Fsynced),
            replicas: Some(Replicas::Fsynced(replicas)),
        }
    }
}

/// How far a position has come under a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The policy is met.
    pub released: bool,
    /// Replicas that have reached the watermark that it names.
    pub replicas: usize,
}

/// The AOF positions that a reply or push depends on; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dependency {
    /// The connection's own last write.
    pub write: u64,
    /// The last write that the output reveals.
    pub read: u64,
    /// `read` is unknown until all tickets up to this one are returned.
    pub ticket: u64,
    /// What it needs of the in-sync set.
    pub copies: Copies,
}

impl Dependency {
    /// Depends on both.
    #[must_use]
    #[inline]
    pub fn max(self, other: Dependency) -> Dependency {
        Dependency {
            write: self.write.max(other.write),
            read: self.read.max(other.read),
            ticket: self.ticket.max(other.ticket),
            copies: self.copies.max(other.copies),
        }
    }
}
