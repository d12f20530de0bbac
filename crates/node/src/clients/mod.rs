//! The table of connections, and what other threads may know of each.

pub(crate) mod info;
pub(crate) mod monitors;
pub(crate) mod older_replicas;
pub(crate) mod reserved;
