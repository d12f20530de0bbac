//! A whole data node without I/O: sessions, admission, execution, the log, the gate, pub/sub,
//! blocking.
//!
//! [`Node`] is shared by all workers and jobs. A worker feeds the requests of its connections to
//! [`Node::handle`] and sends what that writes. Sockets, threads, files and clocks are on the other
//! side: what the node needs of them it asks of a [`Host`], and other workers' connections are
//! reached only through [`Mailbox`]es. See `ARCHITECTURE.md` for the path of a write.

mod access;
mod aof;
mod aof_group;
mod aof_times;
mod apply;
mod backup;
mod bgsave;
mod block;
mod carry;
mod client;
mod client_memory;
mod cluster;
pub mod command;
pub mod connection;
mod data_plane;
mod digest_marker;
mod evict;
mod exec;
mod expiry;
mod export;
mod gate;
pub mod group_settings;
mod health;
mod host;
mod hot_keys;
mod import;
mod mailbox;
pub mod managed;
mod memory;
mod migrate;
mod module_types;
mod monitors;
mod moves;
mod node;
mod notify;
mod numbered;
mod ownership;
mod prepare;
mod propagate;
mod pubsub;
mod queue_watch;
mod redirect;
mod registry;
pub mod replay;
mod role;
mod script;
mod sentinel;
mod session;
mod settings;
mod shutdown;
mod slot_stats;
mod slowlog;
mod stats;
mod status;
mod storage;
pub mod surplus;
#[cfg(test)]
mod testkit;
#[cfg(test)]
mod tests;
mod tracking;
mod views;
mod worker;

pub use access::{Access, ProofScope, UserCell, check_user_lines, check_users};
pub use aof::{Aof, AofState};
pub use aof_group::{GateVisit, SyncGroup};
pub use apply::{FileApplier, Stray, StreamApplier, Unsupported};
pub use bgsave::{Bgsave, DueSave};
pub use block::{Blocked, Blocking};
pub use carry::Carried;
pub use client::{ClientInfo, ClientKind, ClientNames, Clients};
pub use client_memory::size_class;
pub use cluster::{BUS_OFFSET, ClusterSide, bus_port, cluster_options};
pub use command::pubsub::leave_shard;
pub use exec::Next;
pub use export::{Export, Exports};
pub use ha::{
    CallOutcome, Callee, DataFile, PauseFor, ReplicaTask, ReplicationHost, Status as HaStatus,
    SyncDisk, SyncDriver, SyncFile, SyncStatus, SyncStore, Transfer, master_options,
    replica_options,
};
pub use health::{CommandLatency, InfoAccess};
pub use host::{
    ControlHost, DataHost, DebugHost, Host, MemoryFacts, PeerHost, ProcessFacts, ShutdownHow,
    StateHost, StorageHost,
};
pub use hot_keys::HotKeys;
pub use import::ImportApplier;
pub use mailbox::{Mailbox, Message};
pub use memory::{Buffer, DefragStats, MemoryBudget, MemoryLimit, ReadNotes};
pub use migrate::{Answer, Arrived, Broken, Delivery, Migrations, Parcel};
pub use moves::{SlotMove, SlotMoves};
pub use node::{Node, NodeOptions};
#[doc(hidden)]
pub use ownership::fuzz_copies;
pub use prepare::Prepared;
pub use pubsub::{PubSub, Topic};
pub use queue_watch::{QueueReport, QueueState};
pub use registry::{
    CommandEntry, CommandRef, Registry, Rename, Run, is_command, registry, rename_commands,
};
pub use script::{Fate, Functions, RestorePolicy, Running, Script, ScriptMemory, Scripts};
pub use sentinel::SentinelMode;
pub use session::{Multi, ReplyMode, Session, Watch};
pub use settings::Settings;
pub use shutdown::Shutdown;
pub use slowlog::{CommandLog, LatencyMonitor, LogEntry, LogKind, ShortArgs};
pub use stats::{CommandStat, Stats, WorkerStats};
pub use status::Status;
pub use storage::{Persistence, SaveStart, Schedule};
pub use tracking::{Track, Tracking, TrackingCounts};
pub use worker::{Mode, Now, Worker};

use commands::CommandError;
use resp::{Args, Reply};
use std::sync::{Mutex, MutexGuard};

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

/// Takes a lock. A thread that panicked while it held one has aborted the process.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
