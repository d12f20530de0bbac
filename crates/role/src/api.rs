//! The role machine's inputs, outputs and published decisions.

use crate::{Assignment, Identity, Introduction, Message, Record};
use std::net::IpAddr;

/// The address of a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// An IP address or a host name.
    pub host: String,
    /// The client port.
    pub port: u16,
}

/// What happens to a client's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    /// It runs here.
    Serve,
    /// It waits, and is judged again when the hold ends.
    Hold(Hold),
    /// It gets an error.
    Refuse(Refusal),
    /// The new master runs it on the client's behalf.
    Forward,
}

/// Why writes wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// This master may have been replaced: it stalled, restarted or lost all its links.
    Unconfirmed,
    /// A replica is catching up for a switchover.
    Draining,
    /// The target of a switchover was asked to take over.
    HandingOver,
}

/// Why writes are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This node is a replica. `replica-read-only no` overrides this one.
    Replica,
    /// This master restarted empty while its replicas hold data.
    CameBackEmpty,
    /// Another node holds newer data.
    Outdated,
    /// A replica has stopped this master in order to take over.
    Replaced,
}

/// The directive `empty-master-guard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardMode {
    /// Always guard.
    On,
    /// Never guard.
    Off,
    /// Guard in a cluster, and where sentinels watch.
    Auto,
}

/// When CONFIG REWRITE stores the role in the [`Record`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Remember {
    /// The configuration file or `nodes.conf` holds the role.
    #[default]
    Never,
    /// Only under sentinels: an operator whose CONFIG REWRITE failed must not find it carried out.
    WhenWatched,
    /// In a container, where variables override any file.
    Always,
}

/// What a node knows when it starts.
#[derive(Clone, Debug, Default)]
pub struct Boot {
    /// The master named by the configuration or by `nodes.conf`; `None` for a master.
    pub configured: Option<Endpoint>,
    /// This node's client port.
    pub port: u16,
    /// This node belongs to a cluster.
    pub in_cluster: bool,
    /// When the role is stored.
    pub remember: Remember,
    /// The record found on disk.
    pub record: Record,
    /// The identity found on disk, or a new one.
    pub identity: Identity,
    /// This machine still has the address in the record's assignment.
    pub has_same_address: bool,
}

/// An event that concerns the role. The driver holds all stripe locks for inputs that can change
/// the role or begin a switchover, so that no write straddles the change.
#[derive(Clone, Debug)]
pub enum Input {
    /// The process has started. This is the first input.
    Start(Boot),
    /// The data files are loaded.
    Loaded {
        /// They held at least one key.
        has_keys: bool,
    },
    /// A sentinel published its hello on this node.
    SentinelSeen {
        /// On its own connection, not through the replication stream.
        is_direct: bool,
    },
    /// No thread of this process ran for this many milliseconds.
    Stalled(u64),
    /// A sentinel's message.
    Told {
        /// The message.
        message: Message,
        /// This node is a replica whose link is up.
        is_linked: bool,
    },
    /// The connection of a sentinel or a replica has closed.
    LinkLost {
        /// It was a replica's.
        was_replica: bool,
        /// No sentinel or replica is connected any more.
        is_last: bool,
    },
    /// A replica has been chosen as the new master, and is draining the stream.
    Superseded {
        /// Its address, for the log.
        address: String,
        /// In a cluster, how long the bus may take to bring the outcome.
        cluster_hold_ms: u64,
    },
    /// This replica has synchronized with its master.
    Synced {
        /// Who that is, if it has said so.
        master: Option<Introduction>,
        /// The data was replaced.
        is_full: bool,
    },
    /// `REPLICAOF NO ONE`.
    ReplicaOfNoOne,
    /// The same from a sentinel.
    Chosen,
    /// In sync mode, whether the group's record lets this node serve; `None` in asynchronous mode.
    Appointed(Option<bool>),
    /// The cluster or the sync record has made this node a master.
    Elected,
    /// `PSYNC … FAILOVER`: the master hands its role to this node.
    TakeOver,
    /// `REPLICAOF host port`, or the cluster's order to follow.
    ReplicaOf(Endpoint),
    /// A replica or a sentinel reports a history that is longer than this node's.
    ReportedEmpty {
        /// The reporter is a replica, which has kept its data.
        by_replica: bool,
        /// This node has a second replication id, so it continues an earlier history.
        continues_history: bool,
    },
    /// A replica that is keeping its data holds writes that this node lacks.
    NewerReplica {
        /// Its connection.
        client: u64,
        /// Its address, for the log.
        address: String,
    },
    /// Another node says that it has better data than this master.
    Claimed {
        /// What it says.
        claim: crate::Claim,
        /// How its data compares with this node's.
        facts: crate::ClaimFacts,
    },
    /// A master has accepted this node's [`Claim`](crate::Claim), which must now be renewed.
    ClaimAccepted,
    /// A replica asks to synchronize. An error tells it to keep its data and ask again.
    SyncRequested {
        /// It has no history to offer.
        is_blank: bool,
        /// It holds writes that this node lacks, and would replace them with this node's keys.
        would_lose_data: bool,
    },
    /// FAILOVER was accepted.
    SwitchoverBegun {
        /// A sentinel ordered it, and will announce the new master.
        by_sentinel: bool,
    },
    /// The target has every write, or FORCE has stopped waiting for it.
    TargetReady(Endpoint),
    /// The target has taken over.
    TargetAccepted {
        /// The replication user may run any client's command there.
        may_forward: bool,
        /// Some client has asked for maintenance notifications.
        clients_listen: bool,
    },
    /// The switchover was aborted, timed out or was refused.
    SwitchoverAborted,
    /// CLUSTER FAILOVER wants writes held for at most this many milliseconds.
    ClusterPause(u64),
    /// That switchover is over.
    ClusterResume,
    /// CONFIG REWRITE arrived at this local address.
    Rewritten(IpAddr),
    /// The assigned master is the configured one under another name. The configured name is the
    /// better one to start with: only a name finds a master that has moved.
    SameAsConfigured(Assignment),
}

