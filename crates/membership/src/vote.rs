//! The Paxos acceptor.

use crate::{Ballot, Id, Record};
use serde::{Deserialize, Serialize};

/// What a proposer wants of the voters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Refuse lower ballots from now on.
    Promise(Ballot),
    /// Store this record.
    Accept(Box<Record>),
}

/// A voter's state for one group. It is also the answer to every request, once it is on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// Lost together with the rest, so a voter that forgets is a new voter.
    pub id: Id,
    /// Lower ballots are refused.
    pub promised: Ballot,
    /// The newest record that it has stored.
    pub accepted: Option<Record>,
}

impl Vote {
    /// Grants a request unless it is outdated. True if the state has changed.
    pub fn handle(&mut self, request: &Request) -> bool {
        match request {
            Request::Promise(ballot) if *ballot > self.promised => {
                self.promised = *ballot;
                true
            }
            Request::Accept(record) if record.ballot >= self.promised || waived!(KeepPromises) => {
                self.promised = record.ballot;
                self.accepted.take_if(|_| waived!(KeepNewestVersion));
                record.update(&mut self.accepted)
            }
            _ => false,
        }
    }
}
