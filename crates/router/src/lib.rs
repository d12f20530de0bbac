//! One address that always reaches the master of a Sentinel group, or the shards of a cluster.
