//! The record of a group.

use crate::Ledger;
use serde::{Deserialize, Serialize};
use std::ops::Not;

/// A random identifier.
pub type Id = u64;

/// The fewest voters that a group starts with.
pub const VOTERS_MIN: usize = 3;

/// Names one attempt to become master, and the tenure that it wins.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// Grows when a group starts without regard to earlier records.
    pub generation: u64,
    /// Grows with each attempt.
    pub epoch: u64,
    /// The proposer's incarnation.
    pub owner: Id,
}

/// The place of a record in the order of all records: its ballot and version.
pub type Stamp = (Ballot, u64);

/// One copy of the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// Lasts as long as the node's state file.
    pub node: Id,
    /// Lasts as long as the node's log only grows. A restart, a full sync or an apply error ends it.
    pub incarnation: Id,
    /// Its address or cluster ID. Only the announced loss of a cache depends on it.
    pub name: String,
    /// Its machine's `site`. It steers proposals, and no safety depends on it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site: String,
}

/// An entry of the voter list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Seat {
    /// Its address or cluster ID.
    pub name: String,
    /// Lasts as long as the voter remembers its promises.
    pub id: Id,
}

/// What the voters agree on.
///
/// A release drops the fields that it does not know. So a new field's default must be safe, and records are compared by
/// their stamps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// Tells unrelated groups apart.
    pub group: Id,
    /// Only its owner writes records with this ballot.
    pub ballot: Ballot,
    /// Counts them from 0.
    pub version: u64,
    /// The in-sync set, master included.
    pub members: Vec<Member>,
    /// A majority of these commits a record.
    pub voters: Vec<Seat>,
    /// While the list changes, a majority of these is needed too.
    pub next_voters: Vec<Seat>,
    /// False once the group has returned to asynchronous replication.
    pub is_on: bool,
    /// `sync-min-copies`; 0 for `auto`.
    pub min_copies: u32,
    /// Three nodes have been members together.
    pub had_three: bool,
    /// The last epoch that began without a complete copy; 0 for none.
    pub loss_epoch: u64,
    /// The slots of a cluster shard.
    pub ledger: Ledger,
    /// No member has persistence.
    #[serde(default)]
    pub is_cache: bool,
    /// A node without data founded this generation on its own.
    #[serde(default)]
    pub began_empty: bool,
    /// The rules of `replication-mode auto` apply, and decide on `is_on`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_auto: bool,
    /// It switches `auto` on. Its proposer may withdraw it, so nobody builds on it without knowing that it is committed.
    /// A record that retracts an entry has this mark too, because the entry may be in force until that record is committed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_entry: bool,
    /// Under `auto`, the nodes that may be promoted but cannot be members, such as distant replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<Id>,
}

impl Record {
    /// Its place in the order of records.
    pub fn stamp(&self) -> Stamp {
        (self.ballot, self.version)
    }

    /// The master. There is none if the proposer only named a better node, which must then campaign itself.
    pub fn master(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.incarnation == self.ballot.owner)
    }

    /// The active site: that of the master, or of the node that is to become it.
    pub fn site(&self) -> &str {
        self.master().or(self.members.first()).map_or("", |member| &member.site)
    }

    /// Whether some incarnation of this node is a member.
    pub fn has_node(&self, node: Id) -> bool {
        self.members.iter().any(|member| member.node == node)
    }

    /// Whether this node may propose to go on without the members' data: it was one, or has replaced one of a cache.
    pub fn may_salvage(&self, node: &Member) -> bool {
        self.has_node(node.node)
            || (self.is_cache && self.members.iter().any(|member| member.name == node.name))
    }

    /// Whether this incarnation is a member.
    pub fn has_incarnation(&self, incarnation: Id) -> bool {
        self.members.iter().any(|member| member.incarnation == incarnation)
    }

    /// The voters of both lists.
    pub fn seats(&self) -> impl Iterator<Item = &Seat> {
        self.voters.iter().chain(&self.next_voters)
    }

    /// Whether the voters for which `agrees` holds can commit this record.
    pub fn is_quorum(&self, agrees: impl Fn(Id) -> bool) -> bool {
        let is_majority =
            |list: &[Seat]| list.iter().filter(|seat| agrees(seat.id)).count() > list.len() / 2;
        is_majority(&self.voters) && (self.next_voters.is_empty() || is_majority(&self.next_voters))
    }

    /// The fewest members with which writes are accepted.
    pub fn minimum(&self) -> usize {
        match self.min_copies {
            0 => 1 + usize::from(self.had_three && !self.is_auto),
            copies => copies as usize,
        }
    }

    /// Stores this record in `place` if it is newer than what is there. True if it was.
    pub fn update(&self, place: &mut Option<Record>) -> bool {
        let is_newer = place.as_ref().is_none_or(|old| old.stamp() < self.stamp());
        if is_newer {
            *place = Some(self.clone());
        }
        is_newer
    }
}
