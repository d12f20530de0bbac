//! The traits through which a data node reaches its files, its peers and the tools of DEBUG. A sentinel has none of them.

use crate::{Delivery, Parcel, StorageHost};
use config::Text;
use std::sync::Arc;

/// What only a data node has.
pub trait DataHost: StorageHost + StateHost + PeerHost + DebugHost + Send + Sync {}

impl<T: StorageHost + StateHost + PeerHost + DebugHost + Send + Sync> DataHost for T {}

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
