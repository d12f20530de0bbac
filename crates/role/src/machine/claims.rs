//! Which [claims](crate::Claim) a master accepts, and to whom a node sends its own.

use super::RoleMachine;
use crate::tenure::{Claimant, Origin};
use crate::{Claim, ClaimFacts, Endpoint, GuardMode, Output, Relation, Transition};
use stdx::MonoMs;

/// How long an accepted claim lasts without being renewed. The claimant may first wait for peers that are down.
const LEASE_MS: u64 = 10_000;
/// More nodes than any group has.
const CLAIMANTS_MAX: usize = 64;

impl RoleMachine {
    /// The nodes that have better data than this master.
    pub fn claimants(&self) -> impl Iterator<Item = &Endpoint> {
        self.tenure().into_iter().flat_map(|tenure| &tenure.claimants).map(|it| &it.at)
    }

    /// The addresses at which an outdated master may run. A sync record needs no claims.
    pub fn claim_targets(&self) -> Vec<(Endpoint, Relation)> {
        if self.appointed.is_some() {
            return Vec::new();
        }
        let mut targets: Vec<(Endpoint, Relation)> = Vec::new();
        let masters = (self.master().map(|at| (at, Relation::Follows)).into_iter())
            .chain(self.boot.configured.iter().map(|at| (at, Relation::Configured)));
        let peers = self.boot.identity.peers.iter().map(|at| (at, Relation::Peer));
        for (at, relation) in masters.chain(peers) {
            if targets.iter().all(|(listed, _)| listed != at) {
                targets.push((at.clone(), relation));
            }
        }
        targets
    }

    /// Whether a new claim proves that this master has restarted from older data than its group has.
    fn is_outdated_by(&self, now: MonoMs, claim: &Claim, facts: ClaimFacts) -> bool {
        let Some(tenure) = self.tenure() else { return false };
        let identity = &self.boot.identity;
        let started_empty = tenure.origin == Origin::StartedEmpty;
        let is_of_group = match &identity.group {
            Some(group) => *group == claim.group,
            // A new group's master may have got a peer's old address.
            None => started_empty && claim.relation != Relation::Peer,
        };
        // A replica that an operator has detached counts no promotion, and so never outranks its former master.
        let is_successor = claim.promotions > identity.promotions
            && (started_empty || facts.start_offset.is_some());
        // The replica may have only keepalives more, which is worth a failover but no outage.
        let is_replica = claim.relation == Relation::Follows
            && claim.promotions == identity.promotions
            && (started_empty || facts.started_in_history)
            && self.is_watched_by_redoubt();
        !tenure.origin.was_replica()
            && !tenure.is_confirmed
            && (self.is_young(now) || !facts.has_written)
            && is_of_group
            && (is_successor || is_replica)
    }

    pub(super) fn claimed(
        &mut self,
        now: MonoMs,
        claim: Claim,
        facts: ClaimFacts,
    ) -> Result<(), &'static str> {
        const REFUSED: &str = "ERR This node does not yield to that one";
        let is_outdated = self.is_outdated_by(now, &claim, facts);
        let applies =
            self.guard != GuardMode::Off && self.appointed.is_none() && !self.boot.in_cluster;
        let tenure = self.tenure_mut().filter(|_| applies).ok_or(REFUSED)?;
        let is_renewal = tenure.claimants.iter().any(|it| it.at == claim.at);
        tenure.claimants.retain(|it| it.at != claim.at);
        // Offsets run on across failovers, so those of different histories can be compared.
        let has_more = !facts.is_included && claim.offset > facts.start_offset.unwrap_or(0);
        if !has_more || !(is_renewal || is_outdated) || tenure.claimants.len() >= CLAIMANTS_MAX {
            return Err(REFUSED);
        }
        let (at, promotions) = (claim.at, claim.promotions);
        tenure.claimants.push(Claimant { at: at.clone(), promotions, until: now + LEASE_MS });
        if !is_renewal {
            self.count(Transition::RefusedAsOutdated);
            self.outputs.push_back(Output::Warning(format!(
                "The node at {at} holds newer data than this master: writes are refused until a sentinel has \
                 picked the master, or until REPLICAOF NO ONE confirms this one."
            )));
        }
        Ok(())
    }
}
