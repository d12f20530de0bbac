//! This node's place in a cluster: its slots, and their migrations.

pub(crate) mod cluster;
pub(crate) mod export;
pub(crate) mod move_status;
pub(crate) mod ownership;
pub(crate) mod shard_group;
pub(crate) mod slot_stats;
