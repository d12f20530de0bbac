//! Whose data an archive holds. It belongs to the group of its present series, and each earlier owner has a series of its own.
//!
//! Invariant: a writer extends and expires only its own group's series.

use std::collections::BTreeSet;
use std::mem::take;

use serde::{Deserialize, Serialize};

use super::{Chain, Index};

/// The kind of name that an address is. Unlike an ID, it may pass to another group.
pub const ADDRESS: &str = "address ";

/// What a group or cluster is recognized by.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub is_cluster: bool,
    /// The masters' IDs of all kinds, and the members' addresses.
    pub names: BTreeSet<String>,
    /// The group ID. Release 0.2.0 has it only among the names.
    pub group: Option<String>,
    /// The ID of the machine that founded a group of `redoubt node`. Earlier releases have it only among the names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder: Option<String>,
}

impl Identity {
    pub fn is_same(&self, other: &Identity) -> bool {
        // A group ID can be replaced if the master changes before the replicas have heard it. The founder stays.
        let names_founder_of = |one: &Identity, two: &Identity| {
            two.founder.as_ref().is_some_and(|id| one.names.contains(id))
        };
        if names_founder_of(self, other) || names_founder_of(other, self) {
            return true;
        }
        // Replication IDs also pass to a group that was seeded with a copy of the files.
        if let (Some(own), Some(its)) = (&self.group, &other.group) {
            return own == its;
        }
        if let (Some(own), Some(its)) = (&self.founder, &other.founder) {
            return own == its;
        }
        self.is_cluster == other.is_cluster
            && self.names.intersection(&other.names).any(|name| !name.starts_with(ADDRESS))
    }

    /// Whether its IDs outlast a restart of all members.
    pub fn is_durable(&self) -> bool {
        self.is_cluster || self.group.is_some() || self.founder.is_some()
    }

    /// Takes the present names of the same group.
    pub fn update(&mut self, present: &Identity) {
        *self = Identity { group: present.group.clone().or(self.group.take()), ..present.clone() };
    }
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.is_cluster { "cluster" } else { "group" };
        let id = self.group.as_ref().map(|id| format!(" {id:.8}")).unwrap_or_default();
        let addresses: Vec<_> =
            self.names.iter().filter_map(|name| name.strip_prefix(ADDRESS)).take(3).collect();
        f.write_str(&topology::printable(&format!("{kind}{id} at {}", addresses.join(", "))))
    }
}

/// A series that is not being written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    pub number: u32,
    pub source: Identity,
    pub chains: Vec<Chain>,
}

impl Index {
    /// The number of the present series. The first one need not state it.
    pub fn number(&self) -> u32 {
        self.series.max(1)
    }

    /// Each series as an index of its own, by number. Only the present one has a writer.
    pub fn each_series(&self) -> Vec<Index> {
        let mut present = self.clone();
        let earlier =
            take(&mut present.earlier).into_iter().map(|Series { number, source, chains }| Index {
                id: self.id.clone(),
                series: number,
                source,
                chains,
                ..Index::default()
            });
        let mut all: Vec<Index> = earlier.chain([present]).collect();
        all.sort_by_key(Index::number);
        all
    }

    /// The chains of every series.
    pub fn all_chains(&self) -> impl Iterator<Item = &Chain> {
        self.chains.iter().chain(self.earlier.iter().flat_map(|series| &series.chains))
    }

    /// See [`Chain::undo_cuts_since`].
    pub fn undo_cuts_since(&mut self, time: i64) {
        let earlier = self.earlier.iter_mut().flat_map(|series| &mut series.chains);
        self.chains.iter_mut().chain(earlier).for_each(|chain| chain.undo_cuts_since(time));
    }

    /// Puts the present series aside, and resumes or begins that of another group.
    pub fn switch_series(&mut self, source: &Identity) {
        if !self.chains.is_empty() {
            let (number, chains) = (self.number(), take(&mut self.chains));
            self.earlier.push(Series { number, source: take(&mut self.source), chains });
        }
        self.held = None;
        let highest = self.earlier.iter().map(|series| series.number).max().unwrap_or(0);
        let next = match self.earlier.iter().position(|series| series.source.is_same(source)) {
            Some(at) => self.earlier.remove(at),
            None => Series { number: highest.saturating_add(1), ..Series::default() },
        };
        (self.series, self.source, self.chains) = (next.number, next.source, next.chains);
        self.source.update(source);
    }
}
