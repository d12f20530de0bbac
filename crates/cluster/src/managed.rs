//! A node whose cluster is arranged by `redoubt node`.
//!
//! The group's roster says which nodes exist, in place of CLUSTER MEET and gossip. Every shard is in sync mode, where the record alone
//! decides who may serve. So a shard needs no majority of masters, and one of two outlasts the other.

use crate::api::Now;
use crate::bus::IpText;
use crate::flags::Flags;
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::node::{Ix, Node};
use crate::ops::{Refused, refuse};
use crate::save::Promise;
use crate::slots::SLOTS;
use membership::{Record, Slots};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// What the roster says of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// It has this bus address and client port.
    At(SocketAddr, u16),
    /// Another has taken its place, but it may return.
    Replaced,
    /// It never returns.
    Removed,
}

/// A node's place in its shard.
#[derive(Clone, Debug)]
pub struct Standing {
    /// That shard.
    pub shard: NodeId,
    /// It follows a master.
    pub is_replica: bool,
    /// The shard's committed record.
    pub record: Option<Record>,
    /// That appoints this process.
    pub leads: bool,
    /// Slots are on their way from or to it.
    pub is_migrating: bool,
    /// It knows an owner for every slot.
    pub has_routes: bool,
    /// The nodes that do not answer it.
    pub unreachable: Vec<NodeId>,
}

impl Cluster {
    /// Puts the node under these rules. Call it before the first input.
    pub fn manage(&mut self) {
        self.is_managed = true;
    }

    /// Refuses an order that would take the node out of step with its roster.
    pub(crate) fn check_unmanaged(&self) -> Result<(), Refused> {
        match self.is_managed {
            true => refuse("The machines arrange this cluster themselves. Use `redoubt group`."),
            false => Ok(()),
        }
    }

    fn own_record(&self) -> Option<&Record> {
        self.sync
            .state
            .record
            .as_ref()
            .filter(|_| self.sync.state.shard == self.my_shard().as_str())
    }

    fn has_partners(&self) -> bool {
        self.own_record().is_some_and(|record| record.ledger.partners().next().is_some())
    }

    /// How this node stands now.
    pub fn standing(&self) -> Standing {
        Standing {
            shard: self.my_shard(),
            is_replica: self.is_replica(),
            record: self.own_record().cloned(),
            leads: self.own_record().is_some()
                && self.sync.state.leads
                && self.sync.state.is_serving,
            is_migrating: self.open_moves() > 0 || self.is_exporting() || self.has_partners(),
            has_routes: self.nodes.values().map(|node| node.slots).sum::<u16>() == SLOTS,
            unreachable: self
                .nodes
                .iter()
                .filter(|(ix, it)| **ix != self.me && !it.is_answering())
                .map(|(_, it)| it.id)
                .collect(),
        }
    }

    /// Adds, looks for and forgets nodes. Call it periodically. True if there is something for the driver to do.
    pub fn follow_roster(&mut self, now: Now, roster: &BTreeMap<NodeId, Listed>) -> bool {
        self.begin(now);
        for (id, listed) in roster {
            match (self.find(id), *listed) {
                (Some(ix), _) if ix == self.me => {}
                (Some(ix), Listed::At(bus, _)) => self.take_hint(ix, bus),
                (None, Listed::At(bus, port)) => {
                    let mut node = Node::new(*id, Flags::MASTER, now.mono);
                    (node.ip, node.port, node.bus_port) =
                        (IpText::new(&bus.ip().to_string()), port, bus.port());
                    self.add_node(node);
                    self.changed(false);
                }
                (Some(ix), _) if self.me().master == Some(ix) => {}
                (Some(ix), Listed::Replaced) if self.may_matter(ix) => {}
                (Some(ix), _) => self.remove_node(ix),
                (None, _) => {}
            }
        }
        self.finish();
        !self.out.is_empty()
    }

    /// Forgetting the other side of a migration would give up its writes.
    fn may_matter(&self, ix: Ix) -> bool {
        self.node(ix).slots > 0 || self.node(ix).is_answering() || self.has_partners()
    }

    /// Makes this node the master of a new, empty shard. It deletes its keys once that has a record.
    pub fn start_shard(&mut self, now: Now, shard: NodeId) -> Result<(), Refused> {
        let is_needed = self.me().slots > 0
            || self.standing().is_migrating
            || self.own_record().is_some_and(|record| !record.ledger.owned.is_empty());
        if self.sync.state.leads && is_needed {
            return refuse("this node is the master of a shard with slots");
        }
        self.begin(now);
        let was_replica = self.is_replica();
        self.slots_of(self.me).iter().for_each(|slot| self.set_owner(slot, None));
        self.end_handover();
        self.set_node_master(self.me);
        self.forget_shard_state();
        self.me_mut().shard = Some(shard);
        self.changed(true);
        self.promise(if was_replica { Promise::Lead } else { Promise::PongToAll });
        self.finish();
        Ok(())
    }

    /// Gives this master those of the slots that have no owner. An assignment ends with its ballot, so it is repeated for slots that
    /// only the bus gives this node.
    pub fn take_free_slots(&mut self, now: Now, slots: &Slots) -> Result<(), Refused> {
        let owned_by = |owner| {
            Vec::from_iter(
                crate::sync::set_of(slots).iter().filter(|slot| self.owner_of(*slot) == owner),
            )
        };
        let (free, own) = (owned_by(None), owned_by(Some(self.me)));
        if !self.standing().is_migrating {
            self.note_assignment(&own, true);
        }
        self.add_slots(now, &free)
    }
}
