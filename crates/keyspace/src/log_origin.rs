//! Whether the logged commands that are applied to a keyspace may be those of Redis.
//!
//! Redis and Redoubt 0.5.0 both log a JSON.MERGE with nested matches as it came, but applied it differently. Later releases log
//! its result. So such a command is from one of the two, and the snapshot that the log follows tells which.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// See the module's documentation.
#[derive(Default)]
pub struct LogOrigin(AtomicBool);

impl LogOrigin {
    /// The auxiliary field of an RDB that passes this on, through restarts and to replicas.
    pub const AUX: &[u8] = b"redoubt-log-of-redis";

    /// The field `redis-ver` of Redoubt's own RDBs. It names the Redis whose format they have, and must stay below 8.
    pub const OWN_VERSION: &[u8] = b"7.4.0";

    /// Whether an RDB with this auxiliary field is followed by such commands.
    pub fn is_shown_by(name: &[u8], value: &[u8]) -> bool {
        name == LogOrigin::AUX || (name == b"redis-ver" && stdx::leading_i64(value) >= 8)
    }

    /// False if they may be those of Redoubt 0.5.0.
    pub fn is_redis(&self) -> bool {
        self.0.load(Relaxed)
    }

    /// Call it before the first command after a snapshot.
    pub fn set(&self, is_redis: bool) {
        self.0.store(is_redis, Relaxed);
    }
}
