//! What a machine measures for the [verdict](crate::verdict), beyond its place in the replication.

use super::Id;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The generation and epoch that began without a complete copy.
pub type Loss = [u64; 2];

/// The members of a sync record. A later record ranks higher.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct InSyncSet {
    /// The record's generation, epoch and version.
    pub stamp: [u64; 3],
    /// The members.
    pub incarnations: Vec<Id>,
    /// The master's site.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub site: String,
}

/// A machine's TLS certificates, as short hashes of public keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trust {
    /// The CAs that it trusts.
    pub roots: BTreeSet<String>,
    /// Each of its own chains that the other machines verify.
    pub chains: Vec<BTreeSet<String>>,
}

/// How long the fsyncs for which writes wait have lately taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FsyncTimes {
    /// The mean of a usual second.
    pub usual_us: u64,
    /// What one has taken every few seconds.
    pub frequent_us: u64,
    /// What one has taken now and then.
    pub rare_us: u64,
}

/// Facts only: the verdict decides what they mean.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// It is shutting down.
    pub is_stopping: bool,
    /// Why its disk stores nothing.
    pub disk_error: Option<String>,
    /// The machines whose disks had failed, as far as it knew, when it began its last test of its own disk.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub disk_tested_after: BTreeSet<Id>,
    /// Present while it gets writes under `appendfsync always`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fsync: Option<FsyncTimes>,
    /// Its directory is on tmpfs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_in_memory: bool,
    /// `physical-host`
    #[serde(skip_serializing_if = "Option::is_none")]
    pub physical_host: Option<String>,
    /// The bytes that are free on its disk.
    pub disk_free: Option<u64>,
    /// The size of the AOF after its last rewrite.
    pub rewrite_bytes: u64,
    /// The AOF is larger than the data in memory, so a new one would be smaller.
    pub can_shrink_aof: bool,
    /// Why a restart would not find all that it has in memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsaved: Option<String>,
    /// The path of an RDB that another program has put in its directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_file: Option<String>,
    /// The size of what it has set aside.
    pub set_aside_bytes: u64,
    /// Its data node's incarnation, in sync mode.
    pub incarnation: Id,
    /// The newest committed record that it knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_sync: Option<InSyncSet>,
    /// On a master: the incarnations that limp, which may include its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limping: Vec<Id>,
    /// The servers that replicate from it without a machine's login: the address, and whether each is in the in-sync set.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outsiders: Vec<((String, u16), bool)>,
    /// The bytes that count toward `maxmemory`.
    pub memory_used: u64,
    /// How many it could hold as master.
    pub memory_limit: Option<u64>,
    /// Beyond that, it may evict any key.
    pub evicts: bool,
    /// As master, it refuses writes with OOM.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_out_of_memory: bool,
    /// How many seconds its clock is ahead of each other machine's.
    pub clock_ahead: BTreeMap<Id, i64>,
    /// The ports of other machines that have not answered it for some seconds.
    pub silent_ports: BTreeSet<(Id, u16)>,
    /// The number of voters in the sync record.
    pub voters: usize,
    /// The last possible loss in that record.
    pub loss: Option<Loss>,
    /// The seconds for which a continuous backup has had no new restorable point.
    pub backup_age: Option<u64>,
    /// That backup has none at all.
    pub is_backup_empty: bool,
    /// The gaps in its archive.
    pub backup_gaps: u64,
    /// The seconds until its TLS certificate expires.
    pub certificate_left: Option<u64>,
    /// `tls-optional`
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_tls_optional: bool,
    /// Its certificates in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trust: Option<Trust>,
    /// Those that it will take as soon as the other machines accept them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_trust: Option<Trust>,
    /// Why it has kept its certificates at the last SIGHUP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_reload: Option<String>,
}
