//! How a node that has lost its sentinels makes itself heard.
//!
//! It calls every voter and data node that it remembers. That is how new sentinels find it, and what keeps an empty node at
//! one of these addresses from founding a second group.

use crate::{Ballot, Id, Record};
use serde::{Deserialize, Serialize};

/// A node calls once most voters have not polled it for this long. They poll every second.
pub const OVERDUE_MS: u64 = 1250;
/// It repeats its calls at this pace.
pub const CALL_MS: u64 = 500;
/// A call counts for this long.
pub const CALL_VALID_MS: u64 = 2500;
/// A new group is founded only after its voters have listened for this long.
pub(crate) const LISTEN_MS: u64 = 2000;
// The new voters start after the old ones have ended, so a node that can reach one is heard before the founding.
const _: () = assert!(OVERDUE_MS + CALL_MS < LISTEN_MS);

/// The error with which a group that has stopped for the caller's answers a call.
pub const SPLIT_REPLY: &str = "OTHERGROUP A second sync group was founded here, and has stopped.";
/// The error with which a node answers a call about a record that has been switched off. The newer record follows.
pub const OFF_REPLY: &str = "SYNCOFF ";
/// The error with which an asynchronous master answers a call about a record that it has never had.
pub const NO_RECORD_REPLY: &str = "UNKNOWNGROUP This master does not have that sync record.";

/// From a data node to a sentinel or another data node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Call {
    /// The caller's node ID.
    pub node: Id,
    /// Its address.
    pub from: String,
    /// The sentinels' name for its group.
    pub group_name: String,
    /// The group of its record. `None` for a new replica, which calls only the node that it follows.
    pub group: Option<Id>,
    /// The generation of that record.
    pub generation: u64,
    /// It holds a member's data, and its voters have been gone for longer than a restart takes.
    pub is_survivor: bool,
    /// Its record is under `replication-mode auto`.
    pub is_auto: bool,
    /// The ballot of the newest record that it knows to be committed.
    pub floor: Ballot,
    /// Its incarnations that nobody needs to wait for any more; see [`Proposer::release`](crate::Proposer::release).
    pub released: Vec<Id>,
    /// If it is that record's master and follows nobody: whether it still has its data, and is not shutting down.
    pub master_has_data: Option<bool>,
}

impl Call {
    /// Whether the group with this name and record was founded, empty, in place of the caller's.
    pub fn outranks(&self, group_name: &str, record: &Record) -> bool {
        self.is_survivor
            && record.is_on
            && record.began_empty
            && self.group.is_some_and(|group| group != record.group)
            && self.group_name == group_name
            && self.generation < record.ballot.generation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_survivor_of_an_older_group_with_the_same_name_stops_a_group() {
        let mut record = Record { group: 2, is_on: true, began_empty: true, ..Record::default() };
        record.ballot.generation = 20;
        let call = Call {
            group_name: "app".into(),
            group: Some(1),
            generation: 10,
            is_survivor: true,
            ..Call::default()
        };
        assert!(call.outranks("app", &record));
        assert!(!call.outranks("other", &record));
        assert!(!call.outranks("app", &Record { began_empty: false, ..record.clone() }));
        for harmless in [
            Call { is_survivor: false, ..call.clone() },
            Call { generation: 30, ..call.clone() },
            Call { group: Some(2), ..call.clone() },
            Call { group: None, ..call },
        ] {
            assert!(!harmless.outranks("app", &record), "{harmless:?}");
        }
    }
}
