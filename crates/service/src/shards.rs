//! `redoubt node --shards`: configuring the cluster node, and taking its steps.

pub(crate) mod agent;
pub(crate) mod setup;
