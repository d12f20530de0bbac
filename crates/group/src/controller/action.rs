//! What the controller asks of its driver.

use crate::wire::{Order, Rotation};

/// The host and port of a data node or sentinel.
pub type At = (String, u16);

/// The driver takes them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write a log line.
    Log(Level, String),
    /// Show these fields of the verdict in the roles' replies.
    Show(Vec<(&'static str, String)>),
    /// Whether the data node lets others go first in an election.
    SetImpaired(bool),
    /// Whether it keeps more of its log, for a machine that is away.
    ExtendBacklog(bool),
    /// Whether the client port is closed.
    SetIsolated(bool),
    /// Tell the data node about the voters.
    SetVoters {
        /// It must not join the in-sync set yet.
        awaits_seat: bool,
        /// The number of machines; 0 if there may be other voters.
        count: usize,
    },
    /// Run a command on it, in the background.
    Run(Command),
    /// For the sentinel of a plain group.
    Sentinel(SentinelAction),
    /// For the data node of a group with shards.
    Cluster(ClusterAction),
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// `-`
    Verbose = 1,
    /// `*`
    Notice,
    /// `#`
    Warning,
}

/// See [`Action::Sentinel`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentinelAction {
    /// Have another machine take over from this master.
    HandOver,
    /// Apply these settings, if they are new.
    Monitor {
        /// Start over with this master.
        master: Option<At>,
        /// `down-after-milliseconds`
        down_after_ms: u64,
        /// The quorum.
        quorum: u64,
    },
    /// The master, which is this machine's node, is to be known by this address.
    Readdress(At),
    /// Where the machines are.
    Introduce {
        /// All data nodes.
        nodes: Vec<At>,
        /// The other sentinels, if any that is not listed can be forgotten.
        sentinels: Option<Vec<At>>,
    },
}

/// A change that a machine makes to its own data node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Follow this master, or none.
    Follow(Option<At>),
    /// Set a directive to a value.
    Set(String, String),
    /// Remove the [expired](Rotation::expired) passwords, and then report the rotation as done.
    Retire(Rotation),
    /// Make the configured users the group's.
    StoreUsers,
}

/// See [`Action::Cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterAction {
    /// Give the bus the machines and logins of the roster.
    FollowRoster,
    /// Take a step of the planner.
    Take(crate::wire::Action),
    /// Obey an operator.
    Obey(Order),
}
