//! What the controller asks of its driver.

use crate::verdict::Status;
use crate::wire::{Card, Order, Rotation, User};
use std::sync::Arc;
use stdx::Address;

/// The host and port of a data node or sentinel.
pub type At = (String, u16);

/// The driver takes them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write a log line.
    Log(Level, String),
    /// Write the machine's file, and report that to [`Controller::note_saved`](super::Controller::note_saved).
    Save {
        /// First move an earlier server's files out of the way.
        clears_directory: bool,
    },
    /// Start the data node, as a replica of this master if there is one.
    StartDataNode(Option<At>),
    /// Start the sentinel.
    StartSentinel,
    /// Start the router.
    StartRouter,
    /// Exit, for this reason, which a restart does not cure.
    Stop(String),
    /// Give the roles the machines' logins, and the sentinel these too.
    SetLogins(Logins),
    /// Show this to other machines, tools and probes.
    Publish(Box<Publication>),
    /// The start is over, so the roles' steps are no longer routine.
    EndStart,
    /// Have the data nodes compute the digests of this round.
    BeginDigest(u64),
    /// Replace the data that had this round's digest.
    Resync(u64),
    /// Show these fields of the verdict in the roles' replies.
    Show(Vec<(&'static str, String)>),
    /// Whether the data node lets others go first in an election.
    SetImpaired(bool),
    /// Whether a master should leave the data node behind because of its disk.
    SetSlowDisk(bool),
    /// Whether `down-after-milliseconds` is `auto`.
    SetAutoTimeout(bool),
    /// Whether it keeps more of its log, for a machine that is away.
    ExtendBacklog(bool),
    /// Whether the machine is isolated now, so that its clients must not trust their caches.
    SetCutOff(bool),
    /// Whether the client port is closed.
    SetIsolated(bool),
    /// Tell the data node about the voters.
    SetVoters {
        /// It must not join the in-sync set yet.
        awaits_seat: bool,
        /// The number of machines in its site; 0 if there may be other voters.
        count: usize,
    },
    /// Tell the data node about the sites.
    SetSite {
        /// The group has machines in another site.
        has_other: bool,
        /// See [`Formation::is_switch_target`](crate::formation::Formation::is_switch_target).
        is_switch_target: bool,
        /// See [`Standby::keeps_up`](crate::wire::Standby::keeps_up).
        keeps_up: bool,
    },
    /// Run a command on it, in the background.
    Run(Command),
    /// For the sentinel of a plain group.
    Sentinel(SentinelAction),
    /// For the data node of a group with shards.
    Cluster(ClusterAction),
}

/// Who may log in on the Sentinel port, besides the machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logins {
    /// The group's users.
    pub users: Arc<Vec<User>>,
    /// See [`Card::doubts_logins`].
    pub is_doubted: bool,
}

/// See [`Action::Publish`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// Its promise and its roster are on disk.
    pub card: Arc<Card>,
    /// The users that the card's stamp stands for.
    pub users: Arc<Vec<User>>,
    /// The verdict.
    pub status: Status,
    /// The machine is cut off from a master, so its clients are better served elsewhere.
    pub is_isolated: bool,
    /// The addresses that may get the group's password.
    pub gets_password: Vec<Address>,
    /// See [`Formation::allows_plain_logins`](crate::formation::Formation::allows_plain_logins).
    pub allows_plain_logins: bool,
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
        /// Each machine's data node, and its sentinel unless that is this machine's.
        machines: Vec<(At, Option<At>)>,
        /// See [`Action::SetAutoTimeout`].
        has_auto_timeout: bool,
        /// Other servers take part in sync mode only if they ask for it.
        needs_consent: bool,
        /// The data nodes and sentinels of the other site.
        distant: Vec<At>,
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
    /// As the master, switch over to this data node.
    SwitchTo(At),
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
    /// Become the shard's master without the help of the present one.
    TakeOver,
    /// Become the shard's master in agreement with the present one, whose disk is slow.
    Relieve,
    /// Obey an operator, or the last comparison of the copies.
    Obey(Order),
}
