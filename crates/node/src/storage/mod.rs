//! The state of the RDB and the AOF: saves, rewrites, loads and fsyncs. The server does the I/O.

pub(crate) mod aof;
pub(crate) mod backup;
pub(crate) mod bgsave;
pub(crate) mod fsync_times;
pub(crate) mod group_commit;
pub(crate) mod saves;
