//! A whole data node without I/O: sessions, admission, execution, the log, the gate, pub/sub,
//! blocking.
//!
//! [`Node`] is shared by all workers and jobs. A worker feeds the requests of its connections to
//! [`Node::handle`] and sends what that writes. Sockets, threads, files and clocks are on the other
//! side: what the node needs of them it asks of a [`Host`], and other workers' connections are
//! reached only through [`Mailbox`]es. `ARCHITECTURE.md` shows the parts and flows, and the path of a write.

mod access;
mod base;
mod clients;
pub mod command;
mod data_host;
mod exec;
mod failover;
mod memory;
mod messages;
mod node;
mod routed;
mod slots;
mod storage;
mod writers;

#[cfg(test)]
mod testkit;
#[cfg(test)]
mod tests;

pub use access::{Access, ProofScope};
pub use base::host::{ControlHost, Host, MemoryFacts, Now, ProcessFacts, ShutdownHow};
pub use base::hot_keys::HotKeys;
pub use base::key_transfer::{Answer, Broken, Delivery, Parcel};
pub(crate) use base::lock;
pub use base::mailbox::{Mailbox, Message};
pub use base::memory_limits::{MemoryBudget, MemoryLimit};
pub use base::settings::Settings;
pub use base::shutdown::Shutdown;
pub use base::slowlog::{CommandLog, LatencyMonitor, LogEntry, LogKind, ShortArgs};
pub use base::stats::{CommandLatency, CommandStat, Stats, WorkerStats};
pub use base::{Base, NodeOptions};
pub use clients::Clients;
pub use clients::info::{ClientInfo, ClientKind, ClientNames, Track};
pub use clients::reserved::TOO_MANY_CLIENTS;
pub use clients::user::UserCell;
pub use command::group_settings;
pub use command::health::InfoAccess;
pub use command::pubsub::leave_shard;
pub use command::queue_watch::{QueueReport, QueueState};
pub use command::status::Status;
pub use command::user_lines::{check_user_lines, check_users};
pub use data_host::{DataHost, DebugHost, PeerHost, StateHost};
pub use exec::Next;
pub use exec::block::{Blocked, Blocking};
pub use exec::key_migration::{Arrived, Migrations};
pub use exec::prepare::Prepared;
pub use exec::registry::{
    CommandEntry, CommandRef, Registry, Rename, Run, is_command, registry, rename_commands,
};
pub use exec::script::{Fate, Functions, RestorePolicy, Running, Script, ScriptMemory, Scripts};
pub use exec::sentinel_mode::SentinelMode;
pub use exec::session::{Multi, ReplyMode, Session, Watch};
pub use exec::worker::{Mode, Worker};
pub use exec::{connection, replay};
pub use failover::forward::Forwarded;
pub use ha::{
    CallOutcome, Callee, DataFile, PauseFor, ReplicaTask, ReplicationHost, Site,
    Status as HaStatus, SyncDisk, SyncDriver, SyncFile, SyncStatus, SyncStore, Transfer,
    master_options, replica_options,
};
pub use memory::client_buffers::size_class;
pub use memory::{Buffer, DefragStats, Memory};
pub use messages::Messages;
pub use messages::pubsub::{PubSub, Topic};
pub use messages::tracking::{Tracking, TrackingCounts};
pub use node::Node;
pub use routed::Routed;
pub use slots::Slots;
pub use slots::cluster::{BUS_OFFSET, ClusterSide, bus_port, cluster_options};
pub use slots::export::Export;
pub use slots::move_status::{SlotMove, SlotMoves};
#[doc(hidden)]
pub use slots::ownership::fuzz_copies;
pub use slots::shard_group::{ShardGroup, Sizes};
pub use storage::Storage;
pub use storage::aof::{Aof, AofState};
pub use storage::bgsave::{Bgsave, DueSave};
pub use storage::group_commit::{GateVisit, SyncGroup};
pub use storage::host::StorageHost;
pub use storage::saves::{Persistence, SaveStart, Schedule};
pub use writers::apply::{FileApplier, Stray, StreamApplier, Unsupported};
pub use writers::import::ImportApplier;
pub use writers::read_notes::ReadNotes;

use commands::CommandError;
use resp::{Args, Reply};

/// What a command of the node itself works with.
pub struct NodeCtx<'a, 'k> {
    /// The node.
    pub node: &'a Node,
    /// The worker that runs the command.
    pub worker: &'a mut Worker,
    /// The connection.
    pub session: &'a mut Session,
    /// The keys. Held are: those of the command's key specs, all with `ALL_STRIPES` (a
    /// script may have fewer, see `script`), else none or (inside EXEC) all. The keyspace must be reached through this alone.
    pub keys: &'a mut keyspace::Keys<'k>,
    /// Where the reply goes.
    pub reply: &'a mut Reply,
    /// True inside EXEC.
    pub in_exec: bool,
}

/// What is to happen after a command of the node itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum After {
    /// Nothing special.
    #[default]
    Done,
    /// The command goes on the log as it is.
    Propagate,
    /// The connection waits; no reply was written.
    Blocked,
    /// Nothing was done: the command is to start again, under all stripes.
    Again,
    /// The connection ends after its replies.
    Close,
}

/// A function of the node's own commands.
pub type NodeFn = fn(&mut NodeCtx<'_, '_>, &Args<'_>) -> Result<After, CommandError>;
