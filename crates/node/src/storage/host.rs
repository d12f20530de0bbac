//! The trait through which the node reaches its data files.

use keyspace::DbStripe;
use structures::Entry;

/// The RDB, the AOF and the thread that frees memory. Errors are replies.
pub trait StorageHost: Send + Sync {
    /// Writes a snapshot and returns when it is in its file (SAVE). Called without locks.
    fn save(&self) -> Result<(), String>;
    /// Replaces the RDB by one without keys, after a FLUSHALL whose own save has to wait. Called without locks.
    fn save_without_keys(&self);
    /// Starts a snapshot in the background.
    fn bgsave(&self, schedule: bool) -> Result<crate::storage::bgsave::Bgsave, String>;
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
