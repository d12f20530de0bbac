//! How a node that no sentinel knows tells a restarted master that it has better data.
//!
//! Sentinels without state know only the configured master, and learn of other nodes from its INFO. So a master lists the nodes
//! whose claims it has accepted, and refuses writes while it lists any.

use crate::{Endpoint, is_id};

/// What the master's address is to the node that makes a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The node is trying to replicate from it.
    Follows,
    /// The node's configuration names it as the master.
    Configured,
    /// A member of the node's group had it.
    Peer,
}

const RELATIONS: [(Relation, &str); 3] = [
    (Relation::Follows, "follows"),
    (Relation::Configured, "configured"),
    (Relation::Peer, "peer"),
];

/// The arguments of `REPLCONF ahead`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The node's group ID.
    pub group: String,
    /// Its address. An empty host stands for the address that the claim comes from.
    pub at: Endpoint,
    /// See [`Identity::promotions`](crate::Identity::promotions).
    pub promotions: u64,
    /// Its replication ID.
    pub replid: String,
    /// Its replication offset. An offset of 0 withdraws the claim.
    pub offset: u64,
    /// Why it calls this address.
    pub relation: Relation,
}

/// How a claim compares with the master's data.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClaimFacts {
    /// The master has the claimed history up to the claimed offset.
    pub is_included: bool,
    /// The offset at which the master's files ended, if they named one.
    pub start_offset: Option<u64>,
    /// Those files ended in the claimed history.
    pub started_in_history: bool,
    /// The master has accepted writes since it started.
    pub has_written: bool,
}

impl Claim {
    /// Reads [`Claim::words`].
    pub fn parse(words: &[&str], sender_ip: &str) -> Option<Claim> {
        let [group, host, port, promotions, replid, offset, relation] = *words else { return None };
        let host = if host.is_empty() { sender_ip } else { host };
        Some(Claim {
            group: is_id(group).then(|| group.to_owned())?,
            at: Endpoint::parse(&format!("{host}:{port}"))?,
            promotions: promotions.parse().ok()?,
            replid: replid.to_owned(),
            offset: offset.parse().ok()?,
            relation: RELATIONS.iter().find(|(_, name)| *name == relation)?.0,
        })
    }

    /// `group host port promotions replid offset follows|configured|peer`
    pub fn words(&self) -> [String; 7] {
        let relation = RELATIONS.iter().find(|(relation, _)| *relation == self.relation);
        [
            self.group.clone(),
            self.at.host.clone(),
            self.at.port.to_string(),
            self.promotions.to_string(),
            self.replid.clone(),
            self.offset.to_string(),
            relation.expect("every relation has a name").1.to_owned(),
        ]
    }
}