/// What the timers need to know.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeoutFacts {
    /// Some master has answered this node since it started.
    pub master_answered: bool,
    /// The connection of [`RoleMachine::newer_replica`](crate::RoleMachine::newer_replica) is open.
    pub newer_replica_connected: bool,
}

/// Why a node becomes a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// A client, the cluster or the configuration said so.
    Ordered,
    /// Its master handed over.
    TakeOver,
    /// Its own switchover failed.
    Reverted,
}

/// Why a node follows a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demotion {
    /// It starts as a replica.
    AtStart,
    /// A client, the cluster or the configuration said so.
    Ordered,
    /// It hands over to that node.
    Switchover {
        /// Blocked clients keep waiting until the sentinel has announced the new master.
        by_sentinel: bool,
    },
}

/// What the driver must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Stop following, and start a new replication history.
    Promote(Promotion),
    /// Follow this master.
    Follow(Endpoint, Demotion),
    /// Accept no full sync from a master that lacks this replica's data, until a sentinel or an operator orders it.
    KeepData,
    /// Store the record and the identity before replying. Other changes to them may be stored in the background.
    Persist,
    /// Tell the nodes in [`Identity::peers`] where this node is.
    AnnounceAddress,
    /// Tell listening clients that a switchover has begun.
    NotifyBegun,
    /// Tell them that it was aborted.
    NotifyAborted,
    /// Tell them where the new master is.
    NotifyMoved,
    /// Send held commands to the new master.
    ForwardHeld {
        /// Close each connection after its reply.
        leaving: bool,
    },
    /// Close each client's connection after its next reply.
    DismissClients,
    /// Close the connections that are left.
    CloseClients,
    /// The switchover is over, whatever its outcome.
    SwitchoverEnded,
    /// Log at the level `notice`.
    Notice(String),
    /// Log at the level `warning`.
    Warning(String),
}

macro_rules! transitions {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A step of the machine. The simulator reports how often it reached each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Transition {
            $($(#[$doc])* $name,)*
        }

        impl Transition {
            /// Every transition.
            pub const ALL: &[Transition] = &[$(Transition::$name,)*];
        }
    };
}

transitions! {
    /// Started in the configured role.
    StartedAsConfigured,
    /// Started in the recorded role.
    StartedAsRecorded,
    /// Started in the configured role because its address has changed.
    StartedAtNewAddress,
    /// Gave up a recorded master that never answered, for the configured one.
    FellBackToConfigured,
    /// A replica became a master on an order.
    Promoted,
    /// A replica became a master in a switchover.
    TookOver,
    /// A master became a replica on an order.
    Demoted,
    /// A replica got another master.
    Repointed,
    /// Held writes after a restart.
    HeldAfterRestart,
    /// Held writes after a stall.
    HeldAfterStall,
    /// Held writes so that the sentinels can see a replica with older data.
    HeldForReplica,
    /// Held writes because a sentinel has ordered a promotion.
    HeldBySentinel,
    /// Held writes after losing all sentinels and replicas at once.
    HeldAsIsolated,
    /// Stopped because a replica is taking over.
    StoppedBySuccessor,
    /// A hold ended and the node is still the master.
    HoldExpired,
    /// Began to refuse writes because it came back empty.
    RefusedAsEmpty,
    /// Began to refuse writes because a replica is ahead.
    RefusedAsOutdated,
    /// `REPLICAOF NO ONE` or a sentinel ended a refusal or a hold.
    Confirmed,
    /// Began a switchover.
    Draining,
    /// Asked the target to take over.
    HandingOver,
    /// The target took over.
    HandedOver,
    /// A switchover was aborted before the target was asked.
    SwitchoverAborted,
    /// A switchover was aborted afterwards.
    SwitchoverReverted,
    /// Held writes for CLUSTER FAILOVER.
    ClusterPaused,
}
