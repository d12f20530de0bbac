//! What a machine's data node and sentinel report.

use super::{Report, Standby, Vitals};
use membership::Reason;
use serde::{Deserialize, Serialize};

/// The directives that the master keeps in the sync record.
pub const RECORD_SETTINGS: [&str; 2] = ["replication-mode", "sync-min-copies"];

/// What a machine's data node and sentinel report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The data node's run ID; empty before it starts.
    pub run_id: String,
    /// It is loading its data.
    pub is_loading: bool,
    /// It follows no master.
    pub is_master: bool,
    /// It follows one, and the link is up.
    pub is_linked: bool,
    /// It is in sync mode.
    pub is_sync: bool,
    /// It is in the in-sync set.
    pub is_member: bool,
    /// The record lists this machine's sentinel as a voter.
    pub is_seated: bool,
    /// The group has a single voter, and this machine counts without a vote.
    pub needs_no_seat: bool,
    /// The number of voters in the data node's record.
    pub voters: u64,
    /// The server that the group moves in from, while this machine's router leads there.
    pub source: Option<(String, u16)>,
    /// It has that server's data.
    pub follows_source: bool,
    /// The data node holds a sync record.
    pub has_record: bool,
    /// The sentinel holds one.
    pub has_voted: bool,
    /// The size of the in-sync set.
    pub copies: u64,
    /// The data node's values of [`RECORD_SETTINGS`].
    pub settings: Vec<String>,
    /// The replication offset.
    pub offset: u64,
    /// Why the data node does not serve or count.
    pub trouble: membership::Trouble,
    /// The data node that the sentinel takes for the master, unless it is down.
    pub master: Option<(String, u16)>,
    /// While the group has guests: the run IDs of the servers that the sentinel hears.
    pub seen: Vec<String>,
    /// The fewest copies with which writes are accepted.
    pub min_copies: u64,
    /// The number of keys. `None` until the data node runs.
    pub keys: Option<u64>,
    /// The data node's latest digest, with its round, until a full sync replaces that data.
    pub digest: Option<(u64, Sample)>,
    /// The paths of what it has set aside.
    pub set_aside: Vec<String>,
    /// Present with `--shards`, once the data node runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<Box<Report>>,
    /// Present in the standby site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// Its disk, memory and clock.
    #[serde(deserialize_with = "super::or_default")]
    pub vitals: Vitals,
}

/// How much data a machine has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Holding {
    /// How old this is, in seconds.
    pub age: u64,
    /// See [`Health::keys`].
    pub keys: Option<u64>,
    /// The replication offset.
    pub offset: u64,
}

impl Health {
    /// `None` until the data is loaded.
    pub fn holding(&self) -> Option<Holding> {
        let is_loaded = !self.run_id.is_empty() && !self.is_loading;
        is_loaded.then_some(Holding { age: 0, keys: self.keys, offset: self.offset })
    }

    /// False while its disk stores nothing.
    pub fn can_save(&self) -> bool {
        self.vitals.disk_error.is_none()
    }

    /// Whether its vote must be seated before it counts.
    pub fn awaits_seat(&self) -> bool {
        !self.is_seated && !self.needs_no_seat
    }

    /// Whether the group could lose another machine thanks to this one.
    pub fn is_copy(&self) -> bool {
        let is_current = (self.is_master || self.is_linked) && !self.is_loading;
        is_current && (!self.is_sync || (self.is_member && !self.awaits_seat()))
    }

    /// Whether it routes for a group with shards, and is in none of them.
    pub fn is_spare(&self) -> bool {
        self.shards.as_ref().is_some_and(|it| it.shard.is_none() && it.has_routes)
    }

    /// Whether it has shards, and its clients cannot reach them yet.
    pub fn lacks_routes(&self, has_router: bool) -> bool {
        self.shards.as_ref().is_some_and(|it| !it.has_routes || !has_router)
    }

    /// What keeps it from counting as a copy, or in the standby site from following the master.
    pub fn why_no_copy(&self) -> Option<&str> {
        Some(match () {
            () if self.is_copy() || self.follows_source || self.is_spare() => return None,
            () if self.shards.is_some()
                && self.is_master
                && self.trouble.reason == Reason::None =>
            {
                "waiting for a shard to form"
            }
            () if self.run_id.is_empty() => "starting",
            () if self.is_loading => "loading",
            () if self.standby.is_some() && self.is_linked => return None,
            () if self.standby.is_some() => "no link to the master",
            () if self.source.is_some() => "not in step with the source",
            () if self.is_sync && self.awaits_seat() => "its vote is not seated yet",
            () if self.trouble.reason == Reason::None => "no link to the master",
            () => self.trouble.reason.as_str(),
        })
    }

    /// Whether this is the master, and it accepts writes.
    pub fn is_serving(&self) -> bool {
        let is_named = self.is_sync || self.master.is_some();
        self.is_master && self.is_copy() && self.trouble.reason == Reason::None && is_named
    }
}

/// What a round learned of one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sample {
    /// Its data at the round's position.
    Digest {
        /// The checksum.
        sum: u64,
        /// The number of keys.
        keys: u64,
    },
    /// It was saving, syncing, paused or too slow.
    Busy,
    /// It did not answer or did not count as a copy.
    #[serde(alias = "Older")] // In stored results.
    NoCopy,
}

impl Sample {
    /// Whether there is something to compare.
    pub fn is_digest(&self) -> bool {
        matches!(self, Sample::Digest { .. })
    }
}
