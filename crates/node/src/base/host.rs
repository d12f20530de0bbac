//! The traits through which the node reaches the operating system and the rest of the process.

use crate::{Delivery, Node, Parcel};
use config::{Config, Text};
use keyspace::DbStripe;
use std::sync::Arc;
use structures::Entry;

/// How SHUTDOWN is to be done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownHow {
    /// SAVE: even without save points. NOSAVE: never. `None`: as configured.
    pub save: Option<bool>,
    /// Without waiting for replicas.
    pub now: bool,
    /// Errors don't stop it.
    pub force: bool,
}

/// Facts of the process for INFO.
#[derive(Clone, Debug, Default)]
pub struct ProcessFacts {
    /// Process id.
    pub pid: u32,
    /// `uname` words: system, release, machine.
    pub os: String,
    /// Path of the program.
    pub executable: String,
    /// Path of the configuration file, empty without one.
    pub config_file: String,
    /// `no`, `systemd`, `upstart`.
    pub supervised: &'static str,
}

/// What the allocator and the kernel say of the memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryFacts {
    /// Bytes allocated and in use.
    pub used_memory: u64,
    /// The most that ever was.
    pub used_memory_peak: u64,
    /// Bytes in use when the node started.
    pub used_memory_startup: u64,
    /// Resident set, bytes.
    pub rss: u64,
    /// Allocator: allocated, active, resident.
    pub allocator: (u64, u64, u64),
    /// Allocator's name.
    pub allocator_name: &'static str,
    /// Physical memory of the machine.
    pub total_system_memory: u64,
}

/// The system that a data node or sentinel runs on. In all traits here, methods return at once unless they say otherwise.
pub trait Host: Send + Sync {
    /// Both clocks.
    fn now(&self) -> crate::Now;
    /// The monotonic clock alone, as [`crate::Now::mono_us`]: read after every command.
    fn mono_us(&self) -> u64;
    /// Lets parked commands take their stripes, between two steps of a long one.
    fn give_way(&self) {}
    /// Writes a log line: level 0 debug, 1 verbose, 2 notice, 3 warning.
    fn log(&self, level: u8, line: &str);
    /// Writes a log line that a machine may demote.
    fn log_routine(&self, level: u8, _routine: stdx::Routine, line: &str) {
        self.log(level, line);
    }
    /// How many lines the process has dropped because its log did not keep up.
    fn dropped_log_lines(&self) -> u64 {
        0
    }
    /// Random lower-case hexadecimal digits from the system's secure source.
    fn random_hex(&self, digits: usize) -> String;
    /// The addresses of the machine's default gateways, as they are now.
    fn gateways(&self) -> Vec<std::net::IpAddr>;
    /// Facts for INFO.
    fn facts(&self) -> &ProcessFacts;
    /// CPU seconds (system, user) of the process, or of the calling thread.
    fn cpu_seconds(&self, thread: bool) -> (f64, f64);
    /// Facts about memory; those of allocator and kernel may be 100 ms old.
    fn memory(&self) -> MemoryFacts;
    /// Bytes allocated and in use, without the other facts.
    fn used_memory(&self) -> u64;
    /// The same without what other workers hold for the requests that they are still running.
    fn settled_memory(&self) -> u64 {
        self.used_memory()
    }
    /// Resident bytes that the kernel cannot reclaim, measured now.
    fn resident_memory(&self) -> u64 {
        self.used_memory()
    }
    /// What INFO reports for Lua interpreters that use so many bytes.
    fn interpreter_memory(&self, bytes: u64) -> u64 {
        bytes
    }
    /// Returns unused memory to the system (MEMORY PURGE).
    fn purge_memory(&self);
    /// The text of the ACL file, or the operating system's reason.
    fn read_acl_file(&self, path: &Text) -> Result<Vec<u8>, String>;
    /// Replaces the ACL file durably.
    fn write_acl_file(&self, path: &Text, text: &[u8]) -> Result<(), String>;
}

/// What a data node and a sentinel each do in their own way.
pub trait ControlHost: Send + Sync {
    /// Begins to shut down. A failure is reported by [`crate::Node::cancel_shutdown`].
    fn shutdown(&self, how: ShutdownHow);
    /// Acts on a changed directive, such as `port` or `loglevel`. An error takes the change back.
    fn config_changed(&self, old: &Config, new: &Config, name: &str) -> Result<(), String>;
}

