//! What voters and data nodes tell each other, as JSON.

use crate::{Ballot, Id, Journal, Member, Record, Request, Trouble, Vote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Not;

/// Far above a record with the most fragmented slots.
const BYTES_MAX: usize = 16 << 20;

/// What the other data nodes learn about a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Who it is.
    pub member: Member,
    /// Orders the summaries of one incarnation.
    pub serial: u64,
    /// The incarnations whose acknowledged writes it holds.
    pub covers: Vec<Id>,
    /// Its incarnations in recent records whose writes it may lack.
    pub lost: Vec<Id>,
    /// The ballot of the newest record that it knows to be committed.
    pub known: Ballot,
    /// The ballot under which it is master.
    pub tenure: Option<Ballot>,
    /// It follows no master.
    pub is_master: bool,
    /// Its configuration says `replication-mode sync`.
    pub wants_sync: bool,
    /// It started from an RDB or AOF.
    pub has_loaded_file: bool,
    /// Its replication ID.
    pub history: String,
    /// The tenure that wrote the end of its log, and the offset. Kept current only while the master's place is vacant.
    pub position: (Ballot, u64),
    /// Its `replica-priority`; `None` if it cannot be a member as a replica.
    pub priority: Option<u32>,
    /// How long it has worked on its master's stream in all. While this grows, a late acknowledgement is no silence.
    pub busy_ms: u64,
    /// It thinks that the group needs a master.
    pub sees_vacancy: bool,
    /// It is the target of a switchover.
    pub is_chosen: bool,
    /// It has given up its tenure for such a target.
    pub hands_over: bool,
    /// It is shutting down. Only the sentinels' history uses that.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_stopping: bool,
    /// A tenure under which it has served, and no longer answers even reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Ballot>,
    /// Its journal, while it is sealed.
    pub sealed: Option<Journal>,
    /// Its settings allow its promotion, even if something else keeps it from being a member for now.
    pub may_lead: bool,
    /// It has no persistence.
    pub is_volatile: bool,
    /// Its state file cannot be saved.
    pub cannot_save: bool,
    /// It would be a poor master, and lets the other members go first.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_impaired: bool,
    /// Its process stalls again and again.
    #[serde(skip_serializing_if = "Not::not")]
    pub keeps_stalling: bool,
    /// It is the master, and that blocks the group.
    pub needs_successor: bool,
    /// The address of a caller that [outranks](crate::Call::outranks) this group.
    pub survivor: Option<String>,
    /// The stamp of its `group-settings`, which outlast its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<[u64; 3]>,
    /// Its configuration says `replication-mode auto`.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_auto: bool,
    /// It may be promoted, but a lasting cause keeps it from being a member.
    #[serde(skip_serializing_if = "Not::not")]
    pub cannot_join: bool,
    /// It started without data or record, while a member was absent. So it may be that member's replacement.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_newcomer: bool,
    /// It finds that the group should go on without its absent members.
    #[serde(skip_serializing_if = "Not::not")]
    pub gives_up: bool,
    /// An operator's REPLICAOF has taken it out of the group.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_detached: bool,
    /// Identifies its kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// See [`SiteFacts::is_switch_target`](crate::SiteFacts::is_switch_target).
    #[serde(skip_serializing_if = "Not::not")]
    pub is_switch_target: bool,
    /// In a standby site: [`SiteFacts::upstream`](crate::SiteFacts::upstream).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<(String, u16)>,
}

impl Summary {
    /// Whether this node holds everything that a member has acknowledged.
    pub fn holds(&self, member: &Member) -> bool {
        member.node == self.member.node && self.covers.contains(&member.incarnation)
    }

    /// Whether this node has no data, and cannot have left any on a disk.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_volatile && !self.has_loaded_file && self.position.0 == Ballot::default()
    }
}

/// From a data node to a voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// For the roster.
    pub summary: Summary,
    /// The group of its newest record.
    pub group: Option<Id>,
    /// The newest record that it knows to be committed.
    pub committed: Option<Record>,
    /// What it wants.
    pub request: Option<Request>,
    /// It is in sync mode, or is asked to be.
    pub is_active: bool,
    /// What keeps it from serving or from being a member.
    pub trouble: Option<Trouble>,
    /// Addresses of nodes that have tried to replicate from it.
    pub callers: Vec<String>,
    /// Addresses of new replicas that follow it because it was the master.
    pub strays: Vec<String>,
    /// How many replicas follow it. A sentinel looks for new ones when this changes.
    pub replicas: usize,
}

/// An operator's command, passed on by a sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// To the master: hand over to another member.
    HandOver,
    /// To a member: take over without the master's help.
    TakeOver,
    /// Start a new generation with the data at hand.
    AcceptLoss,
}

/// From a voter to a data node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Poll {
    /// The voter's address or cluster ID. Empty if it only asks who the node is.
    pub from: String,
    /// The node's, as the voter knows it.
    pub to: String,
    /// The sentinel's name for the group, for messages to operators.
    pub group_name: String,
    /// The voter's state on disk.
    pub vote: Vote,
    /// Its last attempt to save failed.
    pub cannot_save: bool,
    /// The newest record that it knows to be committed.
    pub committed: Option<Record>,
    /// The other nodes that it hears.
    pub roster: Vec<Summary>,
    /// It takes this node for the master.
    pub is_master: bool,
    /// It cannot use the master of `committed`.
    pub master_is_down: bool,
    /// How many voters must say so.
    pub quorum: usize,
    /// How long to wait for a node that may have better data.
    pub down_after_ms: u64,
    /// Void once a ballot above that of `committed` has won.
    pub order: Option<Order>,
    /// Nodes that are loading their data, and report afterwards.
    pub loading: Vec<String>,
    /// While it has no record: the nodes that may have one, and have not answered.
    pub unheard: Vec<String>,
    /// See [`Summary::survivor`].
    pub survivor: Option<String>,
    /// The other sentinels' addresses, which may be newer than the record's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
    /// It knows the rules of `replication-mode auto`.
    pub supports_auto: bool,
    /// It takes this node for the master, and no election that it has voted in can still promote another. In a cluster:
    /// it is a replica in this node's shard.
    pub is_settled: bool,
    /// The answering replicas that it would promote, and that cannot take part in `auto`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unsupported: Vec<String>,
    /// Identifies its kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Its machine's `site`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub site: String,
}

impl Poll {
    /// The voter's newest record.
    pub fn newest(&self) -> Option<&Record> {
        self.committed.iter().chain(&self.vote.accepted).max_by_key(|record| record.stamp())
    }
}

/// The text of a message or state file.
pub fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all maps have text keys")
}

/// Reads [`encode`]'s text.
///
/// # Errors
/// What is wrong with it, and where.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    if bytes.len() > BYTES_MAX {
        return Err(format!("it is longer than {BYTES_MAX} bytes"));
    }
    serde_json::from_slice(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))
        .map_err(|error| error.to_string())
}
