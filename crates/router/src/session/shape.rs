//! What kind of deployment the router stands in front of.

use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One master, which sentinels name.
    Group,
    /// A cluster of Redis, Valkey or separate Redoubt servers.
    Cluster,
    /// `redoubt node --shards`, with the databases that are spread over all shards. Its nodes check the layout of each database.
    Shards { spread: BTreeSet<u16> },
}

impl Shape {
    /// Whether keys have slots, which several masters may own.
    #[inline]
    pub fn is_cluster(&self) -> bool {
        !matches!(self, Shape::Group)
    }

    #[inline]
    pub fn has_shards(&self) -> bool {
        matches!(self, Shape::Shards { .. })
    }

    /// Whether `--spread` names this database.
    pub fn spreads(&self, database: u16) -> bool {
        matches!(self, Shape::Shards { spread } if spread.contains(&database))
    }
}
