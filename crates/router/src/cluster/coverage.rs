//! Checks that a command without keys has reached every key of its database, although slots may move.
//!
//! A node redirects no such command, so keys that move from a master that has yet to run it to one that already has are left out.
//!
//! Invariant: the command succeeds only if each master, right after running it, has exactly the slots that the router expected there,
//! and none of them is moving. A failover changes no shard's slots, so it fails no check.

use super::merge::Merge;
use super::{Part, Plan, Scope};
use crate::frame;
use std::ops::RangeInclusive;
use topology::ClusterNode;

const MOVING: &str = "TRYAGAIN Slots are moving between masters, so the command could miss keys";

/// What a master must have.
enum Expected {
    /// The slot of a pinned database.
    Slot(u16),
    All(Vec<RangeInclusive<u16>>),
}

/// The checks that follow the parts of a plan.
pub struct Coverage {
    merge: Merge,
    expected: Vec<Expected>,
    /// The command writes on every server. Otherwise it is a walk, which a Redoubt node checks by itself.
    is_flush: bool,
}

/// Adds a check to each shard that a walk of the selected database asks.
pub fn of_walk(scope: Scope<'_>, plan: Plan) -> Plan {
    add_checks(scope, plan, false)
}

/// The same for FLUSHALL.
pub fn of_flush(scope: Scope<'_>, plan: Plan) -> Plan {
    add_checks(Scope { database: keyspace::Database::Spread, ..scope }, plan, true)
}

fn add_checks(scope: Scope<'_>, Plan { mut parts, merge }: Plan, is_flush: bool) -> Plan {
    let (topology, mut expected) = (scope.topology, Vec::new());
    for slot in super::global::shards(scope) {
        if parts.iter().all(|part| part.slot != Some(slot)) {
            continue;
        }
        let runs = topology.runs().iter().filter(|run| Some(run.1) == topology.owner(slot));
        expected.push(match scope.database.slot() {
            Some(slot) => Expected::Slot(slot),
            None => Expected::All(runs.map(|run| run.0.clone()).collect()),
        });
        let check = Part::new(Some(slot), ["CLUSTER", "NODES"]);
        parts.push(Part { is_correction: !is_flush, is_own: true, ..check });
    }
    Plan { parts, merge: Merge::Covered(Box::new(Coverage { merge, expected, is_flush })) }
}

impl Expected {
    /// The error for the client, unless this reply to CLUSTER NODES shows the expected slots.
    fn check(&self, reply: &[u8]) -> Option<Vec<u8>> {
        if let Some(error) = frame::error(reply) {
            // A user who may walk the keys but not see the cluster gets what a cluster client would.
            let is_denied = error.starts_with(b"NOPERM") || error.starts_with(b"ERR unknown");
            return (!is_denied).then(|| reply.to_vec());
        }
        // A node that was not asked has no text.
        let text = String::from_utf8_lossy(frame::string(reply)?);
        let nodes = ClusterNode::parse_all(&text).unwrap_or_default();
        let is_met = nodes.iter().find(|node| node.is_myself).is_some_and(|node| match self {
            Expected::Slot(slot) => {
                node.slots.iter().any(|run| run.contains(slot))
                    && !node.migrating.contains_key(slot)
            }
            Expected::All(runs) => {
                node.slots == *runs && node.migrating.is_empty() && node.importing.is_empty()
            }
        });
        (!is_met).then(|| frame::error_reply(MOVING))
    }
}

impl Coverage {
    /// Takes the checks out of the replies, and puts an error among the others if one has failed. Returns how to merge those.
    pub fn settle(self, replies: &mut Vec<Vec<u8>>) -> Merge {
        let checks = replies.split_off(replies.len() - self.expected.len());
        // Keys that leave a shard during its scan are still missing there when that scan ends.
        let cursor = frame::elements(&replies[0]).next().and_then(frame::string);
        let is_due = !matches!(self.merge, Merge::Scan(_)) || cursor == Some(b"0");
        if is_due
            && !replies.iter().any(|reply| frame::is_error(reply))
            && let Some(error) =
                self.expected.iter().zip(&checks).find_map(|(it, reply)| it.check(reply))
        {
            match self.is_flush {
                // Beside the other replies it makes the result partial.
                true => replies.push(error),
                false => replies[0] = error,
            }
        }
        self.merge
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(own_slots: &str) -> Vec<u8> {
        let text = format!(
            "a 127.0.0.1:1@2 master - 0 0 1 connected 20-29\nb 127.0.0.1:3@4 myself,master - 0 0 2 connected {own_slots}\n"
        );
        frame::reply(resp::Protocol::Resp2, |reply| reply.bulk(text.as_bytes()))
    }

    #[test]
    fn a_master_passes_only_with_the_expected_slots_at_rest() {
        let (all, one) = (Expected::All(vec![0..=9, 12..=12]), Expected::Slot(12));
        for (own_slots, passes) in [
            ("0-9 12", [true, true]),
            ("0-9", [false, false]),
            ("0-9 12-13", [false, true]),
            ("0-9 12 [12->-a]", [false, false]),
            ("0-9 12 [3->-a]", [false, true]),
            ("0-9 12 [20-<-a]", [false, true]),
            ("nonsense", [false, false]),
        ] {
            assert_eq!([&all, &one].map(|it| it.check(&nodes(own_slots)).is_none()), passes);
        }
    }
}