/// What only a data node has.
pub trait DataHost: StorageHost + StateHost + PeerHost + DebugHost + Send + Sync {}

impl<T: StorageHost + StateHost + PeerHost + DebugHost + Send + Sync> DataHost for T {}

/// The RDB, the AOF and the thread that frees memory. Errors are replies.
pub trait StorageHost {
    /// Writes a snapshot and returns when it is in its file (SAVE). Called without locks.
    fn save(&self) -> Result<(), String>;
    /// Replaces the RDB by one without keys, after a FLUSHALL whose own save has to wait. Called without locks.
    fn save_without_keys(&self);
    /// Starts a snapshot in the background.
    fn bgsave(&self, schedule: bool) -> Result<crate::Bgsave, String>;
    /// Starts a rewrite of the AOF; with `in_exec` it may only be scheduled.
    fn bgrewriteaof(&self, in_exec: bool) -> Result<&'static str, String>;
    /// Begins a digest of the data as it is now, which may take a moment. Called by the master's link, without locks.
    fn begin_digest(&self, round: u64);
    /// Wakes the AOF's thread. Called under locks.
    fn wake_file(&self);
    /// Writes the pending records to the AOF, unless another thread holds the writer lock.
    fn write_file(&self);
    /// Frees values and tables, in the background if that takes long. Stripes may be held.
    fn free(&self, entries: Vec<Entry>, tables: Vec<DbStripe>);
}

/// The configuration file, the role file and the file of `group-settings`.
pub trait StateHost {
    /// The text of the configuration file, for a rewrite.
    fn read_config_file(&self) -> Result<Vec<u8>, String>;
    /// Replaces the configuration file.
    fn write_config_file(&self, text: &[u8]) -> Result<(), String>;
    /// The absolute path of a directory, or the operating system's reason why there is none.
    fn absolute(&self, dir: &Text) -> Result<Text, String>;
    /// This node has become a replica, or a master. Called under all stripe locks.
    fn role_changed(&self, is_replica: bool);
    /// Writes the role machine's record and identity, and returns when they are on disk.
    fn save_role(&self);
    /// Replaces the file of `group-settings`, and returns when it is on disk. Called under all stripe locks.
    fn save_group_settings(&self, text: &[u8]) -> Result<(), String>;
}

/// Connections to other servers, apart from replication.
pub trait PeerHost {
    /// Sends keys to another server. The worker gets the result as [`crate::Message::KeysSent`] with this ticket. Called under
    /// stripe locks.
    fn send_keys(&self, parcel: Parcel, worker: usize, ticket: u64);
    /// The same, but waits for the result while the stripes of the keys are held.
    fn send_keys_and_wait(&self, parcel: Parcel) -> Delivery;
    /// Makes the snapshot of slots that another node copies.
    fn export_slots(&self, export: Arc<crate::Export>);
    /// Tells the group's other nodes where this one is, in the background.
    fn announce_address(&self);
    /// Has the master run a change of the group's settings, in the background.
    fn forward_change(&self, change: crate::command::group_settings::Forward);
}

/// Subcommands of DEBUG.
pub trait DebugHost {
    /// Empties the data set and loads the RDB again (RELOAD). Called without locks.
    fn reload(&self, save: bool, flush: bool) -> Result<(), String>;
    /// Syncs the AOF, empties the data set and loads it again (LOADAOF). Called without locks.
    fn load_aof(&self) -> Result<(), String>;
    /// Stalls every worker for so many microseconds (SLEEP), the caller included.
    fn sleep_all(&self, usec: u64);
    /// The first so many workers get all connections (ACTIVE-WORKERS); 0 leaves it to the server.
    fn set_active_workers(&self, workers: usize);
    /// Crashes (SEGFAULT, PANIC and others).
    fn crash(&self, how: &str);
}

impl Node {
    /// The data node's host.
    ///
    /// # Panics
    /// On a sentinel. Its command table has nothing that leads here; code that both roles run checks the field instead.
    #[inline]
    pub fn data_host(&self) -> &dyn DataHost {
        self.data_host.as_deref().expect("a sentinel runs no data command")
    }

    /// What applies changed directives.
    pub fn control(&self) -> &dyn ControlHost {
        &*self.control
    }

    /// See [`StorageHost::free`].
    pub fn free(&self, entries: Vec<Entry>, tables: Vec<DbStripe>) {
        if let Some(host) = &self.data_host {
            host.free(entries, tables);
        }
    }
}
