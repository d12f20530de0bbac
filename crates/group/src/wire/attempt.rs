//! The roster's record of a cutover. [`crate::cutover`] has its rules.

use super::Id;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A position in a replication history.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The replication ID.
    pub replid: String,
    /// The offset.
    pub offset: u64,
}

/// How far a machine is in an attempt. The last two are its vote.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mark {
    /// It has not answered.
    Asked,
    /// Its router holds all requests, and it has the source's users.
    Holding,
    /// It has what the source had when it was paused.
    CaughtUp,
    /// It has everything up to the fence, on disk.
    Commit,
    /// Why it has given up.
    Abort(String),
}

/// One attempt. It is part of the roster, and merges like that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// Counts the attempts.
    pub serial: u64,
    /// The random number of the operator's request. It also names the fence.
    pub ticket: u64,
    /// The source's process.
    pub run_id: String,
    /// The machines that vote. Each writes only its own mark.
    pub marks: BTreeMap<Id, Mark>,
    /// Where the fence has frozen the source.
    pub end: Option<Position>,
    /// The source has saved the fence, which then outlasts a restart.
    pub is_fence_saved: bool,
    /// A count of takeovers, and the first master. Sync mode gives the first record to one node at most, whatever this says.
    pub first: (u64, Id),
    /// The routers lead to the group's own master.
    pub is_over: bool,
    /// It gives up a source that no voter reaches. The voters are the machines that answered, and it needs all of them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_takeover: bool,
}

impl Attempt {
    pub(crate) fn is_most(&self, has: impl Fn(&Mark) -> bool) -> bool {
        let needed =
            if self.is_takeover { self.marks.len().max(1) } else { self.marks.len() / 2 + 1 };
        self.marks.values().filter(|mark| has(mark)).count() >= needed
    }

    /// Whether most machines have marked `Commit`.
    pub fn is_committed(&self) -> bool {
        self.is_most(|mark| *mark == Mark::Commit)
    }

    /// Why it was aborted, if it was.
    pub fn failure(&self) -> Option<&str> {
        let can_commit = self.is_most(|mark| !matches!(mark, Mark::Abort(_)));
        self.objection().filter(|_| !can_commit)
    }

    pub(crate) fn objection(&self) -> Option<&str> {
        self.marks.values().find_map(|mark| match mark {
            Mark::Abort(why) => Some(why.as_str()),
            _ => None,
        })
    }

    /// Adds this copy to another. True if that has changed.
    pub(crate) fn merge_into(&self, place: &mut Option<Attempt>) -> bool {
        let before = place.clone();
        let rank = |it: &Attempt| (it.is_committed(), it.serial, it.ticket);
        match place {
            Some(own) if (own.serial, own.ticket) == (self.serial, self.ticket) => {
                for (id, mark) in &mut own.marks {
                    self.marks
                        .get(id)
                        .into_iter()
                        .for_each(|other| *mark = other.max(mark).clone());
                }
                own.end = own.end.take().max(self.end.clone());
                own.is_fence_saved |= self.is_fence_saved;
                own.first = own.first.max(self.first);
                own.is_over |= self.is_over;
                own.is_takeover |= self.is_takeover;
            }
            Some(own) if rank(own) > rank(self) => {}
            _ => *place = Some(self.clone()),
        }
        *place != before
    }
}

/// A machine's view of the move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Why it is not ready for a cutover.
    pub obstacle: Option<String>,
    /// How many bytes of the source's log it lacks.
    pub lag: u64,
    /// What the operator should know of the source.
    pub warnings: Vec<String>,
    /// The number of users that come along.
    pub users: usize,
    /// The settings that do.
    pub settings: Vec<String>,
    /// The source's client connections by host: all of them, and those of this machine's router.
    pub clients: BTreeMap<String, (u64, u64)>,
    /// After the fence: it has every write, and may be the first master.
    pub is_complete: bool,
    /// Its subscribers have moved to that master.
    pub has_arrived: bool,
    /// Its last look has found no source, or a fenced one.
    pub misses_source: bool,
    /// The source's process, if it has reached one.
    pub run_id: String,
    /// The replication ID of its data.
    pub history: String,
    /// The memory that the data takes on both sides, as a sentence.
    pub memory: Option<String>,
}
