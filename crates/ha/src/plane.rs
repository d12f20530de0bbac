//! What this crate asks of the node that holds the data and the connections.

use crate::{Ha, ReplicaTask};
use cluster::{Cluster, Now};
use config::Config;
use replication::ConnId;
use std::sync::Arc;
use stdx::{MonoMs, UnixMs};

/// Calls are synchronous, and may call back into [`Ha`] within its lock order.
pub trait DataPlane {
    /// The monotonic clock and the wall clock.
    fn clocks(&self) -> (MonoMs, UnixMs);
    /// The monotonic clock in microseconds.
    fn mono_us(&self) -> u64;
    /// Writes a log line: level 0 debug, 1 verbose, 2 notice, 3 warning.
    fn log(&self, level: u8, line: &str);
    /// Writes a log line that a machine may demote.
    fn log_routine(&self, level: u8, _routine: stdx::Routine, line: &str) {
        self.log(level, line);
    }
    /// The configuration in force.
    fn config(&self) -> SharedConfig;
    /// Edits it under its lock, and passes the result to [`Ha::set_config`].
    fn edit_config(&self, edit: &mut dyn FnMut(&mut Config));

    /// Waits until no command runs.
    fn lock_all(&self) -> Box<dyn AllStripes + '_>;
    /// The same, but gives up on a busy script.
    fn lock_all_unless_busy(&self) -> Option<Box<dyn AllStripes + '_>>;
    /// The state of the data and its files.
    fn storage(&self) -> Storage;
    /// Why a master would refuse or hold writes in any replication mode.
    fn write_fault(&self) -> Option<WriteFault>;
    /// Whether a shutdown is in progress.
    fn is_shutting_down(&self) -> bool;
    /// Acts on a change.
    fn note(&self, change: Change);

    /// Does something to the clients.
    fn order_clients(&self, order: ClientOrder);
    /// Makes the workers with gated output check it again.
    fn wake_gated_workers(&self);
    /// Passes something to the worker that owns a replica's connection.
    fn send_to_replica(&self, conn: ConnId, what: ToReplica);
    /// Whether a connection is still open.
    fn is_connected(&self, client: u64) -> bool;
    /// Whether any client has asked for maintenance notifications.
    fn has_notified_clients(&self) -> bool;
    /// Whether the replication user may run every client's commands.
    fn may_forward(&self) -> bool;
    /// The command connections of sentinels.
    fn sentinel_links(&self) -> Vec<SentinelLink>;
    /// Publishes on the sentinels' hello channel.
    fn tell_sentinels(&self, text: &str);

    /// Whether this node has a cluster machine.
    fn is_cluster(&self) -> bool;
    /// Calls `call` once with that machine. If it `has_outputs`, the bus is woken afterwards.
    fn with_cluster(&self, has_outputs: bool, call: &mut dyn FnMut(&mut Cluster, Now));
}

/// Holds every stripe until it is dropped.
pub trait AllStripes {
    /// Ends blocked commands with an error or a redirection.
    fn end_waits(&mut self);
    /// Ends them without a reply. Their connections close with [`ClientOrder::CloseStranded`].
    fn strand_blocked(&mut self);
}

/// One version of the configuration.
pub struct SharedConfig(pub Arc<dyn std::borrow::Borrow<Config>>);

impl std::ops::Deref for SharedConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        (*self.0).borrow()
    }
}

/// See [`DataPlane::storage`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Storage {
    /// An RDB or AOF is being loaded.
    pub is_loading: bool,
    /// The AOF is on, and has its base.
    pub has_aof: bool,
    /// The stamp of the group's settings, if they are shared.
    pub settings: Option<[u64; 3]>,
}

/// See [`DataPlane::write_fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    /// The AOF or RDB cannot be written.
    DiskError,
    /// `min-replicas-to-write` is not met.
    TooFewReplicas,
    /// Writes wait for the AOF's disk.
    DiskStalled,
}

impl WriteFault {
    /// Its name in probes, metrics and INFO.
    pub fn reason(self) -> &'static str {
        match self {
            WriteFault::DiskError => "disk-error",
            WriteFault::TooFewReplicas => "too-few-replicas",
            WriteFault::DiskStalled => "disk-stalled",
        }
    }
}

/// See [`DataPlane::note`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// This node has become a master. All stripes are held.
    Promoted,
    /// It has begun to follow a master. All stripes are held.
    Following,
    /// The role's record or identity has changed. Returns when both are on disk.
    RoleRecord,
    /// The group must be told where this node is.
    Address,
    /// The log's readers have more to read.
    LogGrew,
    /// A tenure begins, and the log has no backlog yet. No stripe is held.
    BacklogNeeded,
    /// A tenure begins that may lack acknowledged writes.
    HistoryLost,
    /// The whole process has stalled until this time.
    Stalled(MonoMs),
}

/// See [`DataPlane::order_clients`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientOrder {
    /// Admit held commands again.
    Resume,
    /// Answer the WAIT and WAITAOF calls that are satisfied.
    ReleaseWaiters,
    /// End the commands that are blocked on keys. No stripe is held.
    EndWaits,
    /// Give the blocked pops of silent routers back to them. No stripe is held.
    RecallSilentPops,
    /// Notify them that a switchover has begun.
    NotifyBegun,
    /// Notify them that it was aborted.
    NotifyAborted,
    /// Notify them of the new master.
    NotifyMoved,
    /// Run held commands on the new master.
    ForwardHeld {
        /// The clients are dismissed afterwards.
        leaving: bool,
    },
    /// Close all but sentinels, each after its next reply.
    Dismiss,
    /// Close the dismissed ones that are left.
    CloseDismissed,
    /// Close those of [`AllStripes::strand_blocked`].
    CloseStranded,
    /// Close those that get pushes, and drop their output.
    CloseListeners,
    /// The same for those that are not a router's.
    CloseDirectListeners,
    /// Close all ordinary ones but this.
    CloseOthers(u64),
}

/// See [`DataPlane::send_to_replica`].
#[derive(Debug)]
pub enum ToReplica {
    /// Bytes to send.
    Bytes(Vec<u8>),
    /// Work that begins after the earlier bytes.
    Task(ReplicaTask),
    /// Flush and close.
    Close,
}

/// See [`DataPlane::sentinel_links`].
#[derive(Clone, Debug)]
pub struct SentinelLink {
    /// The client ID.
    pub id: u64,
    /// The peer's address.
    pub addr: String,
    /// When it last sent a command.
    pub last_active: MonoMs,
}

impl Ha<'_> {
    pub(crate) fn drive_cluster<T>(&self, call: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let (mut call, mut result) = (Some(call), None);
        self.plane.with_cluster(false, &mut |machine, now| {
            result = call.take().map(|call| call(machine, now))
        });
        result.expect("the data plane calls once")
    }

    pub(crate) fn call_cluster(&self, call: impl FnOnce(&mut Cluster, Now)) {
        let mut call = Some(call);
        self.plane.with_cluster(true, &mut |machine, now| {
            if let Some(call) = call.take() {
                call(machine, now);
            }
        });
    }
}
