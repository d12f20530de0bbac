//! This node's place in a cluster: its slots, and their migrations.

pub(crate) mod cluster;
pub(crate) mod export;
pub(crate) mod move_status;
pub(crate) mod ownership;
pub(crate) mod shard_group;
pub(crate) mod slot_stats;

use crate::base::Base;
use crate::messages::Messages;
use crate::routed::Routed;
use crate::slots::cluster::ClusterSide;
use crate::slots::move_status::SlotMoves;
use crate::slots::shard_group::ShardGroup;
use keyspace::{KeyEvent, split_numbered};
use replay::Roster;
use std::sync::Arc;

/// The state of this part. It is empty outside a cluster.
pub struct Slots {
    base: Arc<Base>,
    messages: Arc<Messages>,
    routed: Arc<Routed>,
    /// The cluster's state machine and its routes.
    pub cluster: ClusterSide,
    exports: export::Exports,
    /// The status of atomic slot migrations.
    pub moves: SlotMoves,
    /// Empty unless the node belongs to a group with shards.
    pub shard_group: ShardGroup,
}

impl Slots {
    pub(crate) fn new(
        base: &Arc<Base>,
        messages: &Arc<Messages>,
        routed: &Arc<Routed>,
    ) -> Arc<Slots> {
        let (base, messages, routed) = (Arc::clone(base), Arc::clone(messages), Arc::clone(routed));
        let (cluster, exports, moves, shard_group) = Default::default();
        Arc::new(Slots { base, messages, routed, cluster, exports, moves, shard_group })
    }

    /// Slots are about to move from or to this shard. `source` is the record of the routers of the shard that they come from.
    pub fn expect_routers(&self, source: Option<&[u8]>) {
        let (now, routers) = (self.base.now().mono(), &self.routed.replay.routers);
        let rosters = [
            routers.roster(self.routed.router_id(), now),
            source.map(Roster::decode).unwrap_or_default(),
        ];
        if self.shard_group.is_on() && self.routed.begin_wait(now) {
            routers.expect(now, &rosters, source.is_some() && !self.cluster.has_slots());
        }
    }

    /// The database and key of an event as a router's client sees them, if it does.
    pub(crate) fn routed_name<'a>(
        &self,
        event: &'a KeyEvent,
        is_move: bool,
    ) -> Option<(usize, &'a [u8])> {
        match event.db {
            db if !self.cluster.is_on() => Some((db, &event.key)),
            _ if is_move => None,
            0 => Some(split_numbered(&event.key)).map(|(db, key)| (db.into(), key)),
            db => self.shard_group.spreads(db).then_some((db, &event.key)),
        }
    }
}
