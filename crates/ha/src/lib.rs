//! Whether a data node may serve, and when its replies may leave.
//!
//! This crate owns the role, the pauses and the era, the reply gate, both ends of replication, and the driver of sync mode. It knows
//! no keys, commands or sessions, and acts on them through a [`DataPlane`]. No lock guard leaves it.
//!
//! Lock order: stripes, the role's turn, the configuration, the link to the master, the table of replicas, the gate, the log.

mod gate;
mod invariants;
mod links;
mod pause;
mod plane;
mod role;
mod serve;
mod status;
mod sync;
#[cfg(test)]
mod tests;

pub use invariants::Permit;
pub use links::{Link, Replicas};
pub use pause::PauseFor;
pub use plane::{
    AllStripes, Change, ClientOrder, DataPlane, SentinelLink, SharedConfig, Storage, ToReplica,
    WriteFault,
};
pub use role::{Cause, Role};
pub use serve::{Repl, ReplicaTask, ReplicationHost, Transfer, master_options, replica_options};
pub use status::Status;
pub use sync::{
    Access, CallOutcome, Callee, DataFile, Site, SyncDisk, SyncDriver, SyncFile, SyncStatus,
    SyncStore,
};

use config::Config;
use replication::Log;
use replication::commit::{Commit, InSync};
use std::sync::{Arc, Mutex, MutexGuard};
use stdx::MonoMs;

/// The state that a node's threads share. Whatever acts on the data plane is a method of [`Ha`].
pub struct State {
    role: Role,
    pauses: pause::Pauses,
    repl: Repl,
    commit: Commit,
    sync: sync::SyncSide,
    log: Arc<Log>,
}

impl State {
    /// That of an asynchronous master.
    pub fn new(now: MonoMs, config: &Config, log: Arc<Log>) -> State {
        State {
            role: Role::new(now, config),
            pauses: pause::Pauses::default(),
            repl: Repl::default(),
            commit: Commit::without_aof(),
            sync: sync::SyncSide::default(),
            log,
        }
    }

    /// Pairs the state with its data plane.
    #[inline]
    pub fn with<'a>(&'a self, plane: &'a dyn DataPlane) -> Ha<'a> {
        Ha { state: self, plane }
    }

    /// The role's decisions.
    #[inline]
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// Both ends of replication.
    #[inline]
    pub fn repl(&self) -> &Repl {
        &self.repl
    }

    /// The watermarks of the reply gate.
    #[inline]
    pub fn commit(&self) -> &Commit {
        &self.commit
    }

    /// The watermark of the in-sync set.
    #[inline]
    pub fn in_sync(&self) -> &InSync {
        self.commit.replicas().in_sync()
    }

    /// Whether this node follows a master.
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.role.is_replica()
    }
}

/// A [`State`] with its data plane.
pub struct Ha<'a> {
    state: &'a State,
    plane: &'a dyn DataPlane,
}

impl std::ops::Deref for Ha<'_> {
    type Target = State;

    #[inline]
    fn deref(&self) -> &State {
        self.state
    }
}

impl Ha<'_> {
    /// Takes a new configuration, which `publish` makes the one of [`DataPlane::config`].
    pub fn set_config(&self, config: Config, publish: impl FnOnce(Config)) {
        self.role_config_changed(&config);
        self.sync.note_minimum(&config);
        self.log.set_backlog_size(config.repl_backlog_size);
        publish(config);
        self.sync.wake();
    }

    fn now(&self) -> MonoMs {
        self.plane.clocks().0
    }
}

/// A thread that panicked while it held a lock has aborted the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
